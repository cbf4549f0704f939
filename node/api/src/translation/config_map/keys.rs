//! The keys of ingress-nginx v1.15.1, by what meshgate does with them.

use crate::translation::annotations::boolean;

/// The keys that restrict access. They also identify a controller's ConfigMap that no class names.
pub(super) const RESTRICTIONS: [&str; 12] = [
    "block-cidrs",
    "block-referers",
    "block-user-agents",
    "denylist-source-range",
    "enable-modsecurity",
    "force-ssl-redirect",
    "global-auth-url",
    "http-snippet",
    "location-snippet",
    "server-snippet",
    "stream-snippet",
    "whitelist-source-range",
];

/// The keys that are defaults of annotations.
pub(super) const DEFAULTS: &str = "custom-http-errors denylist-source-range disable-proxy-intercept-errors \
    force-ssl-redirect load-balance proxy-body-size proxy-cookie-domain proxy-cookie-path proxy-next-upstream \
    proxy-next-upstream-timeout proxy-next-upstream-tries proxy-read-timeout proxy-redirect-from proxy-redirect-to \
    proxy-send-timeout ssl-redirect whitelist-source-range";

/// The keys of external authentication.
pub(super) const GLOBAL_AUTH: &str = "global-auth-always-set-cookie global-auth-cache-duration global-auth-cache-key \
    global-auth-method global-auth-request-redirect global-auth-response-headers global-auth-signin \
    global-auth-signin-redirect-param global-auth-snippet global-auth-url no-auth-locations";

/// The other keys that are read.
pub(super) const APPLIED: &str = "add-headers allow-backend-server-header allow-cross-namespace-resources \
    allow-snippet-annotations annotations-risk-level \
    brotli-level brotli-min-length brotli-types client-header-timeout compute-full-forwarded-for disable-access-log \
    disable-http-access-log enable-brotli enable-real-ip enable-underscores-in-headers forwarded-for-header \
    generate-request-id gzip-level gzip-min-length gzip-types hide-headers hsts hsts-include-subdomains hsts-max-age \
    hsts-preload http-redirect-code keep-alive limit-conn-status-code limit-req-status-code main-snippet plugins \
    client-body-timeout large-client-header-buffers no-tls-redirect-locations proxy-request-buffering \
    proxy-real-ip-cidr proxy-set-headers retry-non-idempotent ssl-protocols use-forwarded-headers use-gzip use-proxy-protocol";

/// The keys that only tune nginx.
const TUNING: &str = "client-body-buffer-size client-header-buffer-size debug-connections default-type disable-ipv6-dns \
    enable-aio-write enable-multi-accept enable-serial-reloads error-log-level error-log-path \
    forwarded-for-proxy-protocol-header grpc-buffer-size-kb gzip-disable http2-max-concurrent-streams \
    http2-max-field-size http2-max-header-size http2-max-requests ignore-invalid-headers keep-alive-requests \
    lua-shared-dicts map-hash-bucket-size max-worker-connections max-worker-open-files nginx-status-ipv4-whitelist \
    nginx-status-ipv6-whitelist proxy-buffer-size proxy-buffering proxy-buffers-number proxy-busy-buffers-size \
    proxy-connect-timeout proxy-headers-hash-bucket-size proxy-headers-hash-max-size proxy-http-version \
    proxy-max-temp-file-size proxy-protocol-header-timeout proxy-ssl-location-only \
    proxy-stream-next-upstream proxy-stream-next-upstream-timeout proxy-stream-next-upstream-tries reuse-port \
    server-name-hash-bucket-size server-name-hash-max-size server-tokens service-upstream ssl-buffer-size ssl-dh-param \
    ssl-session-cache ssl-session-cache-size ssl-session-ticket-key ssl-session-tickets ssl-session-timeout \
    strict-validate-path-type upstream-keepalive-connections upstream-keepalive-requests upstream-keepalive-time \
    upstream-keepalive-timeout variables-hash-bucket-size variables-hash-max-size worker-cpu-affinity worker-processes \
    worker-shutdown-timeout";

/// The keys that are ignored, in groups, each with what happens instead.
const IGNORED: &[(&str, &str)] = &[
    (
        "access-log-params access-log-path disable-stream-access-log enable-access-log-for-default-backend \
         enable-auth-access-log enable-syslog http-access-log-path log-format-escape-json log-format-escape-none \
         log-format-stream log-format-upstream skip-access-log-urls stream-access-log-path syslog-host syslog-port",
        "the access log is JSON, spec.accessLogFields of the GatewayParameters chooses its fields, and each peer's \
         configuration says where it goes",
    ),
    (
        "enable-opentelemetry opentelemetry-config opentelemetry-operation-name opentelemetry-trust-incoming-span \
         otel-max-export-batch-size otel-max-queuesize otel-sampler otel-sampler-parent-based otel-sampler-ratio \
         otel-schedule-delay-millis otel-service-name otlp-collector-host otlp-collector-port",
        "tracing is configured per peer, under traces in its configuration",
    ),
    ("annotation-value-word-blocklist", "annotations are parsed, and never run as code"),
    ("bind-address disable-ipv6", "the class's Service and each peer's configuration decide the addresses"),
    ("enable-ocsp", "OCSP responses are not stapled"),
    ("enable-owasp-modsecurity-crs modsecurity-snippet", "it belongs to enable-modsecurity, which is not supported"),
    ("forwarded-host-header", "the host is read only from X-Forwarded-Host"),
    ("geoip2-autoreload-in-minutes use-geoip use-geoip2", "there are no GeoIP variables"),
    ("global-allowed-response-headers", "custom-headers may set any header"),
    ("limit-conn-zone-variable", "limits are always keyed by client address"),
    ("limit-rate limit-rate-after", "response bandwidth is not limited"),
    (
        "app-root upstream-hash-by upstream-hash-by-subset upstream-hash-by-subset-size",
        "as in ingress-nginx, only the annotation of this name has an effect",
    ),
    ("preserve-trailing-slash", "a trailing slash is never added or removed"),
    ("proxy-add-original-uri-header", "set X-Original-URI to $request_uri with proxy-set-headers"),
    ("proxy-stream-responses proxy-stream-timeout", "TCP connections and UDP flows keep meshgate's idle limits"),
    ("relative-redirects use-port-in-redirects", "redirects are absolute, and have no port unless it is needed"),
    ("ssl-ciphers ssl-ecdh-curve", "TLS 1.2 and 1.3 use a fixed set of modern cipher suites and curves"),
    ("ssl-early-data", "early data is not accepted"),
    ("ssl-reject-handshake", "a handshake for an unknown host fails unless the class has a default certificate"),
    ("use-http2", "HTTP/2 is always offered"),
];

fn has(keys: &str, key: &str) -> bool {
    keys.split_whitespace().any(|known| known == key)
}

/// Whether a key marks a ConfigMap as possibly a controller's.
pub(super) fn is_known(key: &str) -> bool {
    // Most keys of applications are file names or environment variables.
    key.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        && (RESTRICTIONS.contains(&key)
            || has(DEFAULTS, key)
            || has(APPLIED, key)
            || has(GLOBAL_AUTH, key)
            || is_tuning(key)
            || ignored(key).is_some())
}

pub(super) fn is_tuning(key: &str) -> bool {
    has(TUNING, key)
}

/// What happens instead, if the key is ignored.
pub(super) fn ignored(key: &str) -> Option<&'static str> {
    IGNORED.iter().find(|(keys, _)| has(keys, key)).map(|(_, instead)| *instead)
}

/// Whether a value turns its key off.
pub(super) fn is_off(value: &str) -> bool {
    matches!(value.trim(), "" | "off") || boolean(value.trim()) == Some(false)
}

/// Whether turning an ignored key off would have changed something.
pub(super) fn is_on_by_default(key: &str) -> bool {
    has("proxy-stream-responses use-http2", key)
}

//! Reports unsupported ingress-nginx annotations, with advice for each.

use super::{Annotations, NGINX, OURS, boolean};
use crate::translation::check::Checker;
use crate::translation::{UNKNOWN_TO_NGINX, code, spelling};

/// Annotations that tune nginx internals. They are ignored silently.
const TUNING: [&str; 20] = [
    "auth-keepalive",
    "auth-keepalive-requests",
    "auth-keepalive-share-vars",
    "auth-keepalive-timeout",
    "client-body-buffer-size",
    "client-body-timeout",
    "enable-rewrite-log",
    "http2-push-preload",
    "proxy-buffer-size",
    "proxy-buffering",
    "proxy-buffers-number",
    "proxy-busy-buffers-size",
    "proxy-connect-timeout",
    "proxy-max-temp-file-size",
    "proxy-ssl-ciphers",
    "proxy-ssl-protocols",
    "proxy-ssl-verify-depth",
    "service-upstream",
    "session-cookie-change-on-failure",
    "ssl-prefer-server-ciphers",
];

/// Annotations that restrict access. The Ingress responds with 500, because ignoring them would admit any client.
const RESTRICTIONS: [(&str, &str); 1] = [(
    "enable-modsecurity",
    "attach a web application firewall with a RoutePolicy (docs/guides/waf.md), and remove the annotation",
)];

/// Supported annotations that restrict access. A misspelling of one would leave the Ingress open.
const GUARDS: &str = "allowlist-source-range whitelist-source-range denylist-source-range auth-type auth-secret \
                      auth-url limit-rps limit-rpm limit-connections force-ssl-redirect \
                      auth-tls-secret auth-tls-verify-client auth-tls-match-cn";

const NO_FASTCGI: &str = "FastCGI is not supported; run a web server in the pod";
const NO_INFLUXDB: &str = "metrics are in the format of Prometheus";
const PER_PEER: &str = "tracing is configured per peer, under traces in its configuration";

/// Annotations that are ignored with a warning, each with what happens instead or what replaces it. An annotation of
/// any ingress-nginx 1.x that meshgate does not read must be in one of these lists.
const IGNORED: &[(&str, &str)] = &[
    ("connection-proxy-header", "connections to pods are kept alive, and upgraded when the client asks for that"),
    ("enable-influxdb", NO_INFLUXDB),
    ("enable-opentelemetry", PER_PEER),
    ("enable-opentracing", PER_PEER),
    ("fastcgi-index", NO_FASTCGI),
    ("fastcgi-params-configmap", NO_FASTCGI),
    ("global-rate-limit", "use limit-rps and limit-rpm, which each peer enforces separately"),
    ("global-rate-limit-ignored-cidrs", "limit-whitelist does the same for limit-rps and limit-rpm"),
    ("global-rate-limit-key", "limits are always keyed by client address"),
    ("global-rate-limit-window", "use limit-rps and limit-rpm, which each peer enforces separately"),
    ("influxdb-host", NO_INFLUXDB),
    ("influxdb-measurement", NO_INFLUXDB),
    ("influxdb-port", NO_INFLUXDB),
    ("influxdb-server-name", NO_INFLUXDB),
    ("limit-rate", "response bandwidth is not limited; limit-rps and limit-connections are supported"),
    ("limit-rate-after", "response bandwidth is not limited; limit-rps and limit-connections are supported"),
    ("opentelemetry-operation-name", PER_PEER),
    ("opentelemetry-trust-incoming-span", "incoming trace context is always continued"),
    ("opentracing-trust-incoming-span", "incoming trace context is always continued"),
    ("proxy-http-version", "pods get HTTP/1.1"),
    (
        "session-cookie-conditional-samesite-none",
        "the cookie is the same for all browsers; set SameSite with session-cookie-samesite",
    ),
    ("ssl-ciphers", "TLS 1.2 and 1.3 use a fixed set of modern cipher suites"),
    ("use-port-in-redirects", "a redirect to HTTPS has no port"),
    ("x-forwarded-port", "X-Forwarded-Port is the listener's port"),
];

/// Whether a value is equivalent to omitting the annotation.
fn is_off(value: &str) -> bool {
    matches!(value.trim(), "" | "off") || boolean(value.trim()) == Some(false)
}

/// Whether an ignored annotation asks for what meshgate does anyway.
fn is_usual(name: &str, value: &str) -> bool {
    match (name, &*value.trim().to_ascii_lowercase()) {
        ("proxy-http-version", "1.1") | ("connection-proxy-header", "keep-alive" | "upgrade") => true,
        _ => is_off(value),
    }
}

/// Whether an annotation restricts a whole host, across all of its Ingresses.
fn is_for_hosts(name: &str) -> bool {
    name.starts_with("auth-tls-") || name == "server-snippet"
}

/// The restricting annotation that an unknown one resembles.
fn misspelt_guard(name: &str, ours: bool) -> Option<&'static str> {
    let mut guards = GUARDS.split(' ').chain(RESTRICTIONS.map(|(name, _)| name));
    let is_known = IGNORED.iter().any(|(known, _)| *known == name) || guards.clone().any(|guard| guard == name);
    guards.find(|guard| (ours || !is_known) && spelling::is_close(name, guard))
}

/// Reports the annotations that are still unread. Returns whether the Ingress must fail closed, and whether all of its
/// hosts must.
pub(super) fn report_remaining(annotations: Annotations, check: &mut Checker) -> (bool, bool) {
    let (mut broken, mut closes_hosts) = (false, false);
    let of = |list: &[(&'static str, &'static str)], name: &str| {
        list.iter().find(|(known, _)| *known == name).map(|(_, action)| *action)
    };
    for (name, value) in &annotations.left {
        let (ours, field) = (annotations.prefix == OURS, annotations.field(name));
        if !ours && (is_usual(name, value) || TUNING.contains(&name.as_str())) {
            continue;
        }
        if !ours && name.ends_with("-snippet") {
            broken = true;
            closes_hosts |= is_for_hosts(name);
            let message = "is not supported: this kind of snippet is unknown, and ignoring it could remove an access \
                           restriction: the Ingress responds with 500; remove it";
            check.error(code::UNSUPPORTED, &field, message);
        } else if let Some(action) = of(&RESTRICTIONS, name).filter(|_| !ours) {
            broken = true;
            closes_hosts |= is_for_hosts(name);
            let message = format!(
                "is not supported, and ignoring it would admit any client: the Ingress responds with 500; {action}"
            );
            check.error(code::UNSUPPORTED, &field, message);
        } else if let Some(meant) = misspelt_guard(name, ours).filter(|_| check.from_file) {
            // Leaving the Ingress out would hand its paths to other Ingresses of the host.
            broken = true;
            closes_hosts |= is_for_hosts(meant);
            let message = format!(
                "is not known, and ignoring it could admit more traffic: the Ingress responds with 500 (did you mean \
                 `{NGINX}{meant}`?)"
            );
            check.error(code::UNKNOWN_FIELD, &field, message);
        } else {
            const UNKNOWN: &str = "this version of meshgate does not recognize it";
            let message = match of(IGNORED, name) {
                _ if ours => format!("is ignored: {UNKNOWN}"),
                Some(action) => format!("is ignored: {action}"),
                None => format!("is ignored: {UNKNOWN}, {UNKNOWN_TO_NGINX}"),
            };
            check.warn(code::UNSUPPORTED, &field, message);
        }
    }
    (broken, closes_hosts)
}

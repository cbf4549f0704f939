//! Records which annotations an Ingress has, so that its class's ConfigMap can supply or forbid the others.

use std::collections::{BTreeMap, BTreeSet};

use super::NGINX;
use crate::translation::check::Checker;

/// The annotations that ingress-nginx rates as a critical risk.
pub(in crate::translation) const CRITICAL: &str =
    "auth-snippet configuration-snippet modsecurity-snippet server-snippet stream-snippet";

/// Those that it rates as a high risk.
pub(in crate::translation) const HIGH: &str = "auth-signin auth-tls-error-page auth-tls-match-cn auth-url mirror-host \
    mirror-target modsecurity-transaction-id proxy-ssl-name server-alias upstream-hash-by";

/// Those that it rates as a medium risk.
pub(in crate::translation) const MEDIUM: &str = "affinity-mode allowlist-source-range app-root auth-cache-duration \
    auth-cache-key auth-proxy-set-headers auth-realm auth-request-redirect auth-response-headers \
    auth-signin-redirect-param auth-tls-secret auth-tls-verify-client canary-by-cookie canary-by-header \
    canary-by-header-pattern canary-by-header-value cors-allow-headers cors-allow-methods cors-allow-origin \
    cors-expose-headers custom-headers denylist-source-range fastcgi-index fastcgi-params-configmap force-ssl-redirect \
    opentelemetry-operation-name preserve-trailing-slash proxy-body-size proxy-cookie-domain proxy-cookie-path \
    proxy-next-upstream proxy-redirect-from proxy-redirect-to proxy-ssl-ciphers proxy-ssl-secret rewrite-target \
    session-cookie-domain session-cookie-expires session-cookie-max-age session-cookie-name session-cookie-path \
    whitelist-source-range x-forwarded-prefix";

/// The only other annotation whose absence its option does not show.
const LOW: &str = "ssl-redirect";

const OUR_REDIRECT: &str = "meshgate.dev/ssl-redirect";

/// Returns the names of these annotations that are set. `check` must have the findings about them: one with an ignored
/// value does not count, so that it cannot lift a restriction of the class.
pub(in crate::translation) fn names(all: &BTreeMap<String, String>, check: &Checker) -> BTreeSet<&'static str> {
    let known = |key: &str| match key.strip_prefix(NGINX) {
        Some(name) => [LOW, MEDIUM, HIGH, CRITICAL].into_iter().flat_map(str::split_whitespace).find(|it| *it == name),
        None => (key == OUR_REDIRECT).then_some(OUR_REDIRECT),
    };
    let set = all.iter().filter(|(_, value)| !value.trim().is_empty());
    let names = set.filter_map(|(key, _)| Some((key, known(key)?)));
    names.filter(|(key, _)| !check.has_ignored(key)).map(|(_, name)| name).collect()
}

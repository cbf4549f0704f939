//! Canary Ingresses: `canary` and the `canary-*` annotations.

use meshgate_core::intent::{Canary, HostTlsOptions, IngressOptions};
use meshgate_core::snapshot::StringMatch;

use super::access::RESTRICTING;
use super::{Annotations, host_tls};
use crate::translation::check::Checker;
use crate::translation::{code, pattern};

/// Reads the options of a canary, or returns `None` if this is not one. A canary inherits all other annotations from
/// its main Ingress, but as in ingress-nginx, its `auth-tls-*` annotations apply to the whole host.
pub(super) fn options(nginx: &mut Annotations, check: &mut Checker) -> Option<IngressOptions> {
    let canary = Some(canary(nginx, check)?);
    let tls = host_tls::options(nginx, check);
    report_own_settings(nginx, check);
    let closes_hosts = tls.is_none();
    let tls = HostTlsOptions { passthrough: false, ..tls.unwrap_or_default() };
    Some(IngressOptions { canary, tls, closes_hosts, ..IngressOptions::default() })
}

/// Reads which requests of the main Ingress go to this one. Returns `None` if this is not a canary.
fn canary(nginx: &mut Annotations, check: &mut Checker) -> Option<Canary> {
    let on = nginx.flag("canary", check) == Some(true);
    let mut number = |name| nginx.parsed(name, "a whole number", check, |text| text.parse::<u32>().ok());
    let (weight, total) = (number("canary-weight"), number("canary-weight-total"));
    let mut name = |annotation, allowed| {
        nginx.parsed(annotation, allowed, check, |text| (pattern::HEADER_NAME.test)(text).then(|| text.to_owned()))
    };
    let (header, cookie) = (name("canary-by-header", "a header's name"), name("canary-by-cookie", "a cookie's name"));
    let value = nginx.text("canary-by-header-value").map(StringMatch::Exact);
    // As in ingress-nginx, the pattern is used only if there is no exact value.
    let value = value.or(nginx.text("canary-by-header-pattern").map(StringMatch::Regex));
    // ingress-nginx raises a total below 100 to 100.
    let total = total.unwrap_or(100).max(100);
    let header = header.map(|name| (name.to_ascii_lowercase(), value));
    on.then(|| Canary { header, cookie, weight: weight.unwrap_or(0).min(total), total })
}

/// Reports the annotations of a canary that an author would expect to have an effect.
fn report_own_settings(nginx: &Annotations, check: &mut Checker) {
    for (name, value) in nginx.left.iter().filter(|(_, value)| !value.trim().is_empty()) {
        let is_legacy = name == "affinity-canary-behavior" && value.trim() == "legacy";
        let message = if is_legacy || name == "load-balance" || name == "upstream-hash-by" {
            "is ignored on a canary: its pods are balanced with the settings of the main Ingress"
        } else if RESTRICTING.contains(&name.as_str()) || name.ends_with("-snippet") {
            "is ignored on a canary, as in ingress-nginx: only the main Ingress restricts access; set it there"
        } else {
            continue;
        };
        check.warn(code::UNSUPPORTED, &nginx.field(name), message);
    }
}

//! Access annotations: source ranges, rate and connection limits, and the maximum body size.

use std::collections::BTreeMap;

use meshgate_core::intent::AccessOptions;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{ClientLimits, ClientRanges, Filter};

use super::auth_snippet::Declared;
use super::{Annotations, NGINX, boolean};
use crate::translation::check::{Checker, quote};
use crate::translation::code;

/// The former default of the controller's `--annotations-prefix`.
pub(in crate::translation) const OLD_PREFIX: &str = "ingress.kubernetes.io/";

/// The annotations that decide who is served.
pub(super) const RESTRICTING: [&str; 9] = [
    "allowlist-source-range",
    "auth-tls-secret",
    "auth-type",
    "auth-url",
    "denylist-source-range",
    "limit-connections",
    "limit-rpm",
    "limit-rps",
    "whitelist-source-range",
];

/// Reports restrictions that a controller with the old prefix enforced. The review of a folder reports them itself.
pub(super) fn report_other_prefix(all: &BTreeMap<String, String>, check: &mut Checker) {
    for (key, value) in all {
        let Some(name) = key.strip_prefix(OLD_PREFIX).filter(|name| RESTRICTING.contains(name)) else { continue };
        if !check.from_file && !value.trim().is_empty() && !all.contains_key(&format!("{NGINX}{name}")) {
            let message =
                format!("restricts nobody, because only the prefix {NGINX} is read; rename it to {NGINX}{name}");
            check.error(code::UNSUPPORTED, &format!("metadata.annotations[{key:?}]"), message);
        }
    }
}

/// Reads how the access checks combine. It must come before [`access_filters`].
pub(super) fn options(nginx: &mut Annotations, declared: &Declared, check: &mut Checker) -> AccessOptions {
    let satisfy = |text: &str| ["any", "all"].contains(&text).then(|| text == "any");
    let body_size = nginx.left.get("proxy-body-size").map(|text| text.trim()).filter(|text| !text.is_empty());
    let has_invalid_body_size = body_size.is_some_and(|text| size(text).is_none());
    AccessOptions {
        satisfy_any: nginx.parsed("satisfy", "\"any\" or \"all\"", check, satisfy).unwrap_or(false),
        skips_global_auth: nginx.parsed("enable-global-auth", "\"true\" or \"false\"", check, boolean) == Some(false),
        exempt: None,
        variables: declared.response_variables(nginx, check),
        has_invalid_body_size,
    }
}

/// Builds the access filters. Returns `None` if a range or limit is invalid, because ignoring it could admit any client.
pub(super) fn access_filters(nginx: &mut Annotations, check: &mut Checker) -> Option<Vec<Filter>> {
    let limits = limits(nginx, check);
    let clients = clients(nginx, check);
    let size = nginx.parsed("proxy-body-size", "bytes, or a number with k, m or g", check, size);
    // 0 is no limit.
    let size = size.filter(|size| *size > 0).map(Filter::BodySize);
    // Limits come first, so that rejecting a client that is over its limit is as cheap as possible.
    Some(limits?.into_iter().chain(clients?).chain(size).collect())
}

/// Reads the per-client rate and connection limits. Returns `None` if a limit is invalid.
fn limits(nginx: &mut Annotations, check: &mut Checker) -> Option<Option<Filter>> {
    let [per_second, per_minute, concurrent] = ["limit-rps", "limit-rpm", "limit-connections"].map(|name| {
        let Some(text) = nginx.text(name) else { return Some(0) };
        let Ok(limit) = text.parse::<i64>() else {
            let message = format!(
                "{} is not a whole number, and ignoring it would lift the limit: the Ingress responds with 500",
                quote(&text)
            );
            check.error(code::VALUE, &nginx.field(name), message);
            return None;
        };
        Some(u32::try_from(limit.max(0)).unwrap_or(u32::MAX))
    });
    let burst = nginx.parsed("limit-burst-multiplier", "a whole number", check, |text| text.parse::<u32>().ok());
    // Ignoring an invalid list is safe: the limits then apply to more clients, not fewer.
    let [exempt, old] = ["limit-allowlist", "limit-whitelist"].map(|name| {
        nginx.parsed(name, "CIDR ranges like 10.0.0.0/8", check, |text| {
            text.split(',').map(|item| item.trim().parse().ok()).collect::<Option<Vec<Cidr>>>()
        })
    });
    let limits = ClientLimits {
        per_second: per_second?,
        per_minute: per_minute?,
        concurrent: concurrent?,
        burst: burst.filter(|times| *times > 0).unwrap_or(5),
        exempt: exempt.or(old).unwrap_or_default(),
    };
    let any = [limits.per_second, limits.per_minute, limits.concurrent].iter().any(|limit| *limit > 0);
    Some(any.then_some(Filter::Limits(limits)))
}

fn clients(nginx: &mut Annotations, check: &mut Checker) -> Option<Option<Filter>> {
    const ALLOW: &str = "allowlist-source-range";
    const OLD: &str = "whitelist-source-range";
    // As in ingress-nginx, the old name counts only if it has a value and the new one has none.
    let has = |name: &str| nginx.left.get(name).is_some_and(|text| !text.is_empty());
    let (name, other) = if has(OLD) && !has(ALLOW) { (OLD, ALLOW) } else { (ALLOW, OLD) };
    nginx.left.remove(other);
    let (allow, deny) = (ranges(nginx, name, check), ranges(nginx, "denylist-source-range", check));
    let clients = ClientRanges { allow: allow?, deny: deny? };
    Some((clients != ClientRanges::default()).then_some(Filter::Clients(clients)))
}

/// Parses comma-separated CIDR ranges. Returns `None` if any is invalid or empty, for which ingress-nginx serves nobody.
fn ranges(nginx: &mut Annotations, name: &str, check: &mut Checker) -> Option<Vec<Cidr>> {
    let Some(text) = nginx.left.remove(name) else { return Some(Vec::new()) };
    let mut ranges = Vec::new();
    for item in text.split(',').map(str::trim) {
        let Ok(range) = item.parse() else {
            let what = if item.is_empty() { "an empty entry".to_owned() } else { quote(item) };
            let message = format!(
                "{what} is not a CIDR range like 10.0.0.0/8, and ignoring it could admit the wrong clients: the \
                 Ingress responds with 500"
            );
            check.error(code::VALUE, &nginx.field(name), message);
            return None;
        };
        ranges.push(range);
    }
    Some(ranges)
}

/// Parses a size in nginx syntax.
fn size(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|unit: char| unit.is_ascii_alphabetic());
    let unit = match text.get(number.len()..)?.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1 << 10,
        "m" => 1 << 20,
        "g" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(unit)
}

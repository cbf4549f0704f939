//! Access annotations: source ranges, rate and connection limits, and the maximum body size.

use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{ClientLimits, ClientRanges, Filter};

use super::Annotations;
use crate::translate::check::{Checker, quote};
use crate::translate::code;

/// Builds the access filters. Returns `None` if a source range is invalid, because ignoring it could admit any client.
pub(super) fn access_filters(nginx: &mut Annotations, check: &mut Checker) -> Option<Vec<Filter>> {
    let limits = limits(nginx, check);
    let clients = clients(nginx, check);
    let size = nginx.parsed("proxy-body-size", "bytes, or a number with k, m or g", check, size);
    // 0 is no limit.
    let size = size.filter(|size| *size > 0).map(Filter::BodySize);
    // Limits come first, so that rejecting a client that is over its limit is as cheap as possible.
    Some(limits.into_iter().chain(clients?).chain(size).collect())
}

/// Reads the per-client rate and connection limits.
fn limits(nginx: &mut Annotations, check: &mut Checker) -> Option<Filter> {
    let mut number = |name| nginx.parsed(name, "a whole number", check, |text| text.parse::<u32>().ok());
    let limits = ClientLimits {
        per_second: number("limit-rps").unwrap_or(0),
        per_minute: number("limit-rpm").unwrap_or(0),
        concurrent: number("limit-connections").unwrap_or(0),
        burst: number("limit-burst-multiplier").filter(|times| *times > 0).unwrap_or(5),
        // Ignoring an invalid list is safe: the limits then apply to more clients, not fewer.
        exempt: nginx
            .parsed("limit-whitelist", "CIDR ranges like 10.0.0.0/8", check, |text| {
                text.split(',').map(|item| item.trim().parse().ok()).collect()
            })
            .unwrap_or_default(),
    };
    let any = [limits.per_second, limits.per_minute, limits.concurrent].iter().any(|limit| *limit > 0);
    any.then_some(Filter::Limits(limits))
}

fn clients(nginx: &mut Annotations, check: &mut Checker) -> Option<Option<Filter>> {
    // `whitelist-source-range` is the old name of `allowlist-source-range`.
    let allow = ["allowlist-source-range", "whitelist-source-range"].map(|name| ranges(nginx, name, check));
    let deny = ranges(nginx, "denylist-source-range", check);
    let [allow, old] = allow;
    let (allow, old, deny) = (allow?, old?, deny?);
    let clients = ClientRanges { allow: if allow.is_empty() { old } else { allow }, deny };
    Some((clients != ClientRanges::default()).then_some(Filter::Clients(clients)))
}

/// Parses comma-separated CIDR ranges. Returns `None` if any is invalid.
fn ranges(nginx: &mut Annotations, name: &str, check: &mut Checker) -> Option<Vec<Cidr>> {
    let text = nginx.text(name).unwrap_or_default();
    let mut ranges = Vec::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let Ok(range) = item.parse() else {
            let message = format!(
                "{} is not a CIDR range like 10.0.0.0/8, and ignoring it could admit the wrong clients: the \
                 Ingress responds with 500",
                quote(item)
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

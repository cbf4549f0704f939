//! Formats the values of RoutePolicy settings and restrictions for reports.

use std::fmt::Display;
use std::time::Duration;

use http::HeaderValue;

use crate::snapshot::{Balancing, HealthCheck};
use crate::template::Variable;

/// The most items of a list that a summary names.
const MAX_LISTED: usize = 6;

pub(super) fn header_value(value: Option<&HeaderValue>) -> String {
    value.map_or("(removed)".into(), |value| String::from_utf8_lossy(value.as_bytes())).into_owned()
}

pub(super) fn balancing(how: Balancing) -> String {
    let Balancing::Hash { key, .. } = &how else {
        return if how == Balancing::RoundRobin { "RoundRobin" } else { "LeastLoaded" }.to_owned();
    };
    let by = match key.variables().collect::<Vec<_>>().as_slice() {
        [Variable::Header(name)] => format!("header {name}"),
        [Variable::Cookie(name)] => format!("cookie {name}"),
        [Variable::Argument(name)] => format!("query {name}"),
        _ => key.to_string(),
    };
    format!("ConsistentHash by {by}")
}

pub(super) fn health_check(check: Option<HealthCheck>) -> String {
    let Some(check) = check else { return "none".to_owned() };
    let probe = check.path.as_ref().map_or_else(|| "connect".to_owned(), |path| format!("GET {path}"));
    format!("{probe} every {}", duration(check.interval))
}

pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let shown: Vec<String> = items.by_ref().take(MAX_LISTED).map(|item| item.to_string()).collect();
    match items.count() {
        _ if shown.is_empty() => "none".to_owned(),
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// In the largest unit that is exact. Zero turns a setting off.
pub(crate) fn duration(duration: Duration) -> String {
    match duration.as_secs() {
        _ if duration.is_zero() => "none".to_owned(),
        _ if duration.subsec_nanos() > 0 => format!("{}ms", duration.as_millis()),
        seconds if seconds % 3600 == 0 => format!("{}h", seconds / 3600),
        seconds if seconds % 60 == 0 => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}

pub(super) fn size(bytes: u64) -> String {
    let exact = [(30, "Gi"), (20, "Mi"), (10, "Ki")].into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits);
    exact.filter(|_| bytes > 0).map_or_else(|| bytes.to_string(), |(bits, unit)| format!("{}{unit}", bytes >> bits))
}

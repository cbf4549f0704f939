//! Translates the CORS filter.

use std::collections::HashSet;

use meshgate_core::snapshot::Cors;

use super::check::{Checker, quote};
use super::{code, pattern};
use crate::types::{CorsFilter, METHODS};

pub(super) fn cors(at: &str, filter: CorsFilter, check: &mut Checker) -> Cors {
    let origins = format!("{at}.allowOrigins");
    check_sole_wildcard(&origins, &filter.allow_origins, check);
    list(&origins, &filter.allow_origins, 64, check);
    for (i, origin) in filter.allow_origins.iter().enumerate() {
        check.text(&format!("{origins}[{i}]"), origin, &pattern::ORIGIN);
    }
    let methods = format!("{at}.allowMethods");
    check_sole_wildcard(&methods, &filter.allow_methods, check);
    list(&methods, &filter.allow_methods, METHODS.len(), check);
    for (i, method) in filter.allow_methods.iter().enumerate() {
        if method != "*" && !METHODS.contains(&method.as_str()) {
            check.unknown_value(&format!("{methods}[{i}]"), method, &METHODS);
        }
    }
    check_sole_wildcard(&format!("{at}.allowHeaders"), &filter.allow_headers, check);
    for (name, headers) in [("allowHeaders", &filter.allow_headers), ("exposeHeaders", &filter.expose_headers)] {
        let field = format!("{at}.{name}");
        list(&field, headers, 64, check);
        for (i, header) in headers.iter().enumerate() {
            check.text(&format!("{field}[{i}]"), header, &pattern::HEADER_NAME);
        }
    }
    let max_age = filter.max_age.unwrap_or(5);
    if !(1..=i64::from(i32::MAX)).contains(&max_age) {
        check.refuse(
            code::VALUE,
            &format!("{at}.maxAge"),
            format!("{max_age} is not allowed: must be at least 1 second"),
        );
    }
    Cors {
        allow_origins: filter.allow_origins.iter().map(|origin| origin.to_ascii_lowercase()).collect(),
        allow_credentials: filter.allow_credentials,
        allow_methods: filter.allow_methods,
        allow_headers: filter.allow_headers,
        expose_headers: filter.expose_headers,
        max_age: u32::try_from(max_age).unwrap_or(5),
        narrow_wildcards: false,
    }
}

/// Checks that `*` is the only entry of a list that has it. Exposed headers are exempt, because browsers do not include
/// `Authorization` in `*`.
fn check_sole_wildcard(field: &str, items: &[String], check: &mut Checker) {
    if items.len() > 1 && items.iter().any(|item| item == "*") {
        check.refuse(code::CONFLICT, field, "\"*\" cannot be combined with other entries");
    }
}

/// Checks that a list has at most `max` entries and no duplicates.
fn list(field: &str, items: &[String], max: usize, check: &mut Checker) {
    check.count(field, items.len(), 0, max);
    let mut seen = HashSet::new();
    for (i, item) in items.iter().enumerate() {
        if !seen.insert(item) {
            check.refuse(code::CONFLICT, &format!("{field}[{i}]"), format!("{} occurs twice", quote(item)));
        }
    }
}

//! The limits of a RoutePolicy: on addresses, body sizes, rates and concurrent requests.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::resource::PolicySettings;
use meshgate_core::snapshot::{ClientLimits, ClientRanges, Filter, RateLimit, RateLimitKey};
use serde_json::Value;

use super::fields::{self, CLAIM};
use crate::translation::check::Checker;
use crate::translation::duration::bounded;
use crate::translation::parameters::parse_ranges;
use crate::translation::{code, pattern};
use crate::types::route_policy::{self as types, Addresses, MAX_ADDRESS_RANGES, MAX_RATE_LIMITS, REQUESTS, RequestKey};

/// The filters, in the order in which they run. Authentication comes before the limits that need an identity.
pub(super) fn filters(
    addresses: Option<Addresses>,
    max_body_size: Option<&Value>,
    rate_limits: Vec<types::RateLimit>,
    check: &mut Checker,
) -> Vec<Filter> {
    let addresses = addresses.map(|item| Filter::Clients(ranges(&item, check)));
    let body_size = max_body_size.and_then(|size| fields::size("spec.maxBodySize", size, check));
    if body_size == Some(0) {
        check.refuse(code::VALUE, "spec.maxBodySize", "0 is not allowed: must be at least 1. For no limit, remove it");
    }
    let (late, early): (Vec<_>, Vec<_>) =
        limits(rate_limits, check).into_iter().partition(|it| it.key.needs_identity());
    let filter = |limit: RateLimit| Filter::RateLimit(Arc::new(limit));
    let filters = addresses.into_iter().chain(early.into_iter().map(filter)).chain(body_size.map(Filter::BodySize));
    filters.chain(late.into_iter().map(filter)).collect()
}

/// Adds `defaultMaxBodySize` and `rateLimitResponse`.
pub(super) fn add_settings(
    default_body_size: Option<&Value>,
    response: &types::RateLimitResponse,
    settings: &mut PolicySettings,
    check: &mut Checker,
) {
    settings.default_body_size = default_body_size.and_then(|it| fields::size("spec.defaultMaxBodySize", it, check));
    let status = check.number("spec.rateLimitResponse.statusCode", response.status_code, types::ERROR_STATUS);
    settings.rate_limit_status = status.and_then(|status| status.try_into().ok());
    settings.has_rate_limit_headers = response.headers;
}

pub(super) fn concurrency(most: Option<i64>, check: &mut Checker) -> Option<Filter> {
    let concurrent = check.number("spec.maxConcurrentRequests", most, REQUESTS)?;
    Some(Filter::Limits(ClientLimits { concurrent, ..ClientLimits::default() }))
}

fn ranges(addresses: &Addresses, check: &mut Checker) -> ClientRanges {
    if addresses.allow.is_empty() && addresses.deny.is_empty() {
        check.refuse(code::REQUIRED, "spec.addresses", "needs at least one entry in allow or deny");
    }
    let mut list = |field: &str, ranges: &[String]| {
        check.count(field, ranges.len(), 0, MAX_ADDRESS_RANGES);
        parse_ranges(field, ranges, check)
    };
    ClientRanges {
        allow: list("spec.addresses.allow", &addresses.allow),
        deny: list("spec.addresses.deny", &addresses.deny),
    }
}

fn limits(items: Vec<types::RateLimit>, check: &mut Checker) -> Vec<RateLimit> {
    check.count("spec.rateLimits", items.len(), 0, MAX_RATE_LIMITS);
    let policy = check.object.as_ref().map(|it| format!("{}/{}", it.namespace, it.name)).unwrap_or_default();
    let (mut names, mut out) = (Vec::<String>::new(), Vec::with_capacity(items.len()));
    for (i, item) in items.into_iter().enumerate() {
        let field = |name: &str| format!("spec.rateLimits[{i}].{name}");
        let name = item.name.unwrap_or_else(|| i.to_string());
        check.text(&field("name"), &name, &pattern::LABEL);
        fields::check_unique(&field("name"), &name, names.iter().map(String::as_str), check);
        if item.requests.is_none() {
            check.refuse(
                code::REQUIRED,
                &field("requests"),
                format!("is required: {} to {}", REQUESTS.start(), REQUESTS.end()),
            );
        }
        let requests = check.number(&field("requests"), item.requests, REQUESTS).unwrap_or(1);
        let scope = check.choice(&field("scope"), item.scope.as_deref(), &types::RATE_SCOPES);
        let mode = check.choice(&field("mode"), item.mode.as_deref(), &types::RATE_MODES);
        out.push(RateLimit {
            id: format!("{policy}/{name}"),
            requests,
            period: bounded(&field("per"), item.per.as_deref(), types::RATE_PERIOD, check)
                .unwrap_or(Duration::from_secs(1)),
            burst: check.number(&field("burst"), item.burst, REQUESTS).unwrap_or(requests),
            key: item.key.and_then(|item| key(&field("key"), item, check)).unwrap_or(RateLimitKey::Address),
            per_route: item.per_route,
            per_peer: scope.unwrap_or(false),
            count_only: mode.unwrap_or(false),
        });
        names.push(name);
    }
    out
}

fn key(at: &str, key: RequestKey, check: &mut Checker) -> Option<RateLimitKey> {
    let types = types::RATE_KEYS.map(|name| (name, name));
    let kind = check.choice(&format!("{at}.type"), Some(key.kind.as_deref().unwrap_or("Address")), &types)?;
    let field = format!("{at}.name");
    check.set_only_with(&field, key.name.is_some(), "the types Header and Claim", matches!(kind, "Header" | "Claim"));
    Some(match kind {
        "Global" => RateLimitKey::Global,
        "APIKey" => RateLimitKey::ApiKey,
        "Header" => RateLimitKey::Header(fields::header(&field, &key.name?, check)?),
        "Claim" => RateLimitKey::Claim(key.name.inspect(|name| check.text(&field, name, &CLAIM))?),
        _ => RateLimitKey::Address,
    })
}

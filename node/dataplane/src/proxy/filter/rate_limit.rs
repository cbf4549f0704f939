//! Enforces the rate limits of a RoutePolicy, and tells clients about them in `X-RateLimit-*` headers.

use std::net::IpAddr;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, header};
use meshgate_core::snapshot::{RateLimit, RateLimitKey};

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::LocalReply;
use crate::proxy::state::limits::client_key;
use crate::proxy::state::peer_calls::stable_hash;
use crate::proxy::state::rate_limits::{self, MAX_WAIT, Verdict};

const LIMIT: HeaderName = HeaderName::from_static("x-ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("x-ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("x-ratelimit-reset");

/// The time for which a request may still wait for other peers. It is set once the request has waited.
#[derive(Clone, Copy)]
struct WaitLeft(Duration);

pub(super) async fn charge(limit: &RateLimit, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { local, connection, view, .. } = request.routed;
    let nodes = view.table.node_set(&connection.gateway);
    let key = key_of(limit, request);
    // Each node set has its own budget, even where two have the same owner.
    let key = nodes.map_or(key, |set| stable_hash(&[&key.to_be_bytes(), set.selector.id().as_bytes()]));
    let mut wait = request.parts.extensions.get::<WaitLeft>().map_or(MAX_WAIT, |left| left.0);
    let verdict = rate_limits::charge(local.context(), limit, nodes, key, &mut wait).await;
    if wait < MAX_WAIT {
        request.parts.extensions.insert(WaitLeft(wait));
    }
    let requests = limit.requests;
    let action = request.routed.matched.action;
    if limit.count_only || verdict.admitted && !action.has_rate_limit_headers() {
        Ok(())
    } else if verdict.admitted {
        request.hooks.on_response(move |response| describe(response.headers_mut(), requests, verdict));
        Ok(())
    } else {
        let mut headers = HeaderMap::from_iter([(header::RETRY_AFTER, seconds(verdict.retry_in.max(1)))]);
        describe(&mut headers, requests, verdict);
        let mut reply = action.rate_limit_reply();
        reply.headers = action.has_rate_limit_headers().then(|| Box::new(headers));
        Err(reply)
    }
}

/// Hashes what the request is counted by, so that a key has a fixed size and a header's value never leaves this peer.
/// The hash includes the rate: an edited limit starts with full buckets.
fn key_of(limit: &RateLimit, request: &FilteredRequest<'_>) -> u64 {
    let Routed { connection, matched, view, .. } = request.routed;
    let headers = &request.parts.headers;
    let rate = [limit.requests.into(), limit.period.as_secs(), limit.burst.into()].map(u64::to_be_bytes);
    let route = matched.route;
    let [kind, namespace, name] = match limit.per_route {
        true => [route.kind.name().as_bytes(), route.namespace.as_bytes(), route.name.as_bytes()],
        false => [&[][..]; 3],
    };
    let hash = |source: &[u8], value: &[u8]| {
        stable_hash(&[limit.id.as_bytes(), rate.as_flattened(), kind, namespace, name, source, value])
    };
    let named = |value: &[u8]| (!value.is_empty()).then(|| hash(b"name", value));
    let is_set_later =
        |name: &str| view.table.is_set_after_limits(&connection.gateway, matched, name, || request.serving_rule());
    let key = match &limit.key {
        RateLimitKey::Global => Some(hash(b"global", b"")),
        RateLimitKey::Address => None,
        RateLimitKey::Header(name) if is_set_later(name.as_str()) => None,
        // On a route without authentication, a client could otherwise use up the budget of any user.
        RateLimitKey::Header(name) if view.table.is_identity_header(&connection.gateway, matched, name.as_str()) => {
            headers.get(name).filter(|value| !value.is_empty()).map(|value| hash(b"verified", value.as_bytes()))
        }
        RateLimitKey::Header(name) => headers.get(name).and_then(|value| named(value.as_bytes())),
        RateLimitKey::Claim(claim) => request.identity.claim(claim).and_then(|value| named(value.as_bytes())),
        RateLimitKey::ApiKey => request.identity.api_client().and_then(|client| named(client.as_bytes())),
    };
    key.unwrap_or_else(|| match client_key(connection.client_address(headers)) {
        IpAddr::V4(address) => hash(b"address", &address.octets()),
        IpAddr::V6(address) => hash(b"address", &address.octets()),
    })
}

/// Sets the headers of a limit, unless another limit or the backend has reported one that is at least as close.
fn describe(headers: &mut HeaderMap, requests: u32, verdict: Verdict) {
    let reported = headers.get(REMAINING).and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
    if reported.is_none_or(|reported| verdict.remaining < reported) {
        headers.insert(LIMIT, requests.into());
        headers.insert(REMAINING, verdict.remaining.into());
        headers.insert(RESET, seconds(verdict.full_in));
    }
}

/// Whole seconds, rounded up.
fn seconds(nanoseconds: u64) -> HeaderValue {
    nanoseconds.div_ceil(1_000_000_000).into()
}

//! The filters that configure what happens after the pipeline: the fallback, balancing and failover.

use http::{HeaderMap, HeaderValue, header};
use meshgate_core::balance::Strategy;
use meshgate_core::header_value;
use meshgate_core::snapshot::{Balancing, ErrorBackend, Failover, Key};
use meshgate_core::table::Matched;

use super::request::FilteredRequest;

/// What these filters have decided for one request.
#[derive(Clone, Default)]
pub(crate) struct UpstreamSettings<'a> {
    /// How the endpoint is chosen; `None` is the least loaded.
    pub strategy: Option<Strategy>,
    /// The filter that has chosen the strategy.
    balancing: Option<&'a Balancing>,
    /// When another endpoint is tried.
    pub failover: Option<&'a Failover>,
}

/// Tells the fallback why it gets the request. It is [chosen](super::backend::resolve) like any backend.
pub(super) fn fallback(backend: &ErrorBackend, request: &mut FilteredRequest<'_>) {
    // The requests of a host without paths are no errors.
    if request.uses_fallback && !request.routed.matched.action.has_no_paths() {
        describe_error(503, backend, request.routed.matched.route, &mut request.parts.headers);
    }
}

pub(super) fn balancing<'a>(how: &'a Balancing, request: &mut FilteredRequest<'a>) {
    request.upstream.balancing = Some(how);
    request.upstream.strategy = strategy(how, request);
}

/// Copies the headers that a Service's own rule has set in `verified` to the request, and hashes again if the key has one.
pub(super) fn rehash(producer: &Matched<'_>, verified: &HeaderMap, request: &mut FilteredRequest<'_>) {
    let Some(how @ Balancing::Hash { .. }) = request.upstream.balancing else { return };
    if !request.parts.headers.keys().chain(verified.keys()).any(|name| producer.sets_header(name.as_str())) {
        return;
    }
    let before = strategy(how, request);
    let kept = request.parts.headers.iter().filter(|(name, _)| !producer.sets_header(name.as_str()));
    let set = verified.iter().filter(|(name, _)| producer.sets_header(name.as_str()));
    request.parts.headers = kept.chain(set).map(|(name, value)| (name.clone(), value.clone())).collect();
    let after = strategy(how, request);
    // Any other key keeps its hash, although filters may have changed the request since.
    if after != before {
        request.upstream.strategy = after;
    }
}

fn strategy(how: &Balancing, request: &FilteredRequest<'_>) -> Option<Strategy> {
    match how {
        Balancing::LeastLoaded => None,
        Balancing::RoundRobin => Some(Strategy::RoundRobin),
        Balancing::Hash { key, subset } => {
            let key = key.expand(&request.variables_with_whole_query()).unwrap_or_default();
            // A policy spreads the requests that lack the key. An Ingress hashes the empty key, as ingress-nginx does.
            let of_policy =
                request.routed.matched.action.policies.as_ref().and_then(|it| it.backend.balancing.as_ref());
            (!key.is_empty() || of_policy != Some(how)).then(|| Strategy::hash(&key, *subset))
        }
    }
}

/// Sets the headers from which an error backend builds its page, in place of any that the client sent.
pub(crate) fn describe_error(code: u16, backend: &ErrorBackend, route: &Key, headers: &mut HeaderMap) {
    let values = [
        ("x-code", Some(HeaderValue::from(code))),
        ("x-format", headers.get(header::ACCEPT).cloned()),
        ("x-namespace", header_value::from_text(&*route.namespace)),
        ("x-ingress-name", header_value::from_text(&*route.name)),
        ("x-service-name", header_value::from_text(&*backend.service_name)),
        ("x-service-port", header_value::from_text(&*backend.service_port)),
    ];
    for (name, value) in values {
        match value {
            Some(value) => headers.insert(name, value),
            None => headers.remove(name),
        };
    }
}

//! The filters that configure what happens after the pipeline: error pages, the fallback, balancing and failover.

use http::{HeaderMap, HeaderValue, header};
use meshgate_core::balance::Strategy;
use meshgate_core::snapshot::{Balancing, ErrorBackend, ErrorPages, Failover, Key};

use super::request::FilteredRequest;
use crate::proxy::local_reply::LocalReply;

/// What these filters have decided for one request.
#[derive(Default)]
pub(crate) struct UpstreamSettings<'a> {
    /// The rule's error pages.
    pub errors: Option<&'a ErrorPages>,
    /// How the endpoint is chosen; `None` is the least loaded.
    pub strategy: Option<Strategy>,
    /// When another endpoint is tried.
    pub failover: Option<&'a Failover>,
}

/// Runs first, so that the replies of all later filters get their pages.
pub(super) async fn error_pages<'a>(
    errors: &'a ErrorPages,
    request: &mut FilteredRequest<'a>,
) -> Result<(), LocalReply> {
    // A gRPC client cannot read a page, and a broken rule must say so.
    let is_rpc = request.routed.view.table.is_rpc(request.routed.matched.action, &request.parts.headers);
    let is_exempt = is_rpc || request.routed.matched.action.broken || request.has_own_text();
    if request.upstream.errors.is_none() && !is_exempt {
        request.upstream.errors = Some(errors);
    }
    Ok(())
}

/// Tells the fallback why it gets the request. It is [chosen](super::backend::choose) like any backend.
pub(super) async fn fallback(backend: &ErrorBackend, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    // The requests of a host without paths are no errors.
    if request.uses_fallback && !request.routed.matched.action.has_no_paths() {
        describe_error(503, backend, request.routed.matched.route, &mut request.parts.headers);
    }
    Ok(())
}

pub(super) async fn balancing(how: &Balancing, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    request.upstream.strategy = match how {
        Balancing::LeastLoaded => None,
        Balancing::RoundRobin => Some(Strategy::RoundRobin),
        Balancing::Hash { key, subset } => {
            let key = key.expand(&request.variables()).unwrap_or_default();
            // A policy spreads the requests that lack the key. An Ingress hashes the empty key, as ingress-nginx does.
            let of_policy =
                request.routed.matched.action.policies.as_ref().and_then(|it| it.backend.balancing.as_ref());
            (!key.is_empty() || of_policy != Some(how)).then(|| Strategy::hash(&key, *subset))
        }
    };
    Ok(())
}

pub(super) async fn failover<'a>(when: &'a Failover, request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
    request.upstream.failover = Some(when);
    Ok(())
}

/// Sets the headers from which an error backend builds its page, in place of any that the client sent.
pub(crate) fn describe_error(code: u16, backend: &ErrorBackend, route: &Key, headers: &mut HeaderMap) {
    let text = |text: &str| HeaderValue::from_str(text).ok();
    let values = [
        ("x-code", Some(HeaderValue::from(code))),
        ("x-format", headers.get(header::ACCEPT).cloned()),
        ("x-namespace", text(&route.namespace)),
        ("x-ingress-name", text(&route.name)),
        ("x-service-name", text(&backend.service_name)),
        ("x-service-port", text(&backend.service_port)),
    ];
    for (name, value) in values {
        match value {
            Some(value) => headers.insert(name, value),
            None => headers.remove(name),
        };
    }
}

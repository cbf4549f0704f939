//! Finds the backend that answers an authentication subrequest: the filter's target, or that of a route on this Gateway.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{StatusCode, request};
use meshgate_core::admission::Phase;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::{BackendTarget, ExternalAuth, Filter, LocalHost};
use meshgate_core::table::{AppliedPolicy, Decision, Matched};

use crate::proxy::filter::{self, FilteredRequest, Routed};
use crate::proxy::local_reply::LocalReply;
use crate::proxy::reason::DIRECT_RESPONSE;
use crate::proxy::state::context::ConnectionInfo;

/// Where a subrequest goes.
pub(super) enum Destination {
    /// To the filter's target.
    Named(BackendTarget),
    /// To the backend of a route.
    Routed(BackendTarget),
    /// Nowhere: a filter of that route has replied.
    Replied(LocalReply),
}

/// Finds the destination, and applies its route's changes to `head`. Returns `None` if there is none.
pub(super) async fn find(auth: &ExternalAuth, routed: Routed<'_>, head: &mut request::Parts) -> Option<Destination> {
    let (table, client_host) = (&routed.view.table, routed.canonical.host.as_str());
    let is_own_host = auth.options.local.is_none();
    if auth.target.is_none() || !is_own_host {
        let canonical = Canonical {
            host: if is_own_host { routed.canonical.host.clone() } else { auth.host.clone() },
            port: routed.canonical.port.filter(|_| is_own_host),
            path: head.uri.path().to_owned(),
            query: head.uri.query().map(str::to_owned),
            upgrade: None,
            waits: false,
        };
        let mut connection = as_if_dialled(auth, routed, head);
        let mut decision = connection.route(table, &canonical, head);
        // The host has no TLS here if a load balancer in front terminates it, and a Gateway may have other ports.
        let like_client = (routed.connection.port, routed.connection.sni.as_ref().map(|_| canonical.host.clone()));
        for listener in [(80, None), like_client] {
            if is_own_host || !is_unmatched(&decision) {
                break;
            }
            (connection.port, connection.sni) = listener;
            decision = connection.route(table, &canonical, head);
        }
        // The default backend of a class has no namespace. It may respond with 200 to everything.
        if let Decision::Rule(matched) = decision
            && !matched.route.namespace.is_empty()
            && auth.options.local.as_ref().map_or(routed.matched.trusts(&matched), |local| is_trusted(local, &matched))
        {
            let connection = Arc::new(connection);
            let passed = routed.matched.action.policies.as_deref().map(|policies| policies.layers.as_slice());
            let routed = Routed {
                connection: &connection,
                matched: &matched,
                canonical: &canonical,
                declared_length: 0,
                ..routed
            };
            return follow(routed, head, passed.unwrap_or_default(), !is_own_host && auth.host != client_host).await;
        }
    }
    auth.target.clone().map(Destination::Named)
}

/// Whether no route of a tenant matches. The default backend of a class has no namespace.
fn is_unmatched(decision: &Decision<'_>) -> bool {
    match decision {
        Decision::Rule(matched) => matched.route.namespace.is_empty(),
        Decision::Reject(status, _) => matches!(*status, StatusCode::NOT_FOUND | StatusCode::MISDIRECTED_REQUEST),
    }
}

/// The connection on which the subrequest would arrive if the client sent it.
fn as_if_dialled(auth: &ExternalAuth, routed: Routed<'_>, head: &request::Parts) -> ConnectionInfo {
    let (own, tls) = (&**routed.connection, auth.options.tls);
    let mut connection = ConnectionInfo {
        client: SocketAddr::new(own.client_address(&head.headers), own.client.port()),
        tls: tls || own.is_secure(&head.headers),
        trusted: None,
        ..own.clone()
    };
    if auth.options.local.is_some() && auth.host != routed.canonical.host {
        (connection.port, connection.sni) = if tls { (443, Some(auth.host.clone())) } else { (80, None) };
        connection.certificate = None;
    }
    connection
}

/// An untrusted route could let every client in.
fn is_trusted(LocalHost { namespaces }: &LocalHost, matched: &Matched<'_>) -> bool {
    let is_listed = namespaces.iter().any(|namespace| **namespace == *matched.route.namespace);
    matched.names_host() && (is_listed || namespaces.is_empty())
}

/// Runs the filters of the rule, and those of its policies that the client's request has not `passed`.
async fn follow(
    routed: Routed<'_>,
    head: &mut request::Parts,
    passed: &[AppliedPolicy],
    is_other_host: bool,
) -> Option<Destination> {
    // A rule that uses external authentication itself could loop.
    if routed.matched.action.filters.iter().any(|filter| matches!(filter, Filter::ExternalAuth(_))) {
        return None;
    }
    let mut subrequest = FilteredRequest::new(routed, head);
    subrequest.passed_policies = passed;
    if let Err(reply) = admit(&mut subrequest, is_other_host).await {
        // A maintenance page with status 200 would let every client in.
        let is_page = reply.reason == DIRECT_RESPONSE && reply.status.is_success();
        return (!is_page).then_some(Destination::Replied(reply));
    }
    let target = choose_target(&mut subrequest).await?;
    // A fallback may respond with 200 to everything, which would let every client in.
    (!subrequest.uses_fallback).then_some(Destination::Routed(target))
}

/// Boxed, because the pipeline contains this filter.
fn admit<'r>(request: &'r mut FilteredRequest<'_>, is_other_host: bool) -> BoxFuture<'r, Result<(), LocalReply>> {
    Box::pin(filter::run(if is_other_host { Phase::Subrequest } else { Phase::OwnHostSubrequest }, request))
}

/// Boxed for the same reason.
fn choose_target<'r>(request: &'r mut FilteredRequest<'_>) -> BoxFuture<'r, Option<BackendTarget>> {
    Box::pin(async move { Some(filter::prepare(request, None).await.ok()?.target.clone()) })
}

//! Runs the restrictions of a Service's own routes for a request that another mesh route leads to its pods.

use std::sync::Arc;

use http::{HeaderMap, Response, header};
use meshgate_core::admission::Phase;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::BackendTarget;
use meshgate_core::table::{AdmittedTraffic, ProducerRule};

use super::request::{FilteredRequest, Routed};
use super::upstream;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::local_reply::{HEADER_UNVERIFIED, LocalReply};
use crate::proxy::state::context::ConnectionInfo;

/// Returns the rules that have admitted the request. Its head must be final.
pub(crate) async fn pass(
    backend: &BackendTarget,
    request: &mut FilteredRequest<'_>,
) -> Result<Vec<AdmittedTraffic>, LocalReply> {
    let Routed { connection, view, matched, .. } = request.routed;
    if !view.table.has_producer_rules(&connection.gateway, connection.port, matched.route, backend) {
        return Ok(Vec::new());
    }
    Box::pin(run_all(backend, request)).await
}

async fn run_all(
    backend: &BackendTarget,
    request: &mut FilteredRequest<'_>,
) -> Result<Vec<AdmittedTraffic>, LocalReply> {
    let Routed { connection, view, matched, .. } = request.routed;
    let canonical = Canonical {
        path: request.parts.uri.path().to_owned(),
        query: request.parts.uri.query().map(str::to_owned),
        ..request.routed.canonical.clone()
    };
    let head = connection.head(&canonical, request.parts);
    let mut passed = Vec::new();
    for rule in view.table.producer_rules(&connection.gateway, connection.port, matched.route, backend, &head)? {
        run(&rule, &canonical, request).await?;
        let client = connection.client_address(&request.parts.headers);
        let admitted = view.table.admitted(rule.frontend, rule.port, &rule.matched, client);
        passed.push(admitted.for_request(&canonical, request.parts));
    }
    Ok(passed)
}

/// The rule gets a request of its own, whose changes to the head and to the response are then copied.
async fn run(
    rule: &ProducerRule<'_>,
    canonical: &Canonical,
    request: &mut FilteredRequest<'_>,
) -> Result<(), LocalReply> {
    let own = request.routed;
    let connection =
        Arc::new(ConnectionInfo { gateway: rule.frontend.clone(), port: rule.port, ..(**own.connection).clone() });
    let mut parts = request.parts.clone();
    if own.matched.action.keeps_underscores() {
        own.view.table.remove_lookalike_headers(rule.frontend, &rule.matched, &mut parts.headers);
    }
    parts.headers.extend(request.removed_credentials.as_deref().cloned().unwrap_or_default());
    let mut nested =
        FilteredRequest::new(Routed { connection: &connection, matched: &rule.matched, canonical, ..own }, &mut parts);
    nested.passed_policies = own.matched.action.policies.as_ref().map_or(&[], |policies| &policies.layers);
    // Another team's policy may trust any issuer.
    if own.matched.route.namespace == rule.frontend.namespace {
        nested.identity = request.identity.clone();
    }
    nested.put_body(request.take_body());
    nested.permit = request.permit.take();
    let result = async {
        super::run(Phase::Producer, &mut nested).await?;
        if !own.matched.holds_after_producer(&rule.matched, &nested.parts.headers) {
            return Err(HEADER_UNVERIFIED);
        }
        upstream::rehash(&rule.matched, &nested.parts.headers, request);
        super::run(Phase::ProducerHeaders, &mut nested).await?;
        nested.finish_head()
    };
    let result = result.await;
    request.put_body(nested.take_body());
    request.permit = nested.permit.take();
    request.relays_denial = nested.relays_denial;
    request.identity.credentials.append(&mut nested.identity.credentials);
    request.identity.certificate = request.identity.certificate.take().or(nested.identity.certificate.take());
    let mut response = Response::new(ResponseBody::none());
    nested.hooks.response(&mut response);
    drop(nested);
    *request.parts = parts;
    request.withheld.remove_headers(&mut request.parts.headers);
    if let Some(limit) = rule.matched.action.body_limit() {
        request.hooks.on_request_body(move |_, body| body.limit(limit));
    }
    let added: HeaderMap = std::mem::take(response.headers_mut());
    request.hooks.on_response(move |response| {
        for (name, value) in &added {
            match *name {
                header::SET_COOKIE => drop(response.headers_mut().append(name, value.clone())),
                _ => drop(response.headers_mut().insert(name, value.clone())),
            }
        }
    });
    result
}

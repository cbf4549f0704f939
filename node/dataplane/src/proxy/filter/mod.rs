//! Runs the [admission plan](meshgate_core::admission) of a rule. Core orders the steps and checks them, and the modules
//! here fulfil their needs.
//!
//! The code for a need may change the request head, wait, or end the request with a local reply. To act on the request
//! body or on the response, it registers a hook on [`FilteredRequest::hooks`].

mod api_keys;
pub(super) mod backend;
mod basic_auth;
mod checkpoint;
mod client_certificate;
mod compress;
mod cors;
mod credentials;
mod default_headers;
mod external_auth;
pub(super) mod hooks;
mod ingress_headers;
mod jwt;
mod limits;
mod mirror;
mod needs;
pub(crate) mod oidc;
pub(super) mod plain;
pub(crate) mod producer;
mod rate_limit;
mod request;
mod response_rewrite;
mod rewrite;
mod rules;
mod trailers;
mod unrouted;
mod upstream;

pub(crate) use external_auth::authorized::Authorized;
use http::Response;
use meshgate_core::admission::{Phase, Run};
use meshgate_core::session::SessionToken;

use super::exchange::response_body::ResponseBody;
use super::local_reply::LocalReply;

use backend::Choice;
pub(super) use checkpoint::Checkpoint;
pub(super) use credentials::remove_all as remove_all_credentials;
pub(super) use default_headers::{REQUEST_ID, new_request_id};
pub(super) use request::{FilteredRequest, Routed};
pub(super) use rules::{Planned, steer};
pub(super) use unrouted::reject;
pub(super) use upstream::describe_error;

/// Decides whether the request goes to a backend at all.
pub(super) async fn admit(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    if request.has_steps() { run(Phase::Admission, request).await } else { needs::authorize(request) }
}

/// Runs one phase of the plan of the request's rule.
pub(super) async fn run(phase: Phase, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { view, gateway_plan, matched, .. } = request.routed;
    let mut run =
        Run::new(&view.table, gateway_plan, matched, phase, request.progress).skipping(request.passed_policies);
    let mut result = loop {
        let need = match run.next_need(request) {
            Ok(Some(need)) => need,
            Ok(None) => break Ok(()),
            Err(reply) => break Err(reply),
        };
        if let Err(reply) = needs::fulfil(need, request).await {
            break Err(reply);
        }
    };
    request.progress = run.progress();
    if let Err(reply) = &mut result {
        run.offer_alternatives(reply);
        run.unpassed_services().for_each(|auth| external_auth::skip(auth, request));
        run.unreached().for_each(|reserved| credentials::reserve(reserved, request));
        credentials::remove(request);
    }
    result
}

/// Chooses one of the rule's backends and runs the remaining filters: afterwards the head is what the pod will get.
pub(super) async fn prepare<'a>(
    request: &mut FilteredRequest<'a>,
    session: Option<&SessionToken>,
) -> Result<Choice<'a>, LocalReply> {
    let logins = &request.routed.connection.logins;
    let (table, action) = (&request.routed.view.table, request.routed.matched.action);
    let picked = request.chosen_backend.or_else(|| backend::pick(table, action, (session, logins)));
    let choice = backend::resolve(table, action, picked)?;
    request.uses_fallback = choice.is_fallback();
    if request.has_steps() {
        run(Phase::Forwarding(choice.index), request).await?;
    }
    request.finish_head()?;
    Ok(choice)
}

/// Runs the response phases on the response to the client.
pub(super) fn finish(
    request: &mut FilteredRequest<'_>,
    mut response: Response<ResponseBody>,
) -> Response<ResponseBody> {
    request.hooks.response(&mut response);
    rules::finish(request, &mut response);
    request.hooks.encode(&mut response);
    response
}

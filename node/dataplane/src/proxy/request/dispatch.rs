//! Hands an admitted request to a backend: the last filters, gRPC-Web, upgrades and timeouts.

use http::{Response, request};
use http_body::Body as _;
use meshgate_core::snapshot::AppProtocol;
use meshgate_http::relay::Interim;

use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::reply::own;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::exchange::{Exchange, grpc};
use crate::proxy::filter::{self, Choice, FilteredRequest, Routed};
use crate::proxy::local_reply;
use crate::proxy::state::session::Visit;
use crate::proxy::transport::upgrade;
use crate::proxy::upstream::attempt::{Secured, Sender};
use crate::proxy::upstream::forward::{self, Forward};
use crate::proxy::upstream::retry::Policy;

/// Chooses a backend, sends the request there and returns its response, or a local reply.
pub(super) async fn to_backend(
    request: &mut FilteredRequest<'_>,
    body: ClientBody,
    interim: &Interim,
    mut exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    let Routed { local, connection, view, matched, canonical, rpc, .. } = request.routed;
    let (context, action) = (local.context(), matched.action);
    exchange.hold(request.permit.take());
    let visit = sticky_session(&request.routed, request.parts);
    let choice = match filter::prepare(request, visit.as_ref().and_then(|visit| visit.session.as_ref())).await {
        Ok(choice) => choice,
        Err(reply) => return own(context, exchange, &reply),
    };
    let Choice { port, backend, index, .. } = choice;
    exchange.chose(index, backend);
    let Ok(secure) = upstream_tls(&request.routed, &choice) else {
        return own(context, exchange, &local_reply::BACKEND_UNTRUSTED);
    };
    let parts = &mut *request.parts;
    let app = port.spoken(rpc);
    // A pod that speaks HTTP/1.1 gets gRPC-Web untranslated: it may understand that, but cannot speak gRPC.
    let web = if app == AppProtocol::H2c { grpc::Web::of(&parts.headers) } else { None };
    let body = match web {
        Some(web) => web.translate(parts, body),
        None => body,
    };
    let no_body = body.is_end_stream();
    let body = request.hooks.request_body(parts, body, exchange.count_body(), &context.retained);
    // After the body hooks, so that a mirrored copy does not ask for an upgrade.
    upgrade::ask(canonical, parts, no_body);
    let timeouts = if rpc { grpc::timeouts(action.timeouts(), &parts.headers) } else { action.timeouts() };
    let forward = Forward {
        context,
        sender: Sender {
            local,
            connection,
            interim: Some(interim),
            table: &view.table,
            asked: &canonical.path,
            app,
            secure,
            proxied: port.proxy_protocol,
        },
        port,
        backend: &backend.target,
        visit,
        response_hooks: request.hooks.upstream_response(),
        timeouts,
        hurried: timeouts.request != action.timeouts().request,
        policy: Policy::new(action.retry.as_deref()),
        body: body.asked_for(canonical.waits),
        parts,
    };
    let response = forward::forward(&forward, exchange).await;
    match web {
        Some(web) => web.answer(response),
        None => response,
    }
}

/// The client's session, if the rule has session persistence. Until this peer has the key for session tokens, the rule
/// is served without persistence.
fn sticky_session<'a>(routed: &Routed<'a>, parts: &request::Parts) -> Option<Visit<'a>> {
    let rule = routed.matched.action.session.as_deref()?;
    let seal = routed.view.seal(routed.local.context().keys.as_deref())?;
    Some(Visit::new(rule, seal, &parts.headers, routed.connection.is_secure(&parts.headers)))
}

/// The TLS configuration for the backend's pods, or `None` for plain text. Fails if TLS is required but unusable.
fn upstream_tls<'a>(routed: &Routed<'_>, choice: &Choice<'a>) -> Result<Option<Secured<'a>>, ()> {
    let Some(tls) = &choice.port.tls else { return Ok(None) };
    let tls = routed.view.tls_config(&routed.local.context().upstream_tls, &routed.connection.gateway, tls).ok_or(())?;
    Ok(Some(Secured { tls, service: choice.service, port: choice.number }))
}

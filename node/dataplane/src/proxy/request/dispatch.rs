//! Hands an admitted request to a backend: the last filters, gRPC-Web, upgrades and timeouts.

use http::{Response, request};
use http_body::Body as _;
use meshgate_core::snapshot::{AppProtocol, BackendTarget};
use meshgate_core::table::{AdmittedTraffic, ServicePort};
use meshgate_http::relay::Interim;
use meshgate_http::replay::Replay;

use super::{buffering, picker, standby};
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::reply::send_local_reply;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::exchange::{Exchange, grpc};
use crate::proxy::filter::backend::Choice;
use crate::proxy::filter::{self, FilteredRequest, Routed};
use crate::proxy::local_reply::LocalReply;
use crate::proxy::policy::admitted::Admitted;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::session::StickySession;
use crate::proxy::transport::upgrade;
use crate::proxy::upstream::attempt::{Sender, ServiceTls};
use crate::proxy::upstream::backend_policy::BackendPolicy;
use crate::proxy::upstream::destination::{Destination, UNVERIFIED, upstream_tls};
use crate::proxy::upstream::failure::Failure;
use crate::proxy::upstream::first_attempt::FirstAttempt;
use crate::proxy::upstream::forward::{Forward, Forwarded, Round, Unserved, forward, forward_late};
use crate::proxy::upstream::picker::PickerCall;
use crate::proxy::upstream::retry::RetryPolicy;

/// Chooses a backend, sends the request there and returns its response, or a local reply. `first` is the attempt
/// that the short path has handed over.
pub(super) async fn to_backend(
    request: &mut FilteredRequest<'_>,
    interim: &Interim,
    mut exchange: Box<Exchange>,
    first: Option<Box<FirstAttempt<'_>>>,
) -> Response<ResponseBody> {
    let context = request.routed.local.context();
    exchange.hold_permit(request.permit.take());
    if request.routed.matched.action.has_standby() {
        return Box::pin(standby::serve(request, interim, exchange)).await;
    }
    let prepared = match prepare(request).await {
        Ok(prepared) => prepared,
        Err(reply) => return send_local_reply(context, exchange, &reply),
    };
    let sent = send(request, prepared, interim, exchange, first, Round::default()).await;
    sent.unwrap_or_else(|unserved| unserved.reply(context))
}

/// A request that everything on the way to its backend has admitted.
pub(super) struct Prepared<'a> {
    choice: Choice<'a>,
    sticky: Option<StickySession<'a>>,
    /// The rules of the backend's own routes that it has passed.
    passed: Vec<AdmittedTraffic>,
}

/// Chooses a backend, and runs the remaining filters and restrictions.
#[inline]
pub(super) async fn prepare<'a>(request: &mut FilteredRequest<'a>) -> Result<Prepared<'a>, LocalReply> {
    let sticky = sticky_session(&request.routed, request.parts);
    let choice = filter::prepare(request, sticky.as_ref().and_then(|sticky| sticky.session.as_ref())).await?;
    let passed = filter::producer::pass(choice.target, request).await?;
    Ok(Prepared { choice, sticky, passed })
}

/// Sends a request to its backend.
#[inline]
pub(super) async fn send<'a>(
    request: &mut FilteredRequest<'a>,
    Prepared { choice, sticky, passed }: Prepared<'a>,
    interim: &Interim,
    mut exchange: Box<Exchange>,
    first: Option<Box<FirstAttempt<'_>>>,
    round: Round,
) -> Forwarded {
    let Routed { local, connection, view, matched, canonical, rpc, .. } = request.routed;
    let (context, action) = (local.context(), matched.action);
    exchange.record_backend(choice.index, choice.backend);
    let (secure, mut destination) = match find_destination(request.routed, choice.target, choice.port).await {
        Ok(found) => found,
        Err(reply) => return without_destination(context, exchange, &reply),
    };
    sticky.iter().for_each(|sticky| destination.keep_session(&view.table, choice.target, sticky));
    let port = &*destination;
    let errors = request.progress.error_pages().filter(|errors| errors.intercept);
    let app = upstream_protocol(&request.routed, choice.target, port);
    let (call, is_late) = match before_sending(request, choice.target, interim, &mut exchange, app).await {
        Ok(ready) => ready,
        Err(reply) => return Ok(send_local_reply(context, exchange, &reply)),
    };
    let (web, body) = translate_grpc_web(app, request);
    let body = prepare_body(request, body, app, &mut exchange);
    request.is_mirrored = true;
    let parts = &*request.parts;
    let timeouts = if rpc { grpc::timeouts(action.timeouts(), &parts.headers) } else { action.timeouts() };
    let admitted = Admitted { matched, canonical, by_producers: &passed, identity: &request.identity };
    let plan = Forward {
        context,
        sender: Sender {
            local,
            connection,
            interim: Some(interim),
            table: &view.table,
            original: canonical.into(),
            admitted: Some(admitted),
            app,
            tls: secure,
            proxy_protocol: port.proxy_protocol,
        },
        port,
        backend: choice.target,
        sticky,
        strategy: request.upstream.strategy,
        backend_policy: BackendPolicy::of(context, matched.route, action, choice.target, port),
        intercepted: errors.map_or(&[][..], |errors| errors.codes.as_slice()),
        expected_status: None,
        response_hooks: request.hooks.upstream_response(),
        timeouts,
        has_client_deadline: timeouts.request != action.timeouts().request,
        policy: RetryPolicy::new(action.retry.as_deref()).or_failover(request.upstream.failover),
        body: request.routed.without_checked_trailers(&passed, body).asked_for(canonical.waits),
        parts,
        round,
        picker: call.as_deref(),
    };
    let mut sent = if is_late { forward_late(&plan, exchange).await } else { forward(&plan, first, exchange).await };
    if let Some(reply) = call.as_ref().and_then(|call| call.take_reply()) {
        sent = sent.or_else(|unserved| Ok(send_local_reply(context, unserved.exchange, &reply)));
    }
    let Some(web) = web else { return sent };
    match sent {
        Err(unserved) if unserved.may_move && action.has_standby() => Err(unserved),
        sent => Ok(web.translate_response(sent.unwrap_or_else(|unserved| unserved.reply(context)))),
    }
}

/// Asks the backend's endpoint picker, or else buffers the body if the pod needs that. Also returns whether the request
/// has waited for either, so that a newer table may have other endpoints.
#[inline]
async fn before_sending(
    request: &mut FilteredRequest<'_>,
    backend: &BackendTarget,
    interim: &Interim,
    exchange: &mut Exchange,
    app: AppProtocol,
) -> Result<(Option<Box<PickerCall>>, bool), LocalReply> {
    let view = request.routed.view;
    match view.table.endpoint_picker(backend) {
        Some(own) => Ok((Box::pin(picker::ask(request, (backend, own), interim, exchange)).await?, true)),
        None => Ok((None, buffering::apply(request, exchange, app).await?)),
    }
}

/// A request may move on from a host without an address, but not from a mistake.
#[cold]
fn without_destination(context: &ProxyContext, exchange: Box<Exchange>, reply: &LocalReply) -> Forwarded {
    if reply.reason == Failure::Unresolved.reply().reason {
        return Err(Box::new(Unserved { exchange, failure: Failure::Unresolved, attempts: 0, may_move: true }));
    }
    Ok(send_local_reply(context, exchange, reply))
}

/// Runs the body hooks, and then restores the headers of an upgrade, so that a mirrored copy does not ask for one.
#[inline]
fn prepare_body(
    request: &mut FilteredRequest<'_>,
    body: ClientBody,
    app: AppProtocol,
    exchange: &mut Exchange,
) -> Replay {
    // Extended CONNECT, which carries an upgrade to an HTTP/2 pod, has no place for a body.
    let can_upgrade = app == AppProtocol::Http1 || body.is_end_stream();
    let count = (!body.is_end_stream()).then(|| exchange.count_body());
    let body = request.hooks.request_body(request.parts, body, count, &request.routed.local.context().retained);
    upgrade::prepare_request(request.routed.canonical, request.parts, can_upgrade);
    body
}

/// An implicit route keeps the client's version, whatever the port declares.
fn upstream_protocol(routed: &Routed<'_>, target: &BackendTarget, port: &ServicePort) -> AppProtocol {
    let action = routed.matched.action;
    // A fallback keeps the protocol of its port.
    let is_own = || action.backends.iter().any(|backend| backend.target == *target);
    match port.spoken(routed.rpc) {
        _ if let Some(selected) = action.backend_protocol().filter(|_| !routed.rpc && is_own()) => selected,
        AppProtocol::H2c if !routed.rpc && routed.connection.gateway.is_implicit_frontend() => AppProtocol::Http1,
        protocol => protocol,
    }
}

/// A pod that speaks HTTP/1.1 gets gRPC-Web untranslated: it may understand that, but cannot speak gRPC. An implicit
/// route translates nothing.
fn translate_grpc_web(app: AppProtocol, request: &mut FilteredRequest<'_>) -> (Option<grpc::GrpcWeb>, ClientBody) {
    let translates = app == AppProtocol::H2c && !request.routed.connection.gateway.is_implicit_frontend();
    let web = if translates { grpc::GrpcWeb::of(&request.parts.headers) } else { None };
    let body = request.take_body();
    match web {
        Some(protocol) => (web, protocol.translate_request(request.parts, body)),
        None => (None, body),
    }
}

/// The client's session, if the rule has session persistence. Until this peer has the key for session tokens, the rule
/// is served without persistence.
pub(super) fn sticky_session<'a>(routed: &Routed<'a>, parts: &request::Parts) -> Option<StickySession<'a>> {
    let action = routed.matched.action;
    let of_backend = || {
        routed.gateway_plan.filter(|it| it.replaces_nginx()).and_then(|_| routed.view.table.session_of_backend(action))
    };
    let rule = action.session.as_deref().or_else(of_backend)?;
    let seal = routed.view.seal(routed.local.context().keys.as_deref(), &routed.connection.gateway)?;
    let mut sticky = StickySession::new(rule, seal, &parts.headers, routed.connection.is_secure(&parts.headers));
    sticky.writer = action.session.is_some().then_some(action);
    Some(sticky)
}

/// The destination of a backend with its TLS configuration, which is `None` for plain text.
async fn find_destination<'a>(
    routed: Routed<'a>,
    target: &'a BackendTarget,
    port: Option<&'a ServicePort>,
) -> Result<(Option<ServiceTls<'a>>, Destination<'a>), LocalReply> {
    let context = routed.local.context();
    let found = match port {
        Some(port) => Destination::Service(port),
        None => Box::pin(Destination::find(context, &routed.view.table, target)).await?,
    };
    let from = (&**routed.view, &routed.connection.gateway, Some(routed.matched.route));
    let tls = found.tls.as_ref().or_else(|| routed.matched.action.uses_unverified_tls().then(|| &*UNVERIFIED));
    Ok((upstream_tls(context, from, (target, tls))?, found))
}

//! A client's request, from its head to its answer's.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Version, header, request};
use http_body::Body as _;
use meshgate_core::filter;
use meshgate_core::sanitize::{self, Canonical};
use meshgate_core::snapshot::{AppProtocol, Backend, BackendTarget, Filter, Kind};
use meshgate_core::table::{Decision, Matched};
use meshgate_http::h1;
use meshgate_http::relay::Interim;
use meshgate_http::replay::Replay;
use meshgate_runtime::coop;

use super::answer::{self, Answer};
use super::attempt::{Secured, Sender};
use super::body::ResponseBody;
use super::client_body::ClientBody;
use super::context::{ConnectionInfo, Local, ProxyContext};
use super::exchange::Exchange;
use super::forward::{self, Forward};
use super::mirror::Original;
use super::plan::{self, Choice, Plan};
use super::retry::Policy;
use super::session::Visit;
use super::tee::{Copy, Watched};
use super::view::View;
use super::{captured, grpc, guard, upgrade};

/// Answers a request of a client. A backend's interim responses are put into `interim`.
///
/// Dropping the future drops whatever was asked of a backend: the client has left.
pub async fn handle(
    local: Arc<Local>,
    connection: Arc<ConnectionInfo>,
    parts: Box<request::Parts>,
    body: ClientBody,
    interim: &Interim,
) -> Response<ResponseBody> {
    let call = grpc::Call::of(&parts.headers);
    let alternative = connection.alternative.clone();
    let mut response = answer(local, connection, parts, body, interim).await;
    if let Some(alternative) = alternative {
        response.headers_mut().insert(header::ALT_SVC, alternative);
    }
    match call {
        Some(call) => grpc::shape(call, response),
        None => response,
    }
}

async fn answer(
    local: Arc<Local>,
    connection: Arc<ConnectionInfo>,
    mut parts: Box<request::Parts>,
    body: ClientBody,
    interim: &Interim,
) -> Response<ResponseBody> {
    let context = local.context();
    let view = local.view();
    let (connection, passing) = captured::now(&view.table, connection);
    view.table.foresee(&connection.gateway, connection.port, &parts);
    let span = context.spans.as_ref().and_then(|spans| spans.begin(&mut parts));
    let mut exchange = Exchange::begin(&local, &connection, &parts, span);
    let canonical = match sanitize::request(&mut parts, &connection.canonical) {
        Ok(canonical) => canonical,
        Err(refused) => return own(context, exchange, &answer::refused(refused)),
    };
    exchange.asks(&canonical.host, &canonical.path, &view.table);
    let decision = match &passing {
        Some(passing) => Decision::Rule(passing.matched()),
        None => plan::decide(&view.table, &connection, &canonical, &parts),
    };
    let matched = match decision {
        Decision::Rule(matched) => matched,
        Decision::Reject(status, reason) => return own(context, exchange, &Answer::rejected(status, reason)),
    };
    // Here, before anything of the rule is read: meanwhile it comes from memory.
    coop::wait().await;
    // Without a route that says so, pods are taken to speak the HTTP/2 that their client speaks.
    let rpc = matched.route.kind == Kind::GrpcRoute || passing.is_some() && parts.version == Version::HTTP_2;
    exchange.matched(&matched);
    let cors = filter::cors(&matched.action.filters);
    if let Some(headers) = cors.and_then(|cors| filter::preflight(cors, &parts.method, &parts.headers)) {
        return own(context, exchange, &Answer::preflight(headers));
    }
    if let Err(denial) = connection.may_enter(&view.table, &parts.method, &canonical.path) {
        return own(context, exchange, &answer::denied(denial.name()));
    }
    let origin = cors.and_then(|_| parts.headers.get(header::ORIGIN).cloned());
    if matched.route.kind == Kind::Ingress {
        connection.tell_address(&mut parts.headers);
    }
    let served = Served { local: &local, connection: &connection, view: &view, interim, matched, rpc, canonical };
    let mut response = match served.matched.action.guarded {
        false => served.answer(&mut parts, body, exchange).await,
        // Seldom, so that it has no place in every request's future.
        true => Box::pin(served.guarded(&mut parts, body, exchange)).await,
    };
    if let Some(cors) = cors {
        filter::allow_origin(cors, origin.as_ref(), response.headers_mut());
    }
    if context.debug_headers {
        show_way(context, &served.matched, view.table.head(), &mut response);
    }
    h1::give_headers(parts.headers);
    response
}

/// A request that a rule matched.
pub(super) struct Served<'a> {
    pub(super) local: &'a Arc<Local>,
    pub(super) connection: &'a Arc<ConnectionInfo>,
    pub(super) view: &'a Arc<View>,
    interim: &'a Interim,
    pub(super) matched: Matched<'a>,
    /// Its pods speak HTTP/2, whatever their port says.
    rpc: bool,
    pub(super) canonical: Canonical,
}

impl Served<'_> {
    pub(super) async fn answer(
        &self,
        parts: &mut request::Parts,
        body: ClientBody,
        exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        // As the client sent it, for a backend with a policy of its own.
        let has_cors = |backend: &Backend| filter::cors(&backend.filters).is_some();
        let origin =
            self.matched.action.backends.iter().any(has_cors).then(|| parts.headers.get(header::ORIGIN).cloned());
        let visit = self.visit(parts);
        let session = visit.as_ref().and_then(|visit| visit.session.as_ref());
        let (table, canonical) = (&self.view.table, &self.canonical);
        let planned = plan::execute(table, self.connection, canonical, &self.matched, session, parts);
        let choice = match planned {
            Plan::Forward(choice) => choice,
            Plan::Answer(answer) => return own(self.local.context(), exchange, &answer),
        };
        let mut response = self.forward((choice, visit), parts, body, exchange).await;
        if let Some(origin) = origin
            && let Some(cors) = filter::cors(&choice.backend.filters)
        {
            filter::allow_origin(cors, origin.as_ref(), response.headers_mut());
        }
        response
    }

    async fn forward(
        &self,
        (choice, visit): (Choice<'_>, Option<Visit<'_>>),
        parts: &mut request::Parts,
        body: ClientBody,
        mut exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        let context = self.local.context();
        exchange.chose(&choice);
        let Ok(secure) = self.secure(&choice) else { return own(context, exchange, &answer::BACKEND_UNTRUSTED) };
        let action = self.matched.action;
        let filters: [&[Filter]; 2] = [&action.filters, &choice.backend.filters];
        let is_mirror = |filter: &Filter| matches!(filter, Filter::Mirror(_));
        let mirrored = filters.into_iter().flatten().any(is_mirror);
        let Choice { port, backend, .. } = choice;
        let rpc = self.rpc;
        let app = port.spoken(rpc);
        // A pod that speaks HTTP/1.1 gets gRPC-Web as it is: it may know it, and can't speak gRPC.
        let web = if app == AppProtocol::H2c { grpc::Web::of(&parts.headers) } else { None };
        let body = match web {
            Some(web) => web.translate(parts, body),
            None => body,
        };
        let count = exchange.count_body();
        let no_body = body.is_end_stream();
        let body = if no_body || !mirrored && count.is_none() {
            if mirrored {
                self.mirror(filters, parts, Copy::empty);
            }
            Replay::new(body, &context.retained)
        } else {
            let mut watched = Watched::new(body, count);
            self.mirror(filters, parts, || watched.copy());
            Replay::new(watched, &context.retained)
        };
        // Behind the mirrors: a copy switches to nothing.
        upgrade::ask(&self.canonical, parts, no_body);
        let timeouts = if rpc { grpc::timeouts(action.timeouts(), &parts.headers) } else { action.timeouts() };
        let forward = Forward {
            context,
            sender: Sender {
                local: self.local,
                connection: self.connection,
                interim: Some(self.interim),
                table: &self.view.table,
                asked: &self.canonical.path,
                app,
                secure,
                proxied: port.proxy_protocol,
            },
            port,
            backend: &backend.target,
            visit,
            filters,
            timeouts,
            hurried: timeouts.request != action.timeouts().request,
            policy: Policy::new(action.retry.as_deref()),
            body: body.asked_for(self.canonical.waits).at_most(guard::body_size(action)),
            parts,
        };
        let response = forward::forward(&forward, exchange).await;
        match web {
            Some(web) => web.answer(response),
            None => response,
        }
    }

    /// The client's visit, where the rule has persistent sessions. Without the key for their tokens
    /// clients are served as if it had none.
    fn visit(&self, parts: &request::Parts) -> Option<Visit<'_>> {
        let rule = self.matched.action.session.as_deref()?;
        let seal = self.view.seal(self.local.context().keys.as_deref())?;
        Some(Visit::new(rule, seal, &parts.headers, self.connection.is_secure(&parts.headers)))
    }

    /// How the choice's pods are spoken to over TLS, if at all.
    fn secure<'c>(&self, choice: &Choice<'c>) -> Result<Option<Secured<'c>>, ()> {
        let Some(tls) = &choice.port.tls else { return Ok(None) };
        let BackendTarget::Service { service, port } = &choice.backend.target else { return Err(()) };
        let made = &self.local.context().upstream_tls;
        let tls = self.view.secure(made, &self.connection.gateway, tls).ok_or(())?;
        Ok(Some(Secured { tls, service, port: *port }))
    }

    /// Sends the copies that the filters want.
    fn mirror(&self, filters: [&[Filter]; 2], parts: &request::Parts, mut copy: impl FnMut() -> Copy) {
        let (local, connection, view) = (self.local, self.connection, self.view);
        let original =
            Original { local, connection, view, timeouts: self.matched.action.timeouts(), rpc: self.rpc, parts };
        for filters in filters {
            for target in filter::mirrors(filters, rand::random) {
                original.mirror(target, &mut copy);
            }
        }
    }
}

/// Answers a client that sent what is no request.
pub fn refuse(local: &Arc<Local>, connection: &Arc<ConnectionInfo>, refused: h1::Refused) -> Response<ResponseBody> {
    let (parts, ()) = Request::new(()).into_parts();
    own(local.context(), Exchange::begin(local, connection, &parts, None), &answer::malformed(refused))
}

/// An answer of the proxy itself.
pub(super) fn own(context: &ProxyContext, mut exchange: Box<Exchange>, answer: &Answer) -> Response<ResponseBody> {
    exchange.answers(answer.status, answer.reason, answer.failed());
    let (mut head, text) = answer.response();
    let text = if exchange.bare { Bytes::new() } else { text };
    if context.debug_headers
        && let Ok(node) = HeaderValue::try_from(format!("none node={}", context.node))
    {
        head.headers_mut().insert(forward::VIA, node);
    }
    head.map(|()| ResponseBody::own(text, exchange))
}

/// Completes the debug header with what the forwarding does not know.
fn show_way(
    context: &ProxyContext,
    matched: &Matched<'_>,
    head: meshgate_core::snapshot::HeadId,
    response: &mut Response<ResponseBody>,
) {
    let via = response.headers().get(forward::VIA).and_then(|via| via.to_str().ok()).unwrap_or("none");
    let way = via.split(' ').next().unwrap_or("none");
    let (namespace, name) = (&matched.route.namespace, &matched.route.name);
    let text = format!("{way} node={} route={namespace}/{name}#{} rev={head}", context.node, matched.rule());
    if let Ok(value) = HeaderValue::try_from(text) {
        response.headers_mut().insert(forward::VIA, value);
    }
}

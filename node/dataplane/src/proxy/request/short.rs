//! The short path: forwards an HTTP/1.1 or HTTP/2 request whose rule needs no map of its headers.
//!
//! It decides nothing itself. It asks the table, the policies and the attempt loop, and forwards the request only if
//! they all agree. Every rejection, failure and unusual message goes to the long path, which starts at [`handle`].

mod hand_over;

use std::sync::{Arc, LazyLock};

use http::{HeaderValue, Response, Version, header, request};
use meshgate_core::sanitize::Inspection;
use meshgate_core::snapshot::AppProtocol;
use meshgate_core::table::{Matched, RequestHead, ServicePort, Table};
use meshgate_http::h1::{EncodedRequest, EncodedResponse, IndexBackoff, IndexedRequest, Reply};
use meshgate_http::relay::Interim;
use meshgate_runtime::{coop, memory};

use self::hand_over::HandOver;
use super::{handle, refuse, routed};
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::reply::{VIA, send_local_reply};
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::exchange::{Exchange, LoggedHead, grpc};
use crate::proxy::filter::backend::{self, Choice};
use crate::proxy::filter::plain::{EditBuffers, PlainSteps};
use crate::proxy::local_reply;
use crate::proxy::policy::gateway::OriginalTarget;
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::view::View;
use crate::proxy::telemetry::backend_log::BackendId;
use crate::proxy::telemetry::log_selection::Selection;
use crate::proxy::transport::pool::login::is_login;
use crate::proxy::upstream::attempt::Sender;
use crate::proxy::upstream::attempts::{Attempts, Next, Plan};
use crate::proxy::upstream::first_attempt::FirstAttempt;
use crate::proxy::upstream::forward::ATTEMPTS;
use crate::proxy::upstream::retry::RetryPolicy;
use crate::proxy::upstream::span_export::may_trace;

/// Makes every request take the long path, so that tests and benchmarks can compare the two.
static IS_DISABLED: LazyLock<bool> = LazyLock::new(|| std::env::var_os("MESHGATE_NO_SHORT_PATH").is_some());

/// Whether the requests of a connection may take the short path.
pub(crate) fn is_available(connection: &ConnectionInfo) -> bool {
    // Without `..`, so that a new setting must be judged here.
    let ConnectionInfo {
        gateway,
        forwarded_certificate,
        canonical,
        trusted,
        forwarding,
        keep_case,
        caller: _,
        port: _,
        tls: _,
        client: _,
        dialled: _,
        sni: _,
        certificate: _,
        presented: _,
        tls_version: _,
        header_timeout: _,
        idle_timeout: _,
        logged: _,
        alternative: _,
        verdicts: _,
        logins: _,
    } = connection;
    forwarded_certificate.is_none()
        && canonical.allows_normal_form()
        && trusted.is_none()
        && forwarding.is_none()
        && *keep_case == gateway.is_implicit_frontend()
        && !*IS_DISABLED
}

/// A request with all that both paths need.
#[derive(Clone, Copy)]
struct Short<'a> {
    local: &'a Arc<LocalState>,
    connection: &'a Arc<ConnectionInfo>,
    view: &'a Arc<View>,
    request: &'a IndexedRequest,
    version: Version,
    interim: &'a Interim,
}

/// The response to a request that the short path has taken.
enum Served {
    /// The exchange has yet to count the body.
    Encoded(EncodedResponse, Box<Exchange>),
    HandedOver(Box<Response<ResponseBody>>),
}

/// Serves an HTTP/1.1 request on a connection for which the short path [is available](is_available).
pub(crate) async fn serve(
    local: &Arc<LocalState>,
    connection: &Arc<ConnectionInfo>,
    request: &IndexedRequest,
    interim: &Interim,
) -> Reply<ResponseBody> {
    let view = local.view();
    let short = Short { local, connection, view: &view, request, version: Version::HTTP_11, interim };
    match short.forward(None).await {
        Some(Served::Encoded(response, mut exchange)) => {
            exchange.add_sent_bytes(response.body_length() as u64);
            return Reply::Encoded(response);
        }
        Some(Served::HandedOver(response)) => return Reply::Parsed(response),
        None => {}
    }
    drop(view);
    let response = match request.to_parts() {
        Ok((parts, body)) => {
            let (local, connection) = (Arc::clone(local), Arc::clone(connection));
            Box::pin(handle(local, connection, parts, ClientBody::H1(body), interim)).await
        }
        Err(refused) => refuse(local, connection, refused),
    };
    Reply::Parsed(Box::new(response))
}

/// Serves an HTTP/2 request without a body, on a connection for which the short path [is available](is_available).
pub(crate) async fn serve_http2(
    local: &Arc<LocalState>,
    connection: &Arc<ConnectionInfo>,
    backoff: &IndexBackoff,
    mut parts: Box<request::Parts>,
    body: ClientBody,
    interim: &Interim,
) -> Response<ResponseBody> {
    let mut served = None;
    if let Some(request) = &IndexedRequest::from_map(&parts, &connection.canonical) {
        let short = Short { local, connection, view: &local.view(), request, version: parts.version, interim };
        served = short.forward(Some(&mut parts)).await;
    }
    match served {
        Some(Served::Encoded(response, exchange)) => {
            backoff.record_hit();
            match response.into_response() {
                Some(response) => response.map(|body| ResponseBody::whole(body, exchange)),
                None => send_local_reply(local.context(), exchange, &local_reply::RESPONSE_REFUSED),
            }
        }
        Some(Served::HandedOver(response)) => {
            backoff.record_miss();
            *response
        }
        None => {
            backoff.record_miss();
            Box::pin(handle(Arc::clone(local), Arc::clone(connection), parts, body, interim)).await
        }
    }
}

impl<'a> Short<'a> {
    /// Returns `None`, before anything is sent, changed or recorded, if the request needs the whole of the long path.
    /// `parts` is the head of an HTTP/2 request.
    async fn forward(&self, parts: Option<&mut request::Parts>) -> Option<Served> {
        let Short { local, connection, view, request, .. } = *self;
        let (table, started) = (&*view.table, local.context().clock.now());
        let encoded = request.encoded();
        let original = OriginalTarget { host: Some(request.host()), path: encoded.path };
        let matched = self.route(&encoded)?;
        let ruling = connection.ruling_without_headers(table, request.method(), original)?;
        ruling.result().ok()?;
        let mut steps = match PlainSteps::are_needed(connection, &matched) {
            true => Some(PlainSteps::admit(local, view, connection, &matched, request)?),
            false => None,
        };
        // From here on the long path must keep this backend. A second draw would favour those that the short path serves.
        let backend = backend::pick(table, matched.action, (None, &connection.logins))?;
        let mut exchange = Exchange::begin_at(local, connection, started, self.logged_head());
        exchange.record_target(request.host(), encoded.path, table);
        exchange.record_match(&matched);
        exchange.record_policy(|| ruling.policy);
        if encoded.implicit.is_some() {
            self.interim.keep_end_to_end_headers();
        }
        // Requests that arrived together are then also written together.
        coop::yield_once().await;
        let choice = backend::resolve(table, matched.action, Some(backend)).ok().filter(|it| !it.is_fallback());
        let mut buffers = EditBuffers::default();
        let sent = match (&mut steps, choice) {
            (Some(steps), Some(choice)) => {
                steps.prepare(choice.index).and_then(|()| steps.on_request(&encoded, &mut buffers))
            }
            _ => Some(encoded),
        };
        let result = match choice.zip(sent.as_ref()) {
            Some((choice, sent)) => self.send(&matched, choice, steps.as_deref(), original, sent, &mut exchange).await,
            None => Err(None),
        };
        Some(match result {
            Ok(response) => Served::Encoded(response, exchange),
            Err(first) => {
                let hand_over = HandOver { matched: &matched, backend, steps: steps.as_deref(), first, exchange };
                Served::HandedOver(Box::new(Box::pin(self.hand_over(hand_over, parts)).await))
            }
        })
    }

    /// Sends the request to the chosen backend. The error is the attempt to go on with, if one is picked.
    async fn send(
        &self,
        matched: &Matched<'a>,
        choice: Choice<'a>,
        steps: Option<&'a PlainSteps<'a>>,
        original: OriginalTarget<'a>,
        request: &'a EncodedRequest<'a>,
        exchange: &mut Exchange,
    ) -> Result<EncodedResponse, Option<Box<FirstAttempt<'a>>>> {
        let Short { local, connection, view, .. } = *self;
        let (table, action) = (&*view.table, matched.action);
        let port = choice.port.filter(|port| is_plain(port)).ok_or(None)?;
        let (app, interim, admitted, tls) = (AppProtocol::Http1, Some(self.interim), None, None);
        let sender = Sender { local, connection, interim, table, original, admitted, app, tls, proxy_protocol: false };
        let mut plan = Plan::new(local.context(), table, port, connection.client.ip(), exchange.started());
        plan.peers = sender.peers();
        plan.backend = BackendId::of(choice.target);
        plan.policy = RetryPolicy::new(action.retry.as_deref()).or_failover(steps.and_then(|steps| steps.failover));
        plan.strategy = steps.and_then(|steps| steps.strategy);
        let mut attempts = Attempts::default();
        let Next::Send(attempt, in_flight) = attempts.next(&plan, exchange.now()) else { return Err(None) };
        let mut first = FirstAttempt { attempts, attempt, in_flight, begun: None };
        exchange.record_backend(choice.index, choice.backend);
        let Some(mut response) = first.send((&sender, &plan), action.timeouts(), request, exchange).await else {
            return Err(Some(Box::new(first)));
        };
        steps.iter().for_each(|steps| steps.on_response(&mut response));
        self.add_headers(&mut response, matched, attempt.via.name());
        Ok(response)
    }

    /// The request's rule, if nothing needs a map of the headers.
    fn route(self, encoded: &EncodedRequest<'_>) -> Option<Matched<'a>> {
        let Short { local, connection, view, request, .. } = self;
        let (context, table): (_, &Table) = (local.context(), &view.table);
        let logs_headers = || {
            connection.logged
                && context.access_log.on()
                && table.gateway_options(&connection.gateway).and_then(Selection::of).is_some()
        };
        let inspection = || view.inspection(&connection.gateway, connection.port, connection.client.ip());
        let needs_map = request.content_type().is_some_and(grpc::may_be_grpc)
            || encoded.authorization.is_some_and(is_login)
            || connection.logins.has_any()
            || local.recorder.interest().any()
            || memory::is_shedding()
            || may_trace(context, table, connection)
            || logs_headers()
            || encoded.implicit.is_some() && inspection() == Inspection::Everything;
        if needs_map {
            return None;
        }
        let head = RequestHead::without_headers(&encoded.method, request.host(), encoded.path, encoded.query);
        table.plain_rule(&connection.gateway, connection.port, &connection.with_handshake(head))
    }

    fn logged_head(self) -> LoggedHead<'a> {
        let Short { connection, request, .. } = self;
        LoggedHead {
            method: request.method(),
            version: self.version,
            client: connection.client.ip(),
            user_agent: request.user_agent(),
            traceparent: request.traceparent(),
        }
    }

    fn add_headers(self, response: &mut EncodedResponse, matched: &Matched<'_>, way: &str) {
        if let Some(alternative) = &self.connection.alternative {
            response.append(&header::ALT_SVC, alternative);
        }
        if self.local.context().debug_headers
            && let Some(via) = routed::debug_header(way, self.local.context(), &self.view.table, matched)
        {
            response.append(&VIA, &via);
            response.append(&ATTEMPTS, &HeaderValue::from(1));
        }
    }
}

/// Whether the port's pods get HTTP/1.1 and nothing before it.
fn is_plain(port: &ServicePort) -> bool {
    port.spoken(false) == AppProtocol::Http1 && port.tls.is_none() && !port.proxy_protocol
}

//! The short path: forwards an HTTP/1.1 request whose rule needs no map of its headers.
//!
//! It decides nothing itself. It asks the table, the policies and the attempt loop, and forwards the request only if
//! they all agree. Every rejection, failure and unusual message goes to the long path, which starts at [`handle`].

mod edits;

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use http::{HeaderValue, Response, Version, header};
use meshgate_core::snapshot::AppProtocol;
use meshgate_core::table::{Matched, RequestHead, ServicePort, Table};
use meshgate_http::h1::{EncodedRequest, EncodedResponse, IndexedRequest, Reply};
use meshgate_http::relay::Interim;
use meshgate_runtime::{coop, memory};

use self::edits::Edits;
use super::arrival::Arrival;
use super::{dispatch, handle, refuse, routed, sanitized};
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::reply::{VIA, send_local_reply};
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::exchange::{Exchange, LoggedHead, grpc};
use crate::proxy::filter::{FilteredRequest, backend};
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
        caller,
        forwarded_certificate,
        canonical,
        trusted,
        forwarding,
        keep_case,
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
    Table::may_have_plain_rules(gateway)
        && caller.is_none()
        && forwarded_certificate.is_none()
        && canonical.allows_normal_form()
        && trusted.is_none()
        && forwarding.is_none()
        && !keep_case
        && !*IS_DISABLED
}

/// A request with all that both paths need.
#[derive(Clone, Copy)]
struct Short<'a> {
    local: &'a Arc<LocalState>,
    connection: &'a Arc<ConnectionInfo>,
    view: &'a Arc<View>,
    request: &'a IndexedRequest,
    interim: &'a Interim,
}

/// Serves a request on a connection for which the short path [is available](is_available).
pub(crate) async fn serve(
    local: &Arc<LocalState>,
    connection: &Arc<ConnectionInfo>,
    request: &IndexedRequest,
    interim: &Interim,
) -> Reply<ResponseBody> {
    let view = local.view();
    if let Some(reply) = (Short { local, connection, view: &view, request, interim }).forward().await {
        return reply;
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

impl<'a> Short<'a> {
    /// Returns `None`, before anything is sent or recorded, if the request needs the whole of the long path.
    async fn forward(self) -> Option<Reply<ResponseBody>> {
        let Short { local, connection, view, request, .. } = self;
        let (table, started) = (&*view.table, local.context().clock.now());
        let encoded = request.encoded();
        let original = OriginalTarget { host: Some(request.host()), path: encoded.path };
        let matched = self.route(&encoded)?;
        let ruling = connection.ruling_without_headers(table, request.method(), original)?;
        ruling.result().ok()?;
        // From here on the long path must keep this backend. A second draw would favour those that the short path serves.
        let backend = backend::pick(table, matched.action, (None, &connection.logins))?;
        let mut exchange = Exchange::begin_at(local, connection, started, self.logged_head());
        exchange.record_target(request.host(), encoded.path, table);
        exchange.record_match(&matched);
        exchange.record_policy(|| ruling.policy);
        // Requests that arrived together are then also written together.
        coop::yield_once().await;
        let edits = Edits::of(&matched, backend);
        let (mut path, mut buffer) = (None, Vec::new());
        let sent = match edits {
            None => Some(encoded),
            Some(edits) => edits.on_request(&encoded, &mut path, &mut buffer),
        };
        let result = match &sent {
            Some(sent) => self.send(&matched, backend, (original, sent), &mut exchange).await,
            None => Err(None),
        };
        Some(match result {
            Ok(response) => Reply::Encoded(response),
            Err(first) => Box::pin(self.hand_over(&matched, backend, first, exchange)).await.into(),
        })
    }

    /// Sends the request to the rule's backend with this index. The error is the attempt to go on with, if one is picked.
    async fn send(
        self,
        matched: &Matched<'a>,
        backend: usize,
        (original, request): (OriginalTarget<'a>, &'a EncodedRequest<'a>),
        exchange: &mut Exchange,
    ) -> Result<EncodedResponse, Option<Box<FirstAttempt<'a>>>> {
        let Short { local, connection, view, .. } = self;
        let (table, action) = (&*view.table, matched.action);
        let choice = backend::resolve(table, action, Some(backend)).map_err(|_| None)?;
        let port = choice.port.filter(|port| is_plain(port)).ok_or(None)?;
        let plan = Plan {
            backend: BackendId::of(choice.target),
            policy: RetryPolicy::new(action.retry.as_deref()),
            ..Plan::new(local.context(), table, port, connection.client.ip(), exchange.started())
        };
        let mut attempts = Attempts::default();
        let Next::Send(attempt, in_flight) = attempts.next(&plan, exchange.now()) else { return Err(None) };
        let mut first = FirstAttempt { attempts, attempt, in_flight, begun: None };
        exchange.record_backend(choice.index, choice.backend);
        let (app, interim, admitted, tls) = (AppProtocol::Http1, Some(self.interim), None, None);
        let sender = Sender { local, connection, interim, table, original, admitted, app, tls, proxy_protocol: false };
        let Some(mut response) = first.send((&sender, &plan), action.timeouts(), request, exchange).await else {
            return Err(Some(Box::new(first)));
        };
        Edits::of(matched, backend).iter().for_each(|edits| edits.on_response(&mut response));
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
        let needs_map = request.content_type().is_some_and(grpc::may_be_grpc)
            || encoded.authorization.is_some_and(is_login)
            || connection.logins.has_any()
            || local.recorder.interest().any()
            || table.has_audit_policies()
            || memory::is_shedding()
            || may_trace(context, table, connection)
            || logs_headers();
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
            version: Version::HTTP_11,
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

    /// Continues on the long path, with the same table, rule, backend and attempt.
    async fn hand_over(
        self,
        matched: &Matched<'_>,
        backend: usize,
        first: Option<Box<FirstAttempt<'_>>>,
        mut exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        let Short { local, connection, view, request, interim } = self;
        let (mut parts, body) = match request.to_parts() {
            Ok(parsed) => parsed,
            Err(refused) => return send_local_reply(local.context(), exchange, &local_reply::malformed(refused)),
        };
        let canonical = match sanitized(view, connection, &mut parts, interim) {
            Ok(canonical) => canonical,
            Err(refused) => return send_local_reply(local.context(), exchange, &local_reply::refused(refused)),
        };
        let declared_length = request.encoded().body_length as u64;
        if declared_length > 0 {
            // The long path counts the body as it reads it.
            exchange.count_body().store(0, Ordering::Relaxed);
        }
        let arrival = Arrival { local, connection, view, canonical: &canonical, passing: None, declared_length };
        let mut request = FilteredRequest::new(arrival.routed(matched, Version::HTTP_11), &mut parts);
        request.put_body(ClientBody::H1(body));
        request.chosen_backend = Some(backend);
        let response = dispatch::to_backend(&mut request, interim, exchange, first).await;
        let mut response = routed::complete(&mut request, response).await;
        routed::add_route_to_debug_header(request.routed, &mut response);
        super::advertise(connection.alternative.clone(), &mut response);
        response
    }
}

/// Whether the port's pods get HTTP/1.1 and nothing before it.
fn is_plain(port: &ServicePort) -> bool {
    port.spoken(false) == AppProtocol::Http1 && port.tls.is_none() && !port.proxy_protocol
}

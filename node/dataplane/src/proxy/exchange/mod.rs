//! One exchange, from a request's head to the end of its answer. Counts and logs it when it is
//! dropped, however it ends.

pub(crate) mod client_body;
pub(crate) mod grpc;
pub(crate) mod reply;
pub mod response_body;
pub(crate) mod tee;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::{Method, StatusCode, Version, header, request};
use meshgate_core::balance::EndpointState;
use meshgate_core::snapshot::Backend;
use meshgate_core::table::{Endpoint, Matched, OwnedMatch, Table};
use meshgate_tunnel::Carriage;

use super::state::context::{ConnectionInfo, Local, ProxyContext};
use super::state::limits::Seat;
use super::telemetry::access_log::{BodyBytes, Judged, Record, pod_of, reporter, text, timestamp, trace};
use super::telemetry::mesh_metrics::{Call, account_of, gateway_name};
use super::telemetry::metrics::{End, OK, Via, backend_name};
use super::telemetry::spans::{Span, TRACEPARENT};

/// Why an exchange without another reason ended before its answer.
const CLIENT_GONE: &str = "client_gone";

/// An exchange.
pub struct Exchange {
    local: Arc<Local>,
    connection: Arc<ConnectionInfo>,
    started: u64,
    /// When the clock was last asked.
    now: u64,
    version: Version,
    /// The proxy's own answer has no body: one to a HEAD over HTTP/2, whose server leaves that to us.
    pub bare: bool,
    rule: Option<OwnedMatch>,
    status: Option<StatusCode>,
    reason: &'static str,
    failed: bool,
    via: Option<Via>,
    /// When the attempt that counts was sent.
    sent: u64,
    /// Time waited for backends until the answer's head.
    upstream: u64,
    /// When the answer's head went out.
    answered: u64,
    retries: u32,
    /// Bytes of the answer's body so far.
    sent_bytes: u64,
    /// The backend that was chosen.
    backend: Option<usize>,
    /// The endpoint that was asked last.
    endpoint: Option<IpAddr>,
    /// What was read of the request's body, where someone wants to know.
    read: Option<BodyBytes>,
    /// Its place among the client's requests, where their number is limited.
    seat: Option<Seat>,
    /// Only where its trace is collected.
    span: Option<Box<Span>>,
    /// Only where there is an access log.
    record: Option<Box<Record>>,
}

/// Counts in an endpoint's requests in flight while it lives.
pub struct InFlight(Arc<EndpointState>);

impl InFlight {
    /// One more request.
    pub fn new(state: &Arc<EndpointState>) -> Self {
        state.begins();
        InFlight(Arc::clone(state))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.ends();
    }
}

impl Exchange {
    /// A request's head came in. Boxed: it goes through many hands, and each would copy it.
    pub fn begin(
        local: &Arc<Local>,
        connection: &Arc<ConnectionInfo>,
        parts: &request::Parts,
        span: Option<Span>,
    ) -> Box<Self> {
        let context = local.context();
        let now = context.clock.now();
        let logged = connection.logged && context.access_log.on();
        Box::new(Exchange {
            local: Arc::clone(local),
            connection: Arc::clone(connection),
            started: now,
            now,
            version: parts.version,
            bare: parts.version == Version::HTTP_2 && parts.method == Method::HEAD,
            rule: None,
            status: None,
            reason: CLIENT_GONE,
            failed: false,
            via: None,
            sent: 0,
            upstream: 0,
            answered: 0,
            retries: 0,
            sent_bytes: 0,
            backend: None,
            endpoint: None,
            read: (logged || connection.caller.is_some()).then(BodyBytes::default),
            seat: None,
            span: span.map(Box::new),
            record: logged.then(|| Box::new(record(context, connection, parts))),
        })
    }

    /// What is held until it ends.
    pub fn hold(&mut self, seat: Option<Seat>) {
        self.seat = seat;
    }

    /// The thread's share that serves it.
    pub fn local(&self) -> &Local {
        &self.local
    }

    /// When its head came in, in nanoseconds of the context's clock.
    pub fn started(&self) -> u64 {
        self.started
    }

    /// Its head came in less than so long ago.
    pub fn is_younger(&self, age: Duration) -> bool {
        u128::from(self.local.context().clock.now().saturating_sub(self.started)) < age.as_nanos()
    }

    /// When it last went a step further: the clock costs too much to be asked at every turn.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// What the request asks for, and which table decides.
    pub fn asks(&mut self, host: &str, path: &str, table: &Table) {
        if let Some(span) = &mut self.span {
            span.note("server.address", text(host.as_bytes()));
            span.note("url.path", text(path.as_bytes()));
            span.note("meshgate.gateway", gateway_name(&self.connection.gateway));
        }
        if let Some(record) = &mut self.record {
            record.host = text(host.as_bytes());
            record.path = text(path.as_bytes());
            record.epoch = table.head().epoch;
            record.rev = table.head().rev;
            record.src_pod = pod_of(table, record.src_ip);
            record.src_workload = account_of(table, record.src_ip);
        }
    }

    /// A rule matched.
    pub fn matched(&mut self, matched: &Matched<'_>) {
        self.rule = Some(matched.owned());
        if let Some(span) = &mut self.span {
            span.note("meshgate.route", format!("{}/{}", matched.route.namespace, matched.route.name));
        }
        if let Some(record) = &mut self.record {
            record.listener = matched.listener.to_owned();
            record.route = format!("{}/{}", matched.route.namespace, matched.route.name);
            record.rule = Some(matched.rule());
        }
    }

    /// A backend was chosen.
    pub fn chose(&mut self, index: usize, backend: &Backend) {
        self.backend = Some(index);
        if let Some(span) = &mut self.span {
            span.note("meshgate.backend", backend_name(backend));
        }
        if let Some(record) = &mut self.record {
            record.backend = Some(backend_name(backend));
        }
    }

    /// Counts what is read of the request's body, where someone wants to know.
    pub fn count_body(&self) -> Option<Arc<AtomicU64>> {
        self.read.as_ref().map(|read| Arc::clone(&read.0))
    }

    /// Bytes of the answer went on.
    pub fn sent_bytes(&mut self, bytes: u64) {
        self.sent_bytes += bytes;
    }

    /// When the last attempt was sent.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// An endpoint was ejected.
    pub fn ejected(&self) {
        let backend = self.rule.as_ref().and_then(|rule| rule.matched().action.backends.get(self.backend?));
        self.local.context().metrics.ejected(&backend.map(backend_name).unwrap_or_default());
    }

    /// An attempt begins.
    pub fn sends(&mut self, endpoint: &Endpoint, via: Via) {
        self.via = Some(via);
        self.endpoint = Some(endpoint.address.ip());
        self.sent = self.tick();
        self.local.context().metrics.picked(via);
        if let Some(record) = &mut self.record {
            record.dst = Some(endpoint.address);
            record.dst_pod.clone_from(&endpoint.pod);
            record.dst_node.clone_from(&endpoint.node);
            record.dst_workload = account_of(&self.local.table(), endpoint.address.ip());
            record.tunnel = (via == Via::Tunnel).then(Carriage::default);
        }
    }

    /// Who wants to know which stream carries it.
    pub fn carriage(&self) -> Option<Carriage> {
        self.record.as_ref()?.tunnel.clone()
    }

    /// The attempt ended, with an answer's head or without. Returns (now, how long it took).
    pub fn waited(&mut self) -> (u64, u64) {
        let now = self.tick();
        let waited = now.saturating_sub(self.sent);
        self.upstream += waited;
        (now, waited)
    }

    /// There will be one more attempt.
    pub fn again(&mut self, why: &'static str) {
        self.retries += 1;
        self.local.context().metrics.retried(why, "again");
    }

    /// The answer's head goes out. `reason` is [`OK`] or what went wrong.
    pub fn answers(&mut self, status: StatusCode, reason: &'static str, failed: bool) {
        self.status = Some(status);
        self.reason = reason;
        self.failed = failed;
        // A backend's answer goes out as soon as it came, which was the last step.
        self.answered = if reason == OK { self.now } else { self.tick() };
        // Until the body has ended, whoever drops it did not read it to its end.
    }

    /// The answer broke off.
    pub fn broke(&mut self, reason: &'static str) {
        self.reason = reason;
        self.failed = true;
    }

    /// The client left before the answer's end.
    pub fn abandoned(&mut self) {
        if self.reason == OK {
            self.reason = CLIENT_GONE;
        }
    }

    fn tick(&mut self) -> u64 {
        self.now = self.local.context().clock.now();
        self.now
    }

    /// What is known of it at last.
    fn shown(&self, span: &mut Span) {
        if let Some(status) = self.status {
            span.note("http.response.status_code", i64::from(status.as_u16()));
        }
        if let Some(via) = self.via {
            span.note("meshgate.via", via.name());
        }
        if self.failed || self.reason != OK {
            span.failed(self.reason);
        }
    }

    fn end(&mut self) {
        let now = self.local.context().clock.now();
        let answered = if self.answered == 0 { now } else { self.answered };
        let end = End {
            status: self.status,
            version: self.version,
            reason: self.reason,
            failed: self.failed,
            duration: now.saturating_sub(self.started),
            own: answered.saturating_sub(self.started).saturating_sub(self.upstream),
            via: self.via,
            backend: self.backend,
        };
        let (metrics, gateway) = (&self.local.context().metrics, &self.connection.gateway);
        match &self.rule {
            Some(rule) => metrics.routed(gateway, &rule.matched(), &end),
            None => metrics.unrouted(gateway, &self.local.view().unrouted(gateway), &end),
        }
        if let Some(caller) = &self.connection.caller {
            let called = self.endpoint.map(|endpoint| (endpoint, self.via == Some(Via::Local)));
            let sent = self.read.as_ref().map_or(0, |read| read.0.load(Ordering::Relaxed));
            let received = self.sent_bytes;
            caller.finished(&self.local, called, &Call { status: end.status, duration: end.duration, sent, received });
        }
        if let Some(mut span) = self.span.take() {
            self.shown(&mut span);
        }
        if let Some(mut record) = self.record.take() {
            record.status = self.status.map_or(0, |status| status.as_u16());
            record.reason = self.reason;
            record.judged = Judged::by(self.reason, self.failed || record.status >= 500);
            record.dur_us = end.duration / 1_000;
            record.proxy_us = end.own / 1_000;
            record.ttfb_us = answered.saturating_sub(self.started) / 1_000;
            record.req_bytes = self.read.take().unwrap_or_default();
            record.resp_bytes = self.sent_bytes;
            record.upstream_us = self.upstream / 1_000;
            record.retries = self.retries;
            record.via = self.via.map(Via::name);
            self.local.context().access_log.write(record);
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.end();
    }
}

fn record(context: &ProxyContext, connection: &ConnectionInfo, parts: &request::Parts) -> Record {
    let trace = parts.headers.get(TRACEPARENT).and_then(|parent| trace(parent.as_bytes()));
    Record {
        ts: timestamp(context.clock.wall()),
        kind: "http",
        node: Arc::clone(&context.node.0),
        reporter: reporter(&connection.gateway),
        gateway: gateway_name(&connection.gateway),
        listener: String::new(),
        route: String::new(),
        rule: None,
        backend: None,
        method: text(parts.method.as_str().as_bytes()),
        host: String::new(),
        path: String::new(),
        status: 0,
        dur_us: 0,
        proxy_us: 0,
        upstream_us: 0,
        ttfb_us: 0,
        req_bytes: BodyBytes::default(),
        resp_bytes: 0,
        retries: 0,
        src_ip: connection.client_address(&parts.headers),
        src_pod: None,
        src_workload: None,
        client_cert: connection.certificate.clone(),
        dst: None,
        dst_pod: None,
        dst_workload: None,
        dst_node: None,
        via: None,
        tunnel: None,
        protocol: match parts.version {
            Version::HTTP_3 => "HTTP/3.0",
            Version::HTTP_2 => "HTTP/2.0",
            _ => "HTTP/1.1",
        },
        tls_version: connection.tls_version,
        sni: connection.sni.as_deref().map(|name| text(name.as_bytes())),
        reason: OK,
        judged: Judged::default(),
        epoch: 0,
        rev: 0,
        trace_id: trace.as_ref().map(|(trace, _)| trace.clone()),
        span_id: trace.map(|(_, span)| span),
        user_agent: parts.headers.get(header::USER_AGENT).map(|agent| text(agent.as_bytes())),
    }
}

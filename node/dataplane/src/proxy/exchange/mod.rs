//! Tracks one request from its head to the end of its response. Metrics, the trace span and the access log line are
//! recorded on drop, so they also cover requests that are cancelled.

pub(crate) mod client_body;
pub(crate) mod compressor;
pub(crate) mod editor;
pub(crate) mod framing;
pub(crate) mod grpc;
mod health;
mod log_record;
mod recorded_headers;
pub(crate) mod rejected;
pub(crate) mod reply;
pub mod response_body;
pub(crate) mod tee;
mod watched;

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use http::{Method, StatusCode, Version, request};
use meshgate_core::balance::EndpointState;
use meshgate_core::snapshot::{Backend, Key, Transport};
use meshgate_core::table::{Endpoint, Matched, OwnedMatch, Table};
use meshgate_http::relay::Ending;
use meshgate_http::replay::FailureWatch;
use meshgate_tunnel::StreamIdCell;

use super::availability::standbys::MoveCause;
use super::reason::{DENIED_BY_PEER, REVOKED};
use super::state::context::{ConnectionInfo, LocalState};
use super::state::limits::ConcurrencyPermit;
use super::telemetry::access_log::{BodyBytes, LogOutcome, Record, pod_of, text};
use super::telemetry::log_selection::Selection;
use super::telemetry::mesh_metrics::{MeshRequest, account_of, gateway_name};
use super::telemetry::metrics::ZoneCounters;
use super::telemetry::metrics::{MeasuredRequest, OK, RequestOutcome, Via, backend_name};
use super::telemetry::spans::Span;
pub(crate) use log_record::LoggedHead;
use watched::Watched;

/// The default reason: the exchange was dropped before its response was complete.
const CLIENT_GONE: &str = "client_gone";

/// The telemetry and timing of one request and its response.
pub(crate) struct Exchange {
    local: Arc<LocalState>,
    connection: Arc<ConnectionInfo>,
    started: u64,
    /// The last reading of the clock.
    now: u64,
    version: Version,
    /// A local reply must have no body. Set for HEAD over HTTP/2, where the server does not strip the body itself.
    pub omit_body: bool,
    rule: Option<OwnedMatch>,
    status: Option<StatusCode>,
    reason: &'static str,
    failed: bool,
    hidden_failure: Option<health::HiddenFailure>,
    via: Option<Via>,
    /// When the latest attempt was sent.
    sent: u64,
    /// Total time spent waiting for response heads from backends.
    upstream: u64,
    /// When the response head was sent.
    responded: u64,
    retries: u32,
    /// Response body bytes sent so far.
    sent_bytes: u64,
    /// The index of the chosen backend.
    backend: Option<usize>,
    /// Why the request has moved to a standby.
    moved: Option<MoveCause>,
    /// The endpoint of the latest attempt.
    endpoint: Option<IpAddr>,
    /// The policy that has decided about it. Set only if it is logged or watched.
    policy: Option<Arc<Key>>,
    /// Set only if the response comes from another zone.
    zones: Option<Arc<ZoneCounters>>,
    /// Request body bytes read so far. `None` for a request without a body.
    read: Option<BodyBytes>,
    /// Set only if the request body goes on after the response's head.
    pub upload: Option<FailureWatch>,
    /// Set only for an upgraded connection.
    upgrade_ending: Option<Arc<OnceLock<Ending>>>,
    /// Counts the request against the client's concurrency limit, if there is one.
    permit: Option<ConcurrencyPermit>,
    /// Set only if the request is sampled for tracing.
    span: Option<Box<Span>>,
    /// Set only if the request is written to the access log.
    record: Option<Box<Record>>,
    /// Set only if its Gateway also chooses the fields.
    selection: Option<Box<Selection>>,
    /// Set only if a tap or top was open when the request arrived.
    watched: Option<Box<Watched>>,
}

/// Counts one request as in flight at an endpoint until it is dropped.
pub(crate) struct InFlight(Arc<EndpointState>);

impl InFlight {
    /// Increments the endpoint's in-flight count.
    pub(crate) fn new(state: &Arc<EndpointState>) -> Self {
        state.begins();
        InFlight(Arc::clone(state))
    }

    /// The same, unless the endpoint already has `limit` requests in flight.
    pub(crate) fn within(state: &Arc<EndpointState>, limit: u32) -> Option<Self> {
        state.begins_within(limit).then(|| InFlight(Arc::clone(state)))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.ends();
    }
}

impl Exchange {
    /// Starts an exchange when a request head arrives. It is boxed because it is moved many times.
    pub(crate) fn begin(
        local: &Arc<LocalState>,
        connection: &Arc<ConnectionInfo>,
        parts: &request::Parts,
        span: Option<Span>,
    ) -> Box<Self> {
        let now = local.context().clock.now();
        let mut exchange =
            Exchange::new(local, connection, now, parts.version, &parts.method, || LoggedHead::of(connection, parts));
        exchange.span = span.map(Box::new);
        let interest = local.recorder.interest();
        exchange.watched = interest.any().then(|| Box::new(Watched::begin(interest, connection, parts)));
        exchange
    }

    /// Starts the exchange of a request that arrived at `now`, and that is neither traced nor watched.
    pub(crate) fn begin_at(
        local: &Arc<LocalState>,
        connection: &Arc<ConnectionInfo>,
        now: u64,
        head: LoggedHead<'_>,
    ) -> Box<Self> {
        Exchange::new(local, connection, now, head.version, head.method, || head)
    }

    #[inline(always)]
    fn new<'h>(
        local: &Arc<LocalState>,
        connection: &Arc<ConnectionInfo>,
        now: u64,
        version: Version,
        method: &Method,
        head: impl FnOnce() -> LoggedHead<'h>,
    ) -> Box<Self> {
        let context = local.context();
        let logged = connection.logged && context.access_log.on();
        Box::new(Exchange {
            local: Arc::clone(local),
            connection: Arc::clone(connection),
            started: now,
            now,
            version,
            omit_body: version == Version::HTTP_2 && method == Method::HEAD,
            rule: None,
            status: None,
            reason: CLIENT_GONE,
            failed: false,
            hidden_failure: None,
            via: None,
            sent: 0,
            upstream: 0,
            responded: 0,
            retries: 0,
            sent_bytes: 0,
            backend: None,
            moved: None,
            endpoint: None,
            policy: None,
            zones: None,
            read: None,
            upload: None,
            upgrade_ending: None,
            permit: None,
            span: None,
            record: logged.then(|| Box::new(log_record::record(context, connection, &head()))),
            selection: None,
            watched: None,
        })
    }

    /// Holds the client's concurrency permit until the exchange ends.
    pub(crate) fn hold_permit(&mut self, permit: Option<ConcurrencyPermit>) {
        self.permit = permit;
    }

    /// The state of the thread that serves the request.
    pub(crate) fn local(&self) -> &LocalState {
        &self.local
    }

    pub(crate) fn is_on_implicit_route(&self) -> bool {
        self.connection.gateway.is_implicit_frontend()
    }

    /// The client's HTTP version.
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// When the request head arrived, in nanoseconds of the context's clock.
    pub(crate) fn started(&self) -> u64 {
        self.started
    }

    /// The time of the last recorded step. It is cached because reading the clock at every use costs too much.
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// Records the requested host and path, and the revision of the table that routes them.
    pub(crate) fn record_target(&mut self, host: &str, path: &str, table: &Table) {
        if let Some(span) = &mut self.span {
            span.set_attribute("server.address", text(host.as_bytes()));
            span.set_attribute("url.path", text(path.as_bytes()));
            span.set_attribute("meshgate.gateway", gateway_name(&self.connection.gateway));
        }
        if let Some(record) = &mut self.record {
            record.host = text(host.as_bytes());
            record.path = text(path.as_bytes());
            record.epoch = table.head().epoch;
            record.rev = table.head().rev;
            record.src_pod = pod_of(table, record.src_ip);
            record.src_workload = account_of(table, record.src_ip);
        }
        if let Some(watched) = &mut self.watched {
            watched.record_target(host, path);
        }
    }

    /// Records the rule that matched.
    pub(crate) fn record_match(&mut self, matched: &Matched<'_>) {
        self.rule = Some(matched.owned());
        if (self.record.is_some() || self.watched.is_some()) && !matched.action.is_logged() {
            (self.record, self.selection) = (None, None);
            self.watched.iter_mut().for_each(|watched| watched.hide_from_taps());
        }
        self.redact(matched);
        if let Some(span) = &mut self.span {
            span.set_attribute("meshgate.route", format!("{}/{}", matched.route.namespace, matched.route.name));
        }
        if let Some(record) = &mut self.record {
            record.listener = matched.listener.to_owned();
            record.route = [&matched.route.namespace, "/", &matched.route.name].concat();
            record.rule = Some(matched.rule());
        }
    }

    /// Records the chosen backend.
    pub(crate) fn record_backend(&mut self, index: usize, backend: &Backend) {
        self.backend = Some(index);
        if let Some(span) = &mut self.span {
            span.set_attribute("meshgate.backend", backend_name(backend));
        }
        if let Some(record) = &mut self.record {
            record.backend = Some(backend_name(backend));
        }
    }

    /// Records that the request starts again, with another backend.
    pub(crate) fn record_move(&mut self, cause: Option<MoveCause>) {
        (self.moved, self.read) = (cause, None);
        self.tick();
    }

    /// Records a wait for an endpoint that began at `began`. It counts as time of the backend.
    pub(crate) fn record_wait(&mut self, began: u64) {
        self.upstream += self.tick().saturating_sub(began);
    }

    /// The counter for request body bytes. The first call allocates it, so call this only if there is a body.
    pub(crate) fn count_body(&mut self) -> Arc<AtomicU64> {
        Arc::clone(&self.read.get_or_insert_default().0)
    }

    /// Adds to the count of response body bytes.
    pub(crate) fn add_sent_bytes(&mut self, bytes: u64) {
        self.sent_bytes += bytes;
    }

    /// When the last attempt was sent.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    /// Records the start of an attempt.
    pub(crate) fn record_attempt(&mut self, endpoint: &Endpoint, via: Via) {
        self.via = Some(via);
        self.endpoint = Some(endpoint.address.ip());
        self.sent = self.tick();
        self.local.context().metrics.picked(via);
        if let Some(record) = &mut self.record {
            record.dst = Some(endpoint.address);
            record.dst_pod.clone_from(&endpoint.pod);
            record.dst_node.clone_from(&endpoint.node);
            record.dst_workload = account_of(&self.local.table(), endpoint.address.ip());
            record.tunnel = (via == Via::Tunnel).then(StreamIdCell::default);
        }
        if let Some(watched) = &mut self.watched {
            watched.record_attempt(endpoint);
        }
    }

    /// The slot in which the tunnel reports its stream ID, if the access log needs it.
    pub(crate) fn carriage(&self) -> Option<StreamIdCell> {
        self.record.as_ref()?.tunnel.clone()
    }

    /// Records the end of an attempt, successful or not.
    pub(crate) fn record_attempt_end(&mut self) {
        let now = self.tick();
        self.upstream += now.saturating_sub(self.sent);
    }

    /// Records the zone of the endpoint whose response the client gets.
    pub(crate) fn record_zone(&mut self, table: &Table, endpoint: &Endpoint) {
        if self.via != Some(Via::Local) {
            self.zones = self.local.context().metrics.zones.counters(table, endpoint, Transport::Tcp, "http");
        }
    }

    /// Records that another attempt will follow.
    pub(crate) fn record_retry(&mut self, reason: &'static str) {
        self.retries += 1;
        self.local.context().metrics.retried(reason, "again");
    }

    /// Records the response head. `reason` is [`OK`] or the cause of the failure.
    pub(crate) fn record_response(&mut self, status: StatusCode, reason: &'static str, failed: bool) {
        self.status = Some(status);
        self.reason = reason;
        // This peer's policies have allowed these.
        self.policy.take_if(|_| matches!(reason, DENIED_BY_PEER | REVOKED));
        self.failed = failed;
        // A backend's response is sent as soon as it arrives, so the last clock reading is still current.
        self.responded = if reason == OK { self.now } else { self.tick() };
        // If the body is dropped before its end, `Exchange::record_client_gone` changes the reason.
    }

    /// Records the policy that has made the latest decision, if `find` returns one.
    #[inline]
    pub(crate) fn record_policy(&mut self, find: impl FnOnce() -> Option<Arc<Key>>) {
        if self.record.is_some() || self.watched.is_some() {
            self.policy = find().or(self.policy.take());
        }
    }

    /// Counts the recorded response by workload, if it tells an enrolled pod that a policy denies its request.
    fn count_denial(&self) {
        if let (Some(caller), Some(endpoint)) = (&self.connection.caller, self.endpoint)
            && caller.is_enrolled()
        {
            let ends = (self.connection.client.ip(), endpoint);
            self.local.context().metrics.workloads.count_denial(&self.local.table(), ends, self.reason);
        }
    }

    /// The reason of the response that was recorded last.
    pub(crate) fn reason(&self) -> &'static str {
        self.reason
    }

    /// Records that the response body was aborted.
    pub(crate) fn record_abort(&mut self, reason: &'static str) {
        self.reason = reason;
        self.failed = true;
    }

    /// Records that the client left before the end of the response.
    pub(crate) fn record_client_gone(&mut self) {
        if self.reason == OK {
            self.reason = CLIENT_GONE;
        }
    }

    fn tick(&mut self) -> u64 {
        self.now = self.local.context().clock.now();
        self.now
    }

    /// Adds the outcome to the span.
    fn annotate_span(&self, span: &mut Span) {
        if let Some(status) = self.status {
            span.set_attribute("http.response.status_code", i64::from(status.as_u16()));
        }
        if let Some(via) = self.via {
            span.set_attribute("meshgate.via", via.name());
        }
        if self.failed || self.reason != OK {
            span.failed(self.reason);
        }
    }

    fn end(&mut self) {
        if self.reason == CLIENT_GONE
            && let Some(limit) = self.connection.closed_for()
        {
            self.reason = limit.name();
        }
        let now = self.local.context().clock.now();
        let responded = if self.responded == 0 { now } else { self.responded };
        let outcome = RequestOutcome {
            status: self.status,
            version: self.version,
            reason: self.reason,
            failed: self.failed,
            duration: now.saturating_sub(self.started),
            own: responded.saturating_sub(self.started).saturating_sub(self.upstream),
            via: self.via,
            backend: self.backend,
        };
        let end = MeasuredRequest {
            outcome,
            first_byte: responded.saturating_sub(self.started),
            request_bytes: self.read.as_ref().map_or(0, |read| read.0.load(Ordering::Relaxed)),
            response_bytes: self.sent_bytes,
        };
        let (metrics, gateway) = (&self.local.context().metrics, &self.connection.gateway);
        match &self.rule {
            Some(rule) => {
                metrics.record_routed(gateway, &rule.matched(), &end);
                metrics.failures.record(&rule.matched(), &self.ending(end.duration));
            }
            None => metrics.record_unrouted(gateway, &self.local.view().unrouted(gateway), &end),
        }
        if let Some(zones) = &self.zones {
            zones.add(end.request_bytes, end.response_bytes);
        }
        if let Some(caller) = &self.connection.caller {
            let called = self.endpoint.map(|endpoint| (endpoint, self.via == Some(Via::Local)));
            let (sent, received) = (end.request_bytes, end.response_bytes);
            caller.sent(self.via);
            caller.finished(
                &self.local,
                called,
                &MeshRequest { status: end.status, duration: end.duration, sent, received },
            );
        }
        if let Some(watched) = &self.watched {
            watched.end(self, &end, now);
        }
        if let Some(mut span) = self.span.take() {
            self.annotate_span(&mut span);
        }
        if let Some(mut record) = self.record.take() {
            record.status = self.status.map_or(0, |status| status.as_u16());
            record.reason = self.reason;
            record.judged = LogOutcome::by(self.reason, self.is_error());
            record.dur_us = end.duration / 1_000;
            record.proxy_us = end.own / 1_000;
            record.ttfb_us = end.first_byte / 1_000;
            if let Some(read) = self.read.take() {
                record.req_bytes = read;
            }
            record.resp_bytes = self.sent_bytes;
            record.upstream_us = self.upstream / 1_000;
            record.retries = self.retries;
            record.via = self.via.map(Via::name);
            let log = &self.local.context().access_log;
            log.write_selected(record, self.policy.take(), self.moved.map(MoveCause::name), self.selection.take());
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.end();
    }
}

//! Request metrics. Label sets are bounded. A rule's counters are resolved once and cached in the rule, so that a
//! request hashes no labels.

mod bounded;
mod client_limits;
mod egress;
mod pickers;
mod route;
mod rule;
mod via;
mod zones;

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use http::{StatusCode, Version};
use meshgate_core::snapshot::{Backend, BackendTarget, Key};
use meshgate_core::table::{Matched, Table};
use meshgate_runtime::telemetry::at_zero;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use self::egress::EgressMetrics;
use super::backend_log::{BackendId, BackendLog, status_reason};
use super::latency::Latency;
use super::mesh_metrics::CallerMetrics;
use super::route_failures::RouteFailures;
use super::stream_metrics::StreamMetrics;
use super::workload_metrics::WorkloadMetrics;
use crate::proxy::availability::Availability;

pub(crate) use bounded::{Bounded, Labels, OTHER, SeriesLimits};
pub(crate) use client_limits::ClientLimit;
use client_limits::ClientLimits;
pub(crate) use pickers::PickerMetrics;
use route::RouteMetrics;
pub use rule::RuleMetrics;
pub use via::Via;
pub(crate) use zones::ZoneCounters;
use zones::ZoneMetrics;

pub use crate::proxy::reason::OK;

/// The most label sets of `meshgate_http_requests_total`. Further ones are counted as `other`.
const MAX_REQUEST_SERIES: usize = 2_000;

/// The most label sets of the duration histogram, whose series cost more.
const MAX_DURATION_SERIES: usize = 400;

/// The most backends with their own series of ejections.
const MAX_EJECTION_SERIES: usize = 500;

/// The values of the `protocol` label: HTTP/1, HTTP/2 and HTTP/3.
const PROTOCOLS: [&str; 3] = ["h1", "h2", "h3"];

/// The reasons of retries that the retry budget can prevent.
const BUDGETED_RETRIES: [&str; 3] = ["status", "broken", "timeout"];

/// The reasons of failed TLS handshakes with clients.
const HANDSHAKE_FAILURES: [&str; 7] =
    ["unknown_sni", "no_certificate", "client_certificate", "protocol", "timeout", "http3", "other"];

/// Labels of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    reporter: &'static str,
    gateway: String,
    route: String,
    rule: String,
    backend: String,
    code_class: &'static str,
    protocol: &'static str,
    reason: &'static str,
}

/// Labels of a duration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DurationLabels {
    reporter: &'static str,
    gateway: String,
    route: String,
    backend: String,
}

/// Labels of an endpoint ejection.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BackendLabels {
    backend: String,
}

/// Labels of a mirrored request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MirrorLabels {
    outcome: &'static str,
}

/// Labels of a pick.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PickLabels {
    via: &'static str,
}

/// Labels of a retry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RetryLabels {
    reason: &'static str,
    outcome: &'static str,
}

/// Labels of a failed TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HandshakeLabels {
    reason: &'static str,
}

impl Labels for RequestLabels {
    fn overflow(&self) -> Self {
        RequestLabels {
            gateway: OTHER.into(),
            route: OTHER.into(),
            rule: OTHER.into(),
            backend: OTHER.into(),
            reason: OTHER,
            ..self.clone()
        }
    }

    fn names(&self) -> [&str; 3] {
        [&self.gateway, &self.route, &self.backend]
    }
}

impl Labels for DurationLabels {
    fn overflow(&self) -> Self {
        DurationLabels { gateway: OTHER.into(), route: OTHER.into(), backend: OTHER.into(), ..self.clone() }
    }

    fn names(&self) -> [&str; 3] {
        [&self.gateway, &self.route, &self.backend]
    }
}

impl Labels for BackendLabels {
    fn overflow(&self) -> Self {
        BackendLabels { backend: OTHER.into() }
    }

    fn names(&self) -> [&str; 3] {
        ["", "", &self.backend]
    }
}

/// Simple totals, for the status of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Finished requests.
    pub requests: u64,
    /// Of those, sent to a pod of this node.
    pub local: u64,
    /// Of those, sent through the tunnel.
    pub tunnel: u64,
    /// Of those, failed because of the mesh or a backend connection. A backend's own 5xx does not count.
    pub failed: u64,
    /// Requests from other peers to pods of this node.
    pub hosted: u64,
}

/// The proxy's metrics.
pub struct ProxyMetrics {
    requests: Bounded<RequestLabels, Counter>,
    durations: Bounded<DurationLabels, Latency>,
    routes: Arc<RouteMetrics>,
    /// Time from the request head to the response head, excluding the time spent waiting for backends.
    pub own_time: Latency,
    retries: Family<RetryLabels, Counter>,
    mirrors: Family<MirrorLabels, Counter>,
    dropped_trailers: Family<[(&'static str, &'static str); 1], Counter>,
    trailer_timeouts: Family<[(&'static str, &'static str); 1], Counter>,
    ejections: Bounded<BackendLabels, Counter>,
    picks: Family<PickLabels, Counter>,
    handshakes: Family<HandshakeLabels, Counter>,
    /// Open client connections.
    pub connections: Gauge,
    /// Metrics of layer 4 connections and flows.
    pub streams: StreamMetrics,
    /// Metrics of pod-to-pod requests.
    pub callers: CallerMetrics,
    /// Metrics of traffic that is captured inside pods.
    pub workloads: WorkloadMetrics,
    pub(crate) egress: EgressMetrics,
    /// The bytes that cross zones.
    pub(crate) zones: ZoneMetrics,
    /// The limits that clients have reached.
    pub(crate) client_limits: ClientLimits,
    /// Logs backends that fail and recover.
    pub(crate) backends: Arc<BackendLog>,
    pub(crate) failures: RouteFailures,
    /// Kept here, because the released `ProxyContext` cannot get another field.
    pub(crate) availability: Availability,
    pub(crate) pickers: PickerMetrics,
    picked: [Counter; 4],
    total: Sums,
    /// See [`ProxyMetrics::group`].
    groups: Mutex<Vec<Arc<Group>>>,
}

/// The labels that the counters of many rules have in common.
struct Group {
    gateway: Key,
    reason: &'static str,
}

impl Group {
    fn is(&self, gateway: &Key, reason: &str) -> bool {
        self.reason == reason && self.gateway == *gateway
    }
}

#[derive(Default)]
struct Sums {
    requests: AtomicU64,
    local: AtomicU64,
    tunnel: AtomicU64,
    failed: AtomicU64,
    hosted: AtomicU64,
}

/// How a request ended.
#[derive(Clone, Copy, Debug)]
pub struct RequestOutcome {
    /// The response status, or `None` if the client left first.
    pub status: Option<StatusCode>,
    /// The client's HTTP version.
    pub version: Version,
    /// [`OK`] or the cause of the failure.
    pub reason: &'static str,
    /// The proxy replied with a 5xx of its own, or the response was aborted.
    pub failed: bool,
    /// Nanoseconds from the request head to the end of the response.
    pub duration: u64,
    /// Nanoseconds spent in the proxy until the response head.
    pub own: u64,
    /// How the last attempt was sent.
    pub via: Option<Via>,
    /// Which of the rule's backends was chosen.
    pub backend: Option<usize>,
}

/// A [`RequestOutcome`] with the measurements that its released form lacks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MeasuredRequest {
    pub outcome: RequestOutcome,
    /// Nanoseconds from the request head to the response head.
    pub first_byte: u64,
    /// Bytes of the request body that were read.
    pub request_bytes: u64,
    /// Bytes of the response body that were sent.
    pub response_bytes: u64,
}

impl From<RequestOutcome> for MeasuredRequest {
    fn from(outcome: RequestOutcome) -> Self {
        MeasuredRequest { outcome, first_byte: outcome.duration, request_bytes: 0, response_bytes: 0 }
    }
}

impl Deref for MeasuredRequest {
    type Target = RequestOutcome;

    fn deref(&self) -> &RequestOutcome {
        &self.outcome
    }
}

impl ProxyMetrics {
    /// Creates and registers the metrics. At a series limit, series of objects that are no longer in `table` are
    /// removed.
    pub fn new(registry: &mut Registry, table: &Arc<ArcSwap<Table>>) -> Self {
        super::shortage::register(registry);
        let picks = Family::<PickLabels, Counter>::default();
        let pick = |via: Via| picks.get_or_create_owned(&PickLabels { via: via.name() });
        let (limits, backends) = (SeriesLimits::new(table), Arc::new(BackendLog::new(table)));
        limits.register_overflow(registry);
        let duration = "Time from the headers of an HTTP request to the end of the response";
        let ejections = "Endpoints ejected from load balancing for a while, after consecutive failures";
        let metrics = ProxyMetrics {
            failures: RouteFailures::new(),
            // metrics.md#http-requests: counter by reporter, gateway, route, rule, backend, code_class, protocol, reason
            requests: limits.family(registry, "meshgate_http_requests", "Finished HTTP requests", MAX_REQUEST_SERIES),
            // metrics.md#http-requests: histogram by reporter, gateway, route, backend
            durations: limits.family(registry, "meshgate_http_request_duration_seconds", duration, MAX_DURATION_SERIES),
            routes: RouteMetrics::register(registry, &limits),
            own_time: Latency::default(),
            retries: at_zero(BUDGETED_RETRIES.map(|reason| RetryLabels { reason, outcome: "over_budget" })),
            mirrors: Family::default(),
            dropped_trailers: at_zero(["sent", "received"].map(|direction| [("direction", direction)])),
            trailer_timeouts: at_zero(["sent", "received"].map(|direction| [("direction", direction)])),
            // metrics.md#http-requests: counter by backend
            ejections: limits.family(registry, "meshgate_endpoint_ejections", ejections, MAX_EJECTION_SERIES),
            picked: [pick(Via::Local), pick(Via::Tunnel), pick(Via::Direct), pick(Via::Fallback)],
            picks: picks.clone(),
            handshakes: at_zero(HANDSHAKE_FAILURES.map(|reason| HandshakeLabels { reason })),
            connections: Gauge::default(),
            streams: StreamMetrics::new(registry, &limits, Arc::clone(&backends)),
            callers: CallerMetrics::new(registry, &limits),
            workloads: WorkloadMetrics::new(registry, &limits),
            egress: EgressMetrics::new(registry, &limits),
            client_limits: ClientLimits::new(registry),
            zones: ZoneMetrics::new(registry, &limits),
            availability: Availability::new(registry, &limits),
            pickers: PickerMetrics::new(registry, &limits),
            backends,
            total: Sums::default(),
            groups: Mutex::default(),
        };
        metrics.register(registry);
        metrics
    }

    fn register(&self, registry: &mut Registry) {
        // metrics.md#http-requests: histogram
        let help = "Time spent in meshgate until the response headers, without waiting for backends";
        registry.register("meshgate_proxy_duration_seconds", help, self.own_time.clone());
        // metrics.md#http-requests: counter by reason, outcome
        let help = "Retries that were made or prevented, by their cause. Starts at 0 for `over_budget`";
        registry.register("meshgate_http_retries", help, self.retries.clone());
        // metrics.md#http-requests: counter by outcome
        registry.register("meshgate_http_mirrors", "Mirrored requests, by outcome", self.mirrors.clone());
        // metrics.md#http-requests: counter by direction
        let help = "Messages that lost their trailers, because they went on over HTTP/1 without chunks. Starts at 0";
        registry.register("meshgate_http_trailers_dropped", help, self.dropped_trailers.clone());
        // metrics.md#http-requests: counter by direction
        let help = "Messages whose stream was still open a second after their last byte. Starts at 0";
        registry.register("meshgate_http_trailer_timeouts", help, self.trailer_timeouts.clone());
        // metrics.md#http-requests: counter by via
        registry.register("meshgate_picks", "Endpoints picked, by how they are reached", self.picks.clone());
        // metrics.md#client-connections: counter by reason
        let help = "Client TLS handshakes that failed or timed out, by cause. Starts at 0";
        registry.register("meshgate_tls_handshake_failures", help, self.handshakes.clone());
        // metrics.md#client-connections: gauge
        registry.register("meshgate_connections_active", "Open client connections", self.connections.clone());
    }

    /// Interns a group, so that all counters share one copy.
    fn group(&self, gateway: &Key, reason: &'static str) -> Arc<Group> {
        let mut known = self.groups.lock();
        if let Some(known) = known.iter().find(|known| known.is(gateway, reason)) {
            return Arc::clone(known);
        }
        // Drop the groups that no counter uses any more.
        known.retain(|known| Arc::strong_count(known) > 1);
        let new = Arc::new(Group { gateway: gateway.clone(), reason });
        known.push(Arc::clone(&new));
        new
    }

    /// An endpoint of a backend was ejected.
    pub fn ejected(&self, backend: &str) {
        self.ejections.get(&BackendLabels { backend: backend.to_owned() }).inc();
        self.backends.keeps_failing(BackendId::parse(backend), "endpoint_ejected", None);
    }

    /// Counts a mirrored request with its outcome.
    pub fn mirrored(&self, outcome: &'static str) {
        self.mirrors.get_or_create(&MirrorLabels { outcome }).inc();
    }

    /// Counts a message that has lost its trailers. `direction` is seen from the client.
    pub(crate) fn dropped_trailers(&self, direction: &'static str) {
        self.dropped_trailers.get_or_create(&[("direction", direction)]).inc();
    }

    /// Counts a message that may have lost its trailers. `direction` is seen from the client.
    pub(crate) fn trailer_timeout(&self, direction: &'static str) {
        self.trailer_timeouts.get_or_create(&[("direction", direction)]).inc();
    }

    /// An endpoint was picked.
    pub fn picked(&self, via: Via) {
        if let Some(counter) = self.picked.get(via as usize) {
            counter.inc();
        }
    }

    /// A client's TLS handshake failed.
    pub fn handshake_failed(&self, reason: &'static str) {
        self.handshakes.get_or_create(&HandshakeLabels { reason }).inc();
    }

    /// Counts a retry decision. `outcome` is `again` if a retry was made, and otherwise says why not.
    pub fn retried(&self, reason: &'static str, outcome: &'static str) {
        self.retries.get_or_create(&RetryLabels { reason, outcome }).inc();
    }

    /// Counts a request from another peer.
    pub fn hosted(&self) {
        self.total.hosted.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a finished request without bodies that matched a rule.
    pub fn routed(&self, gateway: &Key, rule: &Matched<'_>, end: &RequestOutcome) {
        self.record_routed(gateway, rule, &(*end).into());
    }

    /// Records a finished request without bodies that matched no rule. `cache` caches the counters.
    pub fn unrouted(&self, gateway: &Key, cache: &OnceLock<RuleMetrics>, end: &RequestOutcome) {
        self.record_unrouted(gateway, cache, &(*end).into());
    }

    /// Records a finished request that matched a rule. The counters are cached in the rule.
    pub(crate) fn record_routed(&self, gateway: &Key, rule: &Matched<'_>, end: &MeasuredRequest) {
        let make = || RuleMetrics::new(self, gateway, Some(rule), end);
        // Nothing else uses the rule's extension slot.
        if let Some(counters) = rule.action.beside.get_or_init(make) {
            counters.count(gateway, end, make);
        }
        let backend = || BackendId::of(&rule.action.backends.get(end.backend?)?.target);
        match end.status.filter(|status| end.reason == OK && status.is_server_error()) {
            Some(status) => self.backends.failed(backend(), status_reason(status)),
            None => self.backends.finished(end.reason, backend),
        }
        self.finished(end);
    }

    /// Records a finished request that matched no rule. `cache` caches the counters.
    pub(crate) fn record_unrouted(&self, gateway: &Key, cache: &OnceLock<RuleMetrics>, end: &MeasuredRequest) {
        let make = || RuleMetrics::new(self, gateway, None, end);
        cache.get_or_init(make).count(gateway, end, make);
        self.finished(end);
    }

    fn finished(&self, end: &RequestOutcome) {
        self.total.requests.fetch_add(1, Ordering::Relaxed);
        let total = match end.via {
            Some(Via::Local) => Some(&self.total.local),
            Some(Via::Tunnel) => Some(&self.total.tunnel),
            _ => None,
        };
        if let Some(total) = total {
            total.fetch_add(1, Ordering::Relaxed);
        }
        if end.failed {
            self.total.failed.fetch_add(1, Ordering::Relaxed);
        }
        self.own_time.observe(end.own);
    }

    /// Totals since the start.
    pub fn totals(&self) -> Totals {
        let read = |sum: &AtomicU64| sum.load(Ordering::Relaxed);
        Totals {
            requests: read(&self.total.requests),
            local: read(&self.total.local),
            tunnel: read(&self.total.tunnel),
            failed: read(&self.total.failed),
            hosted: read(&self.total.hosted),
        }
    }
}

/// `namespace/name:port` of a backend's Service; `invalid` for one that does not resolve.
pub fn backend_name(backend: &Backend) -> String {
    match &backend.target {
        BackendTarget::Service { service, port } => format!("{}/{}:{port}", service.namespace, service.name),
        BackendTarget::External(target) => match &target.service {
            Some(service) => format!("{}:{}", short(service), target.port),
            None => target.to_string(),
        },
        BackendTarget::Invalid { .. } => "invalid".to_owned(),
    }
}

/// `namespace/name`.
fn short(key: &Key) -> String {
    format!("{}/{}", key.namespace, key.name)
}

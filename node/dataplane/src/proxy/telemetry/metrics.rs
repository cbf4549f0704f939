//! Metrics of requests. Label sets are bounded; the counters of a rule are resolved once and
//! kept beside the rule, so that a request hashes no labels.

mod bounded;
mod rule;

use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use http::{StatusCode, Version};
use meshgate_core::snapshot::{Backend, BackendTarget, Key};
use meshgate_core::table::{Matched, Table};
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::TypedMetric;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::latency::Latency;
use super::mesh_metrics::CallerMetrics;
use super::stream_metrics::StreamMetrics;

pub(crate) use bounded::{Bounded, Labels, OTHER};
pub use rule::RuleMetrics;

/// Label sets of `meshgate_http_requests_total`; what comes later counts as `other`.
const MAX_REQUEST_SERIES: usize = 2_000;

/// Label sets of the histogram of durations, which are dearer.
const MAX_DURATION_SERIES: usize = 400;

/// Backends that have ejections of their own.
const MAX_EJECTION_SERIES: usize = 500;

/// What clients speak: HTTP/1, HTTP/2, HTTP/3.
const PROTOCOLS: [&str; 3] = ["h1", "h2", "h3"];

/// The reason of a request that went as it should.
pub const OK: &str = "ok";

/// Where a request was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Via {
    /// To a pod of this node.
    Local,
    /// Through the tunnel.
    Tunnel,
    /// To an address whose node has no peer.
    Direct,
    /// To a pod of another node whose peer is dead.
    Fallback,
}

impl Via {
    /// As it is shown.
    pub fn name(self) -> &'static str {
        match self {
            Via::Local => "local",
            Via::Tunnel => "tunnel",
            Via::Direct => "direct",
            Via::Fallback => "fallback",
        }
    }
}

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

/// Labels of what happens to a backend's endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BackendLabels {
    backend: String,
}

/// Labels of a copy.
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
    /// Requests answered.
    pub requests: u64,
    /// Of those, sent to a pod of this node.
    pub local: u64,
    /// Of those, sent through the tunnel.
    pub tunnel: u64,
    /// Of those, answered with a 5xx of our own.
    pub failed: u64,
    /// Requests of other peers for pods of this node.
    pub hosted: u64,
}

/// The proxy's metrics.
pub struct ProxyMetrics {
    requests: Bounded<RequestLabels, Counter>,
    durations: Bounded<DurationLabels, Latency>,
    /// Time from a request's head to its answer's, less the time that the backend took.
    pub own_time: Latency,
    retries: Family<RetryLabels, Counter>,
    mirrors: Family<MirrorLabels, Counter>,
    ejections: Bounded<BackendLabels, Counter>,
    picks: Family<PickLabels, Counter>,
    handshakes: Family<HandshakeLabels, Counter>,
    /// Connections of clients.
    pub connections: Gauge,
    /// Of connections and flows that are not looked into.
    pub streams: StreamMetrics,
    /// Of requests of the mesh.
    pub callers: CallerMetrics,
    picked: [Counter; 4],
    total: Sums,
    /// See [`ProxyMetrics::gateway`].
    gateways: Mutex<Vec<Arc<Key>>>,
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
pub struct End {
    /// The status sent; `None` where the client left before.
    pub status: Option<StatusCode>,
    /// What the client speaks.
    pub version: Version,
    /// [`OK`] or what went wrong.
    pub reason: &'static str,
    /// The proxy itself answered with a 5xx.
    pub failed: bool,
    /// From the request's head to the end of the answer, in nanoseconds.
    pub duration: u64,
    /// Time in the proxy until the answer's head, in nanoseconds.
    pub own: u64,
    /// Where it was sent at last.
    pub via: Option<Via>,
    /// Which of the rule's backends was chosen.
    pub backend: Option<usize>,
}

impl ProxyMetrics {
    /// Makes the metrics and registers them. What `table` has no more makes room for what is new.
    pub fn new(registry: &mut Registry, table: &Arc<ArcSwap<Table>>) -> Self {
        let picks = Family::<PickLabels, Counter>::default();
        let pick = |via: Via| picks.get_or_create_owned(&PickLabels { via: via.name() });
        let metrics = ProxyMetrics {
            requests: Bounded::new(table, MAX_REQUEST_SERIES),
            durations: Bounded::new(table, MAX_DURATION_SERIES),
            own_time: Latency::default(),
            retries: Family::default(),
            mirrors: Family::default(),
            ejections: Bounded::new(table, MAX_EJECTION_SERIES),
            picked: [pick(Via::Local), pick(Via::Tunnel), pick(Via::Direct), pick(Via::Fallback)],
            picks: picks.clone(),
            handshakes: Family::default(),
            connections: Gauge::default(),
            streams: StreamMetrics::new(registry, table),
            callers: CallerMetrics::new(registry, table),
            total: Sums::default(),
            gateways: Mutex::default(),
        };
        metrics.register(registry);
        metrics
    }

    fn register(&self, registry: &mut Registry) {
        fn family<L, M>(registry: &mut Registry, name: &str, help: &str, family: &Family<L, M>)
        where
            L: EncodeLabelSet + Clone + Eq + Hash + Send + Sync + std::fmt::Debug + 'static,
            M: EncodeMetric + TypedMetric + Send + Sync + std::fmt::Debug + 'static,
        {
            registry.register(name, help, family.clone());
        }
        family(registry, "meshgate_http_requests", "Requests answered", &self.requests.family());
        family(
            registry,
            "meshgate_http_request_duration_seconds",
            "From a request's head to the end of its answer",
            &self.durations.family(),
        );
        registry.register("meshgate_proxy_duration_seconds", "Time spent in the proxy itself", self.own_time.clone());
        family(registry, "meshgate_http_retries", "Further attempts at a request", &self.retries);
        family(registry, "meshgate_http_mirrors", "Copies of requests, by what became of them", &self.mirrors);
        family(
            registry,
            "meshgate_endpoint_ejections",
            "Endpoints left out for a while after failures in a row",
            &self.ejections.family(),
        );
        family(registry, "meshgate_picks", "Endpoints picked, by the way to them", &self.picks);
        family(registry, "meshgate_tls_handshake_failures", "TLS handshakes of clients that failed", &self.handshakes);
        registry.register("meshgate_connections_active", "Open connections of clients", self.connections.clone());
    }

    /// The one copy of a Gateway's name that all counters share.
    fn gateway(&self, key: &Key) -> Arc<Key> {
        let mut known = self.gateways.lock();
        if let Some(known) = known.iter().find(|known| ***known == *key) {
            return Arc::clone(known);
        }
        // Those of Gateways that are gone.
        known.retain(|known| Arc::strong_count(known) > 1);
        let new = Arc::new(key.clone());
        known.push(Arc::clone(&new));
        new
    }

    /// An endpoint of a backend was ejected.
    pub fn ejected(&self, backend: &str) {
        self.ejections.get(&BackendLabels { backend: backend.to_owned() }).inc();
    }

    /// A request was to be copied; `outcome` says what became of it.
    pub fn mirrored(&self, outcome: &'static str) {
        self.mirrors.get_or_create(&MirrorLabels { outcome }).inc();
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

    /// One more attempt was made (`outcome` `again`) or not (`outcome` says why not).
    pub fn retried(&self, reason: &'static str, outcome: &'static str) {
        self.retries.get_or_create(&RetryLabels { reason, outcome }).inc();
    }

    /// A request of another peer was served.
    pub fn hosted(&self) {
        self.total.hosted.fetch_add(1, Ordering::Relaxed);
    }

    /// A request that a rule matched came to its end. The counters are kept beside the rule itself.
    pub fn routed(&self, gateway: &Key, rule: &Matched<'_>, end: &End) {
        let make = || RuleMetrics::new(self, gateway, Some(rule), end);
        // Nobody else keeps anything there.
        if let Some(counters) = rule.action.beside.get_or_init(make) {
            counters.count(gateway, end, make);
        }
        self.finished(end);
    }

    /// The same of one that none matched, with a place for the counters of those.
    pub fn unrouted(&self, gateway: &Key, kept: &OnceLock<RuleMetrics>, end: &End) {
        let make = || RuleMetrics::new(self, gateway, None, end);
        kept.get_or_init(make).count(gateway, end, make);
        self.finished(end);
    }

    fn finished(&self, end: &End) {
        self.total.requests.fetch_add(1, Ordering::Relaxed);
        let way = match end.via {
            Some(Via::Local) => Some(&self.total.local),
            Some(Via::Tunnel) => Some(&self.total.tunnel),
            _ => None,
        };
        if let Some(way) = way {
            way.fetch_add(1, Ordering::Relaxed);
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
        BackendTarget::Invalid { .. } => "invalid".to_owned(),
    }
}

/// `namespace/name`.
fn short(key: &Key) -> String {
    format!("{}/{}", key.namespace, key.name)
}

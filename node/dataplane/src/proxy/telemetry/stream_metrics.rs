//! Metrics of layer 4 connections and flows. Label sets are bounded.

use std::sync::Arc;

use meshgate_http::relay::RelayedBytes;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::backend_log::{BackendId, BackendLog};
use super::metrics::{Bounded, Labels, OTHER, SeriesLimits};

/// The most label sets of each metric. Further ones are counted as `other`.
const MAX_SERIES: usize = 1_000;

/// Labels of a connection or flow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct StreamLabels {
    /// Gateway.
    pub gateway: String,
    /// The route, or empty if none matched.
    pub route: String,
    /// The backend as `namespace/name:port`, or empty if none was chosen.
    pub backend: String,
    /// `tcp`, `tls`, `udp`.
    pub protocol: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EndLabels {
    gateway: String,
    route: String,
    backend: String,
    protocol: &'static str,
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByteLabels {
    gateway: String,
    route: String,
    backend: String,
    protocol: &'static str,
    direction: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ActiveLabels {
    protocol: &'static str,
}

impl Labels for EndLabels {
    fn overflow(&self) -> Self {
        EndLabels { gateway: OTHER.into(), route: OTHER.into(), backend: OTHER.into(), ..self.clone() }
    }

    fn names(&self) -> [&str; 3] {
        [&self.gateway, &self.route, &self.backend]
    }
}

impl Labels for ByteLabels {
    fn overflow(&self) -> Self {
        ByteLabels { gateway: OTHER.into(), route: OTHER.into(), backend: OTHER.into(), ..self.clone() }
    }

    fn names(&self) -> [&str; 3] {
        [&self.gateway, &self.route, &self.backend]
    }
}

/// Counters of connections and flows.
pub struct StreamMetrics {
    ended: Bounded<EndLabels, Counter>,
    bytes: Bounded<ByteLabels, Counter>,
    active: Family<ActiveLabels, Gauge>,
    dropped: Family<ActiveLabels, Counter>,
    backends: Arc<BackendLog>,
}

impl StreamMetrics {
    /// Creates and registers the metrics.
    pub(crate) fn new(registry: &mut Registry, limits: &SeriesLimits, backends: Arc<BackendLog>) -> Self {
        // metrics.md#tcp-tls-and-udp-routes: counter by gateway, route, backend, protocol, reason
        let help = "Finished TCP and TLS connections and UDP flows, by how they ended";
        let ended = limits.family(registry, "meshgate_streams", help, MAX_SERIES);
        // metrics.md#tcp-tls-and-udp-routes: counter by gateway, route, backend, protocol, direction
        let help = "Bytes that clients sent and received on finished TCP and TLS connections and UDP flows";
        let bytes = limits.family(registry, "meshgate_stream_bytes", help, MAX_SERIES);
        let metrics = StreamMetrics { ended, bytes, active: Family::default(), dropped: Family::default(), backends };
        metrics.dropped.get_or_create_owned(&ActiveLabels { protocol: "udp" });
        // metrics.md#tcp-tls-and-udp-routes: gauge by protocol
        let help = "TCP and TLS connections and UDP flows that are connected to a pod";
        registry.register("meshgate_streams_active", help, metrics.active.clone());
        // metrics.md#tcp-tls-and-udp-routes: counter by protocol
        let help = "UDP datagrams that were not forwarded. Starts at 0";
        registry.register("meshgate_datagrams_dropped", help, metrics.dropped.clone());
        metrics
    }

    /// The gauge of connections or flows that are connected to a pod.
    pub fn active(&self, protocol: &'static str) -> Gauge {
        self.active.get_or_create_owned(&ActiveLabels { protocol })
    }

    /// Counts a dropped datagram.
    pub fn dropped(&self) {
        self.dropped.get_or_create(&ActiveLabels { protocol: "udp" }).inc();
    }

    /// Records a finished connection or flow.
    pub fn ended(&self, labels: StreamLabels, reason: &'static str, moved: RelayedBytes) {
        let StreamLabels { gateway, route, backend, protocol } = labels;
        self.backends.finished(reason, || BackendId::parse(&backend));
        for (direction, bytes) in [("sent", moved.sent), ("received", moved.received)] {
            if bytes > 0 {
                let (gateway, route, backend) = (gateway.clone(), route.clone(), backend.clone());
                self.bytes.get(&ByteLabels { gateway, route, backend, protocol, direction }).inc_by(bytes);
            }
        }
        self.ended.get(&EndLabels { gateway, route, backend, protocol, reason }).inc();
    }
}

//! Prometheus metrics of gossip.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabel {
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DirectionLabel {
    direction: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

/// Gossip's metrics. Clones share the same series.
#[derive(Clone, Debug, Default)]
pub struct GossipMetrics {
    peers: Family<StateLabel, Gauge>,
    bytes: Family<DirectionLabel, Counter>,
    messages: Family<DirectionLabel, Counter>,
    dropped: Family<ReasonLabel, Counter>,
    unverified: Family<ReasonLabel, Counter>,
    pub(super) surplus: Counter,
    pub(super) restarts: Counter,
    pub(super) over_limit: Gauge,
}

impl GossipMetrics {
    /// Registers the metrics under the prefix `meshgate_gossip`.
    pub fn register(&self, registry: &mut Registry) {
        let gossip = registry.sub_registry_with_prefix("meshgate_gossip");
        // metrics.md#gossip: gauge by state
        let help = "Processes that gossip knows: `alive` or `dead`. A restarted peer counts twice for a while";
        gossip.register("peers", help, self.peers.clone());
        // metrics.md#gossip: counter by direction
        let help = "Bytes of gossip sent and received";
        gossip.register_with_unit("traffic", help, Unit::Bytes, self.bytes.clone());
        // metrics.md#gossip: counter by direction
        gossip.register("messages", "Gossip messages sent and received", self.messages.clone());
        // metrics.md#gossip: counter by reason
        let help = "Gossip messages that were dropped, by reason";
        gossip.register("dropped", help, self.dropped.clone());
        // metrics.md#gossip: counter by reason
        let help = "Values ignored because they could not be verified as their node's own";
        gossip.register("unverified_values", help, self.unverified.clone());
        // metrics.md#gossip: counter
        let help = "Fabricated keys and members that were dropped";
        gossip.register("surplus", help, self.surplus.clone());
        // metrics.md#gossip: counter
        let help = "Times that gossip had to restart";
        gossip.register("restarts", help, self.restarts.clone());
        // metrics.md#gossip: gauge
        let help = "Members that gossip leaves out because its list is full";
        gossip.register("over_limit", help, self.over_limit.clone());
    }

    /// The number of values that were ignored, for any reason.
    pub fn unverified_values(&self) -> u64 {
        ["unreadable", "signature", "foreign", "generation", "stale"]
            .iter()
            .map(|reason| self.unverified.get_or_create(&ReasonLabel { reason }).get())
            .sum()
    }

    /// The number of unknown keys and unsigned instance IDs that were dropped.
    pub fn surplus(&self) -> u64 {
        self.surplus.get()
    }

    /// The number of gossip restarts.
    pub fn restarts(&self) -> u64 {
        self.restarts.get()
    }

    pub(super) fn message(&self, direction: &'static str, bytes: usize) {
        self.messages.get_or_create(&DirectionLabel { direction }).inc();
        self.bytes.get_or_create(&DirectionLabel { direction }).inc_by(bytes as u64);
    }

    pub(super) fn dropped(&self, reason: &'static str) {
        self.dropped.get_or_create(&ReasonLabel { reason }).inc();
    }

    pub(super) fn ignored(&self, reason: &'static str) {
        self.unverified.get_or_create(&ReasonLabel { reason }).inc();
    }

    pub(super) fn peers(&self, alive: usize, dead: usize) {
        for (state, count) in [("alive", alive), ("dead", dead)] {
            self.peers.get_or_create(&StateLabel { state }).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

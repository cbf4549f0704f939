//! Counts the bytes that this peer exchanges with endpoints in other zones.

use std::sync::Arc;

use arc_swap::ArcSwap;
use meshgate_core::snapshot::Transport;
use meshgate_core::table::{Endpoint, Table};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use super::{Bounded, Labels, OTHER, SeriesLimits};

/// The most label sets. Further ones are counted as `other`.
const MAX_SERIES: usize = 200;
/// The longest value of a Kubernetes label, and so of a real zone.
const MAX_ZONE_LENGTH: usize = 63;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ZoneLabels {
    source_zone: String,
    destination_zone: String,
    protocol: &'static str,
    direction: &'static str,
}

impl Labels for ZoneLabels {
    fn overflow(&self) -> Self {
        ZoneLabels { source_zone: OTHER.into(), destination_zone: OTHER.into(), ..self.clone() }
    }

    fn names(&self) -> [&str; 3] {
        [""; 3]
    }
}

/// The counters of one protocol between two zones.
pub(crate) struct ZoneCounters {
    /// Those of `sent`.
    labels: ZoneLabels,
    sent: Counter,
    received: Counter,
}

impl ZoneCounters {
    /// Adds the bytes that a client has sent and received.
    pub(crate) fn add(&self, sent: u64, received: u64) {
        self.sent.inc_by(sent);
        self.received.inc_by(received);
    }
}

/// The counters of all pairs of zones.
pub(crate) struct ZoneMetrics {
    bytes: Bounded<ZoneLabels, Counter>,
    /// There are few, so a request finds its own without a lock or a hash.
    cache: ArcSwap<Vec<Arc<ZoneCounters>>>,
}

impl ZoneMetrics {
    /// Creates and registers the metric.
    pub(crate) fn new(registry: &mut Registry, limits: &SeriesLimits) -> Self {
        // metrics.md#traffic-between-zones: counter by source_zone, destination_zone, protocol, direction
        let help = "Payload bytes to and from endpoints in other zones, added when a request, connection or flow ends";
        let bytes = limits.family(registry, "meshgate_cross_zone_bytes", help, MAX_SERIES);
        ZoneMetrics { bytes, cache: ArcSwap::default() }
    }

    /// The counters for traffic to an endpoint, if it is known to be in another zone than this peer.
    #[inline]
    pub(crate) fn counters(
        &self,
        table: &Table,
        endpoint: &Endpoint,
        transport: Transport,
        protocol: &'static str,
    ) -> Option<Arc<ZoneCounters>> {
        let source = table.zone()?;
        let destination = table.zone_of_endpoint(endpoint, transport).filter(|zone| *zone != source)?;
        Some(self.between(label_value(source), label_value(destination), protocol))
    }

    fn between(&self, source: &str, destination: &str, protocol: &'static str) -> Arc<ZoneCounters> {
        let cache = self.cache.load();
        let is_wanted = |labels: &ZoneLabels| {
            labels.destination_zone == destination && labels.protocol == protocol && labels.source_zone == source
        };
        if let Some(known) = cache.iter().find(|known| is_wanted(&known.labels)) {
            return Arc::clone(known);
        }
        let labels = ZoneLabels {
            source_zone: source.into(),
            destination_zone: destination.into(),
            protocol,
            direction: "sent",
        };
        let sent = self.bytes.get(&labels);
        let received = self.bytes.get(&ZoneLabels { direction: "received", ..labels.clone() });
        let counters = Arc::new(ZoneCounters { labels, sent, received });
        // An entry that another thread overwrites is added again later, with the same counters.
        if cache.len() < MAX_SERIES / 2 {
            self.cache.store(Arc::new(cache.iter().chain([&counters]).cloned().collect()));
        }
        counters
    }
}

/// Tenants can write any text as an endpoint's zone, and the encoder does not escape it.
fn label_value(zone: &str) -> &str {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if zone.len() <= MAX_ZONE_LENGTH && zone.bytes().all(is_valid) { zone } else { OTHER }
}

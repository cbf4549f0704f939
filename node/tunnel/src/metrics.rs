//! Prometheus metrics of the tunnel.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::{StreamRefusal, Transport, TunnelFailureKind, TunnelStats};

/// A peer's node name. Its cardinality is the number of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct PeerLabel {
    pub peer: String,
}

/// A reason or result, from a fixed set.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ReasonLabel {
    pub reason: &'static str,
}

type FloatGauge = Gauge<f64, std::sync::atomic::AtomicU64>;

/// The tunnel's metrics. Clones share the same series.
#[derive(Clone, Debug)]
pub struct TunnelMetrics {
    connections: Family<PeerLabel, Gauge>,
    streams_active: Family<PeerLabel, Gauge>,
    rtt_seconds: Family<PeerLabel, FloatGauge>,
    path_mtu_bytes: Family<PeerLabel, Gauge>,
    fallback: Family<PeerLabel, Gauge>,
    cwnd_bytes: Family<PeerLabel, Gauge>,
    pub(super) lost_packets: Family<PeerLabel, Counter>,
    pub(super) gso_enabled: Gauge,
    pub(super) streams_opened: Counter,
    pub(super) stream_open_wait: Histogram,
    pub(super) dials: Family<ReasonLabel, Counter>,
    failures: Family<ReasonLabel, Counter>,
    hosted: Family<ReasonLabel, Counter>,
    shown: Family<ReasonLabel, Counter>,
    heard: Family<ReasonLabel, Counter>,
    pub(super) gossip_dropped: Counter,
}

impl Default for TunnelMetrics {
    fn default() -> Self {
        let waits = [0.0001, 0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 2.0];
        TunnelMetrics {
            connections: Family::default(),
            streams_active: Family::default(),
            rtt_seconds: Family::default(),
            path_mtu_bytes: Family::default(),
            fallback: Family::default(),
            cwnd_bytes: Family::default(),
            lost_packets: Family::default(),
            gso_enabled: Gauge::default(),
            streams_opened: Counter::default(),
            stream_open_wait: Histogram::new(waits),
            dials: Family::default(),
            failures: Family::default(),
            hosted: Family::default(),
            shown: Family::default(),
            heard: Family::default(),
            gossip_dropped: Counter::default(),
        }
    }
}

impl TunnelMetrics {
    /// Registers the metrics under the prefix `meshgate_tunnel`.
    pub fn register(&self, registry: &mut Registry) {
        let tunnel = registry.sub_registry_with_prefix("meshgate_tunnel");
        tunnel.register("connections", "Open tunnel connections to a peer", self.connections.clone());
        tunnel.register("streams_active", "Active streams to a peer", self.streams_active.clone());
        tunnel.register_with_unit("rtt", "Smoothed round-trip time", Unit::Seconds, self.rtt_seconds.clone());
        tunnel.register_with_unit("path_mtu", "Path MTU to a peer", Unit::Bytes, self.path_mtu_bytes.clone());
        tunnel.register("fallback", "1 if UDP to a peer is blocked and the tunnel uses TCP", self.fallback.clone());
        tunnel.register_with_unit("cwnd", "Congestion window", Unit::Bytes, self.cwnd_bytes.clone());
        tunnel.register("lost_packets", "Packets lost on the way to a peer", self.lost_packets.clone());
        tunnel.register("gso_enabled", "1 if UDP segmentation offload (GSO) is available", self.gso_enabled.clone());
        tunnel.register("streams_opened", "Streams opened", self.streams_opened.clone());
        let wait = self.stream_open_wait.clone();
        tunnel.register_with_unit("stream_open_wait", "Time spent waiting to open a stream", Unit::Seconds, wait);
        tunnel.register("dials", "Connections dialled, by result", self.dials.clone());
        tunnel.register("failures", "Outbound streams that failed, by reason", self.failures.clone());
        tunnel.register("hosted", "Inbound streams from peers, by result", self.hosted.clone());
        let help = "Workload identity proofs sent to peers, by result";
        tunnel.register("identities_shown", help, self.shown.clone());
        let help = "Workload identity proofs from peers: `ok`, or the reason for rejection";
        tunnel.register("identities_heard", help, self.heard.clone());
        tunnel.register("gossip_dropped", "Gossip messages dropped", self.gossip_dropped.clone());
    }

    pub(super) fn failed(&self, kind: &TunnelFailureKind) {
        let reason = match kind {
            TunnelFailureKind::Refused(refusal) => refusal_reason(*refusal),
            TunnelFailureKind::Unreachable(_) => "unreachable",
            TunnelFailureKind::Broken(_) => "broken",
            TunnelFailureKind::Pod { .. } => "pod",
            TunnelFailureKind::PodTls => refusal_reason(StreamRefusal::TlsFailed),
            TunnelFailureKind::Revoked => "revoked",
            TunnelFailureKind::Client(_) => "client",
        };
        self.failures.get_or_create(&ReasonLabel { reason }).inc();
    }

    pub(super) fn hosted(&self, reason: &'static str) {
        self.hosted.get_or_create(&ReasonLabel { reason }).inc();
    }

    pub(super) fn shown(&self, reason: &'static str) {
        self.shown.get_or_create(&ReasonLabel { reason }).inc();
    }

    pub(super) fn heard(&self, reason: &'static str, count: usize) {
        self.heard.get_or_create(&ReasonLabel { reason }).inc_by(count as u64);
    }

    pub(super) fn dialled(&self, reason: &'static str) {
        self.dials.get_or_create(&ReasonLabel { reason }).inc();
    }

    pub(super) fn set_peer_gauges(&self, peer: &str, stats: &TunnelStats, congestion_window: u64) {
        let label = PeerLabel { peer: peer.to_owned() };
        let whole = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.connections.get_or_create(&label).set(whole(stats.connections));
        self.streams_active.get_or_create(&label).set(whole(stats.streams));
        self.rtt_seconds.get_or_create(&label).set(stats.rtt.as_secs_f64());
        self.path_mtu_bytes.get_or_create(&label).set(i64::from(stats.mtu));
        self.cwnd_bytes.get_or_create(&label).set(i64::try_from(congestion_window).unwrap_or(i64::MAX));
        self.fallback.get_or_create(&label).set(i64::from(stats.transport == Transport::Tcp));
    }

    pub(super) fn forget(&self, peer: &str) {
        let label = PeerLabel { peer: peer.to_owned() };
        self.connections.remove(&label);
        self.streams_active.remove(&label);
        self.rtt_seconds.remove(&label);
        self.path_mtu_bytes.remove(&label);
        self.fallback.remove(&label);
        self.cwnd_bytes.remove(&label);
        self.lost_packets.remove(&label);
    }
}

pub(super) fn refusal_reason(refusal: StreamRefusal) -> &'static str {
    match refusal {
        StreamRefusal::NotHere => "not_here",
        StreamRefusal::Terminating => "terminating",
        StreamRefusal::Denied => "denied",
        StreamRefusal::Overloaded => "overloaded",
        StreamRefusal::Draining => "draining",
        StreamRefusal::TlsFailed => "tls_failed",
    }
}

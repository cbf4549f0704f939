//! Prometheus metrics of the tunnel.

mod resume;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use meshgate_identity::NodeName;
use meshgate_runtime::telemetry::at_zero;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use crate::{StreamRefusal, Transport, TunnelFailureKind, TunnelStats};
pub(crate) use resume::{Lost, ResumeMetrics};

/// How long the counters of a peer outlive its entry in the directory. A dead peer is removed within seconds, often
/// before its failures have been scraped.
const DEPARTED_RETENTION: Duration = Duration::from_secs(600);
/// The most departed peers whose counters are kept. Beyond that, the oldest are removed early.
const MAX_DEPARTED: usize = 256;

/// The reasons of failed streams and dials. Their series start at 0, so that `increase()` sees the first failure.
const FAILURES: [&str; 11] = [
    "not_here",
    "terminating",
    "denied",
    "overloaded",
    "draining",
    "tls_failed",
    "unreachable",
    "broken",
    "pod",
    "revoked",
    "client",
];
const FAILED_DIALS: [&str; 3] = ["failed", "tcp_failed", "gossip_failed"];
const FAILED_PROOFS: [&str; 3] = ["no_certificate", "refused", "broken"];

/// A peer's node name. Its cardinality is the number of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PeerLabel {
    peer: String,
}

/// A reason or result, from a fixed set.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ReasonLabel {
    pub reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PeerFailureLabels {
    peer: String,
    reason: &'static str,
}

/// A failure of the tunnel to a peer, as opposed to one of a pod, a policy or a client.
#[derive(Clone, Copy)]
pub(super) enum PeerFailure {
    /// A dial failed while neither UDP nor TCP reaches the peer.
    Dial,
    /// A stream found no connection.
    Unreachable,
    /// A stream broke.
    Broken,
    /// The peer or the connections to it had no room for a stream.
    Overloaded,
}

/// The `reason` label of each [`PeerFailure`].
const PEER_FAILURES: [&str; 4] = ["dial", "unreachable", "broken", "overloaded"];

/// The peers that have counters. Only the directory adds one, so a connection that outlives its peer leaves no series.
#[derive(Debug, Default)]
struct CountedPeers {
    failures: HashMap<NodeName, [Counter; PEER_FAILURES.len()]>,
    /// Those that have left the directory, oldest first.
    departed: VecDeque<(NodeName, Instant)>,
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
    sent_packets: Family<PeerLabel, Counter>,
    lost_packets: Family<PeerLabel, Counter>,
    peer_failures: Family<PeerFailureLabels, Counter>,
    peers: Arc<Mutex<CountedPeers>>,
    pub(super) gso_enabled: Gauge,
    pub(super) streams_opened: Counter,
    pub(super) stream_open_wait: Histogram,
    pub(super) dials: Family<ReasonLabel, Counter>,
    failures: Family<ReasonLabel, Counter>,
    hosted: Family<ReasonLabel, Counter>,
    /// The counter of `hosted` for the usual result, which saves a lookup for each request.
    hosted_ok: OnceLock<Counter>,
    shown: Family<ReasonLabel, Counter>,
    heard: Family<ReasonLabel, Counter>,
    pub(super) gossip_dropped: Counter,
    pub(super) resume: ResumeMetrics,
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
            sent_packets: Family::default(),
            lost_packets: Family::default(),
            peer_failures: Family::default(),
            peers: Arc::default(),
            gso_enabled: Gauge::default(),
            streams_opened: Counter::default(),
            stream_open_wait: Histogram::new(waits),
            dials: at_zero(FAILED_DIALS.map(|reason| ReasonLabel { reason })),
            failures: at_zero(FAILURES.map(|reason| ReasonLabel { reason })),
            hosted: Family::default(),
            hosted_ok: OnceLock::new(),
            shown: at_zero(FAILED_PROOFS.map(|reason| ReasonLabel { reason })),
            heard: Family::default(),
            gossip_dropped: Counter::default(),
            resume: ResumeMetrics::default(),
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
        tunnel.register("sent_packets", "Packets sent to a peer", self.sent_packets.clone());
        tunnel.register("peer_failures", "Failures of the tunnel to a peer, by reason", self.peer_failures.clone());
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
        let help = "Relayed TCP connections that have lost their tunnel connection, and wait for another";
        tunnel.register("streams_waiting", help, self.resume.waiting.clone());
        let help = "Relayed TCP connections that went on with another tunnel connection, by reason";
        tunnel.register("streams_resumed", help, self.resume.resumed.clone());
        let help = "Relayed TCP connections that were reset because they could not be resumed, by reason";
        tunnel.register("streams_lost", help, self.resume.lost.clone());
    }

    pub(super) fn failed(&self, peer: &NodeName, kind: &TunnelFailureKind) {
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
        match kind {
            TunnelFailureKind::Unreachable(_) => self.peer_failed(peer, PeerFailure::Unreachable),
            TunnelFailureKind::Broken(_) => self.peer_failed(peer, PeerFailure::Broken),
            TunnelFailureKind::Refused(StreamRefusal::Overloaded) => self.peer_failed(peer, PeerFailure::Overloaded),
            _ => {}
        }
    }

    pub(super) fn peer_failed(&self, peer: &NodeName, failure: PeerFailure) {
        let peers = self.peers.lock();
        if let Some(counters) = peers.failures.get(peer) {
            counters[failure as usize].inc();
        }
    }

    /// Adds to a peer's packets. Both series appear with its first connection, and continue across connections.
    pub(super) fn packets(&self, peer: &NodeName, sent: u64, lost: u64) {
        if sent == 0 && lost == 0 {
            return;
        }
        let peers = self.peers.lock();
        if peers.failures.contains_key(peer) {
            let label = PeerLabel { peer: peer.to_string() };
            self.sent_packets.get_or_create(&label).inc_by(sent);
            self.lost_packets.get_or_create(&label).inc_by(lost);
        }
    }

    /// Starts a peer's failure counters at 0, or continues them if it has returned.
    pub(super) fn peer_joined(&self, peer: &NodeName) {
        let counter =
            |reason| self.peer_failures.get_or_create_owned(&PeerFailureLabels { peer: peer.to_string(), reason });
        let mut peers = self.peers.lock();
        peers.departed.retain(|(departed, _)| departed != peer);
        peers.failures.insert(peer.clone(), PEER_FAILURES.map(counter));
    }

    /// Removes a peer's gauges. Its counters stay for [`DEPARTED_RETENTION`].
    pub(super) fn peer_left(&self, peer: &NodeName, now: Instant) {
        self.remove_gauges(&peer.0);
        self.peers.lock().departed.push_back((peer.clone(), now));
    }

    /// Removes the counters of peers that left long ago.
    pub(super) fn expire(&self, now: Instant) {
        let mut peers = self.peers.lock();
        let old = peers.departed.partition_point(|(_, left)| now.duration_since(*left) >= DEPARTED_RETENTION);
        let CountedPeers { failures, departed } = &mut *peers;
        let expired = old.max(departed.len().saturating_sub(MAX_DEPARTED));
        for (peer, _) in departed.drain(..expired) {
            failures.remove(&peer);
            let label = PeerLabel { peer: peer.to_string() };
            self.sent_packets.remove(&label);
            self.lost_packets.remove(&label);
            for reason in PEER_FAILURES {
                self.peer_failures.remove(&PeerFailureLabels { peer: peer.to_string(), reason });
            }
        }
    }

    pub(super) fn hosted(&self, reason: &'static str) {
        let counter = || self.hosted.get_or_create(&ReasonLabel { reason });
        match reason {
            "ok" => self.hosted_ok.get_or_init(|| counter().clone()).inc(),
            _ => counter().inc(),
        };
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

    /// Shows that a peer has no connection, and removes the gauges that describe one.
    pub(super) fn disconnected(&self, peer: &str) {
        let label = PeerLabel { peer: peer.to_owned() };
        self.connections.get_or_create(&label).set(0);
        self.streams_active.get_or_create(&label).set(0);
        self.remove_path_gauges(&label);
    }

    pub(super) fn remove_gauges(&self, peer: &str) {
        let label = PeerLabel { peer: peer.to_owned() };
        self.connections.remove(&label);
        self.streams_active.remove(&label);
        self.remove_path_gauges(&label);
    }

    fn remove_path_gauges(&self, label: &PeerLabel) {
        self.rtt_seconds.remove(label);
        self.path_mtu_bytes.remove(label);
        self.fallback.remove(label);
        self.cwnd_bytes.remove(label);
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

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(metrics: &TunnelMetrics, peer: &str) -> Option<u64> {
        metrics.lost_packets.get(&PeerLabel { peer: peer.to_owned() }).map(|counter| counter.get())
    }

    #[test]
    fn counters_continue_when_a_peer_returns_and_are_removed_when_it_does_not() {
        let (metrics, peer, start) = (TunnelMetrics::default(), NodeName::from("b"), Instant::now());
        metrics.peer_joined(&peer);
        metrics.packets(&peer, 10, 2);
        metrics.remove_gauges("b");
        metrics.peer_left(&peer, start);
        metrics.expire(start + DEPARTED_RETENTION / 2);
        metrics.peer_joined(&peer);
        metrics.expire(start + DEPARTED_RETENTION);
        metrics.packets(&peer, 10, 1);
        assert_eq!(lost(&metrics, "b"), Some(3));

        metrics.peer_left(&peer, start);
        metrics.expire(start + DEPARTED_RETENTION);
        metrics.packets(&peer, 10, 1);
        metrics.peer_failed(&peer, PeerFailure::Broken);
        assert_eq!(lost(&metrics, "b"), None);
        assert!(metrics.peer_failures.get(&PeerFailureLabels { peer: "b".to_owned(), reason: "broken" }).is_none());
    }

    #[test]
    fn departed_peers_are_bounded() {
        let (metrics, now) = (TunnelMetrics::default(), Instant::now());
        for number in 0..=MAX_DEPARTED {
            let peer = NodeName::from(number.to_string().as_str());
            metrics.peer_joined(&peer);
            metrics.packets(&peer, 1, 0);
            metrics.peer_left(&peer, now);
        }
        metrics.expire(now);
        assert_eq!([lost(&metrics, "0"), lost(&metrics, "1")], [None, Some(0)]);
    }
}

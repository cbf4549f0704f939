//! Prometheus metrics of the tunnel.

mod inbound;
mod peers;
mod resume;

use std::sync::OnceLock;
use std::time::Instant;

use meshgate_identity::NodeName;
use meshgate_runtime::telemetry::at_zero;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use crate::{StreamRefusal, TunnelFailureKind, TunnelStats};
use inbound::Acceptors;
pub use inbound::InboundConnections;
pub(super) use peers::PeerFailure;
use peers::{Connections, PeerMetrics};
pub(crate) use resume::{Lost, ResumeMetrics};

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

/// A reason or result, from a fixed set.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ReasonLabel {
    pub reason: &'static str,
}

/// The tunnel's metrics. Clones share the same series.
#[derive(Clone, Debug)]
pub struct TunnelMetrics {
    peers: PeerMetrics,
    pub(super) acceptors: Acceptors,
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
            peers: PeerMetrics::default(),
            acceptors: Acceptors::default(),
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
        registry.register_collector(Box::new(self.peers.clone()));
        let tunnel = registry.sub_registry_with_prefix("meshgate_tunnel");
        // metrics.md#tunnel: gauge
        let help = "1 if the kernel segments UDP packets (generic segmentation offload)";
        tunnel.register("gso_enabled", help, self.gso_enabled.clone());
        // metrics.md#tunnel: counter
        let help = "Streams that this peer opened";
        tunnel.register("streams_opened", help, self.streams_opened.clone());
        let wait = self.stream_open_wait.clone();
        // metrics.md#tunnel: histogram
        tunnel.register_with_unit("stream_open_wait", "Time spent waiting to open a stream", Unit::Seconds, wait);
        // metrics.md#tunnel: counter by reason
        let help = "Connection attempts, by result. Starts at 0 for `failed`, `tcp_failed` and `gossip_failed`";
        tunnel.register("dials", help, self.dials.clone());
        // metrics.md#tunnel: counter by reason
        let help = "Requests that failed in the tunnel or were refused by the other peer. Starts at 0";
        tunnel.register("failures", help, self.failures.clone());
        // metrics.md#tunnel: counter by reason
        let help = "Inbound streams from other peers, by result";
        tunnel.register("hosted", help, self.hosted.clone());
        // metrics.md#tunnel: counter by reason
        let help = "Workload identities presented to other peers, by result. Starts at 0 for failures";
        tunnel.register("identities_shown", help, self.shown.clone());
        // metrics.md#tunnel: counter by reason
        let help = "Workload identities that other peers presented: `ok`, or why they were rejected";
        tunnel.register("identities_heard", help, self.heard.clone());
        // metrics.md#tunnel: counter
        let help = "Gossip messages that the tunnel dropped";
        tunnel.register("gossip_dropped", help, self.gossip_dropped.clone());
        // metrics.md#tunnel: gauge
        let help = "Relayed TCP connections that have lost their tunnel connection, and wait for another";
        tunnel.register("streams_waiting", help, self.resume.waiting.clone());
        // metrics.md#tunnel: counter by reason
        let help = "Relayed TCP connections that went on with another tunnel connection, by reason. Starts at 0";
        tunnel.register("streams_resumed", help, self.resume.resumed.clone());
        // metrics.md#tunnel: counter by reason
        let help = "Relayed TCP connections that were reset because they could not be resumed, by cause. Starts at 0";
        tunnel.register("streams_lost", help, self.resume.lost.clone());
    }

    /// With more than `max_nodes` gateways, only a few peers whose tunnels have problems get series of their own.
    pub fn limit_peer_series(&self, max_nodes: usize) {
        self.peers.lock().full_max_nodes = Some(max_nodes);
    }

    /// The inbound connections of the thread and transport that is closest to its limit.
    pub fn inbound_connections(&self) -> InboundConnections {
        self.acceptors.fullest()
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
        self.peers.lock().failed(peer, failure, Instant::now());
    }

    /// Adds to a peer's packets. Both series appear with its first connection, and continue across connections.
    pub(super) fn packets(&self, peer: &NodeName, sent: u64, lost: u64) {
        if sent > 0 || lost > 0 {
            self.peers.lock().add_packets(peer, sent, lost, Instant::now());
        }
    }

    /// Starts a peer's failure counters at 0, or continues them if it has returned.
    pub(super) fn peer_joined(&self, peer: &NodeName) {
        self.peers.lock().joined(peer);
    }

    /// Removes a peer's gauges. Its counters stay for a while.
    pub(super) fn peer_left(&self, peer: &NodeName, now: Instant) {
        self.peers.lock().left(peer, now);
    }

    /// Removes the counters of peers that left long ago.
    pub(super) fn expire(&self, now: Instant) {
        self.peers.lock().expire(now);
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
        self.peers.lock().set_connections(peer, Some(Connections::of(stats, congestion_window)), Instant::now());
    }

    /// Shows that a peer has no connection, and removes the gauges that describe one.
    pub(super) fn disconnected(&self, peer: &str) {
        self.peers.lock().set_connections(peer, Some(Connections::default()), Instant::now());
    }

    pub(super) fn remove_gauges(&self, peer: &str) {
        self.peers.lock().set_connections(peer, None, Instant::now());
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

//! Prometheus metrics of replication.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::types::Origin;

/// Bounds of the apply histogram, in seconds.
const APPLY_BUCKETS: [f64; 12] = [0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.1, 0.5, 2.0, 10.0];

/// The reason why an update, or a part of the state folder, was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Reason {
    Signature,
    Mesh,
    Stale,
    Conflict,
    Base,
    Digest,
    Limit,
    Malformed,
    Panic,
    /// Stored state is corrupt.
    Disk,
}

impl Reason {
    pub(super) fn name(self) -> &'static str {
        match self {
            Reason::Signature => "signature",
            Reason::Mesh => "mesh",
            Reason::Stale => "stale",
            Reason::Conflict => "conflict",
            Reason::Base => "base",
            Reason::Digest => "digest",
            Reason::Limit => "limit",
            Reason::Malformed => "malformed",
            Reason::Panic => "panic",
            Reason::Disk => "disk",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SourceLabel {
    source: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabel {
    kind: &'static str,
}

/// Replication's metrics. Clones share the same series.
#[derive(Clone, Debug)]
pub(super) struct Metrics {
    applied_epoch: Gauge<u64, AtomicU64>,
    applied_rev: Gauge<u64, AtomicU64>,
    apply_seconds: Histogram,
    rejected: Family<ReasonLabel, Counter>,
    held: Gauge,
    resources: Gauge,
    bytes: Gauge,
    pub(super) persist_failed: Gauge,
    bootstrap: Family<SourceLabel, Counter>,
    pub(super) followers: Gauge,
    pub(super) relayed: Gauge,
    sent: Family<KindLabel, Counter>,
    pub(super) missing_keys: Gauge,
}

impl Metrics {
    /// Registers all series.
    pub(super) fn register(registry: &mut Registry) -> Metrics {
        let metrics = Metrics {
            applied_epoch: Gauge::default(),
            applied_rev: Gauge::default(),
            apply_seconds: Histogram::new(APPLY_BUCKETS),
            rejected: Family::default(),
            held: Gauge::default(),
            resources: Gauge::default(),
            bytes: Gauge::default(),
            persist_failed: Gauge::default(),
            bootstrap: Family::default(),
            followers: Gauge::default(),
            relayed: Gauge::default(),
            sent: Family::default(),
            missing_keys: Gauge::default(),
        };
        let m = &metrics;
        // metrics.md#configuration: gauge
        let help = "Epoch of the configuration being served";
        registry.register("meshgate_config_applied_epoch", help, m.applied_epoch.clone());
        // metrics.md#configuration: gauge
        let help = "Revision of the configuration being served";
        registry.register("meshgate_config_applied_rev", help, m.applied_rev.clone());
        // metrics.md#configuration: histogram
        let help = "Time from receiving a revision to serving it";
        registry.register("meshgate_config_apply_duration_seconds", help, m.apply_seconds.clone());
        // metrics.md#configuration: counter by reason
        let help = "Rejected revisions, and damaged files in the state directory (`disk`)";
        registry.register("meshgate_config_rejected", help, m.rejected.clone());
        // metrics.md#configuration: gauge
        let help = "Resources that this peer holds back, serving their previous version if there is one";
        registry.register("meshgate_config_held_resources", help, m.held.clone());
        // metrics.md#configuration: gauge
        let help = "Resources in the snapshot of the configuration";
        registry.register("meshgate_config_resources", help, m.resources.clone());
        // metrics.md#configuration: gauge
        let help = "Size of the snapshot of the configuration";
        registry.register("meshgate_config_snapshot_bytes", help, m.bytes.clone());
        // metrics.md#configuration: gauge
        let help = "1 while the configuration cannot be stored on disk";
        registry.register("meshgate_config_persist_failed", help, m.persist_failed.clone());
        // metrics.md#configuration: counter by source
        let help = "Origin of the first configuration after startup: `disk`, `leader`, `peer`, or `own` if this peer \
            compiled it";
        registry.register("meshgate_config_bootstrap", help, m.bootstrap.clone());
        // metrics.md#configuration: gauge
        let help = "Peers that replicate from this one, plus 1 for itself";
        registry.register("meshgate_config_followers", help, m.followers.clone());
        // metrics.md#configuration: gauge
        let help = "On the leader, the gateways that follow a relay";
        registry.register("meshgate_config_relayed_followers", help, m.relayed.clone());
        // metrics.md#configuration: counter by kind
        let help = "Updates sent to the peers that replicate from this one: `delta` or `snapshot`";
        registry.register("meshgate_config_sent", help, m.sent.clone());
        // metrics.md#configuration: gauge
        registry.register(
            "meshgate_config_missing_keys",
            "Private keys that listeners need and this peer does not have",
            m.missing_keys.clone(),
        );
        for reason in [Reason::Signature, Reason::Stale, Reason::Conflict, Reason::Digest, Reason::Disk] {
            let _ = metrics.rejected.get_or_create(&ReasonLabel { reason: reason.name() });
        }
        metrics
    }

    /// Records an applied snapshot.
    pub(super) fn applied(&self, applied: &super::Applied, first: bool) {
        self.applied_epoch.set(applied.id().epoch);
        self.applied_rev.set(applied.id().rev);
        self.apply_seconds.observe(applied.took.as_secs_f64());
        self.held.set(gauge(applied.held.len()));
        self.resources.set(gauge(applied.snapshot.len()));
        self.bytes.set(gauge(applied.snapshot.bytes()));
        if first {
            let source = match applied.origin {
                Origin::Own => "own",
                Origin::Leader => "leader",
                Origin::Peer => "peer",
                Origin::Disk => "disk",
            };
            self.bootstrap.get_or_create(&SourceLabel { source }).inc();
        }
    }

    /// Counts a rejection.
    pub(super) fn rejected(&self, reason: Reason) {
        self.rejected.get_or_create(&ReasonLabel { reason: reason.name() }).inc();
    }

    /// Counts a delta or snapshot sent to a follower.
    pub(super) fn sent(&self, kind: &'static str) {
        self.sent.get_or_create(&KindLabel { kind }).inc();
    }
}

/// Converts a size to a gauge value.
pub(super) fn gauge(value: usize) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

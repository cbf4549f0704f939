//! The forwarded calls about availability. A peer of 0.3.0 or earlier responds that the method is unknown.

use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_proto::snapshot as pb;
use meshgate_wire::{key_from_proto, key_to_proto};
use prost::Message;

/// Gives the leader the [`Services`] for which traffic waits. The response is empty.
pub(super) const REPORT_DEMAND: &str = "report_demand";
/// Gives the leader the [`Standbys`] that have got requests. The response is empty.
pub(super) const REPORT_STANDBYS: &str = "report_standbys";
/// Asks a gateway for the [`IdleTimes`] of some [`Services`].
pub(super) const IDLE_TIMES: &str = "idle_times";

#[derive(Message)]
pub(super) struct Services {
    #[prost(message, repeated, tag = "1")]
    keys: Vec<pb::Key>,
    /// With `rev`, the head that the gateway must have before it responds.
    #[prost(uint64, tag = "2")]
    epoch: u64,
    #[prost(uint64, tag = "3")]
    rev: u64,
}

impl Services {
    pub(super) fn new(services: &[Key], SnapshotId { epoch, rev }: SnapshotId) -> Self {
        Services { keys: services.iter().map(key_to_proto).collect(), epoch, rev }
    }

    pub(super) fn head(&self) -> SnapshotId {
        SnapshotId { epoch: self.epoch, rev: self.rev }
    }

    /// Empty if any key is malformed, because responses are matched by position.
    pub(super) fn into_keys(self) -> Vec<Key> {
        self.keys.into_iter().map(key_from_proto).collect::<Option<_>>().unwrap_or_default()
    }
}

#[derive(Message)]
pub(super) struct IdleTimes {
    /// For each Service, in the order of the question.
    #[prost(uint64, repeated, tag = "1")]
    pub millis: Vec<u64>,
}

#[derive(Message)]
pub(super) struct Standbys {
    #[prost(message, repeated, tag = "1")]
    pub uses: Vec<StandbyMessage>,
    /// The time until the next report, if the standbys stay in use.
    #[prost(uint32, tag = "2")]
    pub interval_seconds: u32,
}

#[derive(Message)]
pub(super) struct StandbyMessage {
    #[prost(message, optional, tag = "1")]
    pub route: Option<pb::Key>,
    #[prost(uint32, tag = "2")]
    pub rule: u32,
    #[prost(string, tag = "3")]
    pub standby: String,
}

//! The forwarded calls about waiting traffic, idle Services and standbys. A peer of 0.3.0 or earlier responds that the
//! method is unknown.

use std::time::Duration;

use bytes::Bytes;
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_proto::snapshot as pb;
use meshgate_wire::{key_from_proto, key_to_proto};
use prost::Message;

/// Gives the leader the [`Services`] for which traffic waits. The response is empty.
pub const REPORT_DEMAND: &str = "report_demand";
/// Gives the leader the [`Standbys`] that have got requests. The response is empty.
pub const REPORT_STANDBYS: &str = "report_standbys";
/// Asks a gateway for the [`IdleTimes`] of some [`Services`].
pub const IDLE_TIMES: &str = "idle_times";

/// The longest interval of a report of standbys, and the longest name in it.
const MAX_INTERVAL_SECONDS: u32 = 300;
const MAX_NAME: usize = 512;

/// A list of Services.
#[derive(Message)]
pub struct Services {
    #[prost(message, repeated, tag = "1")]
    keys: Vec<pb::Key>,
    #[prost(uint64, tag = "2")]
    epoch: u64,
    #[prost(uint64, tag = "3")]
    rev: u64,
}

impl Services {
    /// The head that a gateway must have before it responds.
    pub fn head(&self) -> SnapshotId {
        SnapshotId { epoch: self.epoch, rev: self.rev }
    }

    /// Empty if any key is malformed, because responses are matched by position.
    pub fn into_keys(self) -> Vec<Key> {
        self.keys.into_iter().map(key_from_proto).collect::<Option<_>>().unwrap_or_default()
    }
}

/// Encodes [`Services`].
pub fn encode_services(services: &[Key], SnapshotId { epoch, rev }: SnapshotId) -> Bytes {
    Services { keys: services.iter().map(key_to_proto).collect(), epoch, rev }.encode_to_vec().into()
}

/// For how long a gateway has not used some Services.
#[derive(Message)]
pub struct IdleTimes {
    #[prost(uint64, repeated, tag = "1")]
    millis: Vec<u64>,
}

impl IdleTimes {
    /// The time of each Service, in the order of the question.
    pub fn into_times(self) -> Vec<Duration> {
        self.millis.into_iter().map(Duration::from_millis).collect()
    }
}

/// Encodes [`IdleTimes`].
pub fn encode_idle_times(times: &[Duration]) -> Bytes {
    IdleTimes { millis: times.iter().map(|time| time.as_millis() as u64).collect() }.encode_to_vec().into()
}

/// The standbys that have got requests on one gateway.
#[derive(Message)]
pub struct Standbys {
    #[prost(message, repeated, tag = "1")]
    uses: Vec<StandbyMessage>,
    #[prost(uint32, tag = "2")]
    interval_seconds: u32,
}

#[derive(Message)]
struct StandbyMessage {
    #[prost(message, optional, tag = "1")]
    route: Option<pb::Key>,
    #[prost(uint32, tag = "2")]
    rule: u32,
    #[prost(string, tag = "3")]
    standby: String,
}

impl Standbys {
    /// The time until the next report, if the standbys stay in use.
    pub fn interval(&self) -> Duration {
        Duration::from_secs(self.interval_seconds.min(MAX_INTERVAL_SECONDS).into())
    }

    /// The route, the index of the rule and the name of each standby. Malformed entries are left out.
    pub fn into_uses(self) -> impl Iterator<Item = (Key, usize, String)> {
        let uses = self.uses.into_iter().filter(|it| it.standby.len() <= MAX_NAME);
        uses.filter_map(|it| Some((key_from_proto(it.route?)?, it.rule as usize, it.standby)))
    }
}

/// Encodes [`Standbys`].
pub fn encode_standbys(uses: impl Iterator<Item = (Key, usize, String)>, interval_seconds: u32) -> Bytes {
    let message = |(route, rule, standby): (Key, usize, String)| StandbyMessage {
        route: Some(key_to_proto(&route)),
        rule: rule as u32,
        standby,
    };
    Standbys { uses: uses.map(message).collect(), interval_seconds }.encode_to_vec().into()
}

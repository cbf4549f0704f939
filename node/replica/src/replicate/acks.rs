//! Acknowledgements: produces this peer's own, and tells how far each follower has got.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_core::table::HeldResource;
use meshgate_identity::{InstanceId, NodeName};
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;

use super::types::{Applied, BindError, LiveReport};

/// How long an acknowledgement waits for the edge to serve the applied table.
const LIVE_WAIT: Duration = Duration::from_secs(1);

/// Maximum tracked nodes. Beyond that, disconnected followers with the oldest streams are evicted first.
pub(super) const MAX_FOLLOWERS: usize = 8192;

/// A watcher reads all followers after each change, and each follower acknowledges each edit. With more than
/// `FEW_FOLLOWERS`, a watcher therefore pauses for `BATCH_EACH` for each follower between two changes.
const FEW_FOLLOWERS: u32 = 32;
const BATCH_EACH: Duration = Duration::from_micros(20);
/// The pause for each follower of a watcher for which no caller waits.
const BACKGROUND_BATCH_EACH: Duration = Duration::from_micros(100);

/// Maximum held resources, and bind errors, that one acknowledgement lists. `held_total` still counts all.
pub(super) const MAX_NAMED: usize = 256;

/// A peer's report of the configuration that it has applied and serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ack {
    /// The snapshot version in its table.
    pub applied: SnapshotId,
    /// The newest version whose listeners are bound and serving. It is at most `applied`.
    pub live: SnapshotId,
    /// The time from receiving the update to swapping the table.
    pub took: Duration,
    /// Held-back resources, whose previous version is still served. The list may be truncated.
    pub held: Vec<HeldResource>,
    /// The total number of held-back resources.
    pub held_total: usize,
    /// Listeners that could not be bound. The list may be truncated.
    pub bind_errors: Vec<BindError>,
    /// Whether the peer has a table to serve from.
    pub table_ok: bool,
}

impl Ack {
    /// Whether the peer lists this resource as held back.
    pub fn holds(&self, key: &Key) -> bool {
        self.held.iter().any(|held| held.key == *key)
    }
}

/// The newest instance of a node that follows this peer.
#[derive(Clone, Debug, PartialEq)]
pub struct Follower {
    /// The process.
    pub instance: InstanceId,
    /// Whether its stream is open.
    pub connected: bool,
    /// The highest epoch that it has accepted.
    pub fence: u64,
    /// Its latest acknowledgement, or the default before the first.
    pub ack: Ack,
    /// The time of that acknowledgement.
    pub acked_at: Option<Instant>,
    /// The stream that the entry is from.
    pub(super) session: u64,
    /// Whether the stream can still report. That of a redirected follower can before it is connected.
    pub(super) is_open: bool,
}

impl Follower {
    /// A follower that belongs to no stream, for tests in other crates.
    #[doc(hidden)]
    pub fn of(instance: InstanceId, connected: bool, ack: Ack) -> Self {
        Follower { instance, connected, fence: 0, ack, acked_at: None, session: 0, is_open: connected }
    }
}

/// Followers by node. Each entry is an authenticated peer's report about itself.
pub type FollowerMap = BTreeMap<NodeName, Follower>;

/// A handle for reading and watching the followers.
#[derive(Clone, Debug)]
pub struct Followers {
    map: watch::Receiver<FollowerMap>,
    connected: Gauge,
    /// The earliest time at which the next change is reported.
    not_before: Option<Instant>,
}

impl Followers {
    pub(super) fn new(map: watch::Receiver<FollowerMap>, connected: Gauge) -> Self {
        Followers { map, connected, not_before: None }
    }

    /// Returns a copy of the current entries.
    pub fn snapshot(&self) -> FollowerMap {
        self.map.borrow().clone()
    }

    /// Reads the current entries without copying them. No acknowledgement is recorded meanwhile.
    pub fn read<T>(&self, read: impl FnOnce(&FollowerMap) -> T) -> T {
        read(&self.map.borrow())
    }

    /// The number of connected followers, including this peer and the followers of its relays.
    pub fn connected(&self) -> usize {
        usize::try_from(self.connected.get()).unwrap_or_default()
    }

    /// The most followers that a peer keeps track of.
    pub fn max_len(&self) -> usize {
        MAX_FOLLOWERS
    }

    /// Whether a node has acknowledged this head or a later one.
    pub fn has_applied(&self, node: &NodeName, head: SnapshotId) -> bool {
        self.map.borrow().get(node).is_some_and(|follower| follower.ack.applied >= head)
    }

    /// Returns as soon as `done` holds. Bound it with a timeout.
    pub async fn wait_for(&mut self, mut done: impl FnMut(&FollowerMap) -> bool) {
        if self.map.wait_for(|map| done(map)).await.is_err() {
            // The sender is gone, so the process is shutting down and nothing will change.
            std::future::pending::<()>().await;
        }
    }

    /// Returns after the next change. The changes of many followers are batched.
    pub async fn changed(&mut self) {
        self.changed_with_pause(BATCH_EACH).await;
    }

    /// Like [`Followers::changed`], with larger batches. It is for watchers that run all the time.
    pub async fn changed_in_background(&mut self) {
        self.changed_with_pause(BACKGROUND_BATCH_EACH).await;
    }

    async fn changed_with_pause(&mut self, each: Duration) {
        if let Some(at) = self.not_before {
            tokio::time::sleep_until(at.into()).await;
        }
        if self.map.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        let followers = u32::try_from(self.connected()).unwrap_or(u32::MAX);
        self.not_before = (followers > FEW_FOLLOWERS).then(|| Instant::now() + each * followers);
    }
}

/// Produces this peer's acknowledgements from the applied state and the edge's report.
#[derive(Debug)]
pub(super) struct AckSource {
    applied: watch::Receiver<Option<Arc<Applied>>>,
    live: watch::Receiver<LiveReport>,
    last: Option<Ack>,
    /// The time since which a new acknowledgement has been waiting for the edge.
    waiting: Option<Instant>,
}

impl AckSource {
    pub(super) fn new(applied: watch::Receiver<Option<Arc<Applied>>>, live: watch::Receiver<LiveReport>) -> Self {
        AckSource { applied, live, last: None, waiting: None }
    }

    /// Waits for the next acknowledgement that differs from the previous one.
    pub(super) async fn next(&mut self) -> Ack {
        loop {
            let ack = self.compose();
            let now = Instant::now();
            let due = self.due(ack.as_ref(), now);
            if let Some(ack) = ack
                && due == Some(now)
            {
                self.last = Some(ack.clone());
                self.waiting = None;
                return ack;
            }
            let timer = async {
                match due {
                    Some(at) => tokio::time::sleep_until(at.into()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = self.applied.changed() => if changed.is_err() { std::future::pending::<()>().await },
                // If the edge is gone, the timer still sends the acknowledgement.
                Ok(()) = self.live.changed() => {}
                () = timer => {}
            }
        }
    }

    /// Returns the time to send `ack`, which may be `now`, or `None` if it reports nothing new.
    fn due(&mut self, ack: Option<&Ack>, now: Instant) -> Option<Instant> {
        let ack = ack?;
        let same = |last: &Ack| Ack { took: ack.took, ..last.clone() } == *ack;
        if self.last.as_ref().is_some_and(same) {
            self.waiting = None;
            return None;
        }
        let known_live = self.last.as_ref().map_or_else(SnapshotId::default, |last| last.live);
        if ack.live >= ack.applied || ack.live > known_live {
            return Some(now);
        }
        let since = *self.waiting.get_or_insert(now);
        Some((since + LIVE_WAIT).max(now))
    }

    fn compose(&mut self) -> Option<Ack> {
        let applied = self.applied.borrow_and_update().clone()?;
        let live = self.live.borrow_and_update();
        Some(Ack {
            applied: applied.id(),
            live: live.head.min(applied.id()),
            took: applied.took,
            held: live.held.iter().chain(applied.held.iter()).take(MAX_NAMED).cloned().collect(),
            held_total: applied.held.len() + live.held.len(),
            bind_errors: live.bind_errors.iter().take(MAX_NAMED).cloned().collect(),
            table_ok: true,
        })
    }
}

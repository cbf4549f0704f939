//! The relay's side of relays: it collects its followers' sealed acknowledgements, and sends them to the leader in batches.
//!
//! A relay has followers only while its own stream to the leader is open. When that ends, so do their streams.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meshgate_core::replica::MAX_RELAYED;
use meshgate_proto::replication as pb;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// After the first acknowledgement, a batch waits this long for each follower, and at most [`MAX_BATCH_DELAY`].
const BATCH_DELAY_EACH: Duration = Duration::from_micros(200);
const MAX_BATCH_DELAY: Duration = Duration::from_millis(20);
/// The size limit of one acknowledgement. A batch ends with the acknowledgement that reaches this size.
const MAX_BYTES: usize = 2 * 1024 * 1024;

/// Connects this peer's server to its client's current stream to the leader.
#[derive(Default)]
pub(super) struct Uplink(Mutex<Weak<Shared>>);

#[derive(Default)]
struct Shared {
    stream: u64,
    pending: Mutex<Pending>,
    changed: Notify,
    ended: CancellationToken,
}

/// What the leader has not been sent yet.
#[derive(Default)]
struct Pending {
    /// The latest for each ticket.
    acks: BTreeMap<u64, pb::SealedAck>,
    left: Vec<u64>,
    followers: usize,
}

impl Uplink {
    /// Begins a stream to the leader.
    pub(super) fn open(&self) -> UplinkStream {
        let shared = Arc::new(Shared { stream: rand::random(), ..Shared::default() });
        *self.0.lock() = Arc::downgrade(&shared);
        UplinkStream(shared)
    }

    /// Whether any follower depends on the current stream.
    pub(super) fn has_followers(&self) -> bool {
        self.0.lock().upgrade().is_some_and(|shared| shared.pending.lock().followers > 0)
    }

    /// Admits a follower that the leader has redirected to `stream`. Returns `None` if that stream has ended or is full.
    pub(super) fn join(&self, stream: u64, ticket: u64) -> Option<UplinkShare> {
        let shared = self.0.lock().upgrade().filter(|it| it.stream == stream && !it.ended.is_cancelled())?;
        let mut pending = shared.pending.lock();
        if pending.followers + pending.left.len() >= 2 * MAX_RELAYED {
            return None;
        }
        pending.followers += 1;
        drop(pending);
        Some(UplinkShare { shared, ticket })
    }
}

/// The client's end. Dropping it ends the streams of the relayed followers.
pub(super) struct UplinkStream(Arc<Shared>);

impl UplinkStream {
    pub(super) fn id(&self) -> u64 {
        self.0.stream
    }

    /// Waits for the next batch.
    pub(super) async fn next(&self) -> pb::FollowRequest {
        self.0.changed.notified().await;
        let followers = u32::try_from(self.0.pending.lock().followers).unwrap_or(u32::MAX);
        tokio::time::sleep(BATCH_DELAY_EACH.saturating_mul(followers).min(MAX_BATCH_DELAY)).await;
        let pending = &mut *self.0.pending.lock();
        let mut batch = pb::FollowRequest::default();
        batch.left = std::mem::take(&mut pending.left);
        let mut bytes = 0;
        while bytes < MAX_BYTES
            && let Some((_, sealed)) = pending.acks.pop_first()
        {
            bytes += sealed.encoded_len();
            batch.relayed.push(sealed);
        }
        if !pending.acks.is_empty() {
            self.0.changed.notify_one();
        }
        batch
    }
}

impl Drop for UplinkStream {
    fn drop(&mut self) {
        self.0.ended.cancel();
    }
}

/// One relayed follower's end. Dropping it tells the leader that the follower has left.
pub(super) struct UplinkShare {
    shared: Arc<Shared>,
    ticket: u64,
}

impl UplinkShare {
    /// Queues an acknowledgement in place of the follower's previous one. Returns false if it is too large.
    #[must_use]
    pub(super) fn forward(&self, mut sealed: pb::SealedAck) -> bool {
        if sealed.encoded_len() > MAX_BYTES {
            return false;
        }
        sealed.ticket = self.ticket;
        self.change(|pending| drop(pending.acks.insert(self.ticket, sealed)));
        true
    }

    /// Returns when the relay's stream to the leader has ended.
    pub(super) async fn ended(&self) {
        self.shared.ended.cancelled().await;
    }

    fn change(&self, change: impl FnOnce(&mut Pending)) {
        let pending = &mut *self.shared.pending.lock();
        if pending.acks.is_empty() && pending.left.is_empty() {
            self.shared.changed.notify_one();
        }
        change(pending);
    }
}

impl Drop for UplinkShare {
    fn drop(&mut self) {
        self.change(|pending| {
            pending.acks.remove(&self.ticket);
            pending.left.push(self.ticket);
            pending.followers -= 1;
        });
    }
}

//! The serving end of one follower's Sync stream. It remembers only the last version sent, so a slow follower gets one
//! merged delta or a full snapshot instead of a growing queue.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::replica::{FollowerState, Serve};
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::NodeName;
use meshgate_proto::replication as pb;
use pb::sync_request::Message;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, timeout, timeout_at};
use tonic::{Status, Streaming};

use super::acks::FollowerSession;
use super::frames::{self, Hello};
use super::replica::Published;
use super::server::MeshService;
use super::transfer;

/// Timeout for a new stream's `Hello`.
const HELLO_WAIT: Duration = Duration::from_secs(5);
/// The keep-alive interval.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(500);
/// A follower that reads no frame for this long is disconnected.
const STALL: Duration = Duration::from_secs(15);

/// Deltas of at least this size are sent to a limited number of followers at a time.
pub(super) const LARGE_DELTA: usize = 256 * 1024;

/// The follower is gone, or too slow.
struct FollowerGone;

/// The server's side of one Sync stream.
pub(super) struct SyncSession {
    pub(super) shared: MeshService,
    pub(super) node: NodeName,
    pub(super) frames: mpsc::Sender<Result<pb::SyncResponse, Status>>,
}

impl SyncSession {
    /// Serves the follower until either side ends.
    pub(super) async fn run(self, mut requests: Streaming<pb::SyncRequest>) {
        let first = timeout(HELLO_WAIT, requests.message()).await;
        let Some(hello) = first.ok().and_then(Result::ok).flatten().as_ref().and_then(frames::read_hello) else {
            let _ = self.frames.try_send(Err(Status::invalid_argument("the first message must be Hello")));
            return;
        };
        tracing::info!(node = %self.node, instance = %hello.instance, held = %hello.held, "a follower connected");
        let follower = self.shared.registry.open(self.node.clone(), hello.instance, hello.fence);
        let resend = Notify::new();
        tokio::select! {
            () = read(&mut requests, &follower, &resend) => {}
            _ = self.write(hello, &resend) => {}
            () = self.shared.ended.cancelled() => {}
        }
        tracing::info!(node = %self.node, "a follower disconnected");
    }

    /// Sends updates and keep-alives until the follower is gone.
    async fn write(&self, hello: Hello, resend: &Notify) -> Result<(), FollowerGone> {
        let mut published = self.shared.published.clone();
        let mut tick = interval(ANNOUNCE_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut serving = FollowerState::new(hello.held, hello.want_full);
        loop {
            let now = published.borrow_and_update().clone();
            if let Some(now) = now {
                let sent = match serving.next(now.applied.id()) {
                    Serve::Nothing => None,
                    Serve::Delta => Some(self.send_delta(&now, serving.sent(), &mut tick).await?),
                    Serve::Full => Some(self.send_snapshot(&mut tick).await?),
                };
                sent.into_iter().for_each(|head| serving.has(head));
            }
            tokio::select! {
                changed = published.changed() => changed.map_err(|_| FollowerGone)?,
                () = resend.notified() => serving.resend(),
                _ = tick.tick() => self.announce().await?,
            }
        }
    }

    /// Sends a delta if the log has one, or else a full snapshot. Returns the version that was sent.
    async fn send_delta(
        &self,
        now: &Published,
        held: SnapshotId,
        tick: &mut Interval,
    ) -> Result<SnapshotId, FollowerGone> {
        let Some(delta) = now.log.since(held) else { return self.send_snapshot(tick).await };
        if delta.bytes() < LARGE_DELTA {
            self.send(frames::delta(&delta)).await?;
        } else {
            let _turn = self.with_keep_alive(tick, self.shared.large_deltas.acquire()).await?;
            self.send(frames::delta(&delta)).await?;
            // Hold the permit until the delta has left. The queue holds one frame, so the second keep-alive is accepted
            // only when the connection has capacity again.
            self.announce().await?;
            self.announce().await?;
        }
        self.shared.metrics.sent("delta");
        Ok(delta.head.id())
    }

    async fn send_snapshot(&self, tick: &mut Interval) -> Result<SnapshotId, FollowerGone> {
        let Some(turn) = self.shared.snapshots.request(&self.node) else {
            let _ =
                self.frames.try_send(Err(Status::resource_exhausted("the snapshot queue is full; ask another peer")));
            return Err(FollowerGone);
        };
        if !self.with_keep_alive(tick, turn.acquired()).await? {
            return Err(FollowerGone);
        }
        let begun = Instant::now();
        // Use the latest state, which may have changed during the wait for a slot.
        let now = self.shared.published.borrow().clone().ok_or(FollowerGone)?;
        let snapshot = now.applied.snapshot.clone();
        let compressing = tokio::task::spawn_blocking(move || transfer::compress(&snapshot));
        let chunks =
            self.with_keep_alive(tick, compressing).await?.map_err(|_| FollowerGone)?.map_err(|_| FollowerGone)?;
        let bytes = chunks.iter().map(bytes::Bytes::len).sum();
        // One deadline for the whole transfer, so that a slow follower cannot hold the slot.
        let deadline = begun + transfer::time_limit(bytes as u64);
        tokio::select! {
            sent = timeout_at(deadline, self.send_chunks(&now, chunks, bytes)) => sent.map_err(|_| {
                tracing::info!(node = %self.node, bytes, "snapshot transfer timed out; disconnecting the follower");
                FollowerGone
            })??,
            // A newer stream from the same node has taken the slot.
            () = turn.replaced() => return Err(FollowerGone),
        }
        self.shared.metrics.sent("snapshot");
        Ok(now.applied.id())
    }

    async fn send_chunks(&self, now: &Published, chunks: Vec<bytes::Bytes>, bytes: usize) -> Result<(), FollowerGone> {
        self.send(frames::start(&now.applied.head, now.applied.snapshot.len(), bytes)).await?;
        for chunk in chunks {
            self.send(frames::chunk(chunk)).await?;
        }
        self.send(frames::end()).await
    }

    /// Awaits slow work, and sends keep-alives to the follower meanwhile.
    async fn with_keep_alive<T>(&self, tick: &mut Interval, work: impl Future<Output = T>) -> Result<T, FollowerGone> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                _ = tick.tick() => self.announce().await?,
            }
        }
    }

    async fn announce(&self) -> Result<(), FollowerGone> {
        let now: Option<Arc<Published>> = self.shared.published.borrow().clone();
        self.send(frames::announce(now.map_or_else(SnapshotId::default, |now| now.applied.id()))).await
    }

    async fn send(&self, frame: pb::SyncResponse) -> Result<(), FollowerGone> {
        match timeout(STALL, self.frames.send(Ok(frame))).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(FollowerGone),
        }
    }
}

/// Reads acknowledgements until the stream ends.
async fn read(requests: &mut Streaming<pb::SyncRequest>, follower: &FollowerSession, resend: &Notify) {
    while let Ok(Some(request)) = requests.message().await {
        match request.message {
            Some(Message::Ack(ack)) => follower.ack(frames::read_ack(ack)),
            Some(Message::Resend(_)) => resend.notify_one(),
            // Ignore a second `Hello`, and message types of newer versions.
            Some(Message::Hello(_)) | None => {}
        }
    }
}

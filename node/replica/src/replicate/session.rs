//! The serving end of one follower's stream. It remembers only the last version sent, so a slow follower gets one
//! merged delta or a full snapshot instead of a growing queue.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use meshgate_core::replica::{FollowerState, Joined, Serve};
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::NodeName;
use meshgate_proto::replication as pb;
use meshgate_wire::head_id_to_proto;
use pb::sync_request::Message;
use prost::Message as _;
use tokio::sync::{Notify, SemaphorePermit, mpsc};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout, timeout_at};
use tonic::Status;

use super::delta_log::{Delta, LARGE_DELTA, MAX_DELTA_BYTES, MAX_PLAIN_BYTES};
use super::frames::{self, Hello};
use super::placement::Placement;
use super::registry::FollowerSession;
use super::rpc::MAX_MESSAGE_BYTES;
use super::server::MeshService;
use super::transfer::{self, Compressed};
use super::types::Applied;
use super::uplink::UplinkShare;

/// Timeout for a new stream's `Hello`.
const HELLO_WAIT: Duration = Duration::from_secs(5);
/// A keep-alive is sent after this long without an update.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);
/// A follower that reads no frame for this long is disconnected.
const STALL: Duration = Duration::from_secs(15);

/// The values of a packed delta are sent in chunks of this size, because a stream keeps the buffer of its largest message.
const PART_BYTES: usize = 16 * 1024;

/// The requests of a stream.
pub(super) type Requests = BoxStream<'static, Result<pb::FollowRequest, Status>>;

/// The follower is gone, or too slow.
struct FollowerGone;

/// The server's side of one stream.
pub(super) struct SyncSession {
    pub(super) shared: MeshService,
    pub(super) node: NodeName,
    /// False for a follower of 0.3.0 or earlier, which gets only the `base` of each frame.
    pub(super) can_unpack: bool,
    pub(super) frames: mpsc::Sender<Result<pb::FollowResponse, Status>>,
}

/// What the reading and the writing half of a session share.
struct Link<'a> {
    follower: FollowerSession,
    placement: Placement<'a>,
    /// Set if this peer is the follower's relay.
    uplink: Option<UplinkShare>,
    resend: Notify,
}

impl SyncSession {
    /// Serves the follower until either side ends.
    pub(super) async fn run(self, mut requests: Requests) {
        let first = timeout(HELLO_WAIT, requests.next()).await.ok().flatten().and_then(Result::ok).unwrap_or_default();
        let Some(hello) = first.base.as_ref().and_then(frames::read_hello) else {
            return self.refuse(Status::invalid_argument("the first message must be Hello"));
        };
        let mut uplink = None;
        if let Some((stream, sealed)) = first.relay_stream.zip(first.sealed.clone()) {
            uplink = self.shared.uplink.join(stream, sealed.ticket).filter(|share| share.forward(sealed));
            if uplink.is_none() {
                return self.refuse(Status::unavailable("this peer no longer relays; ask the leader"));
            }
        }
        tracing::info!(node = %self.node, instance = %hello.instance, held = %hello.held, "a follower connected");
        let link = Link {
            follower: self.shared.registry.open(self.node.clone(), hello.instance, hello.fence),
            placement: Placement::new(&self.shared.relays, &self.node, &first, Joined::new(hello.held, self.head())),
            uplink,
            resend: Notify::new(),
        };
        drop(first);
        tokio::select! {
            () = link.read(&mut requests) => {}
            _ = self.write(hello, &link) => {}
            () = link.relay_ended() => {}
            () = self.shared.ended.cancelled() => {}
        }
        tracing::info!(node = %self.node, "a follower disconnected");
    }

    fn refuse(&self, status: Status) {
        let _ = self.frames.try_send(Err(status));
    }

    /// Sends updates and keep-alives until the follower is gone.
    async fn write(&self, hello: Hello, link: &Link<'_>) -> Result<(), FollowerGone> {
        let mut applied = self.shared.applied.clone();
        let mut tick = interval(ANNOUNCE_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut serving = FollowerState::new(hello.held, hello.want_full);
        let mut is_current = false;
        // Other followers can use the compressed snapshot for as long as a session keeps it.
        let mut kept: Option<Arc<Compressed>> = None;
        let mut awaited_turn: Option<SemaphorePermit<'_>> = None;
        loop {
            kept.take_if(|snapshot| snapshot.is_old());
            let now = applied.borrow_and_update().clone();
            let next = now.as_ref().map_or(Serve::Nothing, |now| serving.next(now.id()));
            // After a failover, all followers need a large delta at once. Their relays send it if they can.
            if let Some(redirect) = link.placement.place(&link.follower, Some(serving.sent())) {
                drop(awaited_turn);
                return self.redirect(redirect).await;
            }
            let delta =
                now.filter(|_| next == Serve::Delta).and_then(|now| self.delta(serving.sent(), &now, is_current));
            let delta = delta.filter(|delta| delta.bytes <= self.max_delta_bytes());
            let permits = delta.as_ref().map_or(0, |delta| permits_for(delta));
            let turn = awaited_turn.take().filter(|turn| turn.num_permits() >= permits as usize && permits > 0);
            if permits > 0 && turn.is_none() {
                // The delta is chosen again after the wait. An outdated one would leave the follower as far behind as it
                // has waited, so that it needs another large delta, and the queue would never end.
                drop(delta);
                let waiting = self.with_keep_alive(&mut tick, self.shared.large_deltas.acquire_many(permits));
                awaited_turn = Some(waiting.await?.map_err(|_| FollowerGone)?);
            } else if let Some(delta) = delta
                && let Some(sent) = self.send_delta(delta, serving.sent(), turn, &mut tick).await?
            {
                serving.has(sent);
                tick.reset();
            } else if let Some(redirect) = link.placement.place(&link.follower, None) {
                // Any relay can send a full snapshot.
                return self.redirect(redirect).await;
            } else if next != Serve::Nothing {
                serving.has(kept.insert(self.send_snapshot(serving.sent(), &mut tick).await?).head.id());
                is_current = false;
            } else {
                is_current = true;
                tokio::select! {
                    changed = applied.changed() => changed.map_err(|_| FollowerGone)?,
                    () = link.resend.notified() => serving.resend(),
                    _ = tick.tick() => self.announce().await?,
                }
            }
        }
    }

    /// The delta for a follower that has `held`, if the log has one.
    ///
    /// A follower that `was_current` on this stream gets recent commits one by one, so that its own log has every version
    /// at which others may turn to it. Any other skips to the newest, because an earlier one may be what crashed it.
    fn delta(&self, held: SnapshotId, now: &Applied, was_current: bool) -> Option<Arc<Delta>> {
        let next = self.shared.log.after(held).filter(|delta| was_current && delta.has_signer_of(&now.head));
        next.or_else(|| self.shared.log.since(held, &now.head, &now.snapshot, self.max_delta_bytes()))
    }

    /// The largest delta that the follower accepts.
    fn max_delta_bytes(&self) -> usize {
        if self.can_unpack { MAX_DELTA_BYTES } else { MAX_PLAIN_BYTES }
    }

    /// Returns the version that was sent, or `None` if the delta is too large for the follower. A large one has a `turn`.
    async fn send_delta(
        &self,
        delta: Arc<Delta>,
        held: SnapshotId,
        turn: Option<SemaphorePermit<'_>>,
        tick: &mut Interval,
    ) -> Result<Option<SnapshotId>, FollowerGone> {
        let (head, bytes, can_unpack) = (delta.commit.head.id(), delta.bytes, self.can_unpack);
        let mut frames = if turn.is_none() {
            delta_frames(&delta, held, can_unpack)
        } else {
            let encoding = tokio::task::spawn_blocking(move || delta_frames(&delta, held, can_unpack));
            self.with_keep_alive(tick, encoding).await?.map_err(|_| FollowerGone)?
        };
        if frames.is_empty() {
            return Ok(None);
        }
        if turn.is_some() {
            // Hold the permits until the delta has left. hyper and the queue each hold one frame, so the third keep-alive
            // is accepted only when the connection has capacity again.
            frames.extend([(); 3].map(|()| frames::announce(head).into()));
        }
        // One deadline for all frames, so that a slow follower cannot hold the permits.
        let deadline = Instant::now() + STALL.max(transfer::time_limit(bytes as u64));
        for frame in frames {
            timeout_at(deadline, self.send(frame)).await.map_err(|_| FollowerGone)??;
        }
        self.shared.metrics.sent("delta");
        Ok(Some(head))
    }

    /// Sends a full snapshot to a follower that has at most `held`, and returns that snapshot.
    async fn send_snapshot(&self, held: SnapshotId, tick: &mut Interval) -> Result<Arc<Compressed>, FollowerGone> {
        let Some(turn) = self.shared.snapshots.request(&self.node) else {
            self.refuse(Status::resource_exhausted("the snapshot queue is full; ask another peer"));
            return Err(FollowerGone);
        };
        if !self.with_keep_alive(tick, turn.acquired()).await? {
            return Err(FollowerGone);
        }
        let begun = Instant::now();
        // Use the latest state, which may have changed during the wait for a slot.
        let now = self.shared.applied.borrow().clone().ok_or(FollowerGone)?;
        let compressing = self.shared.compressed.get(now, held, &self.shared.log);
        let snapshot = self.with_keep_alive(tick, compressing).await?.ok_or(FollowerGone)?;
        let bytes = snapshot.bytes();
        // One deadline for the whole transfer, so that a slow follower cannot hold the slot.
        let deadline = begun + transfer::time_limit(bytes as u64);
        tokio::select! {
            sent = timeout_at(deadline, self.send_chunks(&snapshot)) => sent.map_err(|_| {
                tracing::info!(node = %self.node, bytes, "snapshot transfer timed out; disconnecting the follower");
                FollowerGone
            })??,
            // A newer stream from the same node has taken the slot.
            () = turn.replaced() => return Err(FollowerGone),
        }
        self.shared.metrics.sent("snapshot");
        Ok(snapshot)
    }

    async fn send_chunks(&self, snapshot: &Compressed) -> Result<(), FollowerGone> {
        self.send(frames::start(&snapshot.head, snapshot.leaves, snapshot.bytes()).into()).await?;
        for chunk in &snapshot.chunks {
            self.send(frames::chunk(chunk.clone()).into()).await?;
        }
        self.send(frames::end().into()).await
    }

    async fn redirect(&self, redirect: pb::Redirect) -> Result<(), FollowerGone> {
        tracing::debug!(node = %self.node, relay = redirect.relay, "redirecting a follower");
        let mut frame = pb::FollowResponse::default();
        frame.redirect = Some(redirect);
        self.send(frame).await?;
        // The follower closes the stream once it has read the redirect.
        sleep(STALL).await;
        Ok(())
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

    fn head(&self) -> SnapshotId {
        self.shared.applied.borrow().as_ref().map_or_else(SnapshotId::default, |now| now.id())
    }

    async fn announce(&self) -> Result<(), FollowerGone> {
        self.send(frames::announce(self.head()).into()).await
    }

    async fn send(&self, frame: pb::FollowResponse) -> Result<(), FollowerGone> {
        match timeout(STALL, self.frames.send(Ok(frame))).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(FollowerGone),
        }
    }
}

/// How many of the permits for large deltas it takes to send this one.
fn permits_for(delta: &Delta) -> u32 {
    let parts = if delta.bytes < LARGE_DELTA { 0 } else { delta.bytes.div_ceil(MAX_PLAIN_BYTES) };
    u32::try_from(parts).unwrap_or(u32::MAX)
}

/// The frames of a delta. There are none if it is too large for the follower.
fn delta_frames(delta: &Delta, held: SnapshotId, can_unpack: bool) -> Vec<pb::FollowResponse> {
    let Some(mut packed) = can_unpack.then(|| delta.packed()).flatten() else {
        return Vec::from_iter((delta.bytes <= MAX_PLAIN_BYTES).then(|| frames::delta(&delta.commit, held).into()));
    };
    packed.base = Some(head_id_to_proto(held));
    let mut frames = Vec::new();
    if packed.values.len() > PART_BYTES {
        // The follower knows from the signed head that the chunks are progress.
        frames.push(frames::start(&delta.commit.head, delta.commit.changes.len(), packed.values.len()).into());
    }
    while packed.values.len() > PART_BYTES {
        frames.push(frames::chunk(packed.values.split_to(PART_BYTES)).into());
    }
    let mut last = pb::FollowResponse::default();
    last.packed = Some(packed);
    if last.encoded_len() > MAX_MESSAGE_BYTES {
        return Vec::new();
    }
    frames.push(last);
    frames
}

impl Link<'_> {
    /// Reads acknowledgements until the stream ends.
    async fn read(&self, requests: &mut Requests) {
        while let Some(Ok(mut request)) = requests.next().await {
            let mut applied = None;
            match request.base.take().and_then(|base| base.message) {
                Some(Message::Ack(ack)) => {
                    let ack = frames::read_ack(ack);
                    applied = Some(ack.applied);
                    self.follower.ack(ack);
                }
                Some(Message::Resend(_)) => self.resend.notify_one(),
                // Ignore a second `Hello`, and message types of newer versions.
                Some(Message::Hello(_)) | None => {}
            }
            self.placement.take(&request, applied);
            if self.uplink.as_ref().zip(request.sealed).is_some_and(|(uplink, sealed)| !uplink.forward(sealed)) {
                return;
            }
        }
    }

    /// Returns when this peer can no longer be the follower's relay, if it is that.
    async fn relay_ended(&self) {
        match &self.uplink {
            Some(uplink) => uplink.ended().await,
            None => std::future::pending().await,
        }
    }
}

//! The receiving end of a follower's stream: decodes its frames and offers the updates to the replica.

use std::sync::Arc;
use std::time::Instant;

use futures_util::StreamExt as _;
use meshgate_core::replica::{SILENCE_TIMEOUT, SyncEnd, SyncStep};
use meshgate_identity::NodeName;
use meshgate_proto::replication as pb;
use meshgate_wire::{Commit, LeaderVerifier, SignedHeader, head_id_from_proto, verify};
use pb::sync_response::Message;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::client::SharedFollowState;
use super::frames;
use super::metrics::{Metrics, Reason};
use super::outbound::{Responses, SyncWriter};
use super::packing;
use super::replica::{Content, Offer};
use super::transfer::{self, Assembly};
use super::types::{Applied, Origin};

/// The log message for a source that sent invalid data.
const AVOIDED: &str = "the replication source sent invalid data; avoiding it for a while";

/// One stream's state.
pub(super) struct SyncReader<'a> {
    pub(super) source: NodeName,
    pub(super) origin: Origin,
    pub(super) verifier: Arc<dyn LeaderVerifier>,
    pub(super) offers: mpsc::Sender<Offer>,
    pub(super) metrics: Metrics,
    pub(super) requests: SyncWriter,
    pub(super) following: &'a SharedFollowState,
    pub(super) assembly: Option<Assembly>,
    pub(super) applied: watch::Receiver<Option<Arc<Applied>>>,
    /// Receives the leader's redirect, which ends the stream. `None` if the source may not send one.
    pub(super) redirect: Option<&'a mut Option<pb::Redirect>>,
}

impl SyncReader<'_> {
    /// Reads until the stream ends or the source sends invalid data.
    pub(super) async fn read(&mut self, mut frames: Responses) -> SyncEnd {
        loop {
            let Ok(Some(Ok(frame))) = timeout(SILENCE_TIMEOUT, frames.next()).await else {
                return SyncEnd::Broken;
            };
            if let Some(redirect) = frame.redirect {
                return self.redirect(redirect);
            }
            let message = match frame.packed.map(|packed| self.unpack(packed)) {
                Some(Ok(delta)) => Some(Message::Delta(delta)),
                Some(Err(end)) => return end,
                None => frame.base.and_then(|base| base.message),
            };
            let taken = match message {
                Some(Message::Delta(delta)) => self.delta(delta).await,
                Some(Message::Start(start)) => self.start(start),
                Some(Message::Chunk(chunk)) => self.chunk(&chunk.data),
                Some(Message::End(_)) => self.end().await,
                // A keep-alive. `None` is a message type of a newer version.
                Some(Message::Announce(_)) | None => Ok(()),
            };
            if let Err(end) = taken {
                return end;
            }
        }
    }

    fn redirect(&mut self, redirect: pb::Redirect) -> SyncEnd {
        let Some(next) = &mut self.redirect else { return self.reject(Reason::Malformed, &"unexpected redirect") };
        self.following.lock().redirected(redirect.relay.as_str().into());
        **next = Some(redirect);
        SyncEnd::Switched
    }

    fn unpack(&mut self, mut packed: pb::PackedDelta) -> Result<pb::Delta, SyncEnd> {
        if let Some(assembly) = self.assembly.take() {
            packed.values = assembly.followed_by(&packed.values);
        }
        let applied = self.applied.borrow().clone();
        let base = applied.as_ref().filter(|applied| applied.id() == head_id_from_proto(packed.base));
        if packed.has_prefix && base.is_none() {
            // An update of an earlier stream was applied after the hello. The next hello has the right version.
            return Err(SyncEnd::Broken);
        }
        // With a prefix, the fault may be in this peer's own state.
        let end = SyncEnd::False { ask_full: packed.has_prefix };
        packing::unpack(packed, base.map(|base| (&base.head, &base.snapshot))).map_err(|why| {
            self.reject(Reason::Malformed, &why);
            end
        })
    }

    async fn delta(&mut self, delta: pb::Delta) -> Result<(), SyncEnd> {
        let received = Instant::now();
        let commit = Commit::from_proto(delta).map_err(|error| self.reject(Reason::Malformed, &error))?;
        let content = Content::Delta { base: commit.base, changes: commit.changes };
        self.offer(commit.head, content, received).await
    }

    fn start(&mut self, start: pb::SnapshotStart) -> Result<(), SyncEnd> {
        let head = SignedHeader::from_proto(start.head.unwrap_or_default());
        let head = head.map_err(|error| self.reject(Reason::Malformed, &error))?;
        // Verify the signature before buffering any chunk.
        verify(&head, self.verifier.as_ref()).map_err(|error| self.reject(Reason::Signature, &error))?;
        let until = Instant::now() + transfer::time_limit(start.bytes);
        let is_newer = self.applied.borrow().as_ref().is_none_or(|applied| head.id() > applied.id());
        self.following.lock().transfer(is_newer, until);
        let assembly = Assembly::start(head, start.bytes);
        self.assembly =
            Some(assembly.ok_or_else(|| self.reject(Reason::Limit, &"the snapshot exceeds the size limit"))?);
        Ok(())
    }

    fn chunk(&mut self, data: &[u8]) -> Result<(), SyncEnd> {
        self.following.lock().part(Instant::now());
        let added = self.assembly.as_mut().is_some_and(|assembly| assembly.add(data));
        if added { Ok(()) } else { Err(self.reject(Reason::Malformed, &"unexpected snapshot chunk")) }
    }

    async fn end(&mut self) -> Result<(), SyncEnd> {
        let received = Instant::now();
        let assembly =
            self.assembly.take().ok_or_else(|| self.reject(Reason::Malformed, &"snapshot end without a start"))?;
        let finished = tokio::task::spawn_blocking(move || assembly.finish()).await;
        let finished = finished.map_err(|_| SyncEnd::Broken)?;
        let (head, snapshot) = finished.map_err(|error| self.reject(Reason::Malformed, &error))?;
        self.offer(head, Content::Full(snapshot), received).await
    }

    /// Offers an update to the replica and acts on the outcome.
    async fn offer(&mut self, head: SignedHeader, content: Content, received: Instant) -> Result<(), SyncEnd> {
        let (reply, outcome) = oneshot::channel();
        let source = Some(self.source.clone());
        let offer = Offer { head, content, origin: self.origin, source, received, reply: Some(reply) };
        self.following.lock().judging();
        let judged = async {
            self.offers.send(offer).await.ok()?;
            outcome.await.ok()
        };
        let Some(outcome) = judged.await else {
            self.following.lock().unjudged();
            return Err(SyncEnd::Broken);
        };
        let after = self.following.lock().judged(&outcome, Instant::now());
        match after {
            SyncStep::Go => Ok(()),
            SyncStep::AskFull => {
                self.requests.send(frames::resend().into()).await;
                Ok(())
            }
            SyncStep::Leave(end) => {
                tracing::warn!(source = %self.source, ?outcome, "{AVOIDED}");
                Err(end)
            }
        }
    }

    /// Counts and logs an update that is rejected before it reaches the replica, and ends the stream.
    fn reject(&self, reason: Reason, why: &dyn std::fmt::Display) -> SyncEnd {
        self.metrics.rejected(reason);
        tracing::warn!(source = %self.source, %why, "{AVOIDED}");
        SyncEnd::False { ask_full: false }
    }
}

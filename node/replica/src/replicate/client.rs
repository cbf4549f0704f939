//! The replication client: keeps one stream open to the chosen source, and passes its updates to the replica.

use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::replica::{AppliedState as HeldState, Follow, SourceDecision, Sources, SyncEnd};
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{InstanceId, NodeName};
use meshgate_proto::replication as pb;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_wire::{AckSeal, LeaderVerifier, Snapshot};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};

use super::acks::AckSource;
use super::inbound::SyncReader;
use super::metrics::Metrics;
use super::outbound::SyncWriter;
use super::replica::Offer;
use super::rpc::channel;
use super::types::{Applied, Dialer, LiveReport, PeerInfo, PeerView};
use super::uplink::{Uplink, UplinkStream};
use super::{frames, types::Origin};

/// How long a source may take to accept the stream.
const OPEN_WAIT: Duration = Duration::from_secs(2);

/// The state machine that chooses a source, shared by the stream's reader and the task that looks for a better source.
/// The lock is never held across an await.
#[derive(Debug, Default)]
pub(super) struct SharedFollowState(Mutex<Follow<NodeName>>);

impl SharedFollowState {
    pub(super) fn lock(&self) -> MutexGuard<'_, Follow<NodeName>> {
        self.0.lock()
    }
}

/// Follows the leader or another peer.
pub struct ClientTask {
    pub(super) node: NodeName,
    pub(super) instance: InstanceId,
    pub(super) dialer: Arc<dyn Dialer>,
    pub(super) verifier: Arc<dyn LeaderVerifier>,
    pub(super) view: watch::Receiver<Arc<PeerView>>,
    pub(super) applied: watch::Receiver<Option<Arc<Applied>>>,
    pub(super) fence: watch::Receiver<u64>,
    pub(super) live: watch::Receiver<LiveReport>,
    pub(super) offers: mpsc::Sender<Offer>,
    pub(super) metrics: Metrics,
    pub(super) handover: Handover,
    /// `None` if this peer neither is a relay nor follows one.
    pub(super) uplink: Option<Arc<Uplink>>,
}

/// The inputs and results of one attempt to follow a source.
#[derive(Default)]
struct Attempt {
    /// Set if the source is a relay.
    redirect: Option<pb::Redirect>,
    /// The stream of the relay that has failed in the previous attempt.
    failed_relay: Option<u64>,
    /// Whether the source has accepted the stream.
    has_opened: bool,
    /// The redirect with which the leader has ended the stream.
    next_redirect: Option<pb::Redirect>,
}

impl ClientTask {
    /// Makes this peer follow the leader directly in a mesh of any size, and never relay.
    #[must_use]
    pub fn without_relays(mut self) -> Self {
        self.uplink = None;
        self
    }

    /// Follows sources until the drain reaches [`Phase::Cut`].
    pub async fn run(self, drain: Drain) {
        loop {
            // The sources depend on the role, so a change of it starts over.
            let active = self.handover.is_active();
            tokio::select! {
                () = self.follow() => {}
                () = self.handover.becomes(!active) => {}
                () = drain.reached(Phase::Cut) => return,
            }
        }
    }

    async fn follow(&self) {
        let following = SharedFollowState::default();
        let mut attempt = Attempt::default();
        loop {
            let Some(source) = self.pick(&following) else {
                self.wait_for_change(&following).await;
                continue;
            };
            following.lock().begin(source.node.clone(), Instant::now());
            attempt.redirect.take_if(|_| !following.lock().is_relayed());
            let end = tokio::select! {
                end = self.session(&source, &following, &mut attempt) => end,
                end = self.better_source(&following) => end,
            };
            // Attempts to reach a dead source repeat until gossip notices, and are logged only at the debug level.
            if attempt.has_opened {
                tracing::info!(node = %source.node, ?end, "replication stream ended");
            }
            following.lock().ended(end, Instant::now(), rand::random());
            let failed_relay = attempt.redirect.filter(|_| end != SyncEnd::Switched).map(|redirect| redirect.stream);
            attempt = Attempt { redirect: attempt.next_redirect, failed_relay, ..Attempt::default() };
        }
    }

    fn pick(&self, following: &SharedFollowState) -> Option<PeerInfo> {
        let view = Arc::clone(&self.view.borrow());
        let sources = self.sources(&view);
        let node = following.lock().pick(&self.held_state(), &sources, Instant::now(), rand::random())?;
        view.peers.iter().find(|peer| peer.node == node).cloned()
    }

    /// The candidate sources: the other nodes or, for a passive process, the active one of its own node.
    fn sources<'a>(&self, view: &'a PeerView) -> Sources<'a, NodeName> {
        let active = self.handover.is_active();
        let others = view.peers.iter().filter(|peer| (peer.node != self.node) == active);
        Sources { leader: view.leader.as_ref(), peers: others.map(|peer| (&peer.node, peer.head)).collect() }
    }

    /// Waits until the choice may differ: the view has changed, or a source's backoff has ended.
    async fn wait_for_change(&self, following: &SharedFollowState) {
        let mut view = self.view.clone();
        view.mark_unchanged();
        // Asked first, because a backoff that ends in between would otherwise be missed by both.
        let retry = following.lock().next_retry(Instant::now());
        if self.pick(following).is_some() {
            return;
        }
        let timer = async {
            match retry {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = view.changed() => if changed.is_err() { std::future::pending::<()>().await },
            () = timer => {}
        }
    }

    /// Returns when another source should be followed.
    async fn better_source(&self, following: &SharedFollowState) -> SyncEnd {
        let mut view = self.view.clone();
        loop {
            let now = Arc::clone(&view.borrow_and_update());
            let sources = self.sources(&now);
            following.lock().set_relaying(self.uplink.as_ref().is_some_and(|uplink| uplink.has_followers()));
            let stay = following.lock().reconsider(&self.held_state(), &sources, Instant::now(), rand::random());
            let again = match stay {
                SourceDecision::Until(again) => again,
                SourceDecision::Leave(end) => return end,
            };
            tokio::select! {
                changed = view.changed() => if changed.is_err() { std::future::pending::<()>().await },
                () = tokio::time::sleep_until(again.into()) => {}
            }
        }
    }

    /// Runs one stream until it ends.
    async fn session(&self, source: &PeerInfo, following: &SharedFollowState, attempt: &mut Attempt) -> SyncEnd {
        let connection = match channel(self.dialer.as_ref(), &source.node, source.address).await {
            Ok(connection) => connection,
            Err(error) => {
                tracing::debug!(node = %source.node, %error, "cannot connect to the replication source");
                return SyncEnd::Broken;
            }
        };
        let is_leader = self.view.borrow().leader.as_ref() == Some(&source.node);
        let uplink = self.uplink.as_ref().filter(|_| is_leader && self.handover.is_active()).map(|it| it.open());
        let declines_until = following.lock().declines_redirects_until().filter(|until| *until > Instant::now());
        let mut seal = attempt.redirect.as_ref().and_then(AckSeal::new);
        let mut hello = self.hello(following);
        hello.offered_stream = uplink.as_ref().map(UplinkStream::id);
        hello.accepts_redirect = uplink.is_some() && declines_until.is_none();
        hello.failed_stream = attempt.failed_relay;
        hello.relay_stream = attempt.redirect.as_ref().map(|redirect| redirect.stream);
        hello.sealed = seal.as_mut().map(|seal| seal.seal(None));
        let (requests, frames) = match tokio::time::timeout(OPEN_WAIT, SyncWriter::open(&connection, hello)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                tracing::debug!(node = %source.node, %error, "the replication source refused the stream");
                return SyncEnd::Broken;
            }
            Err(_) => return SyncEnd::Broken,
        };
        following.lock().opened();
        attempt.has_opened = true;
        tracing::info!(node = %source.node, is_relay = seal.is_some(), "following a replication source");
        let mut inbound = SyncReader {
            source: source.node.clone(),
            origin: if is_leader { Origin::Leader } else { Origin::Peer },
            verifier: Arc::clone(&self.verifier),
            offers: self.offers.clone(),
            metrics: self.metrics.clone(),
            requests: requests.clone(),
            following,
            assembly: None,
            applied: self.applied.clone(),
            redirect: uplink.is_some().then_some(&mut attempt.next_redirect),
        };
        tokio::select! {
            end = inbound.read(frames) => end,
            () = requests.acknowledge(AckSource::new(self.applied.clone(), self.live.clone()), seal) => SyncEnd::Broken,
            () = requests.relay(uplink.as_ref()) => SyncEnd::Broken,
            () = requests.accept_redirect(declines_until.filter(|_| uplink.is_some())) => SyncEnd::Broken,
        }
    }

    fn hello(&self, following: &SharedFollowState) -> pb::FollowRequest {
        let want_full = following.lock().want_full();
        let mut hello =
            pb::FollowRequest::from(frames::hello(&self.node, self.instance, &self.held_state(), want_full));
        hello.zone.extend(self.applied.borrow().as_ref().and_then(|applied| applied.table.zone()));
        hello
    }

    fn held_state(&self) -> HeldState {
        let fence = *self.fence.borrow();
        match self.applied.borrow().as_ref() {
            Some(applied) => HeldState { id: applied.id(), roots: applied.snapshot.roots(), fence },
            None => HeldState { id: SnapshotId::default(), roots: Snapshot::default().roots(), fence },
        }
    }
}

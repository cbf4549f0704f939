//! The replication client: keeps one Sync stream open to the chosen source, and passes its updates to the replica.

use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::replica::{AppliedState as HeldState, Follow, SourceDecision, Sources, SyncEnd};
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{InstanceId, NodeName};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_wire::{LeaderVerifier, Snapshot};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use super::acks::AckSource;
use super::inbound::SyncReader;
use super::metrics::Metrics;
use super::replica::Offer;
use super::rpc::connect;
use super::types::{Applied, Dialer, LiveReport, PeerInfo, PeerView};
use super::{frames, types::Origin};

/// How long a source may take to accept the stream.
const OPEN_WAIT: Duration = Duration::from_secs(2);
/// Capacity of the request queue to the source.
const REQUESTS: usize = 4;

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
}

impl ClientTask {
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
        loop {
            let Some(source) = self.pick(&following) else {
                self.wait_for_change(&following).await;
                continue;
            };
            following.lock().begin(source.node.clone(), Instant::now());
            let mut opened = false;
            let end = tokio::select! {
                end = self.session(&source, &following, &mut opened) => end,
                end = self.better_source(&following) => end,
            };
            // Attempts to reach a dead source repeat until gossip notices, and are logged only at the debug level.
            if opened {
                tracing::info!(node = %source.node, ?end, "replication stream ended");
            }
            following.lock().ended(end, Instant::now(), rand::random());
        }
    }

    fn held(&self) -> SnapshotId {
        self.applied.borrow().as_ref().map_or_else(SnapshotId::default, |applied| applied.id())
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

    /// Runs one Sync stream until it ends. Sets `opened` once the source has accepted it.
    async fn session(&self, source: &PeerInfo, following: &SharedFollowState, opened: &mut bool) -> SyncEnd {
        let broken = SyncEnd::Broken;
        let mut client = match connect(self.dialer.as_ref(), &source.node, source.address).await {
            Ok(client) => client,
            Err(error) => {
                tracing::debug!(node = %source.node, %error, "cannot connect to the replication source");
                return broken;
            }
        };
        let (requests, stream) = mpsc::channel(REQUESTS);
        let want_full = following.lock().want_full();
        let hello = frames::hello(&self.node, self.instance, &self.held_state(), want_full);
        if requests.try_send(hello).is_err() {
            return broken;
        }
        let opening = tokio::time::timeout(OPEN_WAIT, client.sync(ReceiverStream::new(stream))).await;
        let frames = match opening {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(error)) => {
                tracing::debug!(node = %source.node, %error, "the replication source refused the stream");
                return broken;
            }
            Err(_) => return broken,
        };
        following.lock().opened();
        *opened = true;
        tracing::info!(node = %source.node, "following a replication source");
        let is_leader = self.view.borrow().leader.as_ref() == Some(&source.node);
        let mut inbound = SyncReader {
            source: source.node.clone(),
            origin: if is_leader { Origin::Leader } else { Origin::Peer },
            verifier: Arc::clone(&self.verifier),
            offers: self.offers.clone(),
            metrics: self.metrics.clone(),
            requests: requests.clone(),
            following,
            assembly: None,
            held: self.held(),
        };
        tokio::select! {
            end = inbound.read(frames) => end,
            () = self.acknowledge(requests) => SyncEnd::Broken,
        }
    }

    /// Sends acknowledgements until the stream closes.
    async fn acknowledge(&self, requests: mpsc::Sender<meshgate_proto::replication::SyncRequest>) {
        let mut acks = AckSource::new(self.applied.clone(), self.live.clone());
        loop {
            let ack = acks.next().await;
            if requests.send(frames::ack(&ack)).await.is_err() {
                return;
            }
        }
    }

    fn held_state(&self) -> HeldState {
        let fence = *self.fence.borrow();
        match self.applied.borrow().as_ref() {
            Some(applied) => HeldState { id: applied.id(), roots: applied.snapshot.roots(), fence },
            None => HeldState { id: SnapshotId::default(), roots: Snapshot::default().roots(), fence },
        }
    }
}

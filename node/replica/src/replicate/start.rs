//! Wires up replication, and runs the task that owns the state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use meshgate_core::replica::{Outcome, Replica as Rules};
use meshgate_core::table::{HeldResource, Table};
use meshgate_identity::{InstanceId, NodeName};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_wire::{Commit, LeafChange, SignedHeader, Snapshot};
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, watch};

use super::acks::{AckSource, Followers};
use super::apply;
use super::client::ClientTask;
use super::metrics::{Metrics, Reason};
use super::registry::FollowerRegistry;
use super::replica::{Content, KeyCheck, Offer, Replica, StateChannels, check_keys};
use super::server::{MeshService, ServerTask};
use super::store::{CrashMarker, Store};
use super::types::{Applied, LiveReport, Origin, RefusedCommit, ReplicaConfig};

/// Capacity of the queue of commits from this process's reconciler.
const COMMITS: usize = 16;
/// Capacity of the queue of updates from sources. There is one source at a time.
const OFFERS: usize = 2;
/// The time until the next check that fetches missing private keys, after an update and while keys are missing.
const KEYS_RETRY: Duration = Duration::from_secs(1);
/// The interval of the check for missing private keys while nothing changes and none is missing.
const KEYS_IDLE: Duration = Duration::from_secs(5);

/// The handles through which the rest of the process reads the state and the reconciler commits to it.
pub struct Handles {
    /// The routing table, which is replaced atomically.
    pub table: Arc<ArcSwap<Table>>,
    /// The applied state, or `None` before the first snapshot.
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
    /// Takes commits from this process's reconciler while it is the leader. `base` must be the applied version.
    pub commits: mpsc::Sender<Commit>,
    /// The last of those commits that was rejected.
    pub refused: watch::Receiver<Option<RefusedCommit>>,
    /// The highest epoch ever accepted, including before a restart. A new leader must take a higher one.
    pub fence: watch::Receiver<u64>,
    /// The progress of this peer's followers, including itself.
    pub followers: Followers,
    /// The reason why the state cannot be persisted, if any. Serving continues regardless.
    pub persist_failed: watch::Receiver<Option<String>>,
}

/// The tasks for the caller to spawn. Each ends at [`Phase::Cut`].
pub struct Tasks {
    /// Owns the state.
    pub replica: ReplicaTask,
    /// Follows the leader or another peer.
    pub client: ClientTask,
    /// Serves followers.
    pub server: ServerTask,
}

/// The task that owns the replicated state.
pub struct ReplicaTask {
    node: NodeName,
    instance: InstanceId,
    replica: Replica,
    commits: mpsc::Receiver<Commit>,
    offers: mpsc::Receiver<Offer>,
    refused: watch::Sender<Option<RefusedCommit>>,
    registry: Arc<FollowerRegistry>,
    live: watch::Receiver<LiveReport>,
}

/// Starts replication. Loads the state folder and applies it, so that a peer serves at once even if no source is
/// reachable. This blocks: call it on a blocking thread, or before the runtime is busy.
pub fn start(config: ReplicaConfig, registry: &mut Registry) -> (Handles, Tasks) {
    start_shared(config, registry, Handover::default())
}

/// Like [`start`], but writes the state folder only while this process is the node's active one.
pub fn start_shared(config: ReplicaConfig, registry: &mut Registry, handover: Handover) -> (Handles, Tasks) {
    let metrics = Metrics::register(registry);
    let begun = Instant::now();
    let (store, loaded) = Store::open(&config.state_dir, &config.mesh_id, config.verifier.as_ref(), &handover);
    let (marker, quarantine) = CrashMarker::open(&config.marker_dir, &config.state_dir);
    (0..loaded.damaged).for_each(|_| metrics.rejected(Reason::Disk));
    let outlets = StateChannels::new(Table::at(config.place), loaded.fence);
    let followers = FollowerRegistry::new(metrics.followers.clone());
    let (commits, commits_in) = mpsc::channel(COMMITS);
    let (offers, offers_in) = mpsc::channel(OFFERS);
    let refused = watch::Sender::new(None);
    let handles = Handles {
        table: Arc::clone(&outlets.table),
        applied: outlets.applied.subscribe(),
        commits,
        refused: refused.subscribe(),
        fence: outlets.fence.subscribe(),
        followers: followers.followers(),
        persist_failed: store.failed(),
    };
    let mut client = ClientTask {
        node: config.node.clone(),
        instance: config.instance,
        dialer: config.dialer,
        verifier: Arc::clone(&config.verifier),
        view: config.view,
        applied: outlets.applied.subscribe(),
        fence: outlets.fence.subscribe(),
        live: config.live.clone(),
        offers,
        metrics: metrics.clone(),
        handover,
        uplink: None,
    };
    let mut replica = Replica {
        rules: Rules::start(None, loaded.fence, Snapshot::default().roots()),
        mesh_id: config.mesh_id,
        verifier: config.verifier,
        ensurer: config.key_ensurer,
        store,
        marker,
        quarantine: Arc::new(quarantine),
        outlets,
        metrics,
        current: None,
        held: Default::default(),
        last_good: loaded.last_good,
        log: Arc::default(),
        missing_keys: Vec::new(),
    };
    if let Some((head, snapshot)) = loaded.state {
        replica.bootstrap(head, snapshot, begun);
    }
    let service = MeshService::new(&replica, Arc::clone(&followers), config.key_lookup, config.forward);
    client.uplink = Some(Arc::clone(&service.uplink));
    let replica = ReplicaTask {
        node: config.node,
        instance: config.instance,
        replica,
        commits: commits_in,
        offers: offers_in,
        refused,
        registry: followers,
        live: config.live,
    };
    (handles, Tasks { replica, client, server: ServerTask { service } })
}

impl Replica {
    /// Applies the stored state, which is already verified.
    fn bootstrap(&mut self, head: SignedHeader, snapshot: Snapshot, begun: Instant) {
        let changes: Vec<LeafChange> = Snapshot::default().diff(&snapshot);
        let make = |table: &Table, changes: &[LeafChange]| apply::make(table, head.id(), changes, &self.quarantine);
        let Some(mut built) = make(&self.outlets.table.load(), &changes) else { return };
        // An empty table has no previous version of held-back resources, so apply their last known good versions.
        let kept = |held: &HeldResource| Some((held.key.clone(), self.last_good.get(&held.key)?.clone()));
        let kept = built.held.iter().filter_map(kept).map(|(key, value)| LeafChange { key, value: Some(value) });
        let previous: Vec<LeafChange> = kept.collect();
        if let Some(with) = make(&built.table, &previous).filter(|_| !previous.is_empty()) {
            built.table = with.table;
        }
        // The task fetches these later, so that startup does not wait for them.
        self.missing_keys = built.table.needed_keys().collect();
        self.note_held(&changes, built.held.into_iter());
        let stored = Some((head.id(), snapshot.roots()));
        self.rules = Rules::start(stored, self.rules.held().fence, Snapshot::default().roots());
        tracing::info!(head = %head.id(), resources = snapshot.len(), "serving the configuration from disk");
        self.publish(head, snapshot, built.table, Origin::Disk, begun);
        self.announce();
    }
}

impl ReplicaTask {
    /// Runs until the drain reaches [`Phase::Cut`], then flushes pending writes.
    pub async fn run(mut self, drain: Drain) {
        let acknowledging = acknowledge(
            Arc::clone(&self.registry),
            self.node.clone(),
            self.instance,
            AckSource::new(self.replica.outlets.applied.subscribe(), self.live.clone()),
        );
        let following_role = self.replica.store.follow_role();
        let watching_writes = self.replica.store.watch_writes();
        tokio::select! {
            () = self.process_updates(&drain) => {}
            () = acknowledging => {}
            () = following_role => {}
            () = watching_writes => {}
        }
        self.replica.store.close().await;
    }

    /// Processes commits and offers one at a time. An apply in progress finishes before shutdown.
    async fn process_updates(&mut self, drain: &Drain) {
        let mut alarm = self.replica.store.failed();
        alarm.mark_changed();
        let mut keys = self.next_keys(Duration::ZERO);
        let mut is_idle = false;
        loop {
            tokio::select! {
                biased;
                () = drain.reached(Phase::Cut) => return,
                Some(commit) = self.commits.recv() => self.commit(commit).await,
                Some(offer) = self.offers.recv() => self.offer(offer).await,
                look = &mut keys => {
                    self.replica.record_key_check(look);
                    is_idle = self.replica.missing_keys.is_empty();
                    keys = self.next_keys(if is_idle { KEYS_IDLE } else { KEYS_RETRY });
                    continue;
                }
                Ok(()) = alarm.changed() => {
                    let failed = alarm.borrow_and_update().is_some();
                    self.replica.metrics.persist_failed.set(i64::from(failed));
                }
            }
            if std::mem::take(&mut is_idle) {
                keys = self.next_keys(KEYS_RETRY);
            }
        }
    }

    async fn commit(&mut self, commit: Commit) {
        let head = commit.head.id();
        let content = Content::Delta { base: commit.base, changes: commit.changes };
        let offer = Offer {
            head: commit.head,
            content,
            origin: Origin::Own,
            source: None,
            received: Instant::now(),
            reply: None,
        };
        let reason = match self.replica.take(offer).await {
            Outcome::Applied | Outcome::Same => return,
            Outcome::NeedFull => {
                self.replica.metrics.rejected(Reason::Base);
                format!("the commit is based on {}, but {} is applied", commit.base, self.replica.rules.held().id)
            }
            Outcome::Refused(refusal) => refusal.to_string(),
        };
        tracing::warn!(%head, reason, "a commit of this process was not applied");
        self.refused.send_replace(Some(RefusedCommit { head, reason }));
    }

    async fn offer(&mut self, mut offer: Offer) {
        let reply = offer.reply.take();
        let outcome = self.replica.take(offer).await;
        if let Some(reply) = reply {
            // The stream may have ended meanwhile. The update stays applied.
            let _ = reply.send(outcome);
        }
    }

    /// Schedules the next check for missing private keys.
    fn next_keys(&self, delay: Duration) -> BoxFuture<'static, KeyCheck> {
        let (ensurer, table) = (Arc::clone(&self.replica.ensurer), Arc::clone(&self.replica.outlets.table));
        Box::pin(check_keys(ensurer, table, delay))
    }
}

/// Records this peer's own acknowledgements, so that it appears among its followers.
async fn acknowledge(registry: Arc<FollowerRegistry>, node: NodeName, instance: InstanceId, mut acks: AckSource) {
    let follower = registry.open(node, instance, 0);
    loop {
        follower.ack(acks.next().await);
    }
}

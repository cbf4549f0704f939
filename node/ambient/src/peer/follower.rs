//! The task that follows the table and the helper's reports, and sends heartbeats.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{OutboundExclusion, SnapshotId};
use meshgate_core::table::Table;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_runtime::watchdog::LivenessCheck;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::connection::{Accepting, Channels, Helper};
use super::pods::CapturedPods;
use super::roster::Roster;
use super::{desired, starting};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two states.
const STATE_INTERVAL: Duration = Duration::from_millis(20);
/// Deriving a state may visit every namespace, node and exposed Service. The pause after it is at least this many times
/// as long.
const PAUSE_FACTOR: u32 = 10;

/// The task that keeps the helper and [`CapturedPods`] in step with the table.
pub struct Follower {
    channels: Channels,
    roster: Roster,
    exclusions: desired::NodeExclusions,
}

/// The inputs of [`Follower::run`].
pub struct FollowerDeps {
    /// The name of this node.
    pub node: String,
    /// Its addresses.
    pub node_addresses: Vec<IpAddr>,
    /// Signals that the table was replaced.
    pub changed: watch::Receiver<SnapshotId>,
    /// The current table.
    pub table: Arc<ArcSwap<Table>>,
    /// Liveness of the edge's threads.
    pub serving: LivenessCheck,
    /// Only the node's active process sends states and accepts connections.
    pub handover: Handover,
    /// The shutdown phase.
    pub drain: Drain,
}

impl Follower {
    pub(super) fn new(pods: CapturedPods, channels: Channels) -> Follower {
        Follower {
            roster: Roster::new(pods, channels.opener.clone()),
            channels,
            exclusions: desired::NodeExclusions::default(),
        }
    }

    /// Leaves these destinations out of capture, and DNS to these servers unless they lead to enrolled pods.
    #[must_use]
    pub fn excluding(self, configured: Vec<OutboundExclusion>, name_servers: Vec<IpAddr>) -> Follower {
        Follower { exclusions: desired::NodeExclusions { configured, name_servers }, ..self }
    }

    /// Keeps the lookups of the pods with an EgressPolicy in a folder, for the node's next process.
    #[must_use]
    pub fn keeping_lookups_in(mut self, folder: PathBuf) -> Follower {
        self.roster.lookups.folder = Some(folder);
        self
    }

    /// Runs until the end of the drain.
    pub async fn run(mut self, mut deps: FollowerDeps) {
        self.roster.lookups.table = Arc::clone(&deps.table);
        let mut beat = interval(HEARTBEAT_INTERVAL);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut active, mut draining, mut edge_alive) = (false, false, false);
        let (mut outdated, mut next_state) = (true, Instant::now());
        let mut of_table = None;
        let mut report = Arc::default();
        loop {
            let state = self.channels.state.borrow().clone();
            let has_starting = state.as_ref().is_some_and(|state| state.pods.values().any(|pod| pod.provisional));
            let mut beat_due = false;
            tokio::select! {
                () = deps.drain.reached(Phase::Cut) => return,
                () = deps.drain.reached(Phase::Draining), if !draining => (draining, beat_due) = (true, true),
                () = deps.handover.becomes(!active) => (active, outdated, beat_due) = (!active, true, true),
                _ = beat.tick() => (edge_alive, beat_due) = (deps.serving.ran(), true),
                Ok(()) = deps.changed.changed(), if !outdated || has_starting => outdated = true,
                () = sleep_until(next_state), if outdated => {}
                Ok(()) = self.channels.helper.changed() => {}
            }
            // A new pod does not wait for the pause.
            let is_urgent = || state.as_deref().is_some_and(|state| starting::has_arrived(state, &deps.table.load()));
            if !active {
                (of_table, outdated) = (None, false);
            } else if outdated && (next_state <= Instant::now() || is_urgent()) {
                let (started, table) = (Instant::now(), deps.table.load_full());
                // The table is empty until a snapshot has arrived.
                let known = table.head() != SnapshotId::default();
                of_table = known.then(|| {
                    let local = desired::local_state(&table, &deps.node, &deps.node_addresses, &self.exclusions);
                    desired::Desired::new(table, local, of_table.take())
                });
                (outdated, next_state) = (false, Instant::now() + STATE_INTERVAL.max(started.elapsed() * PAUSE_FACTOR));
            }
            let helper = self.channels.helper.borrow_and_update().clone();
            if let Helper::Reported(now) = &helper {
                report = Arc::clone(now);
            }
            let state = of_table.as_ref().map(|it| starting::with_starting_pods(Arc::clone(&it.state), &report));
            let changed = *self.channels.state.borrow() != state;
            if beat_due || changed {
                self.channels.accepting.send_replace(match state {
                    Some(_) if draining => Accepting::NeverAgain,
                    Some(_) if edge_alive => Accepting::Yes,
                    _ => Accepting::No,
                });
            }
            if changed {
                self.channels.state.send_replace(state.clone());
            }
            self.roster.update(state.as_ref(), &helper).await;
        }
    }
}

//! The task that follows the table and the helper's reports, and sends heartbeats.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::Table;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_runtime::watchdog::LivenessCheck;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::connection::{Accepting, Channels};
use super::desired;
use super::pods::CapturedPods;
use super::roster::Roster;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two states.
const STATE_INTERVAL: Duration = Duration::from_millis(20);
/// Deriving a state visits every pod of the cluster. The pause after it is at least this many times as long.
const PAUSE_FACTOR: u32 = 10;

/// The task that keeps the helper and [`CapturedPods`] in step with the table.
pub struct Follower {
    channels: Channels,
    roster: Roster,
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
        Follower { roster: Roster::new(pods, channels.opener.clone()), channels }
    }

    /// Runs until the end of the drain.
    pub async fn run(mut self, mut deps: FollowerDeps) {
        let mut beat = interval(HEARTBEAT_INTERVAL);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut active, mut draining, mut edge_alive) = (false, false, false);
        let (mut outdated, mut next_state) = (true, Instant::now());
        loop {
            let mut beat_due = false;
            tokio::select! {
                () = deps.drain.reached(Phase::Cut) => return,
                () = deps.drain.reached(Phase::Draining), if !draining => (draining, beat_due) = (true, true),
                () = deps.handover.becomes(!active) => (active, outdated, beat_due) = (!active, true, true),
                _ = beat.tick() => (edge_alive, beat_due) = (deps.serving.ran(), true),
                Ok(()) = deps.changed.changed(), if !outdated => outdated = true,
                () = sleep_until(next_state), if outdated => {}
                Ok(()) = self.channels.helper.changed() => {}
            }
            let mut state = self.channels.state.borrow().clone();
            if !active {
                (state, outdated) = (None, false);
            } else if outdated && next_state <= Instant::now() {
                let (started, table) = (Instant::now(), deps.table.load_full());
                // The table is empty until a snapshot has arrived.
                let known = table.head() != SnapshotId::default();
                state = known.then(|| Arc::new(desired::state(&table, &deps.node, &deps.node_addresses)));
                (outdated, next_state) = (false, Instant::now() + STATE_INTERVAL.max(started.elapsed() * PAUSE_FACTOR));
            }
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
            let helper = self.channels.helper.borrow_and_update().clone();
            self.roster.update(state.as_deref(), &helper).await;
        }
    }
}

//! Decides when the main shard ticks, and for which peers.
//!
//! A peer without connections costs a tick nothing, and a shard without such work almost stops. A starved shard keeps
//! its CPU time for the peers in use, because probes and handshakes with the others would starve it further.

use std::sync::Arc;
use std::time::Duration;

use meshgate_runtime::timer;
use tokio::time::Interval;

use crate::liveness::{LATE, MAX_ACCEPT_TICKS, TICK};
use crate::pool::peers::{Peer, Peers};

/// Ticks between two updates of gauges.
const GAUGE_TICKS: u32 = 4;
/// The time between ticks while no peer is watched or in use.
const IDLE_TICK: Duration = Duration::from_secs(10);
/// The shard is starved while its late ticks outnumber the punctual ones by this many.
const STARVED_AT: u32 = 3;
/// The count goes no higher, so that the shard recovers soon.
const MAX_LATE_TICKS: u32 = 12;
/// A starved shard gives one of this many ticks to the peers that are not in use.
const STARVED_TICKS: u32 = 8;

pub(crate) struct Schedule {
    interval: Interval,
    /// The peers that need ticks. `None` if all must be looked at.
    peers: Option<Vec<Arc<Peer>>>,
    ticks: u32,
    /// Consecutive ticks after which no peer needed another.
    idle_ticks: u32,
    /// It rises with each late tick, and falls with each punctual one.
    late_ticks: u32,
}

impl Schedule {
    pub(crate) fn new() -> Self {
        Schedule { interval: timer::every(TICK), peers: None, ticks: 0, idle_ticks: 0, late_ticks: 0 }
    }

    /// Makes the next tick come soon, and look at all peers.
    pub(crate) fn include_all(&mut self) {
        self.peers = None;
        self.set_period(TICK);
    }

    /// Like [`Schedule::include_all`], for a stream that will count ticks.
    pub(crate) fn wake(&mut self) {
        self.idle_ticks = 0;
        self.include_all();
    }

    /// Waits for the next tick. It is cancel safe.
    pub(crate) async fn tick(&mut self) {
        let is_late = self.interval.tick().await.elapsed() >= LATE;
        self.ticks = self.ticks.wrapping_add(1);
        self.late_ticks =
            if is_late { MAX_LATE_TICKS.min(self.late_ticks + 1) } else { self.late_ticks.saturating_sub(1) };
    }

    /// Whether the peer gets no check and no dial for now.
    pub(crate) fn skips(&self, peer: &Peer) -> bool {
        self.late_ticks >= STARVED_AT && !self.ticks.is_multiple_of(STARVED_TICKS) && !peer.is_in_use()
    }

    pub(crate) fn due_peers(&mut self, all: &Peers) -> Vec<Arc<Peer>> {
        self.peers.get_or_insert_with(|| all.all());
        self.peers.iter().flatten().filter(|peer| !self.skips(peer)).cloned().collect()
    }

    pub(crate) fn updates_gauges(&self) -> bool {
        self.ticks.is_multiple_of(GAUGE_TICKS)
    }

    pub(crate) fn end_tick(&mut self) {
        let peers = self.peers.get_or_insert_default();
        peers.retain(|peer| peer.needs_ticks());
        self.idle_ticks = if peers.is_empty() { self.idle_ticks.saturating_add(1) } else { 0 };
        // A stream to a peer that has left the directory still counts ticks until it gives up.
        if self.idle_ticks > MAX_ACCEPT_TICKS {
            self.peers = None;
            self.set_period(IDLE_TICK);
        } else {
            self.set_period(TICK);
        }
    }

    fn set_period(&mut self, period: Duration) {
        if self.interval.period() != period {
            self.interval = timer::every(period);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TunnelMetrics;
    use crate::pool::class::Class;

    fn peers(count: usize) -> Peers {
        let entry = |node| (format!("n{node}").as_str().into(), ([127, 0, 0, 1], 1).into());
        let peers = Peers::new();
        peers.replace(&"me".into(), &(0..count).map(entry).collect(), &TunnelMetrics::default());
        peers
    }

    /// Runs a tick, and returns the number of its peers.
    async fn tick(schedule: &mut Schedule, peers: &Peers) -> usize {
        schedule.tick().await;
        let due = schedule.due_peers(peers).len();
        schedule.end_tick();
        due
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_mesh_ticks_only_for_the_peers_in_use() {
        let (mut schedule, peers) = (Schedule::new(), peers(5000));
        assert_eq!(tick(&mut schedule, &peers).await, 5000);
        for _ in 0..MAX_ACCEPT_TICKS {
            assert_eq!(tick(&mut schedule, &peers).await, 0);
        }
        assert_eq!(schedule.interval.period(), IDLE_TICK);
        drop(peers.all()[0].slot(Class::Http));
        schedule.wake();
        assert_eq!([tick(&mut schedule, &peers).await, tick(&mut schedule, &peers).await], [5000, 1]);
        assert_eq!(schedule.interval.period(), TICK);
    }

    #[tokio::test(start_paused = true)]
    async fn a_starved_shard_seldom_ticks_for_unused_peers() {
        let (mut schedule, peers) = (Schedule::new(), peers(5));
        drop(peers.all()[0].slot(Class::Http));
        let mut due = Vec::new();
        for _ in 0..STARVED_TICKS {
            tokio::time::advance(4 * TICK).await;
            due.push(tick(&mut schedule, &peers).await);
        }
        assert_eq!(due, [5, 5, 1, 1, 1, 1, 1, 5]);
        for _ in 0..MAX_LATE_TICKS {
            tick(&mut schedule, &peers).await;
        }
        assert_eq!(tick(&mut schedule, &peers).await, 5);
    }
}

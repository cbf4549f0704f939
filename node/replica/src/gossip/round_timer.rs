//! Times gossip's rounds. A calm peer sleeps through some of them, and a late round shows that the peer is starved.

use std::time::Duration;

use tokio::time::Instant;

/// A round that is this late shows that the peer lacks CPU time, or was stopped.
const LATE: Duration = Duration::from_millis(400);

/// Its rounds stay aligned with chitchat's own, so that both wake the process only once.
pub(super) struct RoundTimer {
    interval: Duration,
    /// When the last round was due.
    last: Instant,
    /// The most rounds that were to be slept through since then.
    planned: u32,
}

impl RoundTimer {
    pub(super) fn new(interval: Duration, start: Instant) -> Self {
        RoundTimer { interval, last: start, planned: 1 }
    }

    /// The time at which this many rounds will have passed since the last.
    pub(super) fn plan(&mut self, rounds: u32) -> Instant {
        self.planned = self.planned.max(rounds);
        self.last + self.interval * rounds
    }

    pub(super) fn is_late(&self, now: Instant) -> bool {
        now >= self.last + self.interval * self.planned + LATE
    }

    /// Begins a round. Returns how many have passed since the last, without those that the peer has missed.
    pub(super) fn advance(&mut self, now: Instant) -> u32 {
        let passed = (now - self.last).as_nanos() / self.interval.as_nanos().max(1);
        let passed = u32::try_from(passed).unwrap_or(u32::MAX);
        self.last += self.interval * passed;
        passed.clamp(1, std::mem::replace(&mut self.planned, 1))
    }
}

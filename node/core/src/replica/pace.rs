//! The pace of commits. Every peer receives, applies and acknowledges each commit, so a large mesh gets fewer and larger ones.

use std::time::{Duration, Instant};

/// The interval for each peer. A mesh then applies at most 10,000 commits a second in all.
const INTERVAL_EACH: Duration = Duration::from_micros(100);
const MAX_INTERVAL: Duration = Duration::from_millis(500);
/// After a quiet time, this many commits may follow each other without a pause.
const BURST: u32 = 4;
/// How long a mesh must have been smaller before the pace quickens. An overloaded mesh loses followers and members, and
/// more commits would keep them from coming back.
const SHRINK_DELAY: Duration = Duration::from_secs(120);

/// The average time between two commits, at the least, in a mesh of this many peers.
pub fn commit_interval(peers: usize) -> Duration {
    INTERVAL_EACH.saturating_mul(u32::try_from(peers).unwrap_or(u32::MAX)).min(MAX_INTERVAL)
}

/// Allows events at a mean interval, and a burst of them after a quiet time.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenBucket {
    /// The time at which the bucket is full again.
    full_at: Option<Instant>,
}

impl TokenBucket {
    /// Records an event.
    pub fn take(&mut self, interval: Duration, now: Instant) {
        self.full_at = Some(self.full_at.map_or(now, |at| at.max(now)) + interval);
    }

    /// How long the next event must wait, if `burst` of them may follow each other.
    pub fn pause(&self, interval: Duration, burst: u32, now: Instant) -> Duration {
        let until_full = self.full_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        until_full.saturating_sub(interval * burst.saturating_sub(1))
    }
}

/// Limits the rate of a leader's commits.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommitPace {
    bucket: TokenBucket,
    interval: Duration,
    /// When the mesh was last large enough for `interval`.
    confirmed_at: Option<Instant>,
}

impl CommitPace {
    /// Records a commit to a mesh of this many peers.
    pub fn record(&mut self, peers: usize, now: Instant) {
        let interval = commit_interval(peers);
        if interval >= self.interval || self.confirmed_at.is_none_or(|at| now >= at + SHRINK_DELAY) {
            (self.interval, self.confirmed_at) = (interval, Some(now));
        }
        self.bucket.take(self.interval, now);
    }

    /// The average time between two commits, at the least, as of the last commit.
    pub fn interval(&self) -> Duration {
        self.interval
    }

    /// How long the next commit must wait.
    pub fn pause(&self, now: Instant) -> Duration {
        self.bucket.pause(self.interval, BURST, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pauses of a leader that always has something to commit.
    fn pauses(pace: &mut CommitPace, peers: usize, now: &mut Instant) -> [u128; 6] {
        [(); 6].map(|()| {
            let pause = pace.pause(*now);
            *now += pause;
            pace.record(peers, *now);
            pause.as_millis()
        })
    }

    #[test]
    fn only_a_busy_large_mesh_waits() {
        for (peers, interval) in [(3, 0), (1000, 100), (5000, 500), (8000, 500)] {
            let (mut pace, mut now) = (CommitPace::default(), Instant::now());
            for _ in 0..2 {
                assert_eq!(pauses(&mut pace, peers, &mut now), [0, 0, 0, 0, interval, interval], "{peers} peers");
                now += MAX_INTERVAL * BURST;
            }
        }
    }

    #[test]
    fn a_mesh_that_loses_peers_keeps_its_pace_for_a_while() {
        let (mut pace, mut now) = (CommitPace::default(), Instant::now());
        pauses(&mut pace, 5000, &mut now);
        assert_eq!(pauses(&mut pace, 1000, &mut now), [500; 6]);
        assert_eq!(pace.interval(), MAX_INTERVAL);
        now += SHRINK_DELAY;
        assert_eq!(pauses(&mut pace, 1000, &mut now), [0, 0, 0, 0, 100, 100]);
    }
}

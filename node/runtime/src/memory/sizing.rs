//! Decides from samples of memory when [buffers](super::buffers) become small, and when they become large again.

use std::time::{Duration, Instant};

use super::state::Sample;

/// Buffers become small at this share of the limit. The rest then holds 5,000 slow readers for each GiB.
const SMALL_PERCENT: u64 = 20;

/// If something other than slow readers takes that much, they become small once the use has grown by this share.
const GROWTH_PERCENT: u64 = 6;

/// Many readers are slow if one socket or stream waits for each so many bytes of the limit.
const BYTES_FOR_A_WAITING_READER: u64 = 4 * 1024 * 1024;

/// Buffers become large this long after small ones were last needed.
const LARGE_AFTER: Duration = Duration::from_secs(10);

/// A burst is one more open stream for each so many bytes of the limit. Their windows are an eighth of it.
const BYTES_FOR_A_BURST_STREAM: u64 = 2 * 1024 * 1024;

/// A burst is measured from the fewest open streams in one to two such periods. Older streams show in the samples.
const BURST_PERIOD: Duration = Duration::from_secs(1);

/// The size of buffers.
#[derive(Debug)]
pub(super) enum Sizing {
    /// `baseline` is the least memory that was used since buffers were small.
    Large {
        baseline: u64,
    },
    Small {
        until: Instant,
    },
}

impl Sizing {
    /// The size after a burst of streams.
    pub(super) fn after_burst(now: Instant) -> Self {
        Sizing::Small { until: now + 2 * BURST_PERIOD }
    }

    pub(super) fn is_small(&self) -> bool {
        matches!(self, Sizing::Small { .. })
    }

    /// The use at which large buffers become small.
    pub(super) fn threshold(&self, sample: Sample) -> Option<u64> {
        let Sizing::Large { baseline } = self else { return None };
        Some(sample.share(SMALL_PERCENT).max(baseline + sample.share(GROWTH_PERCENT)))
    }

    /// `waiting` is the number of sockets and streams that wait for a reader, which matters only while buffers are small.
    pub(super) fn observe(&mut self, sample: Sample, waiting: usize, now: Instant) {
        let is_needed = match self.threshold(sample) {
            Some(threshold) => sample.used >= threshold,
            None => {
                sample.used >= sample.share(SMALL_PERCENT)
                    && waiting as u64 >= sample.limit / BYTES_FOR_A_WAITING_READER
            }
        };
        *self = match *self {
            _ if is_needed || sample.is_high() => Sizing::Small { until: now + LARGE_AFTER },
            Sizing::Large { baseline } => Sizing::Large { baseline: baseline.min(sample.used) },
            Sizing::Small { until } if now < until => Sizing::Small { until },
            Sizing::Small { .. } => Sizing::Large { baseline: sample.used },
        };
    }
}

/// Tells a burst of tunnel streams from those that have been open for a while, whose buffers the samples show.
#[derive(Debug)]
pub(super) struct Burst {
    period_began: Instant,
    fewest: usize,
    fewest_before: usize,
}

impl Burst {
    pub(super) fn new(now: Instant) -> Self {
        Burst { period_began: now, fewest: 0, fewest_before: 0 }
    }

    /// Returns how many open streams are no burst.
    pub(super) fn observe(&mut self, open: usize, memory_limit: u64, now: Instant) -> usize {
        if now - self.period_began >= BURST_PERIOD {
            *self = Burst { period_began: now, fewest: open, fewest_before: self.fewest };
        }
        self.fewest = self.fewest.min(open);
        self.fewest.min(self.fewest_before) + (memory_limit / BYTES_FOR_A_BURST_STREAM) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether buffers are small after each sample of (second, percent of the limit, waiting sockets).
    fn are_small(samples: &[(u64, u64, usize)]) -> Vec<bool> {
        let mut sizing = Sizing::Large { baseline: 0 };
        let start = Instant::now();
        let observe = |&(second, used, waiting): &(u64, u64, usize)| {
            sizing.observe(
                Sample { used: used * (10 << 20), limit: 1000 << 20 },
                waiting,
                start + Duration::from_secs(second),
            );
            sizing.is_small()
        };
        samples.iter().map(observe).collect()
    }

    #[test]
    fn buffers_are_small_while_slow_readers_take_much_memory() {
        let seen = are_small(&[(0, 19, 0), (1, 20, 0), (60, 50, 900), (65, 10, 300), (70, 10, 300)]);
        assert_eq!(seen, [false, true, true, true, false]);
    }

    #[test]
    fn a_peer_that_is_merely_large_gets_large_buffers_until_it_grows() {
        let seen = are_small(&[(0, 50, 0), (10, 50, 100), (11, 55, 0), (12, 40, 0), (13, 46, 0)]);
        assert_eq!(seen, [true, false, false, false, true]);
    }

    #[test]
    fn buffers_stay_small_near_the_limit() {
        assert_eq!(are_small(&[(0, 75, 0), (60, 75, 0)]), [true, true]);
    }

    #[test]
    fn streams_that_stay_open_are_no_burst() {
        let start = Instant::now();
        let mut burst = Burst::new(start);
        let mut limit = |second, open| burst.observe(open, 1 << 30, start + Duration::from_secs(second));
        assert_eq!([limit(0, 3_000), limit(1, 3_000), limit(2, 3_000), limit(2, 100)], [512, 512, 3_512, 612]);
    }
}

//! Keeps slow readers within the memory limit: with small buffers first, and then by closing stalled connections.

use std::time::{Duration, Instant};

use super::sizing::{Burst, Sizing};
use super::state::Sample;
use super::{METRICS, buffers, survey};

/// The time between two surveys of the sockets while buffers are small.
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);

/// The same while they are large. It finds sockets that another process of the node has made small.
const RARE_SURVEY_INTERVAL: Duration = Duration::from_secs(30);

/// The time between two rounds of closing, in which the closed connections free the rest of their memory.
const CLOSE_INTERVAL: Duration = Duration::from_millis(500);

/// Acts on each sample of memory.
pub(super) struct SlowReaders {
    sizing: Sizing,
    burst: Burst,
    /// The sockets that waited for a reader at the last survey.
    waiting: usize,
    next_survey: Instant,
    next_closing: Instant,
}

impl SlowReaders {
    pub(super) fn new(now: Instant) -> Self {
        let sizing = Sizing::Large { baseline: 0 };
        SlowReaders { sizing, burst: Burst::new(now), waiting: 0, next_survey: now, next_closing: now }
    }

    /// The use of memory that must be noticed soon, if it is not that of shedding.
    pub(super) fn threshold(&self, sample: Sample) -> Option<u64> {
        self.sizing.threshold(sample)
    }

    pub(super) fn observe(&mut self, sample: Sample, now: Instant) {
        buffers::set_stream_limit(self.burst.observe(buffers::open_streams(), sample.limit, now));
        let was_small = self.sizing.is_small();
        if buffers::are_small() && !was_small {
            // A burst of streams has done that.
            self.sizing = Sizing::after_burst(now);
        }
        self.sizing.observe(sample, self.waiting + buffers::waiting_streams(), now);
        if self.sizing.is_small() != was_small {
            self.publish(sample);
            self.next_survey = now;
        }
        if now >= self.next_survey {
            self.survey(now);
        }
        if let Some(excess) = sample.excess().filter(|_| now >= self.next_closing) {
            self.next_closing = now + CLOSE_INTERVAL;
            close_stalled(excess, sample);
        }
    }

    fn survey(&mut self, now: Instant) {
        if self.sizing.is_small() {
            self.waiting = survey::all().inspect(survey::Socket::shrink).filter(survey::Socket::is_waiting).count();
            self.next_survey = now + SURVEY_INTERVAL;
        } else {
            survey::all().for_each(|socket| socket.enlarge());
            self.next_survey = now + RARE_SURVEY_INTERVAL;
        }
    }

    fn publish(&self, sample: Sample) {
        let is_small = self.sizing.is_small();
        buffers::set_small(is_small);
        METRICS.small_buffers.set(is_small.into());
        let used_mib = sample.used >> 20;
        if is_small {
            tracing::info!(used_mib, "connections get small buffers, to leave memory for slow readers");
        } else {
            tracing::info!(used_mib, "connections get large buffers again");
        }
    }
}

fn close_stalled(excess: u64, sample: Sample) {
    // A connection holds about three times as much outside the socket that is found.
    let connections = survey::close_stalled(excess / 4);
    METRICS.stalled_closed.inc_by(connections);
    if connections > 0 {
        let used_mib = sample.used >> 20;
        crate::warn_throttled!(connections, used_mib, "memory is short; reset connections whose reader has stalled");
    }
}

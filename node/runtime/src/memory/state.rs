//! Decides from samples of memory when shedding begins and ends, and when to take the next sample.

use std::time::{Duration, Instant};

/// Shedding begins at this share of the limit. The rest is for the work that is already running.
const SHED_PERCENT: u64 = 85;

/// Stalled connections are closed from this share of the limit on, until the use is at the next one.
const CLOSE_PERCENT: u64 = 80;

/// Shedding ends at once below this share of the limit.
const RESUME_PERCENT: u64 = 75;

/// Shedding also ends after this long between the two shares, because a peer may never get below the lower one.
const RESUME_AFTER: Duration = Duration::from_secs(5);

/// The time between two log lines while shedding lasts.
const REMINDER: Duration = Duration::from_secs(30);

/// The fastest growth that the samples keep up with: 2 GiB a second.
const BYTES_A_MILLISECOND: u64 = 2 << 20;
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// One measurement, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) used: u64,
    pub(super) limit: u64,
}

impl Sample {
    /// Whether so much is used that shedding would not end at once.
    pub(super) fn is_high(self) -> bool {
        self.used >= self.share(RESUME_PERCENT)
    }

    /// The bytes that closing stalled connections should free, if any.
    pub(super) fn excess(self) -> Option<u64> {
        (self.used >= self.share(CLOSE_PERCENT)).then(|| self.used - self.share(RESUME_PERCENT))
    }

    /// The time until the next sample: what a burst needs to reach a threshold. That of shedding is the default.
    pub(super) fn pause(self, threshold: Option<u64>) -> Duration {
        let room = threshold.unwrap_or(u64::MAX).min(self.share(SHED_PERCENT)).saturating_sub(self.used);
        Duration::from_millis(room / BYTES_A_MILLISECOND).clamp(MIN_PAUSE, MAX_PAUSE)
    }

    pub(super) fn share(self, percent: u64) -> u64 {
        self.limit / 100 * percent
    }
}

/// What is to be logged. The times count from the beginning of shedding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Began,
    Lasts(Duration),
    Ended(Duration),
}

/// Whether work is being shed.
#[derive(Debug, Default)]
pub(super) struct State(Option<Shedding>);

#[derive(Debug)]
struct Shedding {
    began: Instant,
    last_over: Instant,
    last_logged: Instant,
}

impl State {
    pub(super) fn is_shedding(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn observe(&mut self, sample: Sample, now: Instant) -> Option<Event> {
        let over = sample.used >= sample.share(SHED_PERCENT);
        let Some(shedding) = &mut self.0 else {
            self.0 = over.then_some(Shedding { began: now, last_over: now, last_logged: now });
            return over.then_some(Event::Began);
        };
        if over {
            shedding.last_over = now;
        }
        let lasted = now.duration_since(shedding.began);
        if !sample.is_high() || now.duration_since(shedding.last_over) >= RESUME_AFTER {
            self.0 = None;
            return Some(Event::Ended(lasted));
        }
        if now.duration_since(shedding.last_logged) < REMINDER {
            return None;
        }
        shedding.last_logged = now;
        Some(Event::Lasts(lasted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The events for samples of (second, percent of the limit).
    fn events(samples: &[(u64, u64)]) -> Vec<Option<Event>> {
        let (mut state, start) = (State::default(), Instant::now());
        let observe = |&(second, used): &(u64, u64)| {
            state.observe(Sample { used, limit: 100 }, start + Duration::from_secs(second))
        };
        samples.iter().map(observe).collect()
    }

    #[test]
    fn shedding_ends_well_below_where_it_began() {
        let ended = Some(Event::Ended(Duration::from_secs(3)));
        let seen = events(&[(0, 84), (1, 85), (2, 84), (3, 86), (4, 74), (5, 84)]);
        assert_eq!(seen, [None, Some(Event::Began), None, None, ended, None]);
    }

    #[test]
    fn a_peer_that_stays_just_below_the_threshold_serves_again() {
        let ended = Some(Event::Ended(Duration::from_secs(8)));
        assert_eq!(events(&[(0, 90), (3, 90), (7, 80), (8, 80)]), [Some(Event::Began), None, None, ended]);
    }

    #[test]
    fn shedding_that_lasts_is_logged_again() {
        let lasts = |seconds| Some(Event::Lasts(Duration::from_secs(seconds)));
        let seen = events(&[(0, 90), (29, 90), (30, 90), (31, 90), (60, 90)]);
        assert_eq!(seen, [Some(Event::Began), None, lasts(30), None, lasts(60)]);
    }

    #[test]
    fn samples_are_closer_together_near_the_limit() {
        let pause = |used: u64, limit: u64| Sample { used: used << 20, limit: limit << 20 }.pause(None).as_millis();
        assert_eq!([pause(50, 8_000), pause(50, 1_000), pause(840, 1_000), pause(990, 1_000)], [1_000, 400, 20, 20]);
    }
}

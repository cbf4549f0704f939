//! This peer's view of an endpoint: load, latency and recent failures.
//!
//! Outlier ejection: an endpoint that fails several times in a row is skipped for a time that grows with each ejection.
//! A single probe request then decides whether it has recovered.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

/// Time in which an observation's weight falls to 1/e, in nanoseconds: 10 s.
pub const TAU: u64 = 10_000_000_000;

/// Consecutive failures that eject an endpoint.
pub const FAILURES: u32 = 5;

/// The duration of the first ejection, in nanoseconds; the n-th lasts n times as long.
pub const EJECTION: u64 = 10_000_000_000;

/// The maximum duration of an ejection, in nanoseconds.
pub const EJECTION_MAX: u64 = 300_000_000_000;

/// The time after which an unfinished probe may be replaced by another, in nanoseconds.
const PROBE_TIMEOUT: u64 = 10_000_000_000;

/// Each period of this length without an ejection lowers the ejection count by one, in nanoseconds.
const EJECTION_DECAY: u64 = 30_000_000_000;

/// The latency below which endpoints count as equally fast, in nanoseconds: 1 µs. Without it, requests in flight would
/// drop out of the comparison once an average decays to zero.
const FLOOR: f64 = 1_000.0;

/// A flag in the low bit of `ejected`: a probe is in flight.
const PROBING: u64 = 1;

/// Live state of an endpoint as seen from this peer. Outlives tables. All times are nanoseconds on
/// the caller's monotonic clock.
#[derive(Debug, Default)]
pub struct EndpointState {
    /// Requests whose response is not yet complete.
    pub in_flight: AtomicU32,
    /// Requests ever sent; wraps.
    begun: AtomicU32,
    /// Failures since the last success; never 0 while ejected.
    failures: AtomicU32,
    /// Peak-EWMA of the time to the response head in nanoseconds (bits of an f64); 0 before the first response.
    pub ewma: AtomicU64,
    /// When `ewma` was last updated.
    pub updated: AtomicU64,
    /// The end of the ejection, with the [`PROBING`] flag; 0 if the endpoint is not ejected.
    ejected: AtomicU64,
    /// The time of the last ejection or recovery.
    since: AtomicU64,
    /// The number of recent ejections, which scales the next one's duration.
    ejections: AtomicU32,
    /// The number of its last turn in round robin.
    pub(super) turn: AtomicU64,
}

/// Whether an endpoint may be picked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Availability {
    /// It is healthy and has capacity.
    Good,
    /// Its ejection has expired: it may get one probe, if [`EndpointState::claim`] succeeds.
    HalfOpen,
    /// It is ejected.
    Ejected,
    /// It is at its concurrency limit.
    Full,
}

impl EndpointState {
    /// Records a response that took `latency` nanoseconds.
    ///
    /// Threads may record concurrently. Every response is counted, but its age may be off by the time between the
    /// calls.
    pub fn observe(&self, now: u64, latency: u64) {
        // A latency above 2^53 ns (104 days) may lose its last digits.
        let latency = latency as f64;
        let weight = decay(now.saturating_sub(self.updated.fetch_max(now, Relaxed)));
        let next = |bits| {
            let average = f64::from_bits(bits);
            let new = if latency > average { latency } else { average * weight + latency * (1.0 - weight) };
            Some(new.to_bits())
        };
        // The closure always returns `Some`, so there is nothing to handle.
        let _ = self.ewma.fetch_update(Relaxed, Relaxed, next);
    }

    /// The average decayed to `now`, in nanoseconds; `None` before the first response.
    pub fn latency(&self, now: u64) -> Option<f64> {
        let average = f64::from_bits(self.ewma.load(Relaxed));
        if average <= 0.0 {
            return None;
        }
        Some((average * decay(now.saturating_sub(self.updated.load(Relaxed)))).max(FLOOR))
    }

    /// Records the start of a request.
    pub fn begins(&self) {
        self.in_flight.fetch_add(1, Relaxed);
        self.begun.fetch_add(1, Relaxed);
    }

    /// Records that a request completed or was abandoned.
    pub fn ends(&self) {
        self.in_flight.fetch_sub(1, Relaxed);
    }

    /// Requests ever sent; wraps.
    pub(super) fn begun(&self) -> u32 {
        self.begun.load(Relaxed)
    }

    /// Whether this peer has sent it a request.
    pub fn is_used(&self) -> bool {
        self.begun() != 0 || self.failures() != 0
    }

    /// Failures since the last success.
    pub fn failures(&self) -> u32 {
        self.failures.load(Relaxed)
    }

    /// Records a successful response to a request sent at `sent`.
    pub fn succeeded(&self, now: u64, sent: u64) {
        if self.failures.load(Relaxed) != 0 {
            self.record_recovery(now, sent);
        }
    }

    /// Whether the endpoint is ejected, or was and has not succeeded since.
    pub fn is_ejected(&self) -> bool {
        self.ejected.load(Relaxed) != 0
    }

    fn record_recovery(&self, now: u64, sent: u64) {
        if self.is_ejected() {
            // A request sent before the ejection does not show recovery.
            if sent < self.since.load(Relaxed) {
                return;
            }
            self.since.store(now, Relaxed);
            self.ejected.store(0, Relaxed);
        }
        self.failures.store(0, Relaxed);
    }

    /// Whether this endpoint is the better choice of two at `now`.
    pub(super) fn beats(&self, other: &Self, now: u64) -> bool {
        let load = |state: &Self| f64::from(state.in_flight.load(Relaxed)) + 1.0;
        match (self.latency(now), other.latency(now)) {
            (Some(mine), Some(theirs)) => load(self) * mine <= load(other) * theirs,
            // An endpoint without a latency sample is assumed to be as fast as the other, so that it is neither flooded
            // nor starved.
            _ => load(self) <= load(other),
        }
    }

    pub(super) fn availability(&self, now: u64, limit: u32) -> Availability {
        if self.in_flight.load(Relaxed) >= limit {
            return Availability::Full;
        }
        match self.ejected.load(Relaxed) {
            0 => Availability::Good,
            until if now < until => Availability::Ejected,
            _ => Availability::HalfOpen,
        }
    }

    /// Claims the single probe of a half-open endpoint. Returns false if another request has it.
    pub(super) fn claim(&self, now: u64) -> bool {
        let until = self.ejected.load(Relaxed);
        let trial = now.saturating_add(PROBE_TIMEOUT) | PROBING;
        until != 0 && now >= until && self.ejected.compare_exchange(until, trial, Relaxed, Relaxed).is_ok()
    }

    /// Records a failure and returns whether the endpoint was ejected. `may_eject` tells whether one more endpoint may
    /// be ejected; it is not called if this one already is.
    pub(super) fn record_failure(&self, now: u64, may_eject: impl FnOnce() -> bool) -> bool {
        let failures = self.failures.load(Relaxed).saturating_add(1);
        self.failures.store(failures, Relaxed);
        let until = self.ejected.load(Relaxed);
        let due = match until {
            0 => failures >= FAILURES && may_eject(),
            // Only a failed probe extends the ejection. Other requests were sent for lack of a better endpoint.
            until => until & PROBING != 0,
        };
        due && self.eject(now, until)
    }

    fn eject(&self, now: u64, before: u64) -> bool {
        let quiet = if before == 0 { now.saturating_sub(self.since.load(Relaxed)) } else { 0 };
        let forgiven = u32::try_from(quiet / EJECTION_DECAY).unwrap_or(u32::MAX);
        let ejections = self.ejections.load(Relaxed).saturating_sub(forgiven).saturating_add(1);
        let time = EJECTION.saturating_mul(u64::from(ejections)).min(EJECTION_MAX);
        let until = now.saturating_add(time) & !PROBING;
        // Only one of several racing threads ejects.
        if self.ejected.compare_exchange(before, until, Relaxed, Relaxed).is_err() {
            return false;
        }
        self.ejections.store(ejections, Relaxed);
        self.since.store(now, Relaxed);
        true
    }
}

/// The decay factor after `elapsed` nanoseconds.
fn decay(elapsed: u64) -> f64 {
    (-(elapsed as f64) / TAU as f64).exp()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{MS, S};
    use super::*;

    const MANY: u32 = 1024;

    fn ejected(now: u64) -> EndpointState {
        let state = EndpointState::default();
        let ejections = (0..FAILURES).filter(|_| state.record_failure(now, || true)).count();
        assert_eq!(ejections, 1);
        state
    }

    /// Whole seconds until the endpoint may be probed.
    fn out(state: &EndpointState, from: u64) -> u64 {
        (0..1000).find(|s| state.availability(from + s * S, MANY) == Availability::HalfOpen).unwrap()
    }

    #[test]
    fn the_average_peaks_at_once_and_decays_with_time() {
        let state = EndpointState::default();
        assert_eq!(state.latency(0), None);
        state.observe(0, 10 * MS);
        state.observe(0, 100 * MS);
        assert_eq!(state.latency(0), Some(100.0 * MS as f64));
        let after_tau = state.latency(TAU).unwrap_or_default();
        assert!((after_tau / MS as f64 - 100.0 / std::f64::consts::E).abs() < 0.01, "{after_tau}");
        state.observe(TAU, 0);
        let average = state.latency(TAU).unwrap_or_default();
        assert!((average - after_tau).abs() < 1.0, "an answer in no time adds nothing: {average}");
    }

    #[test]
    fn failures_in_a_row_eject_and_others_do_not() {
        let state = EndpointState::default();
        for _ in 0..10 {
            for _ in 1..FAILURES {
                assert!(!state.record_failure(S, || true));
            }
            state.succeeded(S, S);
        }
        assert_eq!(state.availability(S, MANY), Availability::Good);
        assert_eq!(ejected(S).availability(S, MANY), Availability::Ejected);
        let last = EndpointState::default();
        assert!((0..100).all(|_| !last.record_failure(S, || false)), "where there is no room, it stays");
    }

    #[test]
    fn one_trial_decides() {
        let state = ejected(S);
        assert_eq!(out(&state, S), 10);
        let later = 12 * S;
        assert!(state.claim(later));
        assert!(!state.claim(later), "one at a time");
        assert_eq!(state.availability(later, MANY), Availability::Ejected);
        assert!(state.record_failure(later + S, || false), "a trial that fails ejects again");
        assert_eq!(out(&state, later + S), 20);
        let later = later + 22 * S;
        assert!(state.claim(later));
        state.succeeded(later, 2 * S - S);
        assert_eq!(state.availability(later, MANY), Availability::Ejected, "it was sent before the ejection");
        state.succeeded(later + S, later);
        assert_eq!(state.availability(later + S, MANY), Availability::Good);
    }

    #[test]
    fn a_trial_without_an_end_is_followed_by_another() {
        let state = ejected(S);
        assert!(state.claim(12 * S));
        assert!(!state.claim(21 * S));
        assert!(state.claim(23 * S));
    }

    #[test]
    fn ejections_grow_to_a_limit_and_are_forgiven() {
        let state = ejected(S);
        let mut now = S;
        for n in 1..40u64 {
            assert_eq!(out(&state, now), (10 * n).min(300));
            now += 301 * S;
            assert!(state.claim(now));
            assert!(state.record_failure(now, || true));
        }
        assert!(state.claim(now + 301 * S));
        state.succeeded(now + 301 * S, now + 301 * S);
        let later = now + 301 * S + 3600 * S;
        assert_eq!((0..FAILURES).filter(|_| state.record_failure(later, || true)).count(), 1);
        assert_eq!(out(&state, later), 10);
    }

    #[test]
    fn what_fails_for_want_of_a_better_one_does_not_prolong() {
        let state = ejected(S);
        assert!((0..50).all(|_| !state.record_failure(2 * S, || true)));
        assert_eq!(out(&state, S), 10);
    }
}

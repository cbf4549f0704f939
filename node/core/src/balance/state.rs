//! This peer's view of an endpoint: load, latency and recent failures.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::ejection::{CustomRecords, Ejection, FailureRecord};

/// Time in which an observation's weight falls to 1/e, in nanoseconds: 10 s.
pub const TAU: u64 = 10_000_000_000;

/// The latency below which endpoints count as equally fast, in nanoseconds: 1 µs. Without it, requests in flight would
/// drop out of the comparison once an average decays to zero.
const FLOOR: f64 = 1_000.0;

/// The most by which a peak in latency outweighs load, until further responses confirm it. A slow response may be due to
/// its request, and an endpoint that gets no more requests cannot show that.
const MAX_UNCONFIRMED_RATIO: f64 = 1.05;

/// The latency that a single response can confirm, in nanoseconds.
const CONFIRMED_AT_ONCE: u64 = 1_000_000;

/// The latency that is recorded for a refusal, in nanoseconds.
const REFUSAL_LATENCY: u64 = 1_000_000_000;

/// Roughly the number of recent requests that an error rate covers.
const ERROR_WINDOW: u32 = 16;

/// The error rate of an endpoint whose requests all fail.
const ALL_ERRORS: u32 = 1 << 16;

/// The power of the success rate by which an endpoint's cost is divided. The first power only makes up for the load
/// that fast errors do not cause.
const ERROR_EXPONENT: i32 = 4;

/// One in this many comparisons ignores errors. An endpoint therefore keeps a part of its requests: its recovery
/// is noticed, and a client that provokes errors cannot take it out of service.
const IGNORE_ERRORS_EVERY: u64 = 4;

/// Live state of an endpoint as seen from this peer. Outlives tables. All times are nanoseconds on
/// the caller's monotonic clock.
#[derive(Debug, Default)]
pub struct EndpointState {
    /// Requests whose response is not yet complete.
    pub in_flight: AtomicU32,
    /// Requests ever sent; wraps.
    begun: AtomicU32,
    /// Peak-EWMA of the time to the response head in nanoseconds (bits of an f64); 0 before the first response.
    pub ewma: AtomicU64,
    /// When `ewma` was last updated.
    pub updated: AtomicU64,
    /// The moving average of the share of requests that did not succeed, in parts of [`ALL_ERRORS`].
    error_rate: AtomicU32,
    /// The latency that all recent successes had at least, in nanoseconds. It falls at once, and rises by at most half
    /// with each response.
    confirmed_latency: AtomicU64,
    /// The failures of requests with the default ejection settings.
    pub(super) record: FailureRecord,
    /// The failures of requests with other settings.
    pub(super) custom: CustomRecords,
    /// The number of its last turn in round robin.
    pub(super) turn: AtomicU64,
}

/// Whether an endpoint may be picked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Availability {
    /// It is healthy and has capacity.
    Good,
    /// Its ejection has expired: it may get one probe, if [`FailureRecord::claim`] succeeds.
    HalfOpen,
    /// It is healthy, but slow start keeps this request away from it.
    Warming,
    /// It is ejected.
    Ejected,
    /// It is at its concurrency limit.
    Full,
}

impl EndpointState {
    /// Records a successful response that took `latency` nanoseconds.
    ///
    /// Threads may record concurrently. Every response is counted, but its age may be off by the time between the
    /// calls.
    pub fn observe(&self, now: u64, latency: u64) {
        let confirmed = self.confirmed_latency.load(Relaxed);
        let limit = confirmed.saturating_add(confirmed / 2).max(CONFIRMED_AT_ONCE);
        self.confirmed_latency.store(latency.min(limit), Relaxed);
        let lower = |rate: u32| (rate != 0).then(|| rate - rate.div_ceil(ERROR_WINDOW));
        let _ = self.error_rate.try_update(Relaxed, Relaxed, lower);
        self.record_latency(now, latency);
    }

    /// Records a response with an error status. It can raise the latency but never lowers it, and ejects nothing.
    pub fn observe_error(&self, now: u64, latency: u64) {
        self.count_error();
        if self.latency(now).is_some_and(|average| latency as f64 > average) {
            self.record_latency(now, latency);
        }
    }

    /// Raises the error rate, as for a request that broke, timed out or was cancelled before its response.
    pub fn count_error(&self) {
        let raise = |rate: u32| Some(rate + (ALL_ERRORS - rate) / ERROR_WINDOW);
        let _ = self.error_rate.try_update(Relaxed, Relaxed, raise);
    }

    /// Records that the endpoint or its peer did not take a request. Other endpoints are then preferred for a while.
    pub fn observe_refusal(&self, now: u64) {
        self.confirmed_latency.store(REFUSAL_LATENCY, Relaxed);
        self.record_latency(now, REFUSAL_LATENCY);
    }

    fn record_latency(&self, now: u64, latency: u64) {
        // A latency above 2^53 ns (104 days) may lose its last digits.
        let latency = latency as f64;
        let weight = decay(now.saturating_sub(self.updated.fetch_max(now, Relaxed)));
        let next = |bits| {
            let average = f64::from_bits(bits);
            let new = if latency > average { latency } else { average * weight + latency * (1.0 - weight) };
            Some(new.to_bits())
        };
        // The closure always returns `Some`, so there is nothing to handle.
        let _ = self.ewma.try_update(Relaxed, Relaxed, next);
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

    /// Records the start of a request, unless `limit` requests are in flight already.
    pub fn begins_within(&self, limit: u32) -> bool {
        let has_room = self.in_flight.try_update(Relaxed, Relaxed, |count| (count < limit).then(|| count + 1)).is_ok();
        self.begun.fetch_add(u32::from(has_room), Relaxed);
        has_room
    }

    /// Records that a request completed or was abandoned.
    pub fn ends(&self) {
        self.in_flight.fetch_sub(1, Relaxed);
    }

    /// Requests ever sent; wraps.
    pub(crate) fn begun(&self) -> u32 {
        self.begun.load(Relaxed)
    }

    /// Whether this peer has sent it a request.
    pub fn is_used(&self) -> bool {
        self.begun() != 0 || self.failures() != 0
    }

    /// Failures since the last success. If routes differ in their ejection settings, this is the highest count.
    pub fn failures(&self) -> u32 {
        self.record.failures().max(self.custom.highest(FailureRecord::failures))
    }

    /// Records a successful response to a request sent at `sent`, with the default ejection settings.
    pub fn succeeded(&self, now: u64, sent: u64) {
        self.record.succeeded(now, sent);
    }

    /// Whether the endpoint is ejected for any route, or was and has not succeeded since.
    pub fn is_ejected(&self) -> bool {
        self.record.is_ejected() || self.custom.highest(FailureRecord::is_ejected)
    }

    /// Uses the failure record for some ejection settings; `None` stands for the default ones.
    pub(super) fn with_record<T>(&self, settings: Option<&Ejection>, read: impl FnOnce(&FailureRecord) -> T) -> T {
        match settings {
            None => read(&self.record),
            Some(settings) => self.custom.with(settings, read),
        }
    }

    /// Whether this endpoint is the better choice of two at `now`. Only the lowest bits of `entropy` are used.
    pub(super) fn beats(&self, other: &Self, now: u64, entropy: u64) -> bool {
        let load = |state: &Self| f64::from(state.in_flight.load(Relaxed)) + 1.0;
        let mut cost = load(self) * self.latency_ratio(other, now);
        if !entropy.is_multiple_of(IGNORE_ERRORS_EVERY) {
            cost *= self.error_penalty(other) / other.error_penalty(self);
        }
        cost <= load(other)
    }

    /// The factor by which errors raise this endpoint's cost in a comparison with `other`.
    fn error_penalty(&self, other: &Self) -> f64 {
        let rate = self.error_rate.load(Relaxed);
        // Clients cause errors on all endpoints, at rates that differ by chance.
        let usual = other.error_rate.load(Relaxed);
        let excess = f64::from(rate.saturating_sub(usual + usual / 2)) / f64::from(ALL_ERRORS);
        (1.0 - excess).powi(-ERROR_EXPONENT)
    }

    /// How many times as slow as `other` this endpoint counts.
    fn latency_ratio(&self, other: &Self, now: u64) -> f64 {
        // An endpoint without a latency sample is assumed to be as fast as the other, so that it is neither flooded
        // nor starved.
        let Some((mine, theirs)) = self.latency(now).zip(other.latency(now)) else { return 1.0 };
        let bounded = |slower: &Self, peak: f64, faster: f64| {
            peak.min((slower.confirmed_latency.load(Relaxed) as f64).max(faster * MAX_UNCONFIRMED_RATIO))
        };
        if mine > theirs { bounded(self, mine, theirs) / theirs } else { mine / bounded(other, theirs, mine) }
    }
}

/// The decay factor after `elapsed` nanoseconds.
fn decay(elapsed: u64) -> f64 {
    (-(elapsed as f64) / TAU as f64).exp()
}

#[cfg(test)]
mod tests {
    use super::super::testing::MS;
    use super::*;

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
}

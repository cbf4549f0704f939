//! This peer's view of an endpoint: load, latency and recent failures.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::ejection::{CustomRecords, Ejection, FailureRecord};

/// Time in which an observation's weight falls to 1/e, in nanoseconds: 10 s.
pub const TAU: u64 = 10_000_000_000;

/// The latency below which endpoints count as equally fast, in nanoseconds: 1 µs. Without it, requests in flight would
/// drop out of the comparison once an average decays to zero.
const FLOOR: f64 = 1_000.0;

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

    /// Records the start of a request, unless `limit` requests are in flight already.
    pub fn begins_within(&self, limit: u32) -> bool {
        let has_room =
            self.in_flight.fetch_update(Relaxed, Relaxed, |count| (count < limit).then(|| count + 1)).is_ok();
        self.begun.fetch_add(u32::from(has_room), Relaxed);
        has_room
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

//! Outlier ejection: an endpoint that fails several times in a row is skipped for a time that grows with each ejection.
//! A single probe request then decides whether it has recovered.
//!
//! Failures are recorded separately for each combination of settings, so that the strict settings of one route never
//! eject an endpoint for another.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use super::state::Availability;
use crate::snapshot::BackendSettings;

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

/// The most combinations of ejection settings, besides the default, for which one endpoint has a failure record.
const MAX_CUSTOM_RECORDS: usize = 16;

/// A flag in the low bit of `ejected`: a probe is in flight.
const PROBING: u64 = 1;

/// When endpoints are ejected, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ejection {
    /// The consecutive failures that eject an endpoint; zero never does.
    after: u32,
    /// The duration of the first ejection, in nanoseconds.
    duration: u64,
    /// The largest share of a port's endpoints that is ejected at once, in percent.
    pub max_percent: u32,
}

impl Ejection {
    pub(super) const DEFAULT: Ejection = Ejection { after: FAILURES, duration: EJECTION, max_percent: 50 };

    /// The settings of a policy, or `None` if they are the default ones.
    pub(super) fn of(settings: &BackendSettings) -> Option<Self> {
        let ejection = Ejection {
            after: settings.eject_after.unwrap_or(Self::DEFAULT.after),
            duration: settings.eject_for.map_or(Self::DEFAULT.duration, super::nanos),
            max_percent: settings.max_ejected_percent.unwrap_or(Self::DEFAULT.max_percent),
        };
        (ejection != Self::DEFAULT).then_some(ejection)
    }
}

/// The recent failures and ejections of one endpoint.
#[derive(Debug, Default)]
pub(super) struct FailureRecord {
    /// Failures since the last success; never 0 while ejected.
    failures: AtomicU32,
    /// The number of recent ejections, which scales the next one's duration.
    ejections: AtomicU32,
    /// The end of the ejection, with the [`PROBING`] flag; 0 if the endpoint is not ejected.
    ejected: AtomicU64,
    /// The time of the last ejection or recovery.
    since: AtomicU64,
}

impl FailureRecord {
    pub(super) fn failures(&self) -> u32 {
        self.failures.load(Relaxed)
    }

    /// Whether the endpoint is ejected, or was and has not succeeded since.
    pub(super) fn is_ejected(&self) -> bool {
        self.ejected.load(Relaxed) != 0
    }

    /// Records a successful response to a request sent at `sent`.
    pub(super) fn succeeded(&self, now: u64, sent: u64) {
        if self.failures() == 0 {
            return;
        }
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

    pub(super) fn availability(&self, now: u64) -> Availability {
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
    pub(super) fn record_failure(&self, settings: &Ejection, now: u64, may_eject: impl FnOnce() -> bool) -> bool {
        let failures = self.failures().saturating_add(1);
        self.failures.store(failures, Relaxed);
        let until = self.ejected.load(Relaxed);
        let due = match until {
            0 => settings.after != 0 && failures >= settings.after && may_eject(),
            // Only a failed probe extends the ejection. Other requests were sent for lack of a better endpoint.
            until => until & PROBING != 0,
        };
        due && self.eject(settings.duration, now, until)
    }

    fn eject(&self, duration: u64, now: u64, before: u64) -> bool {
        let quiet = if before == 0 { now.saturating_sub(self.since.load(Relaxed)) } else { 0 };
        let forgiven = u32::try_from(quiet / EJECTION_DECAY).unwrap_or(u32::MAX);
        let ejections = self.ejections.load(Relaxed).saturating_sub(forgiven).saturating_add(1);
        let time = duration.saturating_mul(u64::from(ejections)).min(EJECTION_MAX.max(duration));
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

/// An endpoint's failure records for settings other than the default. It allocates at the first failure.
#[derive(Debug, Default)]
pub(super) struct CustomRecords(OnceLock<Box<Mutex<RecordList>>>);

/// The record with the latest failure is the last.
type RecordList = Vec<(Ejection, FailureRecord)>;

impl CustomRecords {
    /// Uses the record for `settings`. Without a failure so far, that is an empty one.
    pub(super) fn with<T>(&self, settings: &Ejection, read: impl FnOnce(&FailureRecord) -> T) -> T {
        let records = self.0.get().map(|records| records.lock());
        match records.as_ref().and_then(|records| records.iter().find(|(known, _)| known == settings)) {
            Some((_, record)) => read(record),
            None => read(&FailureRecord::default()),
        }
    }

    /// Records a failure, as [`FailureRecord::record_failure`] does. The record with the oldest failure makes room.
    pub(super) fn record_failure(&self, settings: &Ejection, now: u64, may_eject: bool) -> bool {
        let mut records = self.0.get_or_init(Box::default).lock();
        let record = match records.iter().position(|(known, _)| known == settings) {
            Some(index) => records.remove(index).1,
            None => FailureRecord::default(),
        };
        if records.len() >= MAX_CUSTOM_RECORDS {
            records.remove(0);
        }
        let ejected = record.record_failure(settings, now, || may_eject);
        records.push((*settings, record));
        ejected
    }

    /// The highest value among the records.
    pub(super) fn highest<T: Ord + Default>(&self, value: impl Fn(&FailureRecord) -> T) -> T {
        self.0
            .get()
            .and_then(|records| records.lock().iter().map(|(_, record)| value(record)).max())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::S;
    use super::*;

    fn ejected(now: u64) -> FailureRecord {
        let state = FailureRecord::default();
        let ejections = (0..FAILURES).filter(|_| state.record_failure(&Ejection::DEFAULT, now, || true)).count();
        assert_eq!(ejections, 1);
        state
    }

    /// Whole seconds until the endpoint may be probed.
    fn out(state: &FailureRecord, from: u64) -> u64 {
        (0..1000).find(|s| state.availability(from + s * S) == Availability::HalfOpen).unwrap()
    }

    #[test]
    fn failures_in_a_row_eject_and_others_do_not() {
        let state = FailureRecord::default();
        for _ in 0..10 {
            for _ in 1..FAILURES {
                assert!(!state.record_failure(&Ejection::DEFAULT, S, || true));
            }
            state.succeeded(S, S);
        }
        assert_eq!(state.availability(S), Availability::Good);
        assert_eq!(ejected(S).availability(S), Availability::Ejected);
        let last = FailureRecord::default();
        assert!(
            (0..100).all(|_| !last.record_failure(&Ejection::DEFAULT, S, || false)),
            "where there is no room, it stays"
        );
    }

    #[test]
    fn one_trial_decides() {
        let state = ejected(S);
        assert_eq!(out(&state, S), 10);
        let later = 12 * S;
        assert!(state.claim(later));
        assert!(!state.claim(later), "one at a time");
        assert_eq!(state.availability(later), Availability::Ejected);
        assert!(state.record_failure(&Ejection::DEFAULT, later + S, || false), "a trial that fails ejects again");
        assert_eq!(out(&state, later + S), 20);
        let later = later + 22 * S;
        assert!(state.claim(later));
        state.succeeded(later, 2 * S - S);
        assert_eq!(state.availability(later), Availability::Ejected, "it was sent before the ejection");
        state.succeeded(later + S, later);
        assert_eq!(state.availability(later + S), Availability::Good);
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
            assert!(state.record_failure(&Ejection::DEFAULT, now, || true));
        }
        assert!(state.claim(now + 301 * S));
        state.succeeded(now + 301 * S, now + 301 * S);
        let later = now + 301 * S + 3600 * S;
        assert_eq!((0..FAILURES).filter(|_| state.record_failure(&Ejection::DEFAULT, later, || true)).count(), 1);
        assert_eq!(out(&state, later), 10);
    }

    #[test]
    fn what_fails_for_want_of_a_better_one_does_not_prolong() {
        let state = ejected(S);
        assert!((0..50).all(|_| !state.record_failure(&Ejection::DEFAULT, 2 * S, || true)));
        assert_eq!(out(&state, S), 10);
    }

    #[test]
    fn an_endpoint_keeps_a_bounded_number_of_records() {
        let records = CustomRecords::default();
        let settings = |after| Ejection { after, ..Ejection::DEFAULT };
        (100..200).for_each(|after| _ = records.record_failure(&settings(after), S, true));
        let kept = (100..200).filter(|after| records.with(&settings(*after), FailureRecord::failures) == 1);
        assert_eq!(kept.collect::<Vec<_>>(), Vec::from_iter(200 - MAX_CUSTOM_RECORDS as u32..200));
    }
}

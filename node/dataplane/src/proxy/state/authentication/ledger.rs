//! What the owner of a login or a session remembers, so that a state is used once and a session is refreshed once.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// How long a used state is remembered. It must exceed the time in which a state is valid.
const STATE_RETENTION: Duration = Duration::from_secs(20 * 60);

/// The most used states that a peer remembers.
const MAX_STATES: usize = 65_536;

/// How long other peers leave a refresh to the one that began it. It must exceed the time that a refresh can take.
const REFRESH_LEASE: Duration = Duration::from_secs(20);

/// How long the result of a refresh is given to requests that still have the old cookie.
const REFRESH_RETENTION: Duration = Duration::from_secs(5 * 60);

/// How long after a provider's failure a session is not refreshed again.
const FAILURE_RETENTION: Duration = Duration::from_secs(2);

/// The most refreshes that a peer remembers.
const MAX_REFRESHES: usize = 2_048;

/// Identifies a login, or one version of a session.
pub(crate) type RecordId = [u8; 16];

/// A call to the owner.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) enum LedgerCall {
    /// Asks whether a state is unused, and marks it as used.
    UseState,
    /// Asks for the right to refresh a session.
    BeginRefresh,
    /// Reports how that refresh ended.
    EndRefresh(RefreshOutcome),
}

/// The owner's reply.
#[derive(Clone, Deserialize, Serialize)]
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(crate) enum LedgerReply {
    /// The caller is the first.
    Granted,
    /// Another caller was first.
    Taken,
    /// The refresh has ended.
    Ended(RefreshOutcome),
}

/// How a refresh ended.
#[derive(Clone, Deserialize, Serialize)]
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(crate) enum RefreshOutcome {
    /// The new session, encrypted as in its cookie.
    Renewed(String),
    /// The provider has ended the session.
    Rejected,
    /// The provider is unavailable.
    Failed,
}

/// The records of one peer.
#[derive(Default)]
pub(crate) struct Ledger {
    states: Mutex<Records<(), MAX_STATES>>,
    /// `None` is a refresh in progress.
    refreshes: Mutex<Records<Option<RefreshOutcome>, MAX_REFRESHES>>,
}

impl Ledger {
    pub(crate) fn serve(&self, policy: &str, id: RecordId, call: LedgerCall, now: Instant) -> LedgerReply {
        match call {
            LedgerCall::UseState => {
                let mut states = self.states.lock();
                if states.get(policy, &id, now).is_some() {
                    return LedgerReply::Taken;
                }
                states.insert(policy, id, (), (now, STATE_RETENTION));
            }
            LedgerCall::BeginRefresh => {
                let mut refreshes = self.refreshes.lock();
                if let Some(known) = refreshes.get(policy, &id, now) {
                    return known.clone().map_or(LedgerReply::Taken, LedgerReply::Ended);
                }
                refreshes.insert(policy, id, None, (now, REFRESH_LEASE));
            }
            LedgerCall::EndRefresh(outcome) => {
                let retention =
                    if matches!(outcome, RefreshOutcome::Failed) { FAILURE_RETENTION } else { REFRESH_RETENTION };
                self.refreshes.lock().insert(policy, id, Some(outcome), (now, retention));
            }
        }
        LedgerReply::Granted
    }
}

/// At most `MAX` expiring records. When it is full, the policy with the most records loses its oldest.
#[derive(Default)]
struct Records<V, const MAX: usize> {
    by_policy: HashMap<String, PolicyRecords<V>>,
}

#[derive(Default)]
struct PolicyRecords<V> {
    by_id: HashMap<RecordId, Record<V>>,
    by_age: BTreeSet<(Instant, RecordId)>,
}

struct Record<V> {
    value: V,
    written: Instant,
    expires: Instant,
}

impl<V: Default, const MAX: usize> Records<V, MAX> {
    fn get(&self, policy: &str, id: &RecordId, now: Instant) -> Option<&V> {
        self.by_policy.get(policy)?.by_id.get(id).filter(|record| now < record.expires).map(|record| &record.value)
    }

    fn insert(&mut self, policy: &str, id: RecordId, value: V, (now, retention): (Instant, Duration)) {
        self.by_policy.retain(|_, records| {
            while records.oldest().is_some_and(|record| record.expires <= now) {
                records.remove_oldest();
            }
            !records.by_id.is_empty()
        });
        if self.len() >= MAX
            && let Some(largest) = self.by_policy.values_mut().max_by_key(|records| records.by_id.len())
        {
            largest.remove_oldest();
        }
        let records = self.by_policy.entry(policy.to_owned()).or_default();
        if let Some(replaced) = records.by_id.insert(id, Record { value, written: now, expires: now + retention }) {
            records.by_age.remove(&(replaced.written, id));
        }
        records.by_age.insert((now, id));
    }

    fn len(&self) -> usize {
        self.by_policy.values().map(|records| records.by_id.len()).sum()
    }
}

impl<V> PolicyRecords<V> {
    fn oldest(&self) -> Option<&Record<V>> {
        self.by_id.get(&self.by_age.first()?.1)
    }

    fn remove_oldest(&mut self) {
        if let Some((_, id)) = self.by_age.pop_first() {
            self.by_id.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_refreshes_and_the_others_get_its_result() {
        let (ledger, start) = (Ledger::default(), Instant::now());
        let call = |call: LedgerCall, after: Duration| ledger.serve("shop/login", [1; 16], call, start + after);
        assert_eq!(call(LedgerCall::BeginRefresh, Duration::ZERO), LedgerReply::Granted);
        assert_eq!(call(LedgerCall::BeginRefresh, Duration::ZERO), LedgerReply::Taken);
        assert_eq!(call(LedgerCall::BeginRefresh, REFRESH_LEASE), LedgerReply::Granted, "the first caller is gone");
        call(LedgerCall::EndRefresh(RefreshOutcome::Failed), REFRESH_LEASE);
        assert_eq!(call(LedgerCall::BeginRefresh, REFRESH_LEASE), LedgerReply::Ended(RefreshOutcome::Failed));
        let later = REFRESH_LEASE + FAILURE_RETENTION;
        assert_eq!(call(LedgerCall::BeginRefresh, later), LedgerReply::Granted);
        let renewed = RefreshOutcome::Renewed("session".into());
        call(LedgerCall::EndRefresh(renewed.clone()), later);
        assert_eq!(call(LedgerCall::BeginRefresh, REFRESH_RETENTION), LedgerReply::Ended(renewed));
    }

    #[test]
    fn a_flood_is_bounded_and_evicts_only_its_own_records() {
        let (mut records, now) = (Records::<(), 8>::default(), Instant::now());
        records.insert("quiet", [0; 16], (), (now, STATE_RETENTION));
        (0..100).for_each(|id| records.insert("flood", [id; 16], (), (now, STATE_RETENTION)));
        assert_eq!(records.len(), 8);
        assert!(records.get("quiet", &[0; 16], now).is_some() && records.get("flood", &[99; 16], now).is_some());
        records.insert("later", [0; 16], (), (now + STATE_RETENTION, STATE_RETENTION));
        assert_eq!((records.len(), records.by_policy.len()), (1, 1));
    }
}

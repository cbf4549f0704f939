//! Looks for policies that only the pod network enforces. It cannot apply them to the traffic of the ambient mesh.
//!
//! Each check lists them afresh, because a watch cannot tell that it has delivered all that exists. One runs before a
//! namespace is enrolled, when a watch reports a change, and regularly, which finds new kinds.

mod expression;
mod kinds;
mod list;
mod scope;
mod specs;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::Client;
use meshgate_core::compile::{ForeignPolicies, PolicyScopes};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

pub use self::kinds::PolicyName;
use self::kinds::{KINDS, PolicyKind};
use self::list::{CheckError, Listed};
use self::scope::Policies;

/// The longest time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// That time while a failure, other than a lack of permission, keeps namespaces out.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long publishing waits for the check before an enrollment. After that, the last result counts: a refusal
/// would let strict pods start unprotected.
const WAIT_FOR_CHECK: Duration = Duration::from_secs(2);

/// Poll interval during that wait.
const WAIT_POLL: Duration = Duration::from_millis(1);

/// After a check that a watch has caused, watches cause none for this many times as long as it took.
const REST_FACTOR: u32 = 5;

/// A kind that fails this often in a row, while the API server responds, counts as unknown.
const MAX_FAILURES: u32 = 3;

/// The result of a check.
struct Found {
    policies: ForeignPolicies,
    /// The number of checks that had been requested when it began.
    requested: u64,
}

/// The leader's side of the search.
#[derive(Clone)]
pub(super) struct PolicyChecks {
    requested: watch::Sender<u64>,
    /// `None` until the first check of a session has ended.
    found: watch::Receiver<Option<Found>>,
}

impl PolicyChecks {
    pub(super) fn has_result(&self) -> bool {
        self.found.borrow().is_some()
    }

    /// The policies as of the last check.
    pub(super) fn current(&self) -> ForeignPolicies {
        self.found.borrow().as_ref().map(|found| found.policies.clone()).unwrap_or_else(|| {
            let mut policies = ForeignPolicies::default();
            policies.unknown = Some("the cluster may have policies of its pod network that are not listed yet".into());
            policies
        })
    }

    /// Requests a check, and blocks until it has ended or is late. Waiting would not help while an earlier check is
    /// late, or policies are unknown.
    pub(super) fn check_now(&self) {
        let must_wait = self.is_current() && self.current().unknown.is_none();
        self.requested.send_modify(|requested| *requested += 1);
        let began = Instant::now();
        while must_wait && self.has_result() && !self.is_current() && began.elapsed() < WAIT_FOR_CHECK {
            std::thread::sleep(WAIT_POLL);
        }
    }

    fn is_current(&self) -> bool {
        let requested = *self.requested.borrow();
        self.found.borrow().as_ref().is_some_and(|found| found.requested == requested)
    }
}

/// Looks for the policies that the operator has not accepted.
pub(super) struct PolicySearch {
    accepted: BTreeSet<PolicyName>,
    requested: watch::Sender<u64>,
    found: watch::Sender<Option<Found>>,
}

impl PolicySearch {
    pub(super) fn new(accepted: Vec<PolicyName>) -> Self {
        let accepted = accepted.into_iter().collect();
        PolicySearch { accepted, requested: watch::Sender::new(0), found: watch::Sender::new(None) }
    }

    pub(super) fn checks(&self) -> PolicyChecks {
        PolicyChecks { requested: self.requested.clone(), found: self.found.subscribe() }
    }

    /// Discards the last result, between two sessions.
    pub(super) fn forget(&self) {
        self.found.send_replace(None);
    }

    /// Keeps the result up to date while it is polled. Never ends.
    pub(super) async fn follow(&self, requests: &Client, watches: &Client) {
        let mut wanted = self.requested.subscribe();
        let mut knowledge = Knowledge::default();
        let mut has_changed = false;
        loop {
            let began = Instant::now();
            let requested = *wanted.borrow_and_update();
            let results = list::all(requests, &self.accepted).await;
            knowledge.update(&results, began);
            self.found.send_replace(Some(Found { policies: knowledge.policies(), requested }));
            let rest = if has_changed { began.elapsed() * REST_FACTOR } else { Duration::ZERO };
            let changed = async {
                sleep(rest).await;
                list::next_change(watches, &results).await;
            };
            let may_recover = results.iter().any(|result| matches!(result, Err(error) if !error.is_forbidden));
            let is_blocking = may_recover && knowledge.kinds.iter().any(|kind| kind.policies.is_none());
            has_changed = tokio::select! {
                () = changed => true,
                _ = wanted.changed() => false,
                () = sleep(if is_blocking { RETRY_INTERVAL } else { CHECK_INTERVAL }) => false,
            };
        }
    }
}

/// What the checks so far have shown.
#[derive(Default)]
struct Knowledge {
    kinds: [KindState; KINDS.len()],
    /// The policies of all kinds.
    all: Arc<Policies>,
    /// `all`, and the policies that only newer peers enforce. `None` if there are none of those.
    with_enforced: Option<Arc<Policies>>,
    checked: Option<Instant>,
}

#[derive(Default)]
struct KindState {
    /// `None` if they are unknown.
    policies: Option<Policies>,
    enforced: Policies,
    failures: u32,
    is_logged: bool,
}

impl Knowledge {
    /// Takes in one result for each kind. An outage of the API server changes nothing.
    fn update(&mut self, results: &[Result<Listed, CheckError>], began: Instant) {
        for ((kind, state), result) in KINDS.into_iter().zip(&mut self.kinds).zip(results) {
            match result {
                Ok(listed) => {
                    *state = KindState {
                        policies: Some(listed.policies.clone()),
                        enforced: listed.enforced.clone(),
                        ..KindState::default()
                    }
                }
                Err(error) => state.fail(kind, error),
            }
        }
        let all = Policies::merge(self.kinds.iter().filter_map(|kind| kind.policies.as_ref()));
        let enforced = Policies::merge(self.kinds.iter().map(|kind| &kind.enforced));
        let with_enforced = (!enforced.is_empty()).then(|| Policies::merge([&all, &enforced].into_iter()));
        if self.with_enforced.as_deref() != with_enforced.as_ref() {
            self.with_enforced = with_enforced.map(Arc::new);
        }
        if *self.all != all {
            self.all = Arc::new(all);
        }
        // A kind that stays unknown must not keep namespaces on trial for ever.
        if results.iter().zip(&self.kinds).all(|(result, kind)| result.is_ok() || kind.policies.is_none()) {
            self.checked = Some(began);
        }
    }

    fn policies(&self) -> ForeignPolicies {
        let unknown = KINDS.into_iter().zip(&self.kinds).filter(|(_, state)| state.policies.is_none());
        let mut policies = ForeignPolicies::default();
        policies.unknown = match &Vec::from_iter(unknown.map(|(kind, _)| kind.name()))[..] {
            [] => None,
            all if all.len() == KINDS.len() => Some("policies of its pod network".to_owned()),
            some => Some(some.join(" and ")),
        }
        .map(|kinds| format!("the cluster may have {kinds}, which the reconciler cannot list"));
        policies.known = (!self.all.is_empty()).then(|| Arc::clone(&self.all) as Arc<dyn PolicyScopes>);
        policies.known_with_older_peers = self.with_enforced.clone().map(|it| it as Arc<dyn PolicyScopes>);
        policies.checked = self.checked;
        policies
    }
}

impl KindState {
    fn fail(&mut self, kind: PolicyKind, error: &CheckError) {
        self.failures = if error.is_outage { 0 } else { self.failures.saturating_add(1) };
        if self.policies.is_none() || error.is_forbidden || self.failures >= MAX_FAILURES {
            self.policies = None;
            if !std::mem::replace(&mut self.is_logged, true) {
                warn!("no further namespace is enrolled, because {} can't be listed: {}", kind.name(), error.message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clause about unknown policies, after a check in which the first kind fails with `error`.
    fn check(knowledge: &mut Knowledge, error: Option<&CheckError>) -> Option<String> {
        let mut results = KINDS.map(|_| Ok(Listed::default()));
        results[0] = error.cloned().map_or(Ok(Listed::default()), Err);
        knowledge.update(&results, Instant::now());
        knowledge.policies().unknown
    }

    #[test]
    fn a_failure_counts_only_if_it_lasts() {
        let unknown = "the cluster may have ciliumnetworkpolicies.cilium.io, which the reconciler cannot list";
        let failure = CheckError { message: String::new(), is_forbidden: false, is_outage: false };
        let outage = CheckError { is_outage: true, ..failure.clone() };
        let mut knowledge = Knowledge::default();
        assert_eq!(check(&mut knowledge, None), None);
        assert!(knowledge.policies().is_empty());
        for error in [&outage, &outage, &outage, &failure, &failure] {
            assert_eq!(check(&mut knowledge, Some(error)), None);
        }
        assert_eq!(check(&mut knowledge, Some(&failure)).unwrap(), unknown);
        assert_eq!(check(&mut knowledge, None), None);
    }

    #[test]
    fn checks_go_on_counting_while_a_kind_is_forbidden() {
        let mut knowledge = Knowledge::default();
        check(&mut knowledge, Some(&CheckError { message: String::new(), is_forbidden: true, is_outage: false }));
        assert!(knowledge.policies().checked.is_some());
    }

    #[test]
    fn a_late_check_keeps_no_namespace_out() {
        let search = PolicySearch::new(Vec::new());
        let checks = search.checks();
        checks.check_now();
        assert!(checks.current().unknown.is_some(), "nothing was ever listed");
        search.found.send_replace(Some(Found { policies: Default::default(), requested: 0 }));
        assert!(checks.current().is_empty());
    }
}

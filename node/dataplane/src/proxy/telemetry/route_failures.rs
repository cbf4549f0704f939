//! Remembers the last error of each rule that has failed recently, and how many of its requests failed in a row.
//!
//! While no rule has failed, a successful request costs one atomic load.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{Backend, Key};
use meshgate_core::table::{Matched, Table};
use meshgate_proto::admin as pb;
use parking_lot::Mutex;

use super::access_log::LogOutcome;
use super::backend_log::BackendId;
use crate::proxy::reason::{DIRECT_RESPONSE, OK};

/// The most rules that are remembered.
const MAX_RULES: usize = 1_024;

/// The milliseconds after its last failure for which a rule is remembered.
const REMEMBER_MS: u64 = 300_000;

/// The least milliseconds between two searches for rules to forget.
const SWEEP_MS: u64 = 1_000;

/// The reasons of responses whose 5xx status is configured, and so intended.
const INTENDED: [&str; 3] = [DIRECT_RESPONSE, "client_limited", "rate_limited"];

/// The reasons of failures that new pods may have ended. With `ok`, the pod itself has sent the 5xx.
const OF_PODS: [&str; 6] = [OK, "no_endpoints", "wait_expired", "endpoints_refused", "all_refused", BROKEN];

const BROKEN: &str = "upstream_broken";

/// How a request, connection or flow ended.
pub(crate) struct Ending {
    /// 0 without an HTTP response.
    pub status: u16,
    pub reason: &'static str,
    /// Whether meshgate or the connection to the backend failed.
    pub failed: bool,
    /// The index of the rule's backend.
    pub backend: Option<usize>,
}

/// A rule of one version of a route.
#[derive(Clone, Copy, Hash)]
struct RuleId<'a> {
    route: &'a Key,
    generation: u64,
    index: usize,
}

impl<'a> RuleId<'a> {
    fn of(rule: &Matched<'a>) -> Self {
        RuleId { route: rule.route, generation: rule.generation(), index: rule.rule() }
    }
}

/// The rules that have failed recently on this peer. Times are milliseconds since `start`, and 0 stands for never.
pub(crate) struct RouteFailures {
    has_rules: AtomicBool,
    rules: ArcSwap<Rules>,
    /// Held to replace `rules`.
    writing: Mutex<()>,
    /// When rules to forget were last searched for.
    swept: AtomicU64,
    /// When a failure was last left out for lack of room.
    overflowed: AtomicU64,
    hasher: foldhash::quality::RandomState,
    start: Instant,
}

/// By the hash of the [`RuleId`].
type Rules = HashMap<u64, Arc<Rule>, foldhash::fast::RandomState>;

struct Rule {
    route: Key,
    generation: u64,
    index: usize,
    /// The failures since the last success.
    count: AtomicU64,
    failed: AtomicU64,
    succeeded: AtomicU64,
    error: Mutex<LastError>,
}

#[derive(Default)]
struct LastError {
    status: u16,
    reason: &'static str,
    backend: Option<Backend>,
}

impl RouteFailures {
    pub(crate) fn new() -> Self {
        RouteFailures {
            has_rules: AtomicBool::new(false),
            rules: ArcSwap::default(),
            writing: Mutex::default(),
            swept: AtomicU64::new(0),
            overflowed: AtomicU64::new(0),
            hasher: foldhash::quality::RandomState::default(),
            start: Instant::now(),
        }
    }

    /// Records how traffic of a rule ended. A refusal, such as a 401, is neither a failure nor a success.
    #[inline]
    pub(crate) fn record(&self, rule: &Matched<'_>, end: &Ending) {
        if end.failed || end.status >= 500 {
            if !INTENDED.contains(&end.reason) && LogOutcome::by(end.reason, true).level == "error" {
                let backend = end.backend.and_then(|index| rule.action.backends.get(index));
                self.failed(RuleId::of(rule), end, backend, self.now());
            }
        } else if self.has_rules.load(Relaxed) && end.reason == OK {
            self.succeeded(RuleId::of(rule), self.now());
        }
    }

    /// Records that a connection has reached a pod. That is a success unless the rule's last connection broke afterwards.
    pub(crate) fn record_open(&self, rule: &Matched<'_>) {
        if !self.has_rules.load(Relaxed) {
            return;
        }
        let id = RuleId::of(rule);
        let has_broken = |known: &Arc<Rule>| known.error.lock().reason == BROKEN;
        if !self.rules.load().get(&self.hasher.hash_one(id)).is_some_and(has_broken) {
            self.succeeded(id, self.now());
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }

    #[cold]
    fn failed(&self, id: RuleId<'_>, end: &Ending, backend: Option<&Backend>, now: u64) {
        self.sweep(now);
        let known = self.rules.load().get(&self.hasher.hash_one(id)).cloned();
        let Some(rule) = known.or_else(|| self.insert(id, now)) else {
            return self.overflowed.store(now, Relaxed);
        };
        rule.count.fetch_add(1, Relaxed);
        rule.failed.store(now, Relaxed);
        // If another thread is storing its error, that one is as recent.
        if let Some(mut error) = rule.error.try_lock() {
            (error.status, error.reason) = (end.status, end.reason);
            if error.backend.as_ref() != backend {
                error.backend = backend.cloned();
            }
        }
    }

    fn succeeded(&self, id: RuleId<'_>, now: u64) {
        self.sweep(now);
        let rules = self.rules.load();
        let Some(rule) = rules.get(&self.hasher.hash_one(id)) else { return };
        // Reading first keeps the threads from taking the cache line from each other.
        if rule.count.load(Relaxed) != 0 || rule.succeeded.load(Relaxed) != now {
            rule.count.store(0, Relaxed);
            rule.succeeded.store(now, Relaxed);
        }
    }

    fn insert(&self, id: RuleId<'_>, now: u64) -> Option<Arc<Rule>> {
        if self.rules.load().len() >= MAX_RULES {
            return None;
        }
        let (count, succeeded, error) = Default::default();
        let RuleId { route, generation, index } = id;
        let rule =
            Arc::new(Rule { route: route.clone(), generation, index, count, failed: now.into(), succeeded, error });
        let hash = self.hasher.hash_one(id);
        self.change(|rules| (rules.len() < MAX_RULES).then(|| Arc::clone(rules.entry(hash).or_insert(rule))))
    }

    /// Forgets the rules that have not failed for long. If there is no room, it also forgets those that have recovered.
    fn sweep(&self, now: u64) {
        if now.saturating_sub(self.swept.load(Relaxed)) < SWEEP_MS {
            return;
        }
        self.swept.store(now, Relaxed);
        let rules = self.rules.load();
        let is_full = rules.len() >= MAX_RULES;
        let stays = |rule: &Rule| is_recent(&rule.failed, now) && !(is_full && rule.count.load(Relaxed) == 0);
        if !rules.values().all(|rule| stays(rule)) {
            self.change(|rules| rules.retain(|_, rule| stays(rule)));
        }
    }

    fn change<T>(&self, edit: impl FnOnce(&mut Rules) -> T) -> T {
        let _writing = self.writing.lock();
        let mut rules = Rules::clone(&self.rules.load());
        let result = edit(&mut rules);
        self.has_rules.store(!rules.is_empty(), Relaxed);
        self.rules.store(Arc::new(rules));
        result
    }

    /// The rules of the `wanted` routes and generations, including those that have succeeded since, but not those whose
    /// pods have all been replaced. If some were left out for lack of room, `missing` has one empty entry.
    pub(crate) fn report(&self, table: &Table, wanted: &dyn Fn(&Key, u64) -> bool) -> pb::ListRouteFailuresResponse {
        self.report_at(&|rule| wanted(&rule.route, rule.generation) && !rule.has_new_pods(table), self.now())
    }

    fn report_at(&self, wanted: &dyn Fn(&Rule) -> bool, now: u64) -> pb::ListRouteFailuresResponse {
        let rules = self.rules.load();
        let recent = rules.values().filter(|rule| is_recent(&rule.failed, now) && wanted(rule));
        let mut response = pb::ListRouteFailuresResponse::default();
        response.failures.extend(recent.map(|rule| rule.describe(now)));
        response.missing.extend(is_recent(&self.overflowed, now).then(pb::MissingNode::default));
        response
    }
}

fn age(time: &AtomicU64, now: u64) -> Option<u64> {
    Some(time.load(Relaxed)).filter(|time| *time != 0).map(|time| now.saturating_sub(time))
}

fn is_recent(time: &AtomicU64, now: u64) -> bool {
    age(time, now).is_some_and(|age| age < REMEMBER_MS)
}

impl Rule {
    fn has_new_pods(&self, table: &Table) -> bool {
        let error = self.error.lock();
        let backend = error.backend.as_ref().and_then(|backend| BackendId::of(&backend.target));
        self.count.load(Relaxed) > 0
            && OF_PODS.contains(&error.reason)
            && backend.is_some_and(|it| it.is_untried(table))
    }

    fn describe(&self, now: u64) -> pb::RouteFailure {
        let error = self.error.lock();
        let mut failure = pb::RouteFailure::default();
        failure.kind = self.route.kind.name().to_owned();
        failure.namespace = self.route.namespace.to_string();
        failure.name = self.route.name.to_string();
        failure.rule = u32::try_from(self.index).unwrap_or(u32::MAX);
        failure.count = self.count.load(Relaxed);
        failure.status = error.status.into();
        failure.reason = error.reason.to_owned();
        let backend = error.backend.as_ref().and_then(|backend| BackendId::of(&backend.target));
        failure.backend = backend.map(|backend| backend.to_string()).unwrap_or_default();
        failure.age_ms = age(&self.failed, now).unwrap_or_default();
        failure.success_age_ms = age(&self.succeeded, now);
        failure
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use meshgate_core::snapshot::Kind;

    use super::*;

    const REFUSED: Ending = Ending { status: 503, reason: "endpoints_refused", failed: true, backend: None };

    static ROUTE: LazyLock<Key> = LazyLock::new(|| Key::new(Kind::HttpRoute, "shop", "cart"));

    fn id(index: usize) -> RuleId<'static> {
        RuleId { route: &ROUTE, generation: 1, index }
    }

    #[test]
    fn a_success_ends_the_run_of_its_own_rule_only() {
        let failures = RouteFailures::new();
        for rule in [0, 0, 1] {
            failures.failed(id(rule), &REFUSED, None, 10);
        }
        failures.succeeded(id(1), 20);
        let mut rules = failures.report_at(&|_| true, 30).failures;
        rules.sort_by_key(|it| it.rule);
        let figures = Vec::from_iter(rules.iter().map(|it| (it.count, it.age_ms, it.success_age_ms, it.status)));
        assert_eq!(figures, [(2, 20, None, 503), (0, 20, Some(10), 503)]);

        failures.succeeded(id(2), 10 + REMEMBER_MS);
        assert!(!failures.has_rules.load(Relaxed));
    }

    #[test]
    fn a_failure_without_room_is_reported_and_recovered_rules_make_room() {
        let failures = RouteFailures::new();
        (0..=MAX_RULES).for_each(|rule| failures.failed(id(rule), &REFUSED, None, 1));
        let report = failures.report_at(&|_| true, 2);
        assert_eq!((report.failures.len(), report.missing.len()), (MAX_RULES, 1));

        failures.succeeded(id(0), 2);
        failures.failed(id(MAX_RULES), &REFUSED, None, SWEEP_MS);
        assert!(failures.report_at(&|_| true, SWEEP_MS).failures.iter().any(|it| it.rule as usize == MAX_RULES));
    }
}

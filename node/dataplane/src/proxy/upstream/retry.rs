//! The retry policy: which failures are retried, and after what pause.
//!
//! By default, a request is retried only if no pod has received it, or if it has a safe method and no body and the
//! connection failed before any response.
//!
//! With an HTTPRoute `retry` (GEP-1731 as of v1.7), `attempts` bounds all retries. The listed status codes are retried
//! for every method. Lost connections and per-attempt timeouts are retried if no response arrived and the method is
//! idempotent (RFC 9110 9.2.2).

use std::net::SocketAddr;
use std::time::Duration;

use http::Method;
use meshgate_core::snapshot::Retry;
use meshgate_core::table::{Denial, Endpoint, ServicePort};

use super::attempt::NodeFailure;
use crate::proxy::local_reply::Answer;
use crate::proxy::policy::authorization::INTRODUCTION;
use crate::proxy::telemetry::metrics::Via;

/// The most attempts for one request if the rule has no `retry`.
const OWN_ATTEMPTS: u32 = 3;

/// The most endpoints that may refuse one request within [`RENEWAL`] if the rule has no `retry`. During a rollout,
/// several pods may be gone before the table shows it.
const OWN_REFUSALS: usize = 8;

/// The most retries, whatever a rule says.
const MAX_RETRIES: u32 = 32;

/// How long after its start a request or connection keeps looking for other endpoints when all have refused.
pub(crate) const RENEWAL: Duration = Duration::from_millis(500);

/// The first pause if the rule sets no backoff.
const BACKOFF: Duration = Duration::from_millis(25);

/// The longest pause, unless the rule's backoff is longer.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The latency that is recorded for a refusal, in nanoseconds. Refusals are fast, so without a penalty the load
/// balancer would prefer their endpoint.
const PENALTY: u64 = 1_000_000_000;

/// The retry policy of a rule.
#[derive(Clone, Copy)]
pub struct Policy<'a>(Option<&'a Retry>);

impl<'a> Policy<'a> {
    /// The rule's policy, or the default one for `None`.
    pub fn new(rule: Option<&'a Retry>) -> Self {
        Policy(rule)
    }

    /// Whether this is the default policy.
    pub fn is_own(self) -> bool {
        self.0.is_none()
    }

    /// The most attempts, including the first.
    pub fn attempts(self) -> u32 {
        self.0.map_or(OWN_ATTEMPTS, |retry| retry.attempts.min(MAX_RETRIES) + 1)
    }

    /// Whether the rule asks for retries.
    pub fn asked(self) -> bool {
        self.0.is_some_and(|retry| retry.attempts > 0)
    }

    /// Whether the rule asks for a retry after this status.
    pub fn covers(self, status: u16) -> bool {
        self.asked() && self.0.is_some_and(|retry| retry.codes.contains(&status))
    }

    /// Whether a request may be retried even though a pod may have received it.
    pub fn repeats(self, method: &Method, has_body: bool) -> bool {
        match self.0 {
            Some(_) => self.asked() && method.is_idempotent(),
            None => method.is_safe() && !has_body,
        }
    }

    /// The pause after `attempts` attempts: exponential backoff plus up to 50 % jitter. `random` must be uniform over
    /// `u32`.
    pub fn pause(self, attempts: u32, random: u32) -> Duration {
        let base = self.0.and_then(|retry| retry.backoff).unwrap_or(BACKOFF);
        let doubled = base.saturating_mul(1u32.checked_shl(attempts.saturating_sub(1)).unwrap_or(u32::MAX));
        let pause = doubled.min(MAX_BACKOFF.max(base));
        pause.saturating_add(pause.mul_f64(f64::from(random) / f64::from(u32::MAX) / 2.0))
    }

    /// Whether the rule sets a backoff.
    pub fn has_backoff(self) -> bool {
        self.0.is_some_and(|retry| retry.backoff.is_some())
    }
}

/// The retry state of one request: the endpoints tried so far, and what the next attempt may do.
#[derive(Default)]
pub struct Tried<'a> {
    /// The attempts that count against the policy's limit.
    pub attempts: u32,
    /// Endpoints to exclude from the next pick.
    pub refused: Vec<SocketAddr>,
    /// An endpoint whose peer is unavailable, but which may be dialled directly.
    pub unreached: Option<&'a Endpoint>,
    /// The reply to send if no further attempt succeeds.
    pub last: Option<Answer>,
    /// A pooled connection was stale, so the next attempt dials.
    pub dial: bool,
    /// The number of unavailable peers.
    nodes: u32,
    /// The number of endpoints that refused.
    refusals: usize,
    /// A pod may have received the request.
    pub seen: bool,
    /// Policies denied the request at an endpoint. Unlike a refusal, that is no sign of a rollout.
    denied: bool,
    /// Endpoints whose pods are not known yet, so policies cannot be evaluated.
    new: Vec<SocketAddr>,
}

impl<'a> Tried<'a> {
    /// Whether the attempts are used up, except for a direct dial past an unavailable peer. `soon` means that the
    /// request is younger than [`RENEWAL`].
    pub fn over(&self, policy: Policy<'_>, soon: bool) -> bool {
        let refused = soon && policy.is_own() && self.only_refused() && self.refusals < OWN_REFUSALS;
        self.attempts >= policy.attempts() && !refused || self.nodes >= OWN_ATTEMPTS || self.new.len() >= OWN_REFUSALS
    }

    /// Whether endpoints were tried and all of them refused.
    pub fn only_refused(&self) -> bool {
        !self.seen && !self.denied && !self.refused.is_empty()
    }

    /// How long after its start the request may wait for a newer table, which may have a usable endpoint.
    pub fn waits(&self, policy: Policy<'_>) -> Option<Duration> {
        let refused = policy.is_own() && self.only_refused();
        let goes_on = policy.is_own() || self.attempts < policy.attempts();
        match self.new.is_empty() {
            false if !self.seen && goes_on => Some(INTRODUCTION),
            _ => refused.then_some(RENEWAL),
        }
    }

    /// The state to carry over to a newer table. The endpoints that refused stay excluded. The attempt count is reset,
    /// unless the rule sets its own limit.
    pub fn renewed(mut self, policy: Policy<'_>) -> Tried<'static> {
        self.refused.retain(|address| !self.new.contains(address));
        let attempts = if policy.is_own() { 0 } else { self.attempts };
        let last = (!self.denied && !self.refused.is_empty()).then_some(crate::proxy::local_reply::ALL_REFUSED);
        Tried { refused: self.refused, attempts, last, ..Tried::default() }
    }

    /// Records a stale pooled connection to the endpoint.
    pub fn redial(&mut self, endpoint: &'a Endpoint, via: Via) {
        self.dial = true;
        if via == Via::Fallback {
            self.unreached = Some(endpoint);
        }
    }

    /// Records an attempt that was sent but got no response. `lost` means that the peer failed, so the pod may be
    /// healthy.
    pub fn broke(&mut self, endpoint: &'a Endpoint, lost: bool) {
        if lost {
            self.unreached = self.unreached.or(Some(endpoint));
        }
        self.refused.push(endpoint.address);
    }

    /// Excludes the endpoint from this request, and makes the load balancer prefer others for a while.
    pub fn record_refusal(&mut self, endpoint: &Endpoint, now: u64) {
        endpoint.state.observe(now, PENALTY);
        self.refusals += 1;
        self.refused.push(endpoint.address);
    }

    /// Records a policy denial, which does not count against the endpoint's health.
    pub fn record_denial(&mut self, endpoint: &Endpoint) {
        self.denied = true;
        self.attempts += 1;
        self.refused.push(endpoint.address);
    }

    /// Records an endpoint whose pod is not known yet. Others are tried first, and this one again with a newer table.
    pub fn is_new(&mut self, endpoint: &Endpoint) {
        self.new.push(endpoint.address);
        self.refused.push(endpoint.address);
        // If a pod may have received the request, the reply must not suggest a retry.
        if !self.seen {
            self.last = Some(crate::proxy::local_reply::denied(Denial::UnknownPod.name()));
        }
    }

    /// Records an unavailable peer, and excludes all endpoints on its node. No pod was tried, so this does not count as
    /// an attempt.
    pub fn node(&mut self, why: NodeFailure, endpoint: &'a Endpoint, port: &ServicePort, now: u64) {
        self.nodes += 1;
        for other in port.endpoints.iter().filter(|other| other.node == endpoint.node) {
            self.record_refusal(other, now);
        }
        match why {
            NodeFailure::Draining => self.unreached = Some(endpoint),
            // Prefer a node that is known to be up over one that may be down.
            NodeFailure::Dead => self.unreached = self.unreached.or(Some(endpoint)),
            NodeFailure::Full => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::proxy::local_reply;

    fn retry(attempts: u32, backoff: Option<Duration>) -> Retry {
        Retry { codes: vec![500, 503], attempts, backoff }
    }

    #[test]
    fn a_rule_says_which_statuses_and_how_often() {
        let three = retry(3, None);
        let policy = Policy::new(Some(&three));
        assert_eq!(policy.attempts(), 4);
        assert!(policy.covers(503) && !policy.covers(502));
        assert!(policy.repeats(&Method::PUT, true) && !policy.repeats(&Method::POST, false));
        let never = retry(0, None);
        let policy = Policy::new(Some(&never));
        assert_eq!(policy.attempts(), 1);
        assert!(!policy.covers(503) && !policy.repeats(&Method::GET, false));
        let own = Policy::new(None);
        assert!(own.repeats(&Method::GET, false) && !own.repeats(&Method::GET, true));
        assert!(!own.repeats(&Method::PUT, false) && !own.covers(503));
        assert_eq!(Policy::new(Some(&retry(u32::MAX, None))).attempts(), MAX_RETRIES + 1);
    }

    #[test]
    fn a_newer_table_brings_no_more_attempts_than_the_rule_has() {
        let (one, own) = (retry(1, None), Policy::new(None));
        let policy = Policy::new(Some(&one));
        let [new, old] = [1, 2].map(|last| SocketAddr::from(([10, 0, 0, last], 80)));
        let tried = |attempts| Tried { attempts, new: vec![new], refused: vec![old, new], ..Tried::default() };
        assert_eq!(tried(1).waits(policy), Some(INTRODUCTION));
        let renewed = tried(1).renewed(policy);
        assert_eq!((renewed.attempts, &renewed.refused[..]), (1, &[old][..]));
        assert_eq!((tried(2).waits(policy), tried(3).waits(own)), (None, Some(INTRODUCTION)));
        assert_eq!(tried(3).renewed(own).attempts, 0);
    }

    #[test]
    fn what_a_pod_may_have_seen_stays_the_answer() {
        let address = SocketAddr::from(([10, 0, 0, 1], 80));
        let endpoint = Endpoint { address, node: None, pod: None, id: 0, state: Arc::default() };
        for seen in [false, true] {
            let mut tried = Tried { seen, last: Some(local_reply::UPSTREAM_BROKEN), ..Tried::default() };
            tried.is_new(&endpoint);
            assert_eq!(tried.last.unwrap().reason == local_reply::UPSTREAM_BROKEN.reason, seen);
        }
    }

    #[test]
    fn pauses_double_up_to_a_limit() {
        let hundred = retry(9, Some(Duration::from_millis(100)));
        let policy = Policy::new(Some(&hundred));
        for random in [0, u32::MAX / 2, u32::MAX] {
            for (attempts, base) in [(1, 100), (2, 200), (3, 400), (10, 5_000), (200, 5_000)] {
                let pause = policy.pause(attempts, random);
                let base = Duration::from_millis(base);
                assert!(pause >= base && pause <= base * 3 / 2, "{attempts}: {pause:?}");
            }
        }
        let long = retry(1, Some(Duration::from_secs(60)));
        assert!(Policy::new(Some(&long)).pause(3, 0) >= Duration::from_secs(60));
    }
}

//! The retry policy: which failures are retried, and after what pause.
//!
//! By default, a request is retried only if no pod has received it, or if it has a safe method and no body and the
//! connection failed before any response.
//!
//! With an HTTPRoute `retry` (GEP-1731 as of v1.7), `attempts` bounds all retries. The listed status codes are retried
//! for every method. Lost connections and per-attempt timeouts are retried if no response arrived and the method is
//! idempotent (RFC 9110 9.2.2).
//!
//! With a failover filter, the rule lists the failures that are retried, as nginx's `proxy_next_upstream` does.

use std::net::SocketAddr;
use std::time::Duration;

use http::{Method, StatusCode};
use meshgate_core::snapshot::{Failover, Retry};
use meshgate_core::table::{Denial, Endpoint, ServicePort};

use super::attempt::NodeFailure;
use crate::proxy::local_reply::LocalReply;
use crate::proxy::policy::authorization::UNKNOWN_POD_GRACE;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::fault::Fault;

/// The most attempts for one request if the rule has no `retry`.
const DEFAULT_ATTEMPTS: u32 = 3;

/// The most endpoints that may refuse one request within [`ROLLOUT_GRACE`] if the rule has no `retry`. During a rollout,
/// several pods may be gone before the table shows it.
const DEFAULT_REFUSALS: usize = 8;

/// The most retries, whatever a rule says.
const MAX_RETRIES: u32 = 32;

/// How long after its start a request or connection keeps looking for other endpoints when all have refused.
pub(crate) const ROLLOUT_GRACE: Duration = Duration::from_millis(500);

/// The first pause if the rule sets no backoff.
const BACKOFF: Duration = Duration::from_millis(25);

/// The longest pause, unless the rule's backoff is longer.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The latency that is recorded for a refusal, in nanoseconds. Refusals are fast, so without a penalty the load
/// balancer would prefer their endpoint.
const PENALTY: u64 = 1_000_000_000;

/// The reply when the budget of an XBackendTrafficPolicy denies a retry. GEP-3388 requires the status.
pub(super) const BUDGET_SPENT: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "retry_budget_spent",
    "the backend failed, and the retryConstraint of its XBackendTrafficPolicy allows no more retries; the backend may \
     have received the request",
);

/// The retry policy of a rule.
#[derive(Clone, Copy)]
pub struct RetryPolicy<'a> {
    retry: Option<&'a Retry>,
    /// Set only without `retry`.
    failover: Option<&'a Failover>,
}

impl<'a> RetryPolicy<'a> {
    /// The rule's policy, or the default one for `None`.
    pub fn new(rule: Option<&'a Retry>) -> Self {
        RetryPolicy { retry: rule, failover: None }
    }

    /// Uses the failover filter, unless the rule has a `retry`.
    pub fn or_failover(self, failover: Option<&'a Failover>) -> Self {
        RetryPolicy { failover: failover.filter(|_| self.retry.is_none()), ..self }
    }

    /// The failover filter, if it applies.
    pub fn failover(self) -> Option<&'a Failover> {
        self.failover
    }

    /// Whether refusals are handled as by default: beyond the limit of attempts while a rollout may be under way.
    pub fn is_default(self) -> bool {
        self.retry.is_none() && self.failover.is_none_or(|failover| failover.on.error && failover.tries != 1)
    }

    /// The most attempts, including the first.
    pub fn attempts(self) -> u32 {
        let retries = match (self.retry, self.failover) {
            (Some(retry), _) => retry.attempts,
            (None, Some(failover)) => failover.tries.checked_sub(1).unwrap_or(MAX_RETRIES),
            (None, None) => return DEFAULT_ATTEMPTS,
        };
        retries.min(MAX_RETRIES) + 1
    }

    /// Whether the rule asks for retries.
    pub fn has_retries(self) -> bool {
        (self.retry.is_some() || self.failover.is_some()) && self.attempts() > 1
    }

    /// Whether the rule asks for a retry after this status.
    pub fn covers(self, status: u16) -> bool {
        let codes = self.retry.map(|retry| &retry.codes).or(self.failover.map(|failover| &failover.on.codes));
        codes.is_some_and(|codes| codes.contains(&status)) && self.has_retries()
    }

    /// Whether another endpoint is tried after one has refused.
    pub fn retries_refusal(self) -> bool {
        self.failover.is_none_or(|failover| failover.on.error)
    }

    /// Whether an attempt that timed out is retried.
    pub fn retries_timeout(self) -> bool {
        self.has_retries() && self.failover.is_none_or(|failover| failover.on.timeout)
    }

    /// Whether an attempt that failed after it was sent is retried. `silent` means that no byte of a response arrived.
    pub fn retries_abort(self, silent: bool, fault: Fault) -> bool {
        match self.failover {
            Some(failover) if fault == Fault::InvalidResponse => failover.on.invalid_response,
            Some(failover) => failover.on.error,
            None => silent,
        }
    }

    /// Whether a request may be retried even though a pod may have received it.
    pub fn may_resend(self, method: &Method, has_body: bool) -> bool {
        match (self.retry, self.failover) {
            (Some(_), _) => self.has_retries() && method.is_idempotent(),
            (None, Some(_)) => self.may_resend_after_status(method),
            (None, None) => method.is_safe() && !has_body,
        }
    }

    /// Whether a request may be retried after a status that the rule [covers](Self::covers).
    pub fn may_resend_after_status(self, method: &Method) -> bool {
        self.failover
            .is_none_or(|failover| failover.on.non_idempotent || !["POST", "PATCH", "LOCK"].contains(&method.as_str()))
    }

    /// The pause after `attempts` attempts: exponential backoff plus up to 50 % jitter. `random` must be uniform over
    /// `u32`.
    pub fn pause(self, attempts: u32, random: u32) -> Duration {
        if self.failover.is_some() {
            return Duration::ZERO;
        }
        let base = self.retry.and_then(|retry| retry.backoff).unwrap_or(BACKOFF);
        let doubled = base.saturating_mul(1u32.checked_shl(attempts.saturating_sub(1)).unwrap_or(u32::MAX));
        let pause = doubled.min(MAX_BACKOFF.max(base));
        pause.saturating_add(pause.mul_f64(f64::from(random) / f64::from(u32::MAX) / 2.0))
    }

    /// Whether the rule sets a backoff.
    pub fn has_backoff(self) -> bool {
        self.retry.is_some_and(|retry| retry.backoff.is_some())
    }
}

/// The retry state of one request: the endpoints tried so far, and what the next attempt may do.
#[derive(Default)]
pub struct RetryState<'a> {
    /// The attempts that count against the policy's limit.
    pub attempts: u32,
    /// Endpoints to exclude from the next pick.
    pub refused: Vec<SocketAddr>,
    /// An endpoint whose peer is unavailable, but which may be dialled directly.
    pub fallback: Option<&'a Endpoint>,
    /// The reply to send if no further attempt succeeds.
    pub last_reply: Option<LocalReply>,
    /// A pooled connection was stale, so the next attempt dials.
    pub dial: bool,
    /// The number of unavailable peers.
    nodes: u32,
    /// The number of endpoints that refused.
    refusals: usize,
    /// The TLS handshake with an endpoint failed.
    pub tls_failed: bool,
    /// A pod may have received the request.
    pub maybe_received: bool,
    /// The budget of an XBackendTrafficPolicy denied a retry.
    pub over_budget: bool,
    /// Policies denied the request at an endpoint. Unlike a refusal, that is no sign of a rollout.
    denied: bool,
    /// Endpoints whose pods are not known yet, so policies cannot be evaluated.
    unknown_pods: Vec<SocketAddr>,
}

impl<'a> RetryState<'a> {
    /// Whether the attempts are used up, except for a direct dial past an unavailable peer. `soon` means that the
    /// request is younger than [`ROLLOUT_GRACE`].
    pub fn is_exhausted(&self, policy: RetryPolicy<'_>, soon: bool) -> bool {
        let refused = soon && policy.is_default() && self.only_refused() && self.refusals < DEFAULT_REFUSALS;
        self.attempts >= policy.attempts() && !refused
            || self.nodes >= DEFAULT_ATTEMPTS
            || self.unknown_pods.len() >= DEFAULT_REFUSALS
    }

    /// Whether endpoints were tried and all of them refused.
    pub fn only_refused(&self) -> bool {
        !self.maybe_received && !self.denied && !self.refused.is_empty()
    }

    /// How long after its start the request may wait for a newer table, which may have a usable endpoint.
    pub fn table_wait(&self, policy: RetryPolicy<'_>) -> Option<Duration> {
        let refused = policy.is_default() && self.only_refused();
        let goes_on = policy.is_default() || self.attempts < policy.attempts();
        match self.unknown_pods.is_empty() {
            false if !self.maybe_received && goes_on => Some(UNKNOWN_POD_GRACE),
            _ => refused.then_some(ROLLOUT_GRACE),
        }
    }

    /// The state to carry over to a newer table. The endpoints that refused stay excluded. The attempt count is reset,
    /// unless the rule sets its own limit.
    pub fn for_newer_table(mut self, policy: RetryPolicy<'_>) -> RetryState<'static> {
        self.refused.retain(|address| !self.unknown_pods.contains(address));
        let attempts = if policy.is_default() { 0 } else { self.attempts };
        let last = (!self.denied && !self.refused.is_empty()).then(|| self.refusal());
        let tls_failed = self.tls_failed;
        RetryState { refused: self.refused, attempts, last_reply: last, tls_failed, ..RetryState::default() }
    }

    /// The reply if every endpoint refuses.
    pub fn refusal(&self) -> LocalReply {
        if self.tls_failed { crate::proxy::local_reply::TLS_FAILED } else { crate::proxy::local_reply::ALL_REFUSED }
    }

    /// Records a stale pooled connection to the endpoint.
    pub fn redial(&mut self, endpoint: &'a Endpoint, via: Via) {
        self.dial = true;
        if via == Via::Fallback {
            self.fallback = Some(endpoint);
        }
    }

    /// Records an attempt that was sent but got no response. `lost` means that the peer failed, so the pod may be
    /// healthy.
    pub fn record_abort(&mut self, endpoint: &'a Endpoint, lost: bool) {
        if lost {
            self.fallback = self.fallback.or(Some(endpoint));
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
    pub fn record_unknown_pod(&mut self, endpoint: &Endpoint) {
        self.unknown_pods.push(endpoint.address);
        self.refused.push(endpoint.address);
        // If a pod may have received the request, the reply must not suggest a retry.
        if !self.maybe_received {
            self.last_reply = Some(crate::proxy::local_reply::denied(Denial::UnknownPod.name()));
        }
    }

    /// Records an unavailable peer, and excludes all endpoints on its node. No pod was tried, so this does not count as
    /// an attempt.
    pub fn record_peer_failure(&mut self, why: NodeFailure, endpoint: &'a Endpoint, port: &ServicePort, now: u64) {
        self.nodes += 1;
        for other in port.endpoints.iter().filter(|other| other.node == endpoint.node) {
            self.record_refusal(other, now);
        }
        match why {
            NodeFailure::Draining => self.fallback = Some(endpoint),
            // Prefer a node that is known to be up over one that may be down.
            NodeFailure::Dead => self.fallback = self.fallback.or(Some(endpoint)),
            // If a pod may have received the request, the reply must not suggest a retry.
            NodeFailure::Full if self.maybe_received => {}
            NodeFailure::Full => self.last_reply = Some(crate::proxy::local_reply::PEER_OVERLOADED),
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
        let policy = RetryPolicy::new(Some(&three));
        assert_eq!(policy.attempts(), 4);
        assert!(policy.covers(503) && !policy.covers(502));
        assert!(policy.may_resend(&Method::PUT, true) && !policy.may_resend(&Method::POST, false));
        let never = retry(0, None);
        let policy = RetryPolicy::new(Some(&never));
        assert_eq!(policy.attempts(), 1);
        assert!(!policy.covers(503) && !policy.may_resend(&Method::GET, false));
        let own = RetryPolicy::new(None);
        assert!(own.may_resend(&Method::GET, false) && !own.may_resend(&Method::GET, true));
        assert!(!own.may_resend(&Method::PUT, false) && !own.covers(503));
        assert_eq!(RetryPolicy::new(Some(&retry(u32::MAX, None))).attempts(), MAX_RETRIES + 1);
    }

    #[test]
    fn a_newer_table_brings_no_more_attempts_than_the_rule_has() {
        let (one, own) = (retry(1, None), RetryPolicy::new(None));
        let policy = RetryPolicy::new(Some(&one));
        let [new, old] = [1, 2].map(|last| SocketAddr::from(([10, 0, 0, last], 80)));
        let tried = |attempts| RetryState {
            attempts,
            unknown_pods: vec![new],
            refused: vec![old, new],
            ..RetryState::default()
        };
        assert_eq!(tried(1).table_wait(policy), Some(UNKNOWN_POD_GRACE));
        let renewed = tried(1).for_newer_table(policy);
        assert_eq!((renewed.attempts, &renewed.refused[..]), (1, &[old][..]));
        assert_eq!((tried(2).table_wait(policy), tried(3).table_wait(own)), (None, Some(UNKNOWN_POD_GRACE)));
        assert_eq!(tried(3).for_newer_table(own).attempts, 0);
    }

    #[test]
    fn what_a_pod_may_have_seen_stays_the_answer() {
        let address = SocketAddr::from(([10, 0, 0, 1], 80));
        let endpoint = Endpoint { address, node: None, pod: None, id: 0, state: Arc::default(), ready_since: None };
        for seen in [false, true] {
            let mut tried = RetryState {
                maybe_received: seen,
                last_reply: Some(local_reply::UPSTREAM_BROKEN),
                ..RetryState::default()
            };
            tried.record_unknown_pod(&endpoint);
            assert_eq!(tried.last_reply.unwrap().reason == local_reply::UPSTREAM_BROKEN.reason, seen);
        }
    }

    #[test]
    fn pauses_double_up_to_a_limit() {
        let hundred = retry(9, Some(Duration::from_millis(100)));
        let policy = RetryPolicy::new(Some(&hundred));
        for random in [0, u32::MAX / 2, u32::MAX] {
            for (attempts, base) in [(1, 100), (2, 200), (3, 400), (10, 5_000), (200, 5_000)] {
                let pause = policy.pause(attempts, random);
                let base = Duration::from_millis(base);
                assert!(pause >= base && pause <= base * 3 / 2, "{attempts}: {pause:?}");
            }
        }
        let long = retry(1, Some(Duration::from_secs(60)));
        assert!(RetryPolicy::new(Some(&long)).pause(3, 0) >= Duration::from_secs(60));
    }
}

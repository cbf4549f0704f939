//! The retry policy: which failures are retried, and after what pause.
//!
//! By default, a request is retried only if no pod has received it, or if it has a safe method and no body and the
//! connection failed before any response.
//!
//! With an HTTPRoute `retry` (GEP-1731 as of v1.7), `attempts` bounds all retries. The listed status codes are retried
//! for every method. Lost connections and per-attempt timeouts are retried if no response arrived and the method is
//! idempotent (RFC 9110 9.2.2). If every endpoint has refused, the attempts begin again for the endpoints of a newer
//! table.
//!
//! With a failover filter, the rule lists the failures that are retried, as nginx's `proxy_next_upstream` does.

use std::time::Duration;

use http::Method;
use meshgate_core::snapshot::{Failover, Retry};

use super::attempt::Broken;
use crate::proxy::transport::fault::Fault;

/// The most attempts for one request if the rule has no `retry`.
pub(super) const DEFAULT_ATTEMPTS: u32 = 3;

/// The most endpoints that may refuse one request within [`ROLLOUT_GRACE`] if the rule has no `retry`. During a rollout,
/// several pods may be gone before the table shows it.
pub(super) const DEFAULT_REFUSALS: usize = 8;

/// The most endpoints that are tried for one layer 4 connection.
const MAX_ENDPOINTS_TRIED: u32 = 8;

/// The most retries, whatever a rule says.
const MAX_RETRIES: u32 = 32;

/// How long after its start a request or connection keeps looking for other endpoints when all have refused.
pub(super) const ROLLOUT_GRACE: Duration = Duration::from_millis(500);

/// How long after its start a request or connection waits for a table that a terminating pod's peer already has.
pub(super) const OUTDATED_TABLE_GRACE: Duration = Duration::from_secs(5);

/// The first pause if the rule sets no backoff.
const BACKOFF: Duration = Duration::from_millis(25);

/// The longest pause, unless the rule's backoff is longer.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// What is sent to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A request whose method and body tell whether it may be repeated.
    Request,
    /// An authorization check. It changes nothing, so it may be repeated whatever its method.
    Check,
    /// A mirrored copy, whose result matters to no client.
    Mirror,
    /// The call to an endpoint picker. It lasts as long as the client's request, and the picker may queue it.
    Picker,
    /// A layer 4 connection or flow.
    Connection,
}

impl Purpose {
    /// Whether results count towards ejection, recovery and the backend log. Those of a mirror do not, because copies
    /// that a Service was never meant to handle must not take its pods away from its own clients.
    pub(super) fn reports_health(self) -> bool {
        self != Purpose::Mirror
    }
}

/// The retry policy of a rule.
#[derive(Clone, Copy)]
pub(crate) struct RetryPolicy<'a> {
    retry: Option<&'a Retry>,
    /// Set only without `retry`.
    failover: Option<&'a Failover>,
    purpose: Purpose,
}

impl<'a> RetryPolicy<'a> {
    /// The rule's policy, or the default one for `None`.
    pub(crate) fn new(rule: Option<&'a Retry>) -> Self {
        RetryPolicy { retry: rule, failover: None, purpose: Purpose::Request }
    }

    /// The default policy for a purpose.
    pub(crate) fn for_purpose(purpose: Purpose) -> Self {
        RetryPolicy { retry: None, failover: None, purpose }
    }

    pub(super) fn purpose(self) -> Purpose {
        self.purpose
    }

    /// Uses the failover filter, unless the rule has a `retry`.
    pub(crate) fn or_failover(self, failover: Option<&'a Failover>) -> Self {
        RetryPolicy { failover: failover.filter(|_| self.retry.is_none()), ..self }
    }

    /// The failover filter, if it applies.
    pub(crate) fn failover(self) -> Option<&'a Failover> {
        self.failover
    }

    /// Whether refusals are handled as by default: beyond the limit of attempts while a rollout may be under way.
    pub(crate) fn is_default(self) -> bool {
        self.retry.is_none() && self.failover.is_none_or(|failover| failover.on.error && failover.tries != 1)
    }

    /// The most attempts, including the first.
    pub(crate) fn attempts(self) -> u32 {
        let retries = match (self.retry, self.failover) {
            (Some(retry), _) => retry.attempts,
            (None, Some(failover)) => failover.tries.checked_sub(1).unwrap_or(MAX_RETRIES),
            (None, None) if self.purpose == Purpose::Connection => return MAX_ENDPOINTS_TRIED,
            (None, None) => return DEFAULT_ATTEMPTS,
        };
        retries.min(MAX_RETRIES) + 1
    }

    /// Whether the rule asks for retries.
    pub(crate) fn has_retries(self) -> bool {
        (self.retry.is_some() || self.failover.is_some()) && self.attempts() > 1
    }

    /// Whether the rule asks for a retry after this status.
    pub(crate) fn covers(self, status: u16) -> bool {
        let codes = self.retry.map(|retry| &retry.codes).or(self.failover.map(|failover| &failover.on.codes));
        codes.is_some_and(|codes| codes.contains(&status)) && self.has_retries()
    }

    /// Whether another endpoint is tried after one has refused.
    pub(crate) fn retries_refusal(self) -> bool {
        self.failover.is_none_or(|failover| failover.on.error)
    }

    /// Whether an attempt that timed out is retried.
    pub(crate) fn retries_timeout(self) -> bool {
        self.has_retries() && self.failover.is_none_or(|failover| failover.on.timeout)
    }

    /// Whether an attempt that failed after it was sent is retried.
    pub(crate) fn retries_abort(self, broken: Broken) -> bool {
        match self.failover {
            Some(failover) if broken.fault == Fault::InvalidResponse => failover.on.invalid_response,
            Some(failover) => failover.on.error,
            None => match self.purpose {
                Purpose::Check => true,
                // A picker may have counted the request towards the load of a pod.
                Purpose::Picker => false,
                // Only if the pod seems to have closed an idle connection.
                Purpose::Mirror => broken.silent && broken.reused,
                Purpose::Request | Purpose::Connection => broken.silent,
            },
        }
    }

    /// Whether a request may be retried even though a pod may have received it.
    pub(crate) fn may_resend(self, method: &Method, has_body: bool) -> bool {
        match (self.retry, self.failover) {
            (Some(_), _) => self.has_retries() && method.is_idempotent(),
            (None, Some(_)) => self.may_resend_after_status(method),
            (None, None) => self.purpose == Purpose::Check || method.is_safe() && !has_body,
        }
    }

    /// Whether a request may be retried after a status that the rule [covers](Self::covers).
    pub(crate) fn may_resend_after_status(self, method: &Method) -> bool {
        self.failover
            .is_none_or(|failover| failover.on.non_idempotent || !["POST", "PATCH", "LOCK"].contains(&method.as_str()))
    }

    /// The pause after `attempts` attempts: exponential backoff plus up to 50 % jitter. `random` must be uniform over
    /// `u32`.
    pub(crate) fn pause(self, attempts: u32, random: u32) -> Duration {
        if self.failover.is_some() {
            return Duration::ZERO;
        }
        let base = self.retry.and_then(|retry| retry.backoff).unwrap_or(BACKOFF);
        let doubled = base.saturating_mul(1u32.checked_shl(attempts.saturating_sub(1)).unwrap_or(u32::MAX));
        let pause = doubled.min(MAX_BACKOFF.max(base));
        pause.saturating_add(pause.mul_f64(f64::from(random) / f64::from(u32::MAX) / 2.0))
    }

    /// Whether the rule sets a backoff.
    pub(crate) fn has_backoff(self) -> bool {
        self.retry.is_some_and(|retry| retry.backoff.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

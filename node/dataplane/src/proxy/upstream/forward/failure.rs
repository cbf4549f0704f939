//! Decides what follows an attempt that got no response: a retry, or the reply that names the cause.

use std::time::Duration;

use meshgate_core::table::Endpoint;

use super::{Forward, NextStep};
use crate::proxy::exchange::Exchange;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::reason::REVOKED;
use crate::proxy::telemetry::backend_log::BackendId;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::upstream::attempt::AttemptError;
use crate::proxy::upstream::retry::RetryState;

impl<'a> Forward<'a> {
    /// Decides the next step after a failed attempt.
    pub(super) fn on_failure(
        &self,
        failed: AttemptError,
        (endpoint, via): (&'a Endpoint, Via),
        tried: &mut RetryState<'a>,
        exchange: &mut Exchange,
    ) -> NextStep {
        let repeats = self.policy.may_resend(&self.parts.method, !self.body.is_empty());
        let mut pause = Duration::ZERO;
        match failed {
            // The client's body failed, which says nothing about the endpoint.
            _ if self.body.broke() => return NextStep::Reply(self.aborted_reply()),
            // A stale connection says nothing about its endpoint. The next attempt dials, so this happens at most once.
            AttemptError::Stale => {
                tried.redial(endpoint, via);
                exchange.record_retry("stale");
            }
            AttemptError::Node(why) => {
                tried.record_peer_failure(why, endpoint, self.port, exchange.now());
                exchange.record_retry(why.name());
            }
            AttemptError::Refused(_) | AttemptError::Handshake if !self.may_fail_over(exchange) => {
                return self.on_final_refusal(failed, endpoint, tried, exchange);
            }
            AttemptError::Refused(why) => pause = self.on_refusal(why, endpoint, tried, exchange),
            AttemptError::Handshake => {
                tried.tls_failed = true;
                tried.last_reply.take_if(|reply| *reply == local_reply::ALL_REFUSED);
                pause = self.on_refusal("tls", endpoint, tried, exchange);
            }
            AttemptError::Broken { silent, reused, lost, fault } => {
                if !(reused && silent) {
                    self.record_failure(endpoint, fault.reply().reason, exchange);
                }
                if !(self.policy.retries_abort(silent, fault) && repeats && self.may_retry("broken", tried, exchange)) {
                    return NextStep::Reply(fault.reply());
                }
                // Once a pod may have received the request, the reply must not say that a retry is safe.
                tried.last_reply = Some(fault.reply());
                match reused {
                    true => tried.redial(endpoint, via),
                    false => tried.record_abort(endpoint, lost),
                }
                pause = self.pause_after_loss(tried);
            }
            AttemptError::Denied(why) => return self.on_denial(why, endpoint, tried, exchange),
            AttemptError::UnknownPod => {
                tried.record_unknown_pod(endpoint);
                return NextStep::Retry(Duration::ZERO);
            }
            AttemptError::Revoked => return NextStep::Reply(local_reply::denied(REVOKED)),
            // The backend was still waiting for the client's body.
            AttemptError::TimedOut if self.body.awaited() => return NextStep::Reply(local_reply::CLIENT_SLOW),
            // Do not blame the endpoint, or any client could eject endpoints with a short deadline.
            AttemptError::TimedOut if self.is_client_deadline(exchange) => {
                return NextStep::Reply(local_reply::TIMEOUT);
            }
            AttemptError::TimedOut => {
                self.record_failure(endpoint, local_reply::TIMEOUT.reason, exchange);
                // Waiting as long again is only worthwhile if the rule asks for retries.
                if !(repeats && self.policy.retries_timeout() && self.may_retry("timeout", tried, exchange)) {
                    return self.on_final_timeout();
                }
                tried.refused.push(endpoint.address);
                tried.last_reply = Some(local_reply::TIMEOUT);
                pause = self.pause_after_loss(tried);
            }
        }
        self.retry_after(pause, tried, exchange)
    }

    /// Whether the rule's failover, if it has one, lets another endpoint be tried after a refusal.
    fn may_fail_over(&self, exchange: &Exchange) -> bool {
        self.policy.retries_refusal() && self.is_in_failover_time(exchange)
    }

    /// Records a refusal after which no other endpoint is tried.
    fn on_final_refusal(
        &self,
        failed: AttemptError,
        endpoint: &Endpoint,
        tried: &mut RetryState<'a>,
        exchange: &Exchange,
    ) -> NextStep {
        tried.record_refusal(endpoint, exchange.now());
        tried.tls_failed |= matches!(failed, AttemptError::Handshake);
        self.record_failure(endpoint, tried.refusal().reason, exchange);
        NextStep::Reply(tried.last_reply.take().unwrap_or_else(|| tried.refusal()))
    }

    /// Records that an endpoint refused, and returns the pause before the next attempt.
    fn on_refusal(
        &self,
        why: &'static str,
        endpoint: &Endpoint,
        tried: &mut RetryState<'a>,
        exchange: &mut Exchange,
    ) -> Duration {
        tried.attempts += 1;
        tried.record_refusal(endpoint, exchange.now());
        self.record_failure(endpoint, tried.refusal().reason, exchange);
        exchange.record_retry(why);
        self.pause_after_refusal(tried)
    }

    /// Retries after `pause`, if the request's deadline allows it.
    fn retry_after(&self, pause: Duration, tried: &mut RetryState<'a>, exchange: &Exchange) -> NextStep {
        if tried.last_reply.is_none() {
            tried.last_reply = Some(tried.refusal());
        }
        let again = pause.is_zero() || self.has_time_for(pause, exchange);
        if again {
            NextStep::Retry(pause)
        } else {
            NextStep::Reply(tried.last_reply.take().unwrap_or(local_reply::TIMEOUT))
        }
    }

    /// Handles a policy denial at one endpoint. Other endpoints are still tried, because their pods may have other
    /// labels.
    fn on_denial(
        &self,
        why: &'static str,
        endpoint: &Endpoint,
        tried: &mut RetryState<'a>,
        exchange: &mut Exchange,
    ) -> NextStep {
        tried.record_denial(endpoint);
        let reply = tried.last_reply.get_or_insert(local_reply::denied(why));
        if tried.refused.len() >= self.port.endpoints.len() {
            return NextStep::Reply(reply.clone());
        }
        exchange.record_retry(why);
        NextStep::Retry(Duration::ZERO)
    }

    /// Ends the request after a timeout that is the backend's fault.
    fn on_final_timeout(&self) -> NextStep {
        self.context.metrics.backends.failed(BackendId::of(self.backend), local_reply::TIMEOUT.reason);
        NextStep::Reply(local_reply::TIMEOUT)
    }

    /// Counts an attempt that may have reached a pod, and returns whether a retry may follow.
    fn may_retry(&self, reason: &'static str, tried: &mut RetryState<'a>, exchange: &mut Exchange) -> bool {
        tried.attempts += 1;
        let may = tried.attempts < self.policy.attempts()
            && self.body.returns()
            && self.is_in_failover_time(exchange)
            && self.has_time_for(Duration::ZERO, exchange)
            && self.take_retry_budget(reason, tried, exchange);
        if may {
            exchange.record_retry(reason);
        }
        may
    }

    fn pause_after_refusal(&self, tried: &RetryState<'_>) -> Duration {
        // By default there is no pause while untried endpoints remain.
        let all_tried = tried.refused.len() >= self.port.endpoints.len();
        let pauses = self.policy.has_backoff() || self.policy.has_retries() && all_tried;
        if pauses { self.policy.pause(tried.attempts, rand::random()) } else { Duration::ZERO }
    }

    fn pause_after_loss(&self, tried: &RetryState<'_>) -> Duration {
        if self.policy.has_retries() { self.policy.pause(tried.attempts, rand::random()) } else { Duration::ZERO }
    }

    /// The reply to an aborted attempt, depending on whether the client or the backend caused it.
    pub(super) fn aborted_reply(&self) -> LocalReply {
        match self.body.broke() {
            true if self.body.is_too_large() => local_reply::BODY_TOO_LARGE,
            true => local_reply::CLIENT_BROKEN,
            false => local_reply::UPSTREAM_BROKEN,
        }
    }
}

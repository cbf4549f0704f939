//! Records the outcome of an attempt: updates latency, ejection and the backend log, and decides on a retry.

use std::time::Duration;

use http::{HeaderValue, StatusCode, response};
use meshgate_core::snapshot::AppProtocol;
use meshgate_core::table::{Denial, Endpoint};

use super::{Attempts, Pending, Plan};
use crate::proxy::telemetry::backend_log::status_reason;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::fault::Fault;
use crate::proxy::upstream::attempt::{Attempt, AttemptError, Broken, NodeFailure};
use crate::proxy::upstream::failure::Failure;
use crate::proxy::upstream::retry::Purpose;

const GRPC_OK: &[u8] = b"0";
const GRPC_UNAVAILABLE: &[u8] = b"14";

/// How an attempt ended.
#[derive(Clone, Copy)]
pub(crate) enum Outcome {
    /// The endpoint accepted the connection, or responded with the status that it was asked for.
    Success,
    /// The endpoint responded. Every error lowers its share, but only 502, 503 and 504 count towards its ejection.
    Response(StatusCode),
    /// The endpoint ended a gRPC call with an error in the response's head. `UNAVAILABLE` counts like 503.
    GrpcError { is_unavailable: bool },
    /// There is no response or connection.
    Error(AttemptError),
    /// The same, but the client may have caused that, so it does not count against the endpoint.
    ClientSideError(AttemptError),
}

impl Outcome {
    /// The outcome of a response, which over HTTP/2 may carry a gRPC status. An error page may have the `expected`
    /// status of the error that it describes.
    pub(crate) fn of_response(head: &response::Parts, app: AppProtocol, expected: Option<StatusCode>) -> Self {
        if app == AppProtocol::H2c
            && head.status == StatusCode::OK
            && let Some(code) = head.headers.get("grpc-status").map(HeaderValue::as_bytes)
            && code != GRPC_OK
        {
            return Outcome::GrpcError { is_unavailable: code == GRPC_UNAVAILABLE };
        }
        if Some(head.status) == expected { Outcome::Success } else { Outcome::Response(head.status) }
    }
}

/// When an attempt began and ended.
#[derive(Clone, Copy)]
pub(crate) struct Timing {
    pub sent: u64,
    pub now: u64,
}

/// What becomes of an attempt's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recorded {
    /// The caller uses the response or connection.
    Accepted,
    /// The caller counts a retry with this `reason`, and asks for the next step.
    Retry(&'static str),
    /// The caller asks for the next step.
    Discarded,
}

/// An attempt that has ended.
struct Ended<'a> {
    plan: &'a Plan<'a>,
    endpoint: &'a Endpoint,
    via: Via,
    now: u64,
    blames_endpoint: bool,
}

impl Attempts {
    /// Records the outcome of the attempt that [`Attempts::next`] returned last.
    pub(crate) fn record(
        &mut self,
        plan: &Plan<'_>,
        attempt: Attempt<'_>,
        outcome: Outcome,
        timing: Timing,
    ) -> Recorded {
        let Attempt { endpoint, via, .. } = attempt;
        let Timing { sent, now } = timing;
        // A policy may have denied this client alone.
        let is_client_side = matches!(outcome, Outcome::ClientSideError(_)) || plan.peers.dials_from_client(endpoint);
        let ended = Ended { plan, endpoint, via, now, blames_endpoint: !is_client_side };
        let (is_error, failure) = match outcome {
            Outcome::Success => (false, None),
            Outcome::Response(status) => {
                (status.as_u16() >= 400, matches!(status.as_u16(), 502..=504).then(|| status_reason(status)))
            }
            Outcome::GrpcError { is_unavailable } => (true, is_unavailable.then_some("grpc_unavailable")),
            Outcome::Error(error) | Outcome::ClientSideError(error) => {
                return self.on_error(&ended, error).unwrap_or_else(|failure| self.fail(failure));
            }
        };
        // A UDP flow can still fail after it has opened, and is counted then.
        self.count += u32::from(!plan.is_connection());
        if is_error {
            endpoint.state.observe_error(now, now.saturating_sub(sent));
        } else {
            plan.report_latency(endpoint, now, now.saturating_sub(sent));
        }
        if let Some(reason) = failure {
            plan.report_failure(endpoint, reason, now);
        } else if plan.policy.purpose().reports_health() {
            plan.balancer.succeeded(endpoint, now, sent);
        }
        if matches!(outcome, Outcome::Response(status) if plan.policy.covers(status.as_u16())) {
            return self.on_retryable_status(&ended).unwrap_or_else(|failure| self.fail(failure));
        }
        Recorded::Accepted
    }

    fn fail(&mut self, failure: Failure) -> Recorded {
        self.pending = Some(Pending::Fail(failure));
        Recorded::Discarded
    }

    fn on_retryable_status(&mut self, ended: &Ended<'_>) -> Result<Recorded, Failure> {
        let plan = ended.plan;
        if !self.can_replay(ended) || !plan.request.is_some_and(|it| plan.policy.may_resend_after_status(it.method)) {
            return Ok(Recorded::Accepted);
        }
        let pause = self.backoff(plan);
        if !plan.has_time_for(pause, ended.now) {
            // No acceptable response can come in time.
            return Err(Failure::Timeout);
        }
        if !ended.take_retry_budget("status")? {
            return Ok(Recorded::Accepted);
        }
        self.maybe_received = true;
        self.new_connection = false;
        self.excluded.push(ended.endpoint.address);
        self.failure = Some(Failure::Broken(Fault::Connection));
        Ok(self.retry(ended, "status", pause))
    }

    #[cold]
    fn on_error(&mut self, ended: &Ended<'_>, error: AttemptError) -> Result<Recorded, Failure> {
        // The client's body says nothing about the endpoint.
        if let Some(failure) = ended.plan.body_failure() {
            return Err(failure);
        }
        match error {
            // Nor does a stale connection. The next attempt dials, so this happens at most once.
            AttemptError::Stale => {
                self.redial(ended);
                Ok(self.retry(ended, "stale", Duration::ZERO))
            }
            AttemptError::Node(cause) => Ok(self.on_peer_failure(ended, cause)),
            AttemptError::Refused(reason) => self.on_refusal(ended, reason),
            AttemptError::Terminating => {
                self.is_table_outdated = true;
                self.on_refusal(ended, if ended.plan.is_connection() { "connect" } else { "refused" })
            }
            AttemptError::Handshake => {
                self.tls_failed = true;
                self.failure.take_if(|failure| *failure == Failure::Refused);
                self.on_refusal(ended, "tls")
            }
            AttemptError::Broken(broken) => self.on_broken(ended, broken),
            AttemptError::Denied(reason) => self.on_denial(ended, reason),
            // Other endpoints are tried first, and this one again with a newer table.
            AttemptError::UnknownPod => {
                self.unknown_pods.push(ended.endpoint.address);
                self.excluded.push(ended.endpoint.address);
                if !self.maybe_received {
                    self.failure = Some(Failure::Denied(Denial::UnknownPod.name()));
                }
                Ok(Recorded::Discarded)
            }
            AttemptError::Revoked => Err(Failure::Revoked),
            AttemptError::TimedOut => self.on_timeout(ended),
        }
    }

    fn on_peer_failure(&mut self, ended: &Ended<'_>, cause: NodeFailure) -> Recorded {
        let Endpoint { address, node, .. } = ended.endpoint;
        if ended.plan.is_connection() {
            // An enrolled client reaches the node's unenrolled pods without its peer, so they stay eligible.
            self.count += 1;
            self.exclude_refusing(ended, ended.endpoint);
        } else {
            // No pod was tried, so this does not count as an attempt.
            self.failed_peers += 1;
            for other in ended.plan.port.endpoints.iter().filter(|other| other.node == *node) {
                self.exclude_refusing(ended, other);
            }
        }
        match cause {
            NodeFailure::Draining => self.fallback = Some(*address),
            // Prefer a node that is known to be up over one that may be down.
            NodeFailure::Dead => self.fallback = self.fallback.or(Some(*address)),
            NodeFailure::Full if self.maybe_received => {}
            NodeFailure::Full => self.failure = Some(Failure::PeerOverloaded),
        }
        self.retry(ended, cause.name(), Duration::ZERO)
    }

    fn on_refusal(&mut self, ended: &Ended<'_>, reason: &'static str) -> Result<Recorded, Failure> {
        let plan = ended.plan;
        self.count += 1;
        self.exclude_refusing(ended, ended.endpoint);
        ended.blame(self.refusal());
        if !plan.policy.retries_refusal() || !plan.is_in_failover_time(ended.now) {
            return Err(self.failure.unwrap_or(self.refusal()));
        }
        // By default there is no pause while untried endpoints remain.
        let pauses = plan.policy.has_backoff() || self.has_tried_all(plan);
        Ok(self.retry(ended, reason, if pauses { self.backoff(plan) } else { Duration::ZERO }))
    }

    fn on_broken(&mut self, ended: &Ended<'_>, broken: Broken) -> Result<Recorded, Failure> {
        self.count += 1;
        let failure = Failure::Broken(broken.fault);
        // The pod may only have closed an idle connection.
        let was_idle = broken.reused && broken.silent;
        if !was_idle {
            ended.count_error();
            ended.blame(failure);
        }
        if !ended.plan.policy.retries_abort(broken) || !self.may_resend(ended) {
            return Err(failure);
        }
        // A closed idle connection is no sign of overload, and must not fail an authorization check.
        let is_free = was_idle && matches!(ended.plan.policy.purpose(), Purpose::Check | Purpose::Mirror);
        if !is_free && !ended.take_retry_budget("broken")? {
            return Err(failure);
        }
        self.failure = Some(failure);
        if broken.reused {
            self.redial(ended);
        } else {
            self.fallback = self.fallback.or(broken.peer_lost.then_some(ended.endpoint.address));
            self.excluded.push(ended.endpoint.address);
        }
        Ok(self.retry(ended, "broken", self.backoff(ended.plan)))
    }

    fn on_timeout(&mut self, ended: &Ended<'_>) -> Result<Recorded, Failure> {
        let plan = ended.plan;
        self.count += 1;
        if plan.policy.purpose() == Purpose::Picker {
            return Err(Failure::Timeout);
        }
        if plan.request.is_some_and(|request| request.body.awaited()) {
            return Err(Failure::ClientSlow);
        }
        ended.count_error();
        if !ended.blames_endpoint || !plan.policy.purpose().reports_health() {
            return Err(Failure::Timeout);
        }
        ended.blame(Failure::Timeout);
        // Waiting as long again is only worthwhile if the rule asks for retries.
        let resends = if plan.policy.retries_timeout() && self.may_resend(ended) {
            ended.take_retry_budget("timeout")
        } else {
            Ok(false)
        };
        if resends != Ok(true) {
            plan.metrics.backends.failed(plan.backend, Failure::Timeout.reply().reason);
            return Err(resends.err().unwrap_or(Failure::Timeout));
        }
        self.excluded.push(ended.endpoint.address);
        self.failure = Some(Failure::Timeout);
        Ok(self.retry(ended, "timeout", self.backoff(plan)))
    }

    /// A denial does not count against the endpoint. Others are still tried, because their pods may have other labels.
    fn on_denial(&mut self, ended: &Ended<'_>, reason: &'static str) -> Result<Recorded, Failure> {
        self.denied = true;
        self.count += 1;
        self.excluded.push(ended.endpoint.address);
        // An earlier failure tells an HTTP client whether it may retry. A connection's reason is only for operators.
        let failure = self.failure.filter(|_| !ended.plan.is_connection()).unwrap_or(Failure::Denied(reason));
        self.failure = Some(failure);
        if self.has_tried_all(ended.plan) && self.fallback.is_none() && self.unknown_pods.is_empty() {
            return Err(failure);
        }
        Ok(Recorded::Retry(reason))
    }

    /// Schedules the next attempt after `pause`, if the deadline allows it.
    fn retry(&mut self, ended: &Ended<'_>, reason: &'static str, pause: Duration) -> Recorded {
        let failure = self.failure.unwrap_or(self.refusal());
        self.failure = Some(failure);
        if !pause.is_zero() {
            let has_time = ended.plan.has_time_for(pause, ended.now);
            self.pending = Some(if has_time { Pending::Backoff(pause) } else { Pending::Fail(failure) });
        }
        Recorded::Retry(reason)
    }

    /// Records that an attempt may have reached a pod, and returns whether the request may be sent again.
    fn may_resend(&mut self, ended: &Ended<'_>) -> bool {
        let plan = ended.plan;
        self.maybe_received = true;
        plan.request.is_some_and(|request| plan.policy.may_resend(request.method, !request.body.is_empty()))
            && self.can_replay(ended)
            && plan.has_time_for(Duration::ZERO, ended.now)
    }

    /// Whether the policy has an attempt left, and the body is still buffered.
    fn can_replay(&self, ended: &Ended<'_>) -> bool {
        self.count < ended.plan.policy.attempts()
            && ended.plan.request.is_some_and(|request| request.body.returns())
            && ended.plan.is_in_failover_time(ended.now)
    }

    fn backoff(&self, plan: &Plan<'_>) -> Duration {
        if plan.policy.has_retries() { plan.policy.pause(self.count, rand::random()) } else { Duration::ZERO }
    }

    fn has_tried_all(&self, plan: &Plan<'_>) -> bool {
        self.excluded.len() >= plan.port.endpoints.len()
            && plan.port.endpoints.iter().all(|endpoint| self.excluded.contains(&endpoint.address))
    }

    fn redial(&mut self, ended: &Ended<'_>) {
        self.new_connection = true;
        if ended.via == Via::Fallback {
            self.fallback = Some(ended.endpoint.address);
        }
    }

    /// Excludes an endpoint, and makes the load balancer prefer others for a while.
    fn exclude_refusing(&mut self, ended: &Ended<'_>, endpoint: &Endpoint) {
        if !ended.plan.is_connection() {
            endpoint.state.observe_refusal(ended.now);
        }
        self.refusals += 1;
        self.excluded.push(endpoint.address);
    }
}

impl Ended<'_> {
    /// Lowers the endpoint's share of the requests. Connections are balanced by their number alone.
    fn count_error(&self) {
        if !self.plan.is_connection() {
            self.endpoint.state.count_error();
        }
    }

    fn blame(&self, failure: Failure) {
        if self.blames_endpoint {
            let reason = if self.plan.is_connection() { failure.connection_reason() } else { failure.reply().reason };
            self.plan.report_failure(self.endpoint, reason, self.now);
        }
    }

    /// Takes one retry from the port's budget. Returns false if the default budget is spent, and fails if that of an
    /// XBackendTrafficPolicy is.
    fn take_retry_budget(&self, reason: &'static str) -> Result<bool, Failure> {
        let port = self.plan.port;
        if port.retries.withdraw(port, self.now) {
            return Ok(true);
        }
        self.plan.metrics.retried(reason, "over_budget");
        if port.retry.is_some() { Err(Failure::BudgetSpent) } else { Ok(false) }
    }
}

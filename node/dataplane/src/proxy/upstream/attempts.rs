//! The attempt loop of client requests, subrequests and layer 4, as a state machine without I/O or a clock.
//!
//! A caller asks [`Attempts::next`] what to do, sends or waits, and passes each result to [`Attempts::record`]. All
//! times are nanoseconds of the proxy's clock.

mod outage;
mod plan;
mod record;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::Duration;

use meshgate_core::balance::Picked;
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::Endpoint;

use super::attempt::Attempt;
use super::failure::Failure;
use super::retry::{DEFAULT_ATTEMPTS, DEFAULT_REFUSALS, OUTDATED_TABLE_GRACE, Purpose, ROLLOUT_GRACE};
use crate::proxy::exchange::InFlight;
use crate::proxy::policy::authorization::UNKNOWN_POD_GRACE;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::fault::Fault;

pub(crate) use plan::{Plan, after};
pub(crate) use record::{Outcome, Recorded, Timing};

/// What the caller does next.
pub(crate) enum Next<'a> {
    /// Make this attempt. The guard counts it as load on its endpoint.
    Send(Attempt<'a>, InFlight),
    /// Sleep, and ask again.
    Backoff(Duration),
    /// Wait briefly for a newer table, and ask again with a plan for the current one.
    AwaitTable,
    /// Give up.
    Fail(Failure),
}

/// What must happen before another endpoint is picked.
#[derive(Clone, Copy)]
enum Pending {
    Backoff(Duration),
    Table { newer_than: SnapshotId, until: u64 },
    CurrentTable,
    Fail(Failure),
}

/// The attempts of one request or connection. It allocates only after a failure.
#[derive(Default)]
pub(crate) struct Attempts {
    pending: Option<Pending>,
    /// The attempts that count against the policy's limit.
    count: u32,
    /// The number of unavailable peers.
    failed_peers: u32,
    /// The number of endpoints that refused.
    refusals: usize,
    /// Every endpoint of a table has refused.
    all_refused: bool,
    /// Endpoints that are not picked again.
    excluded: Vec<SocketAddr>,
    /// Those of them whose pods are not known yet, so policies cannot be evaluated.
    unknown_pods: Vec<SocketAddr>,
    /// An endpoint whose peer is unavailable, but which may be dialled directly.
    fallback: Option<SocketAddr>,
    /// The result if no further attempt succeeds.
    failure: Option<Failure>,
    /// A pooled connection was stale, so the next attempt dials.
    new_connection: bool,
    /// The TLS handshake with an endpoint failed.
    tls_failed: bool,
    /// A pod may have received the request. The failure must then not suggest that a retry is safe.
    maybe_received: bool,
    /// Policies denied it at an endpoint. Unlike a refusal, that is no sign of a rollout.
    denied: bool,
    /// An endpoint was left out because it is at a limit.
    is_at_limit: bool,
    /// An endpoint has neither accepted nor refused.
    is_in_outage: bool,
    /// An endpoint's peer knows that the pod is terminating, and that another is ready.
    is_table_outdated: bool,
    /// The caller has been told to look for a newer table.
    has_awaited_table: bool,
}

impl Attempts {
    /// Decides the next step.
    pub(crate) fn next<'a>(&mut self, plan: &Plan<'a>, now: u64) -> Next<'a> {
        match self.pending {
            None => {}
            Some(Pending::Fail(failure)) => return Next::Fail(failure),
            Some(Pending::Backoff(pause)) => {
                self.pending = None;
                return Next::Backoff(pause);
            }
            Some(Pending::CurrentTable) => {
                self.pending = None;
                return Next::AwaitTable;
            }
            Some(Pending::Table { .. }) if !plan.has_time_for(Duration::ZERO, now) => {
                return Next::Fail(Failure::Timeout);
            }
            Some(Pending::Table { newer_than, until }) => {
                // A connection's wait for a new pod also ends by time alone.
                let may_have_expired = plan.is_connection() && !self.unknown_pods.is_empty();
                if plan.table <= newer_than && !may_have_expired {
                    return if now < until { Next::AwaitTable } else { Next::Fail(self.give_up(plan)) };
                }
                self.start_over(plan);
            }
        }
        loop {
            let attempt = match self.choose(plan, now) {
                Ok(attempt) => attempt,
                Err(failure) => return self.wait_or_fail(plan, failure, now),
            };
            if let Some(in_flight) = plan.reserve(attempt.endpoint) {
                return Next::Send(attempt, in_flight);
            }
            self.excluded.push(attempt.endpoint.address);
            self.is_at_limit = true;
            self.failure.get_or_insert(Failure::EndpointLimit);
        }
    }

    /// The failure for a caller that cannot go on, because the body cannot be replayed or the backend is gone.
    pub(crate) fn give_up(&self, plan: &Plan<'_>) -> Failure {
        plan.body_failure().or(self.failure).unwrap_or(Failure::Broken(Fault::Connection))
    }

    /// Whether attempts that have ended with `failure` found nobody to accept. No pod has the request then, and neither a
    /// policy nor a limit has kept it from one.
    pub(crate) fn found_nobody(&self, failure: Failure) -> bool {
        matches!(failure, Failure::NoEndpoints | Failure::Refused | Failure::Handshake)
            && !(self.maybe_received || self.denied || self.is_at_limit)
    }

    /// The number of attempts so far.
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// Picks an endpoint. As a last resort, one whose peer is unavailable is dialled directly.
    fn choose<'a>(&mut self, plan: &Plan<'a>, now: u64) -> Result<Attempt<'a>, Failure> {
        let new_connection = self.new_connection;
        let usual = |endpoint: &'a Endpoint| Attempt { endpoint, via: plan.peers.via(endpoint), new_connection };
        let fallback = self.fallback.and_then(|address| plan.port.endpoints.iter().find(|it| it.address == address));
        // A session stays on its pod even if the pod's peer is unavailable.
        let is_pinned = fallback.is_some_and(|endpoint| Some(endpoint.id) == plan.pinned);
        let failure = if is_pinned || self.is_exhausted(plan, now) {
            Failure::Refused
        } else {
            match plan.pick(&self.excluded, now) {
                Picked::Endpoint(endpoint) => return Ok(usual(endpoint)),
                Picked::Full if plan.policy_limit.is_some() => Failure::EndpointLimit,
                Picked::Full => Failure::Overloaded,
                Picked::Nothing => Failure::NoEndpoints,
            }
        };
        if let Some(endpoint) = fallback {
            self.fallback = None;
            return Ok(Attempt { endpoint, via: Via::Fallback, new_connection });
        }
        if failure == Failure::NoEndpoints && self.may_revisit(plan) {
            self.excluded.clear();
            if let Picked::Endpoint(endpoint) = plan.pick(&[], now) {
                return Ok(usual(endpoint));
            }
        }
        Err(failure)
    }

    /// Whether an endpoint that has failed may be tried again, now that no other is left.
    fn may_revisit(&self, plan: &Plan<'_>) -> bool {
        match plan.policy.purpose() {
            Purpose::Check => self.maybe_received && self.count == 1,
            _ => plan.policy.has_retries() && self.count > 0,
        }
    }

    /// Whether the attempts are used up, except for a direct dial past an unavailable peer.
    fn is_exhausted(&self, plan: &Plan<'_>, now: u64) -> bool {
        let keeps_looking = || {
            self.may_be_rollout(plan) && self.refusals < DEFAULT_REFUSALS && now < after(plan.started, ROLLOUT_GRACE)
        };
        self.count >= plan.policy.attempts() && !keeps_looking()
            || self.failed_peers >= DEFAULT_ATTEMPTS
            || self.unknown_pods.len() >= DEFAULT_REFUSALS
    }

    /// Whether all endpoints that were tried refused, and the policy allows for a rollout as the cause. A rule with its
    /// own limit of retries allows for a rollout only after every endpoint has refused.
    fn may_be_rollout(&self, plan: &Plan<'_>) -> bool {
        let policy = plan.policy;
        let is_allowed = policy.is_default() || self.all_refused && policy.has_retries() && policy.retries_refusal();
        is_allowed && !self.maybe_received && !self.denied && !self.excluded.is_empty()
    }

    /// No endpoint is left. Waits if a newer table may soon bring one.
    fn wait_or_fail(&mut self, plan: &Plan<'_>, failure: Failure, now: u64) -> Next<'static> {
        self.is_at_limit |= matches!(failure, Failure::Overloaded | Failure::EndpointLimit);
        let failure = *self.failure.get_or_insert(failure);
        if let Some(wait) = self.wait_out_outage(plan, now) {
            return wait;
        }
        self.all_refused |= self.refusals >= plan.port.endpoints.len().max(1);
        let has_attempts = plan.policy.is_default() || self.count < plan.policy.attempts();
        let grace = if plan.awaits_unknown_pods && !self.unknown_pods.is_empty() && !self.maybe_received && has_attempts
        {
            UNKNOWN_POD_GRACE
        } else if plan.awaits_rollout && self.may_be_rollout(plan) {
            if self.is_table_outdated { OUTDATED_TABLE_GRACE } else { ROLLOUT_GRACE }
        } else {
            return Next::Fail(failure);
        };
        let until = after(plan.started, grace);
        // A slow refusal can use up the grace while the newer table arrives, so the current one is always checked once.
        if now >= until && self.has_awaited_table {
            return Next::Fail(failure);
        }
        self.has_awaited_table = true;
        self.pending = Some(Pending::Table { newer_than: plan.table, until });
        Next::AwaitTable
    }

    /// Begins again after a wait. The endpoints that refused stay excluded. If the rule sets its own limit, the count
    /// is reset only in a rollout.
    fn start_over(&mut self, plan: &Plan<'_>) {
        let count = if plan.policy.is_default() || self.may_be_rollout(plan) { 0 } else { self.count };
        self.excluded.retain(|address| !self.unknown_pods.contains(address));
        *self = Attempts {
            count,
            all_refused: self.all_refused,
            failure: (!self.denied && !self.excluded.is_empty()).then(|| self.refusal()),
            excluded: std::mem::take(&mut self.excluded),
            tls_failed: self.tls_failed,
            is_table_outdated: self.is_table_outdated,
            has_awaited_table: self.has_awaited_table,
            ..Attempts::default()
        };
    }

    /// The failure if every endpoint refuses.
    fn refusal(&self) -> Failure {
        if self.tls_failed { Failure::Handshake } else { Failure::Refused }
    }
}

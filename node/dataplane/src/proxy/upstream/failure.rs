//! Why no endpoint served a request or connection, and how clients and metrics are told.

use http::StatusCode;
use meshgate_http::BodyFailure;

use super::backend_policy::endpoint_limit_reply;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::reason::REVOKED;
use crate::proxy::transport::fault::Fault;

const POLICY_CHANGED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    REVOKED,
    "a policy or credential changed while this request was running; the backend may have received it. If a new \
     request is refused too, its reply says why",
);

/// GEP-3388 requires the status.
const BUDGET_SPENT: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "retry_budget_spent",
    "the backend failed, and the retryConstraint of its XBackendTrafficPolicy allows no more retries; the backend may \
     have received the request",
);

const WAIT_LIMIT: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "wait_limit",
    "too many requests are waiting for an endpoint already; nothing was sent to the backend, so it is safe to retry",
);

/// The final result of attempts that all failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The backend has no ready endpoint.
    NoEndpoints,
    /// DNS has no address for the backend's host.
    Unresolved,
    /// No endpoint has accepted for as long as the Service lets traffic wait.
    WaitExpired,
    /// Too much traffic waits for endpoints already.
    WaitLimit,
    /// Every endpoint is at this peer's limit of requests.
    Overloaded,
    /// Every endpoint is at a RoutePolicy's limit of requests.
    EndpointLimit,
    /// This peer or the endpoint's is overloaded.
    PeerOverloaded,
    /// Every endpoint that was tried refused.
    Refused,
    /// The same, and with at least one of them the TLS handshake failed.
    Handshake,
    /// Policies deny it, with this `reason`.
    Denied(&'static str),
    /// A policy change ended it.
    Revoked,
    /// A pod may have received the request, but sent no usable response.
    Broken(Fault),
    /// No response came in time.
    Timeout,
    /// The budget of an XBackendTrafficPolicy denied a retry.
    BudgetSpent,
    /// The client's body failed.
    Body(BodyFailure),
    /// The client's body stalled.
    ClientSlow,
}

impl Failure {
    /// The reply to an HTTP client.
    pub(crate) fn reply(self) -> LocalReply {
        match self {
            Failure::NoEndpoints => local_reply::NO_ENDPOINTS,
            Failure::Unresolved => local_reply::UNRESOLVED,
            Failure::WaitExpired => local_reply::WAIT_EXPIRED,
            Failure::WaitLimit => WAIT_LIMIT,
            Failure::Overloaded => local_reply::OVERLOADED,
            Failure::EndpointLimit => endpoint_limit_reply(),
            Failure::PeerOverloaded => local_reply::PEER_OVERLOADED,
            Failure::Refused => local_reply::ALL_REFUSED,
            Failure::Handshake => local_reply::TLS_FAILED,
            Failure::Denied(reason) => local_reply::denied(reason),
            Failure::Revoked => POLICY_CHANGED,
            Failure::Broken(fault) => fault.reply(),
            Failure::Timeout => local_reply::TIMEOUT,
            Failure::BudgetSpent => BUDGET_SPENT,
            Failure::Body(failure) => local_reply::failed_body(failure),
            Failure::ClientSlow => local_reply::CLIENT_SLOW,
        }
    }

    /// The `reason` of a layer 4 connection or flow.
    pub(crate) fn connection_reason(self) -> &'static str {
        if self == Failure::Refused { "all_refused" } else { self.reply().reason }
    }
}

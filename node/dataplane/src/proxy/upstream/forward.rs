//! The retry loop: sends a request to an endpoint of a Service, and to other endpoints where a retry is allowed.

mod failure;
mod timeout;

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version, header, request, response};
use meshgate_core::balance::{Balancer, PickRequest, Picked, Strategy};
use meshgate_core::sanitize;
use meshgate_core::snapshot::{BackendTarget, Timeouts};
use meshgate_core::table::{Endpoint, ServicePort};
use meshgate_http::replay::Replay;

use super::attempt::{AttemptError, Sender};
use super::backend_policy::{BackendPolicy, endpoint_limit_reply};
use super::retry::{BUDGET_SPENT, ROLLOUT_GRACE, RetryPolicy, RetryState};
use crate::proxy::exchange::reply::{VIA, send_local_reply};
use crate::proxy::exchange::response_body::{BodyLimits, BodySource, Guards, ResponseBody};
use crate::proxy::exchange::{Exchange, InFlight};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::policy::revocation::{RevocationWatch, may_be_long_lived};
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::session::StickySession;
use crate::proxy::telemetry::backend_log::{self, BackendId};
use crate::proxy::telemetry::metrics::{OK, Via};
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::pool::PooledBody;
use crate::proxy::transport::upgrade;

pub(crate) use timeout::{DEFAULT_HEAD_TIMEOUT, positive};

/// Debug header with the number of attempts. Set only with [`ProxyContext::debug_headers`].
const ATTEMPTS: HeaderName = HeaderName::from_static("x-meshgate-attempts");

/// How often a request that waits for a newer table checks for one.
pub(crate) const TABLE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Changes the headers of a backend's response.
pub type ResponseHeadHook<'a> = Box<dyn Fn(&mut HeaderMap) + Send + Sync + 'a>;

/// A request on its way to a Service.
#[derive(Clone)]
pub struct Forward<'a> {
    /// The shared state of the process.
    pub context: &'a ProxyContext,
    /// Sends each attempt.
    pub sender: Sender<'a>,
    /// The Service port and its endpoints.
    pub port: &'a ServicePort,
    /// The backend that the port belongs to.
    pub backend: &'a BackendTarget,
    /// The client's session, if the rule has session persistence.
    pub sticky: Option<StickySession<'a>>,
    /// How an endpoint is chosen without a session; `None` is the least loaded.
    pub strategy: Option<Strategy>,
    /// The backend settings of the rule's policies, if it has any policy.
    pub backend_policy: Option<BackendPolicy<'a>>,
    /// The statuses of responses that are dropped, because an error page replaces them.
    pub intercepted: &'a [u16],
    /// The filters' changes to the backend's response.
    pub response_hooks: &'a [ResponseHeadHook<'a>],
    /// Timeouts of the rule.
    pub timeouts: Timeouts,
    /// The request timeout comes from the client's `grpc-timeout`, not from the rule.
    pub has_client_deadline: bool,
    /// The retry policy.
    pub policy: RetryPolicy<'a>,
    /// The request's head, in origin form.
    pub parts: &'a request::Parts,
    /// The request's body.
    pub body: Replay,
}

/// The next step after a failed attempt.
enum NextStep {
    /// Give up with this local reply.
    Reply(LocalReply),
    /// Retry after this pause.
    Retry(Duration),
}

/// Forwards the request. Returns the backend's response, or a local reply.
pub async fn forward(forward: &Forward<'_>, exchange: Box<Exchange>) -> Response<ResponseBody> {
    attempt_loop(forward, RetryState::default(), exchange).await
}

/// Waits for a newer table and continues with its endpoints. Gives up with `reply` once the request is older than
/// `time`, or with a timeout at the request's deadline.
fn retry_with_newer_table<'f>(
    forward: &'f Forward<'_>,
    (tried, time): (RetryState<'static>, Duration),
    reply: LocalReply,
    exchange: Box<Exchange>,
) -> BoxFuture<'f, Response<ResponseBody>> {
    Box::pin(async move {
        let end = forward.request_deadline(&exchange);
        let newer = loop {
            if end.is_some_and(|end| Instant::now() >= end) {
                return send_local_reply(forward.context, exchange, &local_reply::TIMEOUT);
            }
            let view = forward.sender.local.view();
            if view.table.head() > forward.sender.table.head() {
                break Some(view);
            }
            if !exchange.is_younger_than(time) {
                break None;
            }
            tokio::time::sleep(TABLE_POLL_INTERVAL).await;
        };
        let port = newer.as_ref().and_then(|view| match forward.backend {
            BackendTarget::Service { service, port } => Some((view, view.table.service(service, *port)?)),
            BackendTarget::External(_) | BackendTarget::Invalid { .. } => None,
        });
        let Some((view, port)) = port else { return send_local_reply(forward.context, exchange, &reply) };
        let mut newer = forward.clone();
        (newer.port, newer.sender.table) = (port, &view.table);
        attempt_loop(&newer, tried, exchange).await
    })
}

async fn attempt_loop<'f>(
    forward: &Forward<'f>,
    mut tried: RetryState<'f>,
    mut exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    loop {
        let (endpoint, via) = match forward.next_endpoint(&mut tried, &exchange) {
            Ok(next) => next,
            Err(reply) => match tried.table_wait(forward.policy).filter(|time| exchange.is_younger_than(*time)) {
                Some(time) => {
                    return retry_with_newer_table(
                        forward,
                        (tried.for_newer_table(forward.policy), time),
                        reply,
                        exchange,
                    )
                    .await;
                }
                None => return send_local_reply(forward.context, exchange, &reply),
            },
        };
        let Some(in_flight) = forward.reserve(endpoint, &mut tried) else { continue };
        let Some(body) = forward.body.attempt() else {
            // The body can no longer be replayed. If every endpoint refused it, report that rather than a broken
            // request.
            let refused = tried.last_reply.filter(|_| !forward.body.broke());
            return send_local_reply(forward.context, exchange, &refused.unwrap_or_else(|| forward.aborted_reply()));
        };
        exchange.record_attempt(endpoint, via);
        let timeouts = forward.attempt_timeouts(&exchange);
        let how = (tried.dial, exchange.carriage());
        let attempt = pin!(forward.sender.send((endpoint, via), how, forward.parts, body));
        let attempted = timeouts.wait(attempt, || forward.sender.permit((endpoint, via), forward.parts)).await;
        let (now, waited) = exchange.record_attempt_end();
        let then = match attempted {
            Ok((parts, inner)) => {
                endpoint.state.observe(now, waited);
                forward.record_status(parts.status, endpoint, &exchange);
                match forward.retry_on_status(parts.status, endpoint, &mut tried, &mut exchange) {
                    Some(then) => then,
                    None => {
                        tried.attempts += 1;
                        let attempt = (endpoint, via, tried.attempts);
                        return forward.finish_response(attempt, parts, inner, in_flight, exchange);
                    }
                }
            }
            Err(failed) => {
                tried.maybe_received |= matches!(failed, AttemptError::Broken { .. } | AttemptError::TimedOut);
                forward.on_failure(failed, (endpoint, via), &mut tried, &mut exchange)
            }
        };
        drop(in_flight);
        match then {
            NextStep::Reply(_) if tried.over_budget => {
                return send_local_reply(forward.context, exchange, &BUDGET_SPENT);
            }
            NextStep::Reply(reply) => return send_local_reply(forward.context, exchange, &reply),
            NextStep::Retry(pause) if pause.is_zero() => {}
            // Boxed because it is rare. It uses Tokio's timer, because the pause may be shorter than a tick of the
            // thread's timer.
            NextStep::Retry(pause) => Box::pin(tokio::time::sleep(pause)).await,
        }
    }
}

impl<'a> Forward<'a> {
    /// Picks the next endpoint. As a last resort, an endpoint whose peer is unavailable is dialled directly.
    fn next_endpoint(
        &self,
        tried: &mut RetryState<'a>,
        exchange: &Exchange,
    ) -> Result<(&'a Endpoint, Via), LocalReply> {
        let now = exchange.now();
        // Keep a sticky session on its pod even if the pod's peer is unavailable.
        if let Some(endpoint) = tried.fallback.take_if(|endpoint| Some(endpoint.id) == self.sticky_endpoint()) {
            return Ok((endpoint, Via::Fallback));
        }
        let over = tried.is_exhausted(self.policy, tried.attempts > 0 && exchange.is_younger_than(ROLLOUT_GRACE));
        let mut full = false;
        if !over {
            match self.pick(tried, now) {
                Picked::Endpoint(endpoint) => return Ok((endpoint, self.sender.via(endpoint))),
                Picked::Full => full = true,
                Picked::Nothing => {}
            }
        }
        if let Some(endpoint) = tried.fallback.take() {
            return Ok((endpoint, Via::Fallback));
        }
        // Every endpoint has been tried and the rule allows more attempts, so start over.
        if !over && !full && self.policy.has_retries() && tried.attempts > 0 {
            tried.refused.clear();
            if let Picked::Endpoint(endpoint) = self.pick(tried, now) {
                return Ok((endpoint, self.sender.via(endpoint)));
            }
        }
        let none = match (over, full) {
            (true, _) => local_reply::ALL_REFUSED,
            (_, true) if self.policy_limit().is_some() => endpoint_limit_reply(),
            (_, true) => local_reply::OVERLOADED,
            _ => local_reply::NO_ENDPOINTS,
        };
        Err(tried.last_reply.take().unwrap_or(none))
    }

    fn balancer(&self) -> Balancer<'_> {
        self.backend_policy.as_ref().map_or(Balancer::DEFAULT, |policy| policy.balancer(self.context))
    }

    fn policy_limit(&self) -> Option<u32> {
        self.backend_policy.as_ref()?.limit()
    }

    /// Counts the request as in flight. A policy's limit is exact, so this fails if another thread has taken the
    /// endpoint's last place since it was picked.
    fn reserve(&self, endpoint: &Endpoint, tried: &mut RetryState<'_>) -> Option<InFlight> {
        let Some(limit) = self.policy_limit() else { return Some(InFlight::new(&endpoint.state)) };
        let in_flight = InFlight::within(&endpoint.state, limit);
        if in_flight.is_none() {
            tried.refused.push(endpoint.address);
            tried.last_reply.get_or_insert_with(endpoint_limit_reply);
        }
        in_flight
    }

    /// The ID of the endpoint that the client's login or session is pinned to.
    fn sticky_endpoint(&self) -> Option<u64> {
        let of_login = self.sender.connection.logins.endpoint(self.port).map(|endpoint| endpoint.id);
        of_login.or_else(|| Some(self.sticky.as_ref()?.session?.endpoint))
    }

    fn pick(&self, tried: &RetryState<'_>, now: u64) -> Picked<'a> {
        let pick_request = PickRequest {
            now,
            entropy: rand::random(),
            exclude: &tried.refused,
            wanted: self.sticky_endpoint(),
            client: self.sender.connection.client_address(&self.parts.headers),
            limit: self.policy_limit().unwrap_or(self.context.max_requests_per_endpoint),
            may_try: true,
        };
        self.balancer().pick(self.port, &pick_request, self.strategy)
    }

    /// Updates the endpoint's health from its response status.
    fn record_status(&self, status: StatusCode, endpoint: &Endpoint, exchange: &Exchange) {
        match status {
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
                self.record_failure(endpoint, backend_log::status_reason(status), exchange);
            }
            _ => self.balancer().succeeded(endpoint, exchange.now(), exchange.sent()),
        }
    }

    /// Counts a failure against the endpoint. If that keeps failing, logs its backend with `reason`.
    fn record_failure(&self, endpoint: &Endpoint, reason: &'static str, exchange: &Exchange) {
        let ejected = self.balancer().failed(self.port, endpoint, exchange.now());
        if backend_log::is_failing(endpoint) {
            self.context.metrics.backends.keeps_failing(BackendId::of(self.backend), reason, Some(endpoint.address));
        }
        if ejected {
            tracing::debug!(endpoint = %endpoint.address, "endpoint ejected after consecutive failures");
            exchange.record_ejection();
        }
    }

    /// Decides whether to retry after this status. Returns `None` to forward the response. If the request's deadline
    /// would pass during the backoff, the result is a timeout, because no acceptable response came in time.
    fn retry_on_status(
        &self,
        status: StatusCode,
        endpoint: &'a Endpoint,
        tried: &mut RetryState<'a>,
        exchange: &mut Exchange,
    ) -> Option<NextStep> {
        if !self.policy.covers(status.as_u16()) || tried.attempts + 1 >= self.policy.attempts() || !self.body.returns()
        {
            return None;
        }
        if !self.policy.may_resend_after_status(&self.parts.method) || !self.is_in_failover_time(exchange) {
            return None;
        }
        let pause = self.policy.pause(tried.attempts + 1, rand::random());
        if !self.has_time_for(pause, exchange) {
            return Some(NextStep::Reply(local_reply::TIMEOUT));
        }
        if !self.take_retry_budget("status", tried, exchange) {
            return tried.over_budget.then_some(NextStep::Reply(BUDGET_SPENT));
        }
        tried.attempts += 1;
        tried.maybe_received = true;
        tried.dial = false;
        tried.refused.push(endpoint.address);
        tried.last_reply = Some(local_reply::UPSTREAM_BROKEN);
        exchange.record_retry("status");
        Some(NextStep::Retry(pause))
    }

    /// Takes one retry from the retry budget. Returns false if the budget is spent.
    fn take_retry_budget(&self, reason: &'static str, tried: &mut RetryState<'_>, exchange: &Exchange) -> bool {
        let affords = self.port.retries.withdraw(self.port, exchange.now());
        if !affords {
            self.context.metrics.retried(reason, "over_budget");
            tried.over_budget = self.port.retry.is_some();
        }
        affords
    }

    fn finish_response(
        &self,
        (endpoint, via, attempts): (&Endpoint, Via, u32),
        mut parts: response::Parts,
        inner: BodySource,
        in_flight: InFlight,
        mut exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        self.body.forget();
        if self.intercepted.contains(&parts.status.as_u16()) {
            return send_local_reply(self.context, exchange, &LocalReply::intercepted(parts.status, &parts.headers));
        }
        let upgraded = match upgrade::validate_response(self.parts, &mut parts) {
            Ok(upgraded) => upgraded,
            Err(refused) => return send_local_reply(self.context, exchange, &refused),
        };
        if let Err(refused) = sanitize::response_within(&mut parts, self.context.max_header_bytes) {
            Fault::InvalidResponse.log(endpoint.address, &refused.reason);
            return send_local_reply(self.context, exchange, &local_reply::RESPONSE_REFUSED);
        }
        self.response_hooks.iter().for_each(|hook| hook(&mut parts.headers));
        if let Some(sticky) = &self.sticky {
            sticky.set_token(self.backend, endpoint, &mut parts.headers);
        }
        if self.context.debug_headers {
            parts.headers.insert(VIA, HeaderValue::from_static(via.name()));
            parts.headers.insert(ATTEMPTS, HeaderValue::from(attempts));
        }
        parts.version = Version::HTTP_11;
        parts.extensions = meshgate_http::keep_spelling(&parts.extensions);
        exchange.record_response(parts.status, OK, false);
        if let Some(upgraded) = upgraded {
            let upgraded = self.sender.revocable((endpoint, via), self.parts, upgraded);
            let body = ResponseBody::upgraded(exchange, in_flight, upgraded.copied());
            parts.extensions.insert(upgraded);
            return Response::from_parts(parts, body);
        }
        let timer = &self.sender.local.timer;
        let deadline = self.deadline(&exchange).map(|at| timer.at(at));
        let idle = self.timeouts.idle.and_then(positive).map(|idle| (idle, timer.at(Instant::now() + idle)));
        let length = self.length(&parts);
        // Over HTTP/2, a pod can send a body where none is allowed. Drop it.
        let inner = if self.has_no_body(parts.status) { BodySource::Pooled(PooledBody::none()) } else { inner };
        let revocation = may_be_long_lived(length).then(|| {
            let stream = self.sender.describe((endpoint, via), self.parts);
            RevocationWatch::new(timer, |_| stream)
        });
        let limits = deadline.is_some() || idle.is_some() || revocation.is_some();
        let limits = limits.then(|| Box::new(BodyLimits { deadline, idle, revocation }));
        let guards = Guards { exchange, in_flight, limits };
        Response::from_parts(parts, ResponseBody::backend(inner, guards, length))
    }

    /// The length of the response body, if it is known.
    fn length(&self, parts: &response::Parts) -> Option<u64> {
        let length = parts.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        if self.has_no_body(parts.status) { Some(0) } else { length }
    }

    /// Whether the response has no body, whatever its headers say (RFC 9112 6.3).
    fn has_no_body(&self, status: StatusCode) -> bool {
        self.parts.method == Method::HEAD || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
    }
}

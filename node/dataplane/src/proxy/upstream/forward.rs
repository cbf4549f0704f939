//! Forwards a client's request: makes the attempts that [`Attempts`] asks for, and prepares the response.

mod cancellation;
mod later_rounds;
mod picked;
mod timeout;

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version, header, request, response};
use http_body::Body as _;
use meshgate_core::balance::Strategy;
use meshgate_core::sanitize;
use meshgate_core::sanitize::UnverifiedProxyHeaders;
use meshgate_core::snapshot::{AppProtocol, BackendTarget, Key, Kind, Timeouts};
use meshgate_core::table::{Endpoint, ServicePort};
use meshgate_http::replay::Replay;

use super::attempt::{Attempt, AttemptError, AttemptResult, Sender};
use super::attempts::{Attempts, Next, Outcome, Plan, Recorded, Timing, after};
use super::backend_policy::BackendPolicy;
use super::destination::poll_newer_table;
use super::first_attempt::FirstAttempt;
use super::picker::PickerCall;
use super::retry::RetryPolicy;
use crate::proxy::exchange::framing::{self, Message};
use crate::proxy::exchange::reply::{VIA, send_local_reply};
use crate::proxy::exchange::response_body::{BodyLimits, BodySource, Guards, ResponseBody};
use crate::proxy::exchange::{Exchange, InFlight};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::policy::revocation::{RevocationWatch, may_be_long_lived};
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::session::StickySession;
use crate::proxy::state::view::View;
use crate::proxy::telemetry::metrics::OK;
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::pool::PooledBody;
use crate::proxy::transport::upgrade;
pub(super) use cancellation::CancellationGuard;
pub(crate) use later_rounds::Unserved;
use later_rounds::{Interrupted, continue_with, local_reply_after};

pub(crate) use timeout::{DEFAULT_HEAD_TIMEOUT, positive};

/// Debug header with the number of attempts. Set only with [`ProxyContext::debug_headers`].
pub(crate) const ATTEMPTS: HeaderName = HeaderName::from_static("x-meshgate-attempts");

/// The response header in which a backend names another path to serve.
const ACCEL_REDIRECT: HeaderName = HeaderName::from_static("x-accel-redirect");

/// The extension of a response whose backend asks for another path. No filter can set or remove it.
#[derive(Clone)]
pub(crate) struct AccelRedirect(pub HeaderValue);

/// Changes the headers of a backend's response.
pub(crate) type ResponseHeadHook<'a> = Box<dyn Fn(&mut HeaderMap) + Send + Sync + 'a>;

/// A request on its way to a Service.
#[derive(Clone)]
pub(crate) struct Forward<'a> {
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
    /// An error status that is no fault, because the pod is asked for it.
    pub expected_status: Option<StatusCode>,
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
    /// What follows from earlier backends and rounds of attempts.
    pub round: Round,
    /// The call in which an endpoint picker has chosen the endpoints. Such a request begins with [`forward_late`].
    pub picker: Option<&'a PickerCall>,
}

/// The circumstances of one round of attempts. The default is that of an ordinary request.
#[derive(Clone, Copy, Default)]
pub(crate) struct Round {
    /// When it began, if that is not when the request arrived. The waits for a newer table count from then.
    pub began: Option<u64>,
    /// Another backend gets the request if this one does not accept it, so the request does not wait.
    pub has_alternative: bool,
    /// The request has waited for an endpoint, and does so again in place of the short wait for a rollout.
    pub has_waited: bool,
}

/// The backend's response, or a request that has none.
pub(crate) type Forwarded = Result<Response<ResponseBody>, Box<Unserved>>;

/// Forwards the request, beginning with the `first` attempt if that is chosen.
pub(crate) async fn forward(
    forward: &Forward<'_>,
    first: Option<Box<FirstAttempt<'_>>>,
    exchange: Box<Exchange>,
) -> Forwarded {
    match attempt_loop(forward, Attempts::default(), first, exchange.now(), exchange).await {
        ControlFlow::Break(response) => Ok(response),
        ControlFlow::Continue(next) => continue_with(forward, next).await,
    }
}

/// Forwards a request that has waited, to the endpoints that its backend has now.
pub(crate) fn forward_late<'f>(forward: &'f Forward<'_>, exchange: Box<Exchange>) -> BoxFuture<'f, Forwarded> {
    let next = Ok(forward.sender.local.view());
    continue_with(forward, Box::new(Interrupted { next, attempts: Attempts::default(), exchange }))
}

async fn attempt_loop(
    forward: &Forward<'_>,
    mut attempts: Attempts,
    mut first: Option<Box<FirstAttempt<'_>>>,
    mut now: u64,
    mut exchange: Box<Exchange>,
) -> ControlFlow<Response<ResponseBody>, Box<Interrupted>> {
    let plan = forward.plan(&exchange);
    let failure = loop {
        let (next, begun) = match first.take() {
            Some(first) => first.resume(&mut attempts),
            None => (attempts.next(&plan, now), None),
        };
        // The waits are boxed because they are rare.
        match next {
            Next::Send(attempt, in_flight) => {
                let Some(body) = forward.body.attempt() else { break attempts.give_up(&plan) };
                if begun.is_none() {
                    exchange.record_attempt(attempt.endpoint, attempt.via);
                    exchange.record_policy(|| forward.deciding_policy(attempt.endpoint));
                }
                let timeouts = forward.attempt_timeouts(&exchange);
                let sending = pin!(forward.sender.send(attempt, exchange.carriage(), forward.parts, body, begun));
                let permit = || forward.sender.permit((attempt.endpoint, attempt.via), forward.parts);
                let cancellation = CancellationGuard(&attempt.endpoint.state);
                let waiting = pin!(timeouts.wait(sending, permit));
                let result = match forward.picker {
                    None => waiting.await,
                    Some(picker) => Box::pin(picker.watch(waiting)).await,
                };
                cancellation.disarm();
                exchange.record_attempt_end();
                let outcome = forward.outcome(&result, &exchange);
                let timing = Timing { sent: exchange.sent(), now: exchange.now() };
                if let Err(error) = &result {
                    attempts.detect_outage(*error, timing);
                }
                let recorded = attempts.record(&plan, attempt, outcome, timing);
                if let Recorded::Retry(reason) = recorded {
                    exchange.record_retry(reason);
                } else if recorded == Recorded::Accepted
                    && let Ok((parts, inner)) = result
                {
                    let count = attempts.count();
                    return ControlFlow::Break(match forward.picker {
                        None => forward.finish_response(attempt, count, parts, inner, in_flight, exchange),
                        Some(picker) => {
                            let response = Response::from_parts(parts, inner);
                            forward.finish_through(picker, (attempt, count), response, in_flight, exchange).await
                        }
                    });
                }
            }
            // On Tokio's timer, because the pause may be shorter than a tick of the thread's timer.
            Next::Backoff(pause) => Box::pin(tokio::time::sleep(pause)).await,
            Next::AwaitTable => {
                if let Some(view) = Box::pin(poll_newer_table(forward.sender.local, forward.sender.table)).await {
                    return ControlFlow::Continue(Box::new(Interrupted { next: Ok(view), attempts, exchange }));
                }
            }
            Next::Fail(failure) => break failure,
        }
        now = forward.context.clock.now();
    };
    ControlFlow::Continue(Box::new(Interrupted { next: Err(failure), attempts, exchange }))
}

impl Forward<'_> {
    #[inline]
    fn outcome(&self, result: &AttemptResult, exchange: &Exchange) -> Outcome {
        match result {
            Ok((parts, _)) => Outcome::of_response(parts, self.sender.app, self.expected_status),
            // Otherwise any client could eject endpoints with a short deadline.
            Err(AttemptError::TimedOut) if self.is_client_deadline(exchange) => {
                Outcome::ClientSideError(AttemptError::TimedOut)
            }
            // A gRPC server resets the stream at the deadline, and that can be seen before the timer fires.
            Err(AttemptError::Broken(_)) if self.is_past_client_deadline(exchange) => {
                Outcome::ClientSideError(AttemptError::TimedOut)
            }
            Err(error) => Outcome::Error(*error),
        }
    }

    /// Whether the request was sanitized as far as the policies of a newer table need.
    fn is_sanitized_for(&self, newer: &View) -> bool {
        let Some(mark) = self.parts.extensions.get::<UnverifiedProxyHeaders>() else { return true };
        let origin = self.sender.connection.origin();
        newer.inspection(origin.gateway, origin.port(), origin.client.ip()) <= mark.inspection
    }

    fn deciding_policy(&self, endpoint: &Endpoint) -> Option<Arc<Key>> {
        self.sender.connection.origin().ruling(self.context, self.sender.table, endpoint, self.parts).policy
    }

    fn plan(&self, exchange: &Exchange) -> Plan<'_> {
        let mut plan =
            Plan::for_request(&self.sender, self.backend, self.port, self.parts, &self.body, exchange.started());
        plan.policy = self.policy;
        plan.strategy = self.strategy;
        plan.pinned = plan.pinned.or_else(|| Some(self.sticky.as_ref()?.session?.endpoint));
        plan.deadline = self.timeouts.request.and_then(positive).map(|timeout| after(plan.started, timeout));
        plan.started = self.round.began.unwrap_or(plan.started);
        plan.awaits_rollout &= !self.round.has_alternative && !self.round.has_waited;
        if self.picker.is_some() {
            // No table brings another choice.
            (plan.is_ordered, plan.awaits_rollout) = (true, false);
        }
        if let Some(policy) = &self.backend_policy {
            plan.balancer = policy.balancer(self.context);
            plan.policy_limit = policy.limit();
        }
        plan
    }

    fn finish_response(
        &self,
        Attempt { endpoint, via, .. }: Attempt<'_>,
        attempts: u32,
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
            Err(refused) => return local_reply_after(self.context, exchange, &refused, attempts),
        };
        let is_implicit = exchange.is_on_implicit_route();
        let sanitize = if is_implicit { sanitize::implicit_response } else { sanitize::response_within };
        if let Err(refused) = sanitize(&mut parts, self.context.max_header_bytes) {
            Fault::InvalidResponse.log(endpoint.address, &refused.reason);
            return local_reply_after(self.context, exchange, &local_reply::RESPONSE_REFUSED, attempts);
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
        if is_implicit && !parts.headers.contains_key(header::DATE) {
            parts.extensions.insert(meshgate_http::Undated::default());
        }
        exchange.record_response(parts.status, OK, false);
        exchange.record_grpc_status(&parts);
        if let Some(target) = self.take_accel_headers(&mut parts.headers).filter(|_| upgraded.is_none()) {
            parts.extensions.insert(AccelRedirect(target));
            // An empty body of a backend would end the exchange.
            parts.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(0));
            return Response::from_parts(parts, ResponseBody::local(bytes::Bytes::new(), exchange));
        }
        exchange.record_zone(self.sender.table, endpoint);
        if let Some(upgraded) = upgraded {
            let upgraded = self.sender.revocable((endpoint, via), self.parts, upgraded);
            let body = ResponseBody::upgraded(exchange, in_flight, &upgraded);
            parts.extensions.insert(upgraded);
            return Response::from_parts(parts, body);
        }
        exchange.upload = self.body.watch_failure();
        let timer = &self.sender.local.timer;
        let deadline = self.deadline(&exchange).map(|at| timer.at(at));
        let idle = self.timeouts.idle.and_then(positive).map(|idle| (idle, timer.at(Instant::now() + idle)));
        let mut length = self.length(&parts);
        // Over HTTP/2, a pod can send a body where none is allowed. Drop it.
        let mut inner = if self.has_no_body(parts.status) { BodySource::Pooled(PooledBody::none()) } else { inner };
        let revocation = may_be_long_lived(length).then(|| {
            let stream = self.sender.describe((endpoint, via), self.parts);
            RevocationWatch::new(timer, |_| stream)
        });
        let limits = deadline.is_some() || idle.is_some() || revocation.is_some();
        let limits = limits.then(|| Box::new(BodyLimits { deadline, idle, revocation, is_grpc: false }));
        if self.sender.app == AppProtocol::H2c && exchange.version() < Version::HTTP_2 && !inner.is_end_stream() {
            (inner, length) = self.frame_for_http1(&mut parts.headers, inner, length, &exchange);
        }
        let guards = Guards { exchange, in_flight, limits };
        Response::from_parts(parts, ResponseBody::backend(inner, guards, length))
    }

    /// Removes the headers that are meant for nginx, in a class that replaces it. Returns the path to serve instead.
    fn take_accel_headers(&self, headers: &mut HeaderMap) -> Option<HeaderValue> {
        let is_accel = |name: &&HeaderName| name.as_str().starts_with("x-accel-");
        let applies = self.sender.admitted.is_some_and(|admitted| admitted.matched.route.kind == Kind::Ingress)
            && headers.keys().any(|name| is_accel(&name))
            && self.sender.table.replaces_nginx(self.sender.connection.origin().gateway);
        if !applies {
            return None;
        }
        let target = headers.remove(ACCEL_REDIRECT);
        for name in Vec::from_iter(headers.keys().filter(is_accel).cloned()) {
            headers.remove(name);
        }
        target
    }

    /// Returns the body of an HTTP/2 pod as an HTTP/1 client gets it, with its length if it keeps one.
    #[cold]
    fn frame_for_http1(
        &self,
        headers: &mut HeaderMap,
        body: BodySource,
        length: Option<u64>,
        exchange: &Exchange,
    ) -> (BodySource, Option<u64>) {
        let Some(bytes) = length else { return (body, None) };
        // `TE` is kept only with the value `trailers`.
        let expects_trailers = self.parts.headers.contains_key(header::TE) || framing::announces_trailers(headers);
        if expects_trailers && exchange.version() == Version::HTTP_11 {
            return (BodySource::Remote(framing::in_chunks(headers, body)), None);
        }
        (BodySource::Remote(framing::with_length(body, bytes, exchange.trailer_loss(Message::Response))), length)
    }

    /// The length of the response body, if it is known.
    fn length(&self, parts: &response::Parts) -> Option<u64> {
        if self.has_no_body(parts.status) { Some(0) } else { meshgate_http::declared_length(&parts.headers) }
    }

    /// Whether the response has no body, whatever its headers say (RFC 9112 6.3).
    fn has_no_body(&self, status: StatusCode) -> bool {
        self.parts.method == Method::HEAD || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
    }
}

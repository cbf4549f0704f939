//! The retry loop: sends a request to an endpoint of a Service, and to other endpoints where a retry is allowed.

mod timeout;

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version, header, request, response};
use meshgate_core::balance::{self, Asked, Picked, pick};
use meshgate_core::sanitize;
use meshgate_core::snapshot::{BackendTarget, Timeouts};
use meshgate_core::table::{Endpoint, ServicePort};
use meshgate_http::replay::Replay;

use super::attempt::{Failed, Sender};
use super::retry::{Policy, RENEWAL, Tried};
use crate::proxy::exchange::reply::{VIA, own};
use crate::proxy::exchange::response_body::{Guards, Inner, ResponseBody, Times};
use crate::proxy::exchange::{Exchange, InFlight};
use crate::proxy::local_reply::{self, Answer};
use crate::proxy::policy::revocation::{Lasts, may_last};
use crate::proxy::reason::REVOKED;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::session::Visit;
use crate::proxy::telemetry::metrics::{OK, Via};
use crate::proxy::transport::pool::PooledBody;
use crate::proxy::transport::upgrade;

pub(crate) use timeout::{DEFAULT_HEAD_TIMEOUT, positive};

/// Debug header with the number of attempts. Set only with [`ProxyContext::debug_headers`].
const ATTEMPTS: HeaderName = HeaderName::from_static("x-meshgate-attempts");

/// How often a request that waits for a newer table checks for one.
pub(crate) const LOOK: Duration = Duration::from_millis(10);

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
    pub visit: Option<Visit<'a>>,
    /// The filters' changes to the backend's response.
    pub response_hooks: &'a [ResponseHeadHook<'a>],
    /// Timeouts of the rule.
    pub timeouts: Timeouts,
    /// The request timeout comes from the client's `grpc-timeout`, not from the rule.
    pub hurried: bool,
    /// The retry policy.
    pub policy: Policy<'a>,
    /// The request's head, in origin form.
    pub parts: &'a request::Parts,
    /// The request's body.
    pub body: Replay,
}

/// The next step after a failed attempt.
enum Then {
    /// Give up with this local reply.
    Answer(Answer),
    /// Retry after this pause.
    Again(Duration),
}

/// Forwards the request. Returns the backend's response, or a local reply.
pub async fn forward(forward: &Forward<'_>, exchange: Box<Exchange>) -> Response<ResponseBody> {
    go_on(forward, Tried::default(), exchange).await
}

/// Waits for a newer table and continues with its endpoints. Gives up with `reply` once the request is older than
/// `time`, or with a timeout at the request's deadline.
fn renew<'f>(
    forward: &'f Forward<'_>,
    (tried, time): (Tried<'static>, Duration),
    reply: Answer,
    exchange: Box<Exchange>,
) -> BoxFuture<'f, Response<ResponseBody>> {
    Box::pin(async move {
        let end = forward.end(&exchange);
        let newer = loop {
            if end.is_some_and(|end| Instant::now() >= end) {
                return own(forward.context, exchange, &local_reply::TIMEOUT);
            }
            let view = forward.sender.local.view();
            if view.table.head() > forward.sender.table.head() {
                break Some(view);
            }
            if !exchange.is_younger(time) {
                break None;
            }
            tokio::time::sleep(LOOK).await;
        };
        let port = newer.as_ref().and_then(|view| match forward.backend {
            BackendTarget::Service { service, port } => Some((view, view.table.service(service, *port)?)),
            BackendTarget::Invalid { .. } => None,
        });
        let Some((view, port)) = port else { return own(forward.context, exchange, &reply) };
        let mut newer = forward.clone();
        (newer.port, newer.sender.table) = (port, &view.table);
        go_on(&newer, tried, exchange).await
    })
}

async fn go_on<'f>(forward: &Forward<'f>, mut tried: Tried<'f>, mut exchange: Box<Exchange>) -> Response<ResponseBody> {
    loop {
        let (endpoint, via) = match forward.next(&mut tried, &exchange) {
            Ok(next) => next,
            Err(reply) => match tried.waits(forward.policy).filter(|time| exchange.is_younger(*time)) {
                Some(time) => return renew(forward, (tried.renewed(forward.policy), time), reply, exchange).await,
                None => return own(forward.context, exchange, &reply),
            },
        };
        let Some(body) = forward.body.attempt() else {
            // The body can no longer be replayed. If every endpoint refused it, report that rather than a broken
            // request.
            let refused = tried.last.filter(|_| !forward.body.broke());
            return own(forward.context, exchange, &refused.unwrap_or_else(|| forward.broken()));
        };
        exchange.sends(endpoint, via);
        let in_flight = InFlight::new(&endpoint.state);
        let timeouts = forward.patience(&exchange);
        let how = (tried.dial, exchange.carriage());
        let attempt = pin!(forward.sender.send((endpoint, via), how, forward.parts, body));
        let attempted = timeouts.wait(attempt, || forward.sender.permit(endpoint, forward.parts)).await;
        let (now, waited) = exchange.waited();
        let then = match attempted {
            Ok((parts, inner)) => {
                endpoint.state.observe(now, waited);
                forward.judge(parts.status, endpoint, &exchange);
                match forward.wants_other(parts.status, endpoint, &mut tried, &mut exchange) {
                    Some(then) => then,
                    None => {
                        tried.attempts += 1;
                        return forward.answer((endpoint, via, tried.attempts), parts, inner, in_flight, exchange);
                    }
                }
            }
            Err(failed) => {
                tried.seen |= matches!(failed, Failed::Broken { .. } | Failed::Late);
                forward.failed(failed, (endpoint, via), &mut tried, &mut exchange)
            }
        };
        drop(in_flight);
        match then {
            Then::Answer(reply) => return own(forward.context, exchange, &reply),
            Then::Again(pause) if pause.is_zero() => {}
            // Boxed because it is rare. It uses Tokio's timer, because the pause may be shorter than a tick of the
            // thread's timer.
            Then::Again(pause) => Box::pin(tokio::time::sleep(pause)).await,
        }
    }
}

impl<'a> Forward<'a> {
    /// Picks the next endpoint. As a last resort, an endpoint whose peer is unavailable is dialled directly.
    fn next(&self, tried: &mut Tried<'a>, exchange: &Exchange) -> Result<(&'a Endpoint, Via), Answer> {
        let now = exchange.now();
        // Keep a sticky session on its pod even if the pod's peer is unavailable.
        if let Some(endpoint) = tried.unreached.take_if(|endpoint| Some(endpoint.id) == self.wanted()) {
            return Ok((endpoint, Via::Fallback));
        }
        let over = tried.over(self.policy, tried.attempts > 0 && exchange.is_younger(RENEWAL));
        let mut full = false;
        if !over {
            match self.pick(tried, now) {
                Picked::Endpoint(endpoint) => return Ok((endpoint, self.sender.via(endpoint))),
                Picked::Full => full = true,
                Picked::Nothing => {}
            }
        }
        if let Some(endpoint) = tried.unreached.take() {
            return Ok((endpoint, Via::Fallback));
        }
        // Every endpoint has been tried and the rule allows more attempts, so start over.
        if !over && !full && self.policy.asked() && tried.attempts > 0 {
            tried.refused.clear();
            if let Picked::Endpoint(endpoint) = self.pick(tried, now) {
                return Ok((endpoint, self.sender.via(endpoint)));
            }
        }
        let none = match (over, full) {
            (true, _) => local_reply::ALL_REFUSED,
            (_, true) => local_reply::OVERLOADED,
            _ => local_reply::NO_ENDPOINTS,
        };
        Err(tried.last.take().unwrap_or(none))
    }

    /// The ID of the endpoint that the client's session is pinned to.
    fn wanted(&self) -> Option<u64> {
        Some(self.visit.as_ref()?.session?.endpoint)
    }

    fn pick(&self, tried: &Tried<'_>, now: u64) -> Picked<'a> {
        let asked = Asked {
            now,
            entropy: rand::random(),
            exclude: &tried.refused,
            wanted: self.wanted(),
            client: self.sender.connection.client_address(&self.parts.headers),
            limit: self.context.max_requests_per_endpoint,
            may_try: true,
        };
        pick(self.port, &asked)
    }

    /// Updates the endpoint's health from its response status.
    fn judge(&self, status: StatusCode, endpoint: &Endpoint, exchange: &Exchange) {
        match status {
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
                self.blame(endpoint, exchange);
            }
            _ => endpoint.state.succeeded(exchange.now(), exchange.sent()),
        }
    }

    fn blame(&self, endpoint: &Endpoint, exchange: &Exchange) {
        if balance::failed(self.port, endpoint, exchange.now()) {
            tracing::debug!(endpoint = %endpoint.address, "endpoint ejected after consecutive failures");
            exchange.ejected();
        }
    }

    /// Decides whether to retry after this status. Returns `None` to forward the response. If the request's deadline
    /// would pass during the backoff, the result is a timeout, because no acceptable response came in time.
    fn wants_other(
        &self,
        status: StatusCode,
        endpoint: &'a Endpoint,
        tried: &mut Tried<'a>,
        exchange: &mut Exchange,
    ) -> Option<Then> {
        if !self.policy.covers(status.as_u16()) || tried.attempts + 1 >= self.policy.attempts() || !self.body.returns()
        {
            return None;
        }
        let pause = self.policy.pause(tried.attempts + 1, rand::random());
        if !self.in_time(pause, exchange) {
            return Some(Then::Answer(local_reply::TIMEOUT));
        }
        if !self.affords("status", exchange) {
            return None;
        }
        tried.attempts += 1;
        tried.seen = true;
        tried.dial = false;
        tried.refused.push(endpoint.address);
        tried.last = Some(local_reply::UPSTREAM_BROKEN);
        exchange.again("status");
        Some(Then::Again(pause))
    }

    /// Takes one retry from the retry budget. Returns false if the budget is spent.
    fn affords(&self, reason: &'static str, exchange: &Exchange) -> bool {
        let affords = self.port.retries.withdraw(self.port, exchange.now());
        if !affords {
            self.context.metrics.retried(reason, "over_budget");
        }
        affords
    }

    /// Decides the next step after a failed attempt.
    fn failed(
        &self,
        failed: Failed,
        (endpoint, via): (&'a Endpoint, Via),
        tried: &mut Tried<'a>,
        exchange: &mut Exchange,
    ) -> Then {
        let repeats = self.policy.repeats(&self.parts.method, !self.body.is_empty());
        let mut pause = Duration::ZERO;
        match failed {
            // The client's body failed, which says nothing about the endpoint.
            _ if self.body.broke() => return Then::Answer(self.broken()),
            // A stale connection says nothing about its endpoint. The next attempt dials, so this happens at most once.
            Failed::Stale => {
                tried.redial(endpoint, via);
                exchange.again("stale");
            }
            Failed::Node(why) => {
                tried.node(why, endpoint, self.port, exchange.now());
                exchange.again(why.name());
            }
            Failed::Refused(why) => {
                self.blame(endpoint, exchange);
                tried.attempts += 1;
                tried.record_refusal(endpoint, exchange.now());
                pause = self.pause_after_refusal(tried);
                exchange.again(why);
            }
            Failed::Broken { silent, reused, lost } => {
                if !(reused && silent) {
                    self.blame(endpoint, exchange);
                }
                if !(silent && repeats && self.may_repeat("broken", tried, exchange)) {
                    return Then::Answer(self.broken());
                }
                if reused {
                    tried.redial(endpoint, via);
                } else {
                    tried.broke(endpoint, lost);
                }
                pause = self.pause_after_loss(tried);
            }
            Failed::Denied(why) => return self.denied(why, endpoint, tried, exchange),
            Failed::New => {
                tried.is_new(endpoint);
                return Then::Again(Duration::ZERO);
            }
            Failed::Revoked => return Then::Answer(local_reply::denied(REVOKED)),
            // The backend was still waiting for the client's body.
            Failed::Late if self.body.awaited() => return Then::Answer(local_reply::CLIENT_SLOW),
            // Do not blame the endpoint, or any client could eject endpoints with a short deadline.
            Failed::Late if self.is_clients_time(exchange) => return Then::Answer(local_reply::TIMEOUT),
            Failed::Late => {
                self.blame(endpoint, exchange);
                // Waiting as long again is only worthwhile if the rule asks for retries.
                if !(repeats && self.policy.asked() && self.may_repeat("timeout", tried, exchange)) {
                    return Then::Answer(local_reply::TIMEOUT);
                }
                tried.refused.push(endpoint.address);
                tried.last = Some(local_reply::TIMEOUT);
                pause = self.pause_after_loss(tried);
            }
        }
        self.again(pause, matches!(failed, Failed::Broken { .. }), tried, exchange)
    }

    /// Retries after `pause`, if the request's deadline allows it.
    fn again(&self, pause: Duration, broken: bool, tried: &mut Tried<'a>, exchange: &Exchange) -> Then {
        // Once a pod may have received the request, the reply must not say that a retry is safe.
        if broken || tried.last.is_none() {
            tried.last = Some(if broken { local_reply::UPSTREAM_BROKEN } else { local_reply::ALL_REFUSED });
        }
        let again = pause.is_zero() || self.in_time(pause, exchange);
        if again { Then::Again(pause) } else { Then::Answer(tried.last.take().unwrap_or(local_reply::TIMEOUT)) }
    }

    /// Handles a policy denial at one endpoint. Other endpoints are still tried, because their pods may have other
    /// labels.
    fn denied(&self, why: &'static str, endpoint: &Endpoint, tried: &mut Tried<'a>, exchange: &mut Exchange) -> Then {
        tried.record_denial(endpoint);
        let reply = tried.last.get_or_insert(local_reply::denied(why));
        if tried.refused.len() >= self.port.endpoints.len() {
            return Then::Answer(reply.clone());
        }
        exchange.again(why);
        Then::Again(Duration::ZERO)
    }

    /// Counts an attempt that may have reached a pod, and returns whether a retry may follow.
    fn may_repeat(&self, reason: &'static str, tried: &mut Tried<'a>, exchange: &mut Exchange) -> bool {
        tried.attempts += 1;
        let may = tried.attempts < self.policy.attempts()
            && self.body.returns()
            && self.in_time(Duration::ZERO, exchange)
            && self.affords(reason, exchange);
        if may {
            exchange.again(reason);
        }
        may
    }

    fn pause_after_refusal(&self, tried: &Tried<'_>) -> Duration {
        // By default there is no pause while untried endpoints remain.
        let all_tried = tried.refused.len() >= self.port.endpoints.len();
        let pauses = self.policy.has_backoff() || self.policy.asked() && all_tried;
        if pauses { self.policy.pause(tried.attempts, rand::random()) } else { Duration::ZERO }
    }

    fn pause_after_loss(&self, tried: &Tried<'_>) -> Duration {
        if self.policy.asked() { self.policy.pause(tried.attempts, rand::random()) } else { Duration::ZERO }
    }

    /// The reply to an aborted attempt, depending on whether the client or the backend caused it.
    fn broken(&self) -> Answer {
        match self.body.broke() {
            true if self.body.is_too_large() => local_reply::BODY_TOO_LARGE,
            true => local_reply::CLIENT_BROKEN,
            false => local_reply::UPSTREAM_BROKEN,
        }
    }

    fn answer(
        &self,
        (endpoint, via, attempts): (&Endpoint, Via, u32),
        mut parts: response::Parts,
        inner: Inner,
        in_flight: InFlight,
        mut exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        self.body.forget();
        let upgraded = match upgrade::judge(self.parts, &mut parts) {
            Ok(upgraded) => upgraded,
            Err(refused) => return own(self.context, exchange, &refused),
        };
        if let Err(refused) = sanitize::response(&mut parts) {
            tracing::debug!(reason = refused.reason, "invalid response from backend");
            return own(self.context, exchange, &local_reply::RESPONSE_REFUSED);
        }
        self.response_hooks.iter().for_each(|hook| hook(&mut parts.headers));
        if let Some(visit) = &self.visit {
            visit.answered(self.backend, endpoint, &mut parts.headers);
        }
        if self.context.debug_headers {
            parts.headers.insert(VIA, HeaderValue::from_static(via.name()));
            parts.headers.insert(ATTEMPTS, HeaderValue::from(attempts));
        }
        parts.version = Version::HTTP_11;
        parts.extensions.clear();
        exchange.answers(parts.status, OK, false);
        if let Some(upgraded) = upgraded {
            let upgraded = self.sender.lasting(endpoint, self.parts, upgraded);
            let body = ResponseBody::upgraded(exchange, in_flight, upgraded.copied());
            parts.extensions.insert(upgraded);
            return Response::from_parts(parts, body);
        }
        let timer = &self.sender.local.timer;
        let deadline = self.ends(&exchange).map(|at| timer.at(at));
        let idle = self.timeouts.idle.and_then(positive).map(|idle| (idle, timer.at(Instant::now() + idle)));
        let length = self.length(&parts);
        // Over HTTP/2, a pod can send a body where none is allowed. Drop it.
        let inner = if self.is_bare(parts.status) { Inner::Pooled(PooledBody::none()) } else { inner };
        let lasts = may_last(length).then(|| {
            let stream = self.sender.going_on(endpoint, self.parts);
            Lasts::new(timer, |_| stream)
        });
        let times = deadline.is_some() || idle.is_some() || lasts.is_some();
        let times = times.then(|| Box::new(Times { deadline, idle, lasts }));
        let guards = Guards { exchange, in_flight, times };
        Response::from_parts(parts, ResponseBody::backend(inner, guards, length))
    }

    /// The length of the response body, if it is known.
    fn length(&self, parts: &response::Parts) -> Option<u64> {
        let length = parts.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        if self.is_bare(parts.status) { Some(0) } else { length }
    }

    /// Whether the response has no body, whatever its headers say (RFC 9112 6.3).
    fn is_bare(&self, status: StatusCode) -> bool {
        self.parts.method == Method::HEAD || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
    }
}

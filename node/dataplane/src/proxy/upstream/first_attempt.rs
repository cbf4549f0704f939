//! Makes the first attempt of a request that stays bytes.
//!
//! Only a prompt, complete and usual response ends here. In every other case the attempt is
//! handed to [`forward`](super::forward::forward) as it stands, so failures, retries and revocation have one
//! implementation. The hand-over sends nothing twice.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use http::StatusCode;
use meshgate_core::snapshot::Timeouts;
use meshgate_http::Body;
use meshgate_http::h1::{EncodedRequest, EncodedResponse, Interim, Reply};
use meshgate_http::replay::RETAIN_BODY;
use meshgate_identity::NodeName;
use meshgate_runtime::timer::Deadline;

use super::attempt::{Attempt, Begun, BegunConnection, Sender};
use super::attempts::{Attempts, Next, Outcome, Plan, Timing};
use super::forward::{CancellationGuard, positive};
use crate::proxy::exchange::{Exchange, InFlight};
use crate::proxy::policy::revocation::{REGISTRATION_DELAY, before_deadline};
use crate::proxy::reason::OK;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::pool::login::may_ask_for_login;
use crate::proxy::transport::pool::{Lease, Pool, Target};
use crate::proxy::transport::tunnel::RemoteError;

/// How an attempt reaches its pod.
enum Way<'a> {
    Direct(Target),
    /// Through the peer of this node, whose 1xx responses go to the client.
    Tunnel(&'a Arc<str>, &'a Interim),
}

/// An attempt whose endpoint is picked.
pub(crate) struct FirstAttempt<'a> {
    pub attempts: Attempts,
    pub attempt: Attempt<'a>,
    pub in_flight: InFlight,
    /// Set once the attempt has begun, and is recorded in the exchange.
    pub begun: Option<Begun<'a>>,
}

impl<'a> FirstAttempt<'a> {
    /// Replaces `attempts`, and returns the step that they have decided on, with what has begun of it.
    #[cold]
    pub(super) fn resume(self, attempts: &mut Attempts) -> (Next<'a>, Option<Begun<'a>>) {
        *attempts = self.attempts;
        (Next::Send(self.attempt, self.in_flight), self.begun)
    }

    /// Returns the response after recording its head, or `None` if the attempt must be handed over.
    pub(crate) async fn send(
        &mut self,
        (sender, plan): (&Sender<'a>, &Plan<'_>),
        timeouts: Timeouts,
        request: &'a EncodedRequest<'a>,
        exchange: &mut Exchange,
    ) -> Option<EncodedResponse> {
        let Attempt { endpoint, via, .. } = self.attempt;
        let (context, origin) = (sender.local.context(), sender.connection.origin());
        let ruling = origin.ruling_without_headers(context, sender.table, endpoint, request)?;
        ruling.result().ok()?;
        origin.check_producers(sender.table, endpoint.address, None).ok()?;
        let way = match (via, &endpoint.node) {
            // A peer may refuse a request after it has been sent, so a retry must be able to send it again.
            (Via::Tunnel, Some(node)) if request.body_length <= RETAIN_BODY => Way::Tunnel(node, sender.interim?),
            (Via::Tunnel, _) => return None,
            _ => Way::Direct(sender.target(&origin, endpoint).ok()?),
        };
        exchange.record_attempt(endpoint, via);
        exchange.record_policy(|| ruling.policy);
        let timer = &sender.local.timer;
        // The long path enforces timeouts, and registers a slow request for revocation.
        let mut deadline = match shortest(timeouts) {
            Some(timeout) => timer.at(context.clock.instant(exchange.started()) + timeout.min(REGISTRATION_DELAY)),
            None => timer.after(REGISTRATION_DELAY),
        };
        let cancellation = CancellationGuard(&endpoint.state);
        if request.body_length > 0 {
            exchange.count_body().store(request.body_length as u64, Ordering::Relaxed);
        }
        let is_final = |status: StatusCode| !plan.policy.covers(status.as_u16());
        let result = match &way {
            Way::Direct(target) => exchange_directly(&sender.local.pool, target, request, &mut deadline, is_final)
                .await
                .map_err(Begun::Direct),
            Way::Tunnel(node, interim) => {
                let header = sender.stream_header(origin, endpoint, false, exchange.carriage());
                let is_pod_gone = sender.resumes_until(&origin, endpoint);
                let sending =
                    context.remote.send_encoded(NodeName(Arc::clone(node)), header, request, interim, is_pod_gone);
                let is_final = |response: &EncodedResponse| {
                    let status = response.status();
                    is_final(status) && !may_ask_for_login(status) && response.head_length() <= context.max_header_bytes
                };
                await_peer(sending, deadline, is_final).await
            }
        };
        cancellation.disarm();
        let response = result.map_err(|begun| self.begun = Some(begun)).ok()?;
        exchange.record_attempt_end();
        let timing = Timing { sent: exchange.sent(), now: exchange.now() };
        // The attempts accept every status that their policy does not cover.
        self.attempts.record(plan, self.attempt, Outcome::Response(response.status()), timing);
        exchange.record_response(response.status(), OK, false);
        exchange.record_zone(sender.table, endpoint);
        Some(response)
    }
}

/// The shortest of a rule's timeouts, if it has any.
fn shortest(timeouts: Timeouts) -> Option<Duration> {
    let Timeouts { request, backend_request, idle, send } = timeouts;
    [request, backend_request, idle, send].into_iter().flatten().filter_map(positive).min()
}

/// Dials until the deadline. The error is the dial to go on with.
async fn dial(pool: &Pool, target: &Target, deadline: &mut Deadline) -> Result<Lease<'static>, BegunConnection> {
    let (pool, target) = (pool.clone(), target.clone());
    let dial: BegunConnection = Box::pin(async move { pool.fresh(&target).await });
    match select(dial, deadline).await {
        Either::Left((Ok(lease), _)) => Ok(lease),
        Either::Left((failed, _)) => Err(Box::pin(ready(failed))),
        Either::Right(((), dial)) => Err(dial),
    }
}

/// Sends the request to a pod and reads the response. The error is the connection to go on with.
async fn exchange_directly(
    pool: &Pool,
    target: &Target,
    request: &EncodedRequest<'_>,
    deadline: &mut Deadline,
    is_final: impl FnOnce(StatusCode) -> bool,
) -> Result<EncodedResponse, BegunConnection> {
    let lease = match pool.idle(target) {
        Some(lease) => lease,
        None => Box::pin(dial(pool, target, deadline)).await?,
    };
    let exchanged = lease.exchange_encoded(request, deadline, is_final).await;
    exchanged.map_err(|lease| Box::pin(ready(Ok(*lease))) as BegunConnection)
}

/// Waits for the response of another peer. The error is the exchange to go on with.
async fn await_peer<'a>(
    mut sending: BoxFuture<'a, Result<Reply<Body>, RemoteError>>,
    deadline: Deadline,
    is_final: impl Fn(&EncodedResponse) -> bool,
) -> Result<EncodedResponse, Begun<'a>> {
    let Some(result) = before_deadline(deadline, Pin::new(&mut sending)).await else {
        return Err(Begun::Tunnel(sending));
    };
    let result = match result.map(Reply::into_encoded) {
        Ok(Ok(response)) if is_final(&response) => return Ok(response),
        Ok(Ok(response)) => Ok(Reply::Encoded(response)),
        Ok(Err(response)) => Ok(Reply::Parsed(response)),
        Err(error) => Err(error),
    };
    Err(Begun::Tunnel(Box::pin(ready(result))))
}

//! Makes the first attempt of a request that stays bytes.
//!
//! Only a prompt, complete and usual response of a pod that this peer dials ends here. In every other case the attempt
//! is handed to [`forward`](super::forward::forward) as it stands, so failures, retries and revocation have one
//! implementation. The hand-over sends nothing twice.

use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{Either, select};
use http::StatusCode;
use meshgate_core::snapshot::Timeouts;
use meshgate_http::h1::{EncodedResponse, IndexedRequest, Progress};
use meshgate_runtime::timer::Deadline;

use super::attempt::{Attempt, BegunConnection, Sender};
use super::attempts::{Attempts, Next, Outcome, Plan, Timing};
use super::forward::{CancellationGuard, positive};
use crate::proxy::exchange::{Exchange, InFlight};
use crate::proxy::policy::revocation::REGISTRATION_DELAY;
use crate::proxy::reason::OK;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::pool::{Lease, Pool, Target};

/// An attempt whose endpoint is picked.
pub(crate) struct FirstAttempt<'a> {
    pub attempts: Attempts,
    pub attempt: Attempt<'a>,
    pub in_flight: InFlight,
    /// Set once the attempt has begun, and is recorded in the exchange.
    pub connection: Option<BegunConnection>,
}

impl<'a> FirstAttempt<'a> {
    /// Replaces `attempts`, and returns the step that they have decided on, with its connection.
    #[cold]
    pub(super) fn resume(self, attempts: &mut Attempts) -> (Next<'a>, Option<BegunConnection>) {
        *attempts = self.attempts;
        (Next::Send(self.attempt, self.in_flight), self.connection)
    }

    /// Returns the response after recording it, or `None` if the attempt must be handed over.
    pub(crate) async fn send(
        &mut self,
        (sender, plan): (&Sender<'_>, &Plan<'_>),
        timeouts: Timeouts,
        request: &IndexedRequest,
        exchange: &mut Exchange,
    ) -> Option<EncodedResponse> {
        let Attempt { endpoint, via, .. } = self.attempt;
        if via == Via::Tunnel {
            return None;
        }
        let (context, origin) = (sender.local.context(), sender.connection.origin());
        let ruling =
            origin.ruling_without_headers(context, sender.table, endpoint, request.method(), sender.original)?;
        ruling.result().ok()?;
        let target = sender.target(&origin, endpoint).ok()?;
        exchange.record_attempt(endpoint, via);
        exchange.record_policy(|| ruling.policy);
        let timer = &sender.local.timer;
        // The long path enforces timeouts, and registers a slow request for revocation.
        let mut deadline = match shortest(timeouts) {
            Some(timeout) => timer.at(context.clock.instant(exchange.started()) + timeout.min(REGISTRATION_DELAY)),
            None => timer.after(REGISTRATION_DELAY),
        };
        let cancellation = CancellationGuard(&endpoint.state);
        let result = match connect(&sender.local.pool, target, &mut deadline).await {
            Ok(lease) => {
                if request.body_length() > 0 {
                    exchange.count_body().store(request.body_length() as u64, Ordering::Relaxed);
                }
                exchange_on(lease, plan, request, &mut deadline).await
            }
            Err(connection) => Err(connection),
        };
        cancellation.disarm();
        let response = result.map_err(|connection| self.connection = Some(connection)).ok()?;
        exchange.record_attempt_end();
        let timing = Timing { sent: exchange.sent(), now: exchange.now() };
        // The attempts accept every status that their policy does not cover.
        self.attempts.record(plan, self.attempt, Outcome::Response(response.status()), timing);
        exchange.record_response(response.status(), OK, false);
        exchange.record_zone(sender.table, endpoint);
        exchange.add_sent_bytes(response.body_length() as u64);
        Some(response)
    }
}

/// The shortest of a rule's timeouts, if it has any.
fn shortest(timeouts: Timeouts) -> Option<Duration> {
    let Timeouts { request, backend_request, idle, send } = timeouts;
    [request, backend_request, idle, send].into_iter().flatten().filter_map(positive).min()
}

/// Takes a pooled connection, or dials. The error is the dial to go on with.
async fn connect(pool: &Pool, target: Target, deadline: &mut Deadline) -> Result<Lease<'static>, BegunConnection> {
    if let Some(lease) = pool.idle(&target) {
        return Ok(lease);
    }
    let pool = pool.clone();
    let dial: BegunConnection = Box::pin(async move { pool.fresh(&target).await });
    match select(dial, deadline).await {
        Either::Left((Ok(lease), _)) => Ok(lease),
        Either::Left((failed, _)) => Err(Box::pin(ready(failed))),
        Either::Right(((), dial)) => Err(dial),
    }
}

/// Sends the request and reads the response. The error is the connection to go on with.
async fn exchange_on(
    mut lease: Lease<'static>,
    plan: &Plan<'_>,
    request: &IndexedRequest,
    deadline: &mut Deadline,
) -> Result<EncodedResponse, BegunConnection> {
    let mut progress = Progress::default();
    poll_fn(|cx| match lease.poll_encoded(request.encoded(), &mut progress, cx) {
        Poll::Pending => Pin::new(&mut *deadline).poll(cx),
        ready @ Poll::Ready(()) => ready,
    })
    .await;
    // A 401 may ask for a login that belongs to the connection.
    let is_final = |status: StatusCode| status != StatusCode::UNAUTHORIZED && !plan.policy.covers(status.as_u16());
    lease.finish_encoded(request, progress, is_final).map_err(|lease| Box::pin(ready(Ok(*lease))) as BegunConnection)
}

//! Goes on with a request whose first table had no endpoint for it: with newer tables, after a wait, or with a reply.

use std::ops::ControlFlow;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{HeaderValue, Response, StatusCode};
use meshgate_core::snapshot::BackendTarget;

use super::{ATTEMPTS, Forward, Forwarded, Round, attempt_loop};
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::grpc::PodReset;
use crate::proxy::exchange::reply::send_local_reply;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::local_reply::LocalReply;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::view::View;
use crate::proxy::transport::fault::Fault;
use crate::proxy::upstream::attempt::Sender;
use crate::proxy::upstream::attempts::Attempts;
use crate::proxy::upstream::destination::Destination;
use crate::proxy::upstream::endpoint_wait::EndpointWait;
use crate::proxy::upstream::failure::Failure;

const TIMEOUT_BEFORE_SENDING: LocalReply = LocalReply::error(
    StatusCode::GATEWAY_TIMEOUT,
    "timeout",
    "the route's timeout ended before the request was sent to an endpoint, so it is safe to retry",
);

/// A request whose attempts with one table have ended without a response.
pub(super) struct Interrupted {
    /// The table to go on with, or how the attempts have failed.
    pub next: Result<Arc<View>, Failure>,
    pub attempts: Attempts,
    pub exchange: Box<Exchange>,
}

/// A request that its backend has not served.
pub(crate) struct Unserved {
    pub exchange: Box<Exchange>,
    pub failure: Failure,
    pub attempts: u32,
    /// Nobody was there to accept it, so another backend may get it.
    pub may_move: bool,
}

impl Unserved {
    /// Ends the request with the reply for its failure.
    #[cold]
    pub(crate) fn reply(self, context: &ProxyContext) -> Response<ResponseBody> {
        let is_unsent = self.failure == Failure::Timeout && self.attempts == 0;
        let reply = if is_unsent { TIMEOUT_BEFORE_SENDING } else { self.failure.reply() };
        let mut response = local_reply_after(context, self.exchange, &reply, self.attempts);
        if let Failure::Broken(Fault::Reset(code)) = self.failure {
            response.extensions_mut().insert(PodReset(code));
        }
        response
    }
}

/// Ends a request with a local reply after `attempts` attempts.
#[cold]
pub(super) fn local_reply_after(
    context: &ProxyContext,
    exchange: Box<Exchange>,
    reply: &LocalReply,
    attempts: u32,
) -> Response<ResponseBody> {
    let mut response = send_local_reply(context, exchange, reply);
    if context.debug_headers {
        response.headers_mut().insert(ATTEMPTS, HeaderValue::from(attempts));
    }
    response
}

/// Continues with the endpoints of newer tables. A request that waits may see many.
pub(super) fn continue_with<'f>(forward: &'f Forward<'_>, mut state: Box<Interrupted>) -> BoxFuture<'f, Forwarded> {
    Box::pin(async move {
        let (mut wait, mut round) = (EndpointWait::default(), forward.round);
        loop {
            let Interrupted { next, mut attempts, mut exchange } = *state;
            let view = match next {
                Ok(view) => view,
                Err(failure) => {
                    if let Err(failure) = forward.wait(&mut wait, failure, &attempts, &mut exchange).await {
                        return Err(unserved(exchange, failure, &attempts));
                    }
                    attempts = Attempts::default();
                    round = Round { began: Some(exchange.now()), has_waited: true, ..round };
                    forward.sender.local.view()
                }
            };
            if forward.is_refused_by(&view) {
                return Err(unserved(exchange, Failure::Revoked, &attempts));
            }
            let found = Destination::find(forward.context, &view.table, forward.backend).await.ok();
            let Some(mut port) = found.filter(|_| forward.is_sanitized_for(&view)) else {
                let failure = attempts.give_up(&forward.plan(&exchange));
                return Err(unserved(exchange, failure, &attempts));
            };
            forward.sticky.iter().for_each(|sticky| port.keep_session(&view.table, forward.backend, sticky));
            if let Some(chosen) = forward.picker.and_then(|it| view.table.chosen_members(forward.backend, it.chosen()))
            {
                port = Destination::Chosen(chosen.into());
            }
            let mut newer = Forward { port: &port, round, ..forward.clone() };
            newer.sender.table = &view.table;
            state = match attempt_loop(&newer, attempts, None, forward.context.clock.now(), exchange).await {
                ControlFlow::Break(response) => return Ok(response),
                ControlFlow::Continue(state) => state,
            };
        }
    })
}

impl Forward<'_> {
    /// Whether a restriction that has come since the request was admitted keeps it from every pod.
    fn is_refused_by(&self, newer: &View) -> bool {
        let Sender { connection, table, admitted, .. } = self.sender;
        admitted.is_some_and(|it| connection.origin().is_refused_since(self.context, (table, newer), it, self.parts))
    }

    /// Waits for an endpoint, if the Service asks for that. The error is the failure to end with.
    async fn wait(
        &self,
        wait: &mut EndpointWait,
        failure: Failure,
        attempts: &Attempts,
        exchange: &mut Exchange,
    ) -> Result<(), Failure> {
        let BackendTarget::Service { service, port } = self.backend else { return Err(failure) };
        let is_from_client = self.sender.admitted.is_some();
        if !is_from_client || self.round.has_alternative || !attempts.found_nobody(failure) || !self.body.returns() {
            return Err(failure);
        }
        let (deadline, began) = (self.plan(exchange).deadline, self.context.clock.now());
        let waiting = wait.next_round(self.context, (service.clone(), *port), failure, deadline);
        let result = match self.sender.interim {
            Some(interim) => interim.holding(waiting).await,
            None => waiting.await,
        };
        exchange.record_wait(began);
        result
    }
}

fn unserved(exchange: Box<Exchange>, failure: Failure, attempts: &Attempts) -> Box<Unserved> {
    Box::new(Unserved { exchange, failure, attempts: attempts.count(), may_move: attempts.found_nobody(failure) })
}

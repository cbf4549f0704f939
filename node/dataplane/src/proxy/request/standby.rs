//! Serves a request whose rule has standbys: moves it from backend to backend for as long as no pod has received it.
//!
//! Each backend gets the request as it was admitted, and runs its own filters and restrictions. That includes the chosen
//! backend when it is known to be down, so that a standby hides no denial.

use http::Response;
use http_body_util::BodyExt as _;
use meshgate_core::snapshot::{Backend, BackendTarget, Kind};
use meshgate_http::h1;
use meshgate_http::relay::Interim;
use meshgate_http::replay::Replay;

use super::dispatch;
use crate::proxy::availability::standbys::{MoveCause, WayId};
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::reply::send_local_reply;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::filter::{Checkpoint, FilteredRequest, Routed, backend};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::telemetry::backend_log::BackendId;
use crate::proxy::telemetry::metrics::backend_name;
use crate::proxy::upstream::failure::Failure;
use crate::proxy::upstream::forward::{Round, Unserved};

/// A backend with its index in the rule.
type Candidate<'a> = (usize, &'a Backend);

/// A request that can be sent to one backend after another.
struct Movable<'r, 'a> {
    request: &'r mut FilteredRequest<'a>,
    interim: &'r Interim,
    checkpoint: Checkpoint<'a>,
    body: Replay,
}

/// How the turn of one backend has ended.
enum Turn {
    Ended(Box<Response<ResponseBody>>),
    /// The backend is known to be down, and was not tried.
    Skipped(Box<Exchange>, MoveCause),
    /// No endpoint has accepted the request.
    Unserved(Box<Unserved>),
}

pub(super) async fn serve(
    request: &mut FilteredRequest<'_>,
    interim: &Interim,
    exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    let routed = request.routed;
    let context = routed.local.context();
    let Some(chosen) = choose(request) else {
        return send_local_reply(context, exchange, &why_no_backend(routed));
    };
    let body = request.take_body();
    let body = request.hooks.request_body(request.parts, body, None, &context.retained);
    let mut movable = Movable { checkpoint: Checkpoint::of(request), request, interim, body };
    let standbys = usable_standbys(routed, chosen.1);
    let response = movable.try_in_order(chosen, &standbys, exchange).await;
    movable.body.forget();
    response
}

/// The backend that would serve without standbys. A session on a standby returns to the others.
fn choose<'a>(request: &FilteredRequest<'a>) -> Option<Candidate<'a>> {
    let Routed { view, matched, connection, .. } = request.routed;
    let session = dispatch::sticky_session(&request.routed, request.parts).and_then(|sticky| sticky.session);
    let pick = |session| backend::pick(&view.table, matched.action, (session, &connection.logins));
    let is_regular = |index: &usize| matched.action.standbys().all(|(standby, _)| standby != *index);
    let index = pick(session.as_ref()).filter(is_regular).or_else(|| pick(None))?;
    Some((index, matched.action.backends.get(index)?))
}

fn why_no_backend(routed: Routed<'_>) -> LocalReply {
    backend::resolve(&routed.view.table, routed.matched.action, None).err().unwrap_or(local_reply::NO_BACKEND)
}

impl<'a> Movable<'_, 'a> {
    /// If all fail, the client gets the error of the `chosen` backend. If that was skipped, it is tried last.
    async fn try_in_order(
        &mut self,
        chosen: Candidate<'a>,
        standbys: &[Candidate<'a>],
        exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        let routed = self.request.routed;
        let context = routed.local.context();
        let round = Round { has_alternative: !standbys.is_empty(), ..Round::default() };
        let (mut exchange, mut cause, own_failure) = match self.turn(chosen, round, exchange).await {
            Turn::Ended(response) => return *response,
            Turn::Skipped(exchange, cause) => (exchange, cause, None),
            Turn::Unserved(it) => (it.exchange, cause_of(it.failure), Some((it.failure, it.attempts))),
        };
        let waits = waits(routed, chosen.1);
        if let BackendTarget::Service { service, .. } = &chosen.1.target
            && waits
        {
            context.availability().want(service);
        }
        for (position, standby) in standbys.iter().enumerate() {
            if !self.body.returns() {
                break;
            }
            exchange.record_move(Some(cause));
            let (rule, name) = (routed.matched.rule(), backend_name(standby.1));
            context.availability().standbys.record_move(routed.matched.route, rule, name, cause);
            let has_alternative = position + 1 < standbys.len() || waits;
            let round = Round { began: Some(exchange.now()), has_alternative, ..round };
            (exchange, cause) = match self.turn(*standby, round, exchange).await {
                Turn::Ended(response) => return *response,
                Turn::Skipped(exchange, cause) => (exchange, cause),
                Turn::Unserved(it) => (it.exchange, cause_of(it.failure)),
            };
        }
        exchange.record_move(None);
        exchange.record_backend(chosen.0, chosen.1);
        let is_final = !self.body.returns() || standbys.is_empty() || own_failure.is_some() && !waits;
        if is_final {
            let (failure, attempts) = own_failure.unwrap_or((Failure::Refused, 0));
            return Unserved { exchange, failure, attempts, may_move: false }.reply(context);
        }
        match self.turn(chosen, Round { began: Some(exchange.now()), ..Round::default() }, exchange).await {
            Turn::Ended(response) => *response,
            Turn::Skipped(exchange, _) => send_local_reply(context, exchange, &local_reply::NO_ENDPOINTS),
            Turn::Unserved(unserved) => unserved.reply(context),
        }
    }

    /// Offers the request to one backend. Without an alternative, the backend is tried even if it is known to be down.
    async fn turn(&mut self, (index, backend): Candidate<'a>, round: Round, exchange: Box<Exchange>) -> Turn {
        let routed = self.request.routed;
        let context = routed.local.context();
        self.checkpoint.restore(self.request);
        self.request.chosen_backend = Some(index);
        self.request.put_body(match self.body.attempt().filter(|body| !body.is_empty()) {
            Some(body) => ClientBody::Other(body.boxed_unsync()),
            None => ClientBody::H1(h1::Body::empty()),
        });
        let prepared = match dispatch::prepare(self.request).await {
            Ok(prepared) => prepared,
            Err(reply) => return Turn::Ended(Box::new(send_local_reply(context, exchange, &reply))),
        };
        let (standbys, way) = (&context.availability().standbys, way_id(routed, backend));
        // A filter may have read more of the body than is kept for another backend.
        let round = Round { has_alternative: round.has_alternative && self.body.returns(), ..round };
        if round.has_alternative
            && let Some(cause) =
                outage(routed, backend).or_else(|| (!standbys.try_claim(way)).then_some(MoveCause::Unreachable))
        {
            return Turn::Skipped(exchange, cause);
        }
        match dispatch::send(self.request, prepared, self.interim, exchange, None, round).await {
            Err(unserved) if unserved.may_move => {
                if cause_of(unserved.failure) == MoveCause::Unreachable {
                    standbys.skip(way);
                }
                Turn::Unserved(unserved)
            }
            sent => {
                standbys.restore(way);
                Turn::Ended(Box::new(sent.unwrap_or_else(|unserved| unserved.reply(context))))
            }
        }
    }
}

fn cause_of(failure: Failure) -> MoveCause {
    match failure {
        Failure::NoEndpoints => MoveCause::NoEndpoints,
        Failure::Unresolved => MoveCause::Unresolved,
        _ => MoveCause::Unreachable,
    }
}

/// The standbys to try, in order. One that fails the health check at every endpoint is the last resort, because a wrong
/// check should not cause an outage. A `chosen` backend that fails the check too, or that can wait, is the better one.
fn usable_standbys<'a>(routed: Routed<'a>, chosen: &Backend) -> Vec<Candidate<'a>> {
    let records = &routed.local.context().availability().standbys;
    let chosen_waits = waits(routed, chosen);
    let (mut usable, mut last_resort) = (Vec::new(), None);
    for (index, standby) in routed.matched.action.standbys() {
        let outage = outage(routed, standby);
        let is_up = outage.is_none() && !records.is_skipped(way_id(routed, standby));
        // A standby that waits for endpoints is worth a turn, unless the chosen backend can wait itself.
        if is_up || !chosen_waits && waits(routed, standby) {
            usable.push((index, standby));
        } else if outage == Some(MoveCause::Unhealthy) {
            last_resort.get_or_insert((index, standby));
        }
    }
    usable.extend(last_resort.filter(|_| !chosen_waits && outage(routed, chosen) != Some(MoveCause::Unhealthy)));
    usable
}

/// Whether traffic for a backend waits for an endpoint.
fn waits(routed: Routed<'_>, backend: &Backend) -> bool {
    let table = &routed.view.table;
    table.resolve(backend).is_some_and(|(service, ..)| table.endpoint_wait(service).is_some())
}

/// Why the table or the health check says that a Service cannot serve.
fn outage(Routed { local, view, matched, .. }: Routed<'_>, backend: &Backend) -> Option<MoveCause> {
    let (service, number, port) = view.table.resolve(backend)?;
    if port.endpoints.is_empty() {
        return Some(MoveCause::NoEndpoints);
    }
    let unhealthy = local.context().policies.health.unhealthy(service, number, matched.route.kind, matched.action)?;
    port.endpoints.iter().all(|endpoint| unhealthy.contains(&endpoint.address)).then_some(MoveCause::Unhealthy)
}

/// A handshake depends on the Gateway and the route, and the connection of a pod on that pod. The failure of one must not
/// move the requests of another.
fn way_id(Routed { local, connection, matched, .. }: Routed<'_>, backend: &Backend) -> WayId {
    let pod = (connection.gateway.kind == Kind::Frontend).then(|| connection.client.ip());
    let way = (&connection.gateway, matched.route, matched.rule(), BackendId::of(&backend.target), pod);
    local.context().availability().standbys.id(way)
}

//! What a listener adds to a request: its filters before routing, and its policies when no route serves the request.

use http::{Response, StatusCode, request};
use meshgate_core::admission::Phase;
use meshgate_core::table::{Decision, Matched};
use meshgate_http::relay::Interim;

use super::arrival::Arrival;
use super::routed;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::reply::send_local_reply;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::filter::{self, FilteredRequest};
use crate::proxy::local_reply::{self, LocalReply};

/// Why no rule serves a request.
pub(super) enum Unrouted {
    /// No route matches. The listener's restrictions and direct response come before this reply.
    NotFound(LocalReply),
    /// The request ends with this reply.
    Refused(LocalReply),
}

impl Unrouted {
    /// A rejection by the routing table.
    pub(super) fn rejected(reply: LocalReply) -> Self {
        if reply.status == StatusCode::NOT_FOUND { Unrouted::NotFound(reply) } else { Unrouted::Refused(reply) }
    }

    fn reply(&self) -> &LocalReply {
        let (Unrouted::NotFound(reply) | Unrouted::Refused(reply)) = self;
        reply
    }
}

/// Runs the listener's filters, each of which has a rule of its own, and then routes and serves the request.
pub(super) async fn serve(
    arrival: Arrival<'_>,
    filters: &[Matched<'_>],
    (parts, body): (&mut request::Parts, ClientBody),
    interim: &Interim,
    mut exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    let Arrival { local, connection, view, canonical, .. } = arrival;
    filters.iter().for_each(|rule| exchange.redact(rule));
    // The listener of the host must not serve a connection that another listener's TLS settings have accepted.
    if let Decision::Reject(status @ StatusCode::MISDIRECTED_REQUEST, reason) =
        connection.route(&view.table, canonical, parts)
    {
        return send_local_reply(local.context(), exchange, &LocalReply::rejected(status, reason));
    }
    let (Some(first), Some(of_listener)) = (filters.first(), arrival.unrouted_rule()) else {
        return send_local_reply(local.context(), exchange, &local_reply::RULE_BROKEN);
    };
    let (version, mut matched) = (parts.version, None);
    let mut request = FilteredRequest::new(arrival.routed(first, version), parts);
    request.put_body(body);
    let unrouted = 'routing: {
        for rule in filters {
            request.routed.matched = rule;
            if let Err(reply) = filter::run(Phase::ListenerFilter, &mut request).await {
                break 'routing Unrouted::Refused(reply);
            }
        }
        match arrival.route(request.parts) {
            Ok((rule, planned)) => {
                // The rule removes the values again that its policies have yet to verify.
                filters.iter().for_each(|filter| exchange.record_set_headers(filter, &request.parts.headers, true));
                request.routed = arrival.routed(matched.insert(rule), version);
                request.follow(planned);
                return routed::serve(&mut request, interim, exchange).await;
            }
            Err(reply) => Unrouted::rejected(reply),
        }
    };
    request.routed.matched = &of_listener;
    respond(&mut request, unrouted, exchange).await
}

/// Replies to a request that no filter has seen and no rule serves.
pub(super) async fn reject(
    arrival: Arrival<'_>,
    parts: &mut request::Parts,
    unrouted: Unrouted,
    mut exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    let Some(rule) = arrival.unrouted_rule() else {
        return send_local_reply(arrival.local.context(), exchange, unrouted.reply());
    };
    exchange.redact(&rule);
    // Boxed, to keep the future of every other request small.
    Box::pin(async move {
        let mut request = FilteredRequest::new(arrival.routed(&rule, parts.version), parts);
        respond(&mut request, unrouted, exchange).await
    })
    .await
}

/// Applies the listener's policies, which the request's rule holds, and replies.
async fn respond(
    request: &mut FilteredRequest<'_>,
    unrouted: Unrouted,
    mut exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    let routed = request.routed;
    let reply = match unrouted {
        Unrouted::NotFound(reply) => filter::admit(request).await.err().unwrap_or(reply),
        Unrouted::Refused(reply) => {
            let reply = filter::run(Phase::Settings, request).await.err().unwrap_or(reply);
            filter::remove_all_credentials(request);
            reply
        }
    };
    exchange.record_policy(|| request.gateway_policy.take());
    routed::complete(request, send_local_reply(routed.local.context(), exchange, &reply)).await
}

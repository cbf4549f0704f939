//! Continues a request of the short path on the long one.

use std::sync::atomic::Ordering;

use http::{Response, request};
use meshgate_core::table::Matched;
use meshgate_http::h1;

use super::Short;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::reply::send_local_reply;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::filter::plain::PlainSteps;
use crate::proxy::filter::{self, FilteredRequest, REQUEST_ID};
use crate::proxy::local_reply;
use crate::proxy::request::accel_redirect::{self, OriginalHead};
use crate::proxy::request::arrival::Arrival;
use crate::proxy::request::{advertise, dispatch, routed, sanitized};
use crate::proxy::upstream::first_attempt::FirstAttempt;

/// What the short path has chosen or begun, and the long path must keep.
pub(super) struct HandOver<'a> {
    pub matched: &'a Matched<'a>,
    pub backend: usize,
    pub steps: Option<&'a PlainSteps<'a>>,
    pub first: Option<Box<FirstAttempt<'a>>>,
    pub exchange: Box<Exchange>,
}

impl Short<'_> {
    /// Continues with the same table. `parts` is the head of an HTTP/2 request.
    pub(super) async fn hand_over(
        self,
        hand_over: HandOver<'_>,
        parts: Option<&mut request::Parts>,
    ) -> Response<ResponseBody> {
        let Short { local, connection, view, request, version, interim } = self;
        let HandOver { matched, backend, steps, first, mut exchange } = hand_over;
        let mut parsed = None;
        let (parts, body) = match parts {
            Some(parts) => (parts, h1::Body::empty()),
            None => match request.to_parts() {
                Ok((parts, body)) => (&mut **parsed.insert(parts), body),
                Err(refused) => return send_local_reply(local.context(), exchange, &local_reply::malformed(refused)),
            },
        };
        let canonical = match sanitized(view, connection, parts, interim) {
            Ok(canonical) => canonical,
            Err(refused) => return send_local_reply(local.context(), exchange, &local_reply::refused(refused)),
        };
        if let Some(id) = steps.and_then(|steps| steps.request_id.clone()) {
            parts.headers.insert(REQUEST_ID, id);
        }
        let declared_length = request.encoded().body_length as u64;
        if declared_length > 0 {
            // The long path counts the body as it reads it.
            exchange.count_body().store(0, Ordering::Relaxed);
        }
        let arrival = Arrival { local, connection, view, canonical: &canonical, passing: None, declared_length };
        let routed = arrival.routed(matched, version);
        let original = OriginalHead::if_needed(&routed, parts);
        let mut request = FilteredRequest::new(routed, parts);
        request.put_body(ClientBody::H1(body));
        request.chosen_backend = Some(backend);
        request.verified_token = steps.and_then(|steps| steps.token.clone());
        // The steps have passed already. They run again for their changes to the map, and for their hooks.
        let response = match filter::admit(&mut request).await {
            Ok(()) => dispatch::to_backend(&mut request, interim, exchange, first).await,
            Err(reply) => send_local_reply(local.context(), exchange, &reply),
        };
        let mut response = routed::complete(&mut request, response).await;
        routed::add_route_to_debug_header(routed, &mut response);
        if let Some(original) = original.filter(|_| accel_redirect::is_requested(&response)) {
            response = Box::pin(accel_redirect::follow(arrival, matched, original, response, interim)).await;
        }
        advertise(connection.alternative.clone(), &mut response);
        response
    }
}

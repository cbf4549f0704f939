//! Passes a pod's response through the endpoint picker, before anything else changes it.

use futures_util::future::BoxFuture;
use http::{Response, StatusCode};
use http_body::Body as _;

use super::{Forward, local_reply_after};
use crate::proxy::exchange::response_body::{BodySource, ResponseBody};
use crate::proxy::exchange::{Exchange, InFlight};
use crate::proxy::upstream::attempt::Attempt;
use crate::proxy::upstream::picker::PickerCall;

impl Forward<'_> {
    /// Like [`Forward::finish_response`], for the response to the last of some `attempts`.
    pub(super) fn finish_through<'f>(
        &'f self,
        picker: &'f PickerCall,
        (attempt, attempts): (Attempt<'f>, u32),
        response: Response<BodySource>,
        in_flight: InFlight,
        exchange: Box<Exchange>,
    ) -> BoxFuture<'f, Response<ResponseBody>> {
        Box::pin(async move {
            let (mut head, body) = response.into_parts();
            let is_upgrade = head.status == StatusCode::SWITCHING_PROTOCOLS;
            let has_body = !(is_upgrade || self.has_no_body(head.status) || body.is_end_stream());
            match picker.pass_response(attempt.endpoint.address, &mut head, body, has_body).await {
                Ok(body) => self.finish_response(attempt, attempts, head, body, in_flight, exchange),
                Err(reply) => local_reply_after(self.context, exchange, &reply, attempts),
            }
        })
    }
}

//! Responds in place of a backend (a RoutePolicy's `directResponse`).

use bytes::Bytes;
use http::StatusCode;
use meshgate_core::snapshot::DirectResponse;

use super::request::FilteredRequest;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::reason::DIRECT_RESPONSE;

/// Keeps the response of the outermost policy. The restrictions of the others still have to admit the request.
pub(super) async fn remember<'a>(
    response: &'a DirectResponse,
    request: &mut FilteredRequest<'a>,
) -> Result<(), LocalReply> {
    request.direct_response.get_or_insert(response);
    Ok(())
}

/// Sends the response that was kept, if there is one.
pub(super) async fn send(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Some(response) = request.direct_response else { return Ok(()) };
    Err(match StatusCode::from_u16(response.status) {
        Ok(status) if !request.routed.matched.action.broken => {
            let (headers, body) = (response.headers.iter().cloned().collect(), Bytes::from(response.body.clone()));
            LocalReply::with_body(status, DIRECT_RESPONSE, headers, body)
        }
        _ => local_reply::RULE_BROKEN,
    })
}

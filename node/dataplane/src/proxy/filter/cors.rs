//! The `CORS` filter: replies to preflights, and adds CORS headers to all other responses.

use http::header::ORIGIN;
use meshgate_core::filter::{allow_origin, preflight};
use meshgate_core::snapshot::Cors;

use super::request::FilteredRequest;
use crate::proxy::local_reply::LocalReply;

pub(super) async fn apply<'a>(cors: &'a Cors, request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
    if let Some(headers) = preflight(cors, &request.parts.method, &request.parts.headers) {
        return Err(LocalReply::preflight(headers));
    }
    // Read now: a later filter may change the header.
    let origin = request.parts.headers.get(ORIGIN).cloned();
    request.hooks.on_response(move |response| allow_origin(cors, origin.as_ref(), response.headers_mut()));
    Ok(())
}

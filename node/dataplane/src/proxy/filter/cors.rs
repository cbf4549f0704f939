//! The `CORS` filter: adds CORS headers to the response to a request that is no preflight.

use http::header::ORIGIN;
use meshgate_core::filter::{allow_origin, nginx_allow_origin};
use meshgate_core::snapshot::Cors;

use super::request::FilteredRequest;

pub(super) fn apply<'a>(cors: &'a Cors, request: &mut FilteredRequest<'a>) {
    // Read now: a later filter may change the header.
    let origin = request.parts.headers.get(ORIGIN).cloned();
    let is_nginx = request.routed.matched.action.has_nginx_cors(request.routed.gateway_plan);
    request.hooks.on_response(move |response| {
        if is_nginx {
            nginx_allow_origin(cors, origin.as_ref(), response.headers_mut());
        } else {
            allow_origin(cors, origin.as_ref(), response.headers_mut());
        }
    });
}

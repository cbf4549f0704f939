//! The `RequestHeaderModifier` and `ResponseHeaderModifier` filters.

use meshgate_core::filter::modify_headers;
use meshgate_core::snapshot::HeaderModifier;

use super::request::FilteredRequest;
use crate::proxy::local_reply::LocalReply;

pub(super) async fn on_request(modifier: &HeaderModifier, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    modify_headers(modifier, &mut request.parts.headers);
    Ok(())
}

pub(super) async fn on_response<'a>(
    modifier: &'a HeaderModifier,
    request: &mut FilteredRequest<'a>,
) -> Result<(), LocalReply> {
    request.hooks.on_upstream_response(move |headers| modify_headers(modifier, headers));
    Ok(())
}

/// Keeps the credentials that were meant for the gateway from the pod.
pub(super) async fn remove_consumed(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    request.remove_consumed_headers();
    Ok(())
}

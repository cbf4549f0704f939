//! Limits the size of request bodies (an Ingress's `proxy-body-size`).

use super::request::FilteredRequest;
use crate::proxy::local_reply::{self, LocalReply};

pub(super) async fn apply(&limit: &u64, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    if request.routed.declared_length > limit {
        return Err(local_reply::BODY_TOO_LARGE);
    }
    // A body without a declared length is counted while it is sent.
    request.hooks.on_request_body(move |_, body| body.limit(limit));
    Ok(())
}

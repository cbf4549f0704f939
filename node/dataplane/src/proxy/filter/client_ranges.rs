//! Allows or denies clients by address (an Ingress's `allowlist-source-range` and `denylist-source-range`).

use meshgate_core::snapshot::ClientRanges;

use super::request::FilteredRequest;
use crate::proxy::local_reply::{self, LocalReply};

pub(super) async fn apply(ranges: &ClientRanges, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let client = request.routed.connection.client_address(&request.parts.headers);
    if ranges.admits(client) { Ok(()) } else { Err(local_reply::CLIENT_DENIED) }
}

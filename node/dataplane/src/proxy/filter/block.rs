//! Rejects clients by address, `User-Agent` or `Referer` (`block-*` in a controller's ConfigMap).

use http::StatusCode;
use meshgate_core::snapshot::Blocklist;

use super::request::FilteredRequest;
use crate::proxy::local_reply::LocalReply;

pub(super) const BLOCKED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "client_blocked",
    "this gateway blocks the client's address, user agent or referer; check its blocklists",
);

pub(super) async fn apply(list: &Blocklist, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let headers = &request.parts.headers;
    let client = request.routed.connection.client_address(headers);
    if list.blocks_client(client) || list.blocks_headers(headers) { Err(BLOCKED) } else { Ok(()) }
}

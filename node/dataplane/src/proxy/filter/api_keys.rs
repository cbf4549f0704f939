//! The API key filter: admits the clients whose keys are listed, and tells the backend their name instead of the key.

use std::sync::Arc;

use http::{HeaderValue, StatusCode};
use meshgate_core::snapshot::ApiKeys;

use super::jwt::credential::{self, Repeated};
use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};

const MISSING: LocalReply =
    LocalReply::error(StatusCode::UNAUTHORIZED, "api_key_missing", "this route requires an API key; send one");

const INVALID: LocalReply = LocalReply::error(
    StatusCode::UNAUTHORIZED,
    "api_key_invalid",
    "the API key is unknown or was sent more than once; send one valid key",
);

pub(super) async fn apply(filter: &Arc<ApiKeys>, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    credential::remove_forged(&filter.client_header, request);
    let client = find_client(filter, request);
    // Also after a refusal, because a backend may serve the error page.
    credential::remove(&filter.from, request);
    let client = client?;
    let name = HeaderValue::from_str(&client).map_err(|_| local_reply::RULE_BROKEN)?;
    request.parts.headers.insert(filter.client_header.clone(), name);
    request.identity.api_client = Some(client);
    Ok(())
}

fn find_client(filter: &Arc<ApiKeys>, request: &FilteredRequest<'_>) -> Result<Arc<str>, LocalReply> {
    let Routed { local, view, .. } = request.routed;
    // The digests are encrypted. Until this peer has the key, no API key can be checked.
    let clients = view.authentication.clients(&view.table, local.context().keys.as_deref(), filter);
    let clients = clients.ok_or(local_reply::RULE_BROKEN)?;
    let key = credential::find(&filter.from, request).map_err(|Repeated| INVALID)?.ok_or(MISSING)?;
    clients.find(&key).cloned().ok_or(INVALID)
}

//! The API key filter: admits the clients whose keys are listed, and tells the backend their name instead of the key.

use std::sync::Arc;

use meshgate_core::header_value;
use meshgate_core::snapshot::ApiKeys;

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::authentication::{KeyDigest, VerifiedCredential};

pub(super) fn verify(filter: &Arc<ApiKeys>, key: &[u8], request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { local, view, .. } = request.routed;
    // The digests are encrypted. Until this peer has the key, no API key can be checked.
    let clients = view.authentication.clients(&view.table, local.context().keys.as_deref(), filter);
    let digest = KeyDigest::of(key);
    let client = clients.ok_or(local_reply::RULE_BROKEN)?.find(digest).cloned();
    let client = client.ok_or_else(|| local_reply::API_KEY_INVALID.for_api_key())?;
    let name = header_value::from_text(&*client).ok_or(local_reply::RULE_BROKEN)?;
    request.parts.headers.insert(filter.client_header.clone(), name);
    request.identity.api_client = Some(client);
    request.identity.credentials.push(VerifiedCredential::ApiKey(digest));
    Ok(())
}

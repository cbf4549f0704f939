//! HTTP Basic authentication against an htpasswd file.

use meshgate_core::snapshot::BasicAuth;

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};

/// Refuses a wrong password.
pub(super) async fn require(auth: &BasicAuth, request: &FilteredRequest<'_>) -> Result<(), LocalReply> {
    if verify(auth, request).await? { Ok(()) } else { Err(LocalReply::unauthorized(&auth.realm)) }
}

/// Whether the password is right.
pub(super) async fn verify(auth: &BasicAuth, request: &FilteredRequest<'_>) -> Result<bool, LocalReply> {
    let Routed { local, view, .. } = request.routed;
    // The file is encrypted. Until this peer has the key, no password can be checked.
    let users = view.users(local.context().keys.as_deref(), auth).ok_or(local_reply::RULE_BROKEN)?;
    local.credentials.verify(&users, &request.parts.headers).await.ok_or(local_reply::PASSWORDS_BUSY)
}

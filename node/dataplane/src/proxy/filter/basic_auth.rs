//! HTTP Basic authentication against an htpasswd file.

use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue};
use meshgate_core::header_value;
use meshgate_core::snapshot::BasicAuth;

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::authentication::VerifiedCredential;
use crate::proxy::state::credentials::{QueueFull, credentials};

/// Refuses a wrong password. Otherwise the backend gets the user's name in `user_header`.
pub(super) async fn require(
    auth: &BasicAuth,
    user_header: Option<&str>,
    request: &mut FilteredRequest<'_>,
) -> Result<(), LocalReply> {
    if !verify(auth, request).await? {
        return Err(LocalReply::unauthorized(&auth.realm));
    }
    if let Some(name) = user_header {
        let user = request
            .parts
            .headers
            .get(AUTHORIZATION)
            .and_then(credentials)
            .and_then(|(user, _)| header_value::from_text(user));
        let (name, user): (HeaderName, HeaderValue) = name.try_into().ok().zip(user).ok_or(local_reply::RULE_BROKEN)?;
        request.parts.headers.insert(name, user);
    }
    Ok(())
}

/// Whether the password is right.
pub(super) async fn verify(auth: &BasicAuth, request: &mut FilteredRequest<'_>) -> Result<bool, LocalReply> {
    let Routed { local, view, .. } = request.routed;
    // The file is encrypted. Until this peer has the key, no password can be checked.
    let users = view.users(local.context().keys.as_deref(), auth).ok_or(local_reply::RULE_BROKEN)?;
    let verified = local.credentials.verify(&users, &request.parts.headers).await;
    let Some(user) = verified.map_err(|QueueFull| local_reply::PASSWORDS_BUSY)? else { return Ok(false) };
    request.identity.credentials.push(VerifiedCredential::Password(user));
    Ok(true)
}

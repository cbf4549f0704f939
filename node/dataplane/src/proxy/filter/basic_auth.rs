//! HTTP Basic authentication against an htpasswd file (an Ingress's `auth-type: basic`).

use http::header::AUTHORIZATION;
use meshgate_core::snapshot::BasicAuth;

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};

pub(super) async fn apply(auth: &BasicAuth, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { local, view, .. } = request.routed;
    // The file is encrypted. Until this peer has the key, no password can be checked.
    let users = view.users(local.context().keys.as_deref(), auth).ok_or(local_reply::RULE_BROKEN)?;
    // Boxed, to keep the future of every other request small.
    match Box::pin(local.credentials.verify(&users, &request.parts.headers)).await {
        Some(true) => {
            request.consume_header(AUTHORIZATION);
            Ok(())
        }
        Some(false) => Err(LocalReply::unauthorized(&auth.realm)),
        None => Err(local_reply::PASSWORDS_BUSY),
    }
}

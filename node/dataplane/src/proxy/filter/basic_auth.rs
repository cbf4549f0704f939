//! HTTP Basic authentication against an htpasswd file (an Ingress's `auth-type: basic`).

use http::header::AUTHORIZATION;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{BasicAuth, Filter};

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};

pub(super) async fn apply(auth: &BasicAuth, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    request.consume_header(AUTHORIZATION);
    if auth.any_of.as_deref().is_some_and(|ranges| is_among(ranges, request)) {
        return Ok(());
    }
    let Routed { local, view, .. } = request.routed;
    // The file is encrypted. Until this peer has the key, no password can be checked.
    let users = view.users(local.context().keys.as_deref(), auth).ok_or(local_reply::RULE_BROKEN)?;
    // Boxed, to keep the future of every other request small.
    let verified = Box::pin(local.credentials.verify(&users, &request.parts.headers)).await;
    let is_right = verified.ok_or(local_reply::PASSWORDS_BUSY)?;
    let is_alternative =
        |filter: &Filter| matches!(filter, Filter::ExternalAuth(other) if other.options.any_of.is_some());
    if auth.any_of.is_some() && request.rule().iter().any(is_alternative) {
        request.password_accepted = Some(is_right);
    } else if !is_right {
        return Err(LocalReply::unauthorized(&auth.realm));
    }
    Ok(())
}

/// Whether the client's address is in one of the ranges.
pub(super) fn is_among(ranges: &[Cidr], request: &FilteredRequest<'_>) -> bool {
    let client = request.routed.connection.client_address(&request.parts.headers);
    ranges.iter().any(|range| range.contains(client))
}

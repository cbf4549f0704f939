//! The `RequestRedirect` filter, and an Ingress's redirects.

use meshgate_core::filter::{RedirectContext, redirect_location};
use meshgate_core::snapshot::Redirect;

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};

pub(super) async fn apply(redirect: &Redirect, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let (Routed { connection, canonical, matched, .. }, headers) = (request.routed, &request.parts.headers);
    if redirect.unless_tls && connection.is_secure(headers) {
        return Ok(());
    }
    if matched.action.broken {
        return Err(local_reply::RULE_BROKEN);
    }
    let context = RedirectContext {
        scheme: connection.scheme(headers),
        host: &canonical.host,
        listener_port: connection.public_port(headers),
        path: &canonical.path,
        query: canonical.query.as_deref(),
        matched: matched.path(),
    };
    Err(LocalReply::redirect(redirect.status, &redirect_location(redirect, &context)))
}

//! Checks the client's TLS certificate and reports it in the `ssl-client-*` headers (an Ingress's `auth-tls-*`).
//!
//! The handshake only collects the certificate. The decision is made here, for each request, so it does not depend on
//! the server name, on session resumption or on the age of the connection.

use http::{HeaderValue, StatusCode};
use meshgate_core::snapshot::{ClientCertificateCheck, ClientCertificateMode, Filter};

use super::request::{FilteredRequest, Routed};
use crate::proxy::client_chain::ChainError;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::client_certificate::replace_headers;

const MISSING: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "client_certificate_missing",
    "this host requires a client certificate; connect with TLS, send the host as the server name, and present one",
);

const INVALID: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "client_certificate_invalid",
    "the client certificate is expired, revoked, or not issued by a CA that this host trusts",
);

const DENIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "client_certificate_denied",
    "this host admits only client certificates with certain subjects",
);

/// Runs the check before all other filters, so that none of them replies to a rejected client. Only the redirect to
/// HTTPS comes earlier, because a client cannot present a certificate without it.
pub(super) async fn before_all(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    if !request.routed.matched.action.guarded {
        return Ok(());
    }
    let filters = request.rule();
    let Some(check) = filters.iter().find_map(Filter::client_certificate) else { return Ok(()) };
    if !request.routed.connection.tls {
        for filter in filters {
            if let Filter::Redirect(redirect) = filter
                && redirect.unless_tls
            {
                super::redirect::apply(redirect, request).await?;
            }
        }
    }
    apply(check, request).await
}

pub(super) async fn apply(check: &ClientCertificateCheck, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { connection, view, canonical, .. } = request.routed;
    let rules = &check.rules;
    let refuse = |reply| rules.error_page.as_ref().map_or(reply, |page| LocalReply::redirect(302, page));
    let sni = connection.sni.as_deref().unwrap_or_default();
    // A subrequest to another host has that host's name, and must not borrow the client's identity.
    let presented = connection.presented.as_ref().filter(|presented| connection.sni.as_ref() == Some(&presented.sni));
    // The connection is for another host, or older than the check. A new one will be asked for a certificate.
    if !sni.is_empty() && (presented.is_none() || sni.trim_end_matches('.') != canonical.host) {
        return Err(LocalReply::rejected(StatusCode::MISDIRECTED_REQUEST, "misdirected"));
    }
    let verdict = match (presented, view.table.shared_trust_bundle(&check.trust)) {
        (Some(presented), Some(bundle)) => presented.verdict(bundle, rules),
        (_, None) if connection.tls => return Err(local_reply::RULE_BROKEN),
        _ => None,
    };
    let none = [Some(HeaderValue::from_static("NONE")), None, None, None];
    let values = match verdict.as_deref() {
        None if check.allow_plain && !connection.tls => &none,
        None if rules.mode == ClientCertificateMode::Required => return Err(refuse(MISSING)),
        None if rules.subject.is_some() => return Err(DENIED),
        None => &none,
        Some(verdict) => match verdict.result {
            Err(ChainError::Invalid) => return Err(refuse(INVALID)),
            Err(_) if rules.mode != ClientCertificateMode::OptionalAnyIssuer => return Err(refuse(INVALID)),
            _ if !verdict.is_subject_allowed => return Err(DENIED),
            _ => &verdict.headers,
        },
    };
    let underscores = connection.canonical.underscores;
    replace_headers(&mut request.parts.headers, &ClientCertificateCheck::HEADERS, values, underscores);
    Ok(())
}

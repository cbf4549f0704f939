//! Checks the client's TLS certificate and reports it in the `ssl-client-*` headers (an Ingress's `auth-tls-*`).
//!
//! The handshake only collects the certificate. The decision is made here, for each request, so it does not depend on
//! the server name, on session resumption or on the age of the connection.

use std::sync::Arc;

use http::{HeaderValue, StatusCode};
use meshgate_core::admission::{invalid_certificate, missing_certificate};
use meshgate_core::snapshot::{ClientCertificateCheck, ClientCertificateMode};

use super::request::{FilteredRequest, Routed};
use crate::proxy::client_chain::ChainError;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::client_certificate::{VerifiedCertificate, replace_headers};

pub(super) fn verify(check: &ClientCertificateCheck, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { local, connection, view, canonical, .. } = request.routed;
    let rules = &check.rules;
    let sni = connection.sni.as_deref().unwrap_or_default();
    // A subrequest to another host has that host's name, and must not borrow the client's identity.
    let presented = connection.presented.as_ref().filter(|presented| connection.sni.as_ref() == Some(&presented.sni));
    // The connection is for another host, or older than the check. A new one will be asked for a certificate.
    if !sni.is_empty() && (presented.is_none() || sni.trim_end_matches('.') != canonical.host) {
        return Err(LocalReply::rejected(StatusCode::MISDIRECTED_REQUEST, "misdirected"));
    }
    let revocations = &local.context().policies.authentication.revocations;
    let verdict = presented.and_then(|presented| presented.verdict(&view.table, revocations, check));
    let none = [Some(HeaderValue::from_static("NONE")), None, None, None];
    let values = match verdict.as_deref() {
        None => missing_certificate(check, connection.tls).map_or(Ok(&none), Err)?,
        Some(verdict) => match verdict.result {
            Err(ChainError::Invalid) => return Err(invalid_certificate(check)),
            Err(_) if rules.mode != ClientCertificateMode::OptionalAnyIssuer => return Err(invalid_certificate(check)),
            _ if !verdict.is_subject_allowed => return Err(local_reply::CERTIFICATE_DENIED),
            _ => &verdict.headers,
        },
    };
    if let Some((chain, verdict)) = presented.zip(verdict.as_ref()).filter(|(_, verdict)| verdict.result.is_ok()) {
        request.identity.certificate =
            Some(VerifiedCertificate { chain: Arc::clone(chain), verdict: Arc::clone(verdict) });
    }
    let underscores = connection.canonical.underscores;
    replace_headers(&mut request.parts.headers, &ClientCertificateCheck::HEADERS, values, underscores);
    Ok(())
}

//! Sanitizes responses and trailers.

use http::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH, COOKIE, TRAILER, UPGRADE};
use http::{HeaderMap, HeaderValue, StatusCode, response};

use super::headers::HeaderScan;
use super::{HEADER_COUNT, HEADER_LINES, Inspection, Refused, framing, headers};
use crate::header_name::remove_where;

/// Removes the hop-by-hop headers of a backend's response, and rejects framing that would corrupt the client's
/// connection. A 101 keeps `Upgrade` and gets a plain `Connection: upgrade`; the caller must check that the client
/// asked for it ([`super::Canonical::upgrade`]).
///
/// # Errors
/// The backend's fault: 502. `close` is about the backend's connection.
pub fn response(parts: &mut response::Parts) -> Result<(), Refused> {
    response_within(parts, super::HEADER_BYTES)
}

/// Like [`response()`], with `max_head` as the limit for the size of the headers.
///
/// # Errors
/// The backend's fault: 502.
pub fn response_within(parts: &mut response::Parts, max_head: usize) -> Result<(), Refused> {
    sanitize(parts, max_head, Inspection::Everything, HEADER_COUNT)
}

/// Like [`response_within`], for an implicit route: more headers are allowed, and `Proxy-Authenticate` stays.
///
/// # Errors
/// The backend's fault: 502.
pub fn implicit_response(parts: &mut response::Parts, max_head: usize) -> Result<(), Refused> {
    sanitize(parts, max_head, Inspection::Nothing, HEADER_LINES)
}

fn sanitize(
    parts: &mut response::Parts,
    max_head: usize,
    inspection: Inspection,
    max_fields: usize,
) -> Result<(), Refused> {
    let refuse = |reason| Refused { status: StatusCode::BAD_GATEWAY, reason, close: true };
    let survey = HeaderScan::of(&parts.headers);
    if survey.exceeds(max_head, max_fields) {
        return Err(refuse("upstream_headers_too_large"));
    }
    if survey.framing {
        framing::response(parts.version, &mut parts.headers).map_err(refuse)?;
    }
    if !survey.hop {
        return Ok(());
    }
    let upgrade = match parts.status {
        StatusCode::SWITCHING_PROTOCOLS => parts.headers.get(UPGRADE).cloned(),
        _ => None,
    };
    let mut named = headers::named_by_connection(&parts.headers).unwrap_or_default();
    // `Connection` must not strip the response's framing or content headers.
    named.retain(|name| !headers::is_end_to_end(name));
    headers::strip(&mut parts.headers, &named, inspection);
    if let Some(upgrade) = upgrade {
        parts.headers.insert(UPGRADE, upgrade);
        parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
    Ok(())
}

/// Removes the fields that are not allowed in request or response trailers: framing, routing, credentials and
/// hop-by-hop fields (RFC 9110 6.5.1).
pub fn trailers(fields: &mut HeaderMap) {
    const HEAD_ONLY: [&str; 4] = ["content-encoding", "content-range", "set-cookie", "www-authenticate"];
    headers::strip(fields, &[], Inspection::Everything);
    remove_where(fields, |name| headers::is_end_to_end(name) || HEAD_ONLY.contains(&name.as_str()));
}

/// Like [`trailers`], for the response to a gRPC call. Its trailers are metadata, so they keep credentials, cookies and
/// the fields that HTTP allows only in a head.
pub fn grpc_trailers(fields: &mut HeaderMap) {
    headers::strip(fields, &[], Inspection::Everything);
    remove_where(fields, |name| headers::is_end_to_end(name) && name != AUTHORIZATION && name != COOKIE);
}

/// Like [`trailers`], for a response on an implicit route: only framing and hop-by-hop fields are removed.
pub fn implicit_response_trailers(fields: &mut HeaderMap) {
    headers::strip(fields, &[CONTENT_LENGTH, TRAILER], Inspection::Nothing);
}

/// Removes from an interim (1xx) response the hop-by-hop headers, those that `Connection` names, framing headers, and
/// the mesh's own `X-Meshgate-*` headers.
pub fn interim(fields: &mut HeaderMap) {
    let named = headers::named_by_connection(fields).unwrap_or_default();
    headers::strip(fields, &named, Inspection::Everything);
    remove_where(fields, |name| {
        *name == CONTENT_LENGTH || *name == TRAILER || name.as_str().starts_with("x-meshgate-")
    });
}

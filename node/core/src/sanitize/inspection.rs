//! How much of a request policies depend on. An implicit route sanitizes only that much, because a client that no policy
//! inspects could send the same bytes to the pod's address.

use std::net::IpAddr;

use http::HeaderMap;
use http::header::{CONTENT_LENGTH, EXPECT, HOST, TRAILER};

use super::Connection;
use super::headers::{HeaderScan, forwarded, join_cookies, strip};
use crate::header_name::{is_covered, is_respelled, remove_where};
use crate::snapshot::is_method_override;

/// Patterns for the headers that a client's proxy may pass on. Every declared route removes or replaces them.
pub(crate) const PROXY_HEADERS: [&str; 6] =
    ["forwarded", "x-forwarded-*", "x-real-ip", "x-envoy-*", "proxy", "proxy-*"];

/// The proxy headers that describe only a connection. Others can name a user, or change the path or method that a
/// backend sees.
pub(super) const CONNECTION_HEADERS: [&str; 7] = [
    "forwarded",
    "x-real-ip",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-forwarded-scheme",
];

/// Patterns for the headers that state a verified certificate.
pub(crate) const CERTIFICATE_HEADERS: [&str; 5] =
    ["client-cert*", "ssl-client-*", "x-ssl-client-*", "x-client-cert", "x-forwarded-client-cert"];

/// What the policies for a client's requests read. Each level includes the levels before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Inspection {
    /// No policy reads requests.
    Nothing,
    /// The method, or headers that no route changes. The receiving peer then accepts only a normalized path.
    Requests,
    /// The path.
    Paths,
    /// Any part, so requests are sanitized as on a declared route.
    Everything,
}

/// Marks a request whose proxy headers, such as `X-Forwarded-For`, are the client's own. A later policy must not trust them.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct UnverifiedProxyHeaders {
    /// How far the request was sanitized.
    pub inspection: Inspection,
    /// The port that the client dialled. Only the client's node knows it.
    pub(super) port: Option<u16>,
}

impl UnverifiedProxyHeaders {
    /// Marks a request that was sanitized only for this level.
    pub fn new(inspection: Inspection) -> Self {
        UnverifiedProxyHeaders { inspection, port: None }
    }

    /// Removes the headers that can change what a backend sees, for a policy that the sending node did not have.
    pub fn sanitize_for_policy(self, headers: &mut HeaderMap) {
        if self.inspection == Inspection::Nothing {
            remove_reserved(headers, Inspection::Requests, false);
            normalize_for_policy(headers);
        }
    }

    /// Replaces the proxy headers as a declared route does, for a receiver that would take them for verified, and prepares
    /// the other headers for its policies.
    pub fn replace(self, headers: &mut HeaderMap, client: IpAddr) {
        remove_where(headers, |name| PROXY_HEADERS.iter().any(|pattern| is_covered(pattern, name.as_str())));
        if let Some((port, host)) = self.port.zip(headers.get(HOST).cloned()) {
            forwarded(headers, &HeaderScan::default(), &Connection::new(client, port), &host);
        }
        normalize_for_policy(headers);
    }
}

/// Joins the cookies and removes the expectations, which only a request that no policy reads may keep.
fn normalize_for_policy(headers: &mut HeaderMap) {
    join_cookies(headers);
    headers.remove(EXPECT);
}

/// Sanitizes a request's trailers like its head, because a backend may merge the two.
pub fn request_trailers(fields: &mut HeaderMap, inspection: Inspection) {
    if inspection == Inspection::Everything {
        super::trailers(fields);
    }
    if inspection > Inspection::Nothing {
        remove_where(fields, is_method_override);
    }
    strip(fields, &[CONTENT_LENGTH, HOST, TRAILER], inspection);
    remove_reserved(fields, inspection, false);
}

/// Removes the headers that a client may not send even on an implicit route, in each spelling that a backend may accept.
pub(super) fn remove_reserved(headers: &mut HeaderMap, inspection: Inspection, is_trusted_proxy: bool) {
    remove_where(headers, |name| {
        let name = name.as_str();
        let is_among = |patterns: &[&str]| patterns.iter().any(|pattern| is_covered(pattern, name));
        let is_respelled = is_respelled(name);
        let needs_trust = is_among(&CERTIFICATE_HEADERS)
            || inspection > Inspection::Nothing && is_among(&PROXY_HEADERS) && !CONNECTION_HEADERS.contains(&name);
        is_among(&["x-meshgate-*"])
            || is_respelled && is_among(&["content-length", "transfer-encoding"])
            || needs_trust && (is_respelled || !is_trusted_proxy)
    });
}

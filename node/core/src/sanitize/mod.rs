//! Validates and normalises requests before routing, the same way for every HTTP version, and does the same for
//! responses. The request that is matched is the request that is forwarded.

mod authority;
mod framing;
mod headers;
mod hops;
pub mod path;
mod response;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use http::{HeaderValue, Method, StatusCode, request};

use headers::HeaderScan;
pub use hops::{Cidr, client_address};
pub use response::{interim, response, trailers};

/// The maximum number of headers in a message. More cause a 431, or a 502 if they come from a backend.
pub const HEADER_COUNT: usize = 100;

/// The maximum total size of a message's headers in bytes: names, values and 4 per header.
pub const HEADER_BYTES: usize = 64 * 1024;

/// Properties of a client's connection, computed once for all of its requests.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The Gateway terminated TLS.
    pub tls: bool,
    /// The client is trusted to have set forwarded headers.
    pub trusted: bool,
    /// Keep headers with `_` in their name.
    pub underscores: bool,
    /// The client's address, for `X-Forwarded-For`.
    address: HeaderValue,
    /// Port of the listener (logical), for `X-Forwarded-Port`.
    port: HeaderValue,
}

impl Connection {
    /// An untrusted plaintext connection to a listener's logical port.
    pub fn new(client: IpAddr, port: u16) -> Self {
        let address = client.to_canonical().to_string();
        // A formatted IP address is always a valid header value.
        let address = HeaderValue::try_from(address).unwrap_or_else(|_| HeaderValue::from_static("unknown"));
        Connection { tls: false, trusted: false, underscores: false, address, port: port.into() }
    }

    /// The client's address.
    pub fn address(&self) -> &HeaderValue {
        &self.address
    }
}

/// The normalised parts of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canonical {
    /// Host: lower case, no port, no trailing dot; an IPv6 address keeps its brackets.
    pub host: String,
    /// Port in the authority, if any.
    pub port: Option<u16>,
    /// The normalised path, which is both matched and forwarded.
    pub path: String,
    /// Query without `?`.
    pub query: Option<String>,
    /// The protocol asked for by `Connection: upgrade`, lower case (`websocket`).
    pub upgrade: Option<String>,
    /// The client waits for a 100 before it sends the body.
    pub waits: bool,
}

/// The rejection of a message that must not be forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Status for the client.
    pub status: StatusCode,
    /// Short snake_case reason for logs and metrics.
    pub reason: &'static str,
    /// The connection's framing can't be trusted any more: close it.
    pub close: bool,
}

/// Checks a request and makes it canonical: rewrites `parts.headers` (one `Host`, no hop-by-hop
/// fields, no untrusted forwarded fields, own forwarded fields) and returns the view to route by.
/// `parts.uri` stays as it was.
///
/// The codec has already checked the message syntax. These are the remaining checks (RFC 9110 7.2 and 7.6.1, RFC 9112
/// 3.2 and 6.1, RFC 9113 8.2 and 8.3). HTTP/1.0 requests need a `Host` too, because routing depends on it.
///
/// # Errors
/// The client's fault: 400 (authority, path, framing), 405 (`CONNECT`), 417, 431, 501.
pub fn request(parts: &mut request::Parts, connection: &Connection) -> Result<Canonical, Refused> {
    let bad = |reason| Refused { status: StatusCode::BAD_REQUEST, reason, close: false };
    let survey = HeaderScan::of(&parts.headers);
    if survey.framing {
        framing::request(&mut parts.headers, parts.version)?;
    }
    if parts.method == Method::CONNECT {
        return Err(Refused { status: StatusCode::METHOD_NOT_ALLOWED, reason: "connect", close: true });
    }
    if survey.too_many() {
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Err(Refused { status, reason: "headers_too_large", close: true });
    }
    if survey.padded {
        return Err(bad("header_padded"));
    }
    let authority = authority::of(parts, connection.tls).map_err(bad)?;
    let path = target_path(parts).map_err(bad)?;
    let query = parts.uri.query().map(query).transpose().map_err(bad)?;
    if survey.expect {
        headers::expect(&mut parts.headers)?;
    }
    let upgrade = if survey.hop { headers::remove_hop_by_hop(&mut parts.headers, parts.version)? } else { None };
    if survey.underscores {
        headers::remove_underscores(&mut parts.headers, connection.underscores);
    }
    if survey.cookies {
        headers::join_cookies(&mut parts.headers);
    }
    let host = authority.set(&mut parts.headers).ok_or_else(|| bad("authority_bad_host"))?;
    headers::forwarded(&mut parts.headers, &survey, connection, &host);
    Ok(Canonical { host: authority.host, port: authority.port, path, query, upgrade, waits: survey.expect })
}

/// The normalised path of the request target; `*` only for `OPTIONS` (RFC 9112 3.2.4).
fn target_path(parts: &request::Parts) -> Result<String, &'static str> {
    match parts.uri.path() {
        "*" if parts.method == Method::OPTIONS => Ok("*".to_owned()),
        path => path::normalise(path),
    }
}

/// Returns the query unchanged, and rejects it only if it has bytes that are invalid in a URI.
fn query(raw: &str) -> Result<String, &'static str> {
    match raw.bytes().all(|byte| (0x21..0x7f).contains(&byte)) {
        true => Ok(raw.to_owned()),
        false => Err("query_bad_character"),
    }
}

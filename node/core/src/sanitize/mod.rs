//! Validates and normalises requests before routing, the same way for every HTTP version, and does the same for
//! responses. The request that is forwarded is equivalent to the one that is matched.

mod authority;
mod framing;
mod headers;
mod hops;
mod inspection;
pub mod normal_form;
pub mod path;
pub mod percent;
mod response;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::net::IpAddr;

use http::{HeaderValue, Method, StatusCode, request};

use headers::HeaderScan;
pub(crate) use headers::RespelledHeaders;
pub use headers::{assign_request_id, expects_continue, join_cookies, parse_header_name};
pub(crate) use hops::address as forwarded_address;
pub use hops::{Cidr, client_address};
pub(crate) use inspection::{CERTIFICATE_HEADERS, PROXY_HEADERS};
pub use inspection::{Inspection, UnverifiedProxyHeaders, request_trailers};
pub use response::{
    grpc_trailers, implicit_response, implicit_response_trailers, interim, response, response_within, trailers,
};

/// The maximum number of headers in a message. More cause a 431, or a 502 if they come from a backend. All `Cookie`
/// lines count as one, and so do all `Set-Cookie` lines. An implicit route has only [`HEADER_LINES`].
pub const HEADER_COUNT: usize = 100;

/// The maximum number of header lines in a message, including those with cookies.
pub const HEADER_LINES: usize = 1000;

/// The default maximum size of a message's head in bytes. For every version, it is measured as HTTP/1.1 would write it.
pub const HEADER_BYTES: usize = 64 * 1024;

/// The size in bytes up to which a host or an IngressClass can raise the limit for a request head.
pub const LARGEST_HEAD: usize = 512 * 1024;

/// Properties of a client's connection, computed once for all of its requests.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The Gateway terminated TLS.
    pub tls: bool,
    /// The client is trusted to have set forwarded headers.
    pub trusted: bool,
    /// Keep headers with `_` in their name.
    pub underscores: bool,
    /// Accept path segments that only some backends read as `.` or `..`.
    pub hidden_dots: bool,
    /// The Gateway gives each request an ID.
    pub generates_request_id: bool,
    /// The maximum size of a request head, including the target.
    pub max_head: usize,
    /// The client's address, for `X-Forwarded-For`.
    address: HeaderValue,
    /// Port of the listener (logical), for `X-Forwarded-Port`.
    port: HeaderValue,
    /// The same as a number.
    port_number: u16,
    is_tls_offloaded: bool,
    /// The connection was accepted for an implicit route.
    is_implicit: bool,
}

impl Connection {
    /// An untrusted plaintext connection to a listener's logical port.
    pub fn new(client: IpAddr, port: u16) -> Self {
        let address = client.to_canonical().to_string();
        // A formatted IP address is always a valid header value.
        let address = HeaderValue::try_from(address).unwrap_or_else(|_| HeaderValue::from_static("unknown"));
        Connection {
            tls: false,
            trusted: false,
            underscores: false,
            hidden_dots: false,
            generates_request_id: false,
            max_head: HEADER_BYTES,
            address,
            port: port.into(),
            port_number: port,
            is_tls_offloaded: false,
            is_implicit: false,
        }
    }

    /// Records that a load balancer has terminated the client's TLS on port 443.
    pub fn set_tls_offloaded(&mut self) {
        self.is_tls_offloaded = true;
        self.port = HeaderValue::from_static("443");
    }

    /// The port that the client dialled.
    pub fn port(&self) -> u16 {
        self.port_number
    }

    /// Whether a load balancer has terminated the client's TLS.
    #[inline]
    pub fn is_tls_offloaded(&self) -> bool {
        self.is_tls_offloaded
    }

    /// The value of `X-Forwarded-Proto`.
    fn scheme(&self) -> &'static str {
        if self.tls || self.is_tls_offloaded { "https" } else { "http" }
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
    /// The normalised path, which routes and policies match.
    pub path: String,
    /// Query without `?`. Bytes that are not ASCII are escaped.
    pub query: Option<String>,
    /// The protocol asked for by `Connection: upgrade`, lower case (`websocket`).
    pub upgrade: Option<String>,
    /// The client waits for a 100 before it sends the body.
    pub waits: bool,
}

impl Canonical {
    /// The host, with the port if the client sent one.
    pub fn authority(&self) -> Cow<'_, str> {
        self.port.map_or(Cow::Borrowed(&self.host), |port| Cow::Owned(format!("{}:{port}", self.host)))
    }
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

/// The host that [`request()`] will find, unless it is invalid.
pub(crate) fn host(parts: &request::Parts, tls: bool) -> Option<String> {
    Some(authority::of(parts, tls).ok()?.host)
}

/// Checks a request and makes it canonical: rewrites `parts.headers` (one `Host`, no hop-by-hop
/// fields, no untrusted forwarded fields, own forwarded fields) and returns the view to route by.
/// `parts.uri` stays as it was.
///
/// The codec has already checked the message syntax. These are the remaining checks (RFC 9110 7.2 and 7.6.1, RFC 9112
/// 3.2 and 6.1, RFC 9113 8.2 and 8.3). The caller supplies a `Host` if an HTTP/1.0 request has none.
///
/// # Errors
/// The client's fault: 400 (authority, path, framing), 405 (`CONNECT`), 414, 417, 431, 501.
pub fn request(parts: &mut request::Parts, connection: &Connection) -> Result<Canonical, Refused> {
    sanitize(parts, connection, Inspection::Everything, HEADER_COUNT)
}

/// Like [`request()`], for an implicit route. Framing is as strict, but the parts that no policy depends on stay as they
/// were sent. With [`Inspection::Nothing`], the returned host and path may not be normal.
///
/// # Errors
/// As [`request()`].
pub fn implicit_request(
    parts: &mut request::Parts,
    connection: &Connection,
    inspection: Inspection,
) -> Result<Canonical, Refused> {
    sanitize(parts, connection, inspection, HEADER_LINES)
}

/// Inlined, so that a declared route does not pay for the choices of an implicit one.
#[inline(always)]
fn sanitize(
    parts: &mut request::Parts,
    connection: &Connection,
    inspection: Inspection,
    max_fields: usize,
) -> Result<Canonical, Refused> {
    let is_inspected = inspection > Inspection::Nothing;
    let bad = |reason| Refused { status: StatusCode::BAD_REQUEST, reason, close: false };
    let survey = HeaderScan::of(&parts.headers);
    // Before any change, so that the request can be checked again with a larger limit.
    check_size(parts, &survey, connection.max_head, max_fields)?;
    if survey.framing {
        framing::request(&mut parts.headers, parts.version)?;
    }
    if parts.method == Method::CONNECT {
        return Err(Refused { status: StatusCode::METHOD_NOT_ALLOWED, reason: "connect", close: true });
    }
    if survey.padded && is_inspected {
        return Err(bad("header_padded"));
    }
    let authority = if is_inspected {
        authority::of(parts, connection.tls)
    } else {
        authority::of_any_syntax(parts, connection.tls)
    };
    let authority = authority.map_err(bad)?;
    let path = target_path(parts, connection.hidden_dots, inspection).map_err(bad)?;
    let query = parts.uri.query().map(path::printable_query);
    let waits = survey.expect && headers::expect(&mut parts.headers, inspection)?;
    let upgrade =
        if survey.hop { headers::remove_hop_by_hop(&mut parts.headers, parts.version, inspection)? } else { None };
    if survey.respelled && inspection == Inspection::Everything {
        headers::remove_underscores(parts, connection.underscores);
    }
    if survey.cookies && is_inspected {
        join_cookies(&mut parts.headers);
    }
    let host = authority::set_host(parts).ok_or_else(|| bad("authority_bad_host"))?;
    if inspection == Inspection::Everything {
        headers::forwarded(&mut parts.headers, &survey, connection, &host);
    } else {
        if survey.forwarded || survey.respelled {
            inspection::remove_reserved(&mut parts.headers, inspection, connection.trusted);
        }
        parts.extensions.insert(UnverifiedProxyHeaders { inspection, port: Some(connection.port()) });
    }
    Ok(Canonical { host: authority.host, port: authority.port, path, query, upgrade, waits })
}

/// The rejection of a target that alone exceeds the limit for a head.
pub const TARGET_TOO_LONG: Refused =
    Refused { status: StatusCode::URI_TOO_LONG, reason: "target_too_long", close: true };

/// Applies the limits for a request head.
#[inline(always)]
fn check_size(parts: &request::Parts, survey: &HeaderScan, max_head: usize, max_fields: usize) -> Result<(), Refused> {
    let target = parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
    let line = parts.method.as_str().len() + target + "  HTTP/1.1\r\n".len();
    if line > max_head {
        return Err(TARGET_TOO_LONG);
    }
    let host = parts.uri.authority().map_or(0, |authority| authority.as_str().len() + "host: \r\n".len());
    if survey.exceeds(max_head.saturating_sub(line + host), max_fields) {
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Err(Refused { status, reason: "headers_too_large", close: true });
    }
    Ok(())
}

/// The normalised path of the request target; `*` only for `OPTIONS` (RFC 9112 3.2.4).
#[inline(always)]
fn target_path(parts: &request::Parts, hidden_dots: bool, inspection: Inspection) -> Result<String, &'static str> {
    match parts.uri.path() {
        "*" if parts.method == Method::OPTIONS => Ok("*".to_owned()),
        path if inspection == Inspection::Nothing && path.starts_with('/') => Ok(path::unresolved(path)),
        path => path::normalise_with(path, hidden_dots || inspection < Inspection::Paths),
    }
}

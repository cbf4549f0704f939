//! Header fields: limits, hop-by-hop fields, forwarded fields, names with `_`, cookies.

use http::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, DATE, EXPECT, HOST, SERVER, TE, TRAILER,
    TRANSFER_ENCODING, UPGRADE, USER_AGENT,
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Version, request};

use super::{Connection, HEADER_LINES, Inspection, Refused};
use crate::filter::remove_lookalikes;
use crate::header_name::{hyphenated, is_respelled, remove_where};

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Parses a header name. Those that nearly every message has take a shortcut, which for some also saves an allocation.
#[inline]
pub fn parse_header_name(name: &[u8]) -> Option<HeaderName> {
    Some(match name {
        b"host" | b"Host" => HOST,
        b"content-length" | b"Content-Length" => CONTENT_LENGTH,
        b"content-type" | b"Content-Type" => CONTENT_TYPE,
        b"date" | b"Date" => DATE,
        b"connection" | b"Connection" => CONNECTION,
        b"server" | b"Server" => SERVER,
        b"user-agent" | b"User-Agent" => USER_AGENT,
        b"x-forwarded-for" => X_FORWARDED_FOR,
        b"x-forwarded-host" => X_FORWARDED_HOST,
        b"x-forwarded-port" => X_FORWARDED_PORT,
        b"x-forwarded-proto" => X_FORWARDED_PROTO,
        name => HeaderName::from_bytes(name).ok()?,
    })
}

/// The classification of a header by its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HeaderClass {
    /// A framing header.
    pub(super) framing: bool,
    /// A hop-by-hop header. This includes `Proxy`, which no specification defines and CGI maps to `HTTP_PROXY`.
    pub(super) hop: bool,
    /// Only a trusted proxy may send it. This includes `Client-Cert` and similar headers, which assert that a proxy
    /// verified a client certificate (RFC 9440 2.4).
    pub(super) forwarded: bool,
}

impl HeaderClass {
    /// Classifies a lower-case name. It runs for every header of every request, so it dispatches on the first letter.
    #[inline(always)]
    pub(super) fn of(name: &str) -> Self {
        HeaderClass::of_bytes(name.as_bytes())
    }

    #[inline(always)]
    pub(super) fn of_bytes(name: &[u8]) -> Self {
        const X: [&[u8]; 4] = [b"x-forwarded-", b"x-envoy-", b"x-meshgate-", b"x-ssl-client-"];
        let (framing, hop, forwarded) = match name.first() {
            Some(b'c') => (name == b"content-length", name == b"connection", name.starts_with(b"client-cert")),
            Some(b'f') => (false, false, name == b"forwarded"),
            Some(b'h') => (false, name == b"http2-settings", false),
            Some(b'k') => (false, name == b"keep-alive", false),
            Some(b'p') => (false, name == b"proxy" || name.starts_with(b"proxy-"), false),
            Some(b's') => (false, false, name.starts_with(b"ssl-client-")),
            Some(b't') => (name == b"transfer-encoding", matches!(name, b"te" | b"transfer-encoding"), false),
            Some(b'u') => (false, name == b"upgrade", false),
            Some(b'x') => {
                let known = matches!(name, b"x-real-ip" | b"x-client-cert");
                (false, false, known || X.iter().any(|prefix| name.starts_with(prefix)))
            }
            _ => (false, false, false),
        };
        HeaderClass { framing, hop, forwarded }
    }
}

/// The result of one pass over all headers. Most requests have no special headers, and then need no further searches.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HeaderScan {
    lines: usize,
    /// The number of headers. Repeated `Cookie` or `Set-Cookie` lines do not count.
    fields: usize,
    /// Their size in HTTP/1.1, with cookies joined.
    bytes: usize,
    /// A value starts or ends with white space, which HTTP/2 forbids and a codec for HTTP/1.1
    /// would trim (RFC 9113 8.2.1).
    pub(super) padded: bool,
    /// `Content-Length` or `Transfer-Encoding`.
    pub(super) framing: bool,
    /// Hop-by-hop headers.
    pub(super) hop: bool,
    /// `Expect`.
    pub(super) expect: bool,
    /// Names with other punctuation than `-`, such as `_`.
    pub(super) respelled: bool,
    /// Several lines of `Cookie`.
    pub(super) cookies: bool,
    /// Headers that only a trusted proxy may send.
    pub(super) forwarded: bool,
}

impl HeaderScan {
    /// Scans all headers once. It is inlined, so that a response does not pay for the checks that only requests need.
    #[inline(always)]
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let blank = |byte: Option<&u8>| matches!(byte, Some(b' ' | b'\t'));
        let mut survey = HeaderScan::default();
        let (mut cookies, mut set_cookies) = (0_usize, 0_usize);
        for (name, value) in headers {
            let (text, value) = (name.as_str(), value.as_bytes());
            survey.lines += 1;
            survey.bytes += text.len() + value.len() + 4;
            survey.padded |= blank(value.first()) || blank(value.last());
            survey.respelled |= is_respelled(text);
            let sort = HeaderClass::of(text);
            survey.framing |= sort.framing;
            survey.hop |= sort.hop;
            survey.forwarded |= sort.forwarded;
            if sort == HeaderClass::default() {
                survey.expect |= text == "expect";
                cookies += usize::from(text == "cookie");
                set_cookies += usize::from(text == "set-cookie");
            }
        }
        survey.cookies = cookies > 1;
        let joined = cookies.saturating_sub(1);
        survey.fields = survey.lines - joined - set_cookies.saturating_sub(1);
        survey.bytes -= joined * ("cookie: \r\n".len() - "; ".len());
        survey
    }

    /// Whether there are too many fields, or they need more than `bytes` with the empty line that ends them.
    pub(super) fn exceeds(&self, bytes: usize, max_fields: usize) -> bool {
        self.fields > max_fields || self.lines > HEADER_LINES || self.bytes + 2 > bytes
    }
}

/// Removes hop-by-hop headers (RFC 9110 7.6.1): `Connection` and the headers that it names, `Keep-Alive`, `Proxy-*`,
/// `TE` except for `trailers`, `Transfer-Encoding` and `Upgrade`. Returns the requested upgrade protocol, if it may be
/// forwarded.
///
/// # Errors
/// 400 if `Connection` is malformed, names an end-to-end header, or appears in HTTP/2 or HTTP/3.
pub(super) fn remove_hop_by_hop(
    headers: &mut HeaderMap,
    version: Version,
    inspection: Inspection,
) -> Result<Option<String>, Refused> {
    let refuse = |reason| Refused { status: StatusCode::BAD_REQUEST, reason, close: false };
    let modern = matches!(version, Version::HTTP_2 | Version::HTTP_3);
    if modern && (headers.contains_key(CONNECTION) || headers.contains_key(UPGRADE)) {
        return Err(refuse("connection_in_this_version"));
    }
    let named = named_by_connection(headers).ok_or_else(|| refuse("connection_bad"))?;
    if named.iter().any(is_end_to_end) {
        return Err(refuse("connection_names_end_to_end"));
    }
    let upgrade = if version == Version::HTTP_11 && named.contains(&UPGRADE) { upgrade(headers) } else { None };
    let trailers = accepts_trailers(headers);
    strip(headers, &named, inspection);
    if trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    Ok(upgrade)
}

/// Removes the hop-by-hop fields and those in `named`. A message that is not inspected keeps the fields for a proxy in the
/// pod, such as `Proxy-Authorization`.
pub(super) fn strip(headers: &mut HeaderMap, named: &[HeaderName], inspection: Inspection) {
    let is_kept =
        |name: &str| inspection == Inspection::Nothing && name.starts_with("proxy") && name != "proxy-connection";
    remove_where(headers, |name| HeaderClass::of(name.as_str()).hop && !is_kept(name.as_str()) || named.contains(name));
}

/// The headers that `Connection` names, ignoring `keep-alive` and `close`. Returns `None` if it is malformed.
pub(super) fn named_by_connection(headers: &HeaderMap) -> Option<Vec<HeaderName>> {
    let mut named = Vec::new();
    let own = |token: &str| token.eq_ignore_ascii_case("keep-alive") || token.eq_ignore_ascii_case("close");
    for value in headers.get_all(CONNECTION) {
        // The common case: one of these options alone.
        if matches!(value.as_bytes(), b"keep-alive" | b"close") {
            continue;
        }
        let tokens = value.to_str().ok()?.split(',').map(str::trim);
        for token in tokens.filter(|token| !token.is_empty() && !own(token)) {
            named.push(HeaderName::from_bytes(token.as_bytes()).ok()?);
        }
    }
    Some(named)
}

/// Whether the backend relies on this header. A client that has it stripped via `Connection` could deceive the backend.
pub(super) fn is_end_to_end(name: &HeaderName) -> bool {
    const FIELDS: [HeaderName; 8] =
        [HOST, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, EXPECT, TRANSFER_ENCODING, TRAILER];
    FIELDS.contains(name) || HeaderClass::of(name.as_str()).forwarded
}

/// The single protocol that `Upgrade` names. Upgrades to HTTP/2 and TLS are never forwarded, because the requests
/// inside would bypass routing and filters.
fn upgrade(headers: &HeaderMap) -> Option<String> {
    let mut lines = headers.get_all(UPGRADE).iter();
    let protocol = lines.next()?.to_str().ok()?.trim().to_ascii_lowercase();
    let token = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'/' | b'+');
    let one = lines.next().is_none() && !protocol.is_empty() && protocol.bytes().all(token);
    let family = protocol.split('/').next().unwrap_or_default();
    (one && !matches!(family, "h2c" | "h2" | "http" | "tls")).then_some(protocol)
}

fn accepts_trailers(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(TE).iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|coding| coding.trim().eq_ignore_ascii_case("trailers"))
}

/// Whether the client waits for a 100 before it sends the body.
pub fn expects_continue(headers: &HeaderMap) -> bool {
    let mut items = headers.get_all(EXPECT).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    items.any(|item| item.trim_ascii().eq_ignore_ascii_case(b"100-continue"))
}

/// Returns whether the client waits for a 100. An inspected request loses `Expect: 100-continue`, and the code that reads
/// the client's body sends that response.
///
/// # Errors
/// 417 for any other expectation in an inspected request. A backend that refuses one may read the body as a request.
pub(super) fn expect(headers: &mut HeaderMap, inspection: Inspection) -> Result<bool, Refused> {
    if inspection == Inspection::Nothing {
        return Ok(expects_continue(headers));
    }
    let known = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"100-continue");
    if !headers.get_all(EXPECT).iter().all(known) {
        return Err(Refused { status: StatusCode::EXPECTATION_FAILED, reason: "expect_unknown", close: true });
    }
    headers.remove(EXPECT);
    Ok(true)
}

/// Marks a request that had a header name with other punctuation than `-`. It holds the headers with `_` that were
/// removed, if any, which the request's rule may restore.
#[derive(Clone)]
pub(crate) struct RespelledHeaders(Vec<(HeaderName, HeaderValue)>);

impl RespelledHeaders {
    /// The headers that cannot pass for one that sanitizing sets or removes.
    pub(crate) fn restorable(self) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        self.0.into_iter().filter(|(name, _)| {
            let name = hyphenated(name.as_str());
            !is_protected(&name) && !HeaderClass::of(&name).hop
        })
    }
}

/// Removes headers with `_` in their name, which many backends cannot tell from `-`. If `keep` is set, and for gRPC
/// metadata, only those that could pass for a security-relevant header are removed. So is such a header with any other
/// punctuation, such as `X.Forwarded.For`.
pub(super) fn remove_underscores(parts: &mut request::Parts, keep: bool) {
    let headers = &mut parts.headers;
    let grpc = || headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    let keep = keep || grpc();
    let removed = headers.iter().filter(|(name, _)| !keep && name.as_str().contains('_'));
    parts.extensions.insert(RespelledHeaders(removed.map(|(name, value)| (name.clone(), value.clone())).collect()));
    remove_where(headers, |name| {
        let name = name.as_str();
        !keep && name.contains('_') || is_respelled(name) && is_protected(&hyphenated(name))
    });
}

fn is_protected(name: &str) -> bool {
    name.starts_with("proxy-") || HeaderName::from_bytes(name.as_bytes()).is_ok_and(|name| is_end_to_end(&name))
}

/// Joins cookies that HTTP/2 split (RFC 9113 8.2.3).
pub fn join_cookies(headers: &mut HeaderMap) {
    let lines = headers.get_all(COOKIE);
    if lines.iter().nth(1).is_none() {
        return;
    }
    let mut joined = Vec::new();
    // An empty last line would leave a space at the end of the value, which HTTP/2 forbids (RFC 9113 8.2.1).
    for line in lines.iter().filter(|line| !line.is_empty()) {
        if !joined.is_empty() {
            joined.extend_from_slice(b"; ");
        }
        joined.extend_from_slice(line.as_bytes());
    }
    // Parts of valid values, joined by valid bytes, are a valid value.
    if let Ok(value) = HeaderValue::from_bytes(&joined) {
        headers.insert(COOKIE, value);
    }
}

/// Removes the forwarding headers of untrusted clients and sets our own. For a trusted client, only the identity
/// headers that peers assert (`X-Meshgate-*`) are removed, and its `X-Forwarded-For` chain is extended.
#[inline(always)]
pub(super) fn forwarded(headers: &mut HeaderMap, survey: &HeaderScan, connection: &Connection, host: &HeaderValue) {
    let mut address = connection.address.clone();
    if survey.forwarded {
        if connection.trusted {
            remove_where(headers, |name| name.as_str().starts_with("x-meshgate-"));
        } else {
            remove_where(headers, |name| HeaderClass::of(name.as_str()).forwarded);
        }
        let before = headers.get_all(X_FORWARDED_FOR).iter();
        let chain: Vec<&[u8]> = before.chain([&address]).map(HeaderValue::as_bytes).collect();
        // Valid values, joined by a comma and a space, are a valid value.
        if let Ok(joined) = HeaderValue::from_bytes(&chain.join(&b", "[..])) {
            address = joined;
        }
    }
    headers.insert(X_FORWARDED_FOR, address);
    let proto = HeaderValue::from_static(connection.scheme());
    headers.entry(X_FORWARDED_PROTO).or_insert(proto);
    headers.entry(X_FORWARDED_HOST).or_insert_with(|| host.clone());
    headers.entry(X_FORWARDED_PORT).or_insert_with(|| connection.port.clone());
}

/// Gives a sanitized request exactly one `X-Request-ID`: the last that a trusted proxy has sent, or else a new one.
pub fn assign_request_id(headers: &mut HeaderMap, connection: &Connection, generate: fn() -> HeaderValue) {
    remove_lookalikes(headers, |name| name == "x-request-id");
    let sent = headers.get_all(X_REQUEST_ID).iter().next_back();
    let id = sent.filter(|id| connection.trusted && !id.is_empty()).cloned().unwrap_or_else(generate);
    headers.insert(X_REQUEST_ID, id);
}

//! Reads the method, host and path of a rejected request. It is lenient, so only telemetry may use the result.
//!
//! `node/fuzz` compiles this file too, so it imports nothing else from this crate.

use http::{HeaderValue, Method, Version, header, request};

use super::MAX_TEXT;

/// What a rejected head tells. An unknown host or path is empty.
#[derive(Default)]
pub(crate) struct RejectedHead {
    pub(super) method: Option<Method>,
    pub(super) host: String,
    pub(super) path: String,
}

impl RejectedHead {
    /// Reads a head that the parser of its HTTP version has accepted.
    pub(crate) fn of_parts(parts: &request::Parts) -> Self {
        let is_absolute = parts.version < Version::HTTP_2 && parts.uri.authority().is_some();
        if is_absolute && parts.uri.path_and_query().is_some_and(|rest| may_split_password(rest.as_str().as_bytes())) {
            return RejectedHead { method: Some(parts.method.clone()), ..Self::default() };
        }
        let authority = parts.uri.authority().map(|authority| authority.as_str().as_bytes());
        let authority = authority.or_else(|| parts.headers.get(header::HOST).map(HeaderValue::as_bytes));
        RejectedHead {
            method: Some(parts.method.clone()),
            host: host_of(authority.unwrap_or_default()),
            path: escaped(parts.uri.path().as_bytes()),
        }
    }

    /// Reads bytes that the HTTP/1 parser has rejected.
    pub(crate) fn of_input(input: &[u8]) -> Self {
        let mut words = before(input, b"\r\n").split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        let Some(method) = words.next() else { return Self::default() };
        let whole = words.next().unwrap_or_default();
        let target = before(whole, b"?#");
        let absolute = whole.strip_prefix(b"http://").or_else(|| whole.strip_prefix(b"https://"));
        let (authority, path) = match absolute {
            Some(rest) if may_split_password(rest) => (b"".as_slice(), b"".as_slice()),
            Some(rest) => before(rest, b"?#").split_at(before(rest, b"/?#").len()),
            None if target.starts_with(b"/") || target == b"*" => (host_header(input), target),
            None if words.any(|word| word.starts_with(b"HTTP/")) => (host_header(input), b"".as_slice()),
            // The first words of another protocol may be credentials.
            None => return Self::default(),
        };
        RejectedHead { method: Method::from_bytes(method).ok(), host: host_of(authority), path: escaped(path) }
    }
}

/// Whether `@` follows the authority of an absolute target. A password may then have ended the authority early.
fn may_split_password(after_scheme: &[u8]) -> bool {
    after_scheme.iter().skip(before(after_scheme, b"/?#").len()).any(|byte| *byte == b'@')
}

/// The bytes up to the first of `ends`.
fn before<'a>(bytes: &'a [u8], ends: &[u8]) -> &'a [u8] {
    bytes.split(|byte| ends.contains(byte)).next().unwrap_or_default()
}

/// The value of the first complete `Host` line of a head.
fn host_header(input: &[u8]) -> &[u8] {
    let lines = input.split_inclusive(|byte| *byte == b'\n').skip(1);
    let fields = lines.take_while(|line| line.ends_with(b"\n") && !line.trim_ascii().is_empty());
    let mut fields = fields.filter_map(|line| line.split_at_checked("host:".len()));
    fields.find(|(name, _)| name.eq_ignore_ascii_case(b"host:")).map(|(_, value)| value).unwrap_or_default()
}

/// The host without credentials, port and final dot, as filters expect it.
fn host_of(authority: &[u8]) -> String {
    let authority = before(authority.trim_ascii(), b"\r/?#");
    let address = authority.rsplit(|byte| *byte == b'@').next().unwrap_or_default();
    let host = if address.starts_with(b"[") {
        address.split_inclusive(|byte| *byte == b']').next().unwrap_or_default()
    } else {
        before(address, b":")
    };
    escaped(host.strip_suffix(b".").unwrap_or(host)).to_ascii_lowercase()
}

fn escaped(bytes: &[u8]) -> String {
    bytes.escape_ascii().take(MAX_TEXT).map(char::from).collect()
}

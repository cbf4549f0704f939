//! Finds the end of a head and parses it. Anything that two parsers could read differently is rejected: line endings
//! other than CRLF, folded lines, white space before a colon, and control characters.

use std::mem::MaybeUninit;

use bytes::{Buf, Bytes, BytesMut};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, request, response,
};

use super::refused::{self, Refused};
use super::{MAX_FIELDS, MAX_HEAD, MAX_TARGET};

/// Allowance in the request line for the method, the version and the spaces around the target.
const AROUND_TARGET: usize = 64;

/// Spare capacity in a parsed header map, so that it does not grow when the proxy adds its own headers.
const ADDED_FIELDS: usize = 8;

/// Searches for the end of a head. Each byte is examined once, however slowly the bytes arrive.
#[derive(Debug, Default)]
pub(super) struct Scan {
    seen: usize,
}

/// A line ended with LF alone.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BareLf;

impl Scan {
    /// Returns the length of the head at the start of `bytes`, or `None` if it is incomplete.
    ///
    /// # Errors
    /// A line ends with LF alone.
    pub(super) fn end(&mut self, bytes: &[u8]) -> Result<Option<usize>, BareLf> {
        let from = self.seen;
        for found in memchr::memchr_iter(b'\n', bytes.get(from..).unwrap_or_default()) {
            let end = from + found + 1;
            let line = bytes.get(..end).unwrap_or_default();
            if !line.ends_with(b"\r\n") {
                return Err(BareLf);
            }
            if line.ends_with(b"\r\n\r\n") || line.len() == 2 {
                return Ok(Some(end));
            }
        }
        self.seen = bytes.len();
        Ok(None)
    }
}

/// Takes a request head from the input, once it is complete.
///
/// # Errors
/// The input does not begin with a request.
pub(super) fn take_request(scan: &mut Scan, input: &mut BytesMut) -> Result<Option<Box<request::Parts>>, Refused> {
    // Empty lines before a request are ignored (RFC 9112 2.2).
    while scan.seen == 0 && input.starts_with(b"\r\n") {
        input.advance(2);
    }
    if input.as_ref() == b"\r" {
        return Ok(None);
    }
    let end = scan.end(input).map_err(|BareLf| refused::BARE_LF)?;
    let Some(end) = end else { return too_long(input).map(|()| None) };
    if end > MAX_HEAD {
        return Err(refused::HEAD_TOO_LARGE);
    }
    check_request_line_length(input)?;
    *scan = Scan::default();
    request(input.split_to(end).freeze()).map(Some)
}

/// Rejects an incomplete head that can no longer become a valid request.
fn too_long(input: &[u8]) -> Result<(), Refused> {
    let first = input.first().is_none_or(|byte| byte.is_ascii_graphic() || *byte == b'\r');
    if !first {
        return Err(refused::REQUEST_LINE);
    }
    check_request_line_length(input)?;
    if input.len() >= MAX_HEAD { Err(refused::HEAD_TOO_LARGE) } else { Ok(()) }
}

/// Applies to complete heads as well as partial ones, so that the result does not depend on how the bytes arrive.
fn check_request_line_length(input: &[u8]) -> Result<(), Refused> {
    match input.get(..MAX_TARGET + AROUND_TARGET) {
        Some(start) if memchr::memchr(b'\n', start).is_none() => Err(refused::TARGET_TOO_LONG),
        _ => Ok(()),
    }
}

/// Parses a request head. It is boxed because it passes through many functions, each of which would copy it.
///
/// # Errors
/// The head is malformed or exceeds a limit.
pub(super) fn request(head: Bytes) -> Result<Box<request::Parts>, Refused> {
    let mut fields = [const { MaybeUninit::uninit() }; MAX_FIELDS];
    let mut parsed = httparse::Request::new(&mut []);
    let complete = parsed.parse_with_uninit_headers(&head, &mut fields).map_err(|error| rejection_for(error, &head))?;
    let (Some(method), Some(path), Some(version)) = (parsed.method, parsed.path, parsed.version) else {
        return Err(refused::REQUEST_LINE);
    };
    if complete != httparse::Status::Complete(head.len()) {
        return Err(refused::REQUEST_LINE);
    }
    if path.len() > MAX_TARGET {
        return Err(refused::TARGET_TOO_LONG);
    }
    // `Uri` would drop a fragment, so routes would match something other than what the client sent.
    if memchr::memchr(b'#', path.as_bytes()).is_some() {
        return Err(refused::TARGET);
    }
    let mut parts = Box::new(Request::new(()).into_parts().0);
    parts.method = Method::from_bytes(method.as_bytes()).map_err(|_| refused::REQUEST_LINE)?;
    parts.uri = Uri::from_maybe_shared(head.slice_ref(path.as_bytes())).map_err(|_| refused::TARGET)?;
    parts.version = if version == 0 { Version::HTTP_10 } else { Version::HTTP_11 };
    parts.headers = map(&head, parsed.headers).ok_or(refused::FIELD_NAME)?;
    Ok(parts)
}

fn rejection_for(error: httparse::Error, head: &[u8]) -> Refused {
    match error {
        httparse::Error::TooManyHeaders => refused::HEAD_TOO_LARGE,
        httparse::Error::HeaderName => refused::FIELD_NAME,
        httparse::Error::HeaderValue => refused::FIELD_VALUE,
        _ if other_version(head) => refused::VERSION,
        _ => refused::REQUEST_LINE,
    }
}

/// Returns whether the first line is a request with an unsupported HTTP version.
fn other_version(head: &[u8]) -> bool {
    let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_end();
    let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    match words.as_slice() {
        [_, _, version] => version.strip_prefix(b"HTTP/").is_some_and(|number| {
            matches!(number, [major, b'.', minor] if major.is_ascii_digit() && minor.is_ascii_digit())
                && !matches!(number, b"1.0" | b"1.1")
        }),
        _ => false,
    }
}

/// Parses a response head. Returns `None` if it is malformed.
pub(super) fn response(head: Bytes) -> Option<response::Parts> {
    let mut fields = [const { MaybeUninit::uninit() }; MAX_FIELDS];
    let mut parsed = httparse::Response::new(&mut []);
    let complete =
        httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, &head, &mut fields).ok()?;
    if complete != httparse::Status::Complete(head.len()) {
        return None;
    }
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = StatusCode::from_u16(parsed.code?).ok()?;
    parts.version = if parsed.version? == 0 { Version::HTTP_10 } else { Version::HTTP_11 };
    parts.headers = map(&head, parsed.headers)?;
    Some(parts)
}

/// Parses the fields of a trailer section, its empty line included.
pub(super) fn trailers(section: Bytes) -> Option<HeaderMap> {
    let mut fields = [httparse::EMPTY_HEADER; MAX_FIELDS];
    match httparse::parse_headers(&section, &mut fields).ok()? {
        httparse::Status::Complete((length, fields)) if length == section.len() => map(&section, fields),
        _ => None,
    }
}

/// Builds a header map whose values share the head's memory.
fn map(head: &Bytes, fields: &[httparse::Header<'_>]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::with_capacity(fields.len() + ADDED_FIELDS);
    for field in fields {
        let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
        let value = HeaderValue::from_maybe_shared(head.slice_ref(field.value)).ok()?;
        headers.append(name, value);
    }
    Some(headers)
}

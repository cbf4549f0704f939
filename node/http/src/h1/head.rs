//! Finds the end of a head and parses it. Anything that two parsers could read differently is rejected: line endings
//! other than CRLF, folded lines, white space before a colon, and control characters.

use std::mem::MaybeUninit;
use std::sync::LazyLock;

use bytes::{Buf, Bytes, BytesMut};
use http::{
    Extensions, HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, request, response,
};
use memchr::memmem::Finder;
use meshgate_core::sanitize::{HEADER_LINES, parse_header_name};

use super::refused::{self, Refused};
use super::{MAX_FIELDS, MAX_TARGET};
use crate::spelling::{HeaderCase, RawTarget, escape_for_uri};

/// Spare capacity in a parsed header map, so that it does not grow when the proxy adds its own headers.
const ADDED_FIELDS: usize = 8;

/// Searches for the end of a head. The work is linear, however slowly the bytes arrive.
#[derive(Debug, Default)]
pub(super) struct Scan {
    seen: usize,
}

/// A line ended with LF alone.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BareLf;

impl Scan {
    /// Whether no bytes of the head have been examined.
    pub(super) fn is_new(&self) -> bool {
        self.seen == 0
    }

    /// Returns the length of the head at the start of `bytes`, or `None` if it is incomplete.
    ///
    /// # Errors
    /// A line ends with LF alone.
    pub(super) fn end(&mut self, bytes: &[u8]) -> Result<Option<usize>, BareLf> {
        static EMPTY_LINE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\r\n\r\n"));
        if bytes.is_empty() {
            return Ok(None);
        }
        if bytes.starts_with(b"\r\n") {
            return Ok(Some(2));
        }
        let from = self.seen.saturating_sub(3);
        let end = EMPTY_LINE.find(bytes.get(from..).unwrap_or_default()).map(|found| from + found + 4);
        let new = bytes.get(from..end.unwrap_or(bytes.len())).unwrap_or_default();
        // Without an early exit, the compiler examines many bytes at a time.
        let pairs = new.iter().zip(new.get(1..).unwrap_or_default());
        let has_bare = pairs.fold(false, |found, (before, byte)| found | (*byte == b'\n') & (*before != b'\r'));
        if has_bare || bytes.starts_with(b"\n") {
            return Err(BareLf);
        }
        if end.is_none() {
            self.seen = bytes.len();
        }
        Ok(end)
    }
}

/// Takes a request head of at most `max_head` bytes from the input, once it is complete. `keep_case` records the case
/// of its header names. `allows_many_fields` is asked only about a head with more than [`MAX_FIELDS`] fields.
///
/// # Errors
/// The input does not begin with a request. It then still begins with the rejected head.
#[inline(always)]
pub(super) fn take_request(
    scan: &mut Scan,
    input: &mut BytesMut,
    max_head: usize,
    keep_case: bool,
    allows_many_fields: &dyn Fn() -> bool,
) -> Result<Option<Box<request::Parts>>, Refused> {
    // Empty lines before a request are ignored (RFC 9112 2.2).
    while scan.seen == 0 && input.starts_with(b"\r\n") {
        input.advance(2);
    }
    if matches!(input.as_ref(), b"" | b"\r") {
        return Ok(None);
    }
    // Bytes past the limit are not examined, so that the result does not depend on how they arrive.
    let allowed = input.get(..max_head).unwrap_or(input);
    let end = scan.end(allowed).map_err(|BareLf| refused::BARE_LF)?;
    let Some(end) = end else { return check_incomplete(allowed, max_head).map(|()| None) };
    *scan = Scan::default();
    let head = input.split_to(end).freeze();
    let mut parts = request(&head, allows_many_fields).inspect_err(|_| put_back(&head, input))?;
    if keep_case {
        parts.extensions.insert(HeaderCase::of(&head));
    }
    Ok(Some(parts))
}

/// What followed the head is dropped, because the connection closes.
#[cold]
fn put_back(head: &[u8], input: &mut BytesMut) {
    input.clear();
    input.extend_from_slice(head);
}

/// Rejects an incomplete head that can no longer become a valid request.
fn check_incomplete(input: &[u8], max_head: usize) -> Result<(), Refused> {
    let first = input.first().is_none_or(|byte| byte.is_ascii_graphic() || *byte == b'\r');
    match input.len() < max_head {
        _ if !first => Err(refused::REQUEST_LINE),
        true => Ok(()),
        false if input.contains(&b'\n') => Err(refused::HEAD_TOO_LARGE),
        false => Err(refused::TARGET_TOO_LONG),
    }
}

/// Parses a request head. It is boxed because it passes through many functions, each of which would copy it.
///
/// # Errors
/// The head is malformed or exceeds a limit.
pub(super) fn request(head: &Bytes, allows_many_fields: &dyn Fn() -> bool) -> Result<Box<request::Parts>, Refused> {
    match request_with(head, &mut [const { MaybeUninit::uninit() }; MAX_FIELDS]) {
        Err(refused::HEAD_TOO_LARGE) if allows_many_fields() || has_many(head, b"cookie:") => {
            request_with(head, &mut vec![MaybeUninit::uninit(); HEADER_LINES])
        }
        Err(refused::REQUEST_LINE) => request_not_utf8(head, allows_many_fields),
        result => result,
    }
}

/// Whether a head has more than [`MAX_FIELDS`] lines only because of those that begin with `name`.
fn has_many(head: &[u8], name: &[u8]) -> bool {
    let lines = || head.split(|byte| *byte == b'\n').skip(1).filter(|line| line.len() > 1);
    let is_named = |line: &&[u8]| line.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
    lines().count() > MAX_FIELDS && lines().filter(|line| !is_named(line)).count() < MAX_FIELDS
}

/// Parses a head whose target is not UTF-8, which httparse requires, by escaping the target first.
fn request_not_utf8(head: &Bytes, allows_many_fields: &dyn Fn() -> bool) -> Result<Box<request::Parts>, Refused> {
    let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let mut words = line.split(|byte| *byte == b' ');
    let (Some(method), Some(target)) = (words.next(), words.next()) else { return Err(refused::REQUEST_LINE) };
    let raw = RawTarget::new(head.slice_ref(target)).filter(|_| str::from_utf8(target).is_err());
    let raw = raw.ok_or(refused::REQUEST_LINE)?;
    let rest = head.get(method.len() + 1 + target.len()..).unwrap_or_default();
    let mut parts =
        request(&[method, b" ", escape_for_uri(target).as_bytes(), rest].concat().into(), allows_many_fields)?;
    parts.extensions.insert(raw);
    Ok(parts)
}

fn request_with<'b>(
    head: &'b Bytes,
    fields: &mut [MaybeUninit<httparse::Header<'b>>],
) -> Result<Box<request::Parts>, Refused> {
    let mut parsed = httparse::Request::new(&mut []);
    let complete = parsed.parse_with_uninit_headers(head, fields).map_err(|error| rejection_for(error, head))?;
    let (Some(method), Some(path), Some(version)) = (parsed.method, parsed.path, parsed.version) else {
        return Err(refused::REQUEST_LINE);
    };
    if complete != httparse::Status::Complete(head.len()) {
        return Err(refused::REQUEST_LINE);
    }
    // `Uri` would drop a fragment, so routes would match something other than what the client sent.
    if memchr::memchr(b'#', path.as_bytes()).is_some() {
        return Err(refused::TARGET);
    }
    let mut parts = Box::new(Request::new(()).into_parts().0);
    parts.method = Method::from_bytes(method.as_bytes()).map_err(|_| refused::REQUEST_LINE)?;
    let target = head.slice_ref(path.as_bytes());
    parts.uri = Uri::from_maybe_shared(target.clone()).or_else(|_| escaped_uri(target, &mut parts.extensions))?;
    parts.version = if version == 0 { Version::HTTP_10 } else { Version::HTTP_11 };
    parts.headers = map(head, parsed.headers).ok_or(refused::FIELD_NAME)?;
    Ok(parts)
}

/// Parses a target with characters that a URI does not allow, such as quotes in the query, and records its spelling.
fn escaped_uri(target: Bytes, extensions: &mut Extensions) -> Result<Uri, Refused> {
    let escaped = escape_for_uri(&target);
    if escaped.len() > MAX_TARGET {
        return Err(refused::TARGET_TOO_LONG);
    }
    if let Some(raw) = RawTarget::new(target) {
        extensions.insert(raw);
    }
    escaped.try_into().map_err(|_| refused::TARGET)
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

/// Parses a response head. Returns `None` if it is malformed. The sanitizer applies the route's limit for fields.
pub(super) fn response(head: Bytes) -> Option<response::Parts> {
    response_with(&head, &mut [const { MaybeUninit::uninit() }; MAX_FIELDS])
        .or_else(|| response_with(&head, &mut vec![MaybeUninit::uninit(); HEADER_LINES]))
}

fn response_with<'b>(head: &'b Bytes, fields: &mut [MaybeUninit<httparse::Header<'b>>]) -> Option<response::Parts> {
    let mut parsed = httparse::Response::new(&mut []);
    let complete =
        httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, head, fields).ok()?;
    if complete != httparse::Status::Complete(head.len()) {
        return None;
    }
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = StatusCode::from_u16(parsed.code?).ok()?;
    parts.version = if parsed.version? == 0 { Version::HTTP_10 } else { Version::HTTP_11 };
    parts.headers = map(head, parsed.headers)?;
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
        let name = parse_header_name(field.name.as_bytes())?;
        // SAFETY: httparse accepts the same bytes in a value as `HeaderValue`. A debug build checks them again.
        #[expect(unsafe_code, reason = "checking each byte a second time costs 2 % of a request")]
        let value = unsafe { HeaderValue::from_maybe_shared_unchecked(head.slice_ref(field.value)) };
        headers.append(name, value);
    }
    Some(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parser_accepts_the_same_bytes_in_a_value_as_the_header_map() {
        // The parser has separate code for blocks of up to 32 bytes and for the rest.
        for (byte, at) in (0..=u8::MAX).flat_map(|byte| (1..79).map(move |at| (byte, at))) {
            let mut value = [b'v'; 80];
            value[at] = byte;
            let head = [b"HTTP/1.1 200 OK\r\nname: ", &value[..], b"\r\n\r\n"].concat();
            assert_eq!(response(head.into()).is_some(), HeaderValue::from_bytes(&value).is_ok(), "{byte} at {at}");
        }
    }
}

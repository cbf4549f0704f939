//! Rewrites the sloppy responses that RFC 9112 lets a recipient accept into their clean form, which the strict parser
//! then reads. Requests are never repaired.

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, Version};

use super::head::Scan;

const PROTOCOL: &[u8] = b"HTTP/";

/// Searches for the empty line that ends a response head or its trailers. A line may end with LF alone (RFC 9112 2.2).
#[derive(Debug, Default)]
pub(super) struct LenientScan {
    /// The start of the current line.
    line: usize,
    seen: usize,
    /// A line ended with LF alone.
    pub(super) bare_lf: bool,
}

impl LenientScan {
    /// Returns the length of the section at the start of `bytes`, or `None` if it is incomplete.
    pub(super) fn end(&mut self, bytes: &[u8]) -> Option<usize> {
        // Nearly every section arrives whole and clean, and the strict search is faster.
        if self.seen == 0
            && let Ok(Some(end)) = Scan::default().end(bytes)
        {
            return Some(end);
        }
        let from = self.seen;
        for found in memchr::memchr_iter(b'\n', bytes.get(from..)?) {
            let line = bytes.get(self.line..from + found)?;
            self.line = from + found + 1;
            self.bare_lf |= !line.ends_with(b"\r");
            if matches!(line, b"" | b"\r") {
                return Some(self.line);
            }
        }
        self.seen = bytes.len();
        None
    }
}

/// Whether these bytes may be the start of a response, or of an empty line before one.
pub(super) fn may_be_response(bytes: &[u8]) -> bool {
    let start = bytes.trim_ascii_start();
    start.starts_with(PROTOCOL) || PROTOCOL.starts_with(start)
}

/// The clean form of a complete response head.
pub(super) fn head(head: &[u8]) -> Option<Bytes> {
    let (line, section) = head.split_at(memchr::memchr(b'\n', head)? + 1);
    // RFC 9112 4: any white space may separate the parts of the status line.
    let (version, rest) = first_word(line);
    let (status, reason) = first_word(rest);
    let version: &[u8] = match version.strip_prefix(PROTOCOL)? {
        b"1.0" => b"HTTP/1.0 ",
        // RFC 9110 2.5: a higher minor version counts as the highest known one.
        [b'1', b'.', b'1'..=b'9'] => b"HTTP/1.1 ",
        _ => return None,
    };
    let mut clean = [version, status, b" "].concat();
    clean.extend(reason.trim_ascii().iter().filter(|byte| !byte.is_ascii_control()));
    clean.extend_from_slice(b"\r\n");
    clean.extend_from_slice(&fields(section));
    Some(clean.into())
}

fn first_word(text: &[u8]) -> (&[u8], &[u8]) {
    let text = text.trim_ascii_start();
    text.split_at(text.iter().position(u8::is_ascii_whitespace).unwrap_or(text.len()))
}

/// The clean form of field lines and the empty line after them. What cannot be repaired is left for the parser to
/// reject.
pub(super) fn fields(section: &[u8]) -> Bytes {
    let mut clean = Vec::with_capacity(section.len());
    for line in section.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty()) {
        let value = if line.starts_with(b" ") || line.starts_with(b"\t") {
            // A folded line continues the previous field (RFC 9112 5.2), and is ignored if there is none (2.2).
            let Some(end) = clean.len().checked_sub(2) else { continue };
            clean.truncate(end);
            clean.push(b' ');
            line
        } else if let Some(colon) = memchr::memchr(b':', line) {
            // RFC 9112 5.1: a proxy removes white space before the colon.
            let (name, value) = line.split_at(colon);
            clean.extend_from_slice(name.trim_ascii_end());
            value
        } else {
            line
        };
        // RFC 9112 2.2: a bare CR becomes a space.
        clean.extend(value.trim_ascii().iter().map(|&byte| if byte == b'\r' { b' ' } else { byte }));
        clean.extend_from_slice(b"\r\n");
    }
    clean.extend_from_slice(b"\r\n");
    clean.into()
}

/// Reduces the framing headers to one plain `Transfer-Encoding` or `Content-Length`, if they allow only one reading
/// (RFC 9112 6.3). Otherwise leaves them for `sanitize` to reject.
pub(super) fn framing(headers: &mut HeaderMap, version: Version) {
    if headers.contains_key(TRANSFER_ENCODING) {
        // RFC 2616 had the coding `identity`, which changes nothing.
        let codings = elements(headers, TRANSFER_ENCODING).filter(|coding| !coding.eq_ignore_ascii_case(b"identity"));
        match codings.collect::<Vec<_>>()[..] {
            [] => drop(headers.remove(TRANSFER_ENCODING)),
            [only] if only.eq_ignore_ascii_case(b"chunked") && version == Version::HTTP_11 => {
                headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
                headers.remove(CONTENT_LENGTH);
            }
            _ => return,
        }
    }
    if let Some(length) = only_length(headers) {
        headers.insert(CONTENT_LENGTH, length.into());
    }
}

/// The length, if all values of `Content-Length` are the same number.
fn only_length(headers: &HeaderMap) -> Option<u64> {
    let mut lengths = elements(headers, CONTENT_LENGTH).map(|digits| {
        str::from_utf8(digits).ok().filter(|_| digits.iter().all(u8::is_ascii_digit))?.parse::<u64>().ok()
    });
    let first = lengths.next()??;
    lengths.all(|length| length == Some(first)).then_some(first)
}

/// The non-empty elements of a list header (RFC 9110 5.6.1).
fn elements(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let all = headers.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    all.map(<[u8]>::trim_ascii).filter(|element| !element.is_empty())
}

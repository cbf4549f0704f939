//! A pod's response, as the bytes that a client gets for it.

use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use meshgate_core::sanitize::normal_form::{self, Treatment};

use super::EncodedRequest;
use super::lines::{Field, Lines};
use crate::HeaderCase;
use crate::h1::{date, encode, framing, head};

/// Room for the headers that the proxy adds.
const ADDED_BYTES: usize = 128;

/// A complete, sanitized response.
#[derive(Debug)]
pub struct EncodedResponse {
    pub(super) bytes: Vec<u8>,
    /// Where the empty line that ends the head begins.
    pub(super) head_end: usize,
    has_date: bool,
    is_implicit: bool,
    status: StatusCode,
}

/// What a response says about its connection.
#[derive(Default)]
pub(in crate::h1) struct Persistence {
    pub(in crate::h1) closes: bool,
    /// The `timeout` of `Keep-Alive`.
    pub(in crate::h1) timeout: Option<Duration>,
}

/// What the fields so far say, apart from the framing.
#[derive(Default)]
struct Summary {
    has_date: bool,
    timeout: Option<Duration>,
}

impl EncodedResponse {
    /// Returns `None` unless `input` is exactly one final response in normal form to this request.
    pub(in crate::h1) fn parse(
        input: &[u8],
        request: &EncodedRequest<'_>,
        max_head: usize,
    ) -> Option<(Self, Persistence)> {
        let (mut lines, first_line) = Lines::begin(input, max_head, Vec::with_capacity(input.len() + ADDED_BYTES))?;
        let status = final_status(first_line)?;
        encode::status_line(status, None, &mut lines.output);
        let mut summary = Summary::default();
        let is_implicit = request.implicit.is_some();
        while !lines.is_at_end() {
            summary.add(&mut lines)?;
            if is_implicit {
                lines.restore_case();
            }
        }
        let body = input.get(lines.head_length()..)?;
        let is_whole = match lines.body_length {
            // The encoder removes the length of a 204.
            Some(_) if status == StatusCode::NO_CONTENT => false,
            _ if !framing::has_body(&request.method, status) => body.is_empty(),
            declared => declared == Some(body.len()),
        };
        if !is_whole {
            return None;
        }

        let Lines { output: mut bytes, closes, .. } = lines;
        let head_end = bytes.len();
        bytes.extend_from_slice(b"\r\n");
        bytes.extend_from_slice(body);
        let persistence = Persistence { closes, timeout: summary.timeout };
        Some((EncodedResponse { bytes, head_end, has_date: summary.has_date, is_implicit, status }, persistence))
    }

    /// The status.
    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// The length of the head.
    pub fn head_length(&self) -> usize {
        self.head_end + "\r\n".len()
    }

    /// The length of the body.
    pub fn body_length(&self) -> usize {
        self.bytes.len() - self.head_length()
    }

    /// Adds a header. A response from a pod has no `Alt-Svc` and no header that begins with `x-meshgate-`.
    pub fn append(&mut self, name: &http::HeaderName, value: &http::HeaderValue) {
        self.append_line(|bytes| encode::field(name.as_str(), value.as_bytes(), bytes));
    }

    /// The bytes for an HTTP/1.1 client, with a `Date` if one is missing. `keep` says that its connection stays open.
    pub(in crate::h1) fn for_client(mut self, keep: bool) -> Vec<u8> {
        if !self.has_date && !self.is_implicit {
            self.append_line(date::append_line);
        }
        if !keep {
            let name = if self.is_implicit { "Connection" } else { "connection" };
            self.append_line(|bytes| encode::field(name, b"close", bytes));
        }
        self.bytes
    }

    /// Moves the line that `write` appends to the end of the head.
    fn append_line(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let before = self.bytes.len();
        write(&mut self.bytes);
        let length = self.bytes.len() - before;
        self.bytes.get_mut(self.head_end..).unwrap_or_default().rotate_right(length);
        self.head_end += length;
    }

    /// The response with its head as a map. `None` is not expected, because every head in normal form can be parsed.
    pub fn into_response(self) -> Option<Response<Bytes>> {
        let head_length = self.head_length();
        let mut body = Bytes::from(self.bytes);
        let head = body.split_to(head_length);
        let case = self.is_implicit.then(|| HeaderCase::of(&head));
        let mut parts = head::response(head)?;
        if let Some(case) = case {
            parts.extensions.insert(case);
        }
        Some(Response::from_parts(parts, body))
    }

    /// The head and the body.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// The status in a status line of HTTP/1.1, if it is final and has its usual reason phrase or none.
#[inline(always)]
fn final_status(line: &[u8]) -> Option<StatusCode> {
    let (code, phrase) = line.strip_prefix(b"HTTP/1.1 ")?.split_at_checked("200".len())?;
    let status = StatusCode::from_bytes(code).ok().filter(|status| !status.is_informational())?;
    let phrase = phrase.strip_prefix(b" ")?;
    (phrase.is_empty() || Some(phrase) == status.canonical_reason().map(str::as_bytes)).then_some(status)
}

impl Summary {
    /// Copies and classifies a field. Returns `None` if the head is not in normal form.
    #[inline(always)]
    fn add(&mut self, lines: &mut Lines<'_>) -> Option<()> {
        let Field { name, value, .. } = lines.copy()?;
        match name {
            b"content-length" => return lines.record_length(value),
            b"connection" => return lines.record_connection(value),
            b"keep-alive" => {
                lines.remove();
                self.timeout = framing::keep_alive_timeout(value);
            }
            b"date" => self.has_date = true,
            name if normal_form::response_field(name) != Treatment::Keep => return None,
            _ => {}
        }
        Some(())
    }
}

//! A pod's response, as the bytes that a client gets for it.

use std::mem::MaybeUninit;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use httparse::{Header, ParserConfig, Status};
use meshgate_core::sanitize::normal_form::{self, Treatment};

use super::{EncodedRequest, Framing, Lines, MAX_INDEXED};
use crate::HeaderCase;
use crate::h1::{MAX_FIELDS, date, encode, framing, head};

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
        let mut fields = [const { MaybeUninit::uninit() }; MAX_FIELDS];
        let mut parsed = httparse::Response::new(&mut []);
        let complete = ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, input, &mut fields);
        let Status::Complete(length) = complete.ok()? else { return None };
        let status = StatusCode::from_u16(parsed.code?).ok()?;
        let phrase = parsed.reason?;
        let first_line = input.get(.."HTTP/1.1 200 \r\n".len() + phrase.len())?;
        let is_usual = first_line.starts_with(b"HTTP/1.1 ")
            && first_line.get("HTTP/1.1 200".len()) == Some(&b' ')
            && first_line.ends_with(b"\r\n")
            && (phrase.is_empty() || Some(phrase) == status.canonical_reason());
        if !is_usual || length > max_head.min(MAX_INDEXED) || status.is_informational() {
            return None;
        }

        let mut output = Vec::with_capacity(input.len() + ADDED_BYTES);
        encode::status_line(status, None, &mut output);
        let mut lines = Lines { input, at: first_line.len(), output, last: 0, framing: Framing::default() };
        let mut summary = Summary::default();
        let is_implicit = request.implicit.is_some();
        for field in &*parsed.headers {
            summary.add(field, &mut lines)?;
            if is_implicit {
                lines.restore_case(field);
            }
        }
        let body = input.get(length..)?;
        let is_whole = match lines.framing.length {
            // The encoder removes the length of a 204.
            Some(_) if status == StatusCode::NO_CONTENT => false,
            _ if !framing::has_body(&request.method, status) => body.is_empty(),
            declared => declared == Some(body.len()),
        };
        if !is_whole || !lines.is_at_end(length) {
            return None;
        }

        let Lines { output: mut bytes, framing, .. } = lines;
        let head_end = bytes.len();
        bytes.extend_from_slice(b"\r\n");
        bytes.extend_from_slice(body);
        let persistence = Persistence { closes: framing.closes, timeout: summary.timeout };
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

impl Summary {
    /// Copies and classifies a field. Returns `None` if the head is not in normal form.
    #[inline(always)]
    fn add(&mut self, field: &Header<'_>, lines: &mut Lines<'_>) -> Option<()> {
        match lines.copy(field)? {
            b"content-length" => return lines.record_length(field.value),
            b"connection" => return lines.record_connection(field.value),
            b"keep-alive" => {
                lines.remove();
                self.timeout = framing::keep_alive_timeout(field.value);
            }
            b"date" => self.has_date = true,
            name if normal_form::response_field(name) != Treatment::Keep => return None,
            _ => {}
        }
        Some(())
    }
}

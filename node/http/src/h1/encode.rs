//! Encodes heads and bodies into the write buffer. Only this module decides a message's framing: it obeys a
//! `Content-Length` in the header map, and omits the map's `Connection` and `Transfer-Encoding`.

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{Extensions, HeaderMap, Method, StatusCode, Version, request, response};
use http_body::Frame;

use super::framing::{self, Framing, HeaderSummary};
use super::write_buffer::WriteBuffer;
use super::{BodyError, date};
use crate::{HeaderCase, RawTarget, ReasonPhrase, Undated};

/// The header line that must accompany `Upgrade`.
const UPGRADES: &[u8] = b"connection: upgrade\r\n";

/// Encodes one body.
#[derive(Debug)]
pub(super) struct Encoder(Framing);

impl Encoder {
    /// The encoder of a message that needs no more bytes.
    pub(super) fn none() -> Self {
        Encoder(Framing::None)
    }

    /// Returns whether the body is complete: the message has none, or its length has been reached.
    pub(super) fn is_full(&self) -> bool {
        matches!(self.0, Framing::None | Framing::Unknown | Framing::Length(0))
    }

    /// Returns whether the body is delimited by closing the connection.
    pub(super) fn is_until_close(&self) -> bool {
        self.0 == Framing::UntilClose
    }

    /// Returns the number of bytes that are still to come, if the head declared a length.
    pub(super) fn left_mut(&mut self) -> Option<&mut u64> {
        match &mut self.0 {
            Framing::Length(left) => Some(left),
            _ => None,
        }
    }

    /// Appends a frame. Returns whether it was the last one.
    ///
    /// # Errors
    /// The body is longer than the head declared.
    pub(super) fn frame(&mut self, frame: Frame<Bytes>, out: &mut WriteBuffer) -> Result<bool, BodyError> {
        let data = match frame.into_data() {
            Ok(data) => data,
            Err(frame) => {
                let trailers = frame.into_trailers().ok().filter(|_| self.0 == Framing::Chunked);
                return Ok(trailers.is_some_and(|trailers| {
                    last_chunk(&trailers, out);
                    true
                }));
            }
        };
        match &mut self.0 {
            Framing::None | Framing::Unknown => return Err("body data in a message that has no body".into()),
            Framing::Length(left) => {
                *left = left.checked_sub(data.len() as u64).ok_or("body is longer than its Content-Length")?;
                out.data(data);
                return Ok(*left == 0);
            }
            Framing::UntilClose => out.data(data),
            // An empty chunk would end the body.
            Framing::Chunked if data.is_empty() => {}
            Framing::Chunked => {
                number::<16>(data.len() as u64, out.buffer());
                out.buffer().extend_from_slice(b"\r\n");
                out.data(data);
                out.buffer().extend_from_slice(b"\r\n");
            }
        }
        Ok(false)
    }

    /// Ends the body.
    ///
    /// # Errors
    /// The body is shorter than the head declared.
    pub(super) fn end(&self, out: &mut WriteBuffer) -> Result<(), BodyError> {
        match self.0 {
            Framing::Length(1..) => return Err("body is shorter than its Content-Length".into()),
            Framing::Chunked => last_chunk(&HeaderMap::new(), out),
            _ => {}
        }
        Ok(())
    }
}

fn last_chunk(trailers: &HeaderMap, out: &mut WriteBuffer) {
    let buffer = out.buffer();
    buffer.extend_from_slice(b"0\r\n");
    fields(trailers, buffer);
    buffer.extend_from_slice(b"\r\n");
}

/// Writes a request head in origin form. Returns the encoder for its body.
pub(super) fn request(head: &request::Parts, empty: bool, exact: Option<u64>, out: &mut WriteBuffer) -> Encoder {
    let buffer = out.buffer();
    let start = buffer.len();
    buffer.extend_from_slice(head.method.as_str().as_bytes());
    buffer.push(b' ');
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).as_bytes();
    buffer.extend_from_slice(head.extensions.get().map_or(target, RawTarget::as_bytes));
    buffer.extend_from_slice(b" HTTP/1.1\r\n");
    let said = fields(&head.headers, buffer);
    let framing = match (said.length(), empty, exact) {
        (Ok(Some(length)), ..) => Framing::Length(length),
        (_, true, _) | (.., Some(0)) => {
            if framing::needs_length(&head.method) {
                length(0, buffer);
            }
            Framing::None
        }
        (.., Some(exact)) => length(exact, buffer),
        _ => chunked(buffer),
    };
    let encoder = Encoder(framing);
    if said.upgrade {
        // Some servers that decline an upgrade read its body as a further request, unless they are told to close.
        buffer.extend_from_slice(if encoder.is_full() { UPGRADES } else { b"connection: upgrade, close\r\n" });
    }
    end_head(&head.extensions, start, buffer);
    encoder
}

/// Ends the head that begins at `start`, and restores the case of its header names if that was recorded.
fn end_head(extensions: &Extensions, start: usize, buffer: &mut Vec<u8>) {
    if let Some(case) = extensions.get::<HeaderCase>() {
        case.restore(buffer.get_mut(start..).unwrap_or_default());
    }
    buffer.extend_from_slice(b"\r\n");
}

/// The properties of the request and the connection that affect how a response is encoded.
#[derive(Debug)]
pub(super) struct ResponseContext {
    /// The request's method.
    pub(super) method: Method,
    /// The client's HTTP version.
    pub(super) version: Version,
    /// The connection stays open after the response.
    pub(super) keep: bool,
}

/// Writes a response head. Returns the encoder for its body. Clears `wire.keep` if the body is delimited by closing the
/// connection.
pub(super) fn response(
    head: &response::Parts,
    empty: bool,
    exact: Option<u64>,
    wire: &mut ResponseContext,
    out: &mut WriteBuffer,
) -> Encoder {
    let buffer = out.buffer();
    let start = buffer.len();
    status_line(head.status, head.extensions.get(), buffer);
    // RFC 9110 8.6: a 204 has no `Content-Length`, even if the pod sent one.
    let without_length = (head.status == StatusCode::NO_CONTENT).then(|| {
        let mut headers = head.headers.clone();
        headers.remove(CONTENT_LENGTH);
        headers
    });
    let said = fields(without_length.as_ref().unwrap_or(&head.headers), buffer);
    if !said.date && head.extensions.get::<Undated>().is_none() {
        date::append_line(buffer);
    }
    let framing = match (said.length(), exact) {
        _ if !framing::has_body(&wire.method, head.status) => Framing::None,
        (Ok(Some(length)), _) => Framing::Length(length),
        (_, Some(exact)) => length(exact, buffer),
        _ if empty => length(0, buffer),
        _ if wire.version == Version::HTTP_11 => chunked(buffer),
        _ => {
            wire.keep = false;
            Framing::UntilClose
        }
    };
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        buffer.extend_from_slice(if said.upgrade { UPGRADES } else { b"" });
    } else if !wire.keep {
        buffer.extend_from_slice(b"connection: close\r\n");
    } else if wire.version == Version::HTTP_10 {
        buffer.extend_from_slice(b"connection: keep-alive\r\n");
    }
    end_head(&head.extensions, start, buffer);
    Encoder(framing)
}

/// Writes an interim response (RFC 9110 15.2).
pub(super) fn interim(status: StatusCode, headers: &HeaderMap, out: &mut WriteBuffer) {
    let buffer = out.buffer();
    status_line(status, None, buffer);
    fields(headers, buffer);
    buffer.extend_from_slice(b"\r\n");
}

pub(super) fn status_line(status: StatusCode, phrase: Option<&ReasonPhrase>, buffer: &mut Vec<u8>) {
    if status == StatusCode::OK && phrase.is_none() {
        return buffer.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
    }
    buffer.extend_from_slice(b"HTTP/1.1 ");
    buffer.extend_from_slice(status.as_str().as_bytes());
    buffer.push(b' ');
    buffer.extend_from_slice(
        phrase.map_or(status.canonical_reason().unwrap_or_default().as_bytes(), ReasonPhrase::as_bytes),
    );
    buffer.extend_from_slice(b"\r\n");
}

/// Writes header fields, and returns their summary.
fn fields<'a>(headers: &'a HeaderMap, buffer: &mut Vec<u8>) -> HeaderSummary<'a> {
    let mut said = HeaderSummary::default();
    for (name, value) in headers {
        said.note(name, value);
        if *name == CONNECTION || *name == TRANSFER_ENCODING {
            continue;
        }
        field(name.as_str(), value.as_bytes(), buffer);
    }
    said
}

/// Writes the line of a field.
#[inline(always)]
pub(super) fn field(name: &str, value: &[u8], buffer: &mut Vec<u8>) {
    buffer.extend_from_slice(name.as_bytes());
    buffer.extend_from_slice(b": ");
    buffer.extend_from_slice(value);
    buffer.extend_from_slice(b"\r\n");
}

fn length(length: u64, buffer: &mut Vec<u8>) -> Framing {
    buffer.extend_from_slice(CONTENT_LENGTH.as_str().as_bytes());
    buffer.extend_from_slice(b": ");
    number::<10>(length, buffer);
    buffer.extend_from_slice(b"\r\n");
    Framing::Length(length)
}

fn chunked(buffer: &mut Vec<u8>) -> Framing {
    buffer.extend_from_slice(b"transfer-encoding: chunked\r\n");
    Framing::Chunked
}

/// Appends a number in a base up to 16.
fn number<const BASE: u64>(mut number: u64, buffer: &mut Vec<u8>) {
    let from = buffer.len();
    loop {
        let digit = u32::try_from(number % BASE).ok().and_then(|digit| char::from_digit(digit, 16));
        buffer.push(digit.map_or(b'0', |digit| digit as u8));
        number /= BASE;
        if number == 0 {
            break;
        }
    }
    if let Some(digits) = buffer.get_mut(from..) {
        digits.reverse();
    }
}

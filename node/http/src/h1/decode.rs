//! Decodes a body that is framed by a length, by chunks (RFC 9112 7.1), or by the end of the connection.

use bytes::{Buf, Bytes, BytesMut};
use http_body::{Frame, SizeHint};

use super::framing::Framing;
use super::head::{self, Scan};
use super::repair::{self, LenientScan};
use super::{MAX_EXTENSIONS, MAX_TRAILERS};
use crate::BodyFailure;

/// Maximum digits in a chunk size.
const MAX_DIGITS: usize = 16;

/// A malformed or truncated body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadBody {
    #[error("chunk size is not hexadecimal digits followed by CRLF")]
    Size,
    #[error("a chunk extension has a control character")]
    Extension,
    #[error("a chunk does not end with CRLF")]
    ChunkEnd,
    #[error("the trailers are not valid")]
    Trailers,
    #[error("{0}")]
    Limit(#[source] BodyFailure),
    #[error("the body is truncated")]
    Short,
}

/// The result of one decoding step.
#[derive(Debug)]
pub(super) enum Decoded {
    Frame(Frame<Bytes>),
    /// The body has ended.
    End,
    /// More bytes are needed.
    More,
}

/// Decodes one body.
#[derive(Debug)]
pub(super) struct Decoder {
    state: State,
    /// The bytes that count towards [`MAX_EXTENSIONS`].
    extensions: usize,
    /// The body is a response, whose chunks may be sloppy.
    lenient: bool,
    /// A chunk-size line ended with LF alone, so a chunk may too.
    bare_lf: bool,
    repaired: bool,
}

#[derive(Debug)]
enum State {
    Length(u64),
    UntilClose,
    Size,
    Chunk(u64),
    ChunkEnd,
    Trailers(Scan),
    LenientTrailers(LenientScan),
    Done,
    Broken(BadBody),
}

impl Decoder {
    /// Creates a decoder for a body with this framing.
    pub(super) fn new(framing: Framing) -> Self {
        let state = match framing {
            Framing::None | Framing::Unknown | Framing::Length(0) => State::Done,
            Framing::Length(length) => State::Length(length),
            Framing::Chunked => State::Size,
            Framing::UntilClose => State::UntilClose,
        };
        Decoder { state, extensions: 0, lenient: false, bare_lf: false, repaired: false }
    }

    /// Creates a decoder for a response. It also accepts bare LFs, white space after a chunk size, and the trailers that
    /// [`repair`] can correct.
    pub(super) fn for_response(framing: Framing) -> Self {
        Decoder { lenient: true, ..Decoder::new(framing) }
    }

    /// Returns whether the body had something that only a response may have.
    pub(super) fn is_repaired(&self) -> bool {
        self.repaired
    }

    /// Returns whether the body has been read to its end.
    pub(super) fn is_done(&self) -> bool {
        matches!(self.state, State::Done)
    }

    /// Returns the bounds on the remaining length.
    pub(super) fn size_hint(&self) -> SizeHint {
        match self.state {
            State::Length(left) => SizeHint::with_exact(left),
            State::Done => SizeHint::with_exact(0),
            _ => SizeHint::new(),
        }
    }

    /// Takes the next frame of the body from the input.
    ///
    /// # Errors
    /// The body is malformed. Every later call returns the same error.
    pub(super) fn decode(&mut self, input: &mut BytesMut) -> Result<Decoded, BadBody> {
        let decoded = self.step(input);
        if let Err(error) = &decoded {
            self.state = State::Broken(*error);
        }
        decoded
    }

    /// Records that bytes of a body with a length, but not its last, have bypassed the input.
    pub(super) fn skip(&mut self, bytes: usize) {
        if let State::Length(left) = &mut self.state {
            *left -= bytes as u64;
        }
    }

    /// Records that the sender has closed the connection.
    ///
    /// # Errors
    /// The body is incomplete or malformed.
    pub(super) fn end_of_input(&mut self) -> Result<(), BadBody> {
        match self.state {
            State::Done | State::UntilClose => {
                self.state = State::Done;
                Ok(())
            }
            State::Broken(error) => Err(error),
            _ => {
                self.state = State::Broken(BadBody::Short);
                Err(BadBody::Short)
            }
        }
    }

    fn step(&mut self, input: &mut BytesMut) -> Result<Decoded, BadBody> {
        loop {
            match &mut self.state {
                State::Done => return Ok(Decoded::End),
                State::Broken(error) => return Err(*error),
                _ if input.is_empty() => return Ok(Decoded::More),
                State::UntilClose => return Ok(data(input.split())),
                State::Length(left) => {
                    let piece = piece(input, left);
                    if *left == 0 {
                        self.state = State::Done;
                    }
                    return Ok(data(piece));
                }
                State::Chunk(left) => {
                    let piece = piece(input, left);
                    if *left == 0 {
                        self.state = State::ChunkEnd;
                    }
                    return Ok(data(piece));
                }
                State::ChunkEnd if self.bare_lf && input.starts_with(b"\n") => {
                    input.advance(1);
                    self.state = State::Size;
                }
                State::ChunkEnd => {
                    if !b"\r\n".starts_with(input.get(..input.len().min(2)).unwrap_or_default()) {
                        return Err(BadBody::ChunkEnd);
                    }
                    if input.len() < 2 {
                        return Ok(Decoded::More);
                    }
                    input.advance(2);
                    self.state = State::Size;
                }
                State::Size => match self.size(input)? {
                    None => return Ok(Decoded::More),
                    Some(0) if self.lenient => self.state = State::LenientTrailers(LenientScan::default()),
                    Some(0) => self.state = State::Trailers(Scan::default()),
                    Some(size) => self.state = State::Chunk(size),
                },
                State::Trailers(scan) => {
                    let end = scan.end(input).map_err(|_| BadBody::Trailers)?;
                    return self.trailers(input, end);
                }
                State::LenientTrailers(scan) => {
                    let end = scan.end(input);
                    self.repaired |= scan.bare_lf;
                    return self.trailers(input, end);
                }
            }
        }
    }

    /// Takes a chunk-size line from the input and returns the size, or `None` if the line is incomplete.
    fn size(&mut self, input: &mut BytesMut) -> Result<Option<u64>, BadBody> {
        let end = memchr::memchr(b'\n', input);
        let line = input.get(..end.unwrap_or(input.len())).unwrap_or_default();
        let (digits, rest) = line.split_at(line.iter().take_while(|byte| byte.is_ascii_hexdigit()).count());
        if digits.len() > MAX_DIGITS || digits.is_empty() && !rest.is_empty() {
            return Err(BadBody::Size);
        }
        if self.extensions + rest.len() > MAX_EXTENSIONS {
            return Err(BadBody::Limit(BodyFailure::ExtensionsTooLarge));
        }
        let blanks = rest.iter().take_while(|byte| self.lenient && matches!(byte, b' ' | b'\t')).count();
        if !matches!(rest.get(blanks), None | Some(b'\r' | b';')) {
            return Err(BadBody::Size);
        }
        let Some(end) = end else { return Ok(None) };
        let extension = rest.strip_suffix(b"\r").or(self.lenient.then_some(rest)).ok_or(BadBody::Size)?;
        if extension.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
            return Err(BadBody::Extension);
        }
        self.bare_lf = extension.len() == rest.len();
        self.repaired |= self.bare_lf || blanks > 0;
        let size = str::from_utf8(digits).ok().and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let size = size.ok_or(BadBody::Size)?;
        if extension.len() as u64 > size {
            // Some servers pad every size to a fixed width, so a few blanks do not count towards the limit.
            self.extensions += extension.len() - blanks.min(MAX_DIGITS);
        }
        input.advance(end + 1);
        Ok(Some(size))
    }

    /// Takes the trailer section from the input, if its `end` has been found.
    fn trailers(&mut self, input: &mut BytesMut, end: Option<usize>) -> Result<Decoded, BadBody> {
        if end.unwrap_or(input.len()) > MAX_TRAILERS {
            return Err(BadBody::Limit(BodyFailure::TrailersTooLarge));
        }
        let Some(end) = end else { return Ok(Decoded::More) };
        let section = input.split_to(end).freeze();
        let mut fields = head::trailers(section.clone());
        if fields.is_none() && self.lenient {
            self.repaired = true;
            fields = head::trailers(repair::fields(&section));
        }
        let fields = fields.ok_or(BadBody::Trailers)?;
        self.state = State::Done;
        Ok(if fields.is_empty() { Decoded::End } else { Decoded::Frame(Frame::trailers(fields)) })
    }
}

fn data(bytes: BytesMut) -> Decoded {
    Decoded::Frame(Frame::data(bytes.freeze()))
}

/// Takes at most `left` bytes from the input.
fn piece(input: &mut BytesMut, left: &mut u64) -> BytesMut {
    let length = usize::try_from(*left).map_or(input.len(), |left| left.min(input.len()));
    *left -= length as u64;
    if length == input.len() { input.split() } else { input.split_to(length) }
}

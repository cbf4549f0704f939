//! Where bodies end (RFC 9112 6), and whether a connection lives on (RFC 9112 9.3).

use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version};

/// How a message says where its body ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// There is none.
    None,
    /// After so many bytes.
    Length(u64),
    /// After the last chunk.
    Chunked,
    /// With the connection.
    UntilClose,
    /// Nobody can tell: nothing behind the head is read. `sanitize` refuses such a message.
    Unknown,
}

/// What a head says of its body's end and of its connection. One look at all fields costs less than to search for
/// each of these.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Said<'a> {
    length: Option<&'a HeaderValue>,
    /// Lines of `Content-Length` that don't agree.
    lengths_differ: bool,
    coding: Option<&'a HeaderValue>,
    several_codings: bool,
    close: bool,
    keep_alive: bool,
    /// There is an `Upgrade`.
    pub(super) upgrade: bool,
    /// There is a `Date`.
    pub(super) date: bool,
}

impl<'a> Said<'a> {
    /// What these fields say.
    pub(super) fn by(headers: &'a HeaderMap) -> Self {
        let mut said = Said::default();
        headers.iter().for_each(|(name, value)| said.note(name, value));
        said
    }

    /// One more field.
    pub(super) fn note(&mut self, name: &HeaderName, value: &'a HeaderValue) {
        if *name == CONTENT_LENGTH {
            self.lengths_differ |= self.length.is_some_and(|first| first != value);
            self.length = Some(value);
        } else if *name == TRANSFER_ENCODING {
            self.several_codings |= self.coding.is_some();
            self.coding = Some(value);
        } else if *name == CONNECTION {
            match value.as_bytes() {
                // Nearly always.
                b"keep-alive" => self.keep_alive = true,
                _ => {
                    self.close |= names([value], b"close");
                    self.keep_alive |= names([value], b"keep-alive");
                }
            }
        } else {
            self.upgrade |= *name == UPGRADE;
            self.date |= *name == DATE;
        }
    }

    /// The one length; lines that agree are one (RFC 9110 8.6).
    pub(super) fn length(&self) -> Result<Option<u64>, ()> {
        let Some(length) = self.length else { return Ok(None) };
        if self.lengths_differ || !length.as_bytes().iter().all(u8::is_ascii_digit) {
            return Err(());
        }
        length.to_str().ok().and_then(|digits| digits.parse().ok()).map(Some).ok_or(())
    }

    fn is_chunked(&self, version: Version) -> bool {
        let chunked = self.coding.is_some_and(|coding| coding.as_bytes().eq_ignore_ascii_case(b"chunked"));
        chunked && !self.several_codings && version == Version::HTTP_11
    }

    /// The framing of a request (RFC 9112 6.3).
    pub(super) fn of_request(&self, version: Version) -> Framing {
        match (self.coding.is_some(), self.length()) {
            (true, Ok(None)) if self.is_chunked(version) => Framing::Chunked,
            (true, _) | (false, Err(())) => Framing::Unknown,
            (false, Ok(None | Some(0))) => Framing::None,
            (false, Ok(Some(length))) => Framing::Length(length),
        }
    }

    /// The framing of a response to a request with this method.
    pub(super) fn of_response(&self, method: &Method, status: StatusCode, version: Version) -> Framing {
        if !has_body(method, status) {
            return Framing::None;
        }
        match self.of_request(version) {
            Framing::None if self.length.is_none() => Framing::UntilClose,
            framing => framing,
        }
    }

    /// Whether the sender of this head wants to go on with the connection.
    pub(super) fn keeps_alive(&self, version: Version) -> bool {
        !self.close && (version == Version::HTTP_11 || self.keep_alive)
    }
}

/// Whether a response may have a body at all.
pub(super) fn has_body(method: &Method, status: StatusCode) -> bool {
    let none = matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) || status.is_informational();
    !none && *method != Method::HEAD
}

/// Whether a list has a token.
fn names<'a>(values: impl IntoIterator<Item = &'a HeaderValue>, token: &[u8]) -> bool {
    let mut tokens = values.into_iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    tokens.any(|one| one.trim_ascii().eq_ignore_ascii_case(token))
}

/// Whether a field's lines hold a token.
pub(super) fn has_token(headers: &HeaderMap, name: HeaderName, token: &[u8]) -> bool {
    names(headers.get_all(name), token)
}

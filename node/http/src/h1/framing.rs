//! Determines where a body ends (RFC 9112 6) and whether the connection persists (RFC 9112 9.3).

use std::time::Duration;

use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version};

/// The way in which a body is delimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// There is no body.
    None,
    /// The body has this many bytes.
    Length(u64),
    /// The body ends with its last chunk.
    Chunked,
    /// The body ends when the connection closes.
    UntilClose,
    /// The framing is ambiguous, so nothing after the head is read. `sanitize` rejects such a message.
    Unknown,
}

/// A summary of the headers that affect framing and persistence. One pass over all headers is cheaper than a lookup for
/// each of these.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HeaderSummary<'a> {
    length: Option<&'a HeaderValue>,
    /// There are `Content-Length` lines with different values.
    lengths_differ: bool,
    several_lengths: bool,
    coding: Option<&'a HeaderValue>,
    several_codings: bool,
    close: bool,
    keep_alive: bool,
    /// The value of `Keep-Alive`.
    hint: Option<&'a HeaderValue>,
    /// There is an `Upgrade`.
    pub(super) upgrade: bool,
    /// There is a `Date`.
    pub(super) date: bool,
}

impl<'a> HeaderSummary<'a> {
    /// Summarizes a header map.
    pub(super) fn from_headers(headers: &'a HeaderMap) -> Self {
        let mut said = HeaderSummary::default();
        headers.iter().for_each(|(name, value)| said.note(name, value));
        said
    }

    /// Adds one header to the summary.
    #[inline(always)]
    pub(super) fn note(&mut self, name: &HeaderName, value: &'a HeaderValue) {
        if *name == CONTENT_LENGTH {
            self.lengths_differ |= self.length.is_some_and(|first| first != value);
            self.several_lengths |= self.length.is_some();
            self.length = Some(value);
        } else if *name == TRANSFER_ENCODING {
            self.several_codings |= self.coding.is_some();
            self.coding = Some(value);
        } else if *name == CONNECTION {
            match value.as_bytes() {
                // Fast path for the usual value.
                b"keep-alive" => self.keep_alive = true,
                _ => {
                    self.close |= names([value], b"close");
                    self.keep_alive |= names([value], b"keep-alive");
                }
            }
        } else if *name == DATE {
            self.date = true;
        } else if *name == UPGRADE {
            self.upgrade = true;
        } else if *name == const { HeaderName::from_static("keep-alive") } {
            self.hint = Some(value);
        }
    }

    /// Returns the `Content-Length`. Repeated lines with the same value count as one (RFC 9110 8.6).
    pub(super) fn length(&self) -> Result<Option<u64>, ()> {
        let Some(length) = self.length else { return Ok(None) };
        parse_length(length.as_bytes()).filter(|_| !self.lengths_differ).map(Some).ok_or(())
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

    /// Whether there is at most one framing header, with a plain value.
    pub(super) fn is_plain(&self, version: Version) -> bool {
        !self.several_lengths && self.of_request(version) != Framing::Unknown
    }

    /// The `timeout` of `Keep-Alive`: how long the sender keeps an idle connection open.
    pub(super) fn idle_timeout(&self) -> Option<Duration> {
        keep_alive_timeout(self.hint?.as_bytes())
    }

    /// Returns whether the sender wants to keep the connection open.
    pub(super) fn keeps_alive(&self, version: Version) -> bool {
        !self.close && (version == Version::HTTP_11 || self.keep_alive)
    }
}

/// Parses the value of `Content-Length`.
#[inline]
pub(super) fn parse_length(value: &[u8]) -> Option<u64> {
    let append = |number: u64, byte: &u8| number.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into());
    value.iter().try_fold(0, append).filter(|_| !value.is_empty())
}

/// The `timeout` in the value of `Keep-Alive`.
pub(super) fn keep_alive_timeout(value: &[u8]) -> Option<Duration> {
    str::from_utf8(value).ok()?.split([',', ';']).find_map(|parameter| {
        let (_, value) = parameter.split_once('=').filter(|(name, _)| name.trim().eq_ignore_ascii_case("timeout"))?;
        Duration::try_from_secs_f64(value.trim().trim_matches('"').parse().ok()?).ok()
    })
}

/// Whether a request with this method is sent with a length of zero if it has no body.
pub(super) fn needs_length(method: &Method) -> bool {
    matches!(*method, Method::POST | Method::PUT | Method::PATCH)
}

/// Whether a response may have a body at all.
pub(super) fn has_body(method: &Method, status: StatusCode) -> bool {
    let none = matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) || status.is_informational();
    !none && *method != Method::HEAD
}

/// Returns whether any of these comma-separated lists contains the token.
fn names<'a>(values: impl IntoIterator<Item = &'a HeaderValue>, token: &[u8]) -> bool {
    let mut tokens = values.into_iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    tokens.any(|one| one.trim_ascii().eq_ignore_ascii_case(token))
}

/// Returns whether any line of a header contains the token.
pub(super) fn has_token(headers: &HeaderMap, name: HeaderName, token: &[u8]) -> bool {
    names(headers.get_all(name), token)
}

//! Message extensions that record how the sender spelled what the `http` types normalise or drop. They never change a
//! message's meaning: routes and policies ignore them, and only encoders read them.

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{Extensions, Uri, request, response};
use meshgate_core::sanitize::path::{escaped, is_spelling_of};

/// A request's path and query as the client sent them, where the request's URI spells them differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawTarget(Bytes);

impl RawTarget {
    /// Returns `None` unless `target` is in origin form and safe in a request line.
    pub fn new(target: Bytes) -> Option<Self> {
        let is_safe = |byte: &u8| *byte > b' ' && !matches!(byte, b'#' | 0x7f);
        (target.starts_with(b"/") && target.iter().all(is_safe)).then_some(RawTarget(target))
    }

    /// The bytes of the target.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The path, and the rest from the `?` on.
    pub fn split(&self) -> (&[u8], &[u8]) {
        self.0.split_at(memchr::memchr(b'?', &self.0).unwrap_or(self.0.len()))
    }

    /// Whether this is a spelling of `uri`, whose path is normalised.
    pub fn spells(&self, uri: &Uri) -> bool {
        let (path, query) = self.split();
        let query = query.get(1..).map(escape_for_uri);
        is_spelling_of(path, uri.path()) && query == uri.query().map(|query| escape_for_uri(query.as_bytes()))
    }

    /// The target, with escapes if a URI cannot hold it as it is. Returns `None` if it is too long for a URI.
    pub fn to_path_and_query(&self) -> Option<PathAndQuery> {
        PathAndQuery::from_maybe_shared(self.0.clone()).or_else(|_| escape_for_uri(&self.0).try_into()).ok()
    }
}

/// Escapes the bytes that clients send in a target but that a [`Uri`] may reject.
pub(crate) fn escape_for_uri(target: &[u8]) -> String {
    escaped(target, |byte| matches!(byte, b'"' | b'<' | b'>' | b'`'))
}

/// A response's reason phrase, where it is not the usual one of its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReasonPhrase(Bytes);

impl ReasonPhrase {
    /// Returns `None` if the phrase is empty or has control characters other than tabs (RFC 9112 4).
    pub fn new(phrase: &[u8]) -> Option<Self> {
        let is_valid = !phrase.is_empty() && phrase.iter().all(|byte| *byte == b'\t' || !byte.is_ascii_control());
        is_valid.then(|| ReasonPhrase(Bytes::copy_from_slice(phrase)))
    }

    /// The bytes of the phrase.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The case of a message's header names. A request that has it also asks for that of its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderCase(Bytes);

/// Maximum bytes of names that are recorded for one message.
const MAX_NAMES: usize = 8 * 1024;

impl HeaderCase {
    /// Wraps names that are each followed by a colon. Any bytes are safe, because only their case is ever used.
    pub fn new(mut names: Bytes) -> Self {
        names.truncate(MAX_NAMES);
        HeaderCase(names)
    }

    /// The names, each followed by a colon.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Records the names in an HTTP/1 head.
    pub(crate) fn of(head: &[u8]) -> Self {
        let lines = head.split(|byte| *byte == b'\n').skip(1);
        let mut names: Vec<&[u8]> = lines.filter_map(|line| line.get(..=memchr::memchr(b':', line)?)).collect();
        names.dedup();
        HeaderCase::new(names.concat().into())
    }

    /// Restores the names in an encoded head. Names that the proxy added get a capital at the start of each word.
    pub(crate) fn restore(&self, head: &mut [u8]) {
        for line in head.split_mut(|byte| *byte == b'\n').skip(1) {
            let Some(name) = memchr::memchr(b':', line).and_then(|colon| line.get_mut(..colon)) else { continue };
            match self.0.split(|byte| *byte == b':').find(|known| known.eq_ignore_ascii_case(name)) {
                Some(known) => name.copy_from_slice(known),
                None => {
                    let initials = name.split_mut(|byte| *byte == b'-').filter_map(<[u8]>::first_mut);
                    initials.for_each(u8::make_ascii_uppercase);
                }
            }
        }
    }
}

/// Records the spelling of the HTTP/1 response head that `parts` was parsed from.
pub(crate) fn record_response(head: &[u8], request: &request::Parts, parts: &mut response::Parts) {
    if request.extensions.get::<HeaderCase>().is_some() {
        parts.extensions.insert(HeaderCase::of(head));
    }
    if head.starts_with(b"HTTP/1.1 200 OK\r\n") {
        return;
    }
    let line = head.get(..memchr::memchr(b'\n', head).unwrap_or(0)).unwrap_or_default();
    let after_version = line.get("HTTP/1.1".len()..).unwrap_or_default().trim_ascii();
    let phrase = after_version.get("200".len()..).unwrap_or_default().trim_ascii_start();
    if Some(phrase) != parts.status.canonical_reason().map(str::as_bytes)
        && let Some(phrase) = ReasonPhrase::new(phrase)
    {
        parts.extensions.insert(phrase);
    }
}

/// Returns those of a message's extensions that record its spelling.
pub fn keep_spelling(extensions: &Extensions) -> Extensions {
    fn copy<T: Clone + Send + Sync + 'static>(from: &Extensions, to: &mut Extensions) {
        if let Some(value) = from.get::<T>() {
            to.insert(value.clone());
        }
    }
    let mut kept = Extensions::new();
    copy::<RawTarget>(extensions, &mut kept);
    copy::<ReasonPhrase>(extensions, &mut kept);
    copy::<HeaderCase>(extensions, &mut kept);
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raw_target_spells_only_an_equivalent_uri() {
        let uri = Uri::from_static("/a%2Fb/%C3%A9?q=%22x%22");
        let spells = |raw: &'static str| RawTarget::new(raw.into()).is_some_and(|raw| raw.spells(&uri));
        assert!(spells("/%61%2fb/é?q=\"x\""));
        for other in ["/a/b/é?q=\"x\"", "/c/../a%2Fb/é?q=\"x\"", "/a%2Fb/é", "/a%2Fb/é?q=y", "/a%2Fb/é?q=\"x\" y"]
        {
            assert!(!spells(other), "{other}");
        }
    }

    #[test]
    fn a_reason_phrase_cannot_end_its_line() {
        assert!(ReasonPhrase::new(b"Gr\xfc\xdf\tGott").is_some());
        assert_eq!([&b"a\r\nb: c"[..], b"a\0", b""].map(ReasonPhrase::new), [None, None, None]);
    }
}

//! Reads and edits the `Cookie` header. Names and values are bytes, because browsers send text that is not ASCII.

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};

/// The names and values of a request's cookies.
pub(crate) fn all(headers: &HeaderMap) -> impl Iterator<Item = (&[u8], &[u8])> {
    headers.get_all(COOKIE).into_iter().flat_map(|line| parse(line.as_bytes()))
}

/// The names and values of the cookies in one line.
pub(crate) fn parse(line: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    pairs(line).filter_map(name_and_value)
}

/// Removes the cookies with these names, and returns them as one line.
pub(crate) fn remove(headers: &mut HeaderMap, is_removed: &dyn Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    let sent = headers.get_all(COOKIE).into_iter().flat_map(|line| pairs(line.as_bytes()));
    let (removed, kept): (Vec<&[u8]>, Vec<&[u8]>) =
        sent.partition(|pair| name_and_value(pair).is_some_and(|(name, _)| is_removed(name)));
    if removed.is_empty() {
        return None;
    }
    let removed = removed.join(&b';');
    match HeaderValue::try_from(kept.join(&b"; "[..])) {
        Ok(kept) if !kept.is_empty() => headers.insert(COOKIE, kept),
        _ => headers.remove(COOKIE),
    };
    Some(removed)
}

/// The parts of a line between its semicolons.
pub(crate) fn pairs(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| *byte == b';').map(<[u8]>::trim_ascii)
}

/// Splits one of the [`pairs`].
pub(crate) fn name_and_value(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut halves = pair.splitn(2, |byte| *byte == b'=');
    Some((halves.next()?.trim_ascii(), halves.next()?.trim_ascii()))
}

//! Compares header names as backends do. CGI and PHP read `X-User`, `X_User` and `X.User` as one variable.

use http::{HeaderMap, HeaderName};
use smallvec::SmallVec;

/// The headers that every request to an Ingress gets after routing, as in ingress-nginx.
pub(crate) const INGRESS_HEADERS: [&str; 5] =
    ["x-real-ip", "x-scheme", "x-forwarded-scheme", "x-original-forwarded-for", "x-original-forwarded-host"];

/// Whether a backend could take one name for the other.
pub fn is_read_alike(one: &str, other: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    one.len() == other.len() && one.bytes().map(fold).eq(other.bytes().map(fold))
}

/// Whether a name has other punctuation than `-`. It runs for every header of every request, so it uses a table.
#[inline]
pub(crate) fn is_respelled(name: &str) -> bool {
    #[allow(clippy::indexing_slicing, reason = "a wrong index fails the build")]
    static IS_OTHER: [bool; 256] = {
        let (mut table, mut byte) = ([true; 256], 0_u8);
        while byte.is_ascii() {
            table[byte as usize] = !byte.is_ascii_alphanumeric() && byte != b'-';
            byte += 1;
        }
        table
    };
    name.bytes().fold(false, |found, byte| found | (IS_OTHER.get(usize::from(byte)) == Some(&true)))
}

/// Removes the other spellings of a request header that a filter is about to set or remove.
pub fn remove_other_spellings(headers: &mut HeaderMap, name: &str) {
    remove_respelled(headers, |it| is_read_alike(it, name) && !it.eq_ignore_ascii_case(name));
}

/// Removes the unwanted headers among those whose names have other punctuation than `-`.
pub(crate) fn remove_respelled(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    remove_where(headers, |name| is_respelled(name.as_str()) && is_unwanted(name.as_str()));
}

/// Removes all fields whose names fulfil a condition.
pub(crate) fn remove_where(headers: &mut HeaderMap, condition: impl Fn(&HeaderName) -> bool) {
    let unwanted: SmallVec<[HeaderName; 2]> = headers.keys().filter(|name| condition(name)).cloned().collect();
    unwanted.iter().for_each(|name| drop(headers.remove(name)));
}

/// A name with `-` in place of all other punctuation.
pub(crate) fn hyphenated(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "-")
}

/// Like [`is_read_alike`], but a `pattern` that ends with `*` stands for all names that begin with the rest.
pub fn is_covered(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => begins_alike(start, name),
        None => is_read_alike(pattern, name),
    }
}

/// Like [`is_read_alike`], for the beginning of `name`.
pub(crate) fn begins_alike(start: &str, name: &str) -> bool {
    name.get(..start.len()).is_some_and(|name| is_read_alike(start, name))
}

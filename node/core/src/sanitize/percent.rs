//! Percent-encoding (RFC 3986 2.1).

use std::borrow::Cow;

use percent_encoding::percent_encode_byte;

/// Percent-encodes the bytes that `is_escaped` selects.
pub fn escape(bytes: &[u8], is_escaped: impl Fn(u8) -> bool) -> Cow<'_, [u8]> {
    if !bytes.iter().copied().any(&is_escaped) {
        return Cow::Borrowed(bytes);
    }
    let mut escaped = Vec::with_capacity(bytes.len() + 2);
    for &byte in bytes {
        if is_escaped(byte) {
            escaped.extend_from_slice(percent_encode_byte(byte).as_bytes())
        } else {
            escaped.push(byte)
        }
    }
    Cow::Owned(escaped)
}

/// Whether a byte must be escaped in a component of a URL: all but the unreserved characters (RFC 3986 2.3).
pub fn is_escaped_in_component(byte: u8) -> bool {
    !byte.is_ascii_alphanumeric() && !b"-._~".contains(&byte)
}

//! Paths as nginx compares them: with escapes decoded, slashes merged and dot segments resolved.

use crate::sanitize::path::escaped;

/// A byte that is not UTF-8 becomes the private-use character with this offset, so that it survives a rewrite.
const RAW_BYTES: u32 = 0x10_ff00;

/// Decodes a normalized path.
pub(super) fn decode(path: &str) -> String {
    let mut pieces = path.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for (digits, rest) in pieces.filter_map(|piece| piece.split_at_checked(2)) {
        bytes.extend(u8::from_str_radix(digits, 16).ok());
        bytes.extend_from_slice(rest.as_bytes());
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().filter_map(|byte| char::from_u32(RAW_BYTES + u32::from(*byte))));
    }
    let mut segments = Vec::new();
    for segment in text.split('/') {
        match segment {
            "" | "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    segments.extend(matches!(text.rsplit('/').next(), Some("" | "." | "..")).then_some(""));
    format!("/{}", segments.join("/"))
}

/// Escapes a part of a decoded path.
pub(super) fn encode(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match u32::from(c).checked_sub(RAW_BYTES).and_then(|byte| u8::try_from(byte).ok()) {
            Some(byte @ 0x80..) => bytes.push(byte),
            _ => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    escaped(&bytes, |byte| b"%?#\"<>\\^`{|}".contains(&byte))
}

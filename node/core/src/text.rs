//! Decodes the text of a manifest or configuration file, however an editor or shell saved it.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Decodes UTF-8 or UTF-16, with or without a byte order mark. Other text is read as Windows-1252, which includes
/// Latin-1. The result has no byte order mark at the start of a line, and every line ends with `\n`.
///
/// # Errors
/// The bytes are not text in one of these encodings. The message reads on from the name of the file.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (encoding, body) = encoding(bytes);
    let Some(text) = encoding.decode_without_bom_handling_and_without_replacement(body) else {
        return Err(format!("is not valid {}; save it as UTF-8", encoding.name()));
    };
    if text.contains('\0') {
        return Err("is not UTF-8 or UTF-16 text: it contains a NUL byte; save it as UTF-8".to_owned());
    }
    if !text.contains(['\r', BYTE_ORDER_MARK]) {
        return Ok(text);
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Files that were concatenated have a mark where each of them began.
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect())
}

/// Whether [`decode`] has to guess that the bytes are Windows-1252, so that characters outside ASCII may be wrong.
pub fn is_guessed(bytes: &[u8]) -> bool {
    encoding(bytes).0 == WINDOWS_1252
}

/// The encoding, and the bytes after the byte order mark.
fn encoding(bytes: &[u8]) -> (&'static Encoding, &[u8]) {
    match (Encoding::for_bom(bytes), bytes) {
        (Some((encoding, mark)), _) => (encoding, &bytes[mark..]),
        // YAML and JSON start with an ASCII character, so a zero byte shows UTF-16 and its byte order.
        (None, [1..=127, 0, ..]) => (UTF_16LE, bytes),
        (None, [0, 1..=127, ..]) => (UTF_16BE, bytes),
        (None, _) if str::from_utf8(bytes).is_ok() => (UTF_8, bytes),
        (None, _) => (WINDOWS_1252, bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a: café\nb: €\n";

    #[test]
    fn every_way_to_save_a_text_decodes_alike() {
        for text in [TEXT.to_owned(), TEXT.replace('\n', "\r\n"), TEXT.replace('\n', "\r")] {
            for text in [format!("\u{feff}{text}"), text.replace("b:", "\u{feff}b:"), text] {
                let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for bytes in [text.into_bytes(), little, big] {
                    assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:?}");
                    assert!(!is_guessed(&bytes));
                }
            }
        }
    }

    #[test]
    fn other_text_is_windows_1252() {
        let bytes = b"a: caf\xe9\r\nb: \x80\r\n";
        assert_eq!(decode(bytes).unwrap(), TEXT);
        assert!(is_guessed(bytes));
    }

    #[test]
    fn what_is_not_text_is_an_error() {
        let utf32 = b"\xff\xfe\0\0a\0\0\0";
        for bytes in [&utf32[..], b"\xff\xfea\0b", b"\xef\xbb\xbfa\xe9", b"\x7fELF\x02\0\0"] {
            assert!(decode(bytes).unwrap_err().contains("save it as UTF-8"), "{bytes:?}");
        }
    }
}

//! Path normalization, for request paths and for the paths in routes and rewrites.
//!
//! - Normalization is idempotent and returns only printable ASCII.
//! - The result has no dot segment, even for a backend that decodes escapes or strips `;parameters`.
//! - The case of an escape does not matter, nor does escaping an unreserved character.
//! - Rewrites produce normalized paths.

use meshgate_core::sanitize::path::{assembled, decoded, normalise, pattern, rewritten};

/// Checks one input.
pub fn check(input: &[u8]) {
    let Ok(path) = str::from_utf8(input) else { return };
    if let Ok(normalized) = normalise(path) {
        assert!(normalized.len() <= 3 * path.len());
        assert_normalized(&normalized);
        assert_eq!(normalise(&respell(&normalized)).as_ref(), Ok(&normalized));
    }
    assert_normalized(&rewritten(path));
    if let Some(assembled) = assembled(path) {
        assert_normalized(&assembled);
    }
    let route_path = pattern(path);
    assert_eq!(pattern(&route_path), route_path);
}

fn assert_normalized(path: &str) {
    assert_eq!(normalise(path).as_deref(), Ok(path));
    assert!(path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#".contains(&byte)));
    let bytes = percent_decode(path);
    assert!(!bytes.contains(&0), "{path}");
    assert!(!bytes.split(|byte| b"/\\".contains(byte)).any(|segment| matches!(segment, b"." | b"..")), "{path}");
    assert!(!path.split('/').any(|segment| segment.starts_with(".;") || segment.starts_with("..;")), "{path}");
    if let Some(merged) = decoded(path) {
        assert!(!merged.contains("//"), "{path}");
        assert_eq!(decoded(&merged), None);
    }
}

fn percent_decode(path: &str) -> Vec<u8> {
    let mut parts = path.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(2);
        bytes.push(u8::from_str_radix(digits, 16).expect("an escape has two hexadecimal digits"));
        bytes.extend_from_slice(rest.as_bytes());
    }
    bytes
}

/// An equivalent path (RFC 3986 6.2.2): escapes are in lower case, and unreserved characters are escaped.
fn respell(path: &str) -> String {
    let (mut respelled, mut characters) = (String::new(), path.chars());
    while let Some(character) = characters.next() {
        if character.is_ascii_alphanumeric() || "-._~".contains(character) {
            respelled += &format!("%{:02x}", u32::from(character));
            continue;
        }
        respelled.push(character);
        if character == '%' {
            respelled.extend(characters.by_ref().take(2).map(|digit| digit.to_ascii_lowercase()));
        }
    }
    respelled
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    ["/a/./b/../c/", "/p/%2e%2E/%61", "//a%2fb;c=1/...", "/p/..;/a", "/p/a%2F..", "/%252e/%c3%a9%e0%80%ae", "café ?"]
        .map(Vec::from)
        .into()
}

//! Normalises paths, so that routes match the same path that backends see (RFC 3986 6.2.2).
//!
//! Escaped unreserved characters are decoded, other escapes are upper-cased, and dot segments are removed. Paths that
//! two parsers could read differently are rejected. `%2F` stays an opaque byte, and empty segments (`//`) are
//! preserved, because merging them would change the resource requested. Access checks must also consider how a backend
//! that does decode and merge would read the path ([`decoded`]).

/// Normalises the path of a request.
///
/// Normalisation is idempotent.
///
/// # Errors
/// A short reason for a 400 response.
pub fn normalise(path: &str) -> Result<String, &'static str> {
    if !path.starts_with('/') {
        return Err("path_not_absolute");
    }
    if is_plain(path) {
        return Ok(path.to_owned());
    }
    remove_dot_segments(&decode(path.as_bytes())?)
}

/// The fast path: whether the path has no escapes, no segment that starts with a dot, and no forbidden byte.
fn is_plain(path: &str) -> bool {
    let mut before = 0;
    path.bytes().all(|byte| {
        let hidden = byte == b'.' && before == b'/';
        before = byte;
        !hidden && matches!(byte, 0x21..0x7f) && !matches!(byte, b'%' | b'\\' | b'?' | b'#')
    })
}

/// A normalised path as seen by a backend that decodes escapes and merges empty segments, as nginx and many
/// applications do. The result has the form of [`pattern`]. Returns `None` if that changes nothing, which is the common
/// case.
pub fn decoded(path: &str) -> Option<String> {
    if !path.contains('%') && !path.contains("//") {
        return None;
    }
    let mut decoded = String::with_capacity(path.len());
    let mut at = 0;
    while let Some(&byte) = path.as_bytes().get(at) {
        let escaped = escape(path.as_bytes(), at).filter(|&escaped| escaped != b'%' && !is_always_escaped(escaped));
        at += if escaped.is_some() { 3 } else { 1 };
        match escaped.unwrap_or(byte) {
            b'/' if decoded.ends_with('/') => {}
            byte => decoded.push(char::from(byte)),
        }
    }
    (decoded != path).then_some(decoded)
}

/// Normalises a path from a route match like a request path. A path that would be rejected in a request is left
/// unchanged, and never matches.
pub fn pattern(path: &str) -> String {
    encode(path).and_then(|encoded| normalise(&encoded).ok()).unwrap_or_else(|| path.to_owned())
}

/// Makes a path from a rewrite filter safe to send: invalid characters are escaped and dot segments removed. Falls back
/// to `/` if it cannot be normalised.
pub fn rewritten(path: &str) -> String {
    absolute(path).and_then(|path| normalise(&path).ok()).unwrap_or_else(|| "/".to_owned())
}

/// Makes a path that a rewrite built from parts of the request path safe to send. Returns `None` if it has a dot
/// segment or would be rejected in a request: `/api../x` is harmless, but its suffix in `/public/../x` is not.
pub fn assembled(path: &str) -> Option<String> {
    let decoded = decode(absolute(path)?.as_bytes()).ok()?;
    remove_dot_segments(&decoded).ok().filter(|without| *without == decoded)
}

/// Like [`encode`], and adds a leading `/` if it is missing.
fn absolute(path: &str) -> Option<String> {
    encode(path).map(|path| if path.starts_with('/') { path } else { format!("/{path}") })
}

/// Escapes characters that are invalid in a path. Returns `None` for control characters and backslashes.
fn encode(path: &str) -> Option<String> {
    let mut encoded = String::with_capacity(path.len());
    for byte in path.bytes() {
        match byte {
            0..0x20 | 0x7f | b'\\' => return None,
            byte if is_always_escaped(byte) => push_escape(&mut encoded, byte),
            byte => encoded.push(char::from(byte)),
        }
    }
    Some(encoded)
}

/// Whether a byte must be escaped in a path.
fn is_always_escaped(byte: u8) -> bool {
    matches!(byte, b' ' | b'"' | b'<' | b'>' | b'?' | b'#' | b'`' | b'{' | b'}' | 0x80..)
}

/// Decodes unreserved characters, upper-cases the other escapes, and rejects ambiguous input.
fn decode(path: &[u8]) -> Result<String, &'static str> {
    let mut decoded = String::with_capacity(path.len());
    let mut at = 0;
    while let Some(&byte) = path.get(at) {
        match byte {
            b'%' => {
                let escaped = escape(path, at).ok_or("path_bad_escape")?;
                at += 3;
                match escaped {
                    b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                        decoded.push(char::from(escaped));
                    }
                    0..0x20 | 0x7f => return Err("path_control"),
                    b'\\' => return Err("path_backslash"),
                    _ if overlong(escaped, escape(path, at)) => return Err("path_overlong"),
                    _ => push_escape(&mut decoded, escaped),
                }
                continue;
            }
            0..0x20 | 0x7f => return Err("path_control"),
            0x80.. => return Err("path_not_ascii"),
            b'\\' => return Err("path_backslash"),
            b' ' | b'?' | b'#' => return Err("path_bad_character"),
            _ => decoded.push(char::from(byte)),
        }
        at += 1;
    }
    Ok(decoded)
}

/// The byte that the escape at `at` stands for.
fn escape(path: &[u8], at: usize) -> Option<u8> {
    let digit = |at: usize| path.get(at).and_then(|&digit| char::from(digit).to_digit(16));
    if path.get(at) != Some(&b'%') {
        return None;
    }
    u8::try_from(digit(at + 1)? << 4 | digit(at + 2)?).ok()
}

/// Whether a byte starts an overlong UTF-8 sequence: a lax decoder reads `%C0%AE` as a dot.
fn overlong(byte: u8, next: Option<u8>) -> bool {
    match byte {
        0xc0 | 0xc1 => true,
        0xe0 => matches!(next, Some(0x80..0xa0)),
        0xf0 => matches!(next, Some(0x80..0x90)),
        _ => false,
    }
}

fn push_escape(text: &mut String, byte: u8) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    text.push('%');
    text.push(char::from(DIGITS[usize::from(byte >> 4)]));
    text.push(char::from(DIGITS[usize::from(byte & 15)]));
}

/// RFC 3986 5.2.4 on a path that starts with `/`; leaving the root is an error.
fn remove_dot_segments(path: &str) -> Result<String, &'static str> {
    if !path.contains("/.") && !path.contains("%2F.") {
        return Ok(path.to_owned());
    }
    let mut kept: Vec<&str> = Vec::new();
    let mut segments = path.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        let last = segments.peek().is_none();
        match segment {
            "." => {}
            ".." => drop(kept.pop().ok_or("path_above_root")?),
            _ if hidden_dots(segment) => return Err("path_hidden_dots"),
            _ => {
                kept.push(segment);
                continue;
            }
        }
        if last {
            kept.push("");
        }
    }
    Ok(kept.iter().flat_map(|segment| ["/", segment]).collect())
}

/// Whether some backends would see a dot segment in here: `..;a` (path parameters cut off) or
/// `..%2Fa` (slash decoded).
fn hidden_dots(segment: &str) -> bool {
    segment.split("%2F").any(|part| {
        let (name, parameters) = part.split_once(';').map_or((part, false), |(name, _)| (name, true));
        matches!(name, "." | "..") && (parameters || name.len() < segment.len())
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn equivalent_paths_become_one() {
        let cases = [
            ("/", "/"),
            ("/a/b", "/a/b"),
            ("/%61dmin", "/admin"),
            ("/%7e%2D", "/~-"),
            ("/a%2fb", "/a%2Fb"),
            ("/caf%c3%a9", "/caf%C3%A9"),
            ("/p/../admin", "/admin"),
            ("/p/%2e%2e/admin", "/admin"),
            ("/p/.%2E/admin", "/admin"),
            ("/./a/.", "/a/"),
            ("/a/..", "/"),
            ("/a/b/..", "/a/"),
            ("/a//b", "/a//b"),
            ("/a//../b", "/a/b"),
            ("//", "//"),
            ("/...", "/..."),
            ("/.well-known", "/.well-known"),
            ("/a/..b", "/a/..b"),
            ("/%252e%252e/", "/%252e%252e/"),
            ("/a;b=1/c", "/a;b=1/c"),
            ("/ADMIN", "/ADMIN"),
        ];
        for (raw, expected) in cases {
            assert_eq!(normalise(raw).as_deref(), Ok(expected), "{raw}");
        }
    }

    #[test]
    fn ambiguous_paths_are_refused() {
        let cases = [
            ("", "path_not_absolute"),
            ("a", "path_not_absolute"),
            ("/..", "path_above_root"),
            ("/a/../..", "path_above_root"),
            ("/%2e%2e", "path_above_root"),
            ("/a%00", "path_control"),
            ("/a%0d%0a", "path_control"),
            ("/a\u{1}", "path_control"),
            ("/a%5cb", "path_backslash"),
            ("/a\\b", "path_backslash"),
            ("/é", "path_not_ascii"),
            ("/%zz", "path_bad_escape"),
            ("/%2", "path_bad_escape"),
            ("/%", "path_bad_escape"),
            ("/%c0%ae", "path_overlong"),
            ("/%e0%80%ae", "path_overlong"),
            ("/p/..;/admin", "path_hidden_dots"),
            ("/p/..%2fadmin", "path_hidden_dots"),
            ("/p/a%2f..%2fadmin", "path_hidden_dots"),
            ("/p/a%2f..", "path_hidden_dots"),
        ];
        for (raw, expected) in cases {
            assert_eq!(normalise(raw), Err(expected), "{raw}");
        }
    }

    #[test]
    fn some_backends_read_a_path_otherwise() {
        let cases = [
            ("//admin", "/admin"),
            ("/admin%2Fx", "/admin/x"),
            ("/%2Fadmin///x/%2F", "/admin/x/"),
            ("/%40admin;a", "/@admin;a"),
            ("//caf%C3%A9%20%252F%3F", "/caf%C3%A9%20%252F%3F"),
        ];
        for (path, expected) in cases {
            assert_eq!(decoded(path).as_deref(), Some(expected), "{path}");
        }
        for same in ["/", "/a/b", "/caf%C3%A9", "/100%25/"] {
            assert_eq!(decoded(same), None, "{same}");
        }
    }

    #[test]
    fn patterns_take_the_form_of_requests() {
        assert_eq!(pattern("/café"), "/caf%C3%A9");
        assert_eq!(pattern("/%61"), "/a");
        assert_eq!(pattern("/a/../.."), "/a/../..");
        assert_eq!(rewritten("a b?c"), "/a%20b%3Fc");
        assert_eq!(rewritten("/../.."), "/");
    }

    proptest! {
        #[test]
        fn normalising_is_idempotent(path in "/([a./;%2eF\\\\é]|%2[eEfF]|%[0-9a-f]{2}|/\\.{1,2}){0,12}") {
            if let Ok(once) = normalise(&path) {
                prop_assert_eq!(normalise(&once), Ok(once.clone()));
                let dots = once.split('/').any(|segment| matches!(segment, "." | ".."));
                prop_assert!(!dots, "{} has dot segments", once);
            }
        }

        #[test]
        fn what_is_rewritten_is_normal(path in "\\PC{0,20}") {
            let written = rewritten(&path);
            prop_assert_eq!(normalise(&written), Ok(written.clone()));
        }
    }
}

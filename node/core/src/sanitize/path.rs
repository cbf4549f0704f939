//! Normalises paths, so that routes match the same path that backends see (RFC 3986 6.2.2).
//!
//! Escaped unreserved characters are decoded, other escapes are upper-cased, characters that a URI does not allow are
//! escaped, and dot segments are removed. The result is printable ASCII, so it is safe in a header or a log line. `%2F`
//! stays an opaque byte, and empty segments (`//`) are preserved, because merging them would change the resource
//! requested. Access checks must also consider how a lenient backend would read the path (`readings`).

mod readings;

use super::percent;

pub use readings::decoded;
pub(crate) use readings::{hides_dots, readings};

/// Normalises the path of a request.
///
/// Normalisation is idempotent.
///
/// # Errors
/// A short reason for a 400 response.
pub fn normalise(path: &str) -> Result<String, &'static str> {
    normalise_with(path, false)
}

/// Like [`normalise`]. With `hidden_dots`, a segment that only some backends read as `.` or `..` is kept.
///
/// # Errors
/// A short reason for a 400 response.
pub fn normalise_with(path: &str, hidden_dots: bool) -> Result<String, &'static str> {
    if !path.starts_with('/') {
        return Err("path_not_absolute");
    }
    if is_plain(path) {
        return Ok(path.to_owned());
    }
    remove_dot_segments(&decode(path.as_bytes())?, hidden_dots)
}

/// Makes a path printable, but keeps its dot segments and invalid escapes.
pub(super) fn unresolved(path: &str) -> String {
    decode(path.as_bytes()).unwrap_or_else(|_| escaped(path.as_bytes(), |_| false))
}

/// Whether a path has a dot segment or an invalid escape, which only an implicit route forwards.
pub(crate) fn is_unresolved(path: &str) -> bool {
    let lacks_dots = |decoded: String| decoded.split('/').all(|segment| !matches!(segment, "." | ".."));
    !is_plain(path) && !decode(path.as_bytes()).is_ok_and(lacks_dots)
}

/// Whether `sent` differs from the normalised path `normal` only in what it escapes, and how.
pub fn is_spelling_of(sent: &[u8], normal: &str) -> bool {
    sent == normal.as_bytes() || decode(sent).is_ok_and(|decoded| decoded == normal)
}

/// Escapes the bytes of a query that are not printable ASCII.
pub(super) fn printable_query(query: &str) -> String {
    if query.bytes().all(|byte| byte.is_ascii_graphic()) {
        return query.to_owned();
    }
    escaped(query.as_bytes(), |_| false)
}

/// Escapes the bytes that are not printable ASCII, and those that `also` selects.
pub fn escaped(bytes: &[u8], also: impl Fn(u8) -> bool) -> String {
    String::from_utf8_lossy(&percent::escape(bytes, |byte| !byte.is_ascii_graphic() || also(byte))).into_owned()
}

/// The fast path: whether the path has no escapes, no segment that starts with a dot, and no byte to escape.
pub(super) fn is_plain(path: &str) -> bool {
    let mut before = 0;
    path.bytes().all(|byte| {
        let hidden = byte == b'.' && before == b'/';
        before = byte;
        !hidden && byte != b'%' && !is_always_escaped(byte)
    })
}

/// Normalises a path from a route match like a request path. A path that would be rejected in a request is left
/// unchanged, and never matches.
pub fn pattern(path: &str) -> String {
    encode(&path.replace('\\', "%5C")).and_then(|encoded| normalise(&encoded).ok()).unwrap_or_else(|| path.to_owned())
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
    remove_dot_segments(&decoded, false).ok().filter(|without| *without == decoded)
}

/// Like [`encode`], and adds a leading `/` if it is missing.
fn absolute(path: &str) -> Option<String> {
    encode(path).map(|path| if path.starts_with('/') { path } else { format!("/{path}") })
}

/// Escapes characters that are invalid in a path. Returns `None` for control characters and backslashes.
fn encode(path: &str) -> Option<String> {
    let is_unfit = |byte: u8| byte.is_ascii_control() || byte == b'\\';
    (!path.bytes().any(is_unfit)).then(|| escaped(path.as_bytes(), is_always_escaped))
}

/// Whether a byte is escaped in a normalised path.
fn is_always_escaped(byte: u8) -> bool {
    matches!(byte, 0..=b' ' | b'"' | b'<' | b'>' | b'?' | b'#' | b'\\' | b'`' | b'{' | b'}' | 0x7f..)
}

/// Gives every byte its normal spelling.
fn decode(path: &[u8]) -> Result<String, &'static str> {
    let mut decoded = String::with_capacity(path.len());
    let mut at = 0;
    while let Some(&byte) = path.get(at) {
        match byte {
            b'%' => {
                match escape(path, at).ok_or("path_bad_escape")? {
                    0 => return Err("path_control"),
                    plain @ (b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~') => {
                        decoded.push(char::from(plain));
                    }
                    other => push_escape(&mut decoded, other),
                }
                at += 2;
            }
            0..0x20 | 0x7f => return Err("path_control"),
            b' ' | b'?' | b'#' => return Err("path_bad_character"),
            _ if is_always_escaped(byte) => push_escape(&mut decoded, byte),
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

fn push_escape(text: &mut String, byte: u8) {
    text.push_str(percent_encoding::percent_encode_byte(byte));
}

/// RFC 3986 5.2.4 on a path that starts with `/`; leaving the root is an error.
fn remove_dot_segments(path: &str, hidden_dots: bool) -> Result<String, &'static str> {
    let mut kept: Vec<&str> = Vec::new();
    let mut segments = path.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        let last = segments.peek().is_none();
        match segment {
            "." => {}
            ".." => drop(kept.pop().ok_or("path_above_root")?),
            _ => {
                if !hidden_dots {
                    readings::check_segment(segment)?;
                }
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
            ("/a%0d%0a", "/a%0D%0A"),
            ("/a%5cb\\c", "/a%5Cb%5Cc"),
            ("/é{\"<`>}|", "/%C3%A9%7B%22%3C%60%3E%7D|"),
            // GBK and Latin-1 text that begins like overlong UTF-8.
            ("/%c0%ae%b0%c8/%c0%af%d6%f2/%c1%ac/%c0", "/%C0%AE%B0%C8/%C0%AF%D6%F2/%C1%AC/%C0"),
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
            ("/a\u{1}", "path_control"),
            ("/p/..%5cb", "path_backslash"),
            ("/p/a\\..\\b", "path_backslash"),
            ("/p/.%09./b", "path_hidden_dots"),
            ("/p/..%3B/b", "path_hidden_dots"),
            ("/p/é%c0%af..", "path_overlong"),
            ("/p/%c0%afb", "path_overlong"),
            ("/p/.%f0%80%80%ae", "path_overlong"),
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
    fn every_escape_but_nul_passes_and_stays_printable() {
        for byte in 1..=u8::MAX {
            let sent = format!("/a%{byte:02x}b");
            let normal = normalise(&sent).expect(&sent);
            assert!(normal.bytes().all(|byte| byte.is_ascii_graphic()) && is_spelling_of(sent.as_bytes(), &normal));
        }
        assert!(!is_spelling_of(b"/a/%2e%2e/b", "/b") && !is_spelling_of(b"/a%2Fb", "/a/b"));
    }

    #[test]
    fn hidden_dots_can_be_kept() {
        assert_eq!(normalise_with("/a/../p/..%2fb", true).as_deref(), Ok("/p/..%2Fb"));
        assert_eq!(normalise_with("/..", true), Err("path_above_root"));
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
        assert_eq!(Ok(pattern("/{a}\\b")), normalise("/{a}\\b"));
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

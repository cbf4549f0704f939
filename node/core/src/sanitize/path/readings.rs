//! The other ways in which lenient backends read a normalised path. An access rule must hold for each of them.

use super::{escape, is_always_escaped};

/// A set of the liberties below. Every reading also decodes escapes such as `%40`.
type Liberties = u8;

/// `%2F` separates segments.
const SLASH: Liberties = 1;
/// Empty segments are dropped.
const MERGE: Liberties = 2;
/// A backslash separates segments, as on Windows.
const BACKSLASH: Liberties = 4;
/// Overlong UTF-8 is decoded, and control characters are dropped.
const LAX: Liberties = 8;
/// `;parameters` are cut off before escapes are decoded, as in servlet containers.
const PARAMETERS: Liberties = 16;
/// `;parameters` are cut off after escapes are decoded.
const DECODED_PARAMETERS: Liberties = 32;
const ALL: Liberties = 63;

/// The readings that are tried for a path without hidden dot segments.
const USUAL: [Liberties; 7] = [
    SLASH | MERGE,
    SLASH | MERGE | BACKSLASH,
    SLASH | MERGE | BACKSLASH | LAX,
    SLASH | MERGE | PARAMETERS,
    SLASH | MERGE | DECODED_PARAMETERS,
    ALL & !PARAMETERS,
    ALL,
];

/// A normalised path as seen by a backend that decodes escapes and merges empty segments, as nginx and many
/// applications do. The result has the form of [`super::pattern`]. Returns `None` if that changes nothing, which is the
/// common case.
pub fn decoded(path: &str) -> Option<String> {
    Some(read(path, SLASH | MERGE)).filter(|decoded| decoded != path)
}

/// The other paths that backends may take a normalised path for, in the form of [`super::pattern`]. Usually none.
#[inline]
pub(crate) fn readings(path: &str) -> Vec<String> {
    // Without an early exit, the compiler examines many bytes at a time.
    let has_empty_segment = path.as_bytes().windows(2).fold(false, |found, pair| found | (pair == b"//"));
    if has_empty_segment || is_odd(path) { readings_of_odd(path) } else { Vec::new() }
}

#[cold]
fn readings_of_odd(path: &str) -> Vec<String> {
    let relevant = relevant(path);
    // Where `..` leads depends on the exact liberties, so every combination counts.
    let mut all: Vec<Liberties> = if hides_dots(path) { (0..=ALL).collect() } else { USUAL.into() };
    all.iter_mut().for_each(|liberties| *liberties &= relevant);
    all.sort_unstable();
    all.dedup();
    let mut readings: Vec<String> = all.into_iter().map(|liberties| resolve(&read(path, liberties))).collect();
    readings.retain(|reading| reading != path);
    readings.dedup();
    readings
}

/// Whether some backend finds a dot segment in a normalised path.
pub(crate) fn hides_dots(path: &str) -> bool {
    is_odd(path) && has_dots(path, ALL)
}

/// Rejects a segment in which some backend finds a dot segment: `..;a`, `..%2Fa`, `a%5C..` or `%C0%AE`. Also rejects an
/// overlong separator or NUL in ASCII text, where it cannot be a character of another encoding.
pub(super) fn check_segment(segment: &str) -> Result<(), &'static str> {
    if !is_odd(segment) {
        return Ok(());
    }
    let escapes = || (0..segment.len()).filter_map(|at| Some((at, escape(segment.as_bytes(), at)?)));
    let overlongs = || escapes().filter_map(|(at, _)| overlong(segment.as_bytes(), at));
    if has_dots(segment, ALL) {
        return Err(match () {
            () if has_dots(segment, ALL & !LAX & !BACKSLASH) => "path_hidden_dots",
            () if has_dots(segment, ALL & !LAX) => "path_backslash",
            () if overlongs().next().is_some() => "path_overlong",
            () => "path_hidden_dots",
        });
    }
    let is_ascii = || {
        let high = escapes().filter(|(_, byte)| !byte.is_ascii()).count();
        overlongs().map(|(_, bytes)| bytes).sum::<usize>() == high
    };
    match overlongs().any(|(byte, _)| matches!(byte, 0 | b'/' | b'\\')) && is_ascii() {
        true => Err("path_overlong"),
        false => Ok(()),
    }
}

fn is_odd(path: &str) -> bool {
    path.bytes().any(|byte| matches!(byte, b'%' | b';'))
}

fn has_dots(path: &str, liberties: Liberties) -> bool {
    // Parameters that are cut off early would take the dots in `a;b%2F..` with them.
    read(path, liberties & !PARAMETERS).split('/').any(|segment| matches!(segment, "." | ".."))
}

/// The liberties that can make a difference to this path.
fn relevant(path: &str) -> Liberties {
    let of = |(at, byte)| match escape(path.as_bytes(), at) {
        Some(b'/') => SLASH,
        Some(b'\\') => BACKSLASH,
        Some(b';') => DECODED_PARAMETERS,
        Some(..0x20 | 0x7f) => LAX,
        Some(_) if overlong(path.as_bytes(), at).is_some() => ALL,
        None if byte == b';' => PARAMETERS | DECODED_PARAMETERS,
        _ => 0,
    };
    path.bytes().enumerate().map(of).fold(MERGE, |all, one| all | one)
}

/// Reads a path as a backend with these liberties does. Dot segments stay.
fn read(path: &str, liberties: Liberties) -> String {
    let takes = |liberty: Liberties| liberties & liberty != 0;
    let (bytes, mut read) = (path.as_bytes(), String::with_capacity(path.len()));
    // While parameters are skipped: whether only a literal slash ends them.
    let (mut at, mut skipping) = (0, None);
    while let Some(&first) = bytes.get(at) {
        let long = if takes(LAX) { overlong(bytes, at) } else { None };
        let (byte, length) = match (long, escape(bytes, at)) {
            (Some((byte, count)), _) => (byte, 3 * count),
            (None, Some(byte)) => (byte, 3),
            (None, None) => (first, 1),
        };
        let (spelled, is_literal) = (path.get(at..at + length).unwrap_or_default(), length == 1);
        at += length;
        let separates = byte == b'/' && (is_literal || takes(SLASH)) || byte == b'\\' && takes(BACKSLASH);
        match skipping {
            Some(until_literal) if !separates || until_literal && !is_literal => continue,
            _ => skipping = None,
        }
        match byte {
            _ if separates && takes(MERGE) && read.ends_with('/') => {}
            _ if separates => read.push('/'),
            b';' if is_literal && takes(PARAMETERS) => skipping = Some(true),
            b';' if takes(DECODED_PARAMETERS) => skipping = Some(false),
            _ if byte.is_ascii_control() && takes(LAX) => {}
            _ if matches!(byte, b'%' | b'/') || is_always_escaped(byte) => read.push_str(spelled),
            _ => read.push(char::from(byte)),
        }
    }
    read
}

/// The ASCII character that an overlong UTF-8 sequence at `at` stands for, and the number of its escapes.
fn overlong(path: &[u8], at: usize) -> Option<(u8, usize)> {
    let nth = |n: usize| escape(path, at + 3 * n);
    let count = match nth(0)? {
        0xc0 | 0xc1 => 2,
        lead @ (0xe0 | 0xf0 | 0xf8 | 0xfc) => lead.leading_ones() as usize,
        _ => return None,
    };
    let (high, low) = (nth(count - 2)?, nth(count - 1)?);
    let is_padded = count == 2 || (1..count - 2).all(|n| nth(n) == Some(0x80)) && matches!(high, 0x80 | 0x81);
    (is_padded && matches!(low, 0x80..0xc0)).then_some(((high & 1) << 6 | low & 0x3f, count))
}

/// Removes dot segments. As in most servers, `..` at the root stays there.
fn resolve(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        kept.push("");
    }
    kept.iter().flat_map(|segment| ["/", segment]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_liberty_gives_a_reading() {
        let cases = [
            ("/admin%5Cx", "/admin/x"),
            ("/%5Cadmin", "/admin"),
            ("/admin%0A", "/admin"),
            ("/%C1%A1dmin", "/admin"),
            ("/admin;a=b/x", "/admin/x"),
            ("/;%2Fadmin", "/admin"),
            ("/p/..;/admin", "/admin"),
            ("/p/..%2F..%2F..%2Fadmin", "/admin"),
            // Only for a backend that decodes slashes and gives backslashes no meaning.
            ("/p/a%5Cb%2F..%2F..%2Fadmin", "/admin"),
            // Only for one that keeps empty segments.
            ("/p/..%2Fadmin%2F%2F..%2Fx", "/admin/x"),
        ];
        for (path, reading) in cases {
            assert!(readings(path).iter().any(|one| one == reading), "{path}: {:?}", readings(path));
        }
        for plain in ["/", "/a/b", "/caf%C3%A9", "/100%25"] {
            assert_eq!(readings(plain), [""; 0], "{plain}");
        }
    }
}

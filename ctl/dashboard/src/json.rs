//! JSON for the page. Control and bidirectional characters in every string become visible escapes such as `\u{202e}`,
//! so no view can forget to escape them.

use std::io::{self, Write};

use bytes::Bytes;
use meshgate_core::printable::needs_escape;
use serde::Serialize;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, Serializer};

/// Serializes a value as one line.
pub(crate) fn line(value: &impl Serialize) -> Bytes {
    let mut text = Vec::new();
    if value.serialize(&mut Serializer::with_formatter(&mut text, VisibleEscapes)).is_err() {
        return Bytes::from_static(b"{\"error\":\"the response cannot be encoded as JSON\"}\n");
    }
    text.push(b'\n');
    text.into()
}

struct VisibleEscapes;

impl Formatter for VisibleEscapes {
    fn write_string_fragment<W: ?Sized + Write>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()> {
        let mut rest = fragment;
        while let Some((at, c)) = rest.char_indices().find(|(_, c)| needs_escape(*c)) {
            writer.write_all(&rest.as_bytes()[..at])?;
            write_visible(writer, c)?;
            rest = &rest[at + c.len_utf8()..];
        }
        writer.write_all(rest.as_bytes())
    }

    fn write_char_escape<W: ?Sized + Write>(&mut self, writer: &mut W, escape: CharEscape) -> io::Result<()> {
        let c = match escape {
            CharEscape::Backspace => '\x08',
            CharEscape::FormFeed => '\x0c',
            CharEscape::LineFeed => '\n',
            CharEscape::CarriageReturn => '\r',
            CharEscape::Tab => '\t',
            CharEscape::AsciiControl(byte) => char::from(byte),
            printable => return CompactFormatter.write_char_escape(writer, printable),
        };
        write_visible(writer, c)
    }
}

/// The extra backslash makes the escape's own backslash valid JSON.
fn write_visible<W: ?Sized + Write>(writer: &mut W, c: char) -> io::Result<()> {
    write!(writer, "\\{}", c.escape_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_become_visible_and_other_text_is_unchanged() {
        let shown = |text: &str| serde_json::from_slice::<String>(&line(&text)).unwrap();
        assert_eq!(shown("a\u{202e}b\x1b[0m\n\x7f\u{9b}"), r"a\u{202e}b\u{1b}[0m\n\u{7f}\u{9b}");
        assert_eq!(shown(r#"<b>"é" \d/世"#), r#"<b>"é" \d/世"#);
    }
}

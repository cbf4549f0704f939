//! Keeps each log event on one line, so that text from objects, files or clients cannot forge another event.

use std::io::{self, Write};

use super::escape_controls;

/// Escapes the control characters and direction marks in each write, apart from a final newline. The log writes one
/// event at a time.
pub(super) struct OneLine<W>(pub(super) W);

impl<W: Write> Write for OneLine<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let text = text.replace('\n', r"\n").replace('\r', r"\r").replace('\t', r"\t");
        // The form of JSON, whose events may contain these characters as they are.
        let line = escape_controls(text, r"\u") + "\n";
        self.0.write_all(line.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_newline_stays() {
        let mut log = OneLine(Vec::new());
        log.write_all("a\nERROR b\r\x1b[2J\u{85}\u{2028}\u{202e}\u{2066}é\n".as_bytes()).unwrap();
        assert_eq!(String::from_utf8(log.0).unwrap(), "a\\nERROR b\\r\\u001b[2J\\u0085\\u2028\\u202e\\u2066é\n");
    }
}

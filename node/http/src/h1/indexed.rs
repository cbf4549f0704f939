//! Messages that stay bytes. One pass validates a head, lowers its names and copies the lines that are forwarded.
//!
//! Only a complete message in [normal form](meshgate_core::sanitize::normal_form) qualifies: HTTP/1.1, lines that are
//! written as an encoder writes them, and a body with a length that has arrived with the head. Any other message is left
//! in its buffer for the parser that builds a map, so nothing here rejects one.
//!
//! On an implicit route, both messages keep the case of their names and get no headers from the proxy.

mod backoff;
mod edit;
mod request;
mod response;
mod whole;

use httparse::Header;
use meshgate_core::sanitize::normal_form::lower_name;

pub use backoff::IndexBackoff;
pub use edit::EditedHead;
pub use request::{EncodedRequest, IndexedRequest};
pub use response::EncodedResponse;
pub use whole::WholeRequest;

use super::framing;

/// The most bytes in a head that stays bytes. A longer one could have a target or a name that a map cannot hold.
const MAX_INDEXED: usize = super::MAX_TARGET;

/// Copies the lines of a head.
struct Lines<'a> {
    input: &'a [u8],
    /// Where the next line of the input begins.
    at: usize,
    output: Vec<u8>,
    /// Where the last line of the output begins.
    last: usize,
    framing: Framing,
}

/// What the fields so far say about the body and the connection.
#[derive(Default)]
struct Framing {
    length: Option<usize>,
    closes: bool,
}

/// The line of `field`, which begins at `at`, if it has one space before its value and CRLF right after it. httparse
/// also accepts other white space and a bare LF.
#[inline(always)]
fn normal_line<'a>(input: &'a [u8], at: usize, field: &Header<'_>) -> Option<&'a [u8]> {
    let name = field.name.len();
    let line = input.get(at..at + name + field.value.len() + ": \r\n".len())?;
    (line.get(name + 1) == Some(&b' ') && line.ends_with(b"\r\n")).then_some(line)
}

impl Lines<'_> {
    /// Copies the next line, which holds `field`, and returns its name in lower case. Returns `None` unless the line
    /// is [normal](normal_line).
    #[inline(always)]
    fn copy(&mut self, field: &Header<'_>) -> Option<&[u8]> {
        let name = field.name.len();
        let line = normal_line(self.input, self.at, field)?;
        self.at += line.len();
        self.last = self.output.len();
        self.output.extend_from_slice(line);
        let name = self.output.get_mut(self.last..self.last + name)?;
        lower_name(name).then_some(&*name)
    }

    /// Gives the last copy the case that the name of `field` was sent with, unless the copy was taken back.
    fn restore_case(&mut self, field: &Header<'_>) {
        if let Some(name) = self.output.get_mut(self.last..self.last + field.name.len()) {
            name.copy_from_slice(field.name.as_bytes());
        }
    }

    /// Takes back the last copy.
    fn remove(&mut self) {
        self.output.truncate(self.last);
    }

    /// Records the `Content-Length` that was just copied. Returns `None` if it is repeated or invalid.
    fn record_length(&mut self, value: &[u8]) -> Option<()> {
        let length = usize::try_from(framing::parse_length(value)?).ok()?;
        self.framing.length.replace(length).is_none().then_some(())
    }

    /// Records and removes the `Connection` that was just copied. Returns `None` if it may name other fields.
    fn record_connection(&mut self, value: &[u8]) -> Option<()> {
        self.remove();
        if value == b"keep-alive" {
            return Some(());
        }
        let closes = value.eq_ignore_ascii_case(b"close");
        self.framing.closes |= closes;
        (closes || value.eq_ignore_ascii_case(b"keep-alive")).then_some(())
    }

    /// Whether the empty line that ends a head of `length` bytes follows.
    fn is_at_end(&self, length: usize) -> bool {
        self.input.get(self.at..length) == Some(b"\r\n")
    }
}

//! Reads and copies the lines of a head in normal form.
//!
//! The syntax is a strict subset of what the parser for maps accepts. Every line ends with CRLF and has no other control
//! character. A field is a name of letters, digits and `-`, a colon, one space, and a value without outer spaces.

use super::MAX_INDEXED;
use super::blocks::{append_lowered_name, text_length};
use crate::h1::{MAX_FIELDS, framing};

/// A head that is being read.
pub(super) struct Lines<'a> {
    input: &'a [u8],
    /// The input after the lines that were read.
    rest: &'a [u8],
    fields: usize,
    pub output: Vec<u8>,
    /// Where the last line of the output begins.
    last: usize,
    /// The name of the last field, as it was sent.
    last_name: &'a [u8],
    /// The value of `Content-Length`.
    pub body_length: Option<usize>,
    /// Whether `Connection` is `close`.
    pub closes: bool,
}

/// The field that was just taken.
pub(super) struct Field<'l, 'a> {
    /// In lower case.
    pub name: &'l [u8],
    pub value: &'a [u8],
    /// Where the value begins in the output, if the line was copied.
    pub value_at: usize,
}

/// Takes a line from the start of `bytes`, and returns it without its CRLF. It has no other control character.
#[inline(always)]
fn take_line<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (line, rest) = bytes.split_at_checked(text_length(bytes))?;
    *bytes = rest.strip_prefix(b"\r\n")?;
    Some(line)
}

impl<'a> Lines<'a> {
    /// Begins a head of at most `max_head` bytes, and returns its first line without the CRLF. That line is not copied.
    #[inline(always)]
    pub(super) fn begin(input: &'a [u8], max_head: usize, output: Vec<u8>) -> Option<(Self, &'a [u8])> {
        let input = input.get(..max_head.min(MAX_INDEXED)).unwrap_or(input);
        let mut rest = input;
        let first = take_line(&mut rest)?;
        let lines = Lines { input, rest, fields: 0, output, last: 0, last_name: &[], body_length: None, closes: false };
        Some((lines, first))
    }

    /// Whether the empty line that ends the head follows.
    #[inline(always)]
    pub(super) fn is_at_end(&self) -> bool {
        self.rest.starts_with(b"\r\n")
    }

    /// Copies the next line with its name in lower case. Returns `None` unless it is a field in normal form.
    #[inline(always)]
    pub(super) fn copy(&mut self) -> Option<Field<'_, 'a>> {
        let (value, after_name) = self.take_field()?;
        self.output.extend_from_slice(after_name);
        self.last_field(value)
    }

    /// Like [`Lines::copy`], for a head that is only checked. It replaces the whole output with the name of this field.
    #[inline(always)]
    pub(super) fn read(&mut self) -> Option<Field<'_, 'a>> {
        self.output.clear();
        let (value, _) = self.take_field()?;
        self.last_field(value)
    }

    /// Takes the next field, and copies its name. Returns its value, and all of its line after the name.
    #[inline(always)]
    fn take_field(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        self.fields += 1;
        self.last = self.output.len();
        let (name, after_name) = self.rest.split_at_checked(append_lowered_name(self.rest, &mut self.output))?;
        (self.last_name, self.rest) = (name, after_name.strip_prefix(b": ")?);
        let value = take_line(&mut self.rest)?;
        if name.is_empty() || matches!(value, [b' ', ..] | [.., b' ']) || self.fields > MAX_FIELDS {
            return None;
        }
        Some((value, after_name.get(..value.len() + ": \r\n".len())?))
    }

    #[inline(always)]
    fn last_field(&self, value: &'a [u8]) -> Option<Field<'_, 'a>> {
        let name_end = self.last + self.last_name.len();
        Some(Field { name: self.output.get(self.last..name_end)?, value, value_at: name_end + ": ".len() })
    }

    /// Gives the last copy the case that its name was sent with, unless the copy was taken back.
    pub(super) fn restore_case(&mut self) {
        if let Some(name) = self.output.get_mut(self.last..self.last + self.last_name.len()) {
            name.copy_from_slice(self.last_name);
        }
    }

    /// Takes back the last copy.
    pub(super) fn remove(&mut self) {
        self.output.truncate(self.last);
    }

    /// Records the `Content-Length` that was just copied. Returns `None` if it is repeated or invalid.
    pub(super) fn record_length(&mut self, value: &[u8]) -> Option<()> {
        let length = usize::try_from(framing::parse_length(value)?).ok()?;
        self.body_length.replace(length).is_none().then_some(())
    }

    /// Records and removes the `Connection` that was just copied. Returns `None` if it may name other fields.
    pub(super) fn record_connection(&mut self, value: &[u8]) -> Option<()> {
        self.remove();
        if value == b"keep-alive" {
            return Some(());
        }
        let closes = value.eq_ignore_ascii_case(b"close");
        self.closes |= closes;
        (closes || value.eq_ignore_ascii_case(b"keep-alive")).then_some(())
    }

    /// The length of the head, once it [is at its end](Self::is_at_end).
    #[inline(always)]
    pub(super) fn head_length(&self) -> usize {
        self.input.len() - self.rest.len() + "\r\n".len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of the fields, as they are copied.
    fn read(head: &[u8]) -> Option<Vec<u8>> {
        let (mut lines, _) = Lines::begin(head, usize::MAX, Vec::new())?;
        while !lines.is_at_end() {
            lines.copy()?;
        }
        assert_eq!(lines.head_length(), head.len());
        Some(lines.output)
    }

    #[test]
    fn no_control_character_passes_anywhere_in_a_value() {
        for (byte, at) in (0..=u8::MAX).flat_map(|byte| (1..299).map(move |at| (byte, at))) {
            let mut value = [b'v'; 300];
            value[at] = byte;
            let head = [b"first\r\nName: ", &value[..], b"\r\n\r\n"].concat();
            let expected = (!byte.is_ascii_control()).then(|| [b"name: ", &value[..], b"\r\n"].concat());
            assert_eq!(read(&head), expected, "{byte} at {at}");
        }
    }

    #[test]
    fn only_a_field_as_an_encoder_writes_it_passes() {
        for line in ["a:b", "a : b", " a: b", ": b", "a:  b", "a: b ", "a:", "a_b: c", "a: b\nc: d", "a: b\r\n c", "a"]
        {
            assert_eq!(read(format!("first\r\n{line}\r\n\r\n").as_bytes()), None, "{line:?}");
        }
        assert_eq!(read(b"first\r\nA-1: \r\n\r\n").unwrap(), b"a-1: \r\n");
    }
}

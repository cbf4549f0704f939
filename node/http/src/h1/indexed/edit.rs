//! Changes a few fields of a message that stays bytes.
//!
//! Only the lines that a change names are moved into a map. The filter that changes any other message's map changes that
//! one, and its fields are then written at the end of the head.

use http::{HeaderMap, HeaderName, HeaderValue};
use meshgate_core::sanitize::normal_form;

use super::{EncodedRequest, EncodedResponse, MAX_INDEXED};
use crate::h1::encode;

/// Room for the fields that a change adds.
const ADDED_BYTES: usize = 160;

/// A head that is being changed. The changes must leave its framing alone.
#[derive(Debug)]
pub struct EditedHead<'a> {
    /// The fields that may be changed.
    pub fields: HeaderMap,
    first_line: &'a [u8],
    /// All other lines.
    kept: Vec<u8>,
    /// The empty line and the body.
    rest: &'a [u8],
}

/// Takes a line with its line feed from the start of `bytes`. A value that an earlier change has set may have a tab.
fn take_through_line_feed<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    bytes.split_off(..=memchr::memchr(b'\n', bytes)?)
}

/// Whether `lines` begin with a field of this name.
fn begin_with_field(lines: &[u8], name: &HeaderName) -> bool {
    lines.get(name.as_str().len()) == Some(&b':') && lines.starts_with(name.as_ref())
}

impl<'a> EditedHead<'a> {
    /// `end` is where the empty line of a message in normal form begins.
    fn new(message: &'a [u8], end: usize, is_named: impl Fn(&[u8]) -> bool) -> Self {
        let (mut head, rest) = message.split_at_checked(end).unwrap_or_default();
        let first_line = take_through_line_feed(&mut head).unwrap_or_default();
        let (mut fields, mut kept) = (HeaderMap::new(), Vec::with_capacity(head.len()));
        while let Some(line) = take_through_line_feed(&mut head) {
            let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
            if !is_named(name) {
                kept.extend_from_slice(line);
                continue;
            }
            let value = line.get(name.len() + ": ".len()..).unwrap_or_default().trim_ascii_end();
            // A map takes every line in normal form.
            if let (Ok(name), Ok(value)) = (HeaderName::from_lowercase(name), HeaderValue::from_bytes(value)) {
                fields.append(name, value);
            }
        }
        EditedHead { fields, first_line, kept, rest }
    }

    /// Appends the message with a first line of these parts, and returns where its empty line begins.
    fn write(&self, first_line: &[&[u8]], message: &mut Vec<u8>) -> usize {
        message.reserve(self.first_line.len() + self.kept.len() + self.rest.len() + ADDED_BYTES);
        first_line.iter().for_each(|part| message.extend_from_slice(part));
        message.extend_from_slice(&self.kept);
        for (name, value) in &self.fields {
            encode::field(name.as_str(), value.as_bytes(), message);
        }
        let end = message.len();
        message.extend_from_slice(self.rest);
        end
    }
}

impl<'a> EncodedRequest<'a> {
    /// Where the empty line that ends the head begins.
    fn head_end(&self) -> usize {
        self.bytes.len().saturating_sub(self.body_length + "\r\n".len())
    }

    /// Whether the head has a field of this name. Its names must be in lower case, which they are not on an implicit route.
    pub fn has_field(&self, name: &HeaderName) -> bool {
        let head = self.bytes.get(..self.head_end()).unwrap_or_default();
        memchr::memchr_iter(b'\n', head).any(|end| begin_with_field(head.get(end + 1..).unwrap_or_default(), name))
    }

    /// Writes the request with further fields into `buffer`. The fields must leave its framing alone.
    #[inline]
    pub fn extended<'f>(
        &self,
        fields: impl Iterator<Item = (&'f HeaderName, &'f HeaderValue)>,
        buffer: &'a mut Vec<u8>,
    ) -> Self {
        let (head, rest) = self.bytes.split_at_checked(self.head_end()).unwrap_or_default();
        *buffer = Vec::with_capacity(self.bytes.len() + ADDED_BYTES);
        buffer.extend_from_slice(head);
        fields.for_each(|(name, value)| encode::field(name.as_str(), value.as_bytes(), buffer));
        buffer.extend_from_slice(rest);
        EncodedRequest { bytes: buffer, ..self.clone() }
    }

    /// Begins to change the fields for whose lower-case names `is_named` holds.
    pub fn edit(&self, is_named: impl Fn(&[u8]) -> bool) -> EditedHead<'a> {
        EditedHead::new(self.bytes, self.head_end(), is_named)
    }

    /// Writes the request with this head and path into `buffer`. Returns `None` unless the path is normal.
    pub fn with(&self, head: &EditedHead<'_>, path: &'a str, buffer: &'a mut Vec<u8>) -> Option<Self> {
        let (mark, query) = self.query.map_or(("", ""), |query| ("?", query));
        if normal_form::path_length(path) != Some(path.len()) || path.len() + mark.len() + query.len() > MAX_INDEXED {
            return None;
        }
        buffer.clear();
        head.write(&[self.method.as_str(), " ", path, mark, query, " HTTP/1.1\r\n"].map(str::as_bytes), buffer);
        Some(EncodedRequest { path, bytes: buffer, ..self.clone() })
    }
}

impl EncodedResponse {
    /// Removes all fields with this name, which must not be one that frames the message.
    pub fn remove(&mut self, name: &HeaderName) {
        let mut start = 0;
        while let Some(rest) = self.bytes.get(start..self.head_end)
            && let Some(last) = memchr::memchr(b'\n', rest)
        {
            if begin_with_field(rest, name) {
                self.bytes.drain(start..=start + last);
                self.head_end -= last + 1;
            } else {
                start += last + 1;
            }
        }
    }

    /// Lets `change` change the fields for whose lower-case names `is_named` holds, and add others.
    pub fn edit(&mut self, is_named: impl Fn(&[u8]) -> bool, change: impl FnOnce(&mut HeaderMap)) {
        let original = std::mem::take(&mut self.bytes);
        let mut head = EditedHead::new(&original, self.head_end, is_named);
        change(&mut head.fields);
        self.head_end = head.write(&[head.first_line], &mut self.bytes);
    }
}

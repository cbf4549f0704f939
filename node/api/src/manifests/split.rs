//! Splits the text of a file into documents. As with kubectl, the content decides the syntax, and not the file's name.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

/// The syntax of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Yaml,
    Json,
}

/// The text of one document.
pub(super) struct Chunk<'a> {
    /// The 0-based first line.
    pub(super) line: usize,
    pub(super) text: &'a str,
    pub(super) format: Format,
}

/// Splits a file at YAML's document markers and between JSON objects. Skips empty documents.
pub(super) fn split(text: &str) -> Vec<Chunk<'_>> {
    let mut out = Vec::new();
    let (mut start, mut first, mut at) = (0, 0, 0);
    for (number, line) in text.split_inclusive('\n').enumerate() {
        let content = line.trim_end();
        let separator = content == "---" || ["--- ", "---\t", "---#"].iter().any(|marker| content.starts_with(marker));
        if separator || content == "..." {
            split_json(first, &text[start..at], &mut out);
            // What follows the marker on its line belongs to the document.
            start = at + 3;
            first = number;
        }
        at += line.len();
    }
    split_json(first, &text[start..], &mut out);
    out
}

/// Adds the JSON objects at the start of `text`, and what follows them as YAML.
fn split_json<'a>(mut line: usize, mut text: &'a str, out: &mut Vec<Chunk<'a>>) {
    loop {
        let body = text.trim_start();
        let mut values = serde_json::Deserializer::from_str(body).into_iter::<UniqueKeys>();
        if !body.starts_with('{') || !matches!(values.next(), Some(Ok(UniqueKeys))) {
            break;
        }
        let (object, rest) = body.split_at(values.byte_offset());
        line += text[..text.len() - body.len()].matches('\n').count();
        out.push(Chunk { line, text: object, format: Format::Json });
        line += object.matches('\n').count();
        text = rest;
    }
    if text.lines().map(str::trim).any(|line| !line.is_empty() && !line.starts_with(['#', '%'])) {
        out.push(Chunk { line, text, format: Format::Yaml });
    }
}

/// A JSON value in which no key repeats. `serde_json` would keep the last value silently, so such an object is left to
/// the YAML parser, which reports the key.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UniqueKeys)
    }
}

macro_rules! accept {
    ($($method:ident($($type:ty)?)),*) => {
        $(fn $method<E: de::Error>(self $(, _: $type)?) -> Result<Self, E> {
            Ok(self)
        })*
    };
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    accept!(visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<UniqueKeys>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
        let mut seen = BTreeSet::new();
        while let Some((key, UniqueKeys)) = fields.next_entry::<Cow<'de, str>, _>()? {
            if !seen.insert(key) {
                return Err(de::Error::custom("a key repeats"));
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(text: &str) -> Vec<(usize, &str, Format)> {
        split(text).into_iter().map(|chunk| (chunk.line, chunk.text.trim(), chunk.format)).collect()
    }

    #[test]
    fn documents_are_split_at_markers_only() {
        let text = "# only a comment\n---\na: 1\ntext: |\n  ---\n  x\n---\n\n---  # named\nb: 2\n...\nc: ---\n";
        let expected = [(1, "a: 1\ntext: |\n  ---\n  x"), (8, "# named\nb: 2"), (10, "c: ---")];
        assert_eq!(parts(text), expected.map(|(line, text)| (line, text, Format::Yaml)));
    }

    #[test]
    fn json_objects_are_documents() {
        let expected = [(1, "{\"a\":\n\"}\"}", Format::Json), (2, "{}", Format::Json), (2, "{b: 1}", Format::Yaml)];
        assert_eq!(parts("\n{\"a\":\n\"}\"}{}\n{b: 1}\n"), expected);
    }
}

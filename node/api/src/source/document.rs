//! One YAML or JSON document of a file. It is parsed and translated once, and reused while its text is unchanged.

use std::io;
use std::sync::Arc;

use meshgate_core::intent::{Finding, Object, ObjectRef, Spec};
use serde_json::Value;

use super::{MAX_OBJECT, yaml};
use crate::translate::{PrivateKey, Translated, code, refuse, translate};

/// An object as one document declares it.
pub(super) struct Entry {
    /// Its name.
    pub(super) name: ObjectRef,
    /// The object; `None` if it was rejected.
    pub(super) object: Option<Object>,
    /// Its findings. Their origin is filled in later, when the file and line are known.
    pub(super) findings: Vec<Finding>,
}

impl Entry {
    /// The hash that identifies a Secret's private key. The key itself is not stored here.
    pub(super) fn key_hash(&self) -> Option<[u8; 32]> {
        match &self.object.as_ref()?.spec {
            Spec::Certificate(certificate) => Some(certificate.key_hash),
            _ => None,
        }
    }
}

/// The error that kept a document from being parsed.
pub(super) struct ParseError {
    /// The 0-based line within the document.
    pub(super) line: usize,
    pub(super) code: &'static str,
    pub(super) message: String,
}

/// A parsed and translated document.
pub(super) struct Document {
    pub(super) hash: blake3::Hash,
    /// The source text, used to tell truncation from an edit. Private keys are overwritten with zeros. Empty if the
    /// document is broken or a key could not be redacted.
    text: Box<str>,
    pub(super) entries: Vec<Arc<Entry>>,
    /// Findings that belong to no named object.
    pub(super) notes: Vec<Finding>,
    pub(super) broken: Option<ParseError>,
}

/// The syntax of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Yaml,
    Json,
}

impl Document {
    /// Parses and translates a document. Private keys are moved to `keys` and not retained.
    pub(super) fn parse(text: &str, hash: blake3::Hash, format: Format, keys: &mut Vec<PrivateKey>) -> Self {
        let mut document = Document { hash, text: "".into(), entries: Vec::new(), notes: Vec::new(), broken: None };
        match value(text, format) {
            Ok(value) => {
                let mut shown = Redactor { text: text.to_owned(), at: 0, is_small: is_small(text) };
                document.unpack(value, &mut shown, keys);
                document.text = shown.text.into();
            }
            Err(broken) => document.broken = Some(broken),
        }
        document
    }

    /// A placeholder for a document that was truncated.
    pub(super) fn cut_off(text: &str, hash: blake3::Hash) -> Self {
        let message = "appears to be truncated: it ends in the middle of a line of its previous version. \
                       If this is intended, end the file with a newline"
            .to_owned();
        let line = text.lines().count().saturating_sub(1);
        let broken = Some(ParseError { line, code: code::CUT_OFF, message });
        Document { hash, text: "".into(), entries: Vec::new(), notes: Vec::new(), broken }
    }

    /// Whether `cut` is a prefix of this document that ends in the middle of a line.
    pub(super) fn has_truncated_prefix(&self, cut: &str) -> bool {
        let rest = self.text.as_bytes().get(cut.len()..).unwrap_or_default();
        let same = |(was, is): (u8, u8)| was == is || was == 0;
        !matches!(rest, [] | [b'\n' | b'\r', ..]) && self.text.bytes().zip(cut.bytes()).all(same)
    }

    /// Adds the document's object, or each item if it is a list.
    fn unpack(&mut self, mut value: Value, shown: &mut Redactor, keys: &mut Vec<PrivateKey>) {
        let kind = value.get("kind").and_then(Value::as_str).unwrap_or_default();
        let Some(item_kind) = kind.strip_suffix("List").map(str::to_owned) else {
            return self.add(value, shown, keys);
        };
        let Some(Value::Array(items)) = value.get_mut("items").map(Value::take) else {
            return self.add(value, shown, keys);
        };
        let api_version = value.get("apiVersion").cloned().unwrap_or_default();
        for mut item in items {
            // Items of a typed list may omit `kind` and `apiVersion`.
            if let Some(fields) = item.as_object_mut().filter(|_| !item_kind.is_empty()) {
                fields.entry("kind").or_insert_with(|| item_kind.clone().into());
                fields.entry("apiVersion").or_insert_with(|| api_version.clone());
            }
            self.add(item, shown, keys);
        }
    }

    fn add(&mut self, value: Value, shown: &mut Redactor, keys: &mut Vec<PrivateKey>) {
        let secret = ["data", "stringData"].iter().filter_map(|data| value.get(data)?.get("tls.key")?.as_str());
        secret.flat_map(str::split_whitespace).for_each(|token| shown.redact(token));
        let size = if shown.is_small { 0 } else { size(&value) };
        let Translated { name, object, key, findings, .. } = if size > MAX_OBJECT {
            let message = format!("is {size} bytes; an object may be at most {MAX_OBJECT} bytes");
            refuse(&value, code::LIMIT, message)
        } else {
            translate(value, "")
        };
        let Some(name) = name else { return self.notes.extend(findings) };
        let object = object.map(|mut object| {
            // Files have no generation counter; the snapshot derives one from the hash of the spec.
            object.meta.generation = 0;
            object
        });
        keys.extend(key);
        self.entries.push(Arc::new(Entry { name, object, findings }));
    }
}

/// A document's text, from which private keys are being redacted.
struct Redactor {
    text: String,
    /// The end of the last redaction. The next search starts here, which keeps long lists fast.
    at: usize,
    /// The text is too small for any of its objects to exceed the size limit.
    is_small: bool,
}

impl Redactor {
    /// Overwrites `secret` with zeros. If it does not occur literally, for example because of escapes, drops the whole
    /// text.
    fn redact(&mut self, secret: &str) {
        let behind = self.text.get(self.at..).and_then(|rest| rest.find(secret)).map(|found| self.at + found);
        let Some(start) = behind.or_else(|| self.text.find(secret)) else { return self.text.clear() };
        self.at = start + secret.len();
        self.text.replace_range(start..self.at, &"\0".repeat(secret.len()));
    }
}

/// Whether the size check can be skipped: without aliases, one byte of YAML expands to fewer than 32 bytes of JSON.
fn is_small(text: &str) -> bool {
    text.len() < MAX_OBJECT / 32 && !text.contains('&')
}

/// The length of a value as compact JSON.
fn size(value: &Value) -> usize {
    struct Count(usize);
    impl io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count(0);
    serde_json::to_writer(&mut count, value).map_or(usize::MAX, |()| count.0)
}

fn value(text: &str, format: Format) -> Result<Value, ParseError> {
    match format {
        Format::Json => serde_json::from_str(text).map_err(|error| ParseError {
            line: error.line().saturating_sub(1),
            code: code::SYNTAX,
            message: without_position(&error.to_string()),
        }),
        Format::Yaml => yaml::parse(text).map_err(|error| ParseError {
            line: error.location().map_or(0, |at| usize::try_from(at.line()).unwrap_or(0).saturating_sub(1)),
            code: code::SYNTAX,
            message: without_position(&error.to_string()),
        }),
    }
}

/// Strips the position from a parser message, because it is relative to the document and not the file.
fn without_position(message: &str) -> String {
    let first = message.lines().next().unwrap_or_default();
    first.rfind(" at line ").map_or(first, |end| &first[..end]).trim_start_matches("error: ").to_owned()
}

/// Splits a file into documents, each with its 0-based first line. Skips empty documents.
pub(super) fn split(text: &str, format: Format) -> Vec<(usize, &str)> {
    if format == Format::Json {
        return if text.trim().is_empty() { Vec::new() } else { vec![(0, text)] };
    }
    let mut out = Vec::new();
    let (mut start, mut first) = (0, 0);
    let mut at = 0;
    let mut push = |line: usize, text: &'_ str, from: usize, to: usize| {
        let chunk = text.get(from..to).unwrap_or_default();
        if has_content(chunk) {
            out.push((line, from, to));
        }
    };
    for (number, line) in text.split_inclusive('\n').enumerate() {
        let content = line.trim_end();
        let separator = content == "---" || content.starts_with("--- ") || content.starts_with("---\t");
        if separator || content == "..." {
            push(first, text, start, at);
            // What follows the marker on its line belongs to the document.
            start = at + 3;
            first = number;
        }
        at += line.len();
    }
    push(first, text, start, text.len());
    out.into_iter().filter_map(|(line, from, to)| Some((line, text.get(from..to)?))).collect()
}

fn has_content(chunk: &str) -> bool {
    chunk.lines().any(|line| {
        let line = line.trim();
        !line.is_empty() && !line.starts_with(['#', '%'])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_split_at_markers_only() {
        let text = "# only a comment\n---\na: 1\ntext: |\n  ---\n  x\n---\n\n---  # named\nb: 2\n...\nc: ---\n";
        let lines: Vec<_> = split(text, Format::Yaml).into_iter().map(|(line, _)| line).collect();
        assert_eq!(lines, [1, 8, 10]);
        let parsed: Vec<_> = split(text, Format::Yaml)
            .into_iter()
            .map(|(_, chunk)| value(chunk, Format::Yaml).map_err(|broken| broken.message).unwrap())
            .collect();
        assert_eq!(parsed[0]["text"], "---\nx\n");
        assert_eq!(parsed[1]["b"], 2);
        assert_eq!(parsed[2]["c"], "---");
    }

    #[test]
    fn private_keys_are_not_kept_in_the_text_and_a_cut_is_still_seen() {
        let key = "LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0t";
        let first = format!("kind: Secret\ndata: {{tls.crt: YQ==, tls.key: {key}}}\n");
        let pem = "stringData:\n  tls.key: |\n    -----BEGIN PRIVATE KEY-----\n    MIGHAgEAMBMGByqG\n    SM49AgE=\n    \
                   -----END PRIVATE KEY-----\n";
        for text in [format!("{first}type: kubernetes.io/tls\n"), format!("{pem}type: kubernetes.io/tls\n")] {
            let document = Document::parse(&text, blake3::hash(b""), Format::Yaml, &mut Vec::new());
            assert_eq!(document.text.len(), text.len());
            for secret in [key, "MIGHAgEAMBMGByqG", "SM49AgE="] {
                assert!(!document.text.contains(secret), "{:?}", document.text);
            }
            assert!(document.has_truncated_prefix(text.trim_end_matches("ls\n")));
            assert!(!document.has_truncated_prefix(text.trim_end()), "a line end is all that is missing");
            assert!(!document.has_truncated_prefix(&text.replace("kubernetes.io/tls\n", "Opaque")));
        }
        // A key that is not written literally cannot be found in the text.
        let folded = format!("data: {{tls.key: \"{}\\\n  {}\"}}\n", &key[..20], &key[20..]);
        let document = Document::parse(&folded, blake3::hash(b""), Format::Yaml, &mut Vec::new());
        assert!(document.broken.is_none() && document.text.is_empty());
    }

    #[test]
    fn crlf_files_split_alike() {
        assert_eq!(split("a: 1\r\n---\r\nb: 2\r\n", Format::Yaml).len(), 2);
    }

    #[test]
    fn errors_say_the_line() {
        let broken = value("\na: 1\nb: [1, 2\n", Format::Yaml).err().unwrap();
        assert!(broken.line >= 2, "{}", broken.line);
        assert!(!broken.message.contains("at line"), "{}", broken.message);
        let broken = value("{\n\"a\": }", Format::Json).err().unwrap();
        assert_eq!(broken.line, 1);
    }

    #[test]
    fn duplicate_keys_are_refused() {
        assert!(value("a: 1\na: 2\n", Format::Yaml).is_err());
    }

    #[test]
    fn only_true_and_false_are_booleans() {
        let parsed = value("a: y\nb: no\nc: true\n", Format::Yaml).map_err(|broken| broken.message).unwrap();
        assert_eq!(parsed, serde_json::json!({"a": "y", "b": "no", "c": true}));
    }

    #[test]
    fn alias_bombs_are_refused() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for i in 1..9 {
            let alias = format!("*a{}, ", i - 1).repeat(10);
            text += &format!("a{i}: &a{i} [{}]\n", alias.trim_end_matches(", "));
        }
        assert!(value(&text, Format::Yaml).is_err());
    }
}

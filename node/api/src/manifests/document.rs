//! One YAML or JSON document of a file. It is parsed and translated once, and reused while its text is unchanged.

use std::io;
use std::sync::Arc;

use meshgate_core::object::{Finding, Object, ObjectRef, Spec};
use serde_json::Value;

use super::split::{Format, split};
use super::{MAX_OBJECT, lines, yaml};
use crate::translation::foreign::{Facts, ForeignObject};
use crate::translation::{Manifest, PrivateKey, Translated, code, refuse, translate_manifest};

/// An object as one document declares it.
pub(super) struct Entry {
    /// Its name.
    pub(super) name: ObjectRef,
    /// The object; `None` if it was rejected.
    pub(super) object: Option<Object>,
    /// Its findings, each with its 0-based line within the document. Their origin is filled in later.
    pub(super) findings: Vec<(usize, Finding)>,
    pub(super) facts: Facts,
    /// What is in force if the object is rejected and has no previous version.
    pub(super) stand_in: Option<Arc<Entry>>,
    /// No file declares the object in this form, so it never counts as a previous version.
    pub(super) is_synthetic: bool,
}

impl Entry {
    /// A stand-in, or a Namespace that no file declares.
    pub(super) fn synthetic(mut object: Object) -> Arc<Self> {
        object.meta.generation = 0;
        let (name, findings, facts) = (object.meta.object.clone(), Vec::new(), Facts::default());
        Arc::new(Entry { name, object: Some(object), findings, facts, stand_in: None, is_synthetic: true })
    }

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
    pub(super) notes: Vec<(usize, Finding)>,
    /// The policies and plugins of other implementations.
    pub(super) foreign: Vec<ForeignObject>,
    /// The number of objects, and how many of them have a kind that meshgate does not read.
    pub(super) objects: usize,
    pub(super) unrelated: usize,
    pub(super) broken: Option<ParseError>,
}

impl Document {
    fn new(hash: blake3::Hash, broken: Option<ParseError>) -> Self {
        let (entries, notes, foreign) = (Vec::new(), Vec::new(), Vec::new());
        Document { hash, text: "".into(), entries, notes, foreign, objects: 0, unrelated: 0, broken }
    }

    /// Parses and translates a document. Private keys are moved to `keys` and not retained.
    pub(super) fn parse(text: &str, hash: blake3::Hash, format: Format, keys: &mut Vec<PrivateKey>) -> Self {
        let mut objects = Vec::new();
        match value(text, format) {
            Ok(value) => unpack(String::new(), value, &mut objects),
            Err(broken) => return Document::new(hash, Some(broken)),
        }
        let mut document = Document::new(hash, None);
        let mut shown = Redactor { text: text.to_owned(), at: 0, is_small: is_small(text) };
        let (mut ours, mut fields) = (Vec::new(), Vec::new());
        for (at, value) in objects {
            document.objects += usize::from(value.get("kind").is_some());
            match read(value, &mut shown) {
                Manifest::Ours(translated, facts, stand_in) => {
                    fields.extend(translated.findings.iter().map(|finding| format!("{at}.{}", finding.field)));
                    ours.push((translated, facts, stand_in));
                }
                Manifest::Foreign(foreign) => {
                    document.unrelated += 1;
                    document.foreign.push(foreign);
                }
                Manifest::Unrelated => document.unrelated += 1,
            }
        }
        let mut lines = lines::of_fields(text, &fields).into_iter();
        for (translated, facts, stand_in) in ours {
            let Translated { name, mut object, key, findings, .. } = *translated;
            let findings = findings.into_iter().map(|finding| (lines.next().unwrap_or(0), finding));
            let Some(name) = name else {
                document.notes.extend(findings);
                continue;
            };
            if let Some(object) = &mut object {
                // Files have no generation counter; the snapshot derives one from the hash of the spec.
                object.meta.generation = 0;
            }
            keys.extend(key);
            let (findings, stand_in) = (findings.collect(), stand_in.map(|object| Entry::synthetic(*object)));
            document.entries.push(Arc::new(Entry { name, object, findings, facts, stand_in, is_synthetic: false }));
        }
        document.text = shown.text.into();
        document
    }

    /// A placeholder for a document that was truncated.
    pub(super) fn cut_off(text: &str, hash: blake3::Hash) -> Self {
        let message = "appears to be truncated: it ends in the middle of a line of its previous version. \
                       If this is intended, end the file with a newline"
            .to_owned();
        let line = text.lines().count().saturating_sub(1);
        Document::new(hash, Some(ParseError { line, code: code::CUT_OFF, message }))
    }

    /// Whether `cut` is a prefix of this document that ends in the middle of a line.
    pub(super) fn has_truncated_prefix(&self, cut: &str) -> bool {
        let rest = self.text.as_bytes().get(cut.len()..).unwrap_or_default();
        let same = |(was, is): (u8, u8)| was == is || was == 0;
        !matches!(rest, [] | [b'\n' | b'\r', ..]) && self.text.bytes().zip(cut.bytes()).all(same)
    }
}

/// The objects in the text of a file, untranslated. Documents that do not parse are left out.
pub(super) fn manifests(text: &str) -> impl Iterator<Item = Value> + use<> {
    let mut objects = Vec::new();
    for parsed in split(text).into_iter().filter_map(|chunk| value(chunk.text, chunk.format).ok()) {
        unpack(String::new(), parsed, &mut objects);
    }
    objects.into_iter().map(|(_, object)| object)
}

/// Adds an object with its path in the document, or each item if it is a list.
fn unpack(at: String, mut value: Value, out: &mut Vec<(String, Value)>) {
    let item_kind = value["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).map(str::to_owned);
    let api_version = value["apiVersion"].clone();
    match (item_kind, value.get_mut("items")) {
        (Some(_), Some(Value::Null)) => {}
        (Some(item_kind), Some(Value::Array(items))) => {
            for (i, mut item) in std::mem::take(items).into_iter().enumerate() {
                // Items of a typed list may omit `kind` and `apiVersion`.
                if let Some(fields) = item.as_object_mut().filter(|_| !item_kind.is_empty()) {
                    fields.entry("kind").or_insert_with(|| item_kind.clone().into());
                    fields.entry("apiVersion").or_insert_with(|| api_version.clone());
                }
                unpack(format!("{at}.items[{i}]"), item, out);
            }
        }
        _ => out.extend((!value.is_null()).then_some((at, value))),
    }
}

/// Translates an object, after redacting its private key in the document's text.
fn read(value: Value, shown: &mut Redactor) -> Manifest {
    let secret = ["data", "stringData"].iter().filter_map(|data| value.get(data)?.get("tls.key")?.as_str());
    secret.flat_map(str::split_whitespace).for_each(|token| shown.redact(token));
    let size = if shown.is_small { 0 } else { size(&value) };
    // A CRD can be larger than the limit, and is of no interest.
    if size > MAX_OBJECT && value["kind"] != "CustomResourceDefinition" {
        let message = format!("is {size} bytes; an object may be at most {MAX_OBJECT} bytes");
        return Manifest::Ours(Box::new(refuse(&value, code::LIMIT, message)), Facts::default(), None);
    }
    translate_manifest(value)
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
    let failed = |line: usize, message: String| ParseError {
        line: line.saturating_sub(1),
        code: code::SYNTAX,
        message: in_plain_words(&without_position(&message)),
    };
    let json = || serde_json::from_str::<Value>(text).map_err(|error| failed(error.line(), error.to_string()));
    if format == Format::Json {
        return json();
    }
    yaml::parse(text).map_err(|error| {
        // For text that is meant as JSON, the JSON parser has the clearer message.
        let is_json = text.trim_start().strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with('"'));
        is_json.then(json).and_then(Result::err).unwrap_or_else(|| {
            failed(error.location().map_or(0, |at| usize::try_from(at.line()).unwrap_or(0)), error.to_string())
        })
    })
}

/// Replaces the messages that name a parser's types and options. An error within an alias is available only as text.
fn in_plain_words(message: &str) -> String {
    const TOO_DEEP: &str = "the document is nested too deeply";
    const TOO_MANY_ALIASES: &str =
        "the document has too many anchors or aliases, or they repeat too much; write the values out";
    const PLAIN: [(&str, &str); 8] = [
        ("budget breached: Depth", TOO_DEEP),
        ("recursion limit exceeded", TOO_DEEP),
        ("budget breached: Alias", TOO_MANY_ALIASES),
        ("budget breached: Anchors", TOO_MANY_ALIASES),
        ("alias replay", TOO_MANY_ALIASES),
        ("alias expansion", TOO_MANY_ALIASES),
        ("budget breached: Documents", "another document starts here; put `---` on a line of its own before it"),
        ("budget breached", "the document is too large, counting what its aliases repeat; split it"),
    ];
    match PLAIN.iter().find(|(internal, _)| message.contains(*internal)) {
        Some((_, plain)) => (*plain).to_owned(),
        None => message.replace(", set DuplicateKeyPolicy in Options if acceptable", "; remove one of the two"),
    }
}

/// Strips the position from a parser message, because it is relative to the document and not the file.
fn without_position(message: &str) -> String {
    let first = message.lines().next().unwrap_or_default();
    first.rfind(" at line ").map_or(first, |end| &first[..end]).trim_start_matches("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn errors_say_the_line() {
        let broken = value("\na: 1\nb: [1, 2\n", Format::Yaml).err().unwrap();
        assert!(broken.line >= 2, "{}", broken.line);
        assert!(!broken.message.contains("at line"), "{}", broken.message);
        let broken = value("{\n\"a\": }", Format::Json).err().unwrap();
        assert_eq!(broken.line, 1);
    }

    #[test]
    fn duplicate_keys_are_refused() {
        let message = value("a: 1\na: 2\n", Format::Yaml).err().unwrap().message;
        assert_eq!(message, "duplicate mapping key: a; remove one of the two");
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
        let message = value(&text, Format::Yaml).err().unwrap().message;
        assert!(message.starts_with("the document "), "{message}");
    }
}

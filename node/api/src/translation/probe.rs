//! Decodes a value, and records the path of an error and the fields that its type does not have.
//!
//! Every Kubernetes type is compiled once for each deserializer and each way in which that visits it. To keep the
//! program small, translation has only this deserializer, and each of its methods makes only the visit that can succeed.

use std::cell::{OnceCell, RefCell};
use std::fmt;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Expected, Unexpected, Visitor};
use serde_json::{Error, Map, Value};

/// Separates the two halves of serde's message for a value of the wrong type.
const EXPECTED: &str = ", expected ";

/// A value of the wrong type.
pub(super) struct Failure {
    path: String,
    error: Error,
}

impl Failure {
    /// The path of the value; empty at the top.
    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// What is wrong. It may quote the value.
    pub(super) fn message(&self) -> String {
        let message = self.error.to_string();
        match message.rsplit_once(EXPECTED).zip(self.expected()) {
            Some(((found, _), expected)) => format!("{found}{EXPECTED}{expected}"),
            None => message,
        }
    }

    /// What the value must be, in the terms of YAML instead of Rust's. serde gives it only as text.
    pub(super) fn expected(&self) -> Option<&'static str> {
        let message = self.error.to_string();
        match message.rsplit_once(EXPECTED)?.1 {
            "a string" => Some("a string: put it in quotes"),
            "a sequence" => Some("a list"),
            "a boolean" => Some("true or false"),
            "i64" => Some("a whole number without quotes"),
            "i32" => Some("a whole number of at most 32 bits, without quotes"),
            "u8" => Some("a whole number from 0 to 255, without quotes"),
            "u16" => Some("a whole number from 0 to 65535, without quotes"),
            "u32" => Some("a whole number from 0 to 4294967295, without quotes"),
            "u64" | "usize" => Some("a whole number that is not negative, without quotes"),
            "f32" | "f64" => Some("a number without quotes"),
            other => (other == "a map" || other.starts_with("struct ")).then_some("a mapping"),
        }
    }
}

/// A field that a type does not have.
pub(super) struct UnknownField<'a> {
    /// The path of the mapping that contains it; empty at the top.
    pub(super) parent: String,
    pub(super) name: &'a str,
    /// The mapping that contains it.
    pub(super) siblings: &'a Map<String, Value>,
    /// The fields that the mapping may have.
    pub(super) known: &'static [&'static str],
}

/// Decodes `value`, whose path is `at`. After an error, the list has the unknown fields up to that point.
pub(super) fn decode<'a, T: DeserializeOwned>(
    value: &'a Value,
    at: &str,
) -> (Result<T, Failure>, Vec<UnknownField<'a>>) {
    let record = Record { is_manifest: true, ..Record::default() };
    let decoded = record.decode(value, at);
    (decoded, record.unknown.into_inner())
}

/// Decodes an object from an API server, whose version may have more fields.
pub(super) fn decode_known<T: DeserializeOwned>(value: &Value) -> Result<T, Failure> {
    Record::default().decode(value, "")
}

/// What decoding finds beside the value.
#[derive(Default)]
struct Record<'de> {
    /// The value is as a user wrote it, so it may have misspelled fields and YAML's booleans.
    is_manifest: bool,
    unknown: RefCell<Vec<UnknownField<'de>>>,
    error_path: OnceCell<String>,
}

impl<'de> Record<'de> {
    fn decode<T: DeserializeOwned>(&self, value: &'de Value, at: &str) -> Result<T, Failure> {
        T::deserialize(Probe { value, path: Path::Root(at), record: self })
            .map_err(|error| Failure { path: self.error_path.get().map_or(at, String::as_str).to_owned(), error })
    }
}

#[derive(Clone, Copy)]
enum Path<'a> {
    Root(&'a str),
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root(name) | Path::Field(Path::Root(""), name) => f.write_str(name),
            Path::Field(parent, name) => write!(f, "{parent}.{name}"),
            Path::Item(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

#[derive(Clone, Copy)]
struct Probe<'de, 'a> {
    value: &'de Value,
    path: Path<'a>,
    record: &'a Record<'de>,
}

impl<'de> Probe<'de, '_> {
    fn decode<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        match seed.deserialize(self) {
            Err(error) => Err(self.record_error(error)),
            decoded => decoded,
        }
    }

    /// An error passes through all enclosing values. The innermost one comes first, and its path is kept.
    fn record_error(&self, error: Error) -> Error {
        self.record.error_path.get_or_init(|| self.path.to_string());
        error
    }

    fn record_unknown_fields(&self, known: &'static [&'static str]) {
        let Some(siblings) = self.value.as_object().filter(|_| self.record.is_manifest) else { return };
        for name in siblings.keys().filter(|name| !known.contains(&name.as_str())) {
            self.record.unknown.borrow_mut().push(UnknownField {
                parent: self.path.to_string(),
                name,
                siblings,
                known,
            });
        }
    }

    fn wrong_type(&self, expected: &dyn Expected) -> Error {
        let found = match self.value {
            Value::Null => Unexpected::Unit,
            Value::Bool(value) => Unexpected::Bool(*value),
            Value::Number(number) => match number.as_i64() {
                Some(integer) => Unexpected::Signed(integer),
                None => number.as_f64().map_or(Unexpected::Other("number"), Unexpected::Float),
            },
            Value::String(text) => Unexpected::Str(text),
            Value::Array(_) => Unexpected::Seq,
            Value::Object(_) => Unexpected::Map,
        };
        de::Error::invalid_type(found, expected)
    }
}

struct Fields<'de, 'a> {
    parent: &'a Probe<'de, 'a>,
    remaining: serde_json::map::Iter<'de>,
    /// The value of the key that was read last.
    current: Probe<'de, 'a>,
}

impl<'de> de::MapAccess<'de> for Fields<'de, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some((name, value)) = self.remaining.next() else { return Ok(None) };
        self.current = Probe { value, path: Path::Field(&self.parent.path, name), record: self.parent.record };
        match seed.deserialize(BorrowedStrDeserializer::new(name)) {
            Ok(key) => Ok(Some(key)),
            Err(error) => Err(self.current.record_error(error)),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.current.decode(seed)
    }
}

struct Items<'de, 'a> {
    parent: &'a Probe<'de, 'a>,
    remaining: std::iter::Enumerate<std::slice::Iter<'de, Value>>,
}

impl<'de> de::SeqAccess<'de> for Items<'de, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some((index, value)) = self.remaining.next() else { return Ok(None) };
        Probe { value, path: Path::Item(&self.parent.path, index), record: self.parent.record }.decode(seed).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.remaining.len())
    }
}

impl<'de> Deserializer<'de> for Probe<'de, '_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(number) => number.deserialize_any(visitor),
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(_) => self.deserialize_seq(visitor),
            Value::Object(_) => self.deserialize_map(visitor),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Array(items) = self.value else { return Err(self.wrong_type(&visitor)) };
        visitor.visit_seq(Items { parent: &self, remaining: items.iter().enumerate() })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Object(fields) = self.value else { return Err(self.wrong_type(&visitor)) };
        visitor.visit_map(Fields { parent: &self, remaining: fields.iter(), current: self })
    }

    /// Takes only a mapping. serde would fill a struct from a list by position, and from an empty list with defaults.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.record_unknown_fields(known);
        self.deserialize_map(visitor)
    }

    /// kubectl reads YAML 1.1, which has more spellings of a boolean.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value.as_str().filter(|_| self.record.is_manifest).map(str::to_ascii_lowercase).as_deref() {
            Some("y" | "yes" | "on") => visitor.visit_bool(true),
            Some("n" | "no" | "off") => visitor.visit_bool(false),
            _ => self.value.deserialize_bool(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.value.deserialize_enum(name, variants, visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct tuple
        tuple_struct identifier
    }
}

//! Decodes a value and records the fields that its type does not have, each with the fields that it does have.

use std::cell::RefCell;
use std::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Error, Map, Value};

/// A value of the wrong type, and its path.
pub(super) type Failure = serde_path_to_error::Error<Error>;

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
    let unknown = RefCell::default();
    let decoded = serde_path_to_error::deserialize(Probe { value, path: Path::Root(at), unknown: &unknown });
    (decoded, unknown.into_inner())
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

struct Probe<'de, 'a> {
    value: &'de Value,
    path: Path<'a>,
    unknown: &'a RefCell<Vec<UnknownField<'de>>>,
}

impl<'de> IntoDeserializer<'de, Error> for Probe<'de, '_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Probe<'de, '_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Probe { value, path, unknown } = self;
        match value {
            Value::Object(fields) => {
                let fields = fields.iter().map(|(name, value)| (name.as_str(), value));
                let fields =
                    fields.map(|(name, value)| (name, Probe { value, path: Path::Field(&path, name), unknown }));
                visitor.visit_map(MapDeserializer::new(fields))
            }
            Value::Array(items) => {
                let items = items.iter().enumerate();
                let items = items.map(|(i, value)| Probe { value, path: Path::Item(&path, i), unknown });
                visitor.visit_seq(SeqDeserializer::new(items))
            }
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // serde would fill a struct from a list by position, and from an empty list with its defaults.
        let Value::Object(siblings) = self.value else { return self.value.deserialize_map(visitor) };
        for name in siblings.keys().filter(|name| !known.contains(&name.as_str())) {
            self.unknown.borrow_mut().push(UnknownField { parent: self.path.to_string(), name, siblings, known });
        }
        self.deserialize_any(visitor)
    }

    /// kubectl reads YAML 1.1, which has more spellings of a boolean.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value.as_str().map(str::to_ascii_lowercase).as_deref() {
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
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map identifier
    }
}

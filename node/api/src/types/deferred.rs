//! A field that is decoded apart from its object.

use std::marker::PhantomData;

use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// A field of the type `T` that is not decoded yet. A mistake in it leaves the rest of its object readable, and null
/// differs from a missing field.
#[derive(Default)]
pub(crate) struct Deferred<T>(Option<Value>, PhantomData<T>);

impl<T> Deferred<T> {
    /// The value as it is written; `None` if the field is missing.
    pub(crate) fn value(&self) -> Option<&Value> {
        self.0.as_ref()
    }
}

impl<'de, T> Deserialize<'de> for Deferred<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Deferred(Some(Value::deserialize(deserializer)?), PhantomData))
    }
}

#[cfg(test)]
impl<T: schemars::JsonSchema> schemars::JsonSchema for Deferred<T> {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        format!("Deferred{}", T::schema_name()).into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        T::json_schema(generator)
    }
}

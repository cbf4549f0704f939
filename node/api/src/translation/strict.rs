//! Decodes a [`Deferred`] field, of which no part may be ignored.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::check::Checker;
use super::{code, probe};
use crate::types::Deferred;

/// Returns `None` if the field is absent or invalid. An empty value, a wrong type or an unknown field is refused.
pub(super) fn decode<T: DeserializeOwned>(at: &str, field: &Deferred<T>, check: &mut Checker) -> Option<T> {
    let value = field.value()?;
    if value.is_null() || value.as_object().is_some_and(|fields| fields.values().any(Value::is_null)) {
        check.refuse(code::REQUIRED, at, "is empty, or has an empty field: give it a value, or remove it");
        return None;
    }
    let (decoded, unknown) = probe::decode(value, at);
    for field in unknown {
        let message = format!("is not a field here (the fields are {})", field.known.join(", "));
        check.refuse(code::UNKNOWN_FIELD, &format!("{}.{}", field.parent, field.name.escape_debug()), message);
    }
    decoded.inspect_err(|failure| check.refuse(code::TYPE, failure.path(), failure.message())).ok()
}

/// Returns `None` if the field is absent, null or invalid. Any mistake within it is refused with `message`.
pub(super) fn decode_nullable<T: DeserializeOwned>(
    at: &str,
    field: &Deferred<T>,
    message: &str,
    check: &mut Checker,
) -> Option<T> {
    Option::deserialize(field.value()?).inspect_err(|_| check.refuse(code::TYPE, at, message)).ok()?
}

//! Decodes a field of which no part may be ignored, because it is a restriction.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::check::Checker;
use super::{code, probe};

/// Returns `None` if the field is absent or invalid. An empty value, a wrong type or an unknown field is refused.
pub(super) fn decode<T: DeserializeOwned>(at: &str, value: Option<Value>, check: &mut Checker) -> Option<T> {
    let value = value?;
    if value.is_null() || value.as_object().is_some_and(|fields| fields.values().any(Value::is_null)) {
        check.refuse(code::REQUIRED, at, "is empty, or has an empty field: give it a value, or remove it");
        return None;
    }
    let (decoded, unknown) = probe::decode(&value, at);
    for field in unknown {
        let message = format!("is not a field here (the fields are {})", field.known.join(", "));
        check.refuse(code::UNKNOWN_FIELD, &format!("{}.{}", field.parent, field.name.escape_debug()), message);
    }
    decoded.inspect_err(|failure| check.refuse(code::TYPE, failure.path(), failure.message())).ok()
}

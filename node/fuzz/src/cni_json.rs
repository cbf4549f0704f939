//! The checks of the `stored_state` target for the CNI plugin's JSON reader.

// Included by path, because the plugin's sources are also built without Cargo and its features.
#[path = "../../ambient/src/cni/plugin/json.rs"]
mod json;

use serde_json::Value;

use self::json::{Json, quote};

/// Compares the reader with `serde_json`. Malformed text only must not make it panic.
pub(crate) fn check(text: &str) {
    assert_eq!(serde_json::from_str::<String>(&quote(text)).ok().as_deref(), Some(text));
    let object = Json::object(text);
    for item in object.into_iter().flat_map(Json::items) {
        assert!(item.string().is_none_or(|string| string.len() < item.text().len()));
    }
    // `serde_json` gives keys with this prefix a meaning of its own.
    if !text.contains("$serde_json")
        && let Ok(expected @ Value::Object(_)) = serde_json::from_str::<Value>(text)
    {
        assert_same(object.expect("the object is valid"), &expected);
    }
}

fn assert_same(found: Json<'_>, expected: &Value) {
    assert_eq!(found.is_object(), expected.is_object());
    assert_eq!(found.string().as_deref(), expected.as_str());
    match expected {
        Value::Object(members) => members.iter().for_each(|(key, value)| assert_same(found.get(key), value)),
        Value::Array(items) => {
            assert_eq!(found.items().count(), items.len());
            found.items().zip(items).for_each(|(item, value)| assert_same(item, value));
        }
        _ => assert_eq!(serde_json::from_str::<Value>(found.text()).ok().as_ref(), Some(expected)),
    }
}

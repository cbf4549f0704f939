//! Translates ConfigMaps that are not CA bundles.

use meshgate_core::intent::ConfigMap;
use serde_json::Value;

/// Reads `data`. Most ConfigMaps in a folder belong to applications, so nothing in them is a finding here.
pub(super) fn config_map(map: &Value) -> ConfigMap {
    let entries = map.get("data").and_then(Value::as_object).into_iter().flatten();
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    };
    ConfigMap { data: entries.map(|(key, value)| (key.clone(), text(value))).collect() }
}

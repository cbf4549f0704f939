//! Translates ConfigMaps that are not CA bundles.
//!
//! Most ConfigMaps in a folder belong to applications, so nothing in them is a finding here. A map that has keys of
//! ingress-nginx keeps its findings in its settings, and the compiler reports them if a class names the map.

mod access;
mod clients;
mod defaults;
mod keys;
mod reader;
mod responses;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use meshgate_core::object::{ConfigMap, ControllerSettings};
use serde_json::Value;

use self::reader::Reader;
use super::check::Checker;

/// The most bytes of `data` that are kept. A larger map, such as a dashboard, is treated as missing.
const MAX_DATA: usize = 256 * 1024;

/// The settings of a controller whose ConfigMap is empty.
static DEFAULTS: LazyLock<Arc<ControllerSettings>> =
    LazyLock::new(|| Arc::new(settings(&BTreeMap::new(), Checker::new(""))));

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.get("data").and_then(Value::as_object).into_iter().flatten()
}

/// Whether a ConfigMap is small enough to keep, or too important to drop.
pub(super) fn is_of_interest(map: &Value) -> bool {
    let size: usize = entries(map).map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    size <= MAX_DATA || entries(map).any(|(key, _)| keys::RESTRICTIONS.contains(&key.as_str()))
}

/// Reads `data`. `check` provides the object's name, and gets no findings.
pub(super) fn config_map(map: &Value, check: &Checker) -> ConfigMap {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    };
    let data: BTreeMap<_, _> = entries(map).map(|(key, value)| (key.clone(), text(value))).collect();
    let mut map = ConfigMap::default();
    map.settings = if data.keys().any(|key| keys::is_known(key)) {
        let mut settings = settings(&data, check.trial());
        settings.is_recognized = true;
        Arc::new(settings)
    } else {
        Arc::clone(&DEFAULTS)
    };
    map.data = data;
    map
}

fn settings(data: &BTreeMap<String, String>, check: Checker) -> ControllerSettings {
    let is_on = |key: &&str| data.get(*key).is_some_and(|value| !keys::is_off(value));
    let mut settings = ControllerSettings::default();
    settings.restrictions = keys::RESTRICTIONS.into_iter().filter(is_on).collect();
    let mut reader = Reader::new(data, check);
    clients::read(&mut reader, &mut settings);
    access::read(&mut reader, &mut settings);
    responses::read(&mut reader, &mut settings);
    defaults::global_auth(data, &mut reader, &mut settings);
    defaults::read(&mut reader, &mut settings);
    // The compiler reads these two from the map's data, because the released `ControllerSettings` cannot carry them.
    reader.raw("no-tls-redirect-locations");
    reader.parsed("proxy-request-buffering", "on or off", |text| ["on", "off"].contains(&text).then_some(()));
    (settings.unenforced, settings.findings) = reader.finish();
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_that_is_applied_is_reported_as_unknown() {
        for key in [keys::APPLIED, keys::DEFAULTS, keys::GLOBAL_AUTH].into_iter().flat_map(str::split_whitespace) {
            let data = BTreeMap::from([(key.to_owned(), "off".to_owned())]);
            let findings = settings(&data, Checker::new("")).findings;
            assert!(!findings.iter().any(|it| it.message.contains("no such key")), "{key}");
        }
    }
}

//! Adds the plugin to the text of a CNI configuration list, and removes it. No other byte changes, so a removal restores
//! the original without a backup.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use serde_json::{Deserializer, Value};

use super::plugin::{NAME, VERSIONS};
use super::program::DROP_IN_NAME;

/// `text` with `entry` among its plugins. An entry that is there already keeps its place, so that two installers of
/// chained plugins do not compete for the last one.
pub(super) fn with_plugin(text: &str, entry: &Value) -> Result<String> {
    if plugins(text)?.iter().any(|plugin| plugin.value == *entry) {
        return Ok(text.to_owned());
    }
    let mut text = without_plugin(text)?;
    let end = plugins(&text)?.last().context("`plugins` is empty")?.span.end;
    text.insert_str(end, &format!(", {entry}"));
    Ok(text)
}

/// `text` without any entry of the plugin.
pub(super) fn without_plugin(text: &str) -> Result<String> {
    let mut text = text.to_owned();
    loop {
        let plugins = plugins(&text)?;
        let is_own = |plugin: &Located| plugin.value["type"] == NAME || plugin.value["type"] == DROP_IN_NAME;
        let Some(index) = plugins.iter().position(is_own) else { return Ok(text) };
        let own = &plugins[index].span;
        let with_comma = match (plugins[..index].last(), plugins.get(index + 1)) {
            (Some(previous), _) => previous.span.end..own.end,
            (None, Some(next)) => own.start..next.span.start,
            (None, None) => own.clone(),
        };
        text.replace_range(with_comma, "");
    }
}

/// Fails if the runtime could choose a version of CNI that the plugin does not support.
pub(super) fn check_versions(list: &Value) -> Result<()> {
    let several = list["cniVersions"].as_array().into_iter().flatten();
    let versions: Vec<_> = several.chain([&list["cniVersion"]]).filter_map(Value::as_str).collect();
    ensure!(!versions.is_empty(), "it has no `cniVersion`");
    for version in versions {
        ensure!(VERSIONS.contains(&version), "its CNI version is {version:?}, not one of {}", VERSIONS.join(", "));
    }
    Ok(())
}

/// A JSON value and its place in the text.
struct Located {
    value: Value,
    span: Range<usize>,
}

/// The plugins of a list, or of the first list that Multus has copied into its own configuration.
fn plugins(text: &str) -> Result<Vec<Located>> {
    ensure!(serde_json::from_str::<Value>(text)?.is_object(), "it is not a JSON object");
    let mut list = text.len() - text.trim_start().len();
    if let Some(first) = array(text, list, "delegates")?.as_ref().and_then(|all| all.first()) {
        ensure!(first.value.is_object(), "its first delegate is not an object");
        list = first.span.start;
    }
    array(text, list, "plugins")?.context("it has no list `plugins`")
}

/// The elements of an array in the object that opens at `open`.
fn array(text: &str, open: usize, key: &str) -> Result<Option<Vec<Located>>> {
    // Of two members with the same key, the runtime takes the last.
    match children(text, open)?.as_chunks().0.iter().rfind(|[name, _]| name.value == key) {
        Some([_, list]) if list.value.is_array() => children(text, list.span.start).map(Some),
        _ => Ok(None),
    }
}

/// The elements of the array, or the keys and values of the object, that opens at `open`. `text` is valid JSON.
fn children(text: &str, open: usize) -> Result<Vec<Located>> {
    let (mut children, mut position) = (Vec::new(), open + 1);
    loop {
        let rest = text[position..].trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        if rest.starts_with([']', '}']) {
            return Ok(children);
        }
        let mut values = Deserializer::from_str(rest).into_iter::<Value>();
        let value = values.next().context("it ends early")??;
        let start = text.len() - rest.len();
        position = start + values.byte_offset();
        children.push(Located { value, span: start..position });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn types(text: &str) -> Vec<Value> {
        let list: Value = serde_json::from_str(text).unwrap();
        list["plugins"].as_array().unwrap().iter().map(|plugin| plugin["type"].clone()).collect()
    }

    #[test]
    fn a_removal_undoes_an_addition_exactly() {
        let entry = json!({"type": NAME, "socket": "/run/\"a\"]"});
        for text in [
            r#"{"plugins":[{"type":"ptp"}]}"#,
            "\r\n{\t\"n\" : 1.50, \"b\":true,\"plugins\" :\n[\n {\"type\": \"ptp\", \"mtu\": 1e3}\n ]\n,\"z\":null}\n\n",
            r#"{"name":"plugins","x":{"plugins":[]},"plu\u0067ins":[{"type":"ptp","s":"é]},\"","plugins":[1]}],"y":[]}"#,
        ] {
            let added = with_plugin(text, &entry).unwrap();
            assert_eq!(types(&added), ["ptp", NAME]);
            assert_eq!(with_plugin(&added, &entry).unwrap(), added);
            assert_eq!(without_plugin(&added).unwrap(), text);
        }
    }

    #[test]
    fn an_entry_keeps_its_place_unless_it_is_outdated() {
        let text = r#"{"plugins": [{"type": "ptp"}, { "type": "meshgate-cni" }, {"type": "other"}]}"#;
        assert_eq!(with_plugin(text, &json!({"type": NAME})).unwrap(), text);
        assert_eq!(types(&with_plugin(text, &json!({"type": NAME, "new": 1})).unwrap()), ["ptp", "other", NAME]);
    }

    #[test]
    fn every_entry_is_removed() {
        let text = r#"{"plugins": [{"type": "meshgate-cni"}, {"type": "ptp"}, {"type": "meshgate-cni"}]}"#;
        assert_eq!(without_plugin(text).unwrap(), r#"{"plugins": [{"type": "ptp"}]}"#);
    }

    #[test]
    fn anything_but_a_chain_is_refused() {
        for text in ["", "[]", "{}", r#"{"plugins": []}"#, r#"{"plugins": {}}"#, r#"{"plugins": [{"type": "ptp"}"#] {
            assert!(with_plugin(text, &json!({"type": NAME})).is_err(), "{text}");
        }
    }

    #[test]
    fn every_listed_version_must_be_supported() {
        let check_versions = |text: &str| check_versions(&serde_json::from_str(text).unwrap());
        assert!(check_versions(r#"{"cniVersion": "0.3.1"}"#).is_ok());
        assert!(check_versions(r#"{"cniVersions": ["1.0.0", "1.1.0"]}"#).is_ok());
        for text in ["{}", r#"{"cniVersion": "0.2.0"}"#, r#"{"cniVersion": "1.1.0", "cniVersions": ["2.0.0"]}"#] {
            assert!(check_versions(text).is_err(), "{text}");
        }
    }
}

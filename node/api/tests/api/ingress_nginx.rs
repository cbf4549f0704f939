//! Checks that each annotation behaves as the table in the documentation says.

mod config_map;

use std::path::Path;

use meshgate_api::translate::translate;
use meshgate_core::intent::Spec;
use serde_json::{Map, Value, json};

/// The annotations of a row's first cell, `name: value` each.
fn examples(cell: &str) -> Map<String, Value> {
    let examples = cell.split('`').skip(1).step_by(2);
    let pairs = examples.map(|example| example.split_once(": ").unwrap_or_else(|| panic!("{example:?} has no value")));
    pairs.map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value))).collect()
}

#[test]
fn every_row_of_the_table_is_true() {
    let file = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../../docs/reference/ingress-nginx.md");
    let text = std::fs::read_to_string(file).unwrap();
    let rows: Vec<Vec<&str>> =
        text.lines().filter(|line| line.starts_with("| `")).map(|line| line.split(" | ").collect()).collect();
    assert!(rows.len() > 30, "{} rows", rows.len());
    for row in rows {
        let object = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "x", "namespace": "shop", "annotations": examples(row[0])},
            "spec": {"rules": [{"host": "a.example", "http": {"paths": [
                {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "s", "port": {"number": 80}}}},
            ]}}]},
        });
        let translated = translate(object, "");
        let Some(Spec::Ingress(made)) = translated.object.map(|object| object.spec) else { panic!("{row:?}") };
        let (found, broken) = (!translated.findings.is_empty(), made.options.broken);
        let expected = match row[1] {
            "same" | "differs" | "not needed" => (false, false),
            "ignored" => (true, false),
            "500" => (true, true),
            other => panic!("{other:?} is no verdict"),
        };
        assert_eq!((found, broken), expected, "{row:?}: {:?}", translated.findings);
    }
}

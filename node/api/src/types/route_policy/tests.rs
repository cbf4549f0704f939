//! Generates the schema of `spec` in the RoutePolicy CRD. `UPDATE=1` rewrites the manifest.

use std::fs;
use std::path::Path;

use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::Value;

use super::RoutePolicySpec;

const MANIFEST: &str = "../../manifests/base/crd-route-policy.yaml";

/// The lines around the generated part, and its indentation.
const BEFORE: &str = "\n          spec:\n";
const AFTER: &str = "\n          status:\n";
const INDENT: &str = "            ";

/// Removes what a CRD must not have. A default would override the setting of a less specific policy.
fn for_kubernetes(schema: &mut Schema) {
    for keyword in ["$schema", "title", "default", "format"] {
        schema.remove(keyword);
    }
    if let Some(Value::Array(types)) = schema.get("type") {
        let not_null = types.iter().find(|name| *name != "null").unwrap().clone();
        schema.insert("type".to_owned(), not_null);
    }
    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = Vec::from_iter(description.split_whitespace()).join(" ");
    }
}

#[test]
fn the_crd_matches_the_types() {
    let mut settings = SchemaSettings::default().with_transform(RecursiveTransform(for_kubernetes));
    settings.inline_subschemas = true;
    let mut generated = settings.into_generator().into_root_schema_for::<RoutePolicySpec>().to_value();
    generated.sort_all_objects();
    let path = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join(MANIFEST);
    let mut manifest = fs::read_to_string(&path).unwrap();
    if std::env::var_os("UPDATE").is_some() {
        let yaml = serde_saphyr::to_string(&generated).unwrap();
        let lines: Vec<String> = yaml.lines().map(|line| format!("{INDENT}{line}")).collect();
        let part = manifest.find(BEFORE).unwrap() + BEFORE.len()..manifest.find(AFTER).unwrap();
        manifest.replace_range(part, &lines.join("\n"));
        fs::write(&path, &manifest).unwrap();
    }
    let crd: Value = serde_saphyr::from_str(&manifest).unwrap();
    let stored = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    assert!(*stored == generated, "{MANIFEST} is out of date: run this test with UPDATE=1, and review the diff");
}

//! Generates the schema of `spec` in each of meshgate's CRDs. `UPDATE=1` rewrites the manifests.

use std::fs;
use std::path::Path;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema};
use serde_json::Value;

use super::EXPLICIT;
use crate::types::{authorization, egress_policy, parameters, route_policy};

const FOLDER: &str = "../../manifests/base";

/// The lines around the generated part, and its indentation. Without a status, the part ends with the file.
const BEFORE: &str = "\n          spec:\n";
const AFTER: &str = "\n          status:\n";
const INDENT: &str = "            ";

/// Removes what a CRD must not have. A default would override the setting of a less specific policy.
fn for_kubernetes(schema: &mut Schema) {
    for keyword in ["$schema", "title", "default", "format"] {
        schema.remove(keyword);
    }
    if let Some(Value::Object(keywords)) = schema.remove(EXPLICIT) {
        schema.ensure_object().extend(keywords);
    }
    if schema.get("additionalProperties") == Some(&Value::Bool(false)) {
        schema.remove("additionalProperties");
    }
    if let Some(Value::Array(values)) = schema.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    if let Some(Value::Array(types)) = schema.get("type") {
        let not_null = types.iter().find(|name| *name != "null").unwrap().clone();
        schema.insert("type".to_owned(), not_null);
    }
    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = Vec::from_iter(description.split_whitespace()).join(" ");
    }
}

fn assert_crd_matches<Spec: JsonSchema>(file: &str) {
    let mut settings = SchemaSettings::default().with_transform(RecursiveTransform(for_kubernetes));
    settings.inline_subschemas = true;
    let mut generated = settings.into_generator().into_root_schema_for::<Spec>().to_value();
    generated.sort_all_objects();
    let path = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join(FOLDER).join(file);
    let mut manifest = fs::read_to_string(&path).unwrap();
    if std::env::var_os("UPDATE").is_some() {
        let yaml = serde_saphyr::to_string(&generated).unwrap();
        let lines: Vec<String> = yaml.lines().map(|line| format!("{INDENT}{line}")).collect();
        let part =
            manifest.find(BEFORE).unwrap() + BEFORE.len()..manifest.find(AFTER).unwrap_or(manifest.trim_end().len());
        manifest.replace_range(part, &lines.join("\n"));
        fs::write(&path, &manifest).unwrap();
    }
    let crd: Value = serde_saphyr::from_str(&manifest).unwrap();
    let stored = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    assert!(*stored == generated, "{file} is out of date: run this test with UPDATE=1, and review the diff");
}

#[test]
fn the_route_policy_crd_matches_the_types() {
    assert_crd_matches::<route_policy::RoutePolicySpec>("crd-route-policy.yaml");
}

#[test]
fn the_gateway_parameters_crd_matches_the_types() {
    assert_crd_matches::<parameters::GatewayParametersSpec>("crds.yaml");
}

#[test]
fn the_authorization_policy_crd_matches_the_types() {
    assert_crd_matches::<authorization::AuthorizationPolicySpec>("crd-authorization.yaml");
}

#[test]
fn the_egress_policy_crd_matches_the_types() {
    assert_crd_matches::<egress_policy::EgressPolicySpec>("crd-egress-policy.yaml");
}

//! `crds.md` and `route-policy.md`, generated from the schemas in `manifests/base`.

use meshgate_core::intent::ObjectKind;
use serde_json::Value;

use crate::page::{Page, assert_same, code_list, root, table};

/// Each CRD, with the page that describes it.
const MANIFESTS: [(&str, &str); 3] = [
    ("manifests/base/crds.yaml", "crds.md"),
    ("manifests/base/crd-authorization.yaml", "crds.md"),
    ("manifests/base/crd-route-policy.yaml", "route-policy.md"),
];

/// Schema keywords that constrain a value, with the text before and after their number.
const BOUNDS: [(&str, &str, &str); 5] = [
    ("minimum", "At least", ""),
    ("maximum", "At most", ""),
    ("minItems", "At least", " item"),
    ("maxItems", "At most", " item"),
    ("maxLength", "At most", " character"),
];

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().trim().replace('\n', " ")
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn type_name(schema: &Value) -> String {
    match text(&schema["type"]).as_str() {
        "array" if schema["items"]["x-kubernetes-int-or-string"] == true => "list of integers or strings".to_owned(),
        "" if schema["x-kubernetes-int-or-string"] == true => "integer or string".to_owned(),
        "array" => format!("list of {}s", type_name(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}s", type_name(&schema["additionalProperties"]))
        }
        other => other.to_owned(),
    }
}

/// The constraints on a value and, if it is a list, on its items.
fn constraints(schema: &Value) -> Vec<String> {
    let mut sentences = Vec::new();
    if schema["enum"].is_array() {
        sentences.push(format!("Values: {}.", code_list(list(&schema["enum"]).map(text))));
    }
    if let Some(default) = schema.get("default") {
        sentences.push(format!("Default: `{}`.", default.to_string().trim_matches('"')));
    }
    for (keyword, before, unit) in BOUNDS {
        if let Some(bound) = schema[keyword].as_u64() {
            let plural = if bound == 1 || unit.is_empty() { "" } else { "s" };
            sentences.push(format!("{before} {bound}{unit}{plural}."));
        }
    }
    if let Some(pattern) = schema["pattern"].as_str() {
        sentences.push(format!("Must match `{pattern}`."));
    }
    for rule in list(&schema["x-kubernetes-validations"]) {
        sentences.push(format!("Rule: {}.", text(&rule["message"]).trim_end_matches('.')));
    }
    let of_items = schema.get("items").map(constraints).unwrap_or_default();
    if !of_items.is_empty() {
        sentences.push(format!("**Each item:** {}", of_items.join(" ")));
    }
    sentences
}

/// Adds a row for the field at `path`, and for every field inside it.
fn add_rows(path: &str, schema: &Value, required: bool, rows: &mut Vec<[String; 4]>) {
    let required = required.then(|| "Required.".to_owned());
    let constraints = Vec::from_iter(required.into_iter().chain(constraints(schema))).join(" ");
    rows.push([format!("`{path}`"), type_name(schema), text(&schema["description"]), constraints]);
    let (path, object) = schema.get("items").map_or((path.to_owned(), schema), |items| (format!("{path}[]"), items));
    let mut fields = Vec::from_iter(object["properties"].as_object().into_iter().flatten());
    // The order of a JSON map depends on which features of serde_json the build enables.
    fields.sort_by_key(|(name, _)| *name);
    for (name, field) in fields {
        add_rows(&format!("{path}.{name}"), field, requires(object, name), rows);
    }
}

fn requires(object: &Value, field: &str) -> bool {
    list(&object["required"]).any(|name| name == field)
}

fn section(crd: &Value) -> String {
    let mut section = String::new();
    for version in list(&crd["versions"]) {
        let schema = &version["schema"]["openAPIV3Schema"];
        let mut rows = Vec::new();
        add_rows("spec", &schema["properties"]["spec"], requires(schema, "spec"), &mut rows);
        section += &format!(
            "API version: `{}/{}`. Scope: {}.\n\n{}\n\n{}\n",
            text(&crd["group"]),
            text(&version["name"]),
            text(&crd["scope"]),
            text(&schema["description"]),
            table(["Field", "Type", "Description", "Constraints"], rows),
        );
    }
    section
}

#[test]
fn the_page_matches_the_schemas() {
    let mut kinds = Vec::new();
    for (manifest, page) in MANIFESTS {
        let mut page = Page::open(page);
        let crd: Value = serde_saphyr::from_str(&std::fs::read_to_string(root().join(manifest)).unwrap()).unwrap();
        let kind = text(&crd["spec"]["names"]["kind"]);
        page.fill(&kind, &section(&crd["spec"]));
        page.assert_current();
        kinds.push(kind);
    }
    let own_kinds = ObjectKind::ALL.iter().filter(|kind| kind.group() == "meshgate.dev");
    assert_same("CRDs", kinds, own_kinds.map(|kind| kind.name().to_owned()));
}

//! `crds.md` and `route-policy.md`, generated from the schemas in `manifests/base`.

use meshgate_core::object::ObjectKind;
use serde_json::Value;

use crate::page::{Page, assert_same, code_list, root, table};

/// Each CRD, with the page that describes it.
const MANIFESTS: [(&str, &str); 4] = [
    ("manifests/base/crds.yaml", "crds.md"),
    ("manifests/base/crd-authorization.yaml", "crds.md"),
    ("manifests/base/crd-egress-policy.yaml", "crds.md"),
    ("manifests/base/crd-route-policy.yaml", "route-policy.md"),
];

/// The start of a pattern, and the name that the page has for its values.
const FORMATS: [(&str, &str); 6] = [
    ("^([0-9]{1,5}(h|m|s|ms))", "duration"),
    ("^[0-9]{1,10}([KMG]i)", "size"),
    ("^[1-9][0-9]{0,9}([KMG]i)", "size"),
    ("^https?://", "URL"),
    ("^/", "path"),
    ("^[A-Z]+$", "uppercase string"),
];

const HEADINGS: [&str; 3] = ["Field", "Type", "Description"];

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().trim().replace('\n', " ")
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn type_name(schema: &Value) -> String {
    let pattern = text(&schema["pattern"]);
    if let Some((_, name)) = FORMATS.iter().find(|(start, _)| pattern.starts_with(start)) {
        return (*name).to_owned();
    }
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

fn range(min: &Value, max: &Value) -> Option<String> {
    match (min.as_u64(), max.as_u64()) {
        (Some(min), Some(max)) => Some(format!("from {min} to {max}")),
        (Some(min), None) if min > 0 => Some(format!("at least {min}")),
        (None, Some(max)) => Some(format!("at most {max}")),
        _ => None,
    }
}

/// The schema of a list's items, or else the schema itself.
fn item(schema: &Value) -> &Value {
    schema.get("items").unwrap_or(schema)
}

/// The constraints on a value, without those on its items. The length of a list is left to the schema.
fn constraints(schema: &Value) -> Vec<String> {
    let mut sentences = Vec::new();
    if schema["enum"].is_array() {
        sentences.push(format!("Values: {}.", code_list(list(&schema["enum"]).map(text))));
    }
    if let Some(default) = schema.get("default") {
        sentences.push(format!("Default: `{}`.", default.to_string().trim_matches('"')));
    }
    sentences.extend(range(&schema["minimum"], &schema["maximum"]).map(|range| format!("Values: {range}.")));
    for rule in list(&schema["x-kubernetes-validations"]) {
        sentences.push(format!("Rule: {}.", text(&rule["message"]).trim_end_matches('.')));
    }
    sentences
}

/// The field names of an object in alphabetical order, but with `notPaths` after `paths`.
fn field_names(object: &Value) -> Vec<&String> {
    let mut names = Vec::from_iter(object["properties"].as_object().into_iter().flat_map(|fields| fields.keys()));
    names.sort_by_key(|name| (name.trim_start_matches("not").to_lowercase(), name.starts_with("not")));
    names
}

/// An object whose fields are on the page already.
struct Printed<'a> {
    path: String,
    object: &'a Value,
}

impl Printed<'_> {
    fn has_fields_of(&self, other: &Value) -> bool {
        ["properties", "required", "x-kubernetes-validations"].iter().all(|key| self.object[key] == other[key])
    }

    fn link(&self) -> String {
        let heading = self.path.split(['.', '[']).next().unwrap();
        format!("[`{}`](#{})", self.path, heading.to_lowercase())
    }
}

/// The row of a field of `parent`, followed by those of the fields inside it. `prefix` is the path up to its name.
fn rows<'a>(prefix: &str, parent: &'a Value, name: &str, printed: &mut Vec<Printed<'a>>) -> Vec<[String; 3]> {
    let path = format!("{prefix}{name}");
    let schema = &parent["properties"][name];
    assert!(schema["description"].is_string(), "{path} has no description");
    let object = item(schema);
    let is_list = schema["type"] == "array";
    let mut sentences = vec![text(&schema["description"])];
    if list(&parent["required"]).any(|required| required == name) {
        sentences.push("Required.".to_owned());
    }
    if is_list {
        sentences.extend(constraints(schema));
    }
    let mut found = Vec::new();
    if let Some(earlier) = printed.iter().find(|earlier| earlier.has_fields_of(object)) {
        sentences.push(format!("Same fields as {}.", earlier.link()));
    } else {
        sentences.extend(constraints(object));
        if object["properties"].is_object() {
            printed.push(Printed { path: path.clone(), object });
        }
        let prefix = format!("{path}{}.", if is_list { "[]" } else { "" });
        for name in field_names(object) {
            found.extend(rows(&prefix, object, name, printed));
        }
    }
    // Kubernetes documents the fields of a label selector.
    if name == "matchExpressions" {
        found.clear();
    }
    found.insert(0, [format!("`{path}`"), type_name(schema), sentences.join(" ").trim().to_owned()]);
    found
}

/// A table of the simple fields of `spec`, and a section for each field that has fields of its own.
fn fields(spec: &Value) -> String {
    let mut printed = Vec::new();
    let mut simple = Vec::new();
    let mut sections = String::new();
    for name in field_names(spec) {
        let mut inner = rows("", spec, name, &mut printed);
        let own = inner.remove(0);
        if inner.is_empty() {
            simple.push(own);
        } else {
            let [_, _, description] = own;
            sections += &format!("\n### {name}\n\n{description}\n\n{}", table(HEADINGS, inner));
        }
    }
    if simple.is_empty() { sections.trim_start().to_owned() } else { table(HEADINGS, simple) + &sections }
}

fn section(crd: &Value) -> String {
    let mut section = String::new();
    for version in list(&crd["versions"]) {
        let schema = &version["schema"]["openAPIV3Schema"];
        let spec = &schema["properties"]["spec"];
        let mut sentences = vec![text(&schema["description"])];
        sentences.extend(constraints(spec));
        section += &format!(
            "API version: `{}/{}`. Scope: {}.\n\n{}\n\n{}\n",
            text(&crd["group"]),
            text(&version["name"]),
            text(&crd["scope"]),
            sentences.join(" "),
            fields(spec),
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

//! Checks the claim of `docs/reference/gateway-api.md` that meshgate reads every field of the Gateway API.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use meshgate_api::translate::{code, kinds};
use serde_json::{Value, json};

/// A kind, and the path of one of its fields.
type Field = (String, String);

fn root() -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../..")
}

/// The listed fields. A row that starts with "As" stands for all fields below the parent that it names.
fn listed() -> BTreeSet<Field> {
    let mut fields = BTreeSet::<Field>::new();
    for row in include_str!("gateway_api_fields.txt").lines().filter(|line| !line.starts_with('#')) {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let names: Vec<String> = match cells[2].strip_prefix("As ").and_then(|other| other.split_once(' ')) {
            Some((kind, parent)) => {
                let of_kind = fields.iter().filter(|(other, _)| other == kind);
                of_kind.filter_map(|(_, path)| Some(path.strip_prefix(parent)?.strip_prefix('.')?.to_owned())).collect()
            }
            None => cells[2].split(", ").map(str::to_owned).collect(),
        };
        assert!(!names.is_empty(), "{row}");
        fields.extend(names.iter().map(|name| (cells[0].to_owned(), format!("{}.{name}", cells[1]))));
    }
    fields
}

fn add_fields(kind: &str, at: &str, schema: &Value, fields: &mut BTreeSet<Field>) {
    let (at, schema) = schema.get("items").map_or((at.to_owned(), schema), |items| (format!("{at}[]"), items));
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        fields.insert((kind.to_owned(), format!("{at}.{name}")));
        add_fields(kind, &format!("{at}.{name}"), field, fields);
    }
}

/// The fields of the preferred version of each CRD in a folder.
fn declared(folder: &Path) -> BTreeSet<Field> {
    let mut fields = BTreeSet::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let text = fs::read_to_string(path).unwrap();
        if text.contains("\nkind: CustomResourceDefinition\n") {
            let crd: Value = serde_saphyr::from_str(&text).unwrap();
            let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
            add_fields(crd["spec"]["names"]["kind"].as_str().unwrap(), "spec", spec, &mut fields);
        }
    }
    assert!(!fields.is_empty(), "no CRDs in {}", folder.display());
    fields
}

/// `MESHGATE_GATEWAY_CRDS` can name the folder `config/crd/experimental` of the release that the page describes. The
/// list must then match it exactly.
#[test]
fn the_list_has_every_field_of_the_crds() {
    let listed = listed();
    let (folder, is_exact) = match std::env::var_os("MESHGATE_GATEWAY_CRDS") {
        Some(folder) => (PathBuf::from(folder), true),
        None => (root().join("manifests/crds"), false),
    };
    let declared = declared(&folder);
    // The page names these fields of older releases in its text.
    let is_older = |path: &str| path.contains(".cookieConfig") || path.ends_with(".sessionName");
    let missing: Vec<_> = declared.difference(&listed).filter(|(_, path)| !is_older(path)).collect();
    assert!(missing.is_empty(), "not in the list: {missing:?}");
    assert!(!is_exact || listed == declared, "not in the CRDs: {:?}", listed.difference(&declared));
}

#[test]
fn the_reader_knows_every_listed_field() {
    let mut listed = Vec::from_iter(listed());
    let misspelt = ("XBackend".to_owned(), "spec.tls.mood".to_owned());
    listed.push(misspelt.clone());
    let mut file = String::new();
    for (i, (kind, path)) in listed.iter().enumerate() {
        let mut object = path.rsplit('.').fold(Value::Null, |inner, step| match step.strip_suffix("[]") {
            Some(list) => json!({list: [inner]}),
            None => json!({step: inner}),
        });
        let known = kinds().find(|known| known.name() == kind).unwrap_or_else(|| panic!("{kind} is not read"));
        object["apiVersion"] = format!("{}/{}", known.group(), known.versions()[0]).into();
        object["kind"] = kind.as_str().into();
        object["metadata"] = json!({"name": format!("n{i}")});
        file += &format!("{object}\n");
    }
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("fields.json"), file).unwrap();
    let (_, findings) = meshgate_api::load_directory(folder.path()).unwrap();
    let unknown = findings.into_iter().filter(|finding| finding.code == code::UNKNOWN_FIELD);
    let unknown: Vec<Field> = unknown.map(|it| (it.object.unwrap().kind.name().to_owned(), it.field)).collect();
    assert_eq!(unknown, [misspelt]);
}

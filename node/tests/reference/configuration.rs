//! `configuration.md`. Keys and defaults come from the deserializer, and descriptions from the doc comments.

use meshgate_config::Config;
use serde_json::{Value, json};

use crate::page::{Page, assert_same, help, help_table, table};
use crate::source;

const ADDRESSES: &str = "/kubernetes/gatewayAddresses";

/// Variables that only the build reads, and those with which tests inject faults into debug builds.
const NOT_SETTINGS: [&str; 3] = ["MESHGATE_COMMIT", "MESHGATE_DEADLY", "MESHGATE_STALL"];

/// A file that has every section, and in them only the required keys.
fn minimal_file(mode: &str) -> Value {
    let mut addresses = json!({"mode": mode});
    if mode == "pool" {
        addresses["ranges"] = json!([]);
    }
    json!({
        "run": "", "state": "", "ports": {}, "listen": {}, "capture": {}, "ambient": {}, "traces": {"endpoint": ""},
        "kubernetes": {"gatewayAddresses": addresses, "publish": {}, "lease": {}},
    })
}

/// Parses `file` after `edit` has changed the section at `pointer`, and returns that section with its defaults.
fn parse(file: &Value, pointer: &str, edit: impl FnOnce(&mut serde_json::Map<String, Value>)) -> Result<Value, String> {
    let mut file = file.clone();
    edit(file.pointer_mut(pointer).unwrap().as_object_mut().unwrap());
    let config: Config = serde_json::from_value(file).map_err(|error| error.to_string())?;
    Ok(serde_json::to_value(config).unwrap().pointer(pointer).unwrap().clone())
}

/// The keys of a section, as the error about an unknown key lists them.
fn accepted_keys(file: &Value, pointer: &str) -> Vec<String> {
    let error = parse(file, pointer, |section| drop(section.insert("?".to_owned(), Value::Null))).unwrap_err();
    error.split('`').skip(3).step_by(2).map(str::to_owned).collect()
}

fn default(file: &Value, pointer: &str, key: &str) -> String {
    let Ok(section) = parse(file, pointer, |section| drop(section.remove(key))) else { return "required".to_owned() };
    match &section[key] {
        Value::Null => "unset".to_owned(),
        Value::String(text) if text.is_empty() => "unset".to_owned(),
        Value::String(text) => format!("`{text}`"),
        Value::Object(keys) if keys.is_empty() => "unset".to_owned(),
        Value::Object(keys) => {
            keys.get("mode").map_or("see below".to_owned(), |mode| format!("`mode: {}`", mode.as_str().unwrap()))
        }
        other => format!("`{}`", other.to_string().replace('"', "").replace(',', ", ")),
    }
}

fn type_name(rust_type: &str) -> String {
    let name = match rust_type.trim_end_matches('>').split_once('<') {
        Some(("Option", inner)) => return type_name(inner),
        Some(("BTreeMap", "u16, u16")) => "map of ports",
        Some(("Vec", "IpAddr")) => "list of IP addresses",
        Some(("Vec", inner)) => return format!("list of {}s", type_name(inner)),
        _ => match rust_type {
            "bool" => "boolean",
            "u8" | "u16" | "u32" | "u64" | "usize" => "integer",
            "f64" => "number",
            "String" | "Role" | "ServiceType" | "NodeAddresses" => "string",
            "PathBuf" => "path",
            "IpAddr" => "IP address",
            "SocketAddr" => "IP address and port",
            "Kubernetes" | "Ports" | "Listen" | "Capture" | "Ambient" | "Traces" | "GatewayAddresses" | "Publish"
            | "Lease" => "section",
            other => panic!("name the type {other} here; if it is a section, add its table to the page too"),
        },
    };
    name.to_owned()
}

/// The table of the section at `pointer`, whose fields are in the block that starts with `opening`.
fn keys(code: &str, opening: &str, file: &Value, pointer: &str) -> String {
    let (fields, keys) = (source::members(code, opening), accepted_keys(file, pointer));
    let fold = |name: &String| name.replace('_', "").to_lowercase();
    assert_eq!(Vec::from_iter(fields.iter().map(|field| fold(&field.name))), Vec::from_iter(keys.iter().map(fold)));
    let row = |(field, key): (source::Member, String)| {
        [format!("`{key}`"), type_name(&field.rust_type), default(file, pointer, &key), field.doc]
    };
    table(["Key", "Type", "Default", "Description"], fields.into_iter().zip(keys).map(row))
}

fn address_modes(code: &str) -> String {
    let mut text = String::new();
    for variant in source::members(code, "enum GatewayAddresses {") {
        let mode = variant.name.to_lowercase();
        text += &format!("### `mode: {mode}`\n\n{}\n\n", variant.doc);
        let opening = format!("    {} {{", variant.name);
        if code.lines().any(|line| line == opening) {
            text += &keys(code, &opening, &minimal_file(&mode), ADDRESSES);
            text += "\n";
        }
    }
    text
}

#[test]
fn the_page_matches_the_keys_flags_and_variables() {
    let mut page = Page::open("configuration.md");
    let code = source::read_all("node/config/src").concat();
    for (name, opening, pointer) in [
        ("top level", "struct Config {", ""),
        ("ports", "struct Ports {", "/ports"),
        ("listen", "struct Listen {", "/listen"),
        ("kubernetes", "struct KubernetesSection {", "/kubernetes"),
        ("publish", "struct Publish {", "/kubernetes/publish"),
        ("lease", "struct Lease {", "/kubernetes/lease"),
        ("capture", "struct Capture {", "/capture"),
        ("ambient", "struct AmbientSection {", "/ambient"),
        ("traces", "struct Traces {", "/traces"),
    ] {
        page.fill(name, &keys(&code, opening, &minimal_file("service"), pointer));
    }
    page.fill("address modes", &address_modes(&code));
    for subcommand in ["run", "helper", "demo", "echo"] {
        let flags = help_table(&help(env!("CARGO_BIN_EXE_meshgate"), &[subcommand]), &["Options:"]);
        assert!(!flags.is_empty(), "{subcommand}");
        page.fill(subcommand, &flags);
    }
    page.assert_current();

    let code = source::read_all("node").concat();
    let variables = source::identifiers(&code, "MESHGATE_").filter(|name| !NOT_SETTINGS.contains(name));
    let words = page.text.split(|c: char| !c.is_ascii_uppercase() && c != '_');
    assert_same("environment variables", words.filter(|word| word.starts_with("MESHGATE_")), variables);
}

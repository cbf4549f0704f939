//! `access-log.md`, generated from the fields of a record, and compared with a line that a real peer wrote.

use serde_json::Value;

use crate::page::{Page, table};
use crate::{peer, source};

/// The fields that hold other fields, or that are not written.
const CONTAINERS: [&str; 3] = ["record", "judged", "selection"];

/// Only the line of a request that has moved to a standby has this field.
const ONLY_AFTER_A_MOVE: &str = "standby";

fn type_name(rust_type: &str) -> String {
    if let Some(inner) = rust_type.strip_prefix("Option<") {
        return format!("{} or null", type_name(inner.strip_suffix('>').unwrap()));
    }
    let name = match rust_type {
        "f64" => "number",
        "u16" | "u32" | "u64" | "usize" | "BodyBytes" => "integer",
        "String" | "&'static str" | "Arc<str>" | "IpAddr" | "SocketAddr" => "string",
        "Arc<ClientCertificate>" | "StreamIdCell" => "object",
        other => panic!("name the type {other} here"),
    };
    name.to_owned()
}

#[test]
fn the_page_describes_every_field() {
    let code = ["access_log/record.rs", "access_log.rs"]
        .map(|file| source::read(format!("node/dataplane/src/proxy/telemetry/{file}")))
        .concat();
    let structs = ["struct Record {", "struct LogOutcome {", "struct Line {"];
    let fields = structs.into_iter().flat_map(|opening| source::members(&code, opening));
    let rows = fields.filter(|field| !CONTAINERS.contains(&field.name.as_str()));
    let rows = rows.map(|field| [format!("`{}`", field.name), type_name(&field.rust_type), field.doc]);
    let mut page = Page::open("access-log.md");
    page.fill("fields", &table(["Field", "Type", "Description"], rows));
    page.assert_current();

    let line: Value = serde_json::from_str(&peer::OUTPUT.access_log).unwrap();
    page.assert_lists("Field", line.as_object().unwrap().keys().map(String::as_str).chain([ONLY_AFTER_A_MOVE]));
    for row in page.rows("Field") {
        let (field, documented) = (&row[0], row[1].as_str());
        let matches = match &line[field] {
            Value::Null => documented.ends_with(" or null"),
            Value::Number(number) => documented.starts_with(if number.is_f64() { "number" } else { "integer" }),
            Value::String(_) => documented.starts_with("string"),
            _ => documented.starts_with("object"),
        };
        assert!(matches, "{field} is documented as {documented}, but is {}", line[field]);
    }
}

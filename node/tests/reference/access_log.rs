//! `access-log.md`, compared with a line that a real peer wrote.

use std::sync::Arc;

use meshgate_identity::ClientCertificate;
use serde_json::Value;

use crate::page::Page;
use crate::{peer, source};

#[test]
fn the_page_lists_every_field() {
    let page = Page::open("access-log.md");
    let line: Value = serde_json::from_str(&peer::OUTPUT.access_log).unwrap();
    let keys = |object: &Value| Vec::from_iter(object.as_object().unwrap().keys().cloned());
    let mut fields = keys(&line);
    // These two objects are null in that line.
    let certificate = serde_json::to_value(ClientCertificate::read(&[], Arc::default())).unwrap();
    fields.extend(keys(&certificate).iter().map(|key| format!("client_cert.{key}")));
    let code = source::read("node/dataplane/src/proxy/telemetry/access_log.rs");
    fields.extend(source::literals_after(&code, "serialize_entry(").map(|key| format!("tunnel.{key}")));
    page.assert_lists("Field", fields);

    for row in page.rows("Field") {
        let (field, documented) = (&row[0], row[1].as_str());
        let matches = match line.get(field) {
            None => continue,
            Some(Value::Null) => documented.ends_with(" or null"),
            Some(Value::Number(number)) => documented.starts_with(if number.is_f64() { "number" } else { "integer" }),
            Some(Value::String(_)) => documented.starts_with("string"),
            Some(_) => documented.starts_with("object"),
        };
        assert!(matches, "{field} is documented as {documented}, but is {}", line[field]);
    }
}

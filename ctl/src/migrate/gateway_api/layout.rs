//! Formats manifests as YAML, with their fields in the usual order and not by the alphabet.

use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::failure::Failure;
use crate::screen;

/// The fields that come first, in this order.
const FIRST: [&str; 22] = [
    "apiVersion",
    "group",
    "kind",
    "type",
    "name",
    "namespace",
    "gatewayClassName",
    "targetRefs",
    "parentRef",
    "parentRefs",
    "hostname",
    "hostnames",
    "port",
    "protocol",
    "tls",
    "matches",
    "path",
    "filters",
    "backendRef",
    "backendRefs",
    "set",
    "add",
];

struct Ordered<'a>(&'a Value);

impl Serialize for Ordered<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => serializer.collect_seq(items.iter().map(Ordered)),
            Value::Object(fields) => {
                let mut fields = Vec::from_iter(fields.iter().map(|(name, value)| (name, Ordered(value))));
                fields.sort_by_key(|(name, _)| FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len()));
                serializer.collect_map(fields)
            }
            scalar => scalar.serialize(serializer),
        }
    }
}

/// One document for each manifest.
pub fn yaml(manifests: &[Value]) -> Result<String, Failure> {
    let documents: Result<Vec<_>, _> = manifests.iter().map(|manifest| screen::yaml(&Ordered(manifest))).collect();
    Ok(documents?.join("---\n"))
}

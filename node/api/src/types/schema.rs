//! The constraints that the types of meshgate's CRDs can put on their fields in the schemas.

mod tests;

use std::ops::RangeInclusive;

use schemars::Schema;
use schemars::transform::Transform;
use serde_json::{Value, json};

use super::route_policy::MAX_STATUS;

/// Holds a `default` or `format` that stays in the CRD, unlike one that is derived from a Rust type.
const EXPLICIT: &str = "x-explicit";

/// The longest duration: four numbers of five digits, each with `ms`.
const MAX_DURATION_LENGTH: usize = 28;

/// Keywords that are added to a schema.
pub(super) struct Keywords(Value);

impl Transform for Keywords {
    fn transform(&mut self, schema: &mut Schema) {
        let mut merged = Value::Object(std::mem::take(schema.ensure_object()));
        merge(&mut merged, self.0.clone());
        *schema = merged.try_into().expect("keywords are an object");
    }
}

fn merge(into: &mut Value, more: Value) {
    match (into, more) {
        (Value::Object(into), Value::Object(more)) => {
            more.into_iter().for_each(|(name, value)| merge(into.entry(name).or_insert(Value::Null), value));
        }
        (Value::Array(into), Value::Array(more)) => into.extend(more),
        (into, more) => *into = more,
    }
}

impl Keywords {
    fn and(mut self, more: Keywords) -> Keywords {
        merge(&mut self.0, more.0);
        self
    }
}

pub(super) fn required(fields: &[&str]) -> Keywords {
    Keywords(json!({"required": fields}))
}

/// A CEL expression that must hold.
pub(super) fn rule(expression: &str, message: &str) -> Keywords {
    Keywords(json!({"x-kubernetes-validations": [{"rule": expression, "message": message}]}))
}

pub(super) fn max_length(max: usize) -> Keywords {
    Keywords(json!({"maxLength": max}))
}

/// A string that is not empty.
pub(super) fn text(max: usize) -> Keywords {
    Keywords(json!({"minLength": 1})).and(max_length(max))
}

pub(super) fn matching(max: usize, pattern: &str) -> Keywords {
    Keywords(json!({"pattern": pattern})).and(max_length(max))
}

/// An IP address or a CIDR range.
pub(super) fn address_range() -> Keywords {
    matching(49, "^[0-9a-fA-F.:]+(/[0-9]{1,3})?$")
}

/// A hostname in lower case, which may start with `*.`.
pub(super) fn hostname() -> Keywords {
    matching(super::MAX_NAME, r"^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
}

pub(super) fn one_of(names: &[&str]) -> Keywords {
    Keywords(json!({"enum": names}))
}

pub(super) fn minimum(min: u32) -> Keywords {
    Keywords(json!({"minimum": min}))
}

pub(super) fn within(range: RangeInclusive<u32>) -> Keywords {
    Keywords(json!({"minimum": range.start(), "maximum": range.end()}))
}

/// A number, or a string that matches `pattern`.
pub(super) fn number_or(pattern: &str) -> Keywords {
    Keywords(json!({"x-kubernetes-int-or-string": true, "pattern": pattern}))
}

pub(super) fn status_from(lowest: u16) -> Keywords {
    within(lowest.into()..=MAX_STATUS.into())
}

pub(super) fn duration() -> Keywords {
    Keywords(json!({"pattern": "^([0-9]{1,5}(h|m|s|ms)){1,4}$"}))
}

/// A duration that a rule reads. The API server needs its length to estimate the rule's cost.
pub(super) fn duration_in_rule() -> Keywords {
    duration().and(max_length(MAX_DURATION_LENGTH))
}

pub(super) fn duration_within([min, max]: [&str; 2]) -> Keywords {
    let at_most = format!("duration(self) <= duration('{max}')");
    duration_in_rule().and(match min {
        "0s" => rule(&at_most, &format!("must be at most {max}")),
        _ => rule(&format!("duration(self) >= duration('{min}') && {at_most}"), &format!("must be {min} to {max}")),
    })
}

pub(super) fn max_items(max: usize) -> Keywords {
    Keywords(json!({"maxItems": max}))
}

/// A list that is not empty.
pub(super) fn some_items(max: usize) -> Keywords {
    Keywords(json!({"minItems": 1})).and(max_items(max))
}

/// Constrains the items of a list.
pub(super) fn each(item: Keywords) -> Keywords {
    Keywords(json!({"items": item.0}))
}

pub(super) fn unique() -> Keywords {
    Keywords(json!({"x-kubernetes-list-type": "set"}))
}

pub(super) fn unique_by(field: &str) -> Keywords {
    Keywords(json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": [field]}))
}

/// A map of strings.
pub(super) fn entries(max: usize, max_value_length: usize) -> Keywords {
    Keywords(json!({"maxProperties": max, "additionalProperties": max_length(max_value_length).0}))
}

/// Constrains one field of a struct.
pub(super) fn field(name: &str, keywords: Keywords) -> Keywords {
    Keywords(json!({"properties": {name: keywords.0}}))
}

pub(super) fn description(text: &str) -> Keywords {
    Keywords(json!({"description": text}))
}

/// The value that the API server fills in.
pub(super) fn defaults_to(value: &str) -> Keywords {
    Keywords(json!({EXPLICIT: {"default": value}}))
}

pub(super) fn port_number() -> Keywords {
    Keywords(json!({EXPLICIT: {"format": "int32"}})).and(within(1..=u16::MAX.into()))
}

/// The whole schema of a Kubernetes label selector. `subject` is what it selects, such as "pod".
pub(super) fn label_selector(subject: &str) -> Keywords {
    let operators = ["In", "NotIn", "Exists", "DoesNotExist"];
    let expression = json!({
        "type": "object",
        "required": ["key", "operator"],
        "properties": {
            "key": {"description": "The name of the label.", "type": "string"},
            "operator": {"description": "How the label is compared.", "type": "string", "enum": operators},
            "values": {"description": "The values for In and NotIn.", "type": "array", "items": {"type": "string"}},
        },
    });
    Keywords(json!({
        "type": "object",
        "x-kubernetes-map-type": "atomic",
        "properties": {
            "matchLabels": {
                "description": format!("Labels that a {subject} must have."),
                "type": "object",
                "additionalProperties": {"type": "string"},
            },
            "matchExpressions": {
                "description": "Further conditions on labels, as in any label selector.",
                "type": "array",
                "items": expression,
            },
        },
    }))
}

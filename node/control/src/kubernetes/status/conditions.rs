//! Merges condition lists: updates meshgate's conditions and preserves those of other controllers.

use std::borrow::Cow;

use meshgate_core::object::NewerFields;
use serde_json::{Map, Value, json};

/// The condition types that meshgate owns, on any object.
const OURS: &[&str] = &[
    "Accepted",
    "AddressesAssigned",
    "Conflicted",
    "DefaultGateway",
    "InsecureFrontendValidationMode",
    "OverlappingTLSConfig",
    "PartiallyInvalid",
    NewerFields::CONDITION,
    "Programmed",
    "ResolvedRefs",
    "SupportedVersion",
    HELD_BACK,
    CAPTURED,
    DEGRADED,
];

/// Route condition: a peer still serves an earlier version of the route.
pub(super) const HELD_BACK: &str = "meshgate.dev/HeldBack";

/// Condition of a route attached to a Service: false if a peer cannot capture its pods' connections.
pub(super) const CAPTURED: &str = "meshgate.dev/Captured";

/// Gateway condition: a peer serves the Gateway, but has a problem that needs attention. Never false.
pub(super) const DEGRADED: &str = "meshgate.dev/Degraded";

/// The longest message that the API server accepts, in bytes.
const MAX_MESSAGE: usize = 32_768;

/// A desired condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DesiredCondition<'a> {
    pub(super) kind: &'static str,
    pub(super) status: bool,
    pub(super) reason: &'static str,
    pub(super) message: Cow<'a, str>,
}

/// The time and generation to record in conditions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stamp<'a> {
    /// Now, in RFC 3339.
    pub(super) now: &'a str,
    /// `observedGeneration`.
    pub(super) generation: u64,
}

/// Updates the conditions in `present` to match `wanted`, keeping their order and appending new ones.
/// `lastTransitionTime` changes only with the status.
pub(super) fn merge(present: Option<&Value>, wanted: &[DesiredCondition<'_>], stamp: Stamp<'_>) -> Value {
    let present = present.and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    let kind_of = |condition: &Value| condition.get("type").and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut merged = Vec::with_capacity(present.len().max(wanted.len()));
    for before in present {
        let kind = kind_of(before);
        match wanted.iter().find(|wanted| wanted.kind == kind) {
            Some(wanted) => merged.push(condition(Some(before), wanted, stamp)),
            None if OURS.contains(&kind.as_str()) => {}
            None => merged.push(before.clone()),
        }
    }
    let is_new = |wanted: &&DesiredCondition<'_>| !present.iter().any(|before| kind_of(before) == wanted.kind);
    merged.extend(wanted.iter().filter(is_new).map(|wanted| condition(None, wanted, stamp)));
    Value::Array(merged)
}

fn condition(before: Option<&Value>, wanted: &DesiredCondition<'_>, stamp: Stamp<'_>) -> Value {
    let status = if wanted.status { "True" } else { "False" };
    let same = before.filter(|before| before.get("status").and_then(Value::as_str) == Some(status));
    let since = same.and_then(|before| before.get("lastTransitionTime")?.as_str()).unwrap_or(stamp.now);
    json!({
        "type": wanted.kind,
        "status": status,
        "reason": wanted.reason,
        "message": cut(&wanted.message),
        "observedGeneration": stamp.generation,
        "lastTransitionTime": since,
    })
}

/// Truncates a message to [`MAX_MESSAGE`].
fn cut(message: &str) -> &str {
    let mut end = message.len().min(MAX_MESSAGE);
    while !message.is_char_boundary(end) {
        end -= 1;
    }
    message.get(..end).unwrap_or_default()
}

/// Whether the list has this condition as `True` for this generation.
pub(super) fn is_true(present: Option<&Value>, kind: &str, generation: u64) -> bool {
    let is = |condition: &Value| {
        let text = |field: &str| condition.get(field).and_then(Value::as_str);
        text("type") == Some(kind)
            && text("status") == Some("True")
            && condition.get("observedGeneration").and_then(Value::as_u64) == Some(generation)
    };
    present.and_then(Value::as_array).is_some_and(|all| all.iter().any(is))
}

/// Adds a field to the patch if its value differs. Null and an empty list count as equal.
pub(super) fn put(patch: &mut Map<String, Value>, present: &Value, field: &str, value: Value) {
    let empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    let before = present.get(field).unwrap_or(&Value::Null);
    if *before != value && !(empty(before) && empty(&value)) {
        patch.insert(field.to_owned(), value);
    }
}

//! The stand-in for a rejected HTTPRoute or GRPCRoute, whose requests would otherwise fall to a route without its restrictions.

use meshgate_core::intent::Severity;
use meshgate_core::object::{Object, ObjectKind, Spec};
use serde_json::{Value, json};

use super::{NEWEST, ROUNDS, correct_spelling, pointer, steps};
use crate::translation::check::Checker;
use crate::translation::unknown_fields::has_key;
use crate::translation::{spelling, translate_kind};
use crate::types;

/// The fields of a route's rule that say what happens to its requests.
const RULE_ACTIONS: [&str; 5] = ["filters", "backendRefs", "timeouts", "retry", "sessionPersistence"];

const LISTS: [&str; 4] = ["parentRefs", "hostnames", "rules", "matches"];

/// The most invalid fields that are repaired in one route.
const MAX_REPAIRS: usize = 64;

/// A route that responds with 500 to what the manifest is meant to match. It is served only if it has a restriction.
pub(super) fn closed_route(kind: ObjectKind, value: &Value) -> Option<Object> {
    let has_restriction = ["extensionRef", "externalAuth"].iter().any(|name| has_key(&value["spec"], name));
    let mut reduced = json!({"spec": value["spec"]});
    let correct = if kind == ObjectKind::HttpRoute {
        correct_spelling::<types::HttpRoute>
    } else {
        correct_spelling::<types::GrpcRoute>
    };
    for _ in 0..ROUNDS {
        // A mistake in those would end the search for misspelt fields.
        wrap_lists(&mut reduced);
        remove_actions(&mut reduced);
        if !correct(&mut reduced) {
            break;
        }
    }
    for name in ["apiVersion", "kind", "metadata"] {
        reduced[name] = value[name].clone();
    }
    let mut object = translate_repaired(kind, reduced)?;
    let (Spec::HttpRoute(route) | Spec::GrpcRoute(route)) = &mut object.spec else { return None };
    for rule in route.rules.iter_mut().filter(|_| has_restriction) {
        rule.unsupported.push((String::new(), "a rule of a rejected route".to_owned()));
    }
    route.is_stand_in = true;
    object.meta.created = Some(NEWEST);
    Some(object)
}

/// Adds the list that is missing around a single item.
fn wrap_lists(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(wrap_lists),
        Value::Object(fields) => {
            for (name, field) in fields {
                if LISTS.contains(&name.as_str()) && (field.is_object() || field.is_string()) {
                    *field = json!([field.take()]);
                }
                wrap_lists(field);
            }
        }
        _ => {}
    }
}

fn remove_actions(route: &mut Value) {
    let rules = route.pointer_mut("/spec/rules").and_then(Value::as_array_mut);
    for rule in rules.into_iter().flatten().filter_map(Value::as_object_mut) {
        // An unknown field may be a match, without which the rule would take every request.
        let matches_all = !rule.contains_key("matches");
        rule.retain(|name, _| {
            !RULE_ACTIONS.contains(&name.as_str()) && (matches_all || name == "name" || name == "matches")
        });
    }
}

fn translate_repaired(kind: ObjectKind, mut route: Value) -> Option<Object> {
    for _ in 0..MAX_REPAIRS {
        let mut check = Checker::new("");
        check.from_file = true;
        let translated = translate_kind(kind, route.clone(), check);
        if translated.object.is_some() {
            return translated.object;
        }
        let error = translated.findings.iter().find(|finding| finding.severity == Severity::Error)?;
        repair(&mut route, &steps(&error.field))?;
    }
    None
}

/// Corrects an invalid field, or drops it if it is a condition, which closes more. Otherwise drops the entry that has it.
fn repair(route: &mut Value, field: &[&str]) -> Option<()> {
    let text = route.pointer(&pointer(field)).and_then(Value::as_str).unwrap_or_default();
    let corrected = match field {
        ["spec", "hostnames", _] if !text.is_empty() => Some(plain_host(text)),
        ["spec", "rules", _, "matches", _, "path", "type"] => Some(path_type(text).to_owned()),
        ["spec", "rules", _, "matches", _, "path", "value"] if !text.is_empty() => {
            Some(format!("/{}", text.trim().trim_start_matches('/')))
        }
        _ => None,
    };
    if let Some(corrected) = corrected.filter(|corrected| corrected != text) {
        *route.pointer_mut(&pointer(field))? = corrected.into();
        return Some(());
    }
    match field {
        ["spec", "hostnames", _] | ["spec", "parentRefs", _, "sectionName" | "port"] | ["spec", "rules", _, "name"] => {
            remove(route, field)
        }
        ["spec", "rules", _, "matches", _, name, ..]
            if *name != "path" && route.pointer(&pointer(&field[..5]))?.get("path").is_some() =>
        {
            remove(route, &field[..6])
        }
        ["spec", "rules", _, "matches", _, ..] => remove(route, &field[..5]).or_else(|| remove(route, &field[..3])),
        ["spec", "rules" | "parentRefs", _, ..] => remove(route, &field[..3]),
        _ => None,
    }
}

/// The type that an invalid one resembles. A prefix, which is the default, closes most.
fn path_type(text: &str) -> &'static str {
    let is_regex = text.to_ascii_lowercase().starts_with("reg");
    if is_regex { "RegularExpression" } else { spelling::nearest(text, ["Exact"]).unwrap_or("PathPrefix") }
}

/// A host without the scheme, port, final dot and upper case that people add.
fn plain_host(text: &str) -> String {
    let host = text.split_once("://").map_or(text, |(_, rest)| rest).split([':', '/']).next().unwrap_or_default();
    host.trim().trim_end_matches('.').to_ascii_lowercase()
}

/// Removes a field, or an item that is not the only one: an empty list would match everything.
fn remove(route: &mut Value, field: &[&str]) -> Option<()> {
    let (last, parent) = field.split_last()?;
    match route.pointer_mut(&pointer(parent))? {
        Value::Object(fields) => fields.remove(*last).map(drop),
        Value::Array(items) if items.len() > 1 => {
            let index = last.parse().ok().filter(|index| *index < items.len())?;
            items.remove(index);
            Some(())
        }
        _ => None,
    }
}

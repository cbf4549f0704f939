//! The `targetRefs` and `targetSelectors` of a RoutePolicy, and the targets that an invalid policy is meant to have.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector as KubeSelector, LabelSelectorRequirement};
use meshgate_core::intent::{LabelSelector, PolicyTarget};
use meshgate_core::object::{ObjectKind, TargetSelector};
use serde_json::{Map, Value};

use crate::translation::check::Checker;
use crate::translation::{code, gateway, pattern, probe, spelling};
use crate::types::route_policy::{self as types, MAX_TARGETS, TARGET_KINDS, Target};

pub(super) fn targets(refs: Vec<Target>, check: &mut Checker) -> Vec<PolicyTarget> {
    check.count("spec.targetRefs", refs.len(), 0, MAX_TARGETS);
    let kinds = TARGET_KINDS.map(|kind| (kind.name(), kind));
    let mut out = Vec::with_capacity(refs.len());
    for (i, item) in refs.into_iter().enumerate() {
        let at = format!("spec.targetRefs[{i}]");
        check.text(&format!("{at}.name"), &item.name, &pattern::SUBDOMAIN);
        check.optional(&format!("{at}.sectionName"), item.section_name.as_deref(), &pattern::SUBDOMAIN);
        let Some(kind) = check.required_choice(&format!("{at}.kind"), item.kind.as_deref(), &kinds) else { continue };
        if let Some(group) = item.group.as_deref().filter(|group| *group != kind.group()) {
            check.unknown_value(&format!("{at}.group"), group, &[kind.group()]);
        }
        if kind == ObjectKind::Ingress && item.section_name.is_some() {
            check.refuse(code::CONFLICT, &format!("{at}.sectionName"), "is not allowed: an Ingress has no sections");
        }
        let target = target(kind, &item.name, item.section_name.as_deref());
        if out.contains(&target) {
            check.refuse(code::CONFLICT, &at, "is the same as another entry: remove one");
        }
        out.push(target);
    }
    out
}

pub(super) fn selectors(items: Vec<types::TargetSelector>, check: &mut Checker) -> Vec<TargetSelector> {
    check.count("spec.targetSelectors", items.len(), 0, MAX_TARGETS);
    items
        .into_iter()
        .enumerate()
        .filter_map(|(i, item)| selector(&format!("spec.targetSelectors[{i}]"), item, check))
        .collect()
}

fn selector(at: &str, item: types::TargetSelector, check: &mut Checker) -> Option<TargetSelector> {
    let kinds = TARGET_KINDS.map(|kind| (kind.name(), kind));
    let kind = check.required_choice(&format!("{at}.kind"), item.kind.as_deref(), &kinds)?;
    let requirement = |types::LabelExpression { key, operator, values }| LabelSelectorRequirement {
        key,
        operator,
        values: Some(values),
    };
    let match_expressions = Some(item.match_expressions.into_iter().map(requirement).collect());
    let labels =
        gateway::selector(at, KubeSelector { match_labels: Some(item.match_labels), match_expressions }, check);
    // An expression that selects nothing by mistake must not leave its objects open.
    check.refused |= check.has_error_in(&format!("{at}.matchExpressions"));
    Some(TargetSelector::new(kind, labels))
}

/// The selectors of an invalid policy. One whose labels cannot be read selects all objects of its kind.
pub(super) fn intended_selectors(policy: &Value, check: &Checker) -> Vec<TargetSelector> {
    let fields = policy["spec"].as_object().into_iter().chain(policy.as_object()).flatten();
    let declared = fields.filter(|(name, _)| spelling::is_close(name, "targetSelectors")).map(|(_, value)| value);
    let intended = |item: &Value| {
        let (decoded, unknown) = probe::decode::<types::TargetSelector>(item, "");
        let mut trial = check.trial();
        let exact = decoded.ok().filter(|_| unknown.is_empty()).and_then(|item| selector("", item, &mut trial));
        exact.filter(|_| trial.errors().is_empty()).or_else(|| {
            Some(TargetSelector::new(similar_kind(item["kind"].as_str()?)?, LabelSelector { requirements: Vec::new() }))
        })
    };
    declared
        .flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice))
        .filter_map(intended)
        .collect()
}

fn similar_kind(text: &str) -> Option<ObjectKind> {
    let kind = spelling::nearest(&text.to_ascii_lowercase(), TARGET_KINDS.map(ObjectKind::name))?;
    TARGET_KINDS.into_iter().find(|known| known.name() == kind)
}

fn target(kind: ObjectKind, name: &str, section: Option<&str>) -> PolicyTarget {
    let (group, kind) = (kind.group().to_owned(), kind.name().to_owned());
    PolicyTarget { group, kind, name: name.to_owned(), section: section.map(str::to_owned) }
}

/// The targets of an invalid policy. They are recognized even if they are misspelt, misplaced or not in a list.
pub(super) fn intended(policy: &Value) -> Vec<PolicyTarget> {
    let own = policy["metadata"]["namespace"].as_str().filter(|name| !name.is_empty()).unwrap_or("default");
    let mut found = Vec::new();
    for (_, value) in
        policy.as_object().into_iter().flatten().filter(|(name, _)| *name != "metadata" && *name != "status")
    {
        collect(value, own, &mut found);
    }
    found
}

/// Adds every mapping below `value` that names an object of a target's kind.
fn collect(value: &Value, own: &str, found: &mut Vec<PolicyTarget>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(item, own, found)),
        Value::Object(fields) => {
            let target = recognize(fields, own).filter(|target| !found.contains(target));
            found.extend(target);
            fields.values().for_each(|field| collect(field, own, found));
        }
        _ => {}
    }
}

fn recognize(fields: &Map<String, Value>, own: &str) -> Option<PolicyTarget> {
    let text = |wanted: &str| {
        let similar = || fields.iter().find(|(name, _)| spelling::is_close(name, wanted)).map(|(_, value)| value);
        match fields.get(wanted).or_else(similar)? {
            Value::String(text) => Some(text.trim().to_ascii_lowercase()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        }
    };
    let kind = similar_kind(&text("kind")?)?;
    let name = text("name").filter(|name| name.len() <= pattern::SUBDOMAIN.max && pattern::subdomain(name))?;
    // A section that cannot exist would leave the whole object open.
    let section = text("sectionName").filter(|name| kind != ObjectKind::Ingress && pattern::subdomain(name));
    text("namespace").is_none_or(|namespace| namespace == own).then(|| target(kind, &name, section.as_deref()))
}

//! Translates meshgate's AuthorizationPolicy. A policy that cannot be enforced as written fails closed: an ALLOW allows
//! nothing, and a DENY denies everything.

mod rule;

use meshgate_core::object::{AuthorizationPolicy, ObjectKind};
use meshgate_core::resource;
use meshgate_core::snapshot::{
    AuthorizationRules, AuthorizationTarget, LabelRequirement, LabelSelector, TrafficRule, feature,
};
use serde_json::Value;

use self::rule::RuleReader;
use super::check::Checker;
use super::gateway::selector;
use super::mesh_annotations::{is_audited, unless_audited};
use super::network_policy::reject_unknown_fields;
use super::{code, decode, newer_fields};
use crate::types::GATEWAY_GROUP;
use crate::types::authorization::{self as types, Action, MAX_RULES, MAX_TARGETS, Target, TargetKind};

pub(super) fn policy(value: Value, check: &mut Checker) -> AuthorizationPolicy {
    let audit = is_audited(&value, check);
    let may_deny = may_deny(&value);
    let intended = IntendedTargets::of(&value);
    let what = "conditions on hosts or client addresses";
    let newer_fields = newer_fields::check(&value, has_newer_fields(&value), "spec.rules", what, check);
    let mut target = AuthorizationTarget::Pods(LabelSelector::default());
    let mut rules = AuthorizationRules::default();
    if let Some(mut object) = decode::<types::AuthorizationPolicy>(value, check) {
        let mut classes = Vec::new();
        target = self::target(std::mem::take(&mut object.spec.target_refs), &mut classes, check);
        rules = declared(object.spec, &target, check);
        rules.classes = classes;
    }
    if may_deny && let AuthorizationTarget::Pods(pods) = &mut target {
        check.refused |= pods.requirements.extract_if(.., |it| selects_nothing(it)).count() > 0;
    }
    let broken = std::mem::take(&mut check.refused).then(|| {
        rules = AuthorizationRules::new(may_deny, Vec::from_iter(may_deny.then(TrafficRule::default)));
        rules.classes = intended.classes;
        if !intended.has_pods && (!intended.gateways.is_empty() || !rules.classes.is_empty()) {
            target = AuthorizationTarget::Gateways(intended.gateways);
        } else if may_deny && (intended.are_several || !intended.gateways.is_empty()) {
            target = AuthorizationTarget::Pods(LabelSelector::default());
            rules.further_gateways = intended.gateways;
        }
        let why = check.errors();
        let effect = if may_deny { "denies all" } else { "allows no" };
        let is_for_all = target == AuthorizationTarget::Pods(LabelSelector::default());
        let scope = match is_for_all {
            true if !rules.further_gateways.is_empty() => "its Gateways and the pods of its namespace",
            true => "the pods of its namespace",
            false => "its targets",
        };
        let message =
            format!("cannot be enforced as written, so it {effect} traffic to {scope}{}", unless_audited(audit));
        check.error(code::DENIES, "", message);
        why
    });
    let mut object = AuthorizationPolicy::new(resource::AuthorizationPolicy::new(target, rules));
    object.policy.audit = audit;
    object.broken = broken;
    object.newer_fields = newer_fields;
    object.policy.needs.extend(newer_fields.are_used().then_some(feature::EDGE_CONDITIONS));
    object.misleading = check.advice();
    object
}

/// Whether a policy has fields that an older CRD drops.
fn has_newer_fields(value: &Value) -> bool {
    const FIELDS: [&str; 4] = [
        "/httpAttributes/hosts",
        "/httpAttributes/notHosts",
        "/networkAttributes/clientAddresses",
        "/networkAttributes/notClientAddresses",
    ];
    let mut rules = value["spec"]["rules"].as_array().into_iter().flatten();
    rules.any(|rule| FIELDS.iter().any(|field| rule.pointer(field).is_some()))
}

/// Whether a requirement is invalid in such a way that no pod meets it.
fn selects_nothing(requirement: &LabelRequirement) -> bool {
    match requirement {
        LabelRequirement::In(key, values) => key.is_empty() || values.is_empty(),
        LabelRequirement::Exists(key) => key.is_empty(),
        _ => false,
    }
}

/// Whether an invalid policy may be meant to deny, even if its action is misspelt or misplaced.
fn may_deny(value: &Value) -> bool {
    let is =
        |value: &Value, action: Action| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(action.as_str()));
    match value {
        Value::Object(fields) => fields.iter().any(|(name, field)| match name.as_str() {
            "action" => !is(field, Action::ALLOW),
            "name" | "namespace" | "value" | "values" | "labels" | "annotations" | "matchLabels" | "status" => false,
            _ => may_deny(field),
        }),
        Value::Array(items) => items.iter().any(may_deny),
        other => is(other, Action::DENY),
    }
}

/// What an invalid policy names, wherever its `targetRefs` stand.
struct IntendedTargets {
    gateways: Vec<String>,
    classes: Vec<String>,
    has_pods: bool,
    are_several: bool,
}

impl IntendedTargets {
    fn of(value: &Value) -> Self {
        let mut targets = Vec::new();
        collect_references(value, &mut targets);
        let names = |kind: &str| {
            let of_kind =
                targets.iter().filter(|target| target["kind"].as_str().is_some_and(|it| it.eq_ignore_ascii_case(kind)));
            of_kind.filter_map(|target| target["name"].as_str()).map(str::to_owned).collect()
        };
        IntendedTargets {
            gateways: names("Gateway"),
            classes: names("IngressClass"),
            has_pods: targets.iter().any(|target| target["kind"] == "Pod"),
            are_several: value["spec"]["targetRefs"].as_array().is_some_and(|targets| targets.len() > 1),
        }
    }
}

/// Finds the objects that have a `kind`. One with a `uid` is an owner reference.
fn collect_references<'v>(value: &'v Value, found: &mut Vec<&'v Value>) {
    let inner = value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|it| it.values()));
    for item in inner.filter(|item| item["uid"].is_null()) {
        found.extend(Some(item).filter(|item| item["kind"].is_string()));
        collect_references(item, found);
    }
}

fn declared(
    spec: types::AuthorizationPolicySpec,
    target: &AuthorizationTarget,
    check: &mut Checker,
) -> AuthorizationRules {
    reject_unknown_fields("spec", &spec.rest, check);
    let denies = spec.action != Action::ALLOW;
    if let Action::Unsupported(other) = &spec.action {
        check.unknown_value("spec.action", other, Action::KNOWN);
    }
    if denies && spec.rules.is_empty() {
        check.refuse(code::REQUIRED, "spec.rules", "is required with DENY; the rule {} denies everything");
    }
    check.count("spec.rules", spec.rules.len(), 0, MAX_RULES);
    let mut reader = RuleReader { denies, is_for_gateways: matches!(target, AuthorizationTarget::Gateways(_)), check };
    let rules = spec.rules.into_iter().enumerate().map(|(i, item)| reader.rule(&format!("spec.rules[{i}]"), item));
    AuthorizationRules::new(denies, rules.collect())
}

/// Translates `targetRefs`, and adds the IngressClasses among them to `classes`. If no target is usable, the policy
/// applies to all pods in its namespace.
fn target(refs: Vec<Target>, classes: &mut Vec<String>, check: &mut Checker) -> AuthorizationTarget {
    check.count("spec.targetRefs", refs.len(), 1, MAX_TARGETS);
    let several = refs.len() > 1;
    let mut gateways = Vec::new();
    for (i, item) in refs.into_iter().enumerate() {
        let at = format!("spec.targetRefs[{i}]");
        reject_unknown_fields(&at, &item.rest, check);
        let group = match &item.kind {
            Some(TargetKind::Gateway) => GATEWAY_GROUP,
            Some(TargetKind::IngressClass) => ObjectKind::IngressClass.group(),
            _ => "",
        };
        if item.group.as_deref().is_some_and(|given| given != group) {
            check.unknown_value(&format!("{at}.group"), item.group.as_deref().unwrap_or_default(), &[group]);
        }
        match (item.kind, item.name, item.selector) {
            (Some(TargetKind::Pod), None, Some(labels)) => {
                if several {
                    check.refuse(code::COUNT, "spec.targetRefs", "a target of kind Pod must be the only target");
                }
                return AuthorizationTarget::Pods(selector(&format!("{at}.selector"), labels, check));
            }
            (Some(TargetKind::Gateway), Some(name), None) => gateways.push(name),
            (Some(TargetKind::IngressClass), Some(name), None) => classes.push(name),
            (Some(TargetKind::Pod), ..) => {
                check.refuse(code::CONFLICT, &at, "kind Pod requires a selector, which may be empty, and no name");
            }
            (Some(kind @ (TargetKind::Gateway | TargetKind::IngressClass)), ..) => {
                check.refuse(code::CONFLICT, &at, format!("kind {} requires a name and no selector", kind.as_str()));
            }
            (Some(TargetKind::Unsupported(other)), ..) => {
                check.unknown_value(&format!("{at}.kind"), &other, TargetKind::KNOWN);
            }
            (None, ..) => {
                check.refuse(code::REQUIRED, &format!("{at}.kind"), "is required: Pod, Gateway or IngressClass")
            }
        }
    }
    match gateways.is_empty() && classes.is_empty() {
        true => AuthorizationTarget::Pods(LabelSelector::default()),
        false => AuthorizationTarget::Gateways(gateways),
    }
}

//! Translates meshgate's AuthorizationPolicy. A policy that cannot be enforced as written fails closed and allows
//! nothing.

use std::sync::Arc;

use meshgate_core::intent::AuthorizationPolicy;
use meshgate_core::sanitize::path::pattern as canonical;
use meshgate_core::snapshot::{
    self, AuthorizationRule, AuthorizationSource, AuthorizationTarget, HttpAttributes, LabelSelector, PathRange,
};
use serde_json::Value;

use super::check::{Checker, quote};
use super::gateway::selector;
use super::matches::METHODS;
use super::mesh_annotations::{is_audited, unless_audited};
use super::network_policy::reject_unknown_fields;
use super::{code, decode, pattern};
use crate::types::{
    self, AuthorizationAction, AuthorizationHttpAttributes, AuthorizationNetworkAttributes, AuthorizationPathType,
    AuthorizationSourceName, AuthorizationSourceType, AuthorizationTargetKind, AuthorizationTargetReference,
    GATEWAY_GROUP,
};

/// The wildcard name, which matches every name in a namespace.
const ALL: &str = "*";

pub(super) fn policy(value: Value, check: &mut Checker) -> AuthorizationPolicy {
    let own = check.object.as_ref().map(|object| Arc::clone(&object.namespace)).unwrap_or_default();
    let audit = is_audited(&value, check);
    let read = decode::<types::AuthorizationPolicy>(value, check);
    let mut policy = match read {
        Some(object) => declared(&own, object.spec, check),
        None => snapshot::AuthorizationPolicy {
            target: AuthorizationTarget::Pods(LabelSelector::default()),
            rules: Vec::new(),
            audit: false,
        },
    };
    policy.audit = audit;
    let broken = std::mem::take(&mut check.refused).then(|| {
        policy.rules.clear();
        let why = check.errors();
        let when = unless_audited(audit);
        let message = format!("cannot be enforced as written, so it allows no traffic to its targets{when}");
        check.error(code::DENIES, "", message);
        why
    });
    AuthorizationPolicy { policy, broken }
}

fn declared(own: &str, spec: types::AuthorizationPolicySpec, check: &mut Checker) -> snapshot::AuthorizationPolicy {
    reject_unknown_fields("spec", &spec.rest, check);
    if let AuthorizationAction::Unsupported(other) = &spec.action {
        check.unknown_value("spec.action", other, AuthorizationAction::KNOWN);
    }
    check.count("spec.rules", spec.rules.len(), 0, 64);
    let target = target(spec.target_refs, check);
    let mut rules = Vec::with_capacity(spec.rules.len());
    for (i, item) in spec.rules.into_iter().enumerate() {
        let at = format!("spec.rules[{i}]");
        if item.sources.is_some() && matches!(target, AuthorizationTarget::Gateways(_)) {
            let message = "must be omitted for a Gateway target, because its clients have no mesh identity";
            check.refuse(code::CONFLICT, &format!("{at}.sources"), message);
        }
        rules.push(rule(own, &at, item, check));
    }
    snapshot::AuthorizationPolicy { target, rules, audit: false }
}

/// Translates `targetRefs`. If no target is usable, the policy applies to all pods in its namespace.
fn target(refs: Vec<AuthorizationTargetReference>, check: &mut Checker) -> AuthorizationTarget {
    check.count("spec.targetRefs", refs.len(), 1, 16);
    let several = refs.len() > 1;
    let mut gateways = Vec::new();
    for (i, item) in refs.into_iter().enumerate() {
        let at = format!("spec.targetRefs[{i}]");
        reject_unknown_fields(&at, &item.rest, check);
        let group = match &item.kind {
            Some(AuthorizationTargetKind::Gateway) => GATEWAY_GROUP,
            _ => "",
        };
        if item.group.as_deref().is_some_and(|given| given != group) {
            check.unknown_value(&format!("{at}.group"), item.group.as_deref().unwrap_or_default(), &[group]);
        }
        match (item.kind, item.name, item.selector) {
            (Some(AuthorizationTargetKind::Pod), None, Some(labels)) => {
                if several {
                    check.refuse(code::COUNT, "spec.targetRefs", "a target of kind Pod must be the only target");
                }
                return AuthorizationTarget::Pods(selector(&format!("{at}.selector"), labels, check));
            }
            (Some(AuthorizationTargetKind::Gateway), Some(name), None) => gateways.push(name),
            (Some(AuthorizationTargetKind::Pod), ..) => {
                check.refuse(code::CONFLICT, &at, "kind Pod requires a selector, which may be empty, and no name");
            }
            (Some(AuthorizationTargetKind::Gateway), ..) => {
                check.refuse(code::CONFLICT, &at, "kind Gateway requires a name and no selector");
            }
            (Some(AuthorizationTargetKind::Unsupported(other)), ..) => {
                check.unknown_value(&format!("{at}.kind"), &other, AuthorizationTargetKind::KNOWN);
            }
            (None, ..) => check.refuse(code::REQUIRED, &format!("{at}.kind"), "is required: Pod or Gateway"),
        }
    }
    match gateways.is_empty() {
        true => AuthorizationTarget::Pods(LabelSelector::default()),
        false => AuthorizationTarget::Gateways(gateways),
    }
}

fn rule(own: &str, at: &str, rule: types::AuthorizationRule, check: &mut Checker) -> AuthorizationRule {
    reject_unknown_fields(at, &rule.rest, check);
    let sources = rule.sources.map(|sources| {
        check.count(&format!("{at}.sources"), sources.len(), 0, 64);
        let sources = sources.into_iter().enumerate();
        sources.map(|(i, item)| source(own, &format!("{at}.sources[{i}]"), item, check)).collect()
    });
    let AuthorizationNetworkAttributes { ports, rest } = rule.network_attributes.unwrap_or_default();
    let field = format!("{at}.networkAttributes");
    reject_unknown_fields(&field, &rest, check);
    let ports = ports.into_iter().enumerate();
    AuthorizationRule {
        sources,
        ports: ports.map(|(i, port)| check.port(&format!("{field}.ports[{i}]"), port)).collect(),
        http: rule.http_attributes.map(|http| Arc::new(self::http(&format!("{at}.httpAttributes"), http, check))),
    }
}

fn source(own: &str, at: &str, source: types::AuthorizationSource, check: &mut Checker) -> AuthorizationSource {
    reject_unknown_fields(at, &source.rest, check);
    let mut named = |field: &str, of: AuthorizationSourceName| {
        let at = format!("{at}.{field}");
        reject_unknown_fields(&at, &of.rest, check);
        let name = of.name.unwrap_or_default();
        if name != ALL {
            check.text(&format!("{at}.name"), &name, &pattern::SUBDOMAIN);
        }
        (of.namespace.unwrap_or_else(|| own.to_owned()), (name != ALL).then_some(name))
    };
    let (field, other) = match (source.kind, source.service_account, source.gateway) {
        (Some(AuthorizationSourceType::ServiceAccount), Some(of), None) => {
            let (namespace, name) = named("serviceAccount", of);
            return AuthorizationSource::ServiceAccount(namespace, name);
        }
        (Some(AuthorizationSourceType::Gateway), None, Some(of)) => {
            let (namespace, name) = named("gateway", of);
            return AuthorizationSource::Gateway(namespace, name);
        }
        (Some(AuthorizationSourceType::ServiceAccount), ..) => ("serviceAccount", "gateway"),
        (Some(AuthorizationSourceType::Gateway), ..) => ("gateway", "serviceAccount"),
        (Some(AuthorizationSourceType::Unsupported(other)), ..) => {
            check.unknown_value(&format!("{at}.type"), &other, AuthorizationSourceType::KNOWN);
            return AuthorizationSource::Unknown;
        }
        (None, ..) => {
            check.refuse(code::REQUIRED, &format!("{at}.type"), "is required: ServiceAccount or Gateway");
            return AuthorizationSource::Unknown;
        }
    };
    check.refuse(code::CONFLICT, at, format!("this type requires {field} and does not allow {other}"));
    AuthorizationSource::Unknown
}

fn http(at: &str, http: AuthorizationHttpAttributes, check: &mut Checker) -> HttpAttributes {
    reject_unknown_fields(at, &http.rest, check);
    for (i, method) in http.methods.iter().enumerate().filter(|(_, method)| !METHODS.contains(&method.as_str())) {
        check.unknown_value(&format!("{at}.methods[{i}]"), method, &METHODS);
    }
    let mut paths = Vec::with_capacity(http.paths.len());
    for (i, path) in http.paths.into_iter().enumerate() {
        let at = format!("{at}.paths[{i}]");
        reject_unknown_fields(&at, &path.rest, check);
        let value = path.value.unwrap_or_default();
        if let Some(problem) = pattern::path_problem(&value) {
            check.refuse(code::VALUE, &format!("{at}.value"), format!("{} {problem}", quote(&value)));
        }
        paths.push(match path.kind {
            AuthorizationPathType::PathPrefix => PathRange::Prefix(canonical(&value)),
            AuthorizationPathType::Exact => PathRange::Exact(canonical(&value)),
            AuthorizationPathType::Unsupported(other) => {
                check.unknown_value(&format!("{at}.type"), &other, AuthorizationPathType::KNOWN);
                PathRange::Unknown
            }
        });
    }
    HttpAttributes { methods: http.methods, paths }
}

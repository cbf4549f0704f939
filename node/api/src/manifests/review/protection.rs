//! Names the routes that another implementation's policies and annotations would have protected.

use std::collections::BTreeSet;

use meshgate_core::intent::{DEFAULT_GATEWAYS, Severity};
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef, Spec};

use super::Objects;
use crate::translation::foreign::{Annotation, Facts, ForeignObject, Labels, Target};
use crate::translation::{about, code, unnamed};

const EFFECT: &str = "meshgate does not enforce it, so this route is served without that protection";
const GENERAL_ADVICE: &str = "Replace it with one of meshgate's access controls, or remove it";

/// An object that a request passes through, and the listener if the route names one.
struct Hop<'a> {
    name: &'a ObjectRef,
    facts: &'a Facts,
    section: Option<&'a str>,
}

/// An error for each route and protection. Other policies, and other objects with known settings, get a warning.
pub(super) fn findings(
    objects: &Objects<'_>,
    routes: &[&Object],
    foreign: &[(String, &ForeignObject)],
) -> Vec<Finding> {
    let (policies, others): (Vec<_>, Vec<_>) =
        foreign.iter().partition(|(_, object)| object.protects && !object.targets.is_empty());
    let mut findings = BTreeSet::from_iter(others.into_iter().filter_map(|(origin, object)| {
        let message = format!("{object} is ignored: meshgate does not support this kind. {}", object.advice.as_ref()?);
        Some(unnamed(code::UNKNOWN_KIND, Severity::Warning, message, origin))
    }));
    if policies.is_empty() && objects.values().all(|(_, facts)| facts.annotations.is_empty()) {
        return findings.into_iter().collect();
    }
    let mut applied = vec![false; policies.len()];
    for route in routes {
        let name = &route.meta.object;
        let mut report = |field: &str, what: String, advice: Option<&str>, origin: &str| {
            let message = format!("{what}: {EFFECT}. {}", advice.unwrap_or(GENERAL_ADVICE));
            let finding = unnamed(code::UNPROTECTED, Severity::Error, message, origin);
            findings.insert(about(name, field, finding));
        };
        let hops = hops(objects, route);
        for ((origin, policy), applied) in policies.iter().zip(&mut applied) {
            if hops.iter().any(|hop| policy.targets.iter().any(|target| applies(target, hop))) {
                *applied = true;
                report("", format!("{policy} is ignored"), policy.advice.as_deref(), origin);
            }
        }
        for hop in &hops {
            for Annotation { key, .. } in hop.facts.annotations.iter().filter(|it| protects(it, hop.name, foreign)) {
                match hop.name == name {
                    true => report(&format!("metadata.annotations[{key:?}]"), "is ignored".to_owned(), None, ""),
                    false => report("", format!("the annotation {key:?} of {} is ignored", hop.name), None, ""),
                }
            }
        }
    }
    for ((origin, policy), _) in policies.iter().zip(applied).filter(|(_, applied)| !applied) {
        let mut message =
            format!("{policy} is ignored: meshgate does not enforce it. No route in these files depends on it");
        message.extend(policy.advice.iter().map(|advice| format!(". {advice}")));
        findings.insert(unnamed(code::UNKNOWN_KIND, Severity::Warning, message, origin));
    }
    findings.into_iter().collect()
}

/// Whether an annotation protects. One that attaches objects does, unless all of them are in the files and harmless.
fn protects(annotation: &Annotation, on: &ObjectRef, foreign: &[(String, &ForeignObject)]) -> bool {
    let is_harmless = |name: &String| {
        let mut named = foreign.iter().filter(|(_, object)| object.is_attached_as(name, &on.namespace)).peekable();
        named.peek().is_some() && named.all(|(_, object)| !object.protects)
    };
    annotation.attaches.is_empty() || !annotation.attaches.iter().all(is_harmless)
}

/// The objects that a route's requests pass through.
pub(super) fn path_of<'a>(objects: &Objects<'a>, route: &'a Object) -> impl Iterator<Item = &'a Object> {
    hops(objects, route).into_iter().filter_map(|hop| Some(objects.get(hop.name)?.0))
}

/// The route itself, its Services, and its parents up to their class.
fn hops<'a>(objects: &Objects<'a>, route: &'a Object) -> Vec<Hop<'a>> {
    let services = route.refers_to().into_iter().filter(|name| name.kind == ObjectKind::Service);
    let mut next: Vec<(ObjectRef, Option<&str>)> = services.map(|name| (name, None)).collect();
    next.push((route.meta.object.clone(), None));
    let mut hops = Vec::new();
    // Every step leads to a kind further up, so this ends.
    while let Some((name, section)) = next.pop() {
        let Some((&name, &(object, facts))) = objects.get_key_value(&name) else { continue };
        hops.push(Hop { name, facts, section });
        let parents = match &object.spec {
            Spec::Gateway(gateway) => {
                next.push((ObjectRef::new(ObjectKind::GatewayClass, "", &gateway.class), None));
                &[]
            }
            Spec::ListenerSet(set) => std::slice::from_ref(&set.parent),
            spec => spec.as_route().map(|route| route.parents.as_slice()).unwrap_or_default(),
        };
        for parent in parents {
            let kind = match parent.kind.as_str() {
                "Gateway" => ObjectKind::Gateway,
                "ListenerSet" if name.kind.is_route() => ObjectKind::ListenerSet,
                _ => continue,
            };
            if parent.name == DEFAULT_GATEWAYS {
                let defaults =
                    objects.iter().filter(|(_, (it, _))| matches!(&it.spec, Spec::Gateway(it) if it.is_default));
                next.extend(defaults.map(|(name, _)| ((*name).clone(), None)));
            }
            let namespace = parent.namespace.as_deref().unwrap_or(&name.namespace);
            next.push((ObjectRef::new(kind, namespace, &parent.name), parent.section_name.as_deref()));
        }
    }
    hops
}

fn applies(target: &Target, hop: &Hop<'_>) -> bool {
    let within = |namespace: &Option<String>| {
        hop.name.namespace.is_empty() || namespace.as_deref().is_none_or(|namespace| namespace == &*hop.name.namespace)
    };
    match target {
        Target::Objects { kind, namespace, name, section, labels } => {
            kind == hop.name.kind.name()
                && within(namespace)
                && name.as_deref().is_none_or(|name| name == &*hop.name.name)
                && section.as_deref().zip(hop.section).is_none_or(|(wanted, used)| wanted == used)
                && labels.iter().all(|(key, value)| hop.facts.labels.get(key) == Some(value))
        }
        Target::Workloads { namespace, labels } => within(namespace) && may_select(labels, hop),
        Target::Everything => true,
    }
}

/// Whether a pod selector may select the pods of a Service, or those that would run a Gateway.
fn may_select(labels: &Labels, hop: &Hop<'_>) -> bool {
    let for_gateways = labels.iter().any(|(key, value)| key.contains("gateway") || value.contains("gateway"));
    match hop.name.kind {
        ObjectKind::Service => {
            let agree =
                |(key, value): (&String, &String)| hop.facts.selector.get(key).map_or(!for_gateways, |it| it == value);
            labels.iter().all(agree)
        }
        ObjectKind::Gateway => {
            let names_another =
                |(key, value): (&String, &String)| key.ends_with("/gateway-name") && **value != *hop.name.name;
            (labels.is_empty() || for_gateways) && !labels.iter().any(names_another)
        }
        ObjectKind::Ingress => for_gateways && !labels.keys().any(|key| key.ends_with("/gateway-name")),
        _ => false,
    }
}

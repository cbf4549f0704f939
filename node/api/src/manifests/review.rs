//! Reviews a set of manifests as a whole, for what the leader does not report on a cluster. There, other controllers
//! serve their own classes and create the EndpointSlices, and the leader may not read their policies.

mod endpoints;
mod protection;

use std::collections::BTreeMap;

use meshgate_core::compile::{GATEWAY_CONTROLLER, INGRESS_CONTROLLER};
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef, Spec};
use serde_json::Value;

use crate::translation::foreign::{Facts, ForeignObject};
use crate::translation::{Manifest, about, code, translate_manifest};

/// The settings of a review.
#[derive(Default)]
pub(super) struct Review {
    /// Another controller's class whose Ingresses count as served. The manifests are then an export from a cluster.
    pub(super) ingress_class: Option<String>,
}

/// The valid objects.
pub(super) type Objects<'a> = BTreeMap<&'a ObjectRef, (&'a Object, &'a Facts)>;

impl Review {
    /// Returns the findings. Each of `foreign` comes with its `file:line`.
    pub(super) fn findings(&self, objects: &Objects<'_>, foreign: &[(String, &ForeignObject)]) -> Vec<Finding> {
        let is_served = |object: &&Object| match &object.spec {
            Spec::Ingress(_) => class_of_other(objects, object)
                .is_none_or(|(class, _)| self.ingress_class.as_deref() == Some(&*class.name)),
            spec => spec.as_route().is_some(),
        };
        let routes: Vec<&Object> = objects.values().map(|(object, _)| *object).filter(is_served).collect();
        let mut findings = protection::findings(objects, &routes, foreign);
        if self.ingress_class.is_none() {
            findings.extend(unserved(objects));
            findings.extend(endpoints::findings(objects, &routes));
        }
        findings
    }
}

/// The findings for meshgate's routes that a policy or an annotation of another implementation would have protected.
/// `manifests` are objects of a cluster, where other controllers serve the other routes.
pub fn unprotected_routes(manifests: impl IntoIterator<Item = Value>) -> Vec<Finding> {
    let (mut ours, mut foreign) = (Vec::new(), Vec::new());
    for manifest in manifests {
        match translate_manifest(manifest) {
            Manifest::Ours(translated, facts, _) => ours.extend(translated.object.map(|object| (object, facts))),
            Manifest::Foreign(object) => foreign.push(object),
            Manifest::Unrelated => {}
        }
    }
    let objects = Objects::from_iter(ours.iter().map(|(object, facts)| (&object.meta.object, (object, facts))));
    let is_ours = |object: &Object| {
        class_of(&objects, object)
            .is_some_and(|(_, controller)| [GATEWAY_CONTROLLER, INGRESS_CONTROLLER].contains(&controller))
    };
    let routes = ours
        .iter()
        .map(|(object, _)| object)
        .filter(|it| matches!(it.spec, Spec::Ingress(_)) || it.spec.as_route().is_some());
    let routes = Vec::from_iter(routes.filter(|route| protection::path_of(&objects, route).any(is_ours)));
    let foreign = Vec::from_iter(foreign.iter().map(|object| (String::new(), object)));
    let mut findings = protection::findings(&objects, &routes, &foreign);
    findings.retain(|finding| finding.code == code::UNPROTECTED);
    findings
}

/// The class that serves a Gateway or an Ingress, with its controller, if that is not meshgate.
fn class_of_other<'a>(objects: &Objects<'a>, object: &Object) -> Option<(&'a ObjectRef, &'a str)> {
    let ours = if object.meta.object.kind == ObjectKind::Gateway { GATEWAY_CONTROLLER } else { INGRESS_CONTROLLER };
    class_of(objects, object).filter(|(_, controller)| *controller != ours)
}

/// The class that serves a Gateway or an Ingress, with its controller.
fn class_of<'a>(objects: &Objects<'a>, object: &Object) -> Option<(&'a ObjectRef, &'a str)> {
    match &object.spec {
        Spec::Gateway(gateway) => {
            let &(found, _) = objects.get(&ObjectRef::new(ObjectKind::GatewayClass, "", &gateway.class))?;
            let Spec::GatewayClass(class) = &found.spec else { return None };
            Some((&found.meta.object, class.controller_name.as_str()))
        }
        Spec::Ingress(ingress) => {
            let first = ObjectRef::new(ObjectKind::IngressClass, "", "");
            let classes = || {
                objects.range::<ObjectRef, _>(&first..).map_while(|(_, &(object, _))| match &object.spec {
                    Spec::IngressClass(class) => Some((&object.meta, class)),
                    _ => None,
                })
            };
            let (meta, class) = ingress.serving_class(classes)?;
            Some((&meta.object, class.controller.as_str()))
        }
        _ => None,
    }
}

/// A warning for each class of another controller that a Gateway or an Ingress uses.
fn unserved(objects: &Objects<'_>) -> Vec<Finding> {
    let mut users = BTreeMap::new();
    for (&name, (object, _)) in objects {
        if let Some(class) = class_of_other(objects, object) {
            users.entry(class).or_insert(name);
        }
    }
    let finding = |((class, controller), user): ((&ObjectRef, &str), &ObjectRef)| {
        let (field, ours) = match class.kind {
            ObjectKind::GatewayClass => ("spec.controllerName", GATEWAY_CONTROLLER),
            _ => ("spec.controller", INGRESS_CONTROLLER),
        };
        let message = format!("{controller:?} is another controller, so meshgate does not serve {user}; use {ours}");
        warning(code::OTHER_CONTROLLER, class, field, message)
    };
    users.into_iter().map(finding).collect()
}

fn warning(code: &'static str, object: &ObjectRef, field: &str, message: String) -> Finding {
    about(object, field, Finding::new(code, Severity::Warning, message))
}

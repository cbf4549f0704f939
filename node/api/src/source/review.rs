//! Reviews a set of manifests as a whole, for what only files can lack or contain. On a cluster, other controllers
//! serve their own classes, enforce their own policies and create the EndpointSlices.

mod endpoints;
mod protection;

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::compile::{GATEWAY_CONTROLLER, INGRESS_CONTROLLER};
use meshgate_core::intent::{Finding, HttpRoute, Ingress, Object, ObjectKind, ObjectRef, Severity, Spec};

use crate::translate::code;
use crate::translate::foreign::{Facts, ForeignObject};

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
        let others = self.classes_of_others(objects);
        let is_served = |object: &&Object| match &object.spec {
            Spec::Ingress(ingress) => class_of(objects, ingress).is_none_or(|class| !others.contains_key(&class)),
            _ => object.meta.object.kind.is_route(),
        };
        let routes: Vec<&Object> = objects.values().map(|(object, _)| *object).filter(is_served).collect();
        let mut findings = protection::findings(objects, &routes, foreign);
        if self.ingress_class.is_none() {
            findings.extend(unserved(objects, &others));
            findings.extend(endpoints::findings(objects, &routes));
        }
        findings
    }

    /// The classes that meshgate does not serve, each with its controller.
    fn classes_of_others<'a>(&self, objects: &Objects<'a>) -> BTreeMap<ObjectRef, &'a str> {
        let mut also: BTreeSet<&str> = self.ingress_class.as_deref().into_iter().collect();
        let mut others = BTreeMap::new();
        for (&name, &(object, _)) in objects {
            match &object.spec {
                Spec::IngressClass(class) if class.controller == INGRESS_CONTROLLER => {
                    also.extend(class.also.iter().map(String::as_str));
                }
                Spec::IngressClass(class) => others.extend([(name.clone(), class.controller.as_str())]),
                Spec::GatewayClass(class) if class.controller_name != GATEWAY_CONTROLLER => {
                    others.insert(name.clone(), class.controller_name.as_str());
                }
                _ => {}
            }
        }
        others.retain(|class, _| class.kind == ObjectKind::GatewayClass || !also.contains(&*class.name));
        others
    }
}

/// The class that an Ingress names, or else a default class.
fn class_of(objects: &Objects<'_>, ingress: &Ingress) -> Option<ObjectRef> {
    let named = |name: &str| ObjectRef::new(ObjectKind::IngressClass, "", name);
    ingress.class.as_deref().map(named).or_else(|| {
        let first = named("");
        let mut classes =
            objects.range::<&ObjectRef, _>(&first..).map_while(|(name, (object, _))| match &object.spec {
                Spec::IngressClass(class) => Some((*name, class.is_default)),
                _ => None,
            });
        classes.find(|(_, is_default)| *is_default).map(|(name, _)| name.clone())
    })
}

/// A warning for each class of another controller that a Gateway or an Ingress uses.
fn unserved(objects: &Objects<'_>, others: &BTreeMap<ObjectRef, &str>) -> Vec<Finding> {
    let mut users = BTreeMap::new();
    for (name, (object, _)) in objects.iter().filter(|_| !others.is_empty()) {
        let class = match &object.spec {
            Spec::Gateway(gateway) => Some(ObjectRef::new(ObjectKind::GatewayClass, "", &gateway.class)),
            Spec::Ingress(ingress) => class_of(objects, ingress),
            _ => None,
        };
        if let Some(class) = class {
            users.entry(class).or_insert(*name);
        }
    }
    let finding = |(class, controller): (&ObjectRef, &&str)| {
        let user = users.get(class)?;
        let (field, ours) = match class.kind {
            ObjectKind::GatewayClass => ("spec.controllerName", GATEWAY_CONTROLLER),
            _ => ("spec.controller", INGRESS_CONTROLLER),
        };
        let message = format!("{controller:?} is another controller, so meshgate does not serve {user}; use {ours}");
        Some(warning(code::OTHER_CONTROLLER, class, field, message))
    };
    others.iter().filter_map(finding).collect()
}

fn warning(code: &'static str, object: &ObjectRef, field: &str, message: String) -> Finding {
    let (object, field) = (Some(object.clone()), field.to_owned());
    Finding { code, severity: Severity::Warning, object, field, message, origin: String::new() }
}

fn as_route(spec: &Spec) -> Option<&HttpRoute> {
    match spec {
        Spec::HttpRoute(route)
        | Spec::GrpcRoute(route)
        | Spec::TlsRoute(route)
        | Spec::TcpRoute(route)
        | Spec::UdpRoute(route) => Some(route),
        _ => None,
    }
}

//! Looks up Ingresses, and decides which class serves each of them.

use crate::compile::INGRESS_CONTROLLER;
use crate::compile::codes;
use crate::compile::objects::store::Objects;
use crate::intent::{Finding, Ingress, IngressClass, Meta, Object, ObjectKind, Spec};
use crate::snapshot::{Key, Kind};

/// An Ingress with its metadata.
pub(crate) type IngressEntry<'a> = (&'a Meta, &'a Ingress);

/// Returns the key of an Ingress's resource.
pub(crate) fn key(meta: &Meta) -> Key {
    Key { kind: Kind::Ingress, namespace: meta.object.namespace.clone(), name: meta.object.name.clone() }
}

/// Looks up an Ingress by its key.
pub(crate) fn member<'a>(objects: &'a Objects, key: &Key) -> Option<IngressEntry<'a>> {
    as_member(objects.get(ObjectKind::Ingress, &key.namespace, &key.name)?)
}

/// Returns the object as an Ingress, if it is one.
pub(crate) fn as_member(object: &Object) -> Option<IngressEntry<'_>> {
    match &object.spec {
        Spec::Ingress(ingress) => Some((&object.meta, ingress)),
        _ => None,
    }
}

/// Returns the key of a class's implicit Gateway.
pub(crate) fn gateway_key(class: &Meta) -> Key {
    Key { kind: Kind::Gateway, namespace: "".into(), name: class.object.name.clone() }
}

/// Returns the class that serves an Ingress, whichever controller it belongs to, or a finding if there is none.
pub(crate) fn class_of<'a>(objects: &'a Objects, (meta, ingress): IngressEntry<'_>) -> Result<&'a Meta, Box<Finding>> {
    let field = "spec.ingressClassName";
    let served_by = |class: &'a Meta| {
        let also = |spec: &IngressClass| spec.also.iter().any(|name| **name == *class.object.name);
        objects.ingress_classes().find(|(_, spec)| also(spec)).map_or(class, |(meta, _)| meta)
    };
    match &ingress.class {
        Some(name) => match objects.get(ObjectKind::IngressClass, "", name) {
            Some(class) => Ok(served_by(&class.meta)),
            None => {
                let message = format!(
                    "IngressClass {name} does not exist, so nothing serves this Ingress; create it with controller \
                     {INGRESS_CONTROLLER}"
                );
                Err(Box::new(codes::CLASS_NOT_FOUND.at(&meta.object, field, message)))
            }
        },
        None => default_class(objects).map(served_by).ok_or_else(|| {
            let message = format!(
                "no class is named and there is no default IngressClass, so nothing serves this Ingress; name an \
                 IngressClass with controller {INGRESS_CONTROLLER}"
            );
            Box::new(codes::NO_INGRESS_CLASS.at(&meta.object, field, message))
        }),
    }
}

/// Returns whether an Ingress is served by a class other than its own (`meshgate.dev/also-serves`). Its status then
/// belongs to the other controller.
pub(crate) fn is_borrowed(objects: &Objects, class: &Meta, ingress: &Ingress) -> bool {
    match &ingress.class {
        Some(name) => **name != *class.object.name,
        None => default_class(objects).is_some_and(|default| default.object != class.object),
    }
}

/// Returns whether a class of this controller serves the Ingress.
pub(crate) fn is_of(objects: &Objects, controller: &str, member: IngressEntry<'_>) -> bool {
    let Ok(class) = class_of(objects, member) else { return false };
    objects.ingress_classes().any(|(meta, spec)| meta.object == class.object && spec.controller == controller)
}

/// Returns the default class. Of several, the newest and then the first by name wins, as in Kubernetes admission.
fn default_class(objects: &Objects) -> Option<&Meta> {
    let defaults = objects.ingress_classes().filter(|(_, class)| class.is_default).map(|(meta, _)| meta);
    defaults.min_by_key(|meta| (std::cmp::Reverse(meta.created.unwrap_or(0)), meta.object.name.clone()))
}

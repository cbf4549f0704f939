//! Looks up Ingresses, and decides which class serves each of them.

use crate::compile::INGRESS_CONTROLLER;
use crate::compile::codes;
use crate::compile::objects::store::Objects;
use crate::object::{Finding, Ingress, Meta, Object, ObjectKind, Spec};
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
    if let Some((class, _)) = ingress.serving_class(|| objects.ingress_classes()) {
        return Ok(class);
    }
    let field = "spec.ingressClassName";
    Err(Box::new(match &ingress.class {
        Some(name) => {
            let message = format!(
                "IngressClass {name} does not exist, so nothing serves this Ingress; create it with controller \
                 {INGRESS_CONTROLLER}"
            );
            codes::CLASS_NOT_FOUND.at(&meta.object, field, message)
        }
        None => {
            let message = format!(
                "no class is named and there is no default IngressClass, so nothing serves this Ingress; name an \
                 IngressClass with controller {INGRESS_CONTROLLER}"
            );
            codes::NO_INGRESS_CLASS.at(&meta.object, field, message)
        }
    }))
}

/// Returns whether an Ingress is served by a class other than its own (`meshgate.dev/also-serves`). Its status then
/// belongs to the other controller.
pub(crate) fn is_borrowed(objects: &Objects, class: &Meta, ingress: &Ingress) -> bool {
    match &ingress.class {
        Some(name) => **name != *class.object.name,
        None => ingress.own_class(objects.ingress_classes()).is_none_or(|(default, _)| default.object != class.object),
    }
}

/// Returns whether a class of this controller serves the Ingress.
pub(crate) fn is_of(objects: &Objects, controller: &str, member: IngressEntry<'_>) -> bool {
    let Ok(class) = class_of(objects, member) else { return false };
    objects.ingress_classes().any(|(meta, spec)| meta.object == class.object && spec.controller == controller)
}

/// The Gateway of the class that serves an Ingress, if any, and whether the Ingress [is borrowed](is_borrowed).
pub(crate) type Membership = Option<(Key, bool)>;

/// Returns the membership of each Ingress, in the order of [`Objects::ingresses`].
pub(crate) fn serving(objects: &Objects) -> Vec<Membership> {
    let of = |(_, ingress): IngressEntry<'_>| {
        let (class, _) = ingress.serving_class(|| objects.ingress_classes())?;
        Some((gateway_key(class), is_borrowed(objects, class, ingress)))
    };
    objects.ingresses().map(of).collect()
}

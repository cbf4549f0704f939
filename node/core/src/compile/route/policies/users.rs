//! Finds the Gateways and classes that serve an object, and what their operators allow outside the cluster.
//!
//! Only declarations are read. A Gateway that a route names counts even if it rejects the route.

use std::collections::BTreeMap;

use super::Inputs;
use crate::compile::gateway::{gateways, parameters};
use crate::compile::ingress_class::members;
use crate::compile::objects::grants::permitted;
use crate::compile::objects::store::Objects;
use crate::compile::route::parents;
use crate::intent::{DEFAULT_GATEWAYS, ParentRef};
use crate::object::{Object, ObjectKind, ObjectRef, Spec};
use crate::snapshot::ExternalAccess;

/// A Gateway, a class, or a Service with routes, and the addresses that it allows.
pub(super) type Server = (ObjectRef, ExternalAccess);

/// What a GatewayClass or IngressClass allows outside the cluster.
pub(super) fn class_access(objects: &Objects, kind: ObjectKind, class: &str) -> ExternalAccess {
    let external = parameters::of_class(objects, kind, class).ok().flatten().map(|parameters| &parameters.external);
    external.filter(|external| external.enabled).cloned().unwrap_or_default()
}

/// The current version of an object, or else what could be read of a rejected one.
pub(super) fn declared<'a>(objects: &'a Objects, name: &ObjectRef) -> Option<&'a Object> {
    objects.named(name).or_else(|| objects.rejections.get(name)?.draft.as_deref())
}

/// The servers of an object; empty if meshgate does not serve it. Each kind asks only kinds that are closer to a class.
pub(super) fn servers(inputs: Inputs<'_>, name: &ObjectRef) -> Vec<Server> {
    let (objects, settings) = (&inputs.world.objects, inputs.settings);
    let Some(object) = declared(objects, name) else { return Vec::new() };
    let own = |kind, class: &str| vec![(name.clone(), class_access(objects, kind, class))];
    match (name.kind, &object.spec) {
        (_, Spec::GatewayClass(class)) if class.controller_name == settings.controller_name => {
            own(name.kind, &name.name)
        }
        (_, Spec::IngressClass(class)) if class.controller == settings.ingress_controller => own(name.kind, &name.name),
        (_, Spec::Gateway(gateway)) if gateways::is_ours(objects, &settings.controller_name, gateway) => {
            own(ObjectKind::GatewayClass, &gateway.class)
        }
        (ObjectKind::ListenerSet, Spec::ListenerSet(set)) => {
            let namespace = set.parent.namespace.as_deref().unwrap_or(&name.namespace);
            servers(inputs, &ObjectRef::new(ObjectKind::Gateway, namespace, &set.parent.name))
        }
        (ObjectKind::Ingress, Spec::Ingress(ingress)) => {
            let class = members::class_of(objects, (&object.meta, ingress));
            class.map(|class| servers(inputs, &class.object)).unwrap_or_default()
        }
        (ObjectKind::GatewayParameters, _) => {
            naming_parameters(objects, name).flat_map(|user| servers(inputs, user)).collect()
        }
        (ObjectKind::RoutePolicy | ObjectKind::TelemetryPolicy, _) => {
            let targets = object.policy_links();
            let users = targets.iter().chain(objects.policy_links.of(name));
            let is_user = |user: &&ObjectRef| is_target(user.kind) || user.kind == ObjectKind::GatewayParameters;
            users.filter(is_user).flat_map(|user| servers(inputs, user)).collect()
        }
        (kind, spec) if kind.is_route() => {
            let parents = spec.as_route().into_iter().flat_map(|route| &route.parents);
            parents.flat_map(|parent| of_parent(inputs, name, parent)).collect()
        }
        _ => Vec::new(),
    }
}

/// The servers of the objects that refer to a backend, and may do so.
pub(super) fn servers_of_backend(inputs: Inputs<'_>, backend: &ObjectRef) -> BTreeMap<ObjectRef, ExternalAccess> {
    let (objects, to) = (&inputs.world.objects, (backend.kind, &*backend.namespace, &*backend.name));
    let referrers = objects.referrers.of(backend).filter(|from| permitted(objects, (from.kind, &from.namespace), to));
    referrers.flat_map(|from| servers(inputs, from)).collect()
}

/// Returns whether a RoutePolicy can target objects of a kind.
pub(super) fn is_target(kind: ObjectKind) -> bool {
    kind.is_route() || matches!(kind, ObjectKind::Gateway | ObjectKind::ListenerSet | ObjectKind::Ingress)
}

fn of_parent(inputs: Inputs<'_>, route: &ObjectRef, parent: &ParentRef) -> Vec<Server> {
    let objects = &inputs.world.objects;
    let named = |kind| ObjectRef::new(kind, parent.namespace.as_deref().unwrap_or(&route.namespace), &parent.name);
    if parent.name == DEFAULT_GATEWAYS {
        let defaults = objects.gateways().filter(|(_, gateway)| gateway.is_default);
        defaults.flat_map(|(meta, _)| servers(inputs, &meta.object)).collect()
    } else if parent.is_service() && objects.mesh {
        vec![(named(ObjectKind::Service), ExternalAccess::default())]
    } else {
        parents::kind(parent).map(|kind| servers(inputs, &named(kind))).unwrap_or_default()
    }
}

/// The classes and Gateways that name a GatewayParameters.
fn naming_parameters<'a>(objects: &'a Objects, parameters: &'a ObjectRef) -> impl Iterator<Item = &'a ObjectRef> {
    let kinds = [ObjectKind::GatewayClass, ObjectKind::IngressClass, ObjectKind::Gateway];
    kinds.into_iter().flat_map(|kind| objects.of(kind)).filter_map(move |object| {
        let named = parameters::reference(object)?.intended_parameters_object(&object.meta.object.namespace)?;
        (named == *parameters).then_some(&object.meta.object)
    })
}

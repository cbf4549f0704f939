//! Decides what must be recompiled after a change.
//!
//! - A Service or EndpointSlice maps directly to a resource.
//! - A route or Ingress affects only conflicting routes, and Ingresses that share its hosts or Services.
//! - A referenced object affects the objects that refer to it.
//! - A Gateway, ListenerSet or BackendTLSPolicy affects the others of its kind, and the routes that see a difference.
//! - An IngressClass or its settings affect the Gateways, and the Ingresses that it serves or served.
//! - For RoutePolicies and the experimental kinds, see [`super::dirty_policies`].
//! - For ServiceImports, see [`super::dirty_imports`].

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::compile::ingress::default_backend;
use crate::compile::ingress_class::classes::Classes;
use crate::compile::ingress_class::controller;
use crate::compile::ingress_class::members::{self, IngressEntry, Membership, as_member, gateway_key};
use crate::compile::ingress_class::paths::host;
use crate::compile::objects::convert;
use crate::compile::objects::grants::selected;
use crate::compile::objects::store::Objects;
use crate::compile::route::{implicit, policies, routes};
use crate::compile::world::World;
use crate::intent::{GrantFrom, GrantTo};
use crate::object::{Object, ObjectKind, ObjectRef, Spec};
use crate::snapshot::{Key, Kind};

/// The kinds whose statuses result from compiling the Gateways.
pub(crate) const OF_GATEWAYS: [ObjectKind; 4] =
    [ObjectKind::GatewayClass, ObjectKind::Gateway, ObjectKind::ListenerSet, ObjectKind::Mesh];

/// The kinds of backends whose status lists the Gateways that use them.
pub(super) const WITH_ANCESTORS: [ObjectKind; 2] = [ObjectKind::XBackend, ObjectKind::InferencePool];

/// The objects that must be recompiled.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    /// Objects that map directly to a resource.
    pub(crate) standalone: BTreeSet<ObjectRef>,
    /// Routes and Ingresses.
    pub(crate) units: BTreeSet<ObjectRef>,
    /// The Services that changed Ingresses have or had as backends.
    pub(crate) ingress_services: BTreeSet<ObjectRef>,
    /// Objects that the Gateways are compiled from.
    pub(crate) gateways: BTreeSet<ObjectRef>,
    /// BackendTLSPolicies.
    pub(crate) policies: BTreeSet<ObjectRef>,
    /// RoutePolicies and objects of the experimental kinds.
    pub(crate) policies_and_backends: BTreeSet<ObjectRef>,
    /// Whether all objects of these kinds must be compiled again, because the classes that serve them may have changed.
    pub(crate) all_policies_and_backends: bool,
    /// XBackends and InferencePools whose referrers must be compiled again. See [`Dirty::follow_backends`].
    pub(crate) backends: BTreeSet<ObjectRef>,
    /// The namespaces in which the RoutePolicies of an Ingress may have changed.
    pub(crate) ingress_policies: BTreeSet<Arc<str>>,
    /// IngressClasses whose Ingresses must all be recompiled, by the key of their Gateway.
    pub(crate) classes: BTreeSet<Key>,
    /// GatewayParameters and ConfigMaps that a class may depend on. See [`Dirty::follow_settings`].
    pub(crate) settings: BTreeSet<ObjectRef>,
    /// Whether a ConfigMap that restricts access changed. It gets findings even if no class names it.
    pub(crate) restrictions: bool,
    /// Whether a full compilation is needed.
    pub(crate) all: bool,
}

impl Dirty {
    /// Records that an object changed from `old`. `world` already holds the new version.
    pub(crate) fn note(&mut self, world: &mut World, name: ObjectRef, old: Option<&Object>) {
        let objects = &world.objects;
        let new = objects.get(name.kind, &name.namespace, &name.name);
        if old == new {
            return;
        }
        self.note_for_policies(objects, &name, old);
        self.note_for_imports(objects, &name, old);
        match name.kind {
            ObjectKind::EndpointSlice
            | ObjectKind::ServiceImport
            | ObjectKind::Pod
            | ObjectKind::NetworkPolicy
            | ObjectKind::ClusterNetworkPolicy
            | ObjectKind::EgressPolicy
            | ObjectKind::AuthorizationPolicy => drop(self.standalone.insert(name)),
            ObjectKind::Service => {
                if !same_shape(old, new) {
                    self.mark(past_aliases(objects, objects.referrers.of(&name)));
                }
                self.standalone.insert(name);
            }
            kind if kind.is_referenced_data() => {
                self.restrictions |= old.into_iter().chain(new).any(|map| controller::restricting(map).is_some());
                if !same_use(old, new) {
                    self.mark(objects.referrers.of(&name));
                }
                self.standalone.insert(name);
            }
            ObjectKind::ReferenceGrant => {
                let referrers = past_aliases(objects, objects.referrers.cross_namespace(&name.namespace));
                self.mark(referrers.filter(|from| !is_unit(from) || granted(old, from) != granted(new, from)));
            }
            ObjectKind::Namespace => {
                // Its labels decide which listeners allow its routes, and which Gateways allow its ListenerSets.
                let in_it = |kind| objects.in_namespace(kind, &name.name).map(|object| &object.meta.object);
                let [before, now] = [old, new].map(|object| object.map(|object| &object.meta.labels));
                if world.gateways.selectors().any(|selector| selected(selector, before) != selected(selector, now)) {
                    routes::KINDS.into_iter().for_each(|kind| self.mark(in_it(kind)));
                }
                self.mark(in_it(ObjectKind::ListenerSet));
                if old.is_some_and(implicit::is_enabled) != new.is_some_and(implicit::is_enabled) {
                    self.standalone.extend(in_it(ObjectKind::Service).cloned());
                }
                self.standalone.insert(name);
            }
            ObjectKind::Ingress => self.ingress(objects, &mut world.classes, name, (old, new)),
            kind if routes::KINDS.contains(&kind) => {
                // A GRPCRoute takes Service ports away from HTTPRoutes.
                let for_mesh =
                    old.into_iter().chain(new).filter(|it| kind == ObjectKind::GrpcRoute && it.is_for_mesh());
                for service in for_mesh.flat_map(Object::refers_to) {
                    self.mark(objects.referrers.of(&service).filter(|from| from.kind == ObjectKind::HttpRoute));
                }
                self.units.insert(name);
            }
            _ => self.mark([&name].into_iter()),
        }
    }

    /// Records the Ingresses that a change to an IngressClass moved, and the classes that they left and joined.
    pub(crate) fn note_moves(&mut self, objects: &Objects, before: Vec<Membership>) {
        for ((meta, _), (was, is)) in objects.ingresses().zip(before.into_iter().zip(members::serving(objects))) {
            if was != is {
                self.units.insert(meta.object.clone());
                self.classes.extend(was.into_iter().chain(is).map(|(class, _)| class));
            }
        }
    }

    /// Marks the classes that depend on the dirty settings. A class names GatewayParameters, which name ConfigMaps,
    /// which name other ConfigMaps.
    pub(crate) fn follow_settings(&mut self, objects: &Objects) {
        let mut open: Vec<ObjectRef> = self.settings.iter().cloned().collect();
        while let Some(name) = open.pop() {
            if name.kind == ObjectKind::GatewayParameters {
                let naming = objects
                    .ingress_classes()
                    .filter(|(_, class)| class.parameters.as_ref().is_some_and(|to| to.name == *name.name));
                self.classes.extend(naming.map(|(meta, _)| gateway_key(meta)));
            }
            for user in objects.referrers.of(&name) {
                let is_setting = matches!(user.kind, ObjectKind::GatewayParameters | ObjectKind::ConfigMap);
                if is_setting && self.settings.insert(user.clone()) {
                    open.push(user.clone());
                }
            }
        }
    }

    /// Returns whether the IngressClasses must be compiled again.
    pub(crate) fn concerns_classes(&self) -> bool {
        self.restrictions || !self.classes.is_empty()
    }

    /// Adds the canaries of dirty Ingresses, the main Ingresses of dirty canaries, and those that share a dirty
    /// Ingress's client certificate settings, or have one of its Services as their default backend.
    pub(crate) fn spread(&mut self, World { objects, classes, .. }: &World) {
        let members = self.units.iter().filter_map(|name| as_member(objects.named(name)?));
        self.ingress_services.extend(members.flat_map(default_backend::services));
        for service in std::mem::take(&mut self.ingress_services) {
            self.units.extend(default_backend::dependents(objects, &service));
        }
        let ingresses = self.units.iter().filter(|name| name.kind == ObjectKind::Ingress);
        let mut visited = BTreeSet::new();
        let company = ingresses.filter_map(|name| {
            let (meta, ingress) = as_member(objects.get(name.kind, &name.namespace, &name.name)?)?;
            let class = members::class_of(objects, (meta, ingress)).ok()?;
            let class = classes.get(&gateway_key(class))?;
            let mut company = class.canary_group(ingress);
            for at in ingress.options.tls.clients.iter().flat_map(|_| &ingress.paths).map(host) {
                // Thousands of Ingresses may share a host, so visit it once.
                if visited.insert((&class.meta.object, at.clone())) {
                    company.extend(class.sharing_client_certificates(&at));
                }
            }
            Some(company)
        });
        let company: Vec<Key> = company.flatten().collect();
        self.units.extend(company.into_iter().map(ingress_name));
    }

    /// Records that an object's rejection was added, changed or removed.
    pub(crate) fn note_rejection(&mut self, objects: &Objects, name: &ObjectRef) {
        self.note_for_policies(objects, name, None);
        match name.kind {
            kind if kind.is_referenced_data() => self.mark(objects.referrers.of(name)),
            ObjectKind::AuthorizationPolicy | ObjectKind::EgressPolicy => drop(self.standalone.insert(name.clone())),
            _ => self.mark([name].into_iter()),
        }
    }

    /// Records that objects must be compiled again, because something that they depend on changed.
    pub(crate) fn mark<'a>(&mut self, objects: impl Iterator<Item = &'a ObjectRef>) {
        for object in objects {
            if is_unit(object) {
                self.units.insert(object.clone());
            } else if OF_GATEWAYS.contains(&object.kind) {
                self.gateways.insert(object.clone());
            } else if object.kind == ObjectKind::BackendTlsPolicy {
                self.policies.insert(object.clone());
            } else if WITH_ANCESTORS.contains(&object.kind) {
                self.backends.insert(object.clone());
            } else if policies::KINDS.contains(&object.kind) {
                self.policies_and_backends.insert(object.clone());
            } else if object.kind == ObjectKind::IngressClass {
                self.classes.insert(Key::new(Kind::Gateway, "", &object.name));
            } else if object.kind == ObjectKind::GatewayParameters {
                self.gateways.insert(object.clone());
                self.settings.insert(object.clone());
            } else if object.kind == ObjectKind::ConfigMap {
                self.settings.insert(object.clone());
            }
        }
    }

    /// Records a changed Ingress, and the others that it affects. For example, a catch-all rule takes its host away
    /// from the default backends of other Ingresses.
    fn ingress(
        &mut self,
        objects: &Objects,
        classes: &mut Classes,
        name: ObjectRef,
        (old, new): (Option<&Object>, Option<&Object>),
    ) {
        let (old, new) = (old.and_then(as_member), new.and_then(as_member));
        self.units.insert(name);
        self.ingress_services.extend(old.into_iter().flat_map(default_backend::services));
        let class = |member: Option<IngressEntry<'_>>| members::class_of(objects, member?).ok().map(gateway_key);
        let (was, is) = (class(old), class(new));
        if was == is {
            self.replace(classes, is, old, new);
        } else {
            self.replace(classes, was, old, None);
            self.replace(classes, is, None, new);
        }
    }

    fn replace(
        &mut self,
        classes: &mut Classes,
        class: Option<Key>,
        old: Option<IngressEntry<'_>>,
        new: Option<IngressEntry<'_>>,
    ) {
        let Some(class) = class.and_then(|key| classes.get_mut(&key)) else { return };
        let (unused, passes) = (class.is_unused(), class.has_passthrough());
        self.units.extend(class.replace(old, new).into_iter().map(ingress_name));
        // In modes `service` and `host`, a class without Ingresses has no address. Passthrough needs the HTTPS port.
        if (class.is_unused(), class.has_passthrough()) != (unused, passes) {
            self.classes.insert(gateway_key(&class.meta));
        }
    }
}

/// Replaces each ExternalName Service among the referrers with the objects that use it as a backend.
pub(crate) fn past_aliases<'a>(
    objects: &'a Objects,
    referrers: impl Iterator<Item = &'a ObjectRef>,
) -> impl Iterator<Item = &'a ObjectRef> {
    referrers.flat_map(|name| {
        let alias = Some(name).filter(|name| name.kind == ObjectKind::Service);
        let users = alias.into_iter().flat_map(|alias| objects.referrers.of(alias)).filter(|user| uses_backends(user));
        alias.is_none().then_some(name).into_iter().chain(users)
    })
}

/// Returns whether the object is a route or an Ingress.
pub(crate) fn is_unit(object: &ObjectRef) -> bool {
    object.kind == ObjectKind::Ingress || routes::KINDS.contains(&object.kind)
}

/// Returns whether the object resolves references to backends.
pub(crate) fn uses_backends(object: &ObjectRef) -> bool {
    let others = [ObjectKind::Gateway, ObjectKind::ListenerSet, ObjectKind::RoutePolicy, ObjectKind::TelemetryPolicy];
    is_unit(object) || others.contains(&object.kind) || object.kind == ObjectKind::InferencePool
}

/// Returns the entries of a ReferenceGrant for the namespace of `from`, and the targets that they may use.
fn granted<'a>(grant: Option<&'a Object>, from: &ObjectRef) -> Option<(Vec<&'a GrantFrom>, &'a [GrantTo])> {
    let Spec::ReferenceGrant(grant) = &grant?.spec else { return None };
    let kinds: Vec<&GrantFrom> = grant.from.iter().filter(|one| one.namespace == *from.namespace).collect();
    (!kinds.is_empty()).then_some((kinds, grant.to.as_slice()))
}

fn ingress_name(Key { namespace, name, .. }: Key) -> ObjectRef {
    ObjectRef { kind: ObjectKind::Ingress, namespace, name }
}

/// Returns whether both versions of a Service exist and resolve references in the same way.
fn same_shape(old: Option<&Object>, new: Option<&Object>) -> bool {
    match (old.map(|object| &object.spec), new.map(|object| &object.spec)) {
        (Some(Spec::Service(before)), Some(Spec::Service(after))) => convert::same_shape(before, after),
        _ => false,
    }
}

/// Returns whether both versions of a Secret or CA bundle satisfy the same references, so that only the content
/// differs.
fn same_use(old: Option<&Object>, new: Option<&Object>) -> bool {
    match (old.map(|object| &object.spec), new.map(|object| &object.spec)) {
        (Some(Spec::Certificate(old)), Some(Spec::Certificate(new))) => {
            // The names decide which of an Ingress's unlisted hosts the certificate serves.
            old.authorities.is_empty() == new.authorities.is_empty()
                && old.revocations.is_empty() == new.revocations.is_empty()
                && old.dns_names == new.dns_names
        }
        (Some(Spec::TrustBundle(old)), Some(Spec::TrustBundle(new))) => {
            old.revocations.is_empty() == new.revocations.is_empty()
        }
        _ => false,
    }
}

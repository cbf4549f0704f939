//! Says whether an object is served, and if not, why. `meshctl wait` asks this before it waits for peers.

use std::collections::BTreeSet;

use super::policy_summary::has_rules;
use super::{Compiler, route};
use crate::compile::diagnostics::status::{ACCEPTED, PROGRAMMED};
use crate::compile::gateway::gateways;
use crate::compile::ingress_class::members::{class_of, gateway_key};
use crate::compile::objects::{certificates, imports};
use crate::compile::route::{policies, routes};
use crate::compile::{MESH_CONTROLLER, codes};
use crate::intent::IngressClass;
use crate::object::{Ingress, Meta, Object, ObjectKind, ObjectRef, Service, Spec};
use crate::resource::Resource;
use crate::snapshot::{Key, Kind, Listener};

/// A socket through which a route is served.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteSocket {
    /// The Gateway, or the [`Kind::Frontend`] of a Service.
    pub gateway: Key,
    /// The listener's port; `None` if the Gateway has no other port.
    pub port: Option<u16>,
}

impl Compiler {
    /// Returns why nothing serves an object; `None` if it is served or has no valid version.
    pub fn reason_not_served(&self, name: &ObjectRef) -> Option<String> {
        let object = self.world.objects.get(name.kind, &name.namespace, &name.name)?;
        let Object { meta, spec } = object;
        const LEFT_TO_POD_NETWORK: &str = "no Service has routes, so it is left to the pod network";
        let unless_published = |kind, why: &str| {
            (!self.resources.contains_key(&Key::new(kind, &name.namespace, &name.name))).then(|| why.to_owned())
        };
        match spec {
            Spec::GatewayClass(class) => foreign(name, &class.controller_name, &self.settings.controller_name),
            Spec::Mesh(mesh) => {
                foreign(name, &mesh.controller_name, MESH_CONTROLLER).or_else(|| self.refusal(name, ""))
            }
            Spec::IngressClass(class) => self.foreign_ingress_class(name, class),
            Spec::Gateway(_) if self.resources.contains_key(&gateways::key(meta)) => None,
            Spec::Gateway(gateway) => self
                .refusal(name, "")
                .or_else(|| self.missing_or_unserved(&ObjectRef::new(ObjectKind::GatewayClass, "", &gateway.class))),
            Spec::ListenerSet(set) => self.refusal(name, "").or_else(|| {
                let namespace = set.parent.namespace.as_deref().unwrap_or(&name.namespace);
                self.missing_or_unserved(&ObjectRef::new(ObjectKind::Gateway, namespace, &set.parent.name))
            }),
            Spec::Ingress(ingress) => self.unserved_ingress(meta, ingress),
            Spec::BackendTlsPolicy(_) => self.unused_policy(object),
            Spec::EndpointSlice(_) if self.resources.contains_key(&imports::endpoints_key(name)) => None,
            Spec::EndpointSlice(slice) if slice.service.is_none() && object.labeled_import().is_some() => {
                object.labeled_import().map(|import| format!("{import} does not exist"))
            }
            Spec::EndpointSlice(_) => {
                unless_published(Kind::Endpoints, "it has no label kubernetes.io/service-name, so no Service uses it")
            }
            Spec::Pod(_) => unless_published(Kind::Workload, "it is not running, or no policy or mesh route needs it"),
            Spec::NetworkPolicy(_) => unless_published(Kind::NetworkPolicy, LEFT_TO_POD_NETWORK),
            Spec::ClusterNetworkPolicy(_) => unless_published(Kind::CLUSTER_NETWORK_POLICY, LEFT_TO_POD_NETWORK),
            Spec::EgressPolicy(_) => unless_published(Kind::EGRESS_POLICY, "no pod is in the ambient mesh"),
            _ if policies::KINDS.contains(&name.kind) => self.unused_policy_or_backend(name),
            _ if name.kind.is_route() => self.unserved_route(object),
            _ if name.kind.is_referenced_data() => self.unused_secret(name),
            _ => None,
        }
    }

    /// Returns the sockets through which a route, Ingress or ListenerSet is served. Other objects have none.
    pub fn sockets(&self, name: &ObjectRef) -> Vec<RouteSocket> {
        let object = self.world.objects.get(name.kind, &name.namespace, &name.name);
        if let Some(Spec::ListenerSet(set)) = object.map(|object| &object.spec) {
            let namespace = set.parent.namespace.as_deref().unwrap_or(&name.namespace);
            let gateway = Key::new(Kind::Gateway, namespace, &set.parent.name);
            return set
                .listeners
                .iter()
                .map(|it| RouteSocket { gateway: gateway.clone(), port: Some(it.port) })
                .collect();
        }
        if let Some(Object { meta, spec: Spec::Ingress(ingress) }) = object
            && ingress.options.canary.is_some()
            && let Ok(class) = class_of(&self.world.objects, (meta, ingress))
        {
            // A canary has no resource of its own.
            let listeners = self.world.classes.get(&gateway_key(class)).into_iter().flat_map(|it| &it.listeners);
            return listeners.map(|it| RouteSocket { gateway: gateway_key(class), port: Some(it.port) }).collect();
        }
        let compiled = self.resources.get(&routes::key(name)).and_then(route).filter(|_| has_rules(name));
        let sockets = compiled.into_iter().flat_map(|route| &route.attachments).map(|attachment| {
            let listeners = self.served_listeners(&attachment.gateway);
            let port = listeners.iter().find(|listener| listener.name == attachment.listener).map(|found| found.port);
            let port = port.filter(|port| listeners.iter().any(|other| other.port != *port));
            RouteSocket { gateway: attachment.gateway.clone(), port }
        });
        sockets.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Why some requests for a served route or Ingress fail. Empty for other objects.
    pub fn problems_of_route(&self, name: &ObjectRef) -> Vec<String> {
        let Some(object) = self.world.objects.named(name).filter(|_| has_rules(name)) else { return Vec::new() };
        let mut problems = self.unserved_listeners(&routes::key(name));
        let empty = BTreeSet::from_iter(object.refers_to()).into_iter().filter(|it| self.lacks_endpoints(it));
        problems.extend(empty.map(|service| format!("{} has no ready endpoint", service.reference())));
        problems
    }

    fn lacks_endpoints(&self, service: &ObjectRef) -> bool {
        let objects = &self.world.objects;
        if let Some(import) = objects.service_import(service) {
            let mut slices = objects.in_namespace(ObjectKind::EndpointSlice, &service.namespace);
            let has_ready = |object: &Object| {
                matches!(&object.spec, Spec::EndpointSlice(slice) if slice.endpoints.iter().any(|it| it.ready))
                    && imports::owner(objects, object).as_ref() == Some(service)
            };
            // Without slices, the route either dials `spec.ips` or has a finding.
            return !imports::lacks_slices(objects, service, import) && !slices.any(has_ready);
        }
        let has_ready = |slice: &Object| match &slice.spec {
            Spec::EndpointSlice(slice) => {
                slice.service.as_deref() == Some(&*service.name) && slice.endpoints.iter().any(|it| it.ready)
            }
            _ => false,
        };
        let needs_endpoints = |it: &Service| it.external_name.is_none() && it.endpoint_wait.is_none();
        matches!(objects.named(service).map(|it| &it.spec), Some(Spec::Service(it)) if needs_endpoints(it))
            && !objects.in_namespace(ObjectKind::EndpointSlice, &service.namespace).any(has_ready)
    }

    fn unserved_listeners(&self, key: &Key) -> Vec<String> {
        let listeners = self.units.get(key).into_iter().flat_map(|unit| &unit.attached);
        let reasons = listeners.filter_map(|(owner, listener)| {
            let why = self.refusal(owner, listener)?;
            Some(format!("listener {listener} of {owner} is not served: {why}"))
        });
        reasons.collect()
    }

    pub(super) fn served_listeners(&self, gateway: &Key) -> &[Listener] {
        match self.resources.get(gateway) {
            Some(Resource::Gateway(gateway)) => gateway.listeners.as_slice(),
            _ => &[],
        }
    }

    /// The first condition that says why an object, or its listener or parent `scope`, is not served.
    pub(super) fn refusal(&self, name: &ObjectRef, scope: &str) -> Option<String> {
        let mut conditions = self.reports.status(name)?.conditions.iter().filter(|it| it.scope == scope && !it.status);
        let found = conditions.find(|condition| matches!(condition.kind, ACCEPTED | PROGRAMMED))?;
        Some(format!("{} ({})", found.message, found.reason))
    }

    /// Why a class or parent does not serve the objects that name it.
    pub(super) fn missing_or_unserved(&self, name: &ObjectRef) -> Option<String> {
        match self.world.objects.get(name.kind, &name.namespace, &name.name).map(|object| &object.spec) {
            None => Some(format!("{name} does not exist")),
            Some(Spec::GatewayClass(_)) => self.reason_not_served(name),
            Some(_) => self.reason_not_served(name).map(|why| format!("{name} is not served: {why}")),
        }
    }

    fn foreign_ingress_class(&self, name: &ObjectRef, class: &IngressClass) -> Option<String> {
        let ours = &self.settings.ingress_controller;
        let adopts = |other: &IngressClass| other.controller == *ours && other.also.iter().any(|it| **it == *name.name);
        let is_adopted = self.world.objects.ingress_classes().any(|(_, other)| adopts(other));
        foreign(name, &class.controller, ours).filter(|_| !is_adopted)
    }

    fn unserved_ingress(&self, meta: &Meta, ingress: &Ingress) -> Option<String> {
        let class = match class_of(&self.world.objects, (meta, ingress)) {
            Ok(class) => class,
            Err(finding) => return Some(finding.message),
        };
        if !self.world.classes.contains_key(&gateway_key(class)) {
            return self.reason_not_served(&class.object).or_else(|| Some(format!("{} is not served", class.object)));
        }
        let key = routes::key(&meta.object);
        if ingress.options.canary.is_none() {
            let why = "it has no rules, or its class has no address";
            return (!self.resources.contains_key(&key)).then(|| why.to_owned());
        }
        // A canary's rules are in the resource of its main Ingress.
        let findings = self.units.get(&key)?.findings.iter();
        let unused: Vec<_> = findings.filter(|finding| finding.code == codes::CANARY_UNUSED.id).collect();
        unused.first().filter(|_| unused.len() >= ingress.paths.len()).map(|finding| finding.message.clone())
    }

    fn unserved_route(&self, object: &Object) -> Option<String> {
        let name = &object.meta.object;
        let key = routes::key(name);
        if self.resources.contains_key(&key) {
            return None;
        }
        let mut reasons = self.unserved_listeners(&key);
        if reasons.is_empty() {
            let parents = object.spec.as_route()?.parents.iter().filter_map(|parent| {
                let kind =
                    ObjectKind::ALL.iter().find(|kind| kind.group() == parent.group && kind.name() == parent.kind);
                let namespace = parent.namespace.as_deref().unwrap_or(&name.namespace);
                let kind = kind.filter(|kind| !kind.is_route() && parent.name != crate::intent::DEFAULT_GATEWAYS)?;
                self.missing_or_unserved(&ObjectRef::new(*kind, namespace, &parent.name))
            });
            reasons.extend(parents);
        }
        Some(if reasons.is_empty() { "no parent accepts it".to_owned() } else { reasons.join("; ") })
    }

    /// A BackendTLSPolicy has an effect only on Services that a served route leads to.
    fn unused_policy(&self, object: &Object) -> Option<String> {
        let targets = object.refers_to().into_iter().filter(|target| target.kind == ObjectKind::Service);
        let mut services = targets.map(|target| Key::new(Kind::Service, &target.namespace, &target.name));
        let is_used = services.any(|service| self.ancestors.of(&service).next().is_some());
        (!is_used).then(|| "no route that meshgate serves leads to its Services".to_owned())
    }

    /// A policy or XBackend has an effect only if it is accepted for one of its ancestors.
    fn unused_policy_or_backend(&self, name: &ObjectRef) -> Option<String> {
        let ancestors = self.reports.status(name).into_iter().flat_map(|status| &status.parents);
        let refusals: Vec<String> = ancestors.map(|it| self.refusal(name, &it.scope)).collect::<Option<_>>()?;
        Some(refusals.into_iter().next().unwrap_or_else(|| "nothing that meshgate serves uses it".to_owned()))
    }

    fn unused_secret(&self, name: &ObjectRef) -> Option<String> {
        let is_published = certificates::keys(name).any(|key| self.resources.contains_key(&key));
        // Passwords are part of the resource of an Ingress or RoutePolicy.
        let is_served = |user: &ObjectRef| {
            matches!(user.kind, ObjectKind::Ingress | ObjectKind::RoutePolicy) && self.reason_not_served(user).is_none()
        };
        let is_used = is_published || self.world.objects.referrers.of(name).any(is_served);
        (!is_used).then(|| "nothing that meshgate serves uses it".to_owned())
    }
}

fn foreign(class: &ObjectRef, controller: &str, ours: &str) -> Option<String> {
    (controller != ours).then(|| format!("{class} belongs to the controller {controller:?}, and meshgate is {ours:?}"))
}

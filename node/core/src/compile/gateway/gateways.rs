//! Compiles the Gateways of meshgate's GatewayClasses: their listeners, addresses and conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::addresses::{Allocation, AllocationRequest};
use super::listeners::{self, Section};
use super::{addresses, listener_sets, parameters, unavailable};
use crate::compile::diagnostics::status::{
    ACCEPTED, DEFAULT_GATEWAY, INSECURE_FRONTEND, PROGRAMMED, RESOLVED_REFS, SUPPORTED_VERSION, condition_false,
    condition_true, condition_true_with, status,
};
use crate::compile::objects::attached::PolicyEffect;
use crate::compile::objects::certificates::{self, CertificateRefError};
use crate::compile::objects::store::Objects;
use crate::compile::{Condition, MESH_CONTROLLER, Routability, ServiceRequirements, Settings, codes, features};
use crate::intent::{self, ParentRef, ServiceParameters};
use crate::object::{self, Finding, GatewayParameters, Meta, ObjectKind, ObjectRef, ObjectStatus, Spec};
use crate::resource::{Gateway, Resource};
use crate::snapshot::{Attachment, ClientValidationMode, ExternalAccess, Key, Kind};

/// The Gateways and ListenerSets that routes can attach to.
#[derive(Debug, Default)]
pub(crate) struct Gateways {
    gateways: Parents,
    /// The ListenerSets that name one of these Gateways.
    sets: Parents,
    /// The default Gateways, for routes with `useDefaultGateways`.
    defaults: Vec<ObjectRef>,
    /// The Gateways on which header regexes must match the whole value.
    full_header_match: BTreeSet<Key>,
    /// The Gateways that set `Client-Cert`. An older peer must not serve their routes.
    pub(crate) forwarding_certificates: BTreeSet<Key>,
    /// Whether any listener checks client certificates against revocation lists.
    pub(crate) have_revocation_lists: bool,
    /// The Gateways whose class allows backends outside the cluster.
    external: BTreeMap<Key, ExternalAccess>,
}

/// By namespace and name.
type Parents = BTreeMap<Arc<str>, BTreeMap<Arc<str>, Parent>>;

/// A Gateway or ListenerSet as a parent of routes.
#[derive(Debug)]
pub(crate) struct Parent {
    /// The Gateway's key.
    pub(crate) key: Key,
    /// The object that declares the listeners.
    pub(crate) object: ObjectRef,
    /// Its listeners, in declared order.
    pub(crate) sections: Vec<Section>,
}

impl Gateways {
    /// Records the parameters of a Gateway that its routes depend on.
    fn note_parameters(&mut self, key: &Key, parameters: &GatewayParameters) {
        self.full_header_match.extend((parameters.full_header_match == Some(true)).then(|| key.clone()));
        self.forwarding_certificates.extend(parameters.parameters.forwards_certificates().then(|| key.clone()));
    }

    /// Returns a Gateway, if this controller manages it.
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<&Parent> {
        self.gateways.get(namespace)?.get(name)
    }

    /// Returns parent references to the default Gateways.
    pub(crate) fn defaults(&self) -> impl Iterator<Item = ParentRef> {
        self.defaults.iter().map(|gateway| ParentRef {
            group: gateway.kind.group().to_owned(),
            kind: gateway.kind.name().to_owned(),
            namespace: Some(gateway.namespace.as_ref().to_owned()),
            name: gateway.name.as_ref().to_owned(),
            section_name: None,
            port: None,
        })
    }

    /// Returns whether a Gateway has the parameter `headerRegexMatch: Full`.
    pub(crate) fn matches_full_headers(&self, gateway: &Key) -> bool {
        self.full_header_match.contains(gateway)
    }

    /// Returns what all of a route's parents allow outside the cluster. They share the compiled rules.
    pub(crate) fn external_access(&self, attachments: &[Attachment]) -> ExternalAccess {
        let each = attachments.iter().map(|to| self.external.get(&to.gateway).cloned().unwrap_or_default());
        each.reduce(|all, one| all.common(&one)).unwrap_or_default()
    }

    /// Returns whether a Gateway has the same parameters in both, as far as its routes depend on them.
    pub(crate) fn has_parameters_of(&self, other: &Gateways, gateway: &Key) -> bool {
        self.matches_full_headers(gateway) == other.matches_full_headers(gateway)
            && self.forwarding_certificates.contains(gateway) == other.forwarding_certificates.contains(gateway)
            && self.external.get(gateway) == other.external.get(gateway)
    }

    /// Returns whether an object is a default Gateway.
    pub(crate) fn is_default(&self, object: &ObjectRef) -> bool {
        self.defaults.contains(object)
    }

    /// Returns the keys of all Gateways, served or not.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.gateways.values().flat_map(BTreeMap::values).map(|parent| &parent.key)
    }

    /// Returns all Gateways and ListenerSets.
    pub(crate) fn parents(&self) -> impl Iterator<Item = &Parent> {
        self.gateways.values().chain(self.sets.values()).flat_map(BTreeMap::values)
    }

    /// Returns a Gateway or ListenerSet.
    pub(crate) fn parent(&self, object: &ObjectRef) -> Option<&Parent> {
        match object.kind {
            ObjectKind::ListenerSet => self.set(&object.namespace, &object.name),
            _ => self.get(&object.namespace, &object.name),
        }
    }

    /// Returns the effect of the policies and filters of a Gateway's or ListenerSet's listener.
    pub(crate) fn effect(&self, owner: &ObjectRef, listener: &str) -> Option<&PolicyEffect> {
        Some(&self.parent(owner)?.sections.iter().find(|section| section.name == listener)?.effect)
    }

    /// Records that effect.
    pub(crate) fn set_effect(&mut self, owner: &ObjectRef, listener: &str, effect: PolicyEffect) {
        let all = if owner.kind == ObjectKind::ListenerSet { &mut self.sets } else { &mut self.gateways };
        let parent = all.get_mut(&owner.namespace).and_then(|all| all.get_mut(&owner.name));
        if let Some(section) = parent.into_iter().flat_map(|it| &mut it.sections).find(|it| it.name == listener) {
            section.effect = effect;
        }
    }

    /// Returns the selectors by which listeners allow the routes of namespaces.
    pub(crate) fn selectors(&self) -> impl Iterator<Item = &intent::LabelSelector> {
        self.parents().flat_map(|parent| &parent.sections).filter_map(|section| match &section.namespaces {
            intent::AllowedNamespaces::Selector(selector) => Some(selector),
            _ => None,
        })
    }

    /// Returns a ListenerSet, if this controller manages its Gateway.
    pub(crate) fn set(&self, namespace: &str, name: &str) -> Option<&Parent> {
        self.sets.get(namespace)?.get(name)
    }
}

/// The result of compiling all Gateways.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// The parents for routes.
    pub(crate) gateways: Gateways,
    /// The resources for the snapshot.
    pub(crate) resources: Vec<(Key, Resource)>,
    /// Findings about classes, Gateways and ListenerSets.
    pub(crate) findings: Vec<Finding>,
    /// Their statuses.
    pub(crate) statuses: Vec<ObjectStatus>,
}

/// The key of a Gateway's resource.
pub(crate) fn key(meta: &Meta) -> Key {
    Key { kind: Kind::Gateway, namespace: meta.object.namespace.clone(), name: meta.object.name.clone() }
}

/// Returns this controller's GatewayClasses.
fn our_classes<'a>(
    objects: &'a Objects,
    controller: &str,
) -> impl Iterator<Item = (&'a Meta, &'a intent::GatewayClass)> {
    objects.of(ObjectKind::GatewayClass).filter_map(move |object| match &object.spec {
        Spec::GatewayClass(class) if class.controller_name == controller => Some((&object.meta, class)),
        _ => None,
    })
}

/// Returns the names of this controller's GatewayClasses.
fn classes<'a>(objects: &'a Objects, controller: &str) -> BTreeSet<&'a str> {
    our_classes(objects, controller).map(|(meta, _)| &*meta.object.name).collect()
}

/// Returns the statuses of meshgate's XMeshes.
fn meshes(objects: &Objects) -> impl Iterator<Item = ObjectStatus> {
    objects.of(ObjectKind::Mesh).filter_map(|object| match &object.spec {
        Spec::Mesh(mesh) if mesh.controller_name == MESH_CONTROLLER => {
            let accepted = match &mesh.parameters {
                Some(_) => condition_false(
                    "",
                    ACCEPTED,
                    "InvalidParameters",
                    "an XMesh takes no parameters; remove parametersRef",
                ),
                None => condition_true_with("", ACCEPTED, "Accepted", "meshgate serves the routes of Services"),
            };
            Some(ObjectStatus { features: features::MESH, ..status(&object.meta, None, vec![accepted]) })
        }
        _ => None,
    })
}

/// Returns whether a Gateway's class belongs to this controller.
pub(crate) fn is_ours(objects: &Objects, controller: &str, gateway: &object::Gateway) -> bool {
    our_classes(objects, controller).any(|(meta, _)| *meta.object.name == *gateway.class)
}

/// The status of a GatewayClass.
fn class(meta: &Meta, unresolved: Option<String>) -> ObjectStatus {
    let accepted = match unresolved {
        Some(message) => condition_false("", ACCEPTED, "InvalidParameters", message),
        None => condition_true("", ACCEPTED, "Accepted"),
    };
    let conditions = vec![accepted, condition_true("", SUPPORTED_VERSION, "SupportedVersion")];
    ObjectStatus { features: features::SUPPORTED, ..status(meta, None, conditions) }
}

/// Returns the address and port requirements of this controller's Gateways.
pub(crate) fn wanted<'a>(objects: &'a Objects, settings: &Settings) -> Vec<AllocationRequest<'a>> {
    let classes = classes(objects, &settings.controller_name);
    let ours = objects.gateways().filter(|(_, gateway)| classes.contains(gateway.class.as_str()));
    let wanted = ours.map(|(meta, gateway)| AllocationRequest {
        key: key(meta),
        created: meta.created,
        requested: &gateway.addresses,
        ports: addresses::declared_ports(
            gateway.listeners.iter().chain(listener_sets::taken(objects, meta, gateway).flat_map(|set| &set.listeners)),
            settings.http3,
        ),
    });
    wanted.collect()
}

/// Compiles this controller's Gateways.
pub(crate) fn compile(objects: &Objects, controller: &str, mut allotments: BTreeMap<Key, Allocation>) -> Output {
    let classes = classes(objects, controller);
    let mut output = Output::default();
    for (meta, spec) in our_classes(objects, controller) {
        let unresolved =
            spec.parameters.as_ref().and_then(|reference| parameters::resolve(objects, "", reference).err());
        let finding = |message: &String| {
            // Its Gateways are served without the parameters: one bad reference must not take down every team's
            // Gateway.
            codes::PARAMETERS_UNKNOWN.at(&meta.object, "spec.parametersRef", message.clone())
        };
        output.findings.extend(unresolved.iter().map(finding));
        output.statuses.push(class(meta, unresolved));
    }
    output.statuses.extend(meshes(objects));
    output.findings.extend(listener_sets::without_gateway(objects));
    for (meta, gateway) in objects.gateways() {
        if classes.contains(gateway.class.as_str()) {
            let allotment = allotments.remove(&key(meta)).unwrap_or_default();
            output.add(objects, meta, gateway, allotment);
        } else if objects.get(ObjectKind::GatewayClass, "", &gateway.class).is_none() {
            let message = format!(
                "GatewayClass {} does not exist, so nothing serves this Gateway; create it with controllerName {}",
                gateway.class,
                crate::compile::GATEWAY_CONTROLLER
            );
            output.findings.push(codes::CLASS_NOT_FOUND.at(&meta.object, "spec.gatewayClassName", message));
        }
    }
    output
}

impl Output {
    fn add(&mut self, objects: &Objects, meta: &Meta, gateway: &object::Gateway, allotment: Allocation) {
        let key = key(meta);
        let (mut checked, places) = listeners::check(objects, meta, gateway);
        checked.remove_unavailable(meta, &gateway.listeners, &allotment);
        let mut sets = listener_sets::check(objects, meta, gateway, places, &allotment);
        let of_sets = Vec::from_iter(sets.iter().flat_map(|set| set.checked.listeners.iter().cloned()));
        let (client_certificate, unshown) = client_certificate(objects, meta, gateway, &mut checked.findings);
        self.findings.append(&mut checked.findings);
        self.findings.extend(unavailable::findings(meta, &allotment));
        let (parameters, refusal) = match parameters::of(objects, meta, gateway) {
            Ok(parameters) => (parameters, None),
            Err(message) => (GatewayParameters::default(), Some(message)),
        };
        let mut conditions = conditions(gateway, &checked, refusal.as_deref());
        if let Some(condition) = unshown {
            conditions.retain(|other| other.kind != condition.kind);
            conditions.push(condition);
        }
        let of_addresses = unavailable::conditions(&allotment);
        conditions.retain(|condition| !of_addresses.iter().any(|other| other.kind == condition.kind));
        let programmable = of_addresses.is_empty();
        conditions.extend(of_addresses);
        let mut address = allotment.address;
        if let Some(message) = refusal {
            // The missing parameters could change anything, so serving without them could be wrong.
            let field = "spec.infrastructure.parametersRef";
            self.findings.push(codes::PARAMETERS_UNKNOWN.at(&meta.object, field, message));
            conditions.retain(|condition| condition.kind != PROGRAMMED);
            conditions.push(condition_false("", PROGRAMMED, "Invalid", "the Gateway is not accepted"));
            address = None;
        } else if programmable && checked.listeners.is_empty() && of_sets.is_empty() {
            conditions.push(condition_false("", PROGRAMMED, "Invalid", "no listener can be served"));
        }
        let has_address = address.is_some();
        self.gateways.note_parameters(&key, &parameters);
        self.gateways.external.extend(parameters.external.enabled.then(|| (key.clone(), parameters.external.clone())));
        match address {
            Some(address) => {
                let mut resource = Gateway::new(address, checked.listeners.into_iter().chain(of_sets).collect());
                resource.generation = meta.generation;
                resource.client_certificate = client_certificate;
                resource.parameters = parameters.parameters;
                resource.options = parameters::options(objects, &key);
                self.resources.push((key.clone(), Resource::Gateway(Box::new(resource))));
            }
            None => checked.sections.iter_mut().for_each(|section| section.served = false),
        }
        self.gateways.defaults.extend(gateway.is_default.then(|| meta.object.clone()));
        conditions.append(&mut checked.conditions);
        let attached_sets =
            u32::try_from(sets.iter().filter(|set| has_address && set.is_accepted()).count()).unwrap_or(u32::MAX);
        for mut set in sets.drain(..) {
            self.findings.append(&mut set.checked.findings);
            let (status, parent) = set.finish(&key, has_address);
            let object = &parent.object;
            let sets = self.gateways.sets.entry(object.namespace.clone()).or_default();
            sets.insert(object.name.clone(), parent);
            self.statuses.push(status);
        }
        self.statuses.push(ObjectStatus {
            gateway: Some(key.clone()),
            listeners: checked.statuses,
            service_requirements: Some(service_requirements(objects, (meta, gateway), parameters.service)),
            attached_sets,
            ..status(meta, has_address.then(|| key.clone()), conditions)
        });
        let (namespace, name) = (key.namespace.clone(), key.name.clone());
        let parent = Parent { key, object: meta.object.clone(), sections: checked.sections };
        self.gateways.gateways.entry(namespace).or_default().insert(name, parent);
    }
}

/// Resolves the client certificate for upstream TLS. If that fails, returns its last known good version, if any, and a
/// condition that reports the error.
fn client_certificate(
    objects: &Objects,
    meta: &Meta,
    gateway: &object::Gateway,
    findings: &mut Vec<Finding>,
) -> (Option<Key>, Option<Condition>) {
    let Some(reference) = &gateway.client_certificate else { return (None, None) };
    match certificates::certificate(objects, meta, reference) {
        Ok(key) => (Some(key), None),
        Err(CertificateRefError { code, part, reason, message, last_good: kept }) => {
            let field = format!("spec.tls.backend.clientCertificateRef.{part}");
            findings.push(code.at(&meta.object, field, message.clone()));
            let reason = if reason == "InvalidCertificateRef" { "InvalidClientCertificateRef" } else { reason };
            (kept.map(|key| *key), Some(condition_false("", RESOLVED_REFS, reason, message)))
        }
    }
}

fn service_requirements(
    objects: &Objects,
    (meta, gateway): (&Meta, &object::Gateway),
    service: ServiceParameters,
) -> ServiceRequirements {
    let addresses = gateway.addresses.iter().filter_map(|address| address.value.as_deref()?.parse().ok());
    let within = gateway.addresses.iter().filter(|address| address.routability.is_some()).count();
    let reach = match within {
        0 => Routability::Default,
        all if all == gateway.addresses.len() => Routability::Cluster,
        _ => Routability::Both,
    };
    let (infrastructure, addresses) = (gateway.infrastructure.clone(), addresses.collect());
    let of_class = parameters::of_class(objects, ObjectKind::GatewayClass, &gateway.class);
    let unsettled = of_class.is_err() || parameters::of(objects, meta, gateway).is_err();
    ServiceRequirements { infrastructure, service, addresses, reach, unsettled }
}

/// Returns the Gateway-level conditions that do not depend on its address.
fn conditions(
    gateway: &object::Gateway,
    checked: &listeners::ValidatedListeners,
    refusal: Option<&str>,
) -> Vec<Condition> {
    let accepted = match refusal {
        Some(message) => condition_false("", ACCEPTED, "InvalidParameters", message),
        None => accepted(checked.accepted, gateway.listeners.len()),
    };
    let mut conditions = vec![accepted];
    let unresolved = |condition: &&Condition| condition.kind == RESOLVED_REFS && !condition.status;
    conditions.push(match checked.conditions.iter().find(unresolved) {
        Some(condition) => {
            let message = format!("listener {}: {}", condition.scope, condition.message);
            condition_false("", RESOLVED_REFS, "ListenersNotResolved", message)
        }
        None => condition_true("", RESOLVED_REFS, "ResolvedRefs"),
    });
    if gateway.is_default {
        conditions.push(condition_true_with(
            "",
            DEFAULT_GATEWAY,
            DEFAULT_GATEWAY,
            "the Gateway has the default scope All",
        ));
    }
    let insecure = |clients: &intent::ClientValidation| clients.mode == ClientValidationMode::AllowInsecureFallback;
    if gateway.listeners.iter().any(|listener| listener.clients.as_ref().is_some_and(insecure)) {
        let message = "clients without a valid certificate are allowed";
        conditions.push(condition_true_with("", INSECURE_FRONTEND, "ConfigurationChanged", message));
    }
    conditions
}

fn accepted(accepted: usize, declared: usize) -> Condition {
    match declared - accepted {
        0 => condition_true("", ACCEPTED, "Accepted"),
        bad if accepted == 0 => {
            condition_false("", ACCEPTED, "ListenersNotValid", format!("none of the {bad} listeners is valid"))
        }
        bad => condition_true_with(
            "",
            ACCEPTED,
            "ListenersNotValid",
            format!("{bad} of {declared} listeners are not valid"),
        ),
    }
}

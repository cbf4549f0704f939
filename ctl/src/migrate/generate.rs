//! Generates the IngressClass, the GatewayParameters and the ConfigMaps that reproduce a controller.

use std::collections::BTreeSet;
use std::sync::Arc;

use meshgate_core::compile::INGRESS_CONTROLLER;
use meshgate_core::object::{Ingress, ObjectKind, ObjectRef};
use serde_json::{Map, Value, json};

use super::controller::{CONFIG_MAPS, Controller, HEADER_MAPS};
use super::inventory::{self, Inventory, entries, text};
use super::log_format::LogFields;
use super::service;
use crate::output::migrate::Severity::{Error, Note, Warning};
use crate::output::migrate::Step;

/// What differs from ingress-nginx on purpose, for every Ingress.
const DIFFERENCES: [&str; 9] = [
    "every X-Forwarded-* header is removed, such as X-Forwarded-User, unless the client is a trusted proxy. If a proxy \
     in front sets one, add it to trustedProxies",
    "a request body without a length gets a Content-Length only up to 1 GiB, and one with a length is not buffered",
    "the redirect to HTTPS keeps a trailing slash",
    "the header Forwarded is removed too, unless the client is a trusted proxy",
    "a trusted proxy's X-Forwarded-Host reaches pods, but does not become Host or the host of a redirect",
    "a request that matches no path gets 404 or the default backend. ingress-nginx first applies the annotations of \
     its host's oldest Ingress, so that it may get 308, 401 or 403",
    "a request goes to the least loaded pod, not to each in turn, unless load-balance is round_robin",
    "a request that a pod has received is not sent to another after a timeout, unless proxy-next-upstream says so",
    "a session cookie is Secure also if a trusted proxy terminates TLS, and its session never moves to a new pod",
];

/// The user's choices.
pub struct Options<'a> {
    /// The namespace of the generated objects.
    pub namespace: &'a str,
    /// Whether the class uses copies of the controller's ConfigMaps.
    pub copy_config_maps: bool,
}

/// What the Ingresses of a controller may do there, and meshgate allows only on request.
#[derive(Default)]
pub struct Permissions {
    /// The Services that `auth-url` names from other namespaces.
    pub auth_services: BTreeSet<ObjectRef>,
    /// The Services behind ExternalName Services of other namespaces, each with such a namespace.
    pub aliased_services: BTreeSet<(ObjectRef, Arc<str>)>,
    /// Whether requests go to hosts outside the cluster.
    pub external_backends: bool,
}

/// The replacement of one controller.
pub struct Replacement {
    /// The objects, in the order in which to apply them.
    pub manifests: Vec<Value>,
    /// What they do not reproduce.
    pub steps: Vec<Step>,
}

struct Generator<'a> {
    inventory: &'a Inventory,
    controller: &'a Controller,
    options: &'a Options<'a>,
    out: Replacement,
}

/// Generates the replacement of a controller.
pub fn replacement(
    inventory: &Inventory,
    controller: &Controller,
    options: &Options<'_>,
    may: &Permissions,
) -> Replacement {
    let grants = may.aliased_services.iter().map(|(service, from)| grant(controller, service, from)).collect();
    let out = Replacement { manifests: grants, steps: controller.steps.clone() };
    let mut generator = Generator { inventory, controller, options, out };
    let mut spec = json!({"ingress": generator.ingress(may), "preserveHeaderCase": true});
    if let Some(fields) = generator.log_fields() {
        spec["accessLogFields"] = fields.into();
    }
    let mut out = generator.out;
    if let Some(identity) = super::network_policies::identity(inventory, controller, &mut out.steps) {
        spec["networkPolicy"] = identity;
    }
    let services = service::find(inventory, controller);
    spec["service"] = service::parameters(controller, &services, &mut out.steps);
    out.steps.extend(services.first().into_iter().flat_map(|it| service::opened_ports(inventory, controller, it)));
    if services.first().is_some_and(|service| service::is_tls_offloaded(service)) {
        spec["ingress"]["tlsOffloaded"] = true.into();
        let message = "is set, because the load balancer terminates TLS; requests to port 443 count as HTTPS";
        out.steps.push(Step::new(Note, "spec.ingress.tlsOffloaded", message));
    }
    out.steps.extend(DIFFERENCES.map(|message| Step::new(Note, "all Ingresses", message)));
    out.steps.extend(may.aliased_services.iter().map(|(service, from)| {
        let message = format!(
            "gets a ReferenceGrant, because an ExternalName Service in {from} leads to it; that needs the CRDs of the \
             Gateway API"
        );
        Step::new(Note, service.to_string(), message)
    }));
    if may.external_backends {
        spec["externalBackends"] = json!({"enabled": true});
        let message = "is enabled, because Ingresses send requests to hosts outside the cluster. If such a host has the \
                       address of a node, or a loopback or link-local one, add that to allowedRanges";
        out.steps.push(Step::new(Note, "spec.externalBackends", message));
    }
    let (name, namespace) = (&controller.new_class, options.namespace);
    out.manifests.push(json!({
        "apiVersion": "meshgate.dev/v1alpha1", "kind": "GatewayParameters",
        "metadata": {"name": name, "namespace": namespace}, "spec": spec,
    }));
    let without_class = inventory.all("Ingress").any(|it| controller.watches_without_class(it));
    let classes = also_served(inventory, controller).into_iter().chain(without_class.then_some(Ingress::NO_CLASS));
    let classes = Vec::from_iter(classes).join(",");
    out.manifests.push(json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {"name": name, "annotations": {"meshgate.dev/also-serves": classes}},
        "spec": {"controller": INGRESS_CONTROLLER, "parameters": {
            "apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace",
            "namespace": namespace, "name": name,
        }},
    }));
    out
}

/// The classes of a controller. That of its `--ingress-class` counts if an Ingress has it only as an annotation, and it
/// is not the class of another controller.
pub fn also_served<'a>(inventory: &Inventory, controller: &'a Controller) -> BTreeSet<&'a str> {
    let own = controller.annotation_class();
    let is_annotated = |it: &Value| {
        it["spec"]["ingressClassName"].is_null() && it["metadata"]["annotations"]["kubernetes.io/ingress.class"] == own
    };
    let is_free = inventory.get(&ObjectRef::new(ObjectKind::IngressClass, "", own)).is_none();
    let is_used = is_free && inventory.all("Ingress").any(is_annotated);
    controller.classes.iter().map(String::as_str).chain(is_used.then_some(own)).collect()
}

/// A ReferenceGrant that lets the Ingresses of the namespace `from` reach a Service.
fn grant(controller: &Controller, service: &ObjectRef, from: &str) -> Value {
    let name = format!("{}-{}-for-{from}", controller.new_class, service.name);
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1beta1", "kind": "ReferenceGrant",
        "metadata": {"name": name, "namespace": &*service.namespace},
        "spec": {
            "from": [{"group": ObjectKind::Ingress.group(), "kind": "Ingress", "namespace": from}],
            "to": [{"group": "", "kind": "Service", "name": &*service.name}],
        },
    })
}

fn named(object: &ObjectRef) -> Value {
    json!({"namespace": &*object.namespace, "name": &*object.name})
}

impl Generator<'_> {
    /// `spec.ingress`.
    fn ingress(&mut self, may: &Permissions) -> Value {
        let mut out = json!({"sslPassthrough": self.controller.arguments.is_on("enable-ssl-passthrough")});
        for (flag, field) in CONFIG_MAPS {
            let map = self.named_by(flag, ObjectKind::ConfigMap);
            if let Some(map) = map.and_then(|map| self.config_map(&map, flag.trim_end_matches("configmap"))) {
                out[field] = named(&map);
            }
        }
        if out["configMap"].is_null() {
            // The defaults of ingress-nginx, such as its body size limit, apply only to a class that names a ConfigMap.
            out["configMap"] = named(&self.add_config_map("", Map::new()));
        }
        if let Some(secret) = self.named_by("default-ssl-certificate", ObjectKind::Secret) {
            out["defaultCertificate"] = named(&secret);
            self.remind(&secret, "keep it when you remove the controller's namespace");
        }
        if let Some(service) = self.named_by("default-backend-service", ObjectKind::Service) {
            out["defaultBackend"] = named(&service);
            self.remind(&service, "if it is part of the ingress-nginx chart, `helm uninstall` deletes it");
        }
        if !may.auth_services.is_empty() {
            out["authServices"] = may.auth_services.iter().map(named).collect();
        }
        out
    }

    /// `spec.accessLogFields`, if the controller has a log format of its own.
    fn log_fields(&mut self) -> Option<Vec<String>> {
        let map = self.inventory.get(&self.controller.named("configmap", ObjectKind::ConfigMap)?)?;
        let LogFields { fields, missing } = LogFields::of(map["data"]["log-format-upstream"].as_str()?);
        let mut message = "has the fields of log-format-upstream, as JSON and without the query; set accessLog in the \
                           gateways' configuration to turn the log on"
            .to_owned();
        if !missing.is_empty() {
            message += &format!(". No field has {}", missing.join(", "));
        }
        self.out.steps.push(Step::new(Note, "spec.accessLogFields", message));
        Some(fields)
    }

    fn remind(&mut self, object: &ObjectRef, advice: &str) {
        self.out.steps.push(Step::new(Note, object.to_string(), format!("the new class uses it; {advice}")));
    }

    fn named_by(&mut self, flag: &str, kind: ObjectKind) -> Option<ObjectRef> {
        let value = self.controller.arguments.get(flag)?;
        let object = self.controller.named(flag, kind);
        // An unknown variable is already reported.
        if object.is_none() && !value.contains('$') {
            let message = format!("{value:?} is not of the form namespace/name, so it is left out");
            self.out.steps.push(Step::new(Error, format!("--{flag}"), message));
        }
        object
    }

    /// The ConfigMap that the class names in place of `map`; `None` if that does not exist.
    fn config_map(&mut self, map: &ObjectRef, suffix: &str) -> Option<ObjectRef> {
        let Some(manifest) = self.inventory.get(map) else {
            let is_unseen = self.inventory.is_unseen(map);
            let (severity, message) = match (is_unseen, self.options.copy_config_maps) {
                (true, true) => (Error, "was not read, so it is not copied"),
                (true, false) => {
                    (Warning, "was not read, so its keys are not checked; the new class needs it to exist")
                }
                (false, _) => (Note, "does not exist, so the new class does not use it"),
            };
            self.out.steps.push(Step::new(severity, map.to_string(), message));
            return is_unseen.then(|| map.clone());
        };
        if !self.options.copy_config_maps {
            self.remind(map, "`helm uninstall` deletes it, so first apply the manifests of --copy-config-maps");
            return Some(map.clone());
        }
        let mut data = Map::new();
        for (key, value) in entries(&manifest["data"]) {
            let names_headers = suffix.is_empty() && HEADER_MAPS.contains(&key.as_str());
            let headers = inventory::reference(ObjectKind::ConfigMap, text(value)).filter(|_| names_headers);
            let value = match (headers.and_then(|headers| self.config_map(&headers, key)), value) {
                (Some(copy), _) => inventory::path(&copy),
                (None, Value::String(_) | Value::Null) => text(value).to_owned(),
                (None, other) => other.to_string(),
            };
            data.insert(key.clone(), value.into());
        }
        Some(self.add_config_map(suffix, data))
    }

    fn add_config_map(&mut self, suffix: &str, data: Map<String, Value>) -> ObjectRef {
        let name = format!("{}-{suffix}", self.controller.new_class);
        let map = ObjectRef::new(ObjectKind::ConfigMap, self.options.namespace, name.trim_end_matches('-'));
        self.out
            .manifests
            .push(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": named(&map), "data": data}));
        map
    }
}

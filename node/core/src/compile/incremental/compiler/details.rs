//! Describes an object as it was declared, for `meshctl describe`. The values in Secrets, ConfigMaps and filters are
//! never read here.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::Compiler;
use crate::compile::route::inference_pools;
use crate::intent::{BackendRef, DEFAULT_GATEWAYS, ParentRef, PortRef, XBackendDestination};
use crate::object::{Object, ObjectKind, ObjectRef, Route, Spec};
use crate::resource::failure_mode;
use crate::snapshot::Key;
use crate::table::duration_text;

/// One fact about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectDetail {
    /// What it is about, such as `Listener`.
    pub name: &'static str,
    /// The fact.
    pub value: String,
}

impl ObjectRef {
    /// `kind/namespace/name` with the kind in lower case, or `kind/name` without a namespace.
    pub fn reference(&self) -> String {
        reference(self.kind.name(), &self.namespace, &self.name)
    }
}

impl Compiler {
    /// The valid and the rejected objects of a kind.
    pub fn names_of(&self, kind: ObjectKind) -> BTreeSet<&ObjectRef> {
        let objects = &self.world.objects;
        let rejected = objects.rejections.keys().filter(|name| name.kind == kind);
        objects.of(kind).map(|object| &object.meta.object).chain(rejected).collect()
    }

    /// Whether there is such an object, valid or rejected.
    pub fn declares(&self, name: &ObjectRef) -> bool {
        self.world.objects.named(name).is_some() || self.world.objects.rejections.contains_key(name)
    }

    /// The namespaces that have a valid or a rejected object.
    pub fn used_namespaces(&self) -> BTreeSet<&str> {
        let rejected = self.world.objects.rejections.keys().map(|name| &*name.namespace);
        self.world.objects.used_namespaces().chain(rejected).filter(|name| !name.is_empty()).collect()
    }

    /// The objects that refer to one, which need not exist.
    pub fn referrers_of(&self, name: &ObjectRef) -> BTreeSet<&ObjectRef> {
        self.world.objects.referrers.of(name).collect()
    }

    /// The version of an object that is in use, or else what could be read of a rejected one.
    pub(super) fn declared(&self, name: &ObjectRef) -> Option<&Object> {
        let objects = &self.world.objects;
        objects.named(name).or_else(|| objects.rejections.get(name)?.draft.as_deref())
    }

    /// The picker of an InferencePool, for the objects that use the pool.
    fn picker_of(&self, name: &ObjectRef) -> Option<String> {
        let picker = inference_pools::picker(&self.world, name, self.world.objects.inference_pool(name)?)?.0;
        Some(format!("{picker} for {}", name.reference()))
    }

    /// What an object declares, and its links to other objects.
    pub fn details(&self, name: &ObjectRef) -> Vec<ObjectDetail> {
        let mut details = Details(Vec::new());
        if let Some(object) = self.declared(name) {
            details.add_spec(&object.spec, &name.namespace);
            for listener in object.spec.listeners() {
                let host = listener.hostname.as_deref().unwrap_or("*");
                let problem = self.refusal(name, &listener.name).map(|why| format!(", not served: {why}"));
                let socket = format!("{} {host}:{}", listener.protocol, listener.port);
                details.add("Listener", [format!("{}: {socket}{}", listener.name, problem.unwrap_or_default())]);
            }
            let used = BTreeSet::from_iter(object.refers_to());
            details.add("Uses", BTreeSet::from_iter(used.iter().map(ObjectRef::reference)));
            details.add("Sleep", used.iter().filter_map(|name| self.sleep_of(name)));
            details.add("Endpoint picker", used.iter().filter_map(|name| self.picker_of(name)));
        }
        details.add("Used by", BTreeSet::from_iter(self.world.objects.referrers.of(name).map(ObjectRef::reference)));
        details.0
    }

    /// Says whether the workloads of a Service sleep, if they may.
    fn sleep_of(&self, name: &ObjectRef) -> Option<String> {
        let Spec::Service(service) = &self.world.objects.named(name)?.spec else { return None };
        Some(format!("{} is {}", name.reference(), service.sleep?))
    }
}

struct Details(Vec<ObjectDetail>);

impl Details {
    fn add(&mut self, name: &'static str, values: impl IntoIterator<Item = impl Display>) {
        self.0.extend(values.into_iter().map(|value| ObjectDetail { name, value: value.to_string() }));
    }

    fn add_spec(&mut self, spec: &Spec, namespace: &str) {
        if let Some(route) = spec.as_route() {
            self.add_route(route, namespace);
        }
        match spec {
            Spec::GatewayClass(class) | Spec::Mesh(class) => self.add("Controller", [&class.controller_name]),
            Spec::IngressClass(class) => self.add("Controller", [&class.controller]),
            Spec::Gateway(gateway) => self.add("Class", [&gateway.class]),
            Spec::ListenerSet(set) => self.add("Parent", [parent(&set.parent, namespace)]),
            Spec::Ingress(ingress) => {
                self.add("Class", &ingress.class);
                for path in &ingress.paths {
                    let host = path.host.as_deref().unwrap_or("*");
                    self.add("Rule", [format!("{host}{} to {}", path.path, backend(&path.backend, namespace))]);
                }
                self.add("Default backend", ingress.default_backend.iter().map(|it| backend(it, namespace)));
            }
            Spec::Service(service) | Spec::ServiceImport(service) => {
                self.add("Address", &service.cluster_ips);
                self.add("External name", &service.external_name);
                self.add("Port", service.ports.iter().map(|port| format!("{}/{}", port.port, port.protocol)));
                self.add("Waits for endpoints", service.endpoint_wait.map(duration_text));
                self.add("Sleep", service.sleep);
            }
            Spec::EndpointSlice(slice) => {
                self.add("Service", &slice.service);
                self.add("Port", slice.ports.iter().map(|(_, port, protocol)| format!("{port}/{protocol}")));
                self.add("Ready", slice.endpoints.iter().filter(|it| it.ready).map(|it| it.address));
                self.add("Not ready", slice.endpoints.iter().filter(|it| !it.ready).map(|it| it.address));
            }
            Spec::Pod(pod) => {
                self.add("Node", [&pod.node]);
                self.add("Service account", [&pod.service_account]);
                self.add("Address", &pod.addresses);
                self.add("Ready", [pod.ready]);
            }
            Spec::ReferenceGrant(grant) => {
                self.add("From", grant.from.iter().map(|from| reference(&from.kind, &from.namespace, "*")));
                for to in &grant.to {
                    self.add("To", [reference(&to.kind, namespace, to.name.as_deref().unwrap_or("*"))]);
                }
            }
            Spec::XBackend(backend) => {
                match &backend.destination {
                    XBackendDestination::Hostname(host) => self.add("Hostname", [host]),
                    XBackendDestination::Pods(labels) => {
                        self.add("Pod label", labels.iter().map(|(name, value)| format!("{name}={value}")));
                    }
                }
                self.add("Port", [backend.port]);
            }
            Spec::InferencePool(pool) => {
                self.add("Pod label", pool.labels.iter().map(|(name, value)| format!("{name}={value}")));
                self.add("Target port", &pool.target_ports);
                self.add("Endpoint picker", pool.picker.iter().map(|it| backend(it, namespace)));
                self.add("Failure mode", pool.picker.iter().map(|_| failure_mode(pool.fails_open)));
            }
            Spec::Certificate(certificate) => self.add("Certificate for", &certificate.dns_names),
            Spec::TrustBundle(_) => self.add("Content", ["CA certificates"]),
            Spec::Passwords(_) => self.add("Content", ["a password file"]),
            Spec::OpaqueSecret(values) => self.add("Entries", [values.len()]),
            _ => {}
        }
    }

    fn add_route(&mut self, route: &Route, namespace: &str) {
        self.add("Parent", route.parents.iter().map(|it| parent(it, namespace)));
        self.add("Hostname", &route.hostnames);
        for (index, rule) in route.rules.iter().enumerate() {
            let line = |it: &BackendRef| format!("{} (rule {index}, weight {})", backend(it, namespace), it.weight);
            self.add("Backend", rule.backends.iter().map(line));
        }
    }
}

/// Like [`ObjectRef::reference`], for any kind. The Service that stands for a ServiceImport or an InferencePool is
/// spelled as that object, also if a port or punctuation follows its name.
pub fn reference(kind: &str, namespace: &str, name: &str) -> String {
    for (declared, suffix) in Key::SERVICE_SUFFIXES.into_iter().filter(|_| kind == ObjectKind::Service.name()) {
        if let Some((own, port)) = name.rsplit_once(suffix)
            && (port.is_empty() || port.starts_with([':', ',', ';']))
        {
            return reference(declared, namespace, &format!("{own}{port}"));
        }
    }
    let separator = if namespace.is_empty() { "" } else { "/" };
    format!("{}/{namespace}{separator}{name}", kind.to_ascii_lowercase())
}

pub(super) fn parent(parent: &ParentRef, namespace: &str) -> String {
    if parent.name == DEFAULT_GATEWAYS {
        return "the default Gateways".to_owned();
    }
    let object = reference(&parent.kind, parent.namespace.as_deref().unwrap_or(namespace), &parent.name);
    let section = parent.section_name.as_ref().map(|section| format!("#{section}")).unwrap_or_default();
    format!("{object}{section}")
}

fn backend(backend: &BackendRef, namespace: &str) -> String {
    let object = reference(&backend.kind, backend.namespace.as_deref().unwrap_or(namespace), &backend.name);
    match &backend.port {
        Some(PortRef::Number(port)) => format!("{object}:{port}"),
        Some(PortRef::Name(port)) => format!("{object}:{port}"),
        None => object,
    }
}

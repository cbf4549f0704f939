//! Stand-ins for the Services, Secrets and pods that the files lack. Without them, a route would fail on both sides,
//! which would hide its changes. The content of a stand-in follows from its name, so that a changed reference shows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use meshgate_api::translate::translate;
use meshgate_core::htpasswd;
use meshgate_core::intent::{
    BackendRef, Certificate, Filter, Ingress, Meta, Object, ObjectKind, ObjectRef, ObjectReference, Passwords, PortRef,
    RoutePolicy, Spec,
};
use meshgate_core::snapshot::{BackendTarget, Endpoint, EndpointSlice, Key, Kind, Resource};
use serde_json::json;

/// What the referrers of an object expect of it.
#[derive(Default)]
struct Expected {
    port_numbers: BTreeSet<u16>,
    port_names: BTreeSet<String>,
    hosts: BTreeSet<String>,
    /// The start of its password file, if it has one.
    passwords: Option<&'static [u8]>,
    /// The keys of an opaque Secret.
    keys: BTreeSet<String>,
}

/// The Services and Secrets that some objects refer to.
#[derive(Default)]
pub struct Wanted(BTreeMap<ObjectRef, Expected>);

/// Finds the references of `objects`.
pub fn of<'o>(objects: impl Iterator<Item = &'o Object>) -> Wanted {
    let mut wanted = Wanted::default();
    for object in objects {
        let namespace = &*object.meta.object.namespace;
        for name in object.refers_to() {
            wanted.0.entry(name).or_default();
        }
        match &object.spec {
            Spec::Ingress(ingress) => wanted.of_ingress(namespace, ingress),
            Spec::RoutePolicy(policy) => wanted.of_policy(namespace, policy),
            spec => {
                for rule in spec.as_route().iter().flat_map(|route| &route.rules) {
                    let of_filters = rule.filters.iter().filter_map(|filter| match filter {
                        Filter::Mirror { backend, .. } | Filter::ExternalAuth { backend, .. } => Some(backend),
                        _ => None,
                    });
                    rule.backends.iter().chain(of_filters).for_each(|backend| wanted.port(namespace, backend));
                }
            }
        }
    }
    wanted
}

impl Wanted {
    fn port(&mut self, namespace: &str, backend: &BackendRef) {
        let name =
            ObjectRef::new(ObjectKind::Service, backend.namespace.as_deref().unwrap_or(namespace), &backend.name);
        match (self.0.get_mut(&name), &backend.port) {
            (Some(service), Some(PortRef::Number(number))) => _ = service.port_numbers.insert(*number),
            (Some(service), Some(PortRef::Name(name))) => _ = service.port_names.insert(name.clone()),
            _ => {}
        }
    }

    fn secret(&mut self, namespace: &str, secret: &ObjectReference) -> &mut Expected {
        let name = ObjectRef::new(ObjectKind::Secret, secret.namespace.as_deref().unwrap_or(namespace), &secret.name);
        self.0.entry(name).or_default()
    }

    fn of_ingress(&mut self, namespace: &str, ingress: &Ingress) {
        let auth = ingress.options.auth.iter().filter_map(|auth| auth.service.as_ref());
        for backend in ingress.paths.iter().map(|path| &path.backend).chain(&ingress.default_backend).chain(auth) {
            self.port(namespace, backend);
        }
        if let Some(passwords) = &ingress.options.passwords {
            let start: &[u8] = if passwords.is_map { htpasswd::FROM_MAP } else { b"" };
            self.secret(namespace, &passwords.secret).passwords = Some(start);
        }
        for tls in &ingress.tls {
            let Some(secret) = &tls.secret else { continue };
            let hosts = &mut self.0.entry(ObjectRef::new(ObjectKind::Secret, namespace, secret)).or_default().hosts;
            hosts.extend(tls.hosts.iter().chain(&tls.aliases).cloned());
            hosts.extend(ingress.paths.iter().filter(|_| tls.hosts.is_empty()).filter_map(|path| path.host.clone()));
        }
    }

    fn of_policy(&mut self, namespace: &str, policy: &RoutePolicy) {
        if let Some(auth) = &policy.basic_auth {
            self.secret(namespace, &auth.secret).passwords.get_or_insert(b"");
        }
        for secret in policy.api_keys.iter().flat_map(|keys| &keys.secrets) {
            self.secret(namespace, secret).keys.insert("client".to_owned());
        }
        for (secret, key) in policy.oidc.iter().flat_map(|login| &login.client_secret) {
            self.secret(namespace, secret).keys.insert(key.clone());
        }
    }

    /// The stand-ins for the names that pass `is_missing`.
    pub fn objects(&self, is_missing: impl Fn(&ObjectRef) -> bool) -> Vec<Object> {
        let missing = self.0.iter().filter(|(name, _)| is_missing(name));
        let stand_in = |(name, expected): (&ObjectRef, &Expected)| match name.kind {
            ObjectKind::Service => service(name, expected),
            ObjectKind::Secret => Some(secret(name, expected)),
            _ => None,
        };
        missing.filter_map(stand_in).collect()
    }
}

fn service(name: &ObjectRef, expected: &Expected) -> Option<Object> {
    let numbers = BTreeSet::from_iter(expected.port_numbers.iter().copied().chain([80, 443]));
    let free = (1..=u16::MAX).rev().filter(|number| !numbers.contains(number));
    let named = expected.port_names.iter().cloned().zip(free);
    let numbered = numbers.iter().map(|number| (format!("assumed-{number}"), *number));
    let ports = Vec::from_iter(numbered.chain(named).map(|(name, port)| json!({"name": name, "port": port})));
    let metadata = json!({"namespace": &*name.namespace, "name": &*name.name});
    let manifest = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": ports}});
    let mut object = translate(manifest, "").object?;
    if let Spec::Service(service) = &mut object.spec {
        let mut udp = service.ports.clone();
        udp.iter_mut().for_each(|port| port.protocol = "UDP".to_owned());
        service.ports.extend(udp);
    }
    Some(object)
}

fn secret(name: &ObjectRef, expected: &Expected) -> Object {
    let content = format!("{}/{}", name.namespace, name.name).into_bytes();
    let spec = if let Some(start) = expected.passwords {
        Spec::Passwords(Passwords::Plain([start, &content, b":{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA="].concat()))
    } else if expected.keys.is_empty() {
        // The compiler compares certificates, but does not parse them.
        Spec::Certificate(Certificate {
            key_hash: *blake3::hash(&content).as_bytes(),
            chain: vec![content.clone()],
            dns_names: expected.hosts.iter().cloned().collect(),
            not_after: i64::MAX,
            authorities: vec![content],
            revocations: Vec::new(),
        })
    } else {
        Spec::OpaqueSecret(expected.keys.iter().map(|key| (key.clone(), Passwords::Plain(content.clone()))).collect())
    };
    Object { meta: Meta { object: name.clone(), generation: 0, created: None, labels: BTreeMap::new() }, spec }
}

/// A pod for the default backend of each class, which gets requests only while it has one.
pub fn default_backend_pods<'r>(
    resources: impl Iterator<Item = (&'r Key, &'r Resource)>,
    find: impl Fn(&Key) -> Option<&'r Resource>,
) -> Vec<(Key, Option<Resource>)> {
    let rules = resources.flat_map(|(key, resource)| match resource {
        Resource::Route(route) if key.namespace.is_empty() => route.rules.as_slice(),
        _ => &[],
    });
    let slice = |target: &BackendTarget| {
        let BackendTarget::Service { service, .. } = target else { return None };
        let Resource::Service(declared) = find(service)? else { return None };
        let pod = Endpoint {
            address: Ipv4Addr::new(192, 0, 2, 1).into(),
            node: None,
            zone: None,
            pod: None,
            ready: true,
            serving: true,
            terminating: false,
            for_zones: Vec::new(),
            for_nodes: Vec::new(),
            ready_since: None,
        };
        let ports = declared.ports.iter().map(|port| (port.name.clone(), port.port)).collect();
        let slice = EndpointSlice { service: service.clone(), ports, udp: Vec::new(), endpoints: vec![pod] };
        let key = Key::new(Kind::Endpoints, &service.namespace, &format!("{} (assumed)", service.name));
        Some((key, Some(Resource::Endpoints(slice))))
    };
    rules.flat_map(|rule| &rule.backends).filter_map(|backend| slice(&backend.target)).collect()
}

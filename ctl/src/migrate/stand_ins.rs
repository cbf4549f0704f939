//! Stand-ins for the objects that were not read but may exist, so that the compiler does not report them as missing.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::translate::translate;
use meshgate_core::intent::{Certificate, IngressClass, Meta, Object, ObjectKind, ObjectRef, Passwords, PortRef, Spec};
use serde_json::{Value, json};

use super::inventory::{self, Inventory, entries, text};

/// An htpasswd file with one user.
const PASSWORDS: &[u8] = b"user:{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA=";

/// What the referrers of an object expect of it.
#[derive(Default)]
struct Expected {
    port_numbers: BTreeSet<u16>,
    port_names: BTreeSet<String>,
    hosts: BTreeSet<String>,
    has_passwords: bool,
}

impl Expected {
    fn port(&mut self, port: &str) {
        match port.parse() {
            Ok(number) => self.port_numbers.insert(number),
            Err(_) => self.port_names.insert(port.to_owned()),
        };
    }
}

/// The stand-ins that `objects` need. `classes` are the classes of the controllers.
pub fn of(inventory: &Inventory, objects: &BTreeMap<ObjectRef, Object>, classes: &BTreeSet<&str>) -> Vec<Object> {
    let mut wanted: BTreeMap<ObjectRef, Expected> = BTreeMap::new();
    for class in classes {
        wanted.entry(ObjectRef::new(ObjectKind::IngressClass, "", class)).or_default();
    }
    for object in objects.values() {
        for target in object.refers_to().into_iter().filter(|target| !is_domain(inventory, object, target)) {
            // What a ConfigMap of an annotation holds decides whether the Ingress is served, so it must be read.
            if target.kind != ObjectKind::ConfigMap || object.meta.object.kind == ObjectKind::GatewayParameters {
                expect(inventory, object, &target, wanted.entry(target.clone()).or_default());
            }
        }
        if let Spec::GatewayParameters(parameters) = &object.spec {
            let maps = [&parameters.ingress.tcp_services, &parameters.ingress.udp_services].into_iter().flatten();
            for map in maps.filter_map(|map| objects.get(map)) {
                let Spec::ConfigMap(map) = &map.spec else { continue };
                for (service, rest) in map.data.values().filter_map(|target| target.split_once(':')) {
                    let Some(service) = inventory::reference(ObjectKind::Service, service) else { continue };
                    wanted.entry(service).or_default().port(rest.split(':').next().unwrap_or_default());
                }
            }
        }
    }
    wanted.retain(|name, _| inventory.is_unseen(name) && !objects.contains_key(name));
    wanted.into_iter().enumerate().filter_map(|(index, (name, expected))| stand_in(index, name, expected)).collect()
}

/// Whether `target` comes from a URL or an ExternalName such as `example.com`, which only looks like `NAME.NAMESPACE`.
fn is_domain(inventory: &Inventory, referrer: &Object, target: &ObjectRef) -> bool {
    let host = format!("://{}.{}", target.name, target.namespace);
    let names_it = |url: &str| url.trim().split_once(&host).is_some_and(|(_, rest)| !rest.starts_with(['.', ':']));
    let is_short_name = match (&referrer.spec, inventory.get(&referrer.meta.object)) {
        (Spec::Service(service), _) => service.external_name.as_deref() == host.strip_prefix("://"),
        (Spec::ConfigMap(map), _) => map.data.values().any(|value| names_it(value)),
        (_, Some(manifest)) => entries(&manifest["metadata"]["annotations"]).any(|(_, value)| names_it(text(value))),
        (_, None) => false,
    };
    is_short_name && !inventory.objects.keys().any(|object| object.namespace == target.namespace)
}

fn expect(inventory: &Inventory, referrer: &Object, target: &ObjectRef, expected: &mut Expected) {
    if let Spec::ConfigMap(map) = &referrer.spec {
        expected.port_numbers.extend(map.data.values().filter_map(|value| port_in_url(value, target)));
    }
    let Spec::Ingress(ingress) = &referrer.spec else { return };
    let backends = ingress.paths.iter().map(|path| &path.backend).chain(&ingress.default_backend);
    for backend in backends.filter(|backend| *backend.name == *target.name) {
        match &backend.port {
            Some(PortRef::Number(number)) => expected.port(&number.to_string()),
            Some(PortRef::Name(name)) => expected.port(name),
            None => {}
        }
    }
    expected.hosts.extend(ingress.tls.iter().flat_map(|tls| tls.hosts.iter().chain(&tls.aliases)).cloned());
    expected.hosts.extend(ingress.paths.iter().filter_map(|path| path.host.clone()));
    let manifest = inventory.get(&referrer.meta.object).unwrap_or(&Value::Null);
    let annotations = entries(&manifest["metadata"]["annotations"]).map(|(key, value)| (key, text(value).trim()));
    for (key, value) in annotations {
        expected.has_passwords |= key.ends_with("/auth-secret") && value.rsplit('/').next() == Some(&*target.name);
        expected.port_numbers.extend(port_in_url(value, target));
    }
}

/// The port in a URL that names a Service.
fn port_in_url(url: &str, service: &ObjectRef) -> Option<u16> {
    let (_, rest) = url.split_once(&format!("://{}", service.name))?;
    rest.split(['/', '?', '$']).next()?.split_once(':')?.1.trim().parse().ok()
}

fn stand_in(index: usize, name: ObjectRef, expected: Expected) -> Option<Object> {
    let spec = match name.kind {
        ObjectKind::Service => return service(&name, expected),
        ObjectKind::Secret if expected.has_passwords => Spec::Passwords(Passwords::Plain(PASSWORDS.to_vec())),
        ObjectKind::Secret => {
            // The compiler compares certificates, but does not parse them.
            let der = index.to_le_bytes().to_vec();
            let key_hash = std::array::from_fn(|i| der.get(i).copied().unwrap_or(1));
            let (chain, authorities, dns_names) = (vec![der.clone()], vec![der], Vec::from_iter(expected.hosts));
            let (not_after, revocations) = (i64::MAX, Vec::new());
            Spec::Certificate(Certificate { chain, key_hash, dns_names, not_after, authorities, revocations })
        }
        ObjectKind::ConfigMap => Spec::ConfigMap(Default::default()),
        ObjectKind::IngressClass => {
            let (controller, also) = (String::new(), Vec::new());
            Spec::IngressClass(IngressClass { controller, is_default: false, also, parameters: None })
        }
        _ => return None,
    };
    Some(Object { meta: Meta { object: name, generation: 0, created: None, labels: BTreeMap::new() }, spec })
}

/// Whether the stand-in of a Service has this number for a port that is known only by its name.
pub fn is_guessed(service: &Object, number: u16) -> bool {
    let Spec::Service(service) = &service.spec else { return false };
    service.ports.iter().any(|port| port.port == number && port.name != format!("assumed-{number}"))
}

/// A Service with the expected ports and those that a URL implies, over both TCP and UDP.
fn service(name: &ObjectRef, mut expected: Expected) -> Option<Object> {
    expected.port_numbers.extend([80, 443]);
    let free = (1..=u16::MAX).rev().filter(|number| !expected.port_numbers.contains(number));
    let named = expected.port_names.iter().cloned().zip(free);
    let numbered = expected.port_numbers.iter().map(|number| (format!("assumed-{number}"), *number));
    let ports: Vec<Value> = numbered.chain(named).map(|(name, port)| json!({"name": name, "port": port})).collect();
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

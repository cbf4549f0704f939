//! Stand-ins for the objects that were not read but may exist, so that the compiler does not report them as missing.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::intent::{IngressClass, PortRef};
use meshgate_core::object::{Object, ObjectKind, ObjectRef, Spec};
use serde_json::Value;

use super::inventory::{self, Inventory, entries, text};
use crate::stand_in::{self, Expected};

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
                    let port = rest.split(':').next().unwrap_or_default();
                    let port = port.parse().map_or_else(|_| PortRef::Name(port.to_owned()), PortRef::Number);
                    wanted.entry(service).or_default().port(&port);
                }
            }
        }
    }
    wanted.retain(|name, _| inventory.is_unseen(name) && !objects.contains_key(name));
    wanted.iter().filter_map(|(name, expected)| build(name, expected)).collect()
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
        backend.port.iter().for_each(|port| expected.port(port));
    }
    expected.hosts.extend(ingress.tls.iter().flat_map(|tls| tls.hosts.iter().chain(&tls.aliases)).cloned());
    expected.hosts.extend(ingress.paths.iter().filter_map(|path| path.host.clone()));
    let manifest = inventory.get(&referrer.meta.object).unwrap_or(&Value::Null);
    let annotations = entries(&manifest["metadata"]["annotations"]).map(|(_, value)| text(value).trim());
    expected.port_numbers.extend(annotations.filter_map(|value| port_in_url(value, target)));
    if let Some(passwords) = ingress.options.passwords.as_ref().filter(|it| *it.secret.name == *target.name) {
        expected.users(passwords);
    }
}

/// The port in a URL that names a Service.
fn port_in_url(url: &str, service: &ObjectRef) -> Option<u16> {
    let (_, rest) = url.split_once(&format!("://{}", service.name))?;
    rest.split(['/', '?', '$']).next()?.split_once(':')?.1.trim().parse().ok()
}

fn build(name: &ObjectRef, expected: &Expected) -> Option<Object> {
    let spec = match name.kind {
        ObjectKind::Service => return expected.service(name),
        ObjectKind::Secret => return Some(expected.secret(name)),
        ObjectKind::ConfigMap => Spec::ConfigMap(Default::default()),
        ObjectKind::IngressClass => {
            let (controller, also) = (String::new(), Vec::new());
            Spec::IngressClass(IngressClass { controller, is_default: false, also, parameters: None })
        }
        _ => return None,
    };
    Some(stand_in::object(name, spec))
}

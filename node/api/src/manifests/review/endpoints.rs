//! Finds the Service ports that routes use and for which no EndpointSlice in the files has an endpoint.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::intent::{BackendRef, EndpointSlice, PortRef, ServicePort};
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef, Spec};

use super::{Objects, warning};
use crate::translation::code;

/// One finding for each Service port without an endpoint.
pub(super) fn findings(objects: &Objects<'_>, routes: &[&Object]) -> Vec<Finding> {
    let mut slices: BTreeMap<(&str, &str), Vec<&EndpointSlice>> = BTreeMap::new();
    for (name, (object, _)) in objects {
        if let Spec::EndpointSlice(slice) = &object.spec
            && let Some(service) = &slice.service
        {
            slices.entry((&name.namespace, service)).or_default().push(slice);
        }
    }
    let mut used: BTreeSet<(ObjectRef, &PortRef, &str)> = BTreeSet::new();
    for route in routes {
        let own = &route.meta.object;
        let protocol = if own.kind == ObjectKind::UdpRoute { "UDP" } else { "TCP" };
        for backend in backends(route).into_iter().filter(|to| to.weight > 0 && to.kind == "Service") {
            let namespace = backend.namespace.as_deref().unwrap_or(&own.namespace);
            let service = ObjectRef::new(ObjectKind::Service, namespace, &backend.name);
            used.extend(backend.port.as_ref().map(|port| (service, port, protocol)));
        }
    }
    let finding = |(name, wanted, protocol): &(ObjectRef, &PortRef, &str)| {
        let Spec::Service(service) = &objects.get(name)?.0.spec else { return None };
        let is_wanted = |port: &ServicePort| match wanted {
            PortRef::Number(number) => port.port == *number,
            PortRef::Name(name) => port.name == *name,
        };
        let (i, port) =
            service.ports.iter().enumerate().find(|(_, port)| port.protocol == *protocol && is_wanted(port))?;
        let slices = slices.get(&(&*name.namespace, &*name.name)).map(Vec::as_slice).unwrap_or_default();
        problem(name, i, port, slices).filter(|_| service.external_name.is_none() && service.endpoint_wait.is_none())
    };
    let findings: BTreeSet<Finding> = used.iter().filter_map(finding).collect();
    findings.into_iter().collect()
}

fn backends(route: &Object) -> Vec<&BackendRef> {
    match &route.spec {
        Spec::Ingress(ingress) => {
            ingress.paths.iter().map(|path| &path.backend).chain(&ingress.default_backend).collect()
        }
        spec => spec.as_route().iter().flat_map(|route| &route.rules).flat_map(|rule| &rule.backends).collect(),
    }
}

fn problem(service: &ObjectRef, index: usize, port: &ServicePort, slices: &[&EndpointSlice]) -> Option<Finding> {
    let describe = |name: &str, protocol: &str| match name {
        "" => format!("a {protocol} port without a name"),
        name => format!("a {protocol} port named {name:?}"),
    };
    let wanted = describe(&port.name, &port.protocol);
    let field = format!("spec.ports[{index}]");
    if slices.is_empty() {
        let message = format!(
            "has no endpoints. Outside a cluster, nothing turns a selector or an Endpoints object into endpoints: add \
             an EndpointSlice in the namespace {} with the label `kubernetes.io/service-name: {}`, {wanted}, and the \
             addresses of the backends",
            service.namespace, service.name
        );
        return Some(warning(code::NO_ENDPOINTS, service, &field, message));
    }
    let has_port = |slice: &&&EndpointSlice| {
        slice.ports.iter().any(|(name, _, protocol)| *name == port.name && *protocol == port.protocol)
    };
    if !slices.iter().any(|slice| has_port(&slice)) {
        let ports = slices.iter().flat_map(|slice| &slice.ports);
        let there: BTreeSet<String> = ports.map(|(name, _, protocol)| describe(name, protocol)).collect();
        let there = if there.is_empty() { "no port".to_owned() } else { Vec::from_iter(there).join(" and ") };
        let message = format!(
            "matches no port of the Service's EndpointSlices, so it has no endpoints: it is {wanted}, and they have \
             {there}. Use the same name in both"
        );
        return Some(warning(code::PORT_NAME, service, &format!("{field}.name"), message));
    }
    let mut endpoints = slices.iter().filter(has_port).flat_map(|slice| &slice.endpoints);
    let message = "has no endpoints that are ready; add the address of a backend to the Service's EndpointSlice";
    (!endpoints.any(|endpoint| endpoint.ready || endpoint.serving))
        .then(|| warning(code::NO_ENDPOINTS, service, &field, message.to_owned()))
}

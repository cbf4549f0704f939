//! ServiceImports as Services, and the EndpointSlices that may list the pods of other clusters.
//!
//! An import's endpoints are those of the slices with its label, and those of its derived Service: the Service of its
//! namespace that has one of `spec.ips` as cluster IP. That address is not dialled, because kube-proxy would lead it to
//! local pods past their policies.

use std::net::IpAddr;

use super::convert;
use super::store::Objects;
use crate::collections::HashMap;
use crate::intent::EndpointSlice;
use crate::object::{Meta, Object, ObjectKind, ObjectRef, Pod, Service, Spec};
use crate::resource::{self, Resource};
use crate::snapshot::{Endpoint, Key, Kind};

/// The key of an import's Service.
pub(crate) fn service_key(import: &ObjectRef) -> Key {
    Key::new(Kind::Service, &import.namespace, &format!("{}{}", import.name, Key::IMPORT_SUFFIX))
}

/// The key of the copy that an import gets of a slice. A real EndpointSlice cannot have a slash in its name.
pub(crate) fn endpoints_key(slice: &ObjectRef) -> Key {
    Key::new(Kind::Endpoints, &slice.namespace, &format!("{}/serviceimport", slice.name))
}

/// The Service of an import. It has no cluster IP, or an import could claim the traffic to any address.
pub(crate) fn service(import: &Service) -> Resource {
    let compiled = convert::service(import, None, |port| (convert::app_protocol(port.app_protocol.as_deref()), None));
    Resource::Service(resource::Service { cluster_ips: Vec::new(), ..compiled }.into())
}

/// The EndpointSlices that have an import's label.
pub(crate) fn labeled_slices<'a>(
    objects: &'a Objects,
    import: &ObjectRef,
) -> impl Iterator<Item = &'a ObjectRef> + use<'a> {
    objects.referrers.of(import).filter(|name| name.kind == ObjectKind::EndpointSlice)
}

fn is_derived(service: &Service, import: &Service) -> bool {
    service.cluster_ips.iter().any(|address| import.cluster_ips.contains(address))
}

/// The name of an import's derived Service.
pub(crate) fn derived_service<'a>(objects: &'a Objects, namespace: &str, import: &Service) -> Option<&'a ObjectRef> {
    let mut services = objects.in_namespace(ObjectKind::Service, namespace);
    let found = services.find(|it| matches!(&it.spec, Spec::Service(service) if is_derived(service, import)))?;
    Some(&found.meta.object)
}

/// The imports that a Service is derived from.
pub(crate) fn imports_of<'a>(objects: &'a Objects, service: &'a Object) -> impl Iterator<Item = &'a ObjectRef> {
    let imports = objects.in_namespace(ObjectKind::ServiceImport, &service.meta.object.namespace);
    imports.filter_map(move |import| match (&service.spec, &import.spec) {
        (Spec::Service(service), Spec::ServiceImport(declared)) if is_derived(service, declared) => {
            Some(&import.meta.object)
        }
        _ => None,
    })
}

/// The existing import that gets the endpoints of a slice.
pub(crate) fn owner(objects: &Objects, object: &Object) -> Option<ObjectRef> {
    if let Some(import) = object.labeled_import() {
        return objects.named(&import).is_some().then_some(import);
    }
    let Spec::EndpointSlice(slice) = &object.spec else { return None };
    let service = objects.get(ObjectKind::Service, &object.meta.object.namespace, slice.service.as_deref()?)?;
    imports_of(objects, service).next().cloned()
}

/// A copy of a slice whose endpoints name only this cluster's pods and nodes. Another cluster may use the same names,
/// so only the address tells which pod an endpoint is. Peers find a pod of another namespace by its address too.
pub(crate) fn with_local_names(objects: &Objects, namespace: &str, slice: &EndpointSlice) -> EndpointSlice {
    let mut pods_at: HashMap<IpAddr, Vec<(&Meta, &Pod)>> =
        slice.endpoints.iter().map(|endpoint| (endpoint.address, Vec::new())).collect();
    for object in objects.in_namespace(ObjectKind::Pod, namespace) {
        let Spec::Pod(pod) = &object.spec else { continue };
        for address in pod.addresses.iter().filter(|_| !pod.ended) {
            pods_at.entry(*address).and_modify(|pods| pods.push((&object.meta, pod)));
        }
    }
    let localize = |endpoint: &Endpoint| {
        // Host-network pods share their node's address, so only the slice can tell them apart.
        let is_meant =
            |meta: &Meta, pod: &Pod| !pod.host_network || endpoint.pod.as_deref() == Some(&*meta.object.name);
        let pods = pods_at.get(&endpoint.address).into_iter().flatten();
        let found = pods.max_by_key(|(meta, pod)| (is_meant(meta, pod), meta.created));
        Endpoint {
            node: found.map(|(_, pod)| pod.node.clone()).filter(|node| !node.is_empty()),
            pod: found.filter(|(meta, pod)| is_meant(meta, pod)).map(|(meta, _)| meta.object.name.to_string()),
            for_nodes: Vec::new(),
            ..endpoint.clone()
        }
    };
    let endpoints = slice.endpoints.iter().map(localize).collect();
    EndpointSlice { service: slice.service.clone(), ports: slice.ports.clone(), endpoints }
}

/// Whether an import has neither a slice with its label nor a derived Service, so that only `spec.ips` is left.
pub(crate) fn lacks_slices(objects: &Objects, name: &ObjectRef, import: &Service) -> bool {
    labeled_slices(objects, name).next().is_none() && derived_service(objects, &name.namespace, import).is_none()
}

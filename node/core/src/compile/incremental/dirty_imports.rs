//! Decides what a change means for ServiceImports, and for the EndpointSlices that may list other clusters' pods.

use std::net::IpAddr;

use super::dirty::Dirty;
use crate::compile::objects::imports;
use crate::compile::objects::store::Objects;
use crate::object::{Object, ObjectKind, ObjectRef, Spec};

impl Dirty {
    /// Records that an object changed from `old`.
    pub(super) fn note_for_imports(&mut self, objects: &Objects, name: &ObjectRef, old: Option<&Object>) {
        let new = objects.named(name);
        let versions = || old.into_iter().chain(new);
        match name.kind {
            ObjectKind::ServiceImport => {
                self.mark(objects.referrers.of(name));
                self.standalone.extend(imports::labeled_slices(objects, name).cloned());
                for version in versions() {
                    let services = objects.in_namespace(ObjectKind::Service, &name.namespace);
                    for derived in services.filter(|it| addresses(it).iter().any(|ip| addresses(version).contains(ip)))
                    {
                        self.mark_slices_of(objects, &derived.meta.object);
                    }
                }
            }
            ObjectKind::Service if old.map(addresses) != new.map(addresses) => {
                for import in versions().flat_map(|service| imports::imports_of(objects, service)) {
                    self.mark(objects.referrers.of(import));
                    self.mark_slices_of(objects, name);
                }
            }
            ObjectKind::EndpointSlice => {
                let labels = [old, new].map(|slice| slice.and_then(Object::labeled_import));
                // Only an import's first and last slice change how references to it resolve.
                for import in labels.iter().flatten().filter(|_| labels[0] != labels[1]) {
                    if imports::labeled_slices(objects, import).all(|slice| slice == name) {
                        self.mark(objects.referrers.of(import));
                    }
                }
            }
            ObjectKind::Pod => {
                for referrer in objects.referrers.of_any(ObjectKind::ServiceImport, &name.namespace) {
                    if !self.standalone.contains(referrer)
                        && let Some(Object { spec: Spec::EndpointSlice(slice), .. }) = objects.named(referrer)
                        && versions().flat_map(addresses).any(|ip| slice.endpoints.iter().any(|it| it.address == *ip))
                    {
                        self.standalone.insert(referrer.clone());
                    }
                }
            }
            _ => {}
        }
    }

    fn mark_slices_of(&mut self, objects: &Objects, service: &ObjectRef) {
        for object in objects.in_namespace(ObjectKind::EndpointSlice, &service.namespace) {
            if matches!(&object.spec, Spec::EndpointSlice(slice) if slice.service.as_deref() == Some(&*service.name)) {
                self.standalone.insert(object.meta.object.clone());
            }
        }
    }
}

/// The addresses of a Service, ServiceImport or pod.
fn addresses(object: &Object) -> &[IpAddr] {
    match &object.spec {
        Spec::Service(service) | Spec::ServiceImport(service) => &service.cluster_ips,
        Spec::Pod(pod) => &pod.addresses,
        _ => &[],
    }
}

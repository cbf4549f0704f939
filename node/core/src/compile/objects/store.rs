//! All objects, by kind, namespace and name.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::referrers::Referrers;
use crate::intent::{BackendTlsPolicy, Certificate, IngressClass, ListenerSet, Passwords, ReferenceGrant, XBackend};
use crate::object::{
    Gateway, InferencePool, Ingress, Meta, Object, ObjectKind, ObjectLabels, ObjectRef, ObjectRejection, Service, Spec,
};

type ByName<T> = BTreeMap<Arc<str>, T>;

/// The current objects. The maps are nested so that a lookup does not allocate.
#[derive(Debug, Default)]
pub(crate) struct Objects {
    /// An object is boxed, because it is large and the nodes of a map are often half empty.
    kinds: BTreeMap<ObjectKind, ByName<ByName<Box<Object>>>>,
    /// Whether routes with a Service parent are served.
    pub(crate) mesh: bool,
    /// The reverse index of references.
    pub(crate) referrers: Referrers,
    /// The policies that target each object, and the objects that name each RoutePolicy.
    pub(crate) policy_links: Referrers,
    /// The objects whose current version is rejected.
    pub(crate) rejections: BTreeMap<ObjectRef, ObjectRejection>,
}

impl Objects {
    /// Inserts or removes an object, and returns the previous version.
    pub(crate) fn set(&mut self, name: &ObjectRef, object: Option<Object>) -> Option<Object> {
        let all = self.kinds.entry(name.kind).or_default().entry(Arc::clone(&name.namespace)).or_default();
        let old = match object {
            Some(object) => all.insert(Arc::clone(&name.name), Box::new(object)),
            None => all.remove(&name.name),
        };
        let versions = [old.as_deref(), all.get(&name.name).map(Box::as_ref)];
        self.referrers.change(name, versions, Object::refers_to);
        self.policy_links.change(name, versions, Object::policy_links);
        old.map(|old| *old)
    }

    /// Returns all objects, sorted by kind, namespace and name, and the rejections.
    pub(crate) fn into_all(self) -> (impl Iterator<Item = Object>, BTreeMap<ObjectRef, ObjectRejection>) {
        let by_name = self.kinds.into_values().flat_map(BTreeMap::into_values);
        (by_name.flat_map(BTreeMap::into_values).map(|object| *object), self.rejections)
    }

    /// One object.
    pub(crate) fn get(&self, kind: ObjectKind, namespace: &str, name: &str) -> Option<&Object> {
        self.kinds.get(&kind)?.get(namespace)?.get(name).map(Box::as_ref)
    }

    /// One object, by its full name.
    pub(crate) fn named(&self, name: &ObjectRef) -> Option<&Object> {
        self.get(name.kind, &name.namespace, &name.name)
    }

    /// An XBackend.
    pub(crate) fn xbackend(&self, name: &ObjectRef) -> Option<(&Meta, &XBackend)> {
        match self.named(name) {
            Some(Object { meta, spec: Spec::XBackend(backend) }) => Some((meta, backend)),
            _ => None,
        }
    }

    /// All objects of a kind, by namespace and name.
    pub(crate) fn of(&self, kind: ObjectKind) -> impl Iterator<Item = &Object> {
        self.kinds.get(&kind).into_iter().flat_map(BTreeMap::values).flat_map(BTreeMap::values).map(Box::as_ref)
    }

    /// The namespaces of all valid objects. They may repeat.
    pub(crate) fn used_namespaces(&self) -> impl Iterator<Item = &str> {
        self.kinds.values().flatten().filter(|(_, objects)| !objects.is_empty()).map(|(name, _)| &**name)
    }

    /// Returns the rejection of an object's current version, if any.
    pub(crate) fn rejection(&self, kind: ObjectKind, namespace: &str, name: &str) -> Option<&ObjectRejection> {
        // Usually there are none, so avoid allocating the key.
        if self.rejections.is_empty() { None } else { self.rejections.get(&ObjectRef::new(kind, namespace, name)) }
    }

    /// All objects of a kind in a namespace.
    pub(crate) fn in_namespace(&self, kind: ObjectKind, namespace: &str) -> impl Iterator<Item = &Object> {
        self.kinds.get(&kind).and_then(|all| all.get(namespace)).into_iter().flat_map(BTreeMap::values).map(Box::as_ref)
    }

    /// The Gateways.
    pub(crate) fn gateways(&self) -> impl Iterator<Item = (&Meta, &Gateway)> {
        self.of(ObjectKind::Gateway).filter_map(|object| match &object.spec {
            Spec::Gateway(gateway) => Some((&object.meta, &**gateway)),
            _ => None,
        })
    }

    /// The IngressClasses.
    pub(crate) fn ingress_classes(&self) -> impl Iterator<Item = (&Meta, &IngressClass)> {
        self.of(ObjectKind::IngressClass).filter_map(|object| match &object.spec {
            Spec::IngressClass(class) => Some((&object.meta, class)),
            _ => None,
        })
    }

    /// The Ingresses.
    pub(crate) fn ingresses(&self) -> impl Iterator<Item = (&Meta, &Ingress)> {
        self.of(ObjectKind::Ingress).filter_map(|object| match &object.spec {
            Spec::Ingress(ingress) => Some((&object.meta, &**ingress)),
            _ => None,
        })
    }

    /// The ListenerSets.
    pub(crate) fn listener_sets(&self) -> impl Iterator<Item = (&Meta, &ListenerSet)> {
        self.of(ObjectKind::ListenerSet).filter_map(|object| match &object.spec {
            Spec::ListenerSet(set) => Some((&object.meta, set)),
            _ => None,
        })
    }

    /// The BackendTLSPolicies.
    pub(crate) fn backend_tls_policies(&self) -> impl Iterator<Item = (&Meta, &BackendTlsPolicy)> {
        self.of(ObjectKind::BackendTlsPolicy).filter_map(|object| match &object.spec {
            Spec::BackendTlsPolicy(policy) => Some((&object.meta, policy)),
            _ => None,
        })
    }

    /// The ReferenceGrants of a namespace.
    pub(crate) fn grants(&self, namespace: &str) -> impl Iterator<Item = &ReferenceGrant> {
        self.in_namespace(ObjectKind::ReferenceGrant, namespace).filter_map(|object| match &object.spec {
            Spec::ReferenceGrant(grant) => Some(grant),
            _ => None,
        })
    }

    /// A Service.
    pub(crate) fn service(&self, namespace: &str, name: &str) -> Option<(&Meta, &Service)> {
        match self.get(ObjectKind::Service, namespace, name) {
            Some(Object { meta, spec: Spec::Service(service) }) => Some((meta, service)),
            _ => None,
        }
    }

    /// An InferencePool.
    pub(crate) fn inference_pool(&self, name: &ObjectRef) -> Option<&InferencePool> {
        match &self.named(name)?.spec {
            Spec::InferencePool(pool) => Some(pool),
            _ => None,
        }
    }

    /// A ServiceImport.
    pub(crate) fn service_import(&self, name: &ObjectRef) -> Option<&Service> {
        match &self.named(name)?.spec {
            Spec::ServiceImport(import) => Some(import),
            _ => None,
        }
    }

    /// The public half of a Secret.
    pub(crate) fn certificate(&self, namespace: &str, name: &str) -> Option<(&Meta, &Certificate)> {
        match self.get(ObjectKind::Secret, namespace, name) {
            Some(Object { meta, spec: Spec::Certificate(certificate) }) => Some((meta, certificate)),
            _ => None,
        }
    }

    /// The CA certificates of a ConfigMap, or of a Secret of any type.
    pub(crate) fn authorities(&self, kind: ObjectKind, namespace: &str, name: &str) -> Option<&[Vec<u8>]> {
        match &self.get(kind, namespace, name)?.spec {
            Spec::TrustBundle(bundle) => Some(&bundle.certificates),
            Spec::Certificate(certificate) => {
                Some(&certificate.authorities).filter(|all| !all.is_empty()).map(Vec::as_slice)
            }
            _ => None,
        }
    }

    /// A ConfigMap that is not a CA bundle.
    pub(crate) fn config_map(&self, namespace: &str, name: &str) -> Option<&crate::object::ConfigMap> {
        match &self.get(ObjectKind::ConfigMap, namespace, name)?.spec {
            Spec::ConfigMap(map) => Some(map),
            _ => None,
        }
    }

    /// The htpasswd file of a Secret.
    pub(crate) fn passwords(&self, namespace: &str, name: &str) -> Option<&Passwords> {
        match &self.get(ObjectKind::Secret, namespace, name)?.spec {
            Spec::Passwords(passwords) => Some(passwords),
            _ => None,
        }
    }

    /// The labels of a namespace; none if it is not known.
    pub(crate) fn namespace_labels(&self, namespace: &str) -> Option<&ObjectLabels> {
        self.get(ObjectKind::Namespace, "", namespace).map(|object| &object.meta.labels)
    }
}

//! The namespaces in which each kind is read, and the findings for references to other namespaces.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use meshgate_core::intent::{ObjectReference, ParentRef, Severity};
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef, Spec};

/// An object refers to a namespace that `kubernetes.watchNamespaces` does not list.
const UNLISTED_NAMESPACE: &str = "MG0512";

/// The objects that one list or watch returns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Collection {
    pub(super) kind: ObjectKind,
    /// `None` for the whole cluster.
    pub(super) namespace: Option<Arc<str>>,
}

impl Collection {
    /// All objects of a kind.
    pub(super) fn all(kind: ObjectKind) -> Self {
        Collection { kind, namespace: None }
    }

    pub(super) fn contains(&self, object: &ObjectRef) -> bool {
        object.kind == self.kind && self.namespace.as_ref().is_none_or(|namespace| *namespace == object.namespace)
    }
}

/// `KIND` or `KIND/NAMESPACE`. Reconcilers exchange this form in their watermarks.
impl fmt::Display for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        self.namespace.iter().try_for_each(|namespace| write!(f, "/{namespace}"))
    }
}

/// Decides where each kind is read. By default that is the whole cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct WatchScope {
    namespaces: Option<BTreeSet<Arc<str>>>,
    /// Whether the ambient mesh is enabled.
    pub(super) is_ambient: bool,
}

impl WatchScope {
    pub(super) fn new(namespaces: Option<&BTreeSet<String>>, is_ambient: bool) -> Self {
        let namespaces = namespaces.map(|names| names.iter().map(|name| name.as_str().into()).collect());
        WatchScope { namespaces, is_ambient }
    }

    /// The namespaces to which a kind is limited.
    fn limit(&self, kind: ObjectKind) -> Option<&BTreeSet<Arc<str>>> {
        self.namespaces.as_ref().filter(|_| !kind.is_read_in_all_namespaces(self.is_ambient))
    }

    /// The watched collections that make up `whole`.
    pub(super) fn split(&self, whole: &Collection) -> Vec<Collection> {
        let part = |namespace: &Arc<str>| Collection { kind: whole.kind, namespace: Some(Arc::clone(namespace)) };
        match self.limit(whole.kind) {
            Some(namespaces) if whole.namespace.is_none() => namespaces.iter().map(part).collect(),
            _ => vec![whole.clone()],
        }
    }

    /// The watched collection that has an object. Returns `None` if the object is not read.
    pub(super) fn collection_of(&self, object: &ObjectRef) -> Option<Collection> {
        let Some(namespaces) = self.limit(object.kind) else { return Some(Collection::all(object.kind)) };
        Some(Collection { kind: object.kind, namespace: Some(Arc::clone(namespaces.get(&object.namespace)?)) })
    }

    /// Whether the object is cluster-scoped or in a listed namespace. No other object is written.
    pub(super) fn is_listed(&self, object: &ObjectRef) -> bool {
        !object.kind.is_namespaced() || self.namespaces.as_ref().is_none_or(|all| all.contains(&object.namespace))
    }

    /// One finding for each object in an unlisted namespace that `object` refers to. They are warnings, because `object`
    /// may belong to another controller. Otherwise the compiler adds an error for what it cannot resolve.
    pub(super) fn findings(&self, object: &Object) -> Vec<Finding> {
        if self.namespaces.is_none() || !self.is_listed(&object.meta.object) {
            return Vec::new();
        }
        let targets: BTreeSet<_> = object.refers_to().into_iter().chain(parents_and_parameters(object)).collect();
        let finding = |target: &ObjectRef| {
            let message = format!(
                "refers to {target}, but the reconcilers' watchNamespaces does not list the namespace {}",
                target.namespace
            );
            let mut finding = Finding::new(UNLISTED_NAMESPACE, Severity::Warning, message);
            finding.object = Some(object.meta.object.clone());
            finding
        };
        targets.iter().filter(|target| !self.is_listed(target)).map(finding).collect()
    }
}

/// The references with an explicit namespace that [`Object::refers_to`] leaves out.
fn parents_and_parameters(object: &Object) -> Vec<ObjectRef> {
    let target = |group: &str, kind: &str, namespace: Option<&str>, name: &str| {
        let kind = ObjectKind::ALL.iter().find(|known| known.name() == kind && known.group() == group)?;
        Some(ObjectRef::new(*kind, namespace?, name))
    };
    let parent = |to: &ParentRef| target(&to.group, &to.kind, to.namespace.as_deref(), &to.name);
    let parameters = |to: &ObjectReference| target(&to.group, &to.kind, to.namespace.as_deref(), &to.name);
    match &object.spec {
        Spec::GatewayClass(class) => class.parameters.iter().filter_map(parameters).collect(),
        Spec::IngressClass(class) => class.parameters.iter().filter_map(parameters).collect(),
        Spec::ListenerSet(set) => Vec::from_iter(parent(&set.parent)),
        Spec::HttpRoute(route)
        | Spec::GrpcRoute(route)
        | Spec::TlsRoute(route)
        | Spec::TcpRoute(route)
        | Spec::UdpRoute(route) => route.parents.iter().filter_map(parent).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use meshgate_api::translation::translate;
    use serde_json::json;

    use super::*;

    fn only_shop(is_ambient: bool) -> WatchScope {
        WatchScope::new(Some(&["shop".to_owned()].into()), is_ambient)
    }

    #[test]
    fn only_the_kinds_that_protect_pods_are_read_in_unlisted_namespaces() {
        let read = |scope: WatchScope| -> BTreeSet<&str> {
            let kinds = ObjectKind::ALL.iter().filter(|kind| kind.is_namespaced());
            let read = kinds.filter_map(|kind| scope.collection_of(&ObjectRef::new(*kind, "bank", "a")));
            read.map(|collection| collection.kind.name()).collect()
        };
        assert_eq!(read(only_shop(false)), ["AuthorizationPolicy", "EgressPolicy", "NetworkPolicy", "Pod"].into());
        assert_eq!(&read(only_shop(true)) - &read(only_shop(false)), ["EndpointSlice", "Service"].into());
    }

    #[test]
    fn each_reference_to_an_unlisted_namespace_gets_one_finding() {
        let outside = json!({"namespace": "bank", "name": "a", "port": 80});
        let inside = json!({"namespace": "shop", "name": "a", "port": 80});
        let listeners = json!([{"name": "http", "port": 80, "protocol": "HTTP"}]);
        let class = json!({"controller": "meshgate.dev/ingress-controller", "parameters": {
            "apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace", "namespace": "bank", "name": "a",
        }});
        for (kind, spec, target) in [
            (ObjectKind::HttpRoute, json!({"parentRefs": [inside, outside]}), "Gateway"),
            (ObjectKind::GrpcRoute, json!({"rules": [{"backendRefs": [outside, inside, outside]}]}), "Service"),
            (ObjectKind::ListenerSet, json!({"parentRef": outside, "listeners": listeners}), "Gateway"),
            (ObjectKind::IngressClass, class, "GatewayParameters"),
        ] {
            let manifest = json!({"apiVersion": format!("{}/v1", kind.group()), "kind": kind.name(),
                "metadata": {"namespace": "shop", "name": "web"}, "spec": spec});
            let object = translate(manifest, "").object.unwrap();
            let findings = only_shop(false).findings(&object);
            assert_eq!(findings.len(), 1, "{kind:?}: {findings:?}");
            assert!(findings[0].message.starts_with(&format!("refers to {target} bank/a,")), "{findings:?}");
            assert!(WatchScope::default().findings(&object).is_empty());
        }
    }
}

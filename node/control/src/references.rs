//! Tracks permitted references to Secrets and ConfigMaps.
//!
//! On Kubernetes, only referenced objects are fetched, and they are dropped when the last reference goes. In directory
//! mode the same applies to private keys.

use std::collections::BTreeSet;

use meshgate_core::collections::HashMap;
use meshgate_core::intent::ReferenceGrant;
use meshgate_core::object::{Object, ObjectKind, ObjectRef, Spec};

/// The kinds that are read only when referenced.
pub(super) const TARGETS: [ObjectKind; 2] = [ObjectKind::Secret, ObjectKind::ConfigMap];

#[derive(Debug, Default)]
pub(super) struct References {
    /// The permitted references of each object.
    of: HashMap<ObjectRef, Vec<ObjectRef>>,
    /// All references, permitted or not, of the objects that have a cross-namespace reference.
    cross_namespace: HashMap<ObjectRef, Vec<ObjectRef>>,
    grants: HashMap<ObjectRef, ReferenceGrant>,
    /// The parameters that each IngressClass names. Only an operator can write a class, so they need no grant.
    class_parameters: HashMap<ObjectRef, ObjectRef>,
    /// The controller's ConfigMap that each GatewayParameters names.
    config_maps: HashMap<ObjectRef, ObjectRef>,
    /// The ConfigMaps that set `allow-cross-namespace-resources`.
    permissive: BTreeSet<ObjectRef>,
    /// Whether a class has such a ConfigMap. The compiler then decides which Ingresses may use what they name.
    ingresses_need_no_grant: bool,
    /// The reference count of each target.
    to: HashMap<ObjectRef, usize>,
    /// Targets to fetch.
    waiting: BTreeSet<ObjectRef>,
    /// Targets being fetched or waiting for a retry.
    underway: BTreeSet<ObjectRef>,
    /// Targets that are no longer referenced.
    unused: BTreeSet<ObjectRef>,
    /// Targets reported as deleted and not seen since.
    lost: BTreeSet<ObjectRef>,
}

impl References {
    /// Maximum concurrent fetches.
    const AT_ONCE: usize = 16;

    /// Updates an object's references. `None` means that it was deleted.
    pub(super) fn refer(&mut self, object: &ObjectRef, now: Option<&Object>) {
        self.update(object, now);
        if matches!(object.kind, ObjectKind::IngressClass | ObjectKind::GatewayParameters | ObjectKind::ConfigMap) {
            self.class_setting(object, now);
        }
    }

    /// Follows `allow-cross-namespace-resources`, and re-evaluates the references of Ingresses if it has changed.
    fn class_setting(&mut self, object: &ObjectRef, now: Option<&Object>) {
        self.config_maps.remove(object);
        self.permissive.remove(object);
        match now.map(|object| &object.spec) {
            Some(Spec::GatewayParameters(parameters)) => {
                if let Some(map) = &parameters.ingress.config_map {
                    self.config_maps.insert(object.clone(), map.clone());
                }
            }
            Some(Spec::ConfigMap(map)) if map.settings.allows_other_namespaces => {
                self.permissive.insert(object.clone());
            }
            _ => {}
        }
        let mut maps = self.class_parameters.values().filter_map(|parameters| self.config_maps.get(parameters));
        let is_allowed = maps.any(|map| self.permissive.contains(map));
        if std::mem::replace(&mut self.ingresses_need_no_grant, is_allowed) != is_allowed {
            let ingresses = self.cross_namespace.iter().filter(|(object, _)| object.kind == ObjectKind::Ingress);
            let ingresses: Vec<_> = ingresses.map(|(object, targets)| (object.clone(), targets.clone())).collect();
            ingresses.into_iter().for_each(|(object, targets)| self.count(&object, targets));
        }
    }

    fn update(&mut self, object: &ObjectRef, now: Option<&Object>) {
        if object.kind == ObjectKind::ReferenceGrant {
            return self.grant(object, now);
        }
        if object.kind == ObjectKind::IngressClass {
            return self.class(object, now);
        }
        let by_name = |target: &ObjectRef| TARGETS.contains(&target.kind);
        let now: Vec<ObjectRef> = now.into_iter().flat_map(Object::refers_to).filter(by_name).collect();
        match now.iter().any(|target| target.namespace != object.namespace) {
            true => drop(self.cross_namespace.insert(object.clone(), now.clone())),
            false => drop(self.cross_namespace.remove(object)),
        }
        self.count(object, now);
    }

    /// Updates or removes a ReferenceGrant, and re-evaluates the references that it affects.
    fn grant(&mut self, grant: &ObjectRef, now: Option<&Object>) {
        match now.map(|object| &object.spec) {
            Some(Spec::ReferenceGrant(spec)) => drop(self.grants.insert(grant.clone(), spec.clone())),
            _ => drop(self.grants.remove(grant)),
        }
        let concerned = |targets: &[ObjectRef]| targets.iter().any(|target| target.namespace == grant.namespace);
        let concerned = self.cross_namespace.iter().filter(|(_, targets)| concerned(targets));
        let concerned: Vec<_> = concerned.map(|(object, targets)| (object.clone(), targets.clone())).collect();
        concerned.into_iter().for_each(|(object, targets)| self.count(&object, targets));
    }

    /// Updates or removes an IngressClass, and re-evaluates the references of its old and new parameters.
    fn class(&mut self, class: &ObjectRef, now: Option<&Object>) {
        let new = match now.map(|object| &object.spec) {
            Some(Spec::IngressClass(spec)) => spec.parameters.as_ref(),
            _ => None,
        };
        let kind = ObjectKind::GatewayParameters;
        let new = new.filter(|to| to.kind == kind.name());
        let new = new.and_then(|to| Some(ObjectRef::new(kind, to.namespace.as_deref()?, &to.name)));
        let old = match new.clone() {
            Some(new) => self.class_parameters.insert(class.clone(), new),
            None => self.class_parameters.remove(class),
        };
        for parameters in old.into_iter().chain(new) {
            if let Some(targets) = self.cross_namespace.get(&parameters).cloned() {
                self.count(&parameters, targets);
            }
        }
    }

    fn permitted(&self, object: &ObjectRef, target: &ObjectRef) -> bool {
        // It names only maps of headers, and they are used only if a class names it.
        if object.kind == ObjectKind::ConfigMap {
            return target.kind == ObjectKind::ConfigMap;
        }
        if object.kind == ObjectKind::GatewayParameters {
            return object.namespace == target.namespace || self.class_parameters.values().any(|named| named == object);
        }
        if object.kind == ObjectKind::Ingress && self.ingresses_need_no_grant {
            return true;
        }
        let mut there = self.grants.iter().filter(|(grant, _)| grant.namespace == target.namespace);
        object.namespace == target.namespace || there.any(|(_, grant)| grant.allows_reference(object, target))
    }

    /// Replaces an object's counted references with the permitted ones in `now`.
    fn count(&mut self, object: &ObjectRef, mut now: Vec<ObjectRef>) {
        now.retain(|target| self.permitted(object, target));
        for target in &now {
            let count = self.to.entry(target.clone()).or_default();
            *count += 1;
            if *count == 1 && !self.unused.remove(target) {
                self.waiting.insert(target.clone());
            }
        }
        let before = match now.is_empty() {
            true => self.of.remove(object),
            false => self.of.insert(object.clone(), now),
        };
        for target in before.unwrap_or_default() {
            let Some(count) = self.to.get_mut(&target) else { continue };
            *count -= 1;
            if *count == 0 {
                self.to.remove(&target);
                self.waiting.remove(&target);
                self.lost.remove(&target);
                self.unused.insert(target);
            }
        }
    }

    /// Whether any object references the target.
    pub(super) fn has(&self, target: &ObjectRef) -> bool {
        self.to.contains_key(target)
    }

    /// Queues a target that may have changed for fetching, if it is referenced.
    pub(super) fn refetch(&mut self, target: &ObjectRef) {
        if self.has(target) {
            self.waiting.insert(target.clone());
        }
    }

    /// Marks a target as deleted and fetches it again, so that a replacement takes over without a gap.
    pub(super) fn mark_deleted(&mut self, target: &ObjectRef) {
        if self.has(target) {
            self.lost.insert(target.clone());
            self.refetch(target);
        }
    }

    /// Marks a target as existing.
    pub(super) fn mark_found(&mut self, target: &ObjectRef) {
        self.lost.remove(target);
    }

    /// Whether the target was last seen as deleted.
    pub(super) fn is_lost(&self, target: &ObjectRef) -> bool {
        self.lost.contains(target)
    }

    /// The next target to fetch. Report the result with [`References::fetched`] or [`References::failed`]. A target is
    /// never fetched twice at once, because an old response could overtake a new one.
    pub(super) fn next(&mut self) -> Option<ObjectRef> {
        let next = self.due()?.clone();
        self.waiting.remove(&next);
        self.underway.insert(next.clone());
        Some(next)
    }

    fn due(&self) -> Option<&ObjectRef> {
        self.waiting.difference(&self.underway).next().filter(|_| self.underway.len() < Self::AT_ONCE)
    }

    /// Takes all queued targets, for a caller that reads them synchronously.
    pub(super) fn take_waiting(&mut self) -> BTreeSet<ObjectRef> {
        std::mem::take(&mut self.waiting)
    }

    /// Records that a target was fetched or does not exist.
    pub(super) fn fetched(&mut self, target: &ObjectRef) {
        self.underway.remove(target);
    }

    /// Queues a target again after a failed fetch.
    pub(super) fn failed(&mut self, target: &ObjectRef) {
        self.fetched(target);
        self.refetch(target);
    }

    /// Takes the targets that can be dropped.
    pub(super) fn take_unused(&mut self) -> BTreeSet<ObjectRef> {
        std::mem::take(&mut self.unused)
    }

    /// Whether a target can be fetched or dropped right now. Blocked targets do not count: the fetcher would wake
    /// itself on every check and starve the responses that it is waiting for.
    pub(super) fn is_waiting(&self) -> bool {
        self.due().is_some() || !self.unused.is_empty()
    }

    /// Whether every referenced target has been fetched or found missing.
    pub(super) fn is_complete(&self) -> bool {
        self.waiting.is_empty() && self.underway.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use meshgate_api::translation::translate;
    use serde_json::{Value, json};

    use super::*;

    fn object(kind: &str, namespace: &str, name: &str, spec: Value) -> (ObjectRef, Object) {
        let version = if kind == "ReferenceGrant" { "v1beta1" } else { "v1" };
        let (version, metadata) =
            (format!("gateway.networking.k8s.io/{version}"), json!({"namespace": namespace, "name": name}));
        let read = translate(json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}), "");
        (read.name.unwrap(), read.object.unwrap())
    }

    #[test]
    fn a_secret_of_another_namespace_is_read_while_a_grant_allows_it() {
        let tls = json!({"certificateRefs": [{"name": "shown", "namespace": "vault"}, {"name": "own"}]});
        let listener = json!({"name": "tls", "port": 443, "protocol": "HTTPS", "tls": tls});
        let (web, gateway) =
            object("Gateway", "shop", "web", json!({"gatewayClassName": "m", "listeners": [listener]}));
        let from = json!([{"group": "gateway.networking.k8s.io", "kind": "Gateway", "namespace": "shop"}]);
        let (allowed, grant) =
            object("ReferenceGrant", "vault", "shop", json!({"from": from, "to": [{"group": "", "kind": "Secret"}]}));
        let secret = |namespace: &str, name: &str| ObjectRef::new(ObjectKind::Secret, namespace, name);
        let (shown, own) = (secret("vault", "shown"), secret("shop", "own"));
        let mut references = References::default();
        references.refer(&web, Some(&gateway));
        assert_eq!((references.next(), references.next()), (Some(own.clone()), None));
        references.refer(&allowed, Some(&grant));
        assert_eq!((references.next(), references.next()), (Some(shown.clone()), None));
        references.refer(&allowed, None);
        assert_eq!((references.take_unused(), references.has(&shown)), (BTreeSet::from([shown.clone()]), false));
        assert!(references.has(&own));
        // The grant may come first, too.
        references.refer(&web, None);
        references.refer(&allowed, Some(&grant));
        references.refer(&web, Some(&gateway));
        assert!(references.has(&shown));
    }

    #[test]
    fn parameters_reach_other_namespaces_only_while_an_ingress_class_names_them() {
        let read = |value| translate(value, "").object.unwrap();
        let certificate = json!({"namespace": "vault", "name": "default"});
        let parameters = read(json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "GatewayParameters",
            "metadata": {"namespace": "edge", "name": "nginx"}, "spec": {"ingress": {"defaultCertificate": certificate}}}));
        let to = json!({"apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace",
            "namespace": "edge", "name": "nginx"});
        let class =
            read(json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "c"},
            "spec": {"controller": "meshgate.dev/ingress-controller", "parameters": to}}));
        let (mut references, secret) = (References::default(), ObjectRef::new(ObjectKind::Secret, "vault", "default"));
        references.refer(&parameters.meta.object, Some(&parameters));
        assert!(!references.has(&secret));
        references.refer(&class.meta.object, Some(&class));
        assert!(references.has(&secret));
        references.refer(&class.meta.object, None);
        assert!(!references.has(&secret));
    }

    #[test]
    fn an_ingress_needs_no_grant_while_the_config_map_of_a_class_says_so() {
        let read = |value| translate(value, "").object.unwrap();
        let map = |value: &str| {
            read(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": "edge", "name": "nginx"},
                "data": {"allow-cross-namespace-resources": value}}))
        };
        let parameters = read(json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "GatewayParameters",
            "metadata": {"namespace": "edge", "name": "nginx"}, "spec": {"ingress": {"configMap": {"name": "nginx"}}}}));
        let to = json!({"apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace",
            "namespace": "edge", "name": "nginx"});
        let class =
            read(json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "c"},
            "spec": {"controller": "meshgate.dev/ingress-controller", "parameters": to}}));
        let annotations = json!({"nginx.ingress.kubernetes.io/auth-tls-secret": "vault/ca"});
        let ingress = read(json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"namespace": "shop", "name": "web", "annotations": annotations},
            "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}));
        let (mut references, secret) = (References::default(), ObjectRef::new(ObjectKind::Secret, "vault", "ca"));
        let steps = [(ingress, false), (map("true"), false), (parameters, false), (class, true), (map("false"), false)];
        for (object, is_read) in steps {
            references.refer(&object.meta.object, Some(&object));
            assert_eq!(references.has(&secret), is_read, "{}", object.meta.object);
        }
    }

    #[test]
    fn what_changes_while_it_is_got_is_got_once_more_afterwards() {
        let tls = json!({"certificateRefs": [{"name": "own"}]});
        let listener = json!({"name": "tls", "port": 443, "protocol": "HTTPS", "tls": tls});
        let (web, gateway) =
            object("Gateway", "shop", "web", json!({"gatewayClassName": "m", "listeners": [listener]}));
        let mut references = References::default();
        references.refer(&web, Some(&gateway));
        let own = references.next().unwrap();
        references.refetch(&own);
        assert_eq!((references.next(), references.is_complete()), (None, false));
        references.fetched(&own);
        assert_eq!((references.next(), references.next()), (Some(own.clone()), None));
        references.fetched(&own);
        assert!(references.is_complete());
    }

    #[test]
    fn nobody_is_woken_for_what_has_to_wait() {
        let secret = |n: usize| ObjectRef::new(ObjectKind::Secret, "shop", &format!("s{n:02}"));
        let gateway = ObjectRef::new(ObjectKind::Gateway, "shop", "web");
        let mut references = References::default();
        references.count(&gateway, vec![secret(0)]);
        assert_eq!(references.next(), Some(secret(0)));
        references.refetch(&secret(0));
        assert!(!references.is_waiting() && !references.is_complete(), "it is being got");
        references.fetched(&secret(0));
        assert!(references.is_waiting());

        references.count(&gateway, (0..=References::AT_ONCE).map(secret).collect());
        assert_eq!(std::iter::from_fn(|| references.next()).count(), References::AT_ONCE);
        assert!(!references.is_waiting(), "there is no room");
        references.fetched(&secret(3));
        assert!(references.is_waiting());
    }
}

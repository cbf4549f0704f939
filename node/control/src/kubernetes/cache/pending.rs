//! Decides which pending changes the session may take now.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshgate_api::manifests::{Batch, PrivateKeyChange};
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::snapshot::AuthorizationTarget;

use super::{Cache, CacheState};
use crate::kubernetes::kinds::is_meshed;
use crate::kubernetes::watch_scope::Collection;

impl Cache {
    /// Whether exactly one change is pending.
    pub(in crate::kubernetes) fn has_one_change(&self) -> bool {
        let state = self.lock();
        state.changes.len() == 1 && state.keys.is_empty()
    }
}

/// Queues a change. Until the first batch is `taken`, a deletion only removes the queued entry. Otherwise the queue
/// would grow without bound on a standby, which may wait for months.
pub(super) fn note_change<T>(
    changes: &mut BTreeMap<ObjectRef, Option<T>>,
    taken: bool,
    object: &ObjectRef,
    now: Option<T>,
) {
    match now.is_some() || taken {
        true => changes.insert(object.clone(), now),
        false => changes.remove(object),
    };
}

impl CacheState {
    /// Whether pods must be watched.
    pub(super) fn needs_pods(&self) -> bool {
        self.scope.is_ambient || !self.meshing.is_empty()
    }

    /// Takes the changes since the last call.
    pub(super) fn take(&mut self) -> Batch {
        self.taken = true;
        // A namespace must come with its mesh routes, which wait for pods.
        if self.may_capture() {
            self.admit_readable_namespaces();
        }
        if std::mem::take(&mut self.stale) {
            let mut findings: Vec<Finding> = self.findings.values().flatten().cloned().collect();
            findings.extend(self.denial_findings());
            findings.sort();
            if *self.collected != findings {
                self.collected = Arc::new(findings);
            }
        }
        let keys = std::mem::take(&mut self.keys).into_iter();
        let mut batch = Batch::default();
        batch.changes = self.take_changes();
        batch.keys = keys.map(|(object, key)| PrivateKeyChange::new(object, key)).collect();
        batch.findings = Arc::clone(&self.collected);
        batch.refused = self.refused.clone();
        batch.refusals = std::mem::take(&mut self.refusals).into_iter().collect();
        batch
    }

    /// Whether a batch would contain anything.
    pub(super) fn has_pending(&self) -> bool {
        let changes = self.changes.iter().any(|(object, now)| !self.waits(object, now.as_deref()));
        changes || !self.keys.is_empty() || !self.refusals.is_empty() || self.stale
    }

    /// Whether a change must stay in the queue.
    fn waits(&self, object: &ObjectRef, now: Option<&Object>) -> bool {
        self.waits_for_pods(object, now) && !self.may_capture()
            || now.is_some() && (self.is_left_out(object) || self.waits_for_role(object))
    }

    /// Whether the object admits traffic in a namespace that cannot be read completely. When a Role comes or goes, the
    /// watches notice at different times, and a route must not be served before its policies are known.
    fn waits_for_role(&self, object: &ObjectRef) -> bool {
        let admits_traffic = object.kind.is_route()
            || matches!(object.kind, ObjectKind::Gateway | ObjectKind::ListenerSet | ObjectKind::Ingress);
        admits_traffic && self.denied_in(&object.namespace).next().is_some()
    }

    /// Whether the change must wait until pods are listed: a mesh route, which turns on capture, or a policy for pods.
    fn waits_for_pods(&self, object: &ObjectRef, now: Option<&Object>) -> bool {
        match now.map(|object| &object.spec) {
            Some(Spec::AuthorizationPolicy(declared)) => matches!(declared.policy.target, AuthorizationTarget::Pods(_)),
            // Pods that are being relisted must not appear deleted.
            None if is_meshed(object.kind) => true,
            _ => self.meshing.contains(object),
        }
    }

    /// Whether pods and the kinds that apply to them have been read. Before that, capture would bypass NetworkPolicies,
    /// and a policy for pods would make every pod in its namespace unreachable.
    fn may_capture(&self) -> bool {
        let read = |kind: &ObjectKind| self.round(&Collection::all(*kind)) > 0;
        !self.needs_pods() || [ObjectKind::Pod, ObjectKind::NetworkPolicy].iter().all(read)
    }

    /// Takes the changes that need not wait.
    pub(super) fn take_changes(&mut self) -> Vec<(ObjectRef, Option<Object>)> {
        let mut now = std::mem::take(&mut self.changes);
        if !self.may_capture() || !self.denied.is_empty() {
            (self.changes, now) = now.into_iter().partition(|(object, now)| self.waits(object, now.as_deref()));
        }
        now.into_iter().map(|(name, object)| (name, object.map(|object| *object))).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use meshgate_api::translation::translate;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::watch_scope::WatchScope;

    #[test]
    fn a_route_waits_until_the_policies_of_its_namespace_can_be_read() {
        let namespaces = BTreeSet::from(["bank", "shop"].map(str::to_owned));
        let cache = Cache::new(&[], WatchScope::new(Some(&namespaces), false), false);
        let session = cache.begin().session;
        let policies = Collection { kind: ObjectKind::RoutePolicy, namespace: Some("bank".into()) };
        cache.with(session, |state| state.mark_denied(&policies));
        for namespace in &namespaces {
            let route = json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
                "metadata": {"name": "web", "namespace": namespace}, "spec": {}});
            let name = ObjectRef::new(ObjectKind::HttpRoute, namespace, "web");
            cache.with(session, |state| state.put(&name, "1", [0; 32], translate(route, "")));
        }
        let taken = || Vec::from_iter(cache.take(session).changes.iter().map(|(name, _)| name.namespace.to_string()));
        assert_eq!(taken(), ["shop"]);
        assert!(!cache.lock().has_pending());
        cache.with(session, |state| state.listed(&policies, 1, &BTreeSet::new()));
        assert_eq!(taken(), ["bank"]);
    }

    #[test]
    fn what_came_and_went_before_anybody_took_anything_leaves_nothing() {
        let cache = Cache::new(&[], WatchScope::default(), false);
        let session = cache.begin().session;
        let name = ObjectRef::new(ObjectKind::Namespace, "", "shop");
        let come = |state: &mut CacheState| {
            let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
            state.put(&name, "1", [0; 32], translate(namespace, ""));
        };
        cache.with(session, come);
        assert_eq!(cache.lock().changes.len(), 1);
        cache.with(session, |state| state.remove(&name));
        assert!(cache.lock().changes.is_empty());
        cache.with(session, come);
        assert_eq!(cache.take(session).changes.len(), 1);
        cache.with(session, |state| state.remove(&name));
        assert!(matches!(&cache.take(session).changes[..], [(_, None)]), "whoever has it is told");
    }

    #[test]
    fn policies_for_pods_wait_until_pods_were_read() {
        let cache = Cache::new(&[], WatchScope::default(), false);
        let session = cache.begin().session;
        let put = |name: &str, target: serde_json::Value| {
            let object = ObjectRef::new(ObjectKind::AuthorizationPolicy, "shop", name);
            let policy = json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "AuthorizationPolicy",
                "metadata": {"name": name, "namespace": "shop"}, "spec": {"targetRefs": [target]}});
            cache.with(session, |state| state.put(&object, "1", [0; 32], translate(policy, "")));
        };
        let taken = || -> Vec<String> {
            let changes = cache.take(session).changes;
            changes.iter().map(|(object, _)| object.name.to_string()).collect()
        };
        put("gateways", json!({"kind": "Gateway", "name": "web"}));
        put("pods", json!({"kind": "Pod", "selector": {}}));
        assert_eq!(taken(), ["gateways"]);
        assert!(!cache.lock().has_pending());
        for kind in [ObjectKind::Pod, ObjectKind::NetworkPolicy] {
            cache.with(session, |state| state.listed(&Collection::all(kind), 1, &BTreeSet::new()));
        }
        assert!(cache.lock().has_pending());
        assert_eq!(taken(), ["pods"]);

        // It is recreated before its deletion was reported, and no pod counts as deleted until pods are listed.
        let pod = ObjectRef::new(ObjectKind::Pod, "shop", "cart");
        let read = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "cart", "namespace": "shop"},
            "spec": {"nodeName": "n1"}, "status": {"phase": "Running", "podIPs": [{"ip": "10.0.0.1"}]}});
        cache.with(session, |state| state.put(&pod, "1", [0; 32], translate(read, "")));
        assert_eq!(taken(), ["cart"]);
        cache.with(session, |state| state.listed(&Collection::all(ObjectKind::Pod), 0, &BTreeSet::new()));
        assert_eq!(taken(), Vec::<String>::new());
        cache.with(session, |state| state.listed(&Collection::all(ObjectKind::Pod), 2, &BTreeSet::new()));
        assert_eq!(taken(), ["cart"]);
    }
}

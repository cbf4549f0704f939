//! Decides what a change means for RoutePolicies and the experimental kinds, and what a change of theirs affects.

use std::collections::BTreeSet;

use super::dirty::{Dirty, WITH_ANCESTORS, is_unit, past_aliases};
use crate::compile::objects::store::Objects;
use crate::compile::policy::authorization;
use crate::compile::policy::xbackend;
use crate::intent::XBackendDestination;
use crate::object::{Object, ObjectKind, ObjectRef, Spec};

/// The kinds that decide which classes serve a policy. They rarely change.
const OF_CLASSES: [ObjectKind; 5] = [
    ObjectKind::GatewayClass,
    ObjectKind::IngressClass,
    ObjectKind::GatewayParameters,
    ObjectKind::Gateway,
    ObjectKind::ListenerSet,
];

impl Dirty {
    /// Records that an object changed from `old`, or that its rejection changed.
    pub(super) fn note_for_policies(&mut self, objects: &Objects, name: &ObjectRef, old: Option<&Object>) {
        let new = objects.named(name);
        let versions = || old.into_iter().chain(new);
        if matches!(name.kind, ObjectKind::RoutePolicy | ObjectKind::TelemetryPolicy) {
            self.policies_and_backends.extend(old.into_iter().flat_map(backends_with_ancestors));
        }
        self.all_policies_and_backends |= OF_CLASSES.contains(&name.kind);
        let backends = || WITH_ANCESTORS.into_iter().flat_map(|kind| objects.in_namespace(kind, &name.namespace));
        match name.kind {
            ObjectKind::Pod => {
                let selects = |backend: &&Object| match &backend.spec {
                    Spec::XBackend(backend) => match &backend.destination {
                        XBackendDestination::Pods(labels) => versions().any(|pod| xbackend::selects(labels, &pod.meta)),
                        XBackendDestination::Hostname(_) => false,
                    },
                    Spec::InferencePool(pool) => versions().any(|pod| xbackend::selects(&pool.labels, &pod.meta)),
                    _ => false,
                };
                self.policies_and_backends
                    .extend(backends().filter(selects).map(|backend| backend.meta.object.clone()));
            }
            ObjectKind::ReferenceGrant => {
                // Only permitted referrers count as the ancestors of a backend.
                let rejected = objects.rejections.keys().filter(|name| WITH_ANCESTORS.contains(&name.kind));
                self.policies_and_backends
                    .extend(backends().map(|backend| &backend.meta.object).chain(rejected).cloned());
            }
            ObjectKind::Gateway if old.is_none() || new.is_none() => {
                let policies = objects
                    .of(ObjectKind::AuthorizationPolicy)
                    .filter(|policy| authorization::depends_on(policy, name));
                self.standalone.extend(policies.map(|policy| policy.meta.object.clone()));
            }
            ObjectKind::IngressClass => {
                let policies = objects
                    .of(ObjectKind::AuthorizationPolicy)
                    .filter(|policy| authorization::targets_class(policy, &name.name));
                self.standalone.extend(policies.map(|policy| policy.meta.object.clone()));
            }
            ObjectKind::RoutePolicy => self.route_policy(objects, name, old),
            ObjectKind::BackendTrafficPolicy | ObjectKind::TelemetryPolicy => {
                versions().for_each(|policy| self.exclusive_policy(objects, policy));
            }
            _ if is_unit(name) => self.route(objects, name, old),
            _ => {}
        }
    }

    fn route_policy(&mut self, objects: &Objects, name: &ObjectRef, old: Option<&Object>) {
        let new = objects.named(name);
        let [before, now] = [old, new].map(|policy| policy.map(|policy| (policy.meta.created, policy.spec.targets())));
        match (before, now) {
            (Some((created, before)), Some((same, now))) if created == same => {
                // A selector may have thousands of targets, of which one has changed.
                let [before, now] = [before, now].map(|targets| {
                    BTreeSet::from_iter(targets.filter_map(|it| Some((it.object(&name.namespace)?, &it.section))))
                });
                before.symmetric_difference(&now).for_each(|(target, _)| self.mark_target(objects, target));
            }
            _ => [old, new].into_iter().for_each(|policy| self.mark_targets(objects, policy)),
        }
        // The routes of an IngressClass itself are compiled before the policies are.
        self.mark(objects.policy_links.of(name).filter(|user| user.kind == ObjectKind::GatewayParameters));
    }

    /// Records a version of a policy that competes with the others of its kind for its targets.
    fn exclusive_policy(&mut self, objects: &Objects, policy: &Object) {
        let kind = policy.meta.object.kind;
        for target in policy.policy_links() {
            self.policies_and_backends
                .extend(objects.policy_links.of(&target).filter(|rival| rival.kind == kind).cloned());
            match (kind, target.kind) {
                (ObjectKind::BackendTrafficPolicy, ObjectKind::Service) => {
                    self.mark(past_aliases(objects, objects.referrers.of(&target)).filter(|user| is_unit(user)));
                    self.standalone.insert(target);
                }
                (ObjectKind::BackendTrafficPolicy, ObjectKind::XBackend) => drop(self.backends.insert(target)),
                _ => {}
            }
        }
        if kind == ObjectKind::TelemetryPolicy {
            self.mark_targets(objects, Some(policy));
        }
    }

    /// Marks the policies and backends that a route or Ingress is an ancestor of.
    fn route(&mut self, objects: &Objects, name: &ObjectRef, old: Option<&Object>) {
        let mut targeting = objects.policy_links.of(name).peekable();
        if name.kind == ObjectKind::Ingress && targeting.peek().is_some() {
            self.ingress_policies.insert(name.namespace.clone());
        }
        self.policies_and_backends.extend(targeting.cloned());
        let [before, now] = [old, objects.named(name)].map(|route| {
            let route = route?;
            let named: Vec<ObjectRef> = backends_with_ancestors(route).chain(route.policy_links()).collect();
            Some((&route.spec.as_route()?.parents, named))
        });
        // Thousands of routes may name one policy, and most edits change nothing for it.
        if before != now {
            self.policies_and_backends.extend(before.into_iter().chain(now).flat_map(|(_, named)| named));
        }
    }

    /// Marks the existing Gateways, ListenerSets, routes and Ingresses that a policy targets.
    pub(crate) fn mark_targets(&mut self, objects: &Objects, policy: Option<&Object>) {
        for target in policy.into_iter().flat_map(Object::policy_links) {
            self.mark_target(objects, &target);
        }
    }

    fn mark_target(&mut self, objects: &Objects, target: &ObjectRef) {
        let is_parent = matches!(target.kind, ObjectKind::Gateway | ObjectKind::ListenerSet);
        if (is_parent || is_unit(target)) && objects.named(target).is_some() {
            self.ingress_policies.extend((target.kind == ObjectKind::Ingress).then(|| target.namespace.clone()));
            self.mark([target].into_iter());
        }
    }

    /// Marks the objects that refer to the dirty XBackends and InferencePools.
    pub(crate) fn follow_backends(&mut self, objects: &Objects) {
        for backend in std::mem::take(&mut self.backends) {
            self.mark(objects.referrers.of(&backend));
            self.policies_and_backends.insert(backend);
        }
    }
}

/// The XBackends and InferencePools that an object refers to. Its Gateways are among their ancestors.
pub(super) fn backends_with_ancestors(object: &Object) -> impl Iterator<Item = ObjectRef> + use<> {
    object.refers_to().into_iter().filter(|to| WITH_ANCESTORS.contains(&to.kind))
}

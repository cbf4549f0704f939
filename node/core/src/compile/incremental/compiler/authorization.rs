//! Compiles AuthorizationPolicies.
//!
//! A released peer takes a DENY for a policy that allows nothing, and would still admit what another one allows. So the
//! policies beside a DENY need its features too.

use std::collections::BTreeSet;

use super::mesh::key;
use super::{Compiler, Delta};
use crate::compile::policy::authorization;
use crate::object::{Finding, Object, ObjectKind, ObjectRef, Spec};
use crate::resource::{AuthorizationPolicy, Resource};
use crate::snapshot::{AuthorizationRules, AuthorizationTarget, Key, Kind, feature};

impl Compiler {
    /// Compiles the policies among the `changed` objects, and the others of their namespaces.
    pub(super) fn compile_authorization(&mut self, changed: &BTreeSet<ObjectRef>, delta: &mut Delta) {
        let mut namespaces = BTreeSet::new();
        let mut classes = BTreeSet::new();
        for name in changed.iter().filter(|name| name.kind == ObjectKind::AuthorizationPolicy) {
            classes.extend(self.enforced_classes(name).iter().cloned());
            if self.world.objects.named(name).is_none() {
                self.put(delta, key(Kind::AuthorizationPolicy, name), None);
            }
            self.report_policy(name);
            namespaces.insert(&*name.namespace);
        }
        for namespace in namespaces {
            let all = self.authorization_policies(namespace);
            let denying = all.iter().filter(|(_, policy)| !policy.audit && policy.rules.denies);
            let denying = Vec::from_iter(denying.map(|(_, policy)| (policy.target.clone(), policy.needs.clone())));
            for (key, mut policy) in all {
                for (_, needs) in
                    denying.iter().filter(|(target, _)| !policy.audit && may_overlap(target, &policy.target))
                {
                    policy.needs.insert(feature::AUTHORIZATION_RULES);
                    policy.needs.extend(needs);
                }
                classes.extend(policy.rules.classes.iter().cloned());
                self.put(delta, key, Some(Resource::AuthorizationPolicy(policy)));
            }
        }
        classes.into_iter().for_each(|class| self.close_class_on_older_peers(class, delta));
    }

    /// The IngressClasses on which the compiled version of a policy is enforced.
    fn enforced_classes(&self, policy: &ObjectRef) -> &[String] {
        match self.resources.get(&key(Kind::AuthorizationPolicy, policy)) {
            Some(Resource::AuthorizationPolicy(policy)) if !policy.audit => &policy.rules.classes,
            _ => &[],
        }
    }

    /// An older peer looks for the policies of a class only in the class's own, empty namespace. So a protected class gets
    /// a DENY without rules there. It has no effect on a current peer, and allows nothing on a peer that lacks its feature.
    fn close_class_on_older_peers(&mut self, class: String, delta: &mut Delta) {
        let protects = |policy: &Object| self.enforced_classes(&policy.meta.object).contains(&class);
        let is_protected = self.world.objects.of(ObjectKind::AuthorizationPolicy).any(protects);
        let key = Key::new(Kind::AuthorizationPolicy, "", &class);
        let mut policy = AuthorizationPolicy::new(
            AuthorizationTarget::Gateways(vec![class]),
            AuthorizationRules::new(true, Vec::new()),
        );
        policy.needs.insert(feature::EDGE_CONDITIONS);
        self.put(delta, key, is_protected.then_some(Resource::AuthorizationPolicy(policy)));
    }

    fn authorization_policies(&self, namespace: &str) -> Vec<(Key, AuthorizationPolicy)> {
        let all = self.world.objects.in_namespace(ObjectKind::AuthorizationPolicy, namespace).filter_map(|object| {
            let Spec::AuthorizationPolicy(declared) = &object.spec else { return None };
            let mut policy = declared.policy.clone();
            policy
                .rules
                .classes
                .retain(|class| authorization::class_problem(&self.world.objects, namespace, class).is_none());
            Some((key(Kind::AuthorizationPolicy, &object.meta.object), policy))
        });
        all.collect()
    }

    /// Records the status and findings of an AuthorizationPolicy.
    fn report_policy(&mut self, name: &ObjectRef) {
        let object = self.world.objects.get(name.kind, &name.namespace, &name.name);
        let said = object.and_then(|object| authorization::evaluate(&self.world.objects, object, self.coverage()));
        let (status, findings) = said.unzip();
        let findings: Vec<Finding> = findings.unwrap_or_default();
        self.findings.remove(name);
        self.findings.extend((!findings.is_empty()).then(|| (name.clone(), findings.clone())));
        self.reports.set_findings(name, findings);
        self.set_status(name, status);
    }
}

fn may_overlap(one: &AuthorizationTarget, other: &AuthorizationTarget) -> bool {
    match (one, other) {
        (AuthorizationTarget::Pods(_), AuthorizationTarget::Pods(_)) => true,
        (AuthorizationTarget::Gateways(ours), AuthorizationTarget::Gateways(theirs)) => {
            ours.iter().any(|it| theirs.contains(it))
        }
        _ => false,
    }
}

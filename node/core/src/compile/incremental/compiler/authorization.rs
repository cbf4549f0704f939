//! Compiles AuthorizationPolicies.
//!
//! A released peer takes a DENY for a policy that allows nothing, and would still admit what another one allows. So the
//! policies beside a DENY need its feature too.

use std::collections::BTreeSet;

use super::mesh::key;
use super::{Compiler, Delta};
use crate::compile::policy::authorization;
use crate::object::{Finding, ObjectKind, ObjectRef, Spec};
use crate::resource::{AuthorizationPolicy, Resource};
use crate::snapshot::{AuthorizationTarget, Key, Kind, feature};

impl Compiler {
    /// Compiles the policies among the `changed` objects, and the others of their namespaces.
    pub(super) fn compile_authorization(&mut self, changed: &BTreeSet<ObjectRef>, delta: &mut Delta) {
        let mut namespaces = BTreeSet::new();
        for name in changed.iter().filter(|name| name.kind == ObjectKind::AuthorizationPolicy) {
            if self.world.objects.named(name).is_none() {
                self.put(delta, key(Kind::AuthorizationPolicy, name), None);
            }
            self.report_policy(name);
            namespaces.insert(&*name.namespace);
        }
        for namespace in namespaces {
            let all = self.authorization_policies(namespace);
            let denying = all.iter().filter(|(_, policy)| !policy.audit && policy.rules.denies);
            let denying = Vec::from_iter(denying.map(|(_, policy)| policy.target.clone()));
            for (key, mut policy) in all {
                if !policy.audit && denying.iter().any(|target| may_overlap(target, &policy.target)) {
                    policy.needs.insert(feature::AUTHORIZATION_RULES);
                }
                self.put(delta, key, Some(Resource::AuthorizationPolicy(policy)));
            }
        }
    }

    fn authorization_policies(&self, namespace: &str) -> Vec<(Key, AuthorizationPolicy)> {
        let all = self.world.objects.in_namespace(ObjectKind::AuthorizationPolicy, namespace).filter_map(|object| {
            let Spec::AuthorizationPolicy(declared) = &object.spec else { return None };
            Some((key(Kind::AuthorizationPolicy, &object.meta.object), declared.policy.clone()))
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

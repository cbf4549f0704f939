//! Compiles AuthorizationPolicies.
//!
//! A released peer takes a DENY for a policy that allows nothing, and would still admit what another one allows. So the
//! policies beside a DENY need its feature too.

use std::collections::BTreeSet;

use super::mesh::key;
use super::{Compiler, Delta};
use crate::compile::policy::authorization;
use crate::intent::{Finding, ObjectKind, ObjectRef, Spec};
use crate::snapshot::{AuthorizationPolicy, AuthorizationTarget, Extensions, Kind, Resource, feature};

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
            let denying =
                Vec::from_iter(all.iter().filter(|it| it.is_enforced_deny()).map(|it| it.policy.target.clone()));
            for Declared { name, policy, mut extensions } in all {
                if !policy.audit && denying.iter().any(|target| may_overlap(target, &policy.target)) {
                    extensions.needs.insert(feature::AUTHORIZATION_RULES);
                }
                let key = key(Kind::AuthorizationPolicy, &name);
                let resource = self.put_extensions(delta, &key, Resource::AuthorizationPolicy(policy), extensions);
                self.put(delta, key, Some(resource));
            }
        }
    }

    fn authorization_policies(&self, namespace: &str) -> Vec<Declared> {
        let all = self.world.objects.in_namespace(ObjectKind::AuthorizationPolicy, namespace).filter_map(|object| {
            let Spec::AuthorizationPolicy(declared) = &object.spec else { return None };
            let own = object.meta.extensions();
            let extensions = Extensions { needs: own.needs, authorization: own.authorization, ..Extensions::default() };
            Some(Declared { name: object.meta.object.clone(), policy: declared.policy.clone(), extensions })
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

struct Declared {
    name: ObjectRef,
    policy: AuthorizationPolicy,
    extensions: Extensions,
}

impl Declared {
    fn is_enforced_deny(&self) -> bool {
        !self.policy.audit && self.extensions.authorization.as_ref().is_some_and(|rules| rules.denies)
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

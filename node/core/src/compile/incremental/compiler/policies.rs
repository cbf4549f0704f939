//! Applies changes to RoutePolicies and the experimental kinds. It runs before the Gateways and routes are compiled,
//! and marks those on which a policy now has another effect.

use std::collections::{BTreeMap, BTreeSet};

use super::{Compiler, Delta, Dirty, Key, ObjectKind, ObjectRef, Resource, Spec};
use crate::compile::incremental::dirty_policies::backends_with_ancestors;
use crate::compile::ingress_class::members::{self, gateway_key};
use crate::compile::ingress_class::paths::host;
use crate::compile::objects::attached;
use crate::compile::policy::xbackend;
use crate::compile::route::inference_pools;
use crate::compile::route::policies::{self, Inputs};

impl Compiler {
    /// Reports the key sets that have never been fetched, each with the reason. It takes effect at the next
    /// [`Self::compile`].
    pub fn set_key_problems(&mut self, problems: BTreeMap<Key, String>) {
        let before = std::mem::replace(&mut self.key_problems, problems);
        let all = before.keys().chain(self.key_problems.keys());
        self.changed_key_sets.extend(all.filter(|key| before.get(*key) != self.key_problems.get(*key)).cloned());
    }

    /// Marks the policies whose key sets gained or lost a problem.
    pub(super) fn note_key_problems(&mut self, dirty: &mut Dirty) {
        let changed = std::mem::take(&mut self.changed_key_sets);
        // A key set has the namespace of its policies.
        for namespace in changed.iter().map(|key| &key.namespace).collect::<BTreeSet<_>>() {
            let policies = self.world.objects.in_namespace(ObjectKind::RoutePolicy, namespace);
            let uses = |name: &&ObjectRef| match self.resources.get(&attached::policy_key(name)) {
                Some(Resource::RoutePolicy(policy)) => policy.key_sources().iter().any(|it| changed.contains(&it.key)),
                _ => false,
            };
            dirty.policies_and_backends.extend(policies.map(|policy| &policy.meta.object).filter(uses).cloned());
        }
    }

    /// Compiles the dirty policies, XBackends and InferencePools.
    pub(super) fn update_policies_and_backends(&mut self, dirty: &mut Dirty, delta: &mut Delta) {
        let objects = &self.world.objects;
        if dirty.all || dirty.all_policies_and_backends {
            let all = policies::KINDS.into_iter().flat_map(|kind| objects.of(kind)).map(|object| &object.meta.object);
            let rejected = objects.rejections.keys().filter(|name| policies::KINDS.contains(&name.kind));
            dirty.policies_and_backends.extend(all.chain(rejected).cloned());
        }
        let backends: Vec<ObjectRef> = dirty
            .policies_and_backends
            .iter()
            .filter_map(|name| objects.named(name))
            .flat_map(backends_with_ancestors)
            .collect();
        dirty.policies_and_backends.extend(backends);
        for name in std::mem::take(&mut dirty.policies_and_backends) {
            if self.compile_policy_or_backend(&name, delta) {
                self.mark_covered(&name, dirty);
            }
            if name.kind == ObjectKind::TelemetryPolicy {
                dirty.mark_targets(&self.world.objects, self.world.objects.named(&name));
            }
        }
        self.mark_passthrough_hosts(dirty);
    }

    /// Compiles one object. Returns whether its effect on routes changed.
    fn compile_policy_or_backend(&mut self, name: &ObjectRef, delta: &mut Delta) -> bool {
        self.effort += 1;
        let inputs = Inputs { world: &self.world, settings: &self.settings, key_problems: &self.key_problems };
        let output = self.world.objects.named(name).map(|object| policies::compile(inputs, object)).unwrap_or_default();
        let keys = match name.kind {
            ObjectKind::RoutePolicy => vec![attached::policy_key(name)],
            ObjectKind::XBackend => vec![xbackend::service_key(name), xbackend::endpoints_key(name)],
            ObjectKind::InferencePool => inference_pools::keys(name),
            _ => Vec::new(),
        };
        self.replace_resources(keys, output.resources, delta);

        let before = self.policy_certificates.remove(name).unwrap_or_default();
        self.referred.add(&output.certificates);
        self.referred.remove(&before);
        self.publish_secrets(before.into_iter().chain(output.certificates.iter().cloned()).collect(), delta);
        if !output.certificates.is_empty() {
            self.policy_certificates.insert(name.clone(), output.certificates);
        }

        self.reports.set_findings(name, output.findings);
        self.set_status(name, output.status);
        let before = match output.effect.clone() {
            Some(effect) => self.world.effects.insert(name.clone(), effect),
            None => self.world.effects.remove(name),
        };
        before != output.effect
    }

    /// Marks everything that a RoutePolicy is attached to.
    fn mark_covered(&self, policy: &ObjectRef, dirty: &mut Dirty) {
        let (objects, classes) = (&self.world.objects, &self.world.classes);
        dirty.mark_targets(objects, objects.named(policy));
        for user in objects.policy_links.of(policy) {
            match user.kind {
                ObjectKind::GatewayParameters => drop(dirty.gateways.insert(user.clone())),
                _ => dirty.mark([user].into_iter()),
            }
        }
        for (key, _) in classes.iter().filter(|(_, class)| class.default_policy.as_ref() == Some(policy)) {
            let all = objects.ingresses();
            let of_class = all.filter(|it| members::class_of(objects, *it).is_ok_and(|it| gateway_key(it) == *key));
            dirty.units.extend(of_class.map(|(meta, _)| meta.object.clone()));
        }
    }

    /// Marks the Ingresses on the hosts that a namespace passes through, if the policies of its Ingresses changed. A
    /// restriction on one Ingress of a host rules out passthrough for the others.
    fn mark_passthrough_hosts(&self, dirty: &mut Dirty) {
        let (objects, classes) = (&self.world.objects, &self.world.classes);
        for namespace in std::mem::take(&mut dirty.ingress_policies) {
            for class in classes.values().filter(|class| class.has_passthrough()) {
                let paths = objects.in_namespace(ObjectKind::Ingress, &namespace).filter_map(|it| match &it.spec {
                    Spec::Ingress(ingress) if ingress.options.tls.passthrough => Some(&ingress.paths),
                    _ => None,
                });
                let hosts: BTreeSet<_> = paths.flatten().map(host).collect();
                dirty
                    .units
                    .extend(hosts.iter().flat_map(|at| class.mains(at)).filter_map(|key| super::made_from(&key)));
            }
        }
    }
}

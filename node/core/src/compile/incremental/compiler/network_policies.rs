//! Tracks the Gateways to whose traffic NetworkPolicies apply, and reports the policies that the others get past.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Compiler, Delta};
use crate::compile::codes;
use crate::compile::policy::ancestors;
use crate::compile::route::inference_pools;
use crate::object::{Finding, Object, ObjectKind, ObjectRef, Spec};
use crate::resource::Resource;
use crate::snapshot::{Key, Kind, LabelRequirement, Labels, NetworkPort, NetworkRule, PodPort, ServiceSelector};

/// The kinds of backends whose selectors are compared with those of the policies.
const SELECTING: [ObjectKind; 2] = [ObjectKind::Service, ObjectKind::InferencePool];

/// The Gateways that have a network identity.
#[derive(Debug, Default)]
pub(super) struct NetworkIdentities {
    pub(super) gateways: BTreeSet<Key>,
    /// Whether the set has changed in this compilation.
    pub(super) has_changed: bool,
}

impl NetworkIdentities {
    /// Records that a resource of any kind was stored or removed.
    pub(super) fn change(&mut self, key: &Key, resource: Option<&Resource>) {
        self.has_changed |= match resource {
            Some(Resource::Gateway(it)) if it.options.network_identity.is_some() => self.gateways.insert(key.clone()),
            _ => self.gateways.remove(key),
        };
    }
}

impl Compiler {
    /// Updates the findings of the NetworkPolicies that changed objects and routes may affect, or of `all`.
    pub(super) fn report_network_policies<'n>(
        &mut self,
        changed: impl Iterator<Item = &'n ObjectRef>,
        all: bool,
        delta: &Delta,
    ) {
        let mut namespaces: BTreeSet<Arc<str>> = BTreeSet::new();
        for name in changed.filter(|name| name.kind == ObjectKind::NetworkPolicy || SELECTING.contains(&name.kind)) {
            namespaces.insert(Arc::clone(&name.namespace));
            if name.kind == ObjectKind::NetworkPolicy {
                self.reports.set_findings(name, Vec::new());
            }
        }
        let objects = &self.world.objects;
        if all || self.network_identities.has_changed {
            namespaces.extend(objects.of(ObjectKind::NetworkPolicy).map(|it| Arc::clone(&it.meta.object.namespace)));
        } else {
            let before = delta.before.values().flatten().map(Box::as_ref);
            let routes = before.chain(delta.resources.values().flatten()).filter_map(super::route);
            namespaces.extend(routes.flat_map(ancestors::services).map(|service| Arc::clone(&service.namespace)));
        }
        for namespace in namespaces {
            let policies = Vec::from_iter(objects.in_namespace(ObjectKind::NetworkPolicy, &namespace));
            if policies.is_empty() {
                continue;
            }
            let mut backends = SELECTING.into_iter().flat_map(|kind| objects.in_namespace(kind, &namespace));
            let finding = backends.find_map(|backend| self.bypass(backend, &policies));
            for policy in policies {
                let own = finding.iter().filter(|(name, _)| **name == policy.meta.object);
                self.reports.set_findings(&policy.meta.object, own.map(|(_, finding)| finding.clone()).collect());
            }
        }
    }

    /// The first policy that isolates a backend's pods, with its finding, if a Gateway without an identity leads there.
    fn bypass<'p>(&self, backend: &Object, policies: &[&'p Object]) -> Option<(&'p ObjectRef, Finding)> {
        let name = &backend.meta.object;
        let (key, pods) = match &backend.spec {
            Spec::Service(service) => {
                (Key::new(Kind::Service, &name.namespace, &name.name), Cow::Borrowed(service.selector.as_ref()?))
            }
            Spec::InferencePool(pool) => (inference_pools::service_key(name), Cow::Owned(pool.selector())),
            _ => return None,
        };
        let gateway = self.ancestors.of(&key).find(|gateway| !self.network_identities.gateways.contains(gateway))?;
        let labels = pod_labels(&pods);
        let isolating = Vec::from_iter(
            policies.iter().filter_map(|policy| Some((&policy.meta.object, ingress_rules(policy, &labels)?))),
        );
        let open = Vec::from_iter(isolating.iter().flat_map(|(_, rules)| *rules).filter(|rule| rule.peers.is_empty()));
        let admits_anyone =
            !open.is_empty() && pods.target_ports.iter().all(|(_, port)| open.iter().any(|rule| may_cover(rule, port)));
        let (policy, _) = isolating.first().filter(|_| !admits_anyone)?;
        let kind = if gateway.namespace.is_empty() { ObjectKind::IngressClass } else { ObjectKind::Gateway };
        let gateway = ObjectRef::new(kind, &gateway.namespace, &gateway.name);
        let message = format!(
            "isolates the pods of {name}, but {gateway} reaches them all the same; to apply NetworkPolicies to its traffic, \
             set spec.networkPolicy in the GatewayParameters of the class"
        );
        Some((policy, codes::NETWORK_POLICY_BYPASSED.at(policy, "spec.ingress", message)))
    }
}

/// The labels that all pods of a Service have.
fn pod_labels(pods: &ServiceSelector) -> Labels {
    let requirements = pods.labels.requirements.iter().cloned();
    let label = |it| if let LabelRequirement::In(name, mut values) = it { Some((name, values.pop()?)) } else { None };
    requirements.filter_map(label).collect()
}

/// A name and a number may be the same port, which only a pod could tell.
fn may_cover(rule: &NetworkRule, port: &PodPort) -> bool {
    let may_match = |listed: &NetworkPort| match (listed, port) {
        (NetworkPort::Numbers(_, first, last), PodPort::Number(number)) => (first..=last).contains(&number),
        (NetworkPort::Named(_, listed), PodPort::Name(name)) => **listed == **name,
        _ => *listed != NetworkPort::Unknown,
    };
    rule.ports.is_empty() || rule.ports.iter().any(may_match)
}

fn ingress_rules<'p>(policy: &'p Object, pod: &Labels) -> Option<&'p [NetworkRule]> {
    let Spec::NetworkPolicy(policy) = &policy.spec else { return None };
    policy.ingress.as_deref().filter(|_| !policy.audit && policy.pods.selects(pod))
}

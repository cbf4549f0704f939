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
pub(super) const SELECTING: [ObjectKind; 2] = [ObjectKind::Service, ObjectKind::InferencePool];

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
        let all = all || self.network_identities.has_changed;
        let mut namespaces: BTreeSet<Arc<str>> = BTreeSet::new();
        let mut affects_cluster = all;
        for name in changed {
            match name.kind {
                ObjectKind::NetworkPolicy => {
                    namespaces.insert(Arc::clone(&name.namespace));
                    self.reports.set_findings(name, Vec::new());
                }
                ObjectKind::ClusterNetworkPolicy => affects_cluster = true,
                ObjectKind::Namespace => {
                    namespaces.insert(Arc::clone(&name.name));
                    affects_cluster |=
                        self.world.objects.in_namespace(ObjectKind::Gateway, &name.name).next().is_some();
                }
                kind if SELECTING.contains(&kind) => drop(namespaces.insert(Arc::clone(&name.namespace))),
                _ => {}
            }
        }
        let objects = &self.world.objects;
        if all {
            namespaces.extend(objects.of(ObjectKind::NetworkPolicy).map(|it| Arc::clone(&it.meta.object.namespace)));
        } else {
            let before = delta.before.values().flatten().map(Box::as_ref);
            let routes = before.chain(delta.resources.values().flatten()).filter_map(super::route);
            namespaces.extend(routes.flat_map(ancestors::services).map(|service| Arc::clone(&service.namespace)));
        }
        for namespace in &namespaces {
            let policies = Vec::from_iter(objects.in_namespace(ObjectKind::NetworkPolicy, namespace));
            if policies.is_empty() {
                continue;
            }
            let mut backends = SELECTING.into_iter().flat_map(|kind| objects.in_namespace(kind, namespace));
            let finding = backends.find_map(|backend| self.bypass(backend, &policies));
            for policy in policies {
                let own = finding.iter().filter(|(name, _)| **name == policy.meta.object);
                self.reports.set_findings(&policy.meta.object, own.map(|(_, finding)| finding.clone()).collect());
            }
        }
        self.find_cluster_bypasses((!affects_cluster).then_some(namespaces));
    }

    /// The Gateways without an identity that lead to a Service.
    pub(super) fn gateways_without_identity<'c>(&'c self, service: &'c Key) -> impl Iterator<Item = &'c Key> {
        self.ancestors.of(service).filter(|gateway| !self.network_identities.gateways.contains(gateway))
    }

    /// The first policy that isolates a backend's pods, with its finding, if a Gateway without an identity leads there.
    fn bypass<'p>(&self, backend: &Object, policies: &[&'p Object]) -> Option<(&'p ObjectRef, Finding)> {
        let name = &backend.meta.object;
        let (key, pods) = selected_pods(backend)?;
        let gateway = self.gateways_without_identity(&key).next()?;
        let labels = pod_labels(&pods);
        let isolating = Vec::from_iter(
            policies.iter().filter_map(|policy| Some((&policy.meta.object, ingress_rules(policy, &labels)?))),
        );
        let open = Vec::from_iter(isolating.iter().flat_map(|(_, rules)| *rules).filter(|rule| rule.peers.is_empty()));
        let admits_anyone =
            !open.is_empty() && pods.target_ports.iter().all(|(_, port)| open.iter().any(|rule| may_cover(rule, port)));
        let (policy, _) = isolating.first().filter(|_| !admits_anyone)?;
        Some((policy, bypass_finding(policy, name, gateway)))
    }
}

/// The key by which routes name a backend, and its pods.
pub(super) fn selected_pods(backend: &Object) -> Option<(Key, Cow<'_, ServiceSelector>)> {
    let name = &backend.meta.object;
    match &backend.spec {
        Spec::Service(service) => {
            Some((Key::new(Kind::Service, &name.namespace, &name.name), Cow::Borrowed(service.selector.as_ref()?)))
        }
        Spec::InferencePool(pool) => Some((inference_pools::service_key(name), Cow::Owned(pool.selector()))),
        _ => None,
    }
}

pub(super) fn bypass_finding(policy: &ObjectRef, backend: &ObjectRef, gateway: &Key) -> Finding {
    let kind = if gateway.namespace.is_empty() { ObjectKind::IngressClass } else { ObjectKind::Gateway };
    let gateway = ObjectRef::new(kind, &gateway.namespace, &gateway.name);
    let policies = if policy.kind == ObjectKind::NetworkPolicy { "NetworkPolicies" } else { "ClusterNetworkPolicies" };
    let message = format!(
        "isolates the pods of {backend}, but {gateway} reaches them all the same; to apply {policies} to its traffic, \
         set spec.networkPolicy in the GatewayParameters of the class"
    );
    codes::NETWORK_POLICY_BYPASSED.at(policy, "spec.ingress", message)
}

/// The labels that all pods of a Service have.
pub(super) fn pod_labels(pods: &ServiceSelector) -> Labels {
    let requirements = pods.labels.requirements.iter().cloned();
    let label = |it| if let LabelRequirement::In(name, mut values) = it { Some((name, values.pop()?)) } else { None };
    requirements.filter_map(label).collect()
}

/// A name and a number may be the same port, which only a pod could tell.
pub(super) fn may_cover(rule: &NetworkRule, port: &PodPort) -> bool {
    let may_match = |listed: &NetworkPort| match (listed, port) {
        (NetworkPort::Numbers(_, first, last), PodPort::Number(number)) => (first..=last).contains(&number),
        (NetworkPort::Named(_, listed), PodPort::Name(name)) => **listed == **name,
        _ => *listed != NetworkPort::Unknown,
    };
    rule.ports.is_empty() || rule.ports.iter().any(may_match)
}

pub(super) fn ingress_rules<'p>(policy: &'p Object, pod: &Labels) -> Option<&'p [NetworkRule]> {
    let Spec::NetworkPolicy(policy) = &policy.spec else { return None };
    policy.ingress.as_deref().filter(|_| !policy.audit && policy.pods.selects(pod))
}

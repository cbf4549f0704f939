//! Reports the ClusterNetworkPolicies that Gateways get past, or that older peers ignore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Compiler;
use super::mesh::key;
use super::network_policies::{SELECTING, bypass_finding, ingress_rules, may_cover, pod_labels, selected_pods};
use crate::compile::codes;
use crate::object::{Finding, Object, ObjectKind, ObjectRef, Spec};
use crate::resource::{ClusterNetworkPolicy, ClusterRule, RuleAction, Tier};
use crate::snapshot::{Key, Kind, Labels, NetworkPeer, PodPort};

type NamedPolicy<'p> = (&'p ObjectRef, &'p ClusterNetworkPolicy);

/// For each ClusterNetworkPolicy that a Gateway gets past, one finding for each namespace in which it does.
#[derive(Debug, Default)]
pub(super) struct ClusterBypasses(BTreeMap<ObjectRef, BTreeMap<Arc<str>, Finding>>);

impl Compiler {
    /// Looks again for the policies that Gateways get past in some namespaces, or in all.
    pub(super) fn find_cluster_bypasses(&mut self, namespaces: Option<BTreeSet<Arc<str>>>) {
        let objects = &self.world.objects;
        let mut policies = Vec::from_iter(objects.of(ObjectKind::ClusterNetworkPolicy).filter_map(enforced));
        let is_unused = policies.is_empty() && self.cluster_bypasses.0.is_empty();
        if is_unused || namespaces.as_ref().is_some_and(BTreeSet::is_empty) {
            return;
        }
        policies.sort_by_key(|&(name, policy)| policy.rank(&name.name));
        let mut found = std::mem::take(&mut self.cluster_bypasses.0);
        let mut backends = Vec::new();
        if let Some(namespaces) = &namespaces {
            for namespace in namespaces {
                found.values_mut().for_each(|findings| drop(findings.remove(namespace)));
                backends.extend(SELECTING.into_iter().flat_map(|kind| objects.in_namespace(kind, namespace)));
            }
        } else {
            found.values_mut().for_each(BTreeMap::clear);
            backends.extend(SELECTING.into_iter().flat_map(|kind| objects.of(kind)));
        }
        for backend in backends {
            let Some((policy, finding)) = self.cluster_bypass(backend, &policies) else { continue };
            let namespace = Arc::clone(&backend.meta.object.namespace);
            found.entry(policy.clone()).or_default().entry(namespace).or_insert(finding);
        }
        let affected = Vec::from_iter(found.keys().cloned());
        found.retain(|_, findings| !findings.is_empty());
        self.cluster_bypasses.0 = found;
        affected.iter().for_each(|name| self.report_cluster_policy(name));
    }

    /// Records the findings of a ClusterNetworkPolicy.
    pub(super) fn report_cluster_policy(&mut self, name: &ObjectRef) {
        let message =
            "is not enforced by the peers of version 0.3.0 or earlier, which `meshctl peers` lists; upgrade them";
        let is_published = self.resources.contains_key(&key(Kind::CLUSTER_NETWORK_POLICY, name));
        let is_ignored = is_published && self.enrollments.has_older_peers();
        let ignored = is_ignored.then(|| codes::CLUSTER_POLICY_IGNORED.at(name, "", message));
        let bypassed = self.cluster_bypasses.0.get(name).and_then(|findings| findings.values().next()).cloned();
        self.reports.set_findings(name, ignored.into_iter().chain(bypassed).collect());
    }

    /// The policy that would keep a Gateway from a backend's pods, if the Gateway were a pod without labels in its namespace.
    fn cluster_bypass<'p>(&self, backend: &Object, policies: &[NamedPolicy<'p>]) -> Option<(&'p ObjectRef, Finding)> {
        let name = &backend.meta.object;
        let (service, pods) = selected_pods(backend)?;
        let labels = pod_labels(&pods);
        let mut network_policies = self.world.objects.in_namespace(ObjectKind::NetworkPolicy, &name.namespace);
        let has_network_policy = network_policies.any(|policy| ingress_rules(policy, &labels).is_some());
        let applies = |(_, policy): &NamedPolicy<'p>| {
            (policy.tier == Tier::Admin || !has_network_policy)
                && policy.pods.selects(&labels)
                && self.selects_namespace(&policy.namespaces, &name.namespace)
        };
        let applying = Vec::from_iter(policies.iter().copied().filter(applies));
        self.gateways_without_identity(&service).find_map(|gateway| {
            let policy = pods.target_ports.iter().find_map(|(_, port)| self.denying(&applying, gateway, port))?;
            Some((policy, bypass_finding(policy, name, gateway)))
        })
    }

    /// The policy whose `Deny` decides about a Gateway's connections to a port. `policies` are in the order of evaluation.
    fn denying<'p>(&self, policies: &[NamedPolicy<'p>], gateway: &Key, port: &PodPort) -> Option<&'p ObjectRef> {
        let is_gateway = |peer: &NetworkPeer| match peer {
            NetworkPeer::Pods { namespaces: Some(namespaces), pods } => {
                pods.selects(&Labels::default()) && self.selects_namespace(namespaces, &gateway.namespace)
            }
            _ => false,
        };
        let matches = |rule: &&ClusterRule| {
            may_cover(&rule.traffic, port)
                && (rule.traffic.peers.is_empty() || rule.traffic.peers.iter().any(is_gateway))
        };
        for tier in policies.chunk_by(|(_, a), (_, b)| a.tier == b.tier) {
            match tier.iter().find_map(|(name, policy)| Some((*name, policy.ingress.iter().find(matches)?.action))) {
                Some((name, RuleAction::Deny)) => return Some(name),
                Some((_, RuleAction::Accept)) => return None,
                Some((_, RuleAction::Pass)) | None => {}
            }
        }
        None
    }
}

fn enforced(object: &Object) -> Option<NamedPolicy<'_>> {
    match &object.spec {
        Spec::ClusterNetworkPolicy(policy) if !policy.audit => Some((&object.meta.object, policy)),
        _ => None,
    }
}

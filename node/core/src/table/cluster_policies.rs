//! Evaluates one tier of ClusterNetworkPolicies.
//!
//! The labels of a new pod or namespace may not be known yet, so a rule can also match only possibly. Such a rule
//! denies if it is a `Deny`, and never accepts.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::policy_set::{ConnectionSide, DialledPort, Direction, KeyedWorkload, Policies, TierOutcome};
use crate::resource::{ClusterNetworkPolicy, ClusterRule, RuleAction, Tier};
use crate::snapshot::{Key, LabelSelector, Labels, NetworkIdentity, NetworkPeer, NetworkPort, NetworkRule};

/// All ClusterNetworkPolicies, in the order of evaluation: by tier, priority and name.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterPolicies(Arc<Vec<(Arc<Key>, Arc<ClusterNetworkPolicy>)>>);

/// Whether a condition holds. The minimum of two is their conjunction, and the maximum their disjunction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    No,
    Possible,
    Yes,
}

impl From<bool> for Match {
    fn from(holds: bool) -> Self {
        if holds { Match::Yes } else { Match::No }
    }
}

impl ClusterPolicies {
    /// Adds, replaces or removes a policy. Returns its previous version.
    pub(super) fn put(
        &mut self,
        key: &Key,
        policy: Option<&Arc<ClusterNetworkPolicy>>,
    ) -> Option<Arc<ClusterNetworkPolicy>> {
        let all = Arc::make_mut(&mut self.0);
        let before = all.iter().position(|(known, _)| **known == *key).map(|at| all.remove(at).1);
        if let Some(policy) = policy {
            let rank = policy.rank(&key.name);
            let at = all.partition_point(|(key, known)| known.rank(&key.name) < rank);
            all.insert(at, (Arc::new(key.clone()), Arc::clone(policy)));
        }
        before
    }
}

/// Whether any of the rules can deny.
pub(super) fn has_deny(rules: &[ClusterRule]) -> bool {
    rules.iter().any(|rule| rule.action == RuleAction::Deny)
}

impl Policies {
    /// What one tier decides about a pod's connection with `other`.
    pub(super) fn evaluate_tier(
        &self,
        tier: Tier,
        direction: Direction,
        pod: KeyedWorkload<'_>,
        other: ConnectionSide<'_>,
        port: DialledPort<'_>,
    ) -> TierOutcome<'_> {
        let mut may_have_passed = false;
        for (key, policy) in self.cluster.0.iter().filter(|(_, policy)| policy.tier == tier) {
            let is_subject = self.matches_pod(&policy.namespaces, &policy.pods, pod);
            let rules = direction.choose(&policy.ingress, &policy.egress);
            for rule in rules.iter().take_while(|_| is_subject != Match::No) {
                match (is_subject.min(self.matches_traffic(&rule.traffic, other, port)), rule.action) {
                    (Match::No, _) | (Match::Possible, RuleAction::Accept) => {}
                    (Match::Possible, RuleAction::Pass) => may_have_passed = true,
                    (_, RuleAction::Deny) => return ControlFlow::Break(Some(key)),
                    (Match::Yes, RuleAction::Accept) if !may_have_passed => return ControlFlow::Break(None),
                    (Match::Yes, _) => return ControlFlow::Continue(()),
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Whether a ClusterNetworkPolicy could deny inbound traffic to a pod in the namespace.
    pub(super) fn cluster_may_deny_ingress(&self, namespace: &str) -> bool {
        let mut denying = self.cluster.0.iter().filter(|(_, policy)| has_deny(&policy.ingress));
        denying.any(|(_, policy)| self.matches_namespace(&policy.namespaces, namespace) != Match::No)
    }

    fn matches_traffic(&self, traffic: &NetworkRule, other: ConnectionSide<'_>, port: DialledPort<'_>) -> Match {
        let matches_port = |listed: &NetworkPort| match listed {
            NetworkPort::Named(..) if port.pod.is_none() && other.is_unknown_pod => Match::Possible,
            _ => port.matches(listed).into(),
        };
        let peers = traffic.peers.iter().map(|peer| self.matches_peer(peer, other)).max();
        let ports = traffic.ports.iter().map(matches_port).max();
        peers.unwrap_or(Match::Yes).min(ports.unwrap_or(Match::Yes))
    }

    fn matches_peer(&self, peer: &NetworkPeer, other: ConnectionSide<'_>) -> Match {
        match (peer, other.pod) {
            (NetworkPeer::Pods { namespaces: Some(namespaces), pods }, Some(pod)) => {
                self.matches_pod(namespaces, pods, pod)
            }
            (NetworkPeer::Pods { .. }, None) if other.is_unknown_pod => Match::Possible,
            (NetworkPeer::Unknown, None) => Match::Possible,
            _ => self.is_peer("", peer, other).into(),
        }
    }

    fn matches_pod(&self, namespaces: &LabelSelector, pods: &LabelSelector, (key, pod): KeyedWorkload<'_>) -> Match {
        self.matches_namespace(namespaces, &key.namespace).min(matches_labels(pods, &pod.labels))
    }

    fn matches_namespace(&self, selector: &LabelSelector, namespace: &str) -> Match {
        match self.labels_of(namespace) {
            Some(labels) => matches_labels(selector, labels),
            None => matches(selector, |name| (name == NetworkIdentity::NAMESPACE_NAME).then_some(namespace), false),
        }
    }
}

fn matches_labels(selector: &LabelSelector, labels: &Labels) -> Match {
    matches(selector, |name| labels.get(name), labels.get(Labels::INCOMPLETE).is_none())
}

/// Unless the labels `are_complete`, one that `value` does not find may have any value.
fn matches<'l>(selector: &LabelSelector, value: impl Fn(&str) -> Option<&'l str>, are_complete: bool) -> Match {
    let each = selector.requirements.iter().map(|requirement| match value(requirement.label()) {
        None if !are_complete => Match::Possible,
        found => requirement.is_met_by(found).into(),
    });
    each.min().unwrap_or(Match::Yes)
}

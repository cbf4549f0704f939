//! A ClusterNetworkPolicy in the form that peers evaluate.

use crate::snapshot::{LabelSelector, NetworkRule};

/// A ClusterNetworkPolicy (`policy.networking.k8s.io`). The default selects all pods, and has no rules.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct ClusterNetworkPolicy {
    /// Whether it is evaluated before or after NetworkPolicies.
    pub tier: Tier,
    /// Within a tier, lower numbers are evaluated first.
    pub priority: u16,
    /// The namespaces of the pods that it applies to.
    pub namespaces: LabelSelector,
    /// The pods in those namespaces that it applies to.
    pub pods: LabelSelector,
    /// The rules for inbound connections, of which the first that matches decides.
    pub ingress: Vec<ClusterRule>,
    /// The rules for outbound connections, of which the first that matches decides.
    pub egress: Vec<ClusterRule>,
    /// Audit mode: peers report what the policy would deny, and do not enforce it.
    pub audit: bool,
}

impl ClusterNetworkPolicy {
    /// Policies are evaluated in the order of this value.
    pub fn rank<'n>(&self, name: &'n str) -> (Tier, u16, &'n str) {
        (self.tier, self.priority, name)
    }
}

/// The place of a ClusterNetworkPolicy in the order of evaluation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Tier {
    /// Before NetworkPolicies.
    #[default]
    Admin,
    /// For the pods that no NetworkPolicy selects.
    Baseline,
}

/// One rule of a ClusterNetworkPolicy.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ClusterRule {
    /// What happens to matching traffic.
    pub action: RuleAction,
    /// The peers and ports. [`NetworkPeer::Unknown`](crate::snapshot::NetworkPeer::Unknown) stands for `nodes` and
    /// `domainNames`, which may match any address that is not a pod's.
    pub traffic: NetworkRule,
}

/// The action of a [`ClusterRule`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RuleAction {
    /// Allows the traffic in this direction, whatever later tiers say.
    Accept,
    /// Drops the traffic.
    Deny,
    /// Leaves the decision to the next tier.
    Pass,
}

impl ClusterRule {
    /// A rule from its parts.
    pub fn new(action: RuleAction, traffic: NetworkRule) -> Self {
        ClusterRule { action, traffic }
    }

    /// The rule that takes the place of one that cannot be enforced. The API demands that an `Accept` then matches
    /// nothing, and that any other rule denies everything. `action` is `None` if it is unknown.
    pub fn closed(action: Option<RuleAction>) -> Option<Self> {
        (action != Some(RuleAction::Accept)).then(|| ClusterRule::new(RuleAction::Deny, NetworkRule::default()))
    }
}

impl ClusterNetworkPolicy {
    /// Makes it deny all traffic of the pods that it selects.
    pub fn close(&mut self) {
        self.ingress = Vec::from_iter(ClusterRule::closed(None));
        self.egress = self.ingress.clone();
    }
}

impl Tier {
    /// The tiers by their names in the API.
    pub const NAMED: &[(&str, Tier)] = &[("Admin", Tier::Admin), ("Baseline", Tier::Baseline)];
}

impl RuleAction {
    /// The actions by their names in the API.
    pub const NAMED: &[(&str, RuleAction)] =
        &[("Accept", RuleAction::Accept), ("Deny", RuleAction::Deny), ("Pass", RuleAction::Pass)];
}

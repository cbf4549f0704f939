//! The network and authorization policies of the cluster, and what those of one pod or Gateway say.

use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::cluster_policies::{ClusterPolicies, has_deny};
use super::ingress_hosts::is_class;
use super::permission::{Cases, Permission, Ruling};
use super::shared::SharedMap;
use super::verdict::Denial;
use crate::resource::{ClusterNetworkPolicy, Resource, Tier};
use crate::snapshot::{
    AuthorizationRules, AuthorizationTarget, Key, Kind, LabelSelector, Labels, NetworkIdentity, NetworkPeer,
    NetworkPort, NetworkRule, Principal, TrafficRule, Transport, Workload,
};

/// The port on which an IngressClass terminates TLS or passes it through.
pub(super) const CLASS_TLS_PORT: u16 = 443;

/// All policies, and the labels of namespaces.
#[derive(Clone, Debug, Default)]
pub(super) struct Policies {
    namespaces: SharedMap<Arc<str>, Arc<Resource>>,
    /// Sorted by key.
    by_namespace: SharedMap<Arc<str>, Arc<Vec<Arc<Policy>>>>,
    /// The policies of any namespace that target an IngressClass, sorted by key.
    of_classes: Arc<Vec<Arc<Policy>>>,
    pub(super) cluster: ClusterPolicies,
    pub(super) counts: PolicyCounts,
    /// Replaced whenever an input of policy evaluation changes.
    pub(super) stamp: Arc<()>,
}

#[derive(Debug)]
struct Policy {
    key: Arc<Key>,
    resource: Arc<Resource>,
}

impl Policy {
    fn as_authorization(&self) -> Option<Authorization<'_>> {
        let Resource::AuthorizationPolicy(policy) = &*self.resource else { return None };
        Some(Authorization { key: &self.key, target: &policy.target, rules: &policy.rules })
    }
}

/// One AuthorizationPolicy.
#[derive(Clone, Copy)]
pub(super) struct Authorization<'t> {
    pub(super) key: &'t Arc<Key>,
    pub(super) target: &'t AuthorizationTarget,
    pub(super) rules: &'t AuthorizationRules,
}

/// The number of policies of each kind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PolicyCounts {
    /// NetworkPolicies and ClusterNetworkPolicies.
    pub(super) network: isize,
    /// Those of them that restrict egress.
    pub(super) egress: isize,
    pub(super) authorization: isize,
    /// AuthorizationPolicies with a condition on headers.
    pub(super) headers: isize,
    /// AuthorizationPolicies with a condition on the client's address.
    pub(super) addresses: isize,
}

impl PolicyCounts {
    fn add_cluster_policy(&mut self, policy: &ClusterNetworkPolicy, by: isize) {
        self.network += by;
        self.egress += by * isize::from(has_deny(&policy.egress));
    }

    fn add(&mut self, policy: &Policy, by: isize) {
        if let Resource::NetworkPolicy(policy) = &*policy.resource {
            self.network += by;
            self.egress += by * isize::from(policy.egress.is_some());
        } else if let Resource::AuthorizationPolicy(policy) = &*policy.resource {
            let reads_headers = policy.rules.rules.iter().flat_map(|rule| &rule.http).any(|http| http.reads_headers());
            self.authorization += by;
            self.addresses += by * isize::from(policy.rules.rules.iter().any(TrafficRule::reads_address));
            self.headers += by * isize::from(reads_headers);
        }
    }
}

pub(super) type KeyedWorkload<'t> = (&'t Key, &'t Workload);

/// The other side of a pod's connection.
#[derive(Clone, Copy)]
pub(super) struct ConnectionSide<'t> {
    pub(super) address: IpAddr,
    /// `None` if the address is not that of a known pod.
    pub(super) pod: Option<KeyedWorkload<'t>>,
    /// The pod that a Gateway counts as.
    pub(super) gateway: Option<&'t NetworkIdentity>,
    /// The address may be that of a pod which is not published yet.
    pub(super) is_unknown_pod: bool,
}

impl ConnectionSide<'_> {
    /// An address that is known not to be a pod's.
    pub(super) fn at(address: IpAddr) -> Self {
        ConnectionSide { address, pod: None, gateway: None, is_unknown_pod: false }
    }
}

/// The direction of a connection, as the pod that a policy selects sees it.
#[derive(Clone, Copy)]
pub(super) enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    pub(super) fn choose<T>(self, ingress: T, egress: T) -> T {
        match self {
            Direction::Ingress => ingress,
            Direction::Egress => egress,
        }
    }
}

/// The result of one tier of network policies. A decision ends the evaluation, and names the policy if it denies.
pub(super) type TierOutcome<'t> = ControlFlow<Option<&'t Arc<Key>>>;

/// The port that a connection goes to.
#[derive(Clone, Copy)]
pub(super) struct DialledPort<'t> {
    pub(super) transport: Transport,
    pub(super) number: u16,
    /// The pod that may have a name for it.
    pub(super) pod: Option<&'t Workload>,
}

/// What AuthorizationPolicies protect.
#[derive(Clone, Copy)]
pub(super) enum Target<'t> {
    Pod(KeyedWorkload<'t>),
    Gateway(&'t Key),
}

impl Policies {
    /// Invalidates cached verdicts after a pod, namespace or policy changed.
    pub(super) fn invalidate(&mut self) {
        self.stamp = Arc::default();
    }

    /// Adds, replaces or removes a namespace or policy.
    pub(super) fn put(&mut self, key: &Key, resource: Option<&Arc<Resource>>) {
        self.invalidate();
        if key.kind == Kind::Namespace {
            self.namespaces.set(Arc::clone(&key.name), resource.cloned());
            return;
        }
        if key.kind == Kind::CLUSTER_NETWORK_POLICY {
            let policy =
                resource.and_then(|it| if let Resource::ClusterNetworkPolicy(it) = &**it { Some(it) } else { None });
            self.cluster.put(key, policy).inspect(|before| self.counts.add_cluster_policy(before, -1));
            policy.inspect(|policy| self.counts.add_cluster_policy(policy, 1));
            return;
        }
        let Some(policies) = self.by_namespace.get_or_default(&key.namespace) else { return };
        let policies = Arc::make_mut(policies);
        let at = policies.partition_point(|known| *known.key < *key);
        if policies.get(at).is_some_and(|known| *known.key == *key) {
            self.counts.add(&policies.remove(at), -1);
        }
        let among_classes = self.of_classes.binary_search_by(|known| Key::cmp(&known.key, key));
        if let Ok(at) = among_classes {
            Arc::make_mut(&mut self.of_classes).remove(at);
        }
        if let Some(resource) = resource {
            let policy = Arc::new(Policy { key: Arc::new(key.clone()), resource: Arc::clone(resource) });
            self.counts.add(&policy, 1);
            if policy.as_authorization().is_some_and(|it| !it.rules.classes.is_empty()) {
                let (Ok(at) | Err(at)) = among_classes;
                Arc::make_mut(&mut self.of_classes).insert(at, Arc::clone(&policy));
            }
            policies.insert(at, policy);
        }
        if policies.is_empty() {
            self.by_namespace.remove(&key.namespace);
        }
    }

    fn of<'t>(&'t self, namespace: &str) -> impl Iterator<Item = &'t Arc<Policy>> + use<'t> {
        self.by_namespace.get(namespace).into_iter().flat_map(|all| all.iter())
    }

    /// The sources in the ingress rules of one namespace's NetworkPolicies, or of all.
    pub(super) fn ingress_peers(&self, namespace: Option<&str>) -> Vec<&NetworkPeer> {
        let policies: Vec<&Arc<Policy>> = match namespace {
            Some(namespace) => self.of(namespace).collect(),
            None => self.by_namespace.values().flat_map(|policies| policies.iter()).collect(),
        };
        let rules = policies.into_iter().filter_map(|policy| match &*policy.resource {
            Resource::NetworkPolicy(network) => network.ingress.as_deref(),
            _ => None,
        });
        rules.flatten().flat_map(|rule| &rule.peers).collect()
    }

    /// All AuthorizationPolicies.
    pub(super) fn authorizations(&self) -> impl Iterator<Item = Authorization<'_>> {
        self.by_namespace.values().flat_map(|policies| policies.iter()).filter_map(|policy| policy.as_authorization())
    }

    /// Whether any policy could restrict inbound traffic to a pod in the namespace. NetworkPolicies and
    /// ClusterNetworkPolicies count only if `network` is set.
    pub(super) fn may_select_pods(&self, namespace: &str, network: bool) -> bool {
        network && self.cluster_may_deny_ingress(namespace)
            || self.of(namespace).any(|policy| match &*policy.resource {
                Resource::NetworkPolicy(policy) => network && policy.ingress.is_some(),
                Resource::AuthorizationPolicy(policy) => matches!(policy.target, AuthorizationTarget::Pods(_)),
                _ => false,
            })
    }

    /// The NetworkPolicy or ClusterNetworkPolicy that denies a pod's connection with `other`, if one does.
    pub(super) fn denying(
        &self,
        direction: Direction,
        pod: KeyedWorkload<'_>,
        other: ConnectionSide<'_>,
        port: DialledPort<'_>,
    ) -> Option<&Arc<Key>> {
        let evaluate = || {
            self.evaluate_tier(Tier::Admin, direction, pod, other, port)?;
            self.evaluate_namespace(direction, pod, other, port)?;
            self.evaluate_tier(Tier::Baseline, direction, pod, other, port)
        };
        evaluate().break_value().flatten()
    }

    /// What the NetworkPolicies that select a pod decide. If none of them allows the connection, the first denies it.
    fn evaluate_namespace(
        &self,
        direction: Direction,
        (pod, workload): KeyedWorkload<'_>,
        other: ConnectionSide<'_>,
        port: DialledPort<'_>,
    ) -> TierOutcome<'_> {
        let allows = |rule: &NetworkRule| {
            (rule.peers.is_empty() || rule.peers.iter().any(|peer| self.is_peer(&pod.namespace, peer, other)))
                && (rule.ports.is_empty() || rule.ports.iter().any(|known| port.matches(known)))
        };
        let mut first = None;
        for policy in self.of(&pod.namespace) {
            let Resource::NetworkPolicy(network) = &*policy.resource else { continue };
            let rules = direction.choose(&network.ingress, &network.egress).as_ref();
            let Some(rules) = rules.filter(|_| network.pods.selects(&workload.labels)) else { continue };
            if rules.iter().any(allows) {
                return ControlFlow::Break(None);
            }
            first = first.or(Some(&policy.key));
        }
        if first.is_some() { ControlFlow::Break(first) } else { ControlFlow::Continue(()) }
    }

    /// `namespace` is that of the policy.
    pub(super) fn is_peer(&self, namespace: &str, peer: &NetworkPeer, party: ConnectionSide<'_>) -> bool {
        match peer {
            NetworkPeer::Pods { namespaces, pods } => {
                let is_selected = |(pod, workload): KeyedWorkload<'_>| {
                    let is_there = match namespaces {
                        None => *pod.namespace == *namespace,
                        Some(selector) => self.selects_namespace(selector, &pod.namespace),
                    };
                    is_there && pods.selects(&workload.labels)
                };
                party.pod.is_some_and(is_selected)
                    || party.gateway.is_some_and(|it| it.is_selected(namespace, namespaces.as_ref(), pods))
            }
            NetworkPeer::Addresses { range, except } => {
                range.contains(party.address) && !except.iter().any(|range| range.contains(party.address))
            }
            NetworkPeer::Unknown => false,
        }
    }

    fn selects_namespace(&self, selector: &LabelSelector, namespace: &str) -> bool {
        selector.selects_namespace(|name| self.labels_of(namespace)?.get(name))
    }

    /// The labels of a namespace, if it is published.
    pub(super) fn labels_of(&self, namespace: &str) -> Option<&Labels> {
        if let Resource::Namespace(labels) = &**self.namespaces.get(namespace)? { Some(labels) } else { None }
    }

    /// The AuthorizationPolicies of a target that deny, or those that allow.
    pub(super) fn targeting(&self, target: Target<'_>, denies: bool) -> impl Iterator<Item = Authorization<'_>> {
        let (Target::Pod((key, _)) | Target::Gateway(key)) = target;
        let of_classes = if is_class(key) { self.of_classes.as_slice() } else { &[] };
        let applies = move |policy: &&Arc<Policy>| {
            let Resource::AuthorizationPolicy(it) = &*policy.resource else { return false };
            it.rules.denies == denies
                && match (&it.target, target) {
                    (AuthorizationTarget::Pods(selector), Target::Pod((_, pod))) => selector.selects(&pod.labels),
                    (AuthorizationTarget::Gateways(_), Target::Pod(_)) => false,
                    (_, Target::Gateway(gateway)) => it.targets_gateway(&policy.key, gateway),
                }
        };
        self.of(&key.namespace).chain(of_classes).filter(applies).filter_map(|policy| policy.as_authorization())
    }

    /// Whether any AuthorizationPolicy has this target.
    pub(super) fn protects(&self, target: Target<'_>) -> bool {
        self.targeting(target, false).chain(self.targeting(target, true)).next().is_some()
    }

    /// Whether a rule allows all traffic of a client that it lists among its sources.
    pub(super) fn names_client(&self, target: Target<'_>, client: Principal<'_>, port: u16) -> bool {
        let mut rules = self.targeting(target, false).flat_map(|policy| policy.rules.matching(client, port));
        rules.any(|rule| rule.http.is_none() && rule.sources.is_some())
    }

    /// Evaluates the AuthorizationPolicies for one target, client and port.
    pub(super) fn authorize(&self, target: Target<'_>, client: Principal<'_>, port: u16) -> Permission {
        let denied_by = |policy: Authorization<'_>| Ruling::by(policy.key, Some(Denial::Authorization));
        // An Ingress with `ssl-passthrough` would otherwise lift the DENY of its class.
        let may_pass_through = matches!(target, Target::Gateway(key) if is_class(key) && port == CLASS_TLS_PORT);
        let mut denies_bytes = false;
        let mut requests = Vec::new();
        let mut other_requests = self.targeting(target, false).next().map(denied_by).unwrap_or_default();
        'policies: for policy in self.targeting(target, true).chain(self.targeting(target, false)) {
            for rule in policy.rules.matching(client, port) {
                let ruling = if policy.rules.denies { denied_by(policy) } else { Ruling::by(policy.key, None) };
                let Some(http) = &rule.http else {
                    other_requests = ruling;
                    break 'policies;
                };
                denies_bytes |= policy.rules.denies && (!rule.is_for_http_listeners || may_pass_through);
                requests.push((Arc::clone(http), ruling));
            }
        }
        // The last cases are of no use while they decide as the rest is decided.
        while requests.pop_if(|(_, ruling)| ruling.denial == other_requests.denial).is_some() {}
        let Some((_, first)) = requests.first() else { return other_requests.into() };
        let bytes = if denies_bytes || other_requests.denial.is_some() {
            Ruling { denial: Some(Denial::Authorization), ..first.clone() }
        } else {
            other_requests.clone()
        };
        Permission::by_request(Cases { requests, other_requests, bytes })
    }
}

impl DialledPort<'_> {
    pub(super) fn matches(self, known: &NetworkPort) -> bool {
        match known {
            NetworkPort::Numbers(of, first, last) => *of == self.transport && (*first..=*last).contains(&self.number),
            NetworkPort::Named(of, name) => {
                let mut ports = self.pod.into_iter().flat_map(|pod| &pod.ports);
                *of == self.transport
                    && ports.any(|it| it.transport == *of && it.port == self.number && it.name == *name)
            }
            NetworkPort::Unknown => false,
        }
    }
}

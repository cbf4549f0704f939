//! Evaluates NetworkPolicies and AuthorizationPolicies for connections to pods and Gateways.
//!
//! NetworkPolicies apply only to connections captured on their way to a Service, because the pod network enforces them
//! for all others. AuthorizationPolicies apply to all traffic that passes through meshgate.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use smallvec::SmallVec;

use super::shared::SharedMap;
use super::verdict::{Denial, PolicyVerdict};
use super::{Endpoint, Table};
use crate::snapshot::{
    AuthorizationPolicy, AuthorizationSource, AuthorizationTarget, ForeignPolicy, HttpAttributes, Key, Kind,
    LabelSelector, Labels, NetworkPeer, NetworkPolicy, NetworkPort, NetworkRule, Resource, Transport, Workload,
};

/// The source of a connection to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin<'a> {
    /// A client, usually a pod, whose connection to a Service was captured.
    Client(IpAddr),
    /// The named node itself, whose connection to a Service was captured.
    Node(&'a str, IpAddr),
    /// Any client of any of these Gateways.
    Gateways(&'a [Key]),
}

/// A connection to a pod, or a flow of datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow<'a> {
    /// The source.
    pub origin: Origin<'a>,
    /// The pod's own address and port.
    pub to: SocketAddr,
    /// The transport protocol of the port.
    pub transport: Transport,
    /// The node behind `to`, if known.
    pub node: Option<&'a str>,
    /// The kernel of the client's node confirms that `to` is a local address. `node` alone is not trusted for this,
    /// because it comes from an EndpointSlice, which tenants can write.
    pub to_own_node: bool,
}

/// All policies, and the labels of namespaces.
#[derive(Clone, Debug, Default)]
pub(super) struct Policies {
    namespaces: SharedMap<Arc<str>, Arc<Resource>>,
    by_namespace: SharedMap<Arc<str>, Arc<NamespacePolicies>>,
    counts: PolicyCounts,
    /// Replaced whenever an input of policy evaluation changes.
    stamp: Arc<()>,
}

/// The policies of a namespace, by key.
type NamespacePolicies = Vec<(Key, Arc<Resource>)>;

/// The number of policies of each kind.
#[derive(Clone, Copy, Debug, Default)]
struct PolicyCounts {
    network: usize,
    /// NetworkPolicies that restrict egress.
    egress: usize,
    authorization: usize,
}

impl PolicyCounts {
    fn of(resource: &Resource) -> Self {
        match resource {
            Resource::NetworkPolicy(policy) => {
                PolicyCounts { network: 1, egress: usize::from(policy.egress.is_some()), authorization: 0 }
            }
            Resource::AuthorizationPolicy(_) => PolicyCounts { authorization: 1, ..PolicyCounts::default() },
            _ => PolicyCounts::default(),
        }
    }

    /// Returns these counts plus `more` and minus `less`.
    fn change(self, more: PolicyCounts, less: PolicyCounts) -> Self {
        PolicyCounts {
            network: self.network + more.network - less.network,
            egress: self.egress + more.egress - less.egress,
            authorization: self.authorization + more.authorization - less.authorization,
        }
    }
}

/// One side of a connection.
#[derive(Clone, Copy)]
struct ConnectionSide<'t> {
    address: IpAddr,
    /// `None` if the address is not that of a known pod.
    pod: Option<KeyedWorkload<'t>>,
}

type KeyedWorkload<'t> = (&'t Key, &'t Workload);

/// The destination behind a dialled address. Controller-managed EndpointSlices name their pods and hand-written ones do
/// not, which distinguishes a pod that is not yet published from an endpoint that is not a pod.
#[derive(Clone, Copy)]
enum Destination<'t> {
    /// A pod with an address of its own.
    Pod(KeyedWorkload<'t>),
    /// A host-network pod. NetworkPolicies do not apply to it.
    HostNetwork(KeyedWorkload<'t>),
    /// A pod of this namespace whose labels are not known yet.
    New(&'t str),
    /// Not a pod.
    Other,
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
            match resource {
                Some(labels) => self.namespaces.insert(Arc::clone(&key.name), Arc::clone(labels)),
                None => self.namespaces.remove(&key.name),
            };
            return;
        }
        let Some(policies) = self.by_namespace.get_or_default(&key.namespace) else { return };
        let policies = Arc::make_mut(policies);
        let at = policies.binary_search_by(|(known, _)| known.cmp(key));
        let before = match (at, resource) {
            (Ok(at), None) => Some(policies.remove(at).1),
            (Ok(at), Some(resource)) => {
                policies.get_mut(at).map(|(_, known)| std::mem::replace(known, Arc::clone(resource)))
            }
            (Err(at), Some(resource)) => {
                policies.insert(at, (key.clone(), Arc::clone(resource)));
                None
            }
            (Err(_), None) => None,
        };
        if policies.is_empty() {
            self.by_namespace.remove(&key.namespace);
        }
        let counts = |resource: Option<&Arc<Resource>>| resource.map(|one| PolicyCounts::of(one)).unwrap_or_default();
        self.counts = self.counts.change(counts(resource), counts(before.as_ref()));
    }

    fn of<'t>(&'t self, namespace: &str) -> impl Iterator<Item = &'t Resource> {
        self.by_namespace.get(namespace).into_iter().flat_map(|all| all.iter()).map(|(_, resource)| &**resource)
    }

    fn network<'t>(&'t self, namespace: &str) -> impl Iterator<Item = &'t NetworkPolicy> {
        self.of(namespace).filter_map(|resource| match resource {
            Resource::NetworkPolicy(policy) => Some(policy),
            _ => None,
        })
    }

    fn authorization<'t>(&'t self, namespace: &str) -> impl Iterator<Item = &'t AuthorizationPolicy> {
        self.of(namespace).filter_map(|resource| match resource {
            Resource::AuthorizationPolicy(policy) => Some(policy),
            _ => None,
        })
    }

    /// The selector of each AuthorizationPolicy for pods.
    pub(super) fn pod_selectors(&self) -> impl Iterator<Item = (&Key, &LabelSelector)> {
        self.by_namespace.values().flat_map(|policies| policies.iter()).filter_map(
            |(key, resource)| match &**resource {
                Resource::AuthorizationPolicy(AuthorizationPolicy {
                    target: AuthorizationTarget::Pods(pods), ..
                }) => Some((key, pods)),
                _ => None,
            },
        )
    }

    /// Whether the NetworkPolicies that select a pod allow a connection with `other`. `rules` returns a policy's rules
    /// for the direction in question; `to` is the destination.
    fn allow<'t>(
        &'t self,
        (pod, workload): KeyedWorkload<'_>,
        other: ConnectionSide<'_>,
        (to, port): (ConnectionSide<'_>, (Transport, u16)),
        rules: impl Fn(&'t NetworkPolicy) -> Option<&'t [NetworkRule]>,
    ) -> bool {
        let for_pod = self.network(&pod.namespace).filter(|policy| policy.pods.selects(&workload.labels));
        let mut all = for_pod.filter_map(rules).peekable();
        let peer = |peer: &NetworkPeer| self.is_peer(&pod.namespace, peer, other);
        let holds = |rule: &NetworkRule| {
            (rule.peers.is_empty() || rule.peers.iter().any(peer))
                && (rule.ports.is_empty() || rule.ports.iter().any(|known| is_port(known, to, port)))
        };
        // A pod that no policy selects is unrestricted.
        all.peek().is_none() || all.any(|rules| rules.iter().any(holds))
    }

    fn is_peer(&self, namespace: &str, peer: &NetworkPeer, party: ConnectionSide<'_>) -> bool {
        match peer {
            NetworkPeer::Pods { namespaces, pods } => party.pod.is_some_and(|(pod, workload)| {
                let there = match namespaces {
                    None => *pod.namespace == *namespace,
                    Some(selector) => self.selects_namespace(selector, &pod.namespace),
                };
                there && pods.selects(&workload.labels)
            }),
            NetworkPeer::Addresses { range, except } => {
                range.contains(party.address) && !except.iter().any(|range| range.contains(party.address))
            }
            NetworkPeer::Unknown => false,
        }
    }

    /// Whether any policy could restrict inbound traffic to a pod in the namespace. NetworkPolicies count only if
    /// `network` is set.
    fn may_select_pods(&self, namespace: &str, network: bool) -> bool {
        self.of(namespace).any(|resource| match resource {
            Resource::NetworkPolicy(policy) => network && policy.ingress.is_some(),
            Resource::AuthorizationPolicy(policy) => matches!(policy.target, AuthorizationTarget::Pods(_)),
            _ => false,
        })
    }

    fn selects_namespace(&self, selector: &crate::snapshot::LabelSelector, namespace: &str) -> bool {
        match self.namespaces.get(namespace).map(|resource| &**resource) {
            Some(Resource::Namespace(labels)) => selector.selects_namespace(|name| labels.get(name)),
            _ => selector.selects(&Labels::default()),
        }
    }

    fn authorize_entering(&self, gateway: &Key, port: u16) -> PolicyVerdict {
        let is_target = |target: &AuthorizationTarget| match target {
            AuthorizationTarget::Pods(_) => false,
            AuthorizationTarget::Gateways(names) => names.iter().any(|name| **name == *gateway.name),
        };
        self.authorize(&gateway.namespace, is_target, |_| false, port)
    }

    /// Whether a rule allows all traffic of a client that it lists among its sources.
    fn names_client(
        &self,
        namespace: &str,
        is_target: impl Fn(&AuthorizationTarget) -> bool,
        is_source: impl Fn(&AuthorizationSource) -> bool,
        port: u16,
    ) -> bool {
        let rules = self.authorization(namespace).filter(|policy| is_target(&policy.target)).flat_map(|it| &it.rules);
        let mut for_all_traffic =
            rules.filter(|rule| rule.http.is_none() && (rule.ports.is_empty() || rule.ports.contains(&port)));
        for_all_traffic.any(|rule| rule.sources.iter().flatten().any(&is_source))
    }

    /// Evaluates the AuthorizationPolicies of a namespace for one source, target and port.
    fn authorize(
        &self,
        namespace: &str,
        is_target: impl Fn(&AuthorizationTarget) -> bool,
        is_source: impl Fn(&AuthorizationSource) -> bool,
        port: u16,
    ) -> PolicyVerdict {
        let (mut targeted, mut requests) = (false, Vec::new());
        for policy in self.authorization(namespace).filter(|policy| is_target(&policy.target)) {
            targeted = true;
            let rules = policy.rules.iter().filter(|rule| rule.ports.is_empty() || rule.ports.contains(&port));
            for rule in rules.filter(|rule| rule.sources.as_ref().is_none_or(|any| any.iter().any(&is_source))) {
                match &rule.http {
                    None => return PolicyVerdict::Allowed,
                    Some(http) => requests.push(Arc::clone(http)),
                }
            }
        }
        match (targeted, requests.is_empty()) {
            (false, _) => PolicyVerdict::Allowed,
            (true, true) => PolicyVerdict::Denied(Denial::Authorization),
            (true, false) => PolicyVerdict::Requests(requests.into()),
        }
    }
}

fn is_port(known: &NetworkPort, to: ConnectionSide<'_>, (transport, port): (Transport, u16)) -> bool {
    match known {
        NetworkPort::Numbers(of, first, last) => *of == transport && (*first..=*last).contains(&port),
        NetworkPort::Named(of, name) => {
            let named = |workload: &Workload| {
                workload.ports.iter().any(|known| (known.transport, known.port) == (*of, port) && known.name == *name)
            };
            *of == transport && to.pod.is_some_and(|(_, workload)| named(workload))
        }
        NetworkPort::Unknown => false,
    }
}

impl Table {
    /// Whether [`Table::judge`] could deny anything, for captured traffic or (if `captured` is false) for Gateway
    /// traffic.
    pub fn has_policies(&self, captured: bool) -> bool {
        let PolicyCounts { network, authorization, .. } = self.mesh.policies.counts;
        authorization > 0 || captured && (network > 0 || !self.restricted_pods.is_empty())
    }

    /// A token for caching verdicts: two tables that share this allocation reach the same verdicts.
    pub fn judges_by(&self) -> &Arc<()> {
        &self.mesh.policies.stamp
    }

    /// Evaluates egress and ingress policies for a connection to a pod. Policies in audit mode are ignored.
    pub fn judge(&self, flow: &Flow<'_>) -> PolicyVerdict {
        self.judge_by(&self.mesh.policies, flow)
    }

    /// Whether any policy is in audit mode.
    pub fn has_audit_policies(&self) -> bool {
        let total = |policies: &Policies| policies.counts.network + policies.counts.authorization;
        total(&self.mesh.audited) > total(&self.mesh.policies)
    }

    /// The verdict that [`Table::judge`] would reach if the policies in audit mode were enforced too.
    pub fn audit(&self, flow: &Flow<'_>) -> PolicyVerdict {
        self.judge_by(&self.mesh.audited, flow)
    }

    fn judge_by(&self, policies: &Policies, flow: &Flow<'_>) -> PolicyVerdict {
        let client = match flow.origin {
            Origin::Client(address) => self.workload(address),
            _ => None,
        };
        let evaluate = |called| match self.evaluate_egress(policies, flow, client, called) {
            Err(denial) => PolicyVerdict::Denied(denial),
            Ok(()) => self.evaluate_ingress(policies, flow, client, called),
        };
        if let Some(pod) = self.workload(flow.to.ip()) {
            return evaluate(Destination::Pod(pod));
        }
        // Anyone who can write EndpointSlices can name any pod at this address. So the verdicts for all named pods are
        // combined, and one cannot lift another's restrictions. If a named host-network pod does run on the node, pods
        // that cannot be at the address are ignored.
        let named = self.services_by(flow.transport).pods_at(flow.node.unwrap_or_default(), flow.to);
        let named: SmallVec<[Destination<'_>; 2]> =
            named.map(|(namespace, name)| self.destination(namespace, name)).collect();
        let runs_there = |called: &Destination<'_>| matches!(called, Destination::HostNetwork((_, pod)) if flow.node == Some(&pod.node));
        let known = named.iter().any(runs_there);
        let counted = named.into_iter().filter(|called| !known || runs_there(called));
        counted.map(evaluate).reduce(PolicyVerdict::and).unwrap_or_else(|| evaluate(Destination::Other))
    }

    /// Whether the pod at this address is outside the mesh, in a namespace with policies that only the pod network enforces.
    pub fn has_foreign_policy(&self, address: IpAddr) -> bool {
        self.workload(address).is_some_and(|(pod, _)| self.exposed.foreign_policy(pod) == ForeignPolicy::Present)
    }

    /// Like [`Table::has_foreign_policy`], but also true if the leader cannot list such policies, or has not published
    /// the pod yet.
    pub fn may_have_foreign_policy(&self, endpoint: &Endpoint) -> bool {
        let may_have = |pod| self.exposed.foreign_policy(pod) != ForeignPolicy::Absent;
        if let Some((pod, _)) = self.workload(endpoint.address.ip()) {
            return may_have(pod);
        }
        let node = endpoint.node.as_deref().unwrap_or_default();
        let mut named = self.services_by(Transport::Tcp).pods_at(node, endpoint.address);
        named.any(|(namespace, name)| match self.destination(namespace, name) {
            Destination::New(_) => !self.starting_mode(namespace, name).is_enrolled(),
            Destination::Pod((pod, _)) => may_have(pod),
            Destination::HostNetwork(_) | Destination::Other => false,
        })
    }

    /// Classifies a pod that an EndpointSlice names at an address that no pod owns.
    fn destination<'t>(&'t self, namespace: &'t str, name: &str) -> Destination<'t> {
        match self.workload_named(namespace, name) {
            Some(pod) if pod.1.addresses.is_empty() => Destination::HostNetwork(pod),
            // The address is on a secondary network, or the pod was recreated with the same name and a new address.
            Some(pod) => Destination::Pod(pod),
            None if self.mesh.has_host_network_pods() => Destination::New(namespace),
            None => Destination::Other,
        }
    }

    /// Evaluates the client's egress policies.
    fn evaluate_egress(
        &self,
        policies: &Policies,
        flow: &Flow<'_>,
        client: Option<KeyedWorkload<'_>>,
        called: Destination<'_>,
    ) -> Result<(), Denial> {
        if policies.counts.egress == 0 || !matches!(flow.origin, Origin::Client(_)) {
            return Ok(());
        }
        let client = client.ok_or(Denial::UnknownClient)?;
        // If a slice names a pod at an address that the pod does not have (yet), treat the pod as not yet published.
        let has = |(_, pod): &(_, &Workload)| pod.addresses.contains(&flow.to.ip());
        let (pod, is_new) = match called {
            Destination::Pod(pod) => (Some(pod).filter(has), !has(&pod)),
            called => (None, matches!(called, Destination::New(_))),
        };
        let to = ConnectionSide { address: flow.to.ip(), pod };
        // A pod may always reach itself and its own node.
        let itself = to.pod.is_some_and(|(pod, _)| pod == client.0);
        let node = to.pod.is_none() && !is_new && flow.to_own_node && flow.node == Some(client.1.node.as_str());
        let port = (flow.transport, flow.to.port());
        match itself || node || policies.allow(client, to, (to, port), |policy| policy.egress.as_deref()) {
            true => Ok(()),
            false if is_new => Err(Denial::UnknownPod),
            false => Err(Denial::Egress),
        }
    }

    /// Evaluates the destination pod's ingress and authorization policies.
    fn evaluate_ingress(
        &self,
        policies: &Policies,
        flow: &Flow<'_>,
        client_pod: Option<KeyedWorkload<'_>>,
        called: Destination<'_>,
    ) -> PolicyVerdict {
        let runs_on = match called {
            Destination::Pod((_, pod)) | Destination::HostNetwork((_, pod)) => Some(pod.node.as_str()),
            Destination::New(_) | Destination::Other => flow.node,
        };
        let client = match flow.origin {
            Origin::Client(address) => Some(ConnectionSide { address, pod: client_pod }),
            // A node may always reach its own pods.
            Origin::Node(node, address) => (runs_on != Some(node)).then_some(ConnectionSide { address, pod: None }),
            Origin::Gateways(_) => None,
        };
        let (pod, client) = match called {
            Destination::Pod(pod) => (pod, client),
            Destination::HostNetwork(pod) => (pod, None),
            Destination::New(namespace) if policies.may_select_pods(namespace, client.is_some()) => {
                return PolicyVerdict::Denied(Denial::UnknownPod);
            }
            Destination::New(_) | Destination::Other => return PolicyVerdict::Allowed,
        };
        if let Some(client) = client {
            let to = (ConnectionSide { address: flow.to.ip(), pod: Some(pod) }, (flow.transport, flow.to.port()));
            let itself = client.pod.is_some_and(|(client, _)| client == pod.0);
            if !itself && !policies.allow(pod, client, to, |policy| policy.ingress.as_deref()) {
                return PolicyVerdict::Denied(Denial::Ingress);
            }
        }
        let is_target = |target: &AuthorizationTarget| match target {
            AuthorizationTarget::Pods(selector) => selector.selects(&pod.1.labels),
            AuthorizationTarget::Gateways(_) => false,
        };
        let is_source = |source: &AuthorizationSource| is_source(source, flow.origin, client_pod);
        let verdict = policies.authorize(&pod.0.namespace, is_target, is_source, flow.to.port());
        if verdict == PolicyVerdict::Allowed
            && self.bypasses_service_routes(flow, pod.0)
            && !policies.names_client(&pod.0.namespace, is_target, is_source, flow.to.port())
        {
            // Requests pass, because the client's peer has run the restrictions for them.
            return PolicyVerdict::Requests(
                [Arc::new(HttpAttributes { methods: Vec::new(), paths: Vec::new() })].into(),
            );
        }
        verdict
    }

    /// Whether a connection that is not read as HTTP would get around the restrictions of a Service's routes.
    fn bypasses_service_routes(&self, flow: &Flow<'_>, server: &Key) -> bool {
        let is_other_client = || match flow.origin {
            Origin::Client(address) => self.workload(address).is_none_or(|(client, _)| client != server),
            Origin::Node(..) => true,
            Origin::Gateways(_) => false,
        };
        flow.transport == Transport::Tcp && self.restricting_frontends(flow.to).next().is_some() && is_other_client()
    }

    /// Whether an enforced AuthorizationPolicy selects a pod.
    pub(super) fn has_authorization_policy(&self, pod: &Key, workload: &Workload) -> bool {
        let mut all = self.mesh.policies.authorization(&pod.namespace);
        all.any(|policy| matches!(&policy.target, AuthorizationTarget::Pods(selector) if selector.selects(&workload.labels)))
    }

    /// Evaluates the policies that target a Gateway, whose clients have no identity. `port` is the listener's port.
    pub fn judge_entering(&self, gateway: &Key, port: u16) -> PolicyVerdict {
        self.mesh.policies.authorize_entering(gateway, port)
    }

    /// The verdict that [`Table::judge_entering`] would reach if the policies in audit mode were enforced too.
    pub fn audit_entering(&self, gateway: &Key, port: u16) -> PolicyVerdict {
        self.mesh.audited.authorize_entering(gateway, port)
    }
}

fn is_source(source: &AuthorizationSource, origin: Origin<'_>, client: Option<KeyedWorkload<'_>>) -> bool {
    let named = |known: &Option<String>, name: &str| known.as_deref().is_none_or(|known| known == name);
    match (source, origin) {
        (AuthorizationSource::ServiceAccount(namespace, account), Origin::Client(_)) => client
            .is_some_and(|(pod, workload)| *pod.namespace == **namespace && named(account, &workload.service_account)),
        (AuthorizationSource::Gateway(namespace, name), Origin::Gateways(any)) => {
            any.iter().any(|gateway| *gateway.namespace == **namespace && named(name, &gateway.name))
        }
        _ => false,
    }
}

//! Evaluates network policies and AuthorizationPolicies for connections to pods and Gateways.
//!
//! NetworkPolicies and ClusterNetworkPolicies apply to captured connections, and to Gateways that have a network identity.
//! The pod network enforces them for all others. AuthorizationPolicies apply to all traffic that passes through meshgate.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use smallvec::SmallVec;

use super::permission::{Permission, Ruling};
use super::policy_set::{ConnectionSide, DialledPort, Direction, KeyedWorkload, Policies, PolicyCounts, Target};
use super::verdict::{Denial, PolicyVerdict};
use super::{Endpoint, Table};
use crate::snapshot::{ForeignPolicy, Key, Kind, Principal, Transport, Workload};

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

impl Table {
    /// Whether [`Table::authorize`] could deny anything, for captured traffic or (if `captured` is false) for Gateway
    /// traffic.
    pub fn has_policies(&self, captured: bool) -> bool {
        let PolicyCounts { network, authorization, .. } = self.mesh.policies.counts;
        authorization > 0
            || network > 0 && (captured || self.has_network_identities())
            || captured && !self.restricted_pods.is_empty()
    }

    /// Whether NetworkPolicies apply to the traffic of any Gateway.
    pub fn has_network_identities(&self) -> bool {
        !self.mesh.network_identities.is_empty()
    }

    /// Whether any policy has a condition on headers, even if only in audit mode.
    pub fn has_header_policies(&self) -> bool {
        self.mesh.audited.counts.headers > 0
    }

    /// Whether any policy has a condition on the client's address, even if only in audit mode.
    pub fn has_address_policies(&self) -> bool {
        self.mesh.audited.counts.addresses > 0
    }

    /// A token for caching verdicts: two tables that share this allocation reach the same verdicts.
    pub fn judges_by(&self) -> &Arc<()> {
        &self.mesh.policies.stamp
    }

    /// Evaluates egress and ingress policies for a connection to a pod. Policies in audit mode are ignored.
    /// `gateway_node` is the address of the node that sends a Gateway's traffic. Without it, only `0.0.0.0/0` matches.
    pub fn authorize(&self, flow: &Flow<'_>, gateway_node: Option<IpAddr>) -> Permission {
        self.evaluate(&self.mesh.policies, flow, gateway_node)
    }

    /// The same if the policies in audit mode were enforced too.
    pub fn authorize_audited(&self, flow: &Flow<'_>, gateway_node: Option<IpAddr>) -> Permission {
        self.evaluate(&self.mesh.audited, flow, gateway_node)
    }

    /// Like [`Table::authorize`], but denies whatever the result cannot describe.
    pub fn judge(&self, flow: &Flow<'_>) -> PolicyVerdict {
        self.authorize(flow, None).released()
    }

    /// Whether any policy is in audit mode.
    pub fn has_audit_policies(&self) -> bool {
        let total = |policies: &Policies| policies.counts.network + policies.counts.authorization;
        total(&self.mesh.audited) > total(&self.mesh.policies)
    }

    /// The verdict that [`Table::judge`] would reach if the policies in audit mode were enforced too.
    pub fn audit(&self, flow: &Flow<'_>) -> PolicyVerdict {
        self.authorize_audited(flow, None).released()
    }

    fn evaluate(&self, policies: &Policies, flow: &Flow<'_>, gateway_node: Option<IpAddr>) -> Permission {
        // The sending peer knows which Gateway it is. The receiver admits what any one of them may send.
        if let Origin::Gateways(all @ [_, _, ..]) = flow.origin {
            let of_one = |one| self.evaluate(policies, &Flow { origin: Origin::Gateways(one), ..*flow }, gateway_node);
            return Permission::any(all.chunks(1).map(of_one).collect());
        }
        let client = match flow.origin {
            Origin::Client(address) => self.workload(address),
            _ => None,
        };
        let evaluate = |called| match self.evaluate_egress(policies, flow, client, called) {
            Err(ruling) => ruling.into(),
            Ok(()) => self.evaluate_ingress(policies, flow, client, gateway_node, called),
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
        let all = Vec::from_iter(counted.map(evaluate));
        if all.is_empty() { evaluate(Destination::Other) } else { Permission::all(all) }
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

    /// Whether an endpoint is an enrolled pod, or one that is not published yet and has started enrolled.
    pub fn is_enrolled_endpoint(&self, endpoint: &Endpoint) -> bool {
        if let Some((_, pod)) = self.workload(endpoint.address.ip()) {
            return pod.mesh.mode.is_enrolled();
        }
        let node = endpoint.node.as_deref().unwrap_or_default();
        self.services_by(Transport::Tcp).pods_at(node, endpoint.address).any(|(namespace, name)| {
            matches!(self.destination(namespace, name), Destination::New(_))
                && self.starting_mode(namespace, name).is_enrolled()
        })
    }

    /// Classifies a pod that an EndpointSlice names at an address that no pod owns.
    fn destination<'t>(&'t self, namespace: &'t str, name: &str) -> Destination<'t> {
        match self.workload_named(namespace, name) {
            Some(pod) if pod.1.addresses.is_empty() => Destination::HostNetwork(pod),
            // The address is on a secondary network, or the pod was recreated with the same name and a new address.
            Some(pod) => Destination::Pod(pod),
            None => Destination::New(namespace),
        }
    }

    /// Evaluates the client's egress policies.
    fn evaluate_egress(
        &self,
        policies: &Policies,
        flow: &Flow<'_>,
        client: Option<KeyedWorkload<'_>>,
        called: Destination<'_>,
    ) -> Result<(), Ruling> {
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
        let to = ConnectionSide { pod, is_unknown_pod: is_new, ..ConnectionSide::at(flow.to.ip()) };
        // A pod may always reach itself, and only a ClusterNetworkPolicy can keep it from its own node.
        let itself = to.pod.is_some_and(|(pod, _)| pod == client.0);
        let node = to.pod.is_none() && !is_new && flow.to_own_node && flow.node == Some(client.1.node.as_str());
        let denying = policies.denying(Direction::Egress, client, to, flow.port_of(pod));
        match denying.filter(|policy| !(itself || node && policy.kind == Kind::NetworkPolicy)) {
            None => Ok(()),
            Some(_) if is_new => Err(Denial::UnknownPod.into()),
            Some(policy) => Err(Ruling::by(policy, Some(Denial::Egress))),
        }
    }

    /// Evaluates the destination pod's ingress and authorization policies.
    fn evaluate_ingress(
        &self,
        policies: &Policies,
        flow: &Flow<'_>,
        client_pod: Option<KeyedWorkload<'_>>,
        gateway_node: Option<IpAddr>,
        called: Destination<'_>,
    ) -> Permission {
        let runs_on = match called {
            Destination::Pod((_, pod)) | Destination::HostNetwork((_, pod)) => Some(pod.node.as_str()),
            Destination::New(_) | Destination::Other => flow.node,
        };
        let client = match flow.origin {
            Origin::Client(address) => Some(ConnectionSide {
                pod: client_pod,
                is_unknown_pod: client_pod.is_none(),
                ..ConnectionSide::at(address)
            }),
            // A node may always reach its own pods.
            Origin::Node(node, address) => (runs_on != Some(node)).then_some(ConnectionSide::at(address)),
            Origin::Gateways(all) => {
                all.first().and_then(|gateway| self.mesh.network_identities.get(gateway)).map(|identity| {
                    let address = gateway_node.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
                    ConnectionSide { gateway: Some(identity), ..ConnectionSide::at(address) }
                })
            }
        };
        let (pod, client) = match called {
            Destination::Pod(pod) => (pod, client),
            Destination::HostNetwork(pod) => (pod, None),
            Destination::New(namespace) if policies.may_select_pods(namespace, client.is_some()) => {
                return Ruling::from(Denial::UnknownPod).into();
            }
            Destination::New(_) | Destination::Other => return Permission::default(),
        };
        if let Some(client) = client.filter(|client| client.pod.is_none_or(|(client, _)| client != pod.0))
            && let Some(policy) = policies.denying(Direction::Ingress, pod, client, flow.port_of(Some(pod)))
        {
            return Ruling::by(policy, Some(Denial::Ingress)).into();
        }
        let principal = principal(flow.origin, client_pod);
        let permission = policies.authorize(Target::Pod(pod), principal, flow.to.port());
        if permission.allows_all()
            && self.bypasses_service_routes(flow, pod.0)
            && !policies.names_client(Target::Pod(pod), principal, flow.to.port())
        {
            // Requests pass, because the client's peer has run the restrictions for them.
            return permission.for_requests();
        }
        permission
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
        self.mesh.policies.protects(Target::Pod((pod, workload)))
    }

    /// Evaluates the policies that target a Gateway or an IngressClass. `port` is the listener's port, and `client` is the
    /// address that trusted proxies report.
    pub fn authorize_client(&self, gateway: &Key, port: u16, client: IpAddr) -> Permission {
        self.mesh.policies.authorize(Target::Gateway(gateway), Principal::Address(client), port)
    }

    /// Like [`Table::authorize_client`], as if the policies in audit mode were enforced too.
    pub fn authorize_client_audited(&self, gateway: &Key, port: u16, client: IpAddr) -> Permission {
        self.mesh.audited.authorize(Target::Gateway(gateway), Principal::Address(client), port)
    }

    /// Like [`Table::authorize_client`] for an unknown address: it denies what any client would be denied.
    pub fn authorize_entering(&self, gateway: &Key, port: u16) -> Permission {
        self.mesh.policies.authorize(Target::Gateway(gateway), Principal::Anonymous, port)
    }

    /// The same if the policies in audit mode were enforced too.
    pub fn authorize_entering_audited(&self, gateway: &Key, port: u16) -> Permission {
        self.mesh.audited.authorize(Target::Gateway(gateway), Principal::Anonymous, port)
    }

    /// Like [`Table::authorize_entering`], but denies whatever the result cannot describe.
    pub fn judge_entering(&self, gateway: &Key, port: u16) -> PolicyVerdict {
        self.authorize_entering(gateway, port).released()
    }

    /// The verdict that [`Table::judge_entering`] would reach if the policies in audit mode were enforced too.
    pub fn audit_entering(&self, gateway: &Key, port: u16) -> PolicyVerdict {
        self.authorize_entering_audited(gateway, port).released()
    }
}

impl Flow<'_> {
    fn port_of<'t>(&self, pod: Option<KeyedWorkload<'t>>) -> DialledPort<'t> {
        DialledPort { transport: self.transport, number: self.to.port(), pod: pod.map(|(_, workload)| workload) }
    }
}

fn principal<'a>(origin: Origin<'a>, client: Option<KeyedWorkload<'a>>) -> Principal<'a> {
    match (origin, client) {
        (Origin::Client(_), Some((pod, workload))) => {
            Principal::Account { namespace: &pod.namespace, name: &workload.service_account }
        }
        (Origin::Client(_), None) => Principal::UnknownPod,
        (Origin::Gateways([gateway]), _) => Principal::Gateway(gateway),
        (Origin::Gateways(_) | Origin::Node(..), _) => Principal::Anonymous,
    }
}

//! Who has which address according to the source, and which addresses a node may therefore claim.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use meshgate_core::object::{Object, ObjectRef, Spec};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::AddressScope;

use super::cluster_ips::ClusterIps;
use super::plan::ClusterRanges;

/// A pod or Service.
pub(super) struct Owner {
    /// Set for a pod in the pod network.
    pub node: Option<String>,
    pub addresses: Vec<IpAddr>,
    /// A pod that is being deleted may have given its addresses back already.
    pub is_terminating: bool,
    /// The part of a Service's addresses that are cluster IPs.
    cluster_ips: Vec<IpAddr>,
    /// The part of a Service's addresses that its author may have chosen freely, such as `externalIPs`.
    chosen: Vec<IpAddr>,
}

impl Owner {
    fn of(object: &Object) -> Option<Owner> {
        match &object.spec {
            Spec::Pod(pod) if !pod.ended && (!pod.node.is_empty() || !pod.addresses.is_empty()) => Some(Owner {
                node: (!pod.host_network).then(|| pod.node.clone()),
                addresses: pod.addresses.clone(),
                is_terminating: pod.is_terminating,
                cluster_ips: Vec::new(),
                chosen: Vec::new(),
            }),
            Spec::Service(service) => {
                let exposure = &service.exposure;
                let mut addresses = [exposure.load_balancer_ips.as_slice(), &service.cluster_ips].concat();
                let others = exposure.external_ips.iter().copied().chain(exposure.reserved.iter().map(|it| it.ip()));
                let chosen = Vec::from_iter(others.filter(|address| !addresses.contains(address)));
                addresses.extend(&chosen);
                let cluster_ips = service.cluster_ips.clone();
                let owner = Owner { node: None, addresses, is_terminating: false, cluster_ips, chosen };
                (!owner.addresses.is_empty()).then_some(owner)
            }
            _ => None,
        }
    }

    fn is_out_of_range(&self, ranges: &ClusterRanges) -> bool {
        let own = self.node.as_ref().and_then(|node| ranges.pods.as_ref()?.get(node));
        own.is_some_and(|own| self.addresses.iter().any(|address| !contains(own, *address)))
    }
}

/// What an address is to a node that claims it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Availability {
    Free,
    /// Another pod of that node is published with it, or a terminating pod of another node. Or a Service merely lists
    /// it, which any team can do, and which must not keep another team's pod from starting.
    Reused,
    Forbidden,
}

#[derive(Default)]
pub(super) struct Owners {
    by_name: HashMap<ObjectRef, Owner>,
    by_address: BTreeMap<IpAddr, Vec<ObjectRef>>,
    ranges: ClusterRanges,
    cluster_ips: ClusterIps,
    /// The pods that are published outside their node's `podCIDRs`, which shows that the pod network ignores those.
    out_of_range: BTreeSet<ObjectRef>,
}

impl Owners {
    pub(super) fn get(&self, name: &ObjectRef) -> Option<&Owner> {
        self.by_name.get(name)
    }

    pub(super) fn put(&mut self, name: &ObjectRef, object: Option<&Object>) {
        self.out_of_range.remove(name);
        let before = self.by_name.remove(name);
        self.cluster_ips.remove(name, before.iter().flat_map(|before| &before.cluster_ips));
        for address in before.into_iter().flat_map(|before| before.addresses) {
            let names = self.by_address.entry(address).or_default();
            names.retain(|other| other != name);
            if names.is_empty() {
                self.by_address.remove(&address);
            }
        }
        let Some(owner) = object.and_then(Owner::of) else { return };
        for address in &owner.addresses {
            self.by_address.entry(*address).or_insert_with(|| Vec::with_capacity(1)).push(name.clone());
        }
        self.cluster_ips.add(name, &owner.cluster_ips);
        if owner.is_out_of_range(&self.ranges) {
            self.out_of_range.insert(name.clone());
        }
        self.by_name.insert(name.clone(), owner);
    }

    /// Takes the parts that have been read. Returns whether they differ.
    pub(super) fn set_ranges(&mut self, read: ClusterRanges) -> bool {
        let before = self.ranges.clone();
        self.ranges.pods = read.pods.or(self.ranges.pods.take());
        self.ranges.services = read.services.or(self.ranges.services.take());
        if self.ranges == before {
            return false;
        }
        let outside = self.by_name.iter().filter(|(_, owner)| owner.is_out_of_range(&self.ranges));
        self.out_of_range = outside.map(|(name, _)| name.clone()).collect();
        true
    }

    /// The ranges that the cluster keeps to.
    pub(super) fn ranges(&self) -> ClusterRanges {
        let mut ranges = self.ranges.clone();
        ranges.pods.take_if(|_| !self.out_of_range.is_empty());
        for inferred in self.cluster_ips.ranges_beyond(ranges.services.as_deref().unwrap_or_default()) {
            ranges.services.get_or_insert_default().push(inferred);
        }
        ranges
    }

    pub(super) fn availability(&self, node: &str, address: IpAddr) -> Availability {
        let is_here = |name| self.node_of(name) == Some(node);
        let is_leaving = |name| self.get(name).is_some_and(|pod| pod.node.is_some() && pod.is_terminating);
        let only_lists = |name| self.get(name).is_some_and(|service| service.chosen.contains(&address));
        let gives_way = |name| is_here(name) || is_leaving(name) || only_lists(name);
        match self.by_address.get(&address) {
            Some(names) if names.iter().all(is_here) => Availability::Reused,
            Some(names) if names.iter().all(gives_way) && self.can_assign(node, address) => Availability::Reused,
            None if self.can_assign(node, address) => Availability::Free,
            _ => Availability::Forbidden,
        }
    }

    /// Whether a Service or a pod of another node has an address, so that `node` can neither claim nor contest it.
    pub(super) fn is_held_against(&self, node: &str, address: IpAddr) -> bool {
        self.by_address.contains_key(&address.to_canonical())
            && self.availability(node, address) == Availability::Forbidden
    }

    pub(super) fn node_of(&self, pod: &ObjectRef) -> Option<&str> {
        self.get(pod)?.node.as_deref()
    }

    /// The nodes that have pods. This visits every pod.
    pub(super) fn nodes(&self) -> BTreeSet<&str> {
        self.by_name.values().filter_map(|owner| owner.node.as_deref()).collect()
    }

    fn can_assign(&self, node: &str, address: IpAddr) -> bool {
        let ClusterRanges { pods, services } = self.ranges();
        let pods = pods.unwrap_or_default();
        if address != address.to_canonical() {
            return false;
        }
        if let Some(own) = pods.get(node) {
            return contains(own, address);
        }
        !pods.values().chain(&services).any(|other| contains(other, address))
            && (AddressScope::of(address) == AddressScope::Private || self.is_near_a_pod(address))
    }

    /// Whether a published pod is in the same /16 or /48. Otherwise a claim could attract traffic for the internet.
    fn is_near_a_pod(&self, address: IpAddr) -> bool {
        let is_near = |other: &IpAddr| match (address, other) {
            (IpAddr::V4(one), IpAddr::V4(other)) => one.octets()[..2] == other.octets()[..2],
            (IpAddr::V6(one), IpAddr::V6(other)) => one.octets()[..6] == other.octets()[..6],
            _ => false,
        };
        let below = self.by_address.range(..address).rev().take_while(|(other, _)| is_near(other));
        let above = self.by_address.range(address..).take_while(|(other, _)| is_near(other));
        below.chain(above).flat_map(|(_, names)| names).any(|name| self.node_of(name).is_some())
    }
}

fn contains(ranges: &[Cidr], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(address))
}

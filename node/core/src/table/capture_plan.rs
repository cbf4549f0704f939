//! Refines the [`CaptureScope`] by port: it adds the exposed ports of Services, and leaves out DNS.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use ipnet::IpNet;

use super::Table;
use super::ambient::{CaptureScope, DNS_SERVICES};
use crate::snapshot::{AddressScope, Key, Kind, OutboundExclusion, Transport};

pub(super) const DNS_PORT: u16 = 53;
/// The most DNS servers that are excluded.
const MAX_DNS_SERVERS: usize = 128;
/// The most ranges for exposed addresses. With more addresses the ranges grow, so that none is left out.
const MAX_EXPOSED_RANGES: usize = 512;
/// The most exclusions for the other ports of those ranges. The peer passes on what further ones would have matched.
const MAX_PORT_GAPS: usize = 128;
/// The prefix lengths to try for those ranges, for IPv4 and IPv6. The last pair always fits.
const PREFIX_LENGTHS: [[u8; 2]; 4] = [[32, 128], [24, 64], [16, 32], [8, 8]];
/// Kubernetes' default for node ports. All of it is captured, so that a new Service changes no rules.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;

/// What is captured in all enrolled pods of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CapturePlan {
    /// The addresses.
    pub scope: CaptureScope,
    /// The ports among them that are left to the pod network.
    pub excluded: Vec<OutboundExclusion>,
}

/// What is exposed in one range.
#[derive(Default)]
struct Listeners<'t> {
    services: BTreeSet<&'t Key>,
    has_node: bool,
}

/// The part of a [`CapturePlan`] that follows from all nodes and all exposed Services.
#[derive(Debug)]
pub(super) struct ExposedPlan {
    ranges: Vec<IpNet>,
    /// The ports in those ranges on which nothing is exposed.
    other_ports: Vec<OutboundExclusion>,
}

impl Table {
    /// What to capture on a node whose resolver has these name servers. Only the first call after a change of Services or
    /// of the nodes' addresses visits them all.
    pub fn capture_plan(&self, name_servers: &[IpAddr]) -> CapturePlan {
        let mut scope = self.capture_scope();
        let cluster: Vec<IpNet> = scope.ranges.iter().filter_map(|&(ip, length)| IpNet::new(ip, length).ok()).collect();
        let exposed = self.mesh.exposed_plan.get_or_init(|| self.exposed_plan(&cluster));
        let is_captured = |server: &SocketAddr| {
            !scope.bypass.contains(&server.ip())
                && cluster.iter().chain(&exposed.ranges).any(|it| it.contains(&server.ip()))
        };
        let dns = self.plain_dns_servers(name_servers).filter(is_captured).take(MAX_DNS_SERVERS);
        let mut excluded = Vec::from_iter(dns.map(|it| exclusion(it.ip().into(), it.port()..=it.port())));
        excluded.extend_from_slice(&exposed.other_ports);
        scope.ranges.extend(exposed.ranges.iter().map(|range| (range.addr(), range.prefix_len())));
        scope.ranges.sort_unstable();
        CapturePlan { scope, excluded }
    }

    fn exposed_plan(&self, cluster: &[IpNet]) -> ExposedPlan {
        let exposed = self.exposed_ranges(cluster);
        let without_pods = exposed.iter().filter(|(range, _)| !cluster.iter().any(|inner| range.contains(inner)));
        let other_ports = without_pods.flat_map(|(range, listeners)| {
            gaps(self.exposed_ports(listeners)).into_iter().map(|ports| exclusion(*range, ports))
        });
        ExposedPlan { other_ports: other_ports.take(MAX_PORT_GAPS).collect(), ranges: exposed.into_keys().collect() }
    }

    /// Disjoint ranges that hold all exposed addresses outside the `cluster`.
    fn exposed_ranges(&self, cluster: &[IpNet]) -> BTreeMap<IpNet, Listeners<'_>> {
        let exposed = &self.exposed;
        let has_node_ports = exposed.node_ports.addresses().next().is_some();
        let nodes = exposed.nodes.addresses().filter(|_| has_node_ports);
        let all = nodes.chain(exposed.load_balancers.addresses()).chain(exposed.external_ips.addresses());
        let outside = Vec::from_iter(all.filter(|address| !cluster.iter().any(|range| range.contains(address))));
        let mut ranges: BTreeMap<IpNet, Listeners<'_>> = BTreeMap::new();
        for lengths in PREFIX_LENGTHS {
            ranges.clear();
            for &address in &outside {
                // Private addresses share a range with their neighbors, so that a new node rarely changes the rules.
                let is_private = AddressScope::of(address) == AddressScope::Private;
                let lengths = if is_private { lengths.min(PREFIX_LENGTHS[1]) } else { lengths };
                let Ok(range) = IpNet::new(address, lengths[usize::from(address.is_ipv6())]) else { continue };
                let claims = exposed.load_balancers.all(address).iter().chain(exposed.external_ips.all(address));
                let listeners = ranges.entry(range.trunc()).or_default();
                listeners.services.extend(claims.map(|claim| &claim.service));
                listeners.has_node |= has_node_ports && exposed.nodes.get(address).is_some();
            }
            if ranges.len() <= MAX_EXPOSED_RANGES {
                break;
            }
        }
        ranges
    }

    fn exposed_ports(&self, listeners: &Listeners<'_>) -> Vec<RangeInclusive<u16>> {
        let of_services = listeners.services.iter().flat_map(|service| self.services.port_numbers(service));
        let mut ports = Vec::from_iter(of_services.map(|port| port..=port));
        if listeners.has_node {
            let widen = |all: RangeInclusive<u16>, port: u16| port.min(*all.start())..=port.max(*all.end());
            ports.push(self.exposed.node_ports.addresses().fold(NODE_PORTS, widen));
        }
        ports
    }

    /// The Services that may be the cluster's DNS, by their names or by the addresses of a node's name servers.
    pub(super) fn dns_services(&self, name_servers: &[IpAddr]) -> impl Iterator<Item = Key> {
        let by_name = DNS_SERVICES.map(|(namespace, name)| Key::new(Kind::Service, namespace, name));
        by_name.into_iter().chain(name_servers.iter().filter_map(|address| self.mesh.service_with(*address).cloned()))
    }

    /// The name servers, and then the endpoints of the DNS Services, except those that lead to an enrolled pod. With
    /// socket load balancing, a pod's packets have the endpoint's address from the start.
    fn plain_dns_servers(&self, name_servers: &[IpAddr]) -> impl Iterator<Item = SocketAddr> {
        let mut endpoints = BTreeSet::new();
        for service in self.dns_services(name_servers) {
            let may_be_enrolled = self.mesh.namespaces.get(&service.namespace).is_some();
            let is_decided = |endpoint: &SocketAddr| !may_be_enrolled || self.workload(endpoint.ip()).is_some();
            let serving = [&self.services, &self.datagrams].map(|index| index.serving(&service, DNS_PORT));
            endpoints.extend(serving.iter().flatten().map(|it| it.endpoint.address).filter(is_decided));
        }
        let servers = name_servers.iter().map(|address| SocketAddr::new(*address, DNS_PORT)).chain(endpoints);
        servers.filter(|to| [Transport::Tcp, Transport::Udp].iter().all(|by| !self.leads_to_enrolled_pod(*to, *by)))
    }
}

fn exclusion(range: IpNet, ports: RangeInclusive<u16>) -> OutboundExclusion {
    OutboundExclusion { range: Some((range.addr(), range.prefix_len())), ports: Some(ports), transport: None }
}

/// The ports that are not among the `used` ones.
fn gaps(mut used: Vec<RangeInclusive<u16>>) -> Vec<RangeInclusive<u16>> {
    used.sort_unstable_by_key(|ports| *ports.start());
    let mut gaps = Vec::new();
    let mut next = 1;
    for ports in used {
        if next < *ports.start() {
            gaps.push(next..=*ports.start() - 1);
        }
        let Some(after) = ports.end().checked_add(1) else { return gaps };
        next = next.max(after);
    }
    gaps.push(next..=u16::MAX);
    gaps
}

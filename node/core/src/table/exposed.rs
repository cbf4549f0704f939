//! Finds the Service behind a load balancer's address, an external IP or a node port, as kube-proxy does for a pod.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;

use super::Table;
use super::address_claims::AddressClaims;
use super::shared::SharedMap;
use crate::resource::{Pod, Service};
use crate::snapshot::{ForeignPolicy, Key, OutboundExclusion, ServiceExposure, ServiceSelector, Transport};

/// A Service's claim to a destination. The oldest comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    created: i64,
    pub(super) service: Key,
}

/// What the ambient mesh knows about Services and pods, and the destinations that they name.
#[derive(Clone, Debug, Default)]
pub(super) struct Exposed {
    /// The Services that have a selector, an exposure or HTTP ports.
    services: SharedMap<Key, Arc<Service>>,
    /// The pods that have exclusions, host addresses or a policy of the pod network.
    pods: SharedMap<Key, Arc<Pod>>,
    pub(super) load_balancers: AddressClaims<Claim>,
    pub(super) external_ips: AddressClaims<Claim>,
    pub(super) node_ports: AddressClaims<Claim, u16>,
    reserved: AddressClaims<Claim, SocketAddr>,
    /// The same without their ports.
    reserved_ips: AddressClaims<Claim>,
    /// The addresses of nodes, with the host-network pods that have them.
    pub(super) nodes: AddressClaims<Key>,
}

impl Exposed {
    pub(super) fn service(&self, key: &Key) -> Option<&Service> {
        self.services.get(key).map(Arc::as_ref)
    }

    /// The Services that have a selector.
    pub(super) fn selectors(&self) -> impl Iterator<Item = (&Key, &ServiceSelector)> {
        self.services.iter().filter_map(|(key, service)| Some((key, service.selector.as_deref()?)))
    }

    pub(super) fn foreign_policy(&self, pod: &Key) -> ForeignPolicy {
        self.pods.get(pod).map_or(ForeignPolicy::Absent, |pod| pod.foreign_policy)
    }

    /// Adds, replaces or removes a pod. Returns whether the set of the nodes' addresses has changed.
    pub(super) fn put_pod(&mut self, key: &Key, now: Option<&Arc<Pod>>) -> bool {
        let now = now.filter(|pod| {
            !pod.exclusions.is_empty() || !pod.host_addresses.is_empty() || pod.foreign_policy != ForeignPolicy::Absent
        });
        if self.pods.get(key) == now {
            return false;
        }
        let before = self.pods.set(key.clone(), now.cloned());
        let [old, new] = [before.as_ref(), now].map(|pod| pod.map_or(&[][..], |pod| &pod.host_addresses));
        if old == new {
            return false;
        }
        let has_new_address = new.iter().any(|address| self.nodes.get(*address).is_none());
        self.nodes.remove(key, old);
        self.nodes.add(key, new);
        has_new_address || old.iter().any(|address| self.nodes.get(*address).is_none())
    }

    /// Adds, replaces or removes a Service.
    pub(super) fn put_service(&mut self, key: &Key, now: Option<&Arc<Service>>) {
        let now = now.filter(|it| it.selector.is_some() || it.exposure.is_some() || !it.http_ports.is_empty());
        if self.services.get(key) == now {
            return;
        }
        let claim = |of: &ServiceExposure| Claim { created: of.created.unwrap_or(i64::MAX), service: key.clone() };
        let node_ports = |of: &ServiceExposure| Vec::from_iter(of.node_ports.iter().map(|port| port.number));
        let reserved_ips = |of: &ServiceExposure| Vec::from_iter(of.reserved.iter().map(SocketAddr::ip));
        let before = self.services.set(key.clone(), now.cloned());
        if before.as_ref().map(|service| &service.exposure) == now.map(|service| &service.exposure) {
            return;
        }
        if let Some(exposure) = before.as_ref().and_then(|before| before.exposure.as_ref()) {
            let claim = claim(exposure);
            self.load_balancers.remove(&claim, &exposure.load_balancer_ips);
            self.external_ips.remove(&claim, &exposure.external_ips);
            self.node_ports.remove(&claim, &node_ports(exposure));
            self.reserved.remove(&claim, &exposure.reserved);
            self.reserved_ips.remove(&claim, &reserved_ips(exposure));
        }
        if let Some(exposure) = now.and_then(|now| now.exposure.as_ref()) {
            let claim = claim(exposure);
            self.load_balancers.add(&claim, &exposure.load_balancer_ips);
            self.external_ips.add(&claim, &exposure.external_ips);
            self.node_ports.add(&claim, &node_ports(exposure));
            self.reserved.add(&claim, &exposure.reserved);
            self.reserved_ips.add(&claim, &reserved_ips(exposure));
        }
    }

    fn of(&self, service: &Key) -> Option<&ServiceExposure> {
        self.services.get(service)?.exposure.as_deref()
    }
}

/// The port of a Service that a destination leads to.
pub(super) struct ExposedPort<'t> {
    pub(super) service: &'t Key,
    pub(super) port: u16,
    source_ranges: &'t [(IpAddr, u8)],
}

impl Table {
    /// Any tenant can write an external IP, so it ranks below every destination that the cluster has assigned.
    pub(super) fn exposed_port(&self, to: SocketAddr, transport: Transport) -> Option<ExposedPort<'_>> {
        if self.is_in_cluster(to.ip()) {
            return None;
        }
        let exposed = &self.exposed;
        let serves = |claim: &&Claim| {
            self.has_family(&claim.service, to.ip())
                && self.services_by(transport).port(&claim.service, to.port()).is_some()
        };
        if let Some(Claim { service, .. }) = exposed.load_balancers.all(to.ip()).iter().find(serves) {
            return Some(ExposedPort { service, port: to.port(), source_ranges: &exposed.of(service)?.source_ranges });
        }
        if exposed.reserved.get(to).is_some() {
            return None;
        }
        self.node_port(to, transport).or_else(|| {
            let claim = exposed.external_ips.all(to.ip()).iter().find(serves)?;
            let may_be_unpublished = self.is_in_cluster_range(to.ip()) || self.is_contested(to.ip());
            (!may_be_unpublished).then_some(ExposedPort {
                service: &claim.service,
                port: to.port(),
                source_ranges: &[],
            })
        })
    }

    /// Whether this is the cluster IP of a Service that meshgate has created for a Gateway. Its other addresses do not
    /// count, because a tenant could request that of a pod.
    pub fn is_gateway_cluster_ip(&self, address: IpAddr) -> bool {
        self.exposed.reserved_ips.get(address).is_some() && self.is_in_service_range(address)
    }

    fn node_port(&self, to: SocketAddr, transport: Transport) -> Option<ExposedPort<'_>> {
        self.exposed.nodes.get(to.ip())?;
        let services = self.exposed.node_ports.all(to.port()).iter().map(|claim| &claim.service);
        services.filter(|service| self.has_family(service, to.ip())).find_map(|service| {
            let ports = &self.exposed.of(service)?.node_ports;
            let found = ports.iter().find(|port| port.number == to.port() && port.transport == transport)?;
            Some(ExposedPort { service, port: found.service_port, source_ranges: &[] })
        })
    }

    /// kube-proxy serves a Service only in the IP families of its cluster IPs.
    fn has_family(&self, service: &Key, address: IpAddr) -> bool {
        self.services.cluster_ips(service).iter().any(|own| own.is_ipv4() == address.is_ipv4())
    }

    /// Whether `loadBalancerSourceRanges` keep a client from a destination. Only those of its IP family count.
    pub fn is_outside_source_ranges(&self, client: IpAddr, to: SocketAddr, transport: Transport) -> bool {
        let Some(port) = self.exposed_port(to, transport) else { return false };
        let mut ranges = port.source_ranges.iter().filter(|(network, _)| network.is_ipv4() == to.is_ipv4()).peekable();
        let admits =
            |&(network, length): &(IpAddr, u8)| IpNet::new(network, length).is_ok_and(|it| it.contains(&client));
        ranges.peek().is_some() && !ranges.any(admits)
    }

    /// The destinations that a pod's annotation excludes from capture.
    pub fn exclusions_of(&self, pod: &Key) -> &[OutboundExclusion] {
        self.exposed.pods.get(pod).map_or(&[], |pod| &pod.exclusions)
    }
}

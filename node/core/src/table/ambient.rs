//! Lookups for the ambient mesh: which pods are enrolled, and which destinations are captured inside them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use super::Table;
use crate::resource::Resource;
use crate::snapshot::{Key, Kind, MeshMode, NamespaceMesh, Transport};

/// The destinations whose traffic is captured in enrolled pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureScope {
    /// The address ranges of the cluster, each as a network address and a prefix length; sorted.
    pub ranges: Vec<(IpAddr, u8)>,
    /// Addresses that are never captured: those of the API server and of DNS; sorted.
    pub bypass: Vec<IpAddr>,
}

/// The blocks that are captured as a whole, so that the scope hardly ever changes when a pod or Service is added.
const PRIVATE_BLOCKS: [(IpAddr, u8); 7] = [
    (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    (IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
    (IpAddr::V4(Ipv4Addr::new(100, 64, 0, 0)), 10),
    (IpAddr::V4(Ipv4Addr::new(198, 18, 0, 0)), 15),
    (IpAddr::V4(Ipv4Addr::new(240, 0, 0, 0)), 4),
    (IpAddr::V6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0)), 7),
];

/// The cluster's DNS Service in most distributions, in Kubespray and Helm's CoreDNS chart, in RKE2 and in OpenShift.
pub(super) const DNS_SERVICES: [(&str, &str); 4] = [
    ("kube-system", "kube-dns"),
    ("kube-system", "coredns"),
    ("kube-system", "rke2-coredns-rke2-coredns"),
    ("openshift-dns", "dns-default"),
];

/// The API server's Service.
pub(super) fn api_server() -> Key {
    Key::new(Kind::Service, "default", "kubernetes")
}

/// The range to capture for an address of a pod or Service.
pub fn captured_range(address: IpAddr) -> (IpAddr, u8) {
    let holds = |(block, length): &(IpAddr, u8)| network(address, *length) == *block;
    let length = if address.is_ipv4() { 16 } else { 48 };
    PRIVATE_BLOCKS.into_iter().find(holds).unwrap_or_else(|| (network(address, length), length))
}

/// The first `length` bits of an address. `length` is at least 1 and within the address.
fn network(address: IpAddr, length: u8) -> IpAddr {
    match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() & (u32::MAX << (32 - length))).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << (128 - length))).into(),
    }
}

impl Table {
    /// The mode of the pod with this address; [`MeshMode::Off`] if no pod has it.
    pub fn mesh_mode(&self, address: IpAddr) -> MeshMode {
        self.workload(address).map_or(MeshMode::Off, |(_, pod)| pod.mesh.mode)
    }

    /// The destinations to capture in enrolled pods.
    pub fn capture_scope(&self) -> CaptureScope {
        let ranges: BTreeSet<(IpAddr, u8)> = self.mesh.ranges.iter().map(|(range, _)| *range).collect();
        let is_enrolled = |address: &IpAddr| self.mesh_mode(*address).is_enrolled();
        let api_server = api_server();
        let addresses = self.services.cluster_ips(&api_server).iter().copied();
        let addresses = addresses.chain(self.services.endpoint_ips(&api_server));
        let mut bypass: BTreeSet<IpAddr> = addresses.filter(|address| !is_enrolled(address)).collect();
        for (namespace, name) in DNS_SERVICES {
            let dns = Key::new(Kind::Service, namespace, name);
            if !self.services.endpoint_ips(&dns).any(|address| is_enrolled(&address)) {
                bypass.extend(self.services.cluster_ips(&dns));
            }
        }
        CaptureScope { ranges: ranges.into_iter().collect(), bypass: bypass.into_iter().collect() }
    }

    /// The namespaces in which a new pod may be enrolled, sorted by name.
    pub fn namespace_meshes(&self) -> Vec<(String, NamespaceMesh)> {
        let all = self.mesh.namespaces.iter().filter_map(|(name, resource)| match &**resource {
            Resource::NamespaceMesh(mesh) if *mesh != NamespaceMesh::default() => {
                Some((name.to_string(), mesh.clone()))
            }
            _ => None,
        });
        let mut all: Vec<_> = all.collect();
        all.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        all
    }

    /// Whether [`Table::namespace_meshes`] has not changed between two tables of which one was derived from the other.
    pub fn has_namespace_meshes_of(&self, other: &Table) -> bool {
        self.mesh.namespaces.same(&other.mesh.namespaces)
    }

    /// The mode of a pod whose address is not published yet.
    pub(super) fn starting_mode(&self, namespace: &str, pod: &str) -> MeshMode {
        match self.mesh.namespaces.get(namespace).map(Arc::as_ref) {
            Some(Resource::NamespaceMesh(mesh)) => mesh.mode_of(pod),
            _ => MeshMode::Off,
        }
    }

    /// The Service and port behind a cluster IP, a load balancer's address, an external IP or a node port.
    pub fn service_port_at(&self, to: SocketAddr, transport: Transport) -> Option<(Key, u16)> {
        let Some(service) = self.mesh.service_with(to.ip()) else {
            return self.exposed_port(to, transport).map(|found| (found.service.clone(), found.port));
        };
        self.services_by(transport).port(service, to.port()).map(|_| (service.clone(), to.port()))
    }

    /// Whether a destination is an enrolled pod, or a Service with such an endpoint, ready or not.
    pub(super) fn leads_to_enrolled_pod(&self, to: SocketAddr, transport: Transport) -> bool {
        let is_enrolled = |address| self.mesh_mode(address).is_enrolled();
        match self.service_port_at(to, transport) {
            Some((service, _)) => self.services.endpoint_ips(&service).any(is_enrolled),
            None => is_enrolled(to.ip()),
        }
    }

    /// Whether a Service has `internalTrafficPolicy: Local`.
    pub fn keeps_traffic_local(&self, service: &Key) -> bool {
        self.services.is_internal_local(service)
    }
}

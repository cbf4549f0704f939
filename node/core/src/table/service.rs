//! Services with their endpoints merged from EndpointSlices, and an index of the same endpoints by node.
//!
//! Endpoint eligibility follows kube-proxy: the ready endpoints or, if there are none, those that are terminating but
//! still serving. The traffic of a Service that waits for endpoints gets only ready ones.

mod update;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use smallvec::SmallVec;

use super::address_claims::AddressClaims;
use super::pods::{Slice, SliceEndpoint};
use super::shared::SharedMap;
use super::topology::Locality;
use super::{Endpoint, LocalEndpointState, ServicePort, ServingEndpoint};
use crate::balance::EndpointState;
use crate::collections::HashMap;
use crate::resource;
use crate::session;
use crate::snapshot::{self, Key};

/// All Services, and all endpoints by node.
#[derive(Clone, Debug, Default)]
pub(super) struct Services {
    entries: SharedMap<Key, Arc<ServiceEntry>>,
    /// Maps each slice to its Service.
    owners: SharedMap<Key, Key>,
    /// Endpoints by node; those without one are under the empty name.
    nodes: SharedMap<Arc<str>, Addresses>,
    /// The number of addresses on nodes that have each IP. Only outside hosts need it, so it is built on first use and
    /// kept up to date from then on.
    node_ips: OnceLock<SharedMap<IpAddr, u32>>,
    /// The Services with a workload that may sleep.
    pub(super) may_sleep: SharedMap<Key, ()>,
    /// The InferencePools with an endpoint picker.
    pub(super) with_picker: SharedMap<Key, ()>,
    /// The Services whose traffic waits for endpoints, by namespace.
    pub(super) waiting: AddressClaims<Key, Arc<str>>,
    /// The zones in the labels of Nodes.
    pub(super) node_zones: SharedMap<Arc<str>, Arc<str>>,
    /// The configured location of this peer.
    configured: Arc<Locality>,
    /// The effective location: the zone may be inferred from the endpoints on this node.
    effective: Arc<Locality>,
    /// The endpoints on this node changed, so the zone must be inferred again.
    zone_is_stale: bool,
    /// Whether this index covers UDP ports instead of TCP ports.
    udp: bool,
}

/// An address and port. A `SocketAddr` would be about 50 % larger.
type IpPort = (IpAddr, u16);

type Addresses = SharedMap<IpPort, Address>;

/// An address on a node: its live state, and one entry for each Service that lists it.
#[derive(Clone, Debug, Default)]
struct Address {
    state: Arc<EndpointState>,
    /// Sorted by Service. There is rarely more than one.
    listed: SmallVec<[AddressEntry; 1]>,
}

/// One Service's entry for an address.
#[derive(Clone, Debug)]
struct AddressEntry {
    by: Arc<Key>,
    hosted: LocalEndpointState,
    zone: Option<Arc<str>>,
}

/// A Service: its source resources and the ports derived from them.
#[derive(Debug)]
struct ServiceEntry {
    /// Shared by the entries of its addresses.
    key: Arc<Key>,
    service: Option<Arc<resource::Service>>,
    /// Sorted by key.
    slices: SmallVec<[(Key, Arc<Slice>); 1]>,
    ports: Vec<(u16, ServicePort)>,
}

/// Endpoints by port name, merged from all slices in order, without duplicate addresses.
type EndpointsByPort<'r> = BTreeMap<&'r str, Vec<(SocketAddr, &'r SliceEndpoint)>>;

impl Services {
    /// An empty TCP index for a peer at `locality`.
    pub(super) fn at(locality: Locality) -> Self {
        let locality = Arc::new(locality);
        Services { effective: Arc::clone(&locality), configured: locality, ..Services::default() }
    }

    /// An empty UDP index for a peer at `locality`.
    pub(super) fn of_udp(locality: Locality) -> Self {
        Services { udp: true, ..Services::at(locality) }
    }

    /// A Service's port.
    pub(super) fn port(&self, service: &Key, port: u16) -> Option<&ServicePort> {
        self.entries.get(service)?.ports.iter().find(|(number, _)| *number == port).map(|(_, port)| port)
    }

    /// All ports with their Services and numbers, in no order.
    pub(super) fn ports(&self) -> impl Iterator<Item = (&Key, u16, &ServicePort)> {
        self.entries.iter().flat_map(|(key, entry)| entry.ports.iter().map(move |(number, port)| (key, *number, port)))
    }

    /// The endpoints of a Service's port that are ready, or terminating and still serving.
    pub(super) fn serving(&self, service: &Key, port: u16) -> Vec<ServingEndpoint> {
        let serving =
            self.listed(service, port).into_iter().filter(|(_, pod)| pod.ready || pod.serving && pod.terminating);
        let describe = |(address, pod): (SocketAddr, &SliceEndpoint)| {
            Some(ServingEndpoint { endpoint: self.endpoint(address, pod)?, zone: pod.zone.clone(), ready: pod.ready })
        };
        serving.filter_map(describe).collect()
    }

    /// The addresses of all endpoints of a Service's port, ready or not, each with its node.
    pub(super) fn addresses(&self, service: &Key, port: u16) -> Vec<(SocketAddr, Option<Arc<str>>)> {
        self.listed(service, port).into_iter().map(|(address, pod)| (address, pod.node.clone())).collect()
    }

    /// The endpoint of a Service's port at an address, ready or not.
    pub(super) fn listed_endpoint(&self, service: &Key, port: u16, address: SocketAddr) -> Option<Endpoint> {
        let (_, listed) = self.listed(service, port).into_iter().find(|(own, _)| *own == address)?;
        self.endpoint(address, listed)
    }

    /// The addresses of the pods that a port lists, ready or not.
    pub(super) fn pod_addresses(&self, service: &Key, port: u16) -> impl Iterator<Item = SocketAddr> {
        self.listed(service, port).into_iter().filter(|(_, it)| it.pod.is_some()).map(|(address, _)| address)
    }

    fn listed(&self, service: &Key, port: u16) -> Vec<(SocketAddr, &SliceEndpoint)> {
        let listed = self.entries.get(service).and_then(|entry| {
            let declared = self.declared(entry.service.as_deref()?).iter().find(|declared| declared.port == port)?;
            merge(&entry.slices).remove(declared.name.as_str())
        });
        listed.unwrap_or_default()
    }

    /// A Service as it was published.
    pub(super) fn resource(&self, service: &Key) -> Option<&resource::Service> {
        self.entries.get(service)?.service.as_deref()
    }

    /// The live states of all endpoints of a Service, ready or not.
    pub(super) fn states(&self, service: &Key) -> impl Iterator<Item = &Arc<EndpointState>> {
        let slices = self.entries.get(service).into_iter().flat_map(|entry| &entry.slices);
        let listed = slices.flat_map(|(_, slice)| {
            slice.pods.iter().flat_map(|pod| slice.ports.iter().map(move |(_, port)| (pod, *port)))
        });
        listed.filter_map(|(pod, port)| {
            self.state_at(pod.node.as_deref().unwrap_or_default(), SocketAddr::new(pod.address, port))
        })
    }

    /// The live state of an address on a node.
    pub(super) fn state_at(&self, node: &str, address: SocketAddr) -> Option<&Arc<EndpointState>> {
        Some(&self.nodes.get(node)?.get(&at(address))?.state)
    }

    /// The ALPN protocol ID that a Service declares for a port.
    pub(super) fn alpn_protocol(&self, service: &Key, port: u16) -> Option<&str> {
        self.resource(service)?.alpn_protocols.get(&port).map(String::as_str)
    }

    /// The cluster addresses of a Service.
    pub(super) fn cluster_ips(&self, service: &Key) -> &[IpAddr] {
        let service = self.entries.get(service).and_then(|entry| entry.service.as_deref());
        service.map_or(&[], |service| &service.cluster_ips)
    }

    /// The numbers of a Service's TCP and UDP ports.
    pub(super) fn port_numbers(&self, service: &Key) -> impl Iterator<Item = u16> {
        let service = self.entries.get(service).and_then(|entry| entry.service.as_deref());
        service.into_iter().flat_map(|service| service.ports.iter().chain(&service.udp)).map(|port| port.port)
    }

    /// Whether a Service has `internalTrafficPolicy: Local`.
    pub(super) fn is_internal_local(&self, service: &Key) -> bool {
        self.entries.get(service).and_then(|entry| entry.service.as_deref()).is_some_and(|it| it.internal_local)
    }

    /// The addresses of all endpoints of a Service, ready or not.
    pub(super) fn endpoint_ips(&self, service: &Key) -> impl Iterator<Item = IpAddr> {
        let slices = self.entries.get(service).into_iter().flat_map(|entry| &entry.slices);
        slices.flat_map(|(_, slice)| &slice.pods).map(|endpoint| endpoint.address)
    }

    /// The table's own copy of a Service's key, for sharing.
    pub(super) fn key(&self, service: &Key) -> Option<&Key> {
        self.entries.get_key_value(service).map(|(key, _)| key)
    }

    /// The Service that a slice belongs to.
    pub(super) fn owner(&self, slice: &Key) -> Option<&Key> {
        self.owners.get(slice)
    }

    /// The state of an address on a node. It is usable if it is usable for any Service.
    pub(super) fn hosted(&self, node: &str, address: SocketAddr) -> LocalEndpointState {
        let Some(found) = self.nodes.get(node).and_then(|addresses| addresses.get(&at(address))) else {
            return LocalEndpointState::NotHere;
        };
        let here = found.listed.iter().find(|listed| matches!(listed.hosted, LocalEndpointState::Here(_)));
        here.map_or(LocalEndpointState::Terminating, |listed| listed.hosted)
    }

    /// Whether an endpoint on any node has this address. Only the first call visits every endpoint.
    pub(super) fn is_on_a_node(&self, address: IpAddr) -> bool {
        let collect = || {
            let mut ips = SharedMap::default();
            for (_, addresses) in self.nodes.iter().filter(|(node, _)| !node.is_empty()) {
                addresses.iter().for_each(|((ip, _), _)| _ = ips.add_count(*ip, 1));
            }
            ips
        };
        self.node_ips.get_or_init(collect).get(&address).is_some()
    }

    /// The Services that list an address on a node, sorted.
    pub(super) fn listed_by(&self, node: &str, address: SocketAddr) -> impl Iterator<Item = &Key> {
        let found = self.nodes.get(node).and_then(|addresses| addresses.get(&at(address)));
        found.into_iter().flat_map(|found| &found.listed).map(|listed| &*listed.by)
    }

    /// The zone of an address on a node.
    pub(super) fn zone_at(&self, node: Option<&str>, address: SocketAddr) -> Option<&str> {
        let found = self.nodes.get(node.unwrap_or_default())?.get(&at(address))?;
        found.listed.iter().find_map(|listed| listed.zone.as_deref())
    }

    /// Namespace and name of every pod that slices name at an address on a node.
    pub(super) fn pods_at(&self, node: &str, address: SocketAddr) -> impl Iterator<Item = (&str, &str)> {
        self.listed_by(node, address).flat_map(move |service| {
            let slices = self.entries.get(service).into_iter().flat_map(|entry| &entry.slices).map(|(_, slice)| slice);
            // Host-network pods share the node's address and differ by port.
            let with_port = slices.filter(move |slice| slice.ports.iter().any(|(_, port)| *port == address.port()));
            let there = with_port.flat_map(|slice| &slice.pods).filter(move |pod| pod.address == address.ip());
            there.filter_map(|pod| Some((&*service.namespace, pod.pod.as_deref()?)))
        })
    }

    pub(super) fn zone(&self) -> Option<&str> {
        self.effective.zone.as_deref()
    }

    /// The ports of a Service for this index's transport.
    fn declared<'s>(&self, service: &'s resource::Service) -> &'s [snapshot::ServicePort] {
        if self.udp { &service.udp } else { &service.ports }
    }

    /// Builds an endpoint with the live state recorded for its address.
    fn endpoint(&self, address: SocketAddr, endpoint: &SliceEndpoint) -> Option<Endpoint> {
        let (node, addresses) = self.nodes.get_key_value(endpoint.node.as_deref().unwrap_or_default())?;
        Some(Endpoint {
            address,
            node: endpoint.node.is_some().then(|| Arc::clone(node)),
            pod: endpoint.pod.clone(),
            id: session::endpoint_id(endpoint.pod.as_deref(), address),
            state: Arc::clone(&addresses.get(&at(address))?.state),
            ready_since: (endpoint.ready_since > 0).then(|| endpoint.ready_since.into()),
        })
    }
}

fn at(address: SocketAddr) -> IpPort {
    (address.ip(), address.port())
}

/// Merges slices by port name. An address may be in two slices while it moves between them; the entry that is more
/// ready wins.
fn merge(slices: &[(Key, Arc<Slice>)]) -> EndpointsByPort<'_> {
    let mut merged = EndpointsByPort::new();
    let mut seen: HashMap<(&str, SocketAddr), usize> = HashMap::default();
    seen.reserve(slices.iter().map(|(_, slice)| slice.ports.len() * slice.pods.len()).sum());
    for (_, slice) in slices {
        for (name, number) in &slice.ports {
            let list = merged.entry(name).or_default();
            for endpoint in &slice.pods {
                let address = SocketAddr::new(endpoint.address, *number);
                let at = *seen.entry((name, address)).or_insert(list.len());
                match list.get_mut(at) {
                    Some((_, known)) if readiness(endpoint) > readiness(known) => *known = endpoint,
                    Some(_) => {}
                    None => list.push((address, endpoint)),
                }
            }
        }
    }
    merged
}

fn readiness(endpoint: &SliceEndpoint) -> (bool, bool, bool) {
    (endpoint.ready, endpoint.serving, !endpoint.terminating)
}

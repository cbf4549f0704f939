//! Services with their endpoints merged from EndpointSlices, and an index of the same endpoints by node.
//!
//! Endpoint eligibility follows kube-proxy: the ready endpoints or, if there are none, those that are terminating but
//! still serving.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use smallvec::SmallVec;

use super::pods::{Slice, SliceEndpoint};
use super::shared::SharedMap;
use super::topology::{Locality, TopologyPreference};
use super::{Endpoint, LocalEndpointState, ServicePort, ServingEndpoint};
use crate::balance::EndpointState;
use crate::resource::{self, Resource};
use crate::session;
use crate::snapshot::{self, AppProtocol, Key, SessionAffinity};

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
#[derive(Clone, Debug, Default)]
struct ServiceEntry {
    service: Option<Arc<resource::Service>>,
    /// Sorted by key.
    slices: SmallVec<[(Key, Arc<Slice>); 1]>,
    ports: Vec<(u16, ServicePort)>,
}

impl ServiceEntry {
    /// Adds or replaces a slice; `None` removes it.
    fn put(&mut self, key: &Key, slice: Option<Arc<Slice>>) {
        match (self.slices.binary_search_by(|(known, _)| known.cmp(key)), slice) {
            (Ok(at), Some(slice)) => self.slices[at].1 = slice,
            (Ok(at), None) => drop(self.slices.remove(at)),
            (Err(at), Some(slice)) => self.slices.insert(at, (key.clone(), slice)),
            (Err(_), None) => {}
        }
    }
}

fn count_ip(ips: &mut SharedMap<IpAddr, u32>, ip: IpAddr, by: i32) {
    let count = ips.get(&ip).copied().unwrap_or(0).saturating_add_signed(by);
    ips.set(ip, (count > 0).then_some(count));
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

    /// Whether a resource is relevant to this index.
    fn is_relevant(&self, resource: &Resource) -> bool {
        match resource {
            Resource::Endpoints(slice) => !self.udp || !slice.udp.is_empty(),
            Resource::Service(service) => !self.udp || !service.udp.is_empty(),
            _ => true,
        }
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

    /// The ALPN protocol ID that a Service declares for a port.
    pub(super) fn alpn_protocol(&self, service: &Key, port: u16) -> Option<&str> {
        self.entries.get(service)?.service.as_deref()?.alpn_protocols.get(&port).map(String::as_str)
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
                addresses.iter().for_each(|((ip, _), _)| count_ip(&mut ips, *ip, 1));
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

    /// Applies changed (`Some`) and removed (`None`) Services and slices. Returns the next state and the number of
    /// endpoints visited.
    pub(super) fn update<'a>(
        &self,
        changes: impl Iterator<Item = (&'a Key, Option<&'a Arc<Resource>>)>,
    ) -> (Self, usize) {
        let mut next = self.clone();
        let mut dirty: BTreeSet<Key> = BTreeSet::new();
        for (key, resource) in changes {
            // Most Services have no UDP ports and are left out of the UDP index.
            match resource.filter(|resource| self.is_relevant(resource)).map(|resource| &**resource) {
                Some(Resource::Endpoints(slice)) => {
                    let service = next.key(&slice.service).unwrap_or(&slice.service).clone();
                    if next.owners.get(key) != Some(&service) {
                        dirty.extend(next.disown(key));
                        next.owners.insert(key.clone(), service.clone());
                    }
                    let known = |name: &str| next.nodes.get_key_value(name).map(|(name, _)| Arc::clone(name));
                    let small = Arc::new(Slice::of(slice, self.udp, known));
                    next.change(&service, |entry| entry.put(key, Some(small)));
                    dirty.insert(service);
                }
                Some(Resource::Service(service)) => {
                    next.change(key, |entry| entry.service = Some(Arc::clone(service)));
                    dirty.insert(key.clone());
                }
                Some(_) => {}
                None if key.kind == snapshot::Kind::Endpoints => dirty.extend(next.disown(key)),
                None if next.entries.get(key).is_none() => {}
                None => {
                    next.change(key, |entry| entry.service = None);
                    dirty.insert(key.clone());
                }
            }
        }
        let unlisted: usize = dirty.iter().map(|key| next.unlist(key, self)).sum();
        let listed: usize = dirty.iter().map(|key| next.rebuild(key, self)).sum();
        let sorted = next.infer_zone();
        (next, unlisted + listed + sorted)
    }

    pub(super) fn zone(&self) -> Option<&str> {
        self.effective.zone.as_deref()
    }

    pub(super) fn set_node_zone(&mut self, node: &Arc<str>, zone: Option<Arc<str>>) {
        self.node_zones.set(Arc::clone(node), zone);
        self.zone_is_stale |= self.is_own(node);
        self.infer_zone();
    }

    /// Takes the zone from this node's label or endpoints, unless it is configured. In the rare case that the zone
    /// changes, all Services are rebuilt. Returns the number of endpoints visited.
    fn infer_zone(&mut self) -> usize {
        let doubt = std::mem::take(&mut self.zone_is_stale);
        let Some(node) = self.configured.node.as_deref().filter(|_| doubt && self.configured.zone.is_none()) else {
            return 0;
        };
        let listed = self.nodes.get(node).into_iter().flat_map(|addresses| addresses.values());
        let mut seen = 0;
        let listed = listed.inspect(|_| seen += 1).flat_map(|address| &address.listed);
        let mut named: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        listed.filter_map(|listed| listed.zone.as_ref()).for_each(|zone| *named.entry(zone).or_default() += 1);
        // Ties go to the first zone by name, so that the result is deterministic.
        let most = named.into_iter().max_by(|(a, m), (b, n)| m.cmp(n).then_with(|| b.cmp(a)));
        let zone = self.node_zones.get(node).or(most.map(|(zone, _)| zone)).cloned();
        if zone == self.effective.zone {
            return seen;
        }
        self.effective = Arc::new(Locality { node: self.configured.node.clone(), zone });
        let old = self.clone();
        let all: Vec<Key> = self.entries.iter().map(|(key, _)| key.clone()).collect();
        let unlisted: usize = all.iter().map(|key| self.unlist(key, &old)).sum();
        let listed: usize = all.iter().map(|key| self.rebuild(key, &old)).sum();
        self.zone_is_stale = false;
        seen + unlisted + listed
    }

    /// The ports of a Service for this index's transport.
    fn declared<'s>(&self, service: &'s resource::Service) -> &'s [snapshot::ServicePort] {
        if self.udp { &service.udp } else { &service.ports }
    }

    fn is_own(&self, node: &str) -> bool {
        self.configured.node.as_deref() == Some(node)
    }

    /// Removes a slice from its Service and returns that Service.
    fn disown(&mut self, slice: &Key) -> Option<Key> {
        let owner = self.owners.remove(slice)?;
        self.change(&owner, |entry| entry.put(slice, None));
        Some(owner)
    }

    fn change(&mut self, service: &Key, change: impl FnOnce(&mut ServiceEntry)) {
        if let Some(entry) = self.entries.get_or_default(service) {
            change(Arc::make_mut(entry));
        }
    }

    /// Removes the address entries that a Service had in `old`, and drops addresses that no Service lists any more.
    /// Returns the number of entries.
    fn unlist(&mut self, service: &Key, old: &Services) -> usize {
        let Some(entry) = old.entries.get(service) else { return 0 };
        let mut count = 0;
        for (address, pod) in merge(&entry.slices).into_values().flatten() {
            count += 1;
            let (node, address) = (pod.node.as_deref().unwrap_or_default(), at(address));
            self.zone_is_stale |= self.is_own(node);
            let Some(addresses) = self.nodes.get_mut(node) else { continue };
            if let Some(found) = addresses.get_mut(&address) {
                found.listed.retain(|listed| *listed.by != *service);
                if found.listed.is_empty() {
                    addresses.remove(&address);
                    if let Some(ips) = self.node_ips.get_mut().filter(|_| !node.is_empty()) {
                        count_ip(ips, address.0, -1);
                    }
                }
            }
            if addresses.is_empty() {
                self.nodes.remove(node);
            }
        }
        count
    }

    /// Rebuilds a Service from its slices, and carries over live endpoint state from `self` or `old`. Returns the
    /// number of addresses.
    fn rebuild(&mut self, key: &Key, old: &Services) -> usize {
        let Some(mut entry) = self.entries.remove(key).map(|entry| ServiceEntry::clone(&entry)) else { return 0 };
        if entry.service.is_none() && entry.slices.is_empty() {
            return 0;
        }
        let (service, slices) = (entry.service.clone(), entry.slices.clone());
        let declared = service.as_deref();
        let merged = merge(&slices);
        let (by, mut count) = (Arc::new(key.clone()), 0);
        for (name, endpoints) in &merged {
            let app = declared.and_then(|service| self.declared(service).iter().find(|port| port.name == *name));
            let app = app.map_or(AppProtocol::default(), |port| port.app);
            let any_ready = endpoints.iter().any(|(_, endpoint)| endpoint.ready);
            for (address, endpoint) in endpoints {
                let leaving = endpoint.terminating && !endpoint.ready && any_ready;
                let hosted = if leaving { LocalEndpointState::Terminating } else { LocalEndpointState::Here(app) };
                self.list(&by, endpoint, *address, hosted, old);
                count += 1;
            }
        }
        let ports = declared.map(|service| self.declared(service)).unwrap_or_default();
        let affinity = declared.map_or(SessionAffinity::default(), |service| service.affinity);
        let wish = declared.map_or(TopologyPreference::default(), TopologyPreference::of);
        let of = |port: &snapshot::ServicePort| {
            let all = merged.get(port.name.as_str()).map(Vec::as_slice).unwrap_or_default();
            let (near, far) = wish.split(&self.effective, eligible(all));
            let made = |listed: &[&(SocketAddr, &SliceEndpoint)]| -> Vec<Endpoint> {
                listed.iter().filter_map(|(address, endpoint)| self.endpoint(*address, endpoint)).collect()
            };
            let mut endpoints = made(&near);
            let preferred = endpoints.len();
            endpoints.extend(made(&far));
            endpoints.shrink_to_fit();
            let known = old.port(key, port.port);
            let retries = known.map_or_else(Arc::default, |known| Arc::clone(&known.retries));
            let tls = port.tls.as_ref().map(|tls| match known.and_then(|known| known.tls.as_ref()) {
                Some(known) if **known == *tls => Arc::clone(known),
                _ => Arc::new(tls.clone()),
            });
            let (app, proxy_protocol) = (port.app, port.proxy_protocol);
            let retry = declared.and_then(|service| service.retry);
            (port.port, ServicePort { app, tls, proxy_protocol, affinity, endpoints, preferred, retries, retry })
        };
        entry.ports = ports.iter().map(of).collect();
        self.entries.insert(key.clone(), Arc::new(entry));
        count
    }

    /// Records a Service's entry for an address.
    fn list(
        &mut self,
        service: &Arc<Key>,
        endpoint: &SliceEndpoint,
        address: SocketAddr,
        hosted: LocalEndpointState,
        old: &Services,
    ) {
        let (node, address) = (endpoint.node.clone().unwrap_or_default(), at(address));
        let known = old.nodes.get(&node).and_then(|addresses| addresses.get(&address));
        self.zone_is_stale |= self.is_own(&node);
        let zone = || endpoint.zone.clone();
        let addresses = self.nodes.get_or_default(&node);
        let new = addresses.as_ref().is_some_and(|addresses| addresses.get(&address).is_none());
        if let Some(ips) = self.node_ips.get_mut().filter(|_| new && !node.is_empty()) {
            count_ip(ips, address.0, 1);
        }
        if let Some(found) = addresses.and_then(|addresses| addresses.get_or_default(&address)) {
            if let Some(known) = known.filter(|_| new) {
                found.state = Arc::clone(&known.state);
            }
            // An address listed under two port names is usable if either entry is.
            match found.listed.binary_search_by(|listed| listed.by.cmp(service)) {
                Ok(at) if matches!(found.listed[at].hosted, LocalEndpointState::Terminating) => {
                    found.listed[at].hosted = hosted
                }
                Ok(_) => {}
                Err(at) => found.listed.insert(at, AddressEntry { by: Arc::clone(service), hosted, zone: zone() }),
            }
        }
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

/// The endpoints that may be picked.
fn eligible<'m, 'r>(
    all: &'m [(SocketAddr, &'r SliceEndpoint)],
) -> impl Iterator<Item = &'m (SocketAddr, &'r SliceEndpoint)> {
    let any_ready = all.iter().any(|(_, endpoint)| endpoint.ready);
    all.iter().filter(move |(_, endpoint)| match any_ready {
        true => endpoint.ready,
        false => endpoint.serving && endpoint.terminating,
    })
}

/// Merges slices by port name. An address may be in two slices while it moves between them; the entry that is more
/// ready wins.
fn merge(slices: &[(Key, Arc<Slice>)]) -> EndpointsByPort<'_> {
    let mut merged = EndpointsByPort::new();
    let mut seen: HashMap<(&str, SocketAddr), usize> = HashMap::new();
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

//! Applies changes of Services and slices. Only the addresses that differ are written to the index by node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use super::{AddressEntry, EndpointsByPort, IpPort, ServiceEntry, Services, at, merge};
use crate::collections::HashMap;
use crate::resource::{self, Resource};
use crate::sleep::SleepState;
use crate::snapshot::{self, AppProtocol, Key};
use crate::table::pods::{Slice, SliceEndpoint};
use crate::table::topology::{Locality, TopologyPreference};
use crate::table::{Endpoint, LocalEndpointState, ServicePort};

/// How many endpoints of a Service are searched for a copy of a zone's name.
const ZONE_SEARCH: usize = 32;

/// The addresses that one Service lists, by node and address.
type Listings<'r> = HashMap<(&'r str, IpPort), Listing<'r>>;

/// What one Service says about an address.
struct Listing<'r> {
    endpoint: &'r SliceEndpoint,
    hosted: LocalEndpointState,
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

    /// A copy without the ports, which are derived from the rest.
    fn without_ports(&self) -> Self {
        let ServiceEntry { key, service, slices, ports: _ } = self;
        ServiceEntry { key: Arc::clone(key), service: service.clone(), slices: slices.clone(), ports: Vec::new() }
    }
}

impl Services {
    /// Whether a resource is relevant to this index.
    fn is_relevant(&self, resource: &Resource) -> bool {
        match resource {
            Resource::Endpoints(slice) => !self.udp || !slice.udp.is_empty(),
            Resource::Service(service) => !self.udp || !service.udp.is_empty(),
            _ => true,
        }
    }

    /// Applies changed (`Some`) and removed (`None`) Services and slices. Returns the next state and the number of
    /// endpoints visited.
    pub(in crate::table) fn update<'a>(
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
                    let small = Arc::new(Slice::of(slice, self.udp, |name| next.shared_name(&service, name)));
                    next.change(&service, |entry| entry.put(key, Some(small)));
                    dirty.insert(service);
                }
                Some(Resource::Service(service)) => {
                    next.change(key, |entry| entry.service = Some(Arc::clone(service)));
                    next.index_features(key, Some(service));
                    dirty.insert(key.clone());
                }
                Some(_) => {}
                None if key.kind == snapshot::Kind::Endpoints => dirty.extend(next.disown(key)),
                None if next.entries.get(key).is_none() => {}
                None => {
                    next.change(key, |entry| entry.service = None);
                    next.index_features(key, None);
                    dirty.insert(key.clone());
                }
            }
        }
        let listed: usize = dirty.iter().map(|key| next.rebuild(key, self)).sum();
        let sorted = next.infer_zone();
        (next, listed + sorted)
    }

    /// Records whether a Service's traffic waits, whether its workload may sleep, and whether it has an endpoint picker.
    fn index_features(&mut self, key: &Key, service: Option<&crate::resource::Service>) {
        self.may_sleep.set(key.clone(), service.and_then(|it| it.sleep).map(drop));
        self.with_picker.set(key.clone(), service.and_then(|it| it.picker.as_ref()).map(drop));
        let waited = self.waiting.all_of(&key.namespace).binary_search(key).is_ok();
        match service.and_then(|it| it.endpoint_wait) {
            Some(_) if !waited => self.waiting.add(key, [&key.namespace]),
            None if waited => self.waiting.remove(key, [&key.namespace]),
            _ => {}
        }
    }

    pub(in crate::table) fn set_node_zone(&mut self, node: &Arc<str>, zone: Option<Arc<str>>) {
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
        let listed: usize = all.iter().map(|key| self.rebuild(key, &old)).sum();
        self.zone_is_stale = false;
        seen + listed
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

    /// The index's own copy of the name of a node, or of a zone in a Service's slices.
    fn shared_name(&self, service: &Key, name: &str) -> Option<Arc<str>> {
        let of_zone = || {
            let pods = self.entries.get(service)?.slices.iter().flat_map(|(_, slice)| &slice.pods);
            pods.take(ZONE_SEARCH).filter_map(|pod| pod.zone.as_ref()).find(|zone| ***zone == *name)
        };
        self.nodes.get_key_value(name).map(|(node, _)| node).or_else(of_zone).cloned()
    }

    /// Changes the sources of a Service. It has no ports until it is rebuilt.
    fn change(&mut self, service: &Key, change: impl FnOnce(&mut ServiceEntry)) {
        let mut entry = match self.entries.get(service) {
            Some(entry) => entry.without_ports(),
            None => {
                let key = Arc::new(service.clone());
                ServiceEntry { key, service: None, slices: Default::default(), ports: Vec::new() }
            }
        };
        change(&mut entry);
        self.entries.insert(service.clone(), Arc::new(entry));
    }

    /// Rebuilds a Service from its slices, and carries over live endpoint state from `self` or `old`. Returns the
    /// number of addresses visited.
    fn rebuild(&mut self, key: &Key, old: &Services) -> usize {
        let Some(entry) = self.entries.get(key).cloned() else { return 0 };
        let merged = merge(&entry.slices);
        let listings = self.listings(&entry, &merged);
        let mut visited = listings.len();
        for (_, slice) in old.entries.get(key).into_iter().flat_map(|before| &before.slices) {
            visited += slice.ports.len() * slice.pods.len();
            for (pod, (_, port)) in slice.pods.iter().flat_map(|pod| slice.ports.iter().map(move |port| (pod, port))) {
                let node = pod.node.as_deref().unwrap_or_default();
                if !listings.contains_key(&(node, (pod.address, *port))) {
                    self.unlist(key, node, (pod.address, *port));
                }
            }
        }
        for ((_, address), listing) in &listings {
            self.list(&entry.key, *address, listing, old);
        }
        if entry.service.is_none() && entry.slices.is_empty() {
            self.entries.remove(key);
        } else {
            let ports = self.ports_of(&entry, &merged, old);
            self.entries.insert(key.clone(), Arc::new(ServiceEntry { ports, ..entry.without_ports() }));
        }
        visited
    }

    fn listings<'r>(&self, entry: &ServiceEntry, merged: &EndpointsByPort<'r>) -> Listings<'r> {
        let declared = entry.service.as_deref().map(|service| self.declared(service)).unwrap_or_default();
        let mut listings = Listings::default();
        listings.reserve(merged.values().map(Vec::len).sum());
        for (name, endpoints) in merged {
            let app = declared.iter().find(|port| port.name == *name).map_or(AppProtocol::default(), |port| port.app);
            let any_ready = endpoints.iter().any(|(_, endpoint)| endpoint.ready);
            for &(address, endpoint) in endpoints {
                let leaving = endpoint.terminating && !endpoint.ready && any_ready;
                let hosted = if leaving { LocalEndpointState::Terminating } else { LocalEndpointState::Here(app) };
                let node = endpoint.node.as_deref().unwrap_or_default();
                let listing = listings.entry((node, at(address))).or_insert(Listing { endpoint, hosted });
                // An address listed under two port names is usable if either entry is.
                if listing.hosted == LocalEndpointState::Terminating {
                    listing.hosted = hosted;
                }
            }
        }
        listings
    }

    /// The ports of a Service whose addresses are already listed.
    fn ports_of(&self, entry: &ServiceEntry, merged: &EndpointsByPort<'_>, old: &Services) -> Vec<(u16, ServicePort)> {
        let Some(service) = entry.service.as_deref() else { return Vec::new() };
        let of = |port: &snapshot::ServicePort| {
            let all = merged.get(port.name.as_str()).map(Vec::as_slice).unwrap_or_default();
            let (near, far) = TopologyPreference::of(service).split(&self.effective, eligible(service, all));
            let mut endpoints: Vec<Endpoint> = Vec::with_capacity(near.len() + far.len());
            endpoints.extend(near.iter().filter_map(|(address, endpoint)| self.endpoint(*address, endpoint)));
            let preferred = endpoints.len();
            endpoints.extend(far.iter().filter_map(|(address, endpoint)| self.endpoint(*address, endpoint)));
            let known = old.port(&entry.key, port.port);
            let retries = known.map_or_else(Arc::default, |known| Arc::clone(&known.retries));
            let tls = port.tls.as_ref().map(|tls| match known.and_then(|known| known.tls.as_ref()) {
                Some(known) if **known == *tls => Arc::clone(known),
                _ => Arc::new(tls.clone()),
            });
            let built = ServicePort {
                app: port.app,
                tls,
                proxy_protocol: port.proxy_protocol,
                affinity: service.affinity,
                endpoints,
                preferred,
                retries,
                retry: service.retry,
            };
            (port.port, built)
        };
        self.declared(service).iter().map(of).collect()
    }

    /// Removes a Service's entry for an address, and the address if no other Service lists it.
    fn unlist(&mut self, service: &Key, node: &str, address: IpPort) {
        self.zone_is_stale |= self.is_own(node);
        let Some(addresses) = self.nodes.get_mut(node) else { return };
        let Some(found) = addresses.get_mut(&address) else { return };
        found.listed.retain(|listed| *listed.by != *service);
        if !found.listed.is_empty() {
            return;
        }
        addresses.remove(&address);
        if addresses.is_empty() {
            self.nodes.remove(node);
        }
        if let Some(ips) = self.node_ips.get_mut().filter(|_| !node.is_empty()) {
            ips.add_count(address.0, -1);
        }
    }

    /// Records a Service's entry for an address, unless the index already has an equal one.
    fn list(&mut self, service: &Arc<Key>, address: IpPort, listing: &Listing<'_>, old: &Services) {
        let Listing { endpoint, hosted } = *listing;
        let node = endpoint.node.as_deref().unwrap_or_default();
        let current = self.nodes.get(node).and_then(|addresses| addresses.get(&address));
        let is_equal = |it: &AddressEntry| it.by == *service && it.hosted == hosted && it.zone == endpoint.zone;
        if current.is_some_and(|current| current.listed.iter().any(is_equal)) {
            return;
        }
        let is_new = current.is_none();
        self.zone_is_stale |= self.is_own(node);
        if let Some(ips) = self.node_ips.get_mut().filter(|_| is_new && !node.is_empty()) {
            ips.add_count(address.0, 1);
        }
        let addresses = self.nodes.get_or_default(&endpoint.node.clone().unwrap_or_default());
        let Some(found) = addresses.and_then(|addresses| addresses.get_or_default(&address)) else { return };
        if let Some(known) = old.nodes.get(node).and_then(|addresses| addresses.get(&address)).filter(|_| is_new) {
            found.state = Arc::clone(&known.state);
        }
        let entry = AddressEntry { by: Arc::clone(service), hosted, zone: endpoint.zone.clone() };
        match found.listed.binary_search_by(|listed| listed.by.cmp(service)) {
            Ok(at) => found.listed[at] = entry,
            Err(at) => found.listed.insert(at, entry),
        }
    }
}

/// The endpoints that may be picked.
fn eligible<'m, 'r>(
    service: &resource::Service,
    all: &'m [(SocketAddr, &'r SliceEndpoint)],
) -> impl Iterator<Item = &'m (SocketAddr, &'r SliceEndpoint)> {
    let all = if service.sleep == Some(SleepState::Closing) { &[] } else { all };
    // A pod that stops may break a request, so traffic that can wait for the next pod does.
    let needs_ready = service.endpoint_wait.is_some() || all.iter().any(|(_, endpoint)| endpoint.ready);
    all.iter().filter(move |(_, endpoint)| match needs_ready {
        true => endpoint.ready,
        false => endpoint.serving && endpoint.terminating,
    })
}

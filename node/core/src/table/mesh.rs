//! Services whose connections are captured, what serves a captured connection, and whose it is.

use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use smallvec::SmallVec;

use super::path::Candidate;
use super::policy::Policies;
use super::route::{CompiledRoute, Known};
use super::shared::SharedMap;
use super::{Bind, OwnedMatch, Table};
use crate::snapshot::{
    Backend, BackendTarget, Frontend, HostPattern, HttpMatch, Key, Kind, PathMatch, Resource, Route, Rule, Timeouts,
    Workload,
};

/// Ports of Services (cluster address and port, TCP) whose connections the mesh serves instead of
/// kube-proxy. Sorted, without duplicates. The very same value in two tables says that both want the same.
pub type Captured = Arc<Vec<SocketAddr>>;

/// Services and pods by address.
#[derive(Clone, Debug, Default)]
pub(super) struct Mesh {
    services: Claims<Key>,
    pods: Claims<Pod>,
    workloads: SharedMap<Key, Arc<Resource>>,
    /// Workloads without an address: pods in their node's network.
    on_nodes: usize,
    captured: Captured,
    pub(super) policies: Policies,
}

/// All pods that a table knows. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Population(SharedMap<Key, Arc<Resource>>);

impl Population {
    /// No pod has changed since one was taken from the same table as the other, or from the one after it.
    pub fn same(&self, other: &Population) -> bool {
        self.0.same(&other.0)
    }

    /// The pods on a node, each with the key that names it.
    pub fn on<'p>(&'p self, node: &'p str) -> impl Iterator<Item = (&'p Key, &'p Workload)> {
        let all = self.0.iter().filter_map(|(key, resource)| Some((key, workload_of(resource)?)));
        all.filter(move |(_, workload)| workload.node == node)
    }
}

/// Of several pods with one address the younger comes first.
type Pod = (Reverse<Option<i64>>, Key);

/// Who says to have an address, in order: it is the first one's.
#[derive(Clone, Debug)]
struct Claims<T>(SharedMap<IpAddr, SmallVec<[T; 1]>>);

impl<T> Default for Claims<T> {
    fn default() -> Self {
        Claims(SharedMap::default())
    }
}

impl<T: Ord + Clone> Claims<T> {
    fn get(&self, address: IpAddr) -> Option<&T> {
        self.0.get(&address)?.first()
    }

    fn remove(&mut self, of: &T, addresses: &[IpAddr]) {
        for address in addresses {
            let Some(claims) = self.0.get_mut(address) else { continue };
            claims.retain(|other| other != of);
            if claims.is_empty() {
                self.0.remove(address);
            }
        }
    }

    fn add(&mut self, of: &T, addresses: &[IpAddr]) {
        for address in addresses {
            let Some(claims) = self.0.get_or_default(address) else { continue };
            if let Err(at) = claims.binary_search(of) {
                claims.insert(at, of.clone());
            }
        }
    }
}

impl Mesh {
    /// A Service has other cluster addresses than before.
    pub(super) fn readdress(&mut self, service: &Key, before: &[IpAddr], after: &[IpAddr]) {
        self.services.remove(service, before);
        self.services.add(service, after);
    }

    /// A workload came, changed, or went.
    pub(super) fn put(&mut self, key: &Key, workload: Option<&Arc<Resource>>) {
        self.policies.renew();
        let before = match workload {
            Some(workload) => self.workloads.insert(key.clone(), Arc::clone(workload)),
            None => self.workloads.remove(key),
        };
        if let Some((pod, workload)) = before.as_deref().and_then(|before| claim(key, before)) {
            self.pods.remove(&pod, &workload.addresses);
            self.on_nodes -= usize::from(workload.addresses.is_empty());
        }
        if let Some((pod, workload)) = workload.and_then(|workload| claim(key, workload)) {
            self.pods.add(&pod, &workload.addresses);
            self.on_nodes += usize::from(workload.addresses.is_empty());
        }
    }

    /// The leader publishes pods in their node's network, too, as meshgate's own are. An older one doesn't: then nobody
    /// can tell them from new ones.
    pub(super) fn tells_of_nodes_pods(&self) -> bool {
        self.on_nodes > 0
    }

    /// What is to be captured now; the value of before if that is the same.
    pub(super) fn capture(&mut self, mut now: Vec<SocketAddr>) {
        now.sort_unstable();
        now.dedup();
        if *self.captured != now {
            self.captured = Arc::new(now);
        }
    }
}

/// A workload, and where it stands among others.
fn claim<'r>(key: &Key, resource: &'r Resource) -> Option<(Pod, &'r Workload)> {
    let workload = workload_of(resource)?;
    Some(((Reverse(workload.created), key.clone()), workload))
}

fn workload_of(resource: &Resource) -> Option<&Workload> {
    match resource {
        Resource::Workload(workload) => Some(workload),
        _ => None,
    }
}

impl Table {
    /// What is to be captured.
    pub fn captured(&self) -> &Captured {
        &self.mesh.captured
    }

    /// Who serves a connection that a client opened to a captured port: routes of the client's namespace
    /// (consumer routes) before those of the Service's. `None` if nobody does any more.
    pub fn frontend(&self, to: SocketAddr, client: IpAddr) -> Option<Bind> {
        self.frontend_of(to, self.workload(client).map(|(pod, _)| &*pod.namespace))
    }

    /// The same for a client whose namespace is known; `None`: it is no pod's.
    pub fn frontend_of(&self, to: SocketAddr, clients: Option<&str>) -> Option<Bind> {
        let service = self.mesh.services.get(to.ip())?;
        let of = |routes: &str| {
            let frontend = Frontend { namespace: &service.namespace, service: &service.name, routes };
            let (key, entry) = self.gateways.get_key_value(&frontend.key())?;
            let (port, protocol) = entry.binds().find(|(port, _)| *port == to.port())?;
            Some(Bind { gateway: key.clone(), port, protocol })
        };
        clients.and_then(of).or_else(|| of(&service.namespace))
    }

    /// Whether a [`Kind::Frontend`] still serves a port.
    pub fn has_frontend(&self, frontend: &Key, port: u16) -> bool {
        self.gateways.get(frontend).is_some_and(|entry| entry.binds().any(|(number, _)| number == port))
    }

    /// The Service by which a client's request came to an endpoint on a node. Of several that list it that is the first
    /// by name with routes that hold for the client, or the first.
    pub fn listed_by(&self, node: &str, address: SocketAddr, client: IpAddr) -> Option<&Key> {
        let clients = self.workload(client).map(|(pod, _)| &*pod.namespace);
        let has_routes = |service: &&Key| {
            let (namespace, service) = (&*service.namespace, &*service.name);
            let of = |routes| self.gateways.get(&Frontend { namespace, service, routes }.key()).is_some();
            of(namespace) || clients.is_some_and(of)
        };
        let listed = || self.services.listed_by(node, address);
        listed().find(has_routes).or_else(|| listed().next())
    }

    /// What serves requests to an address whose Service has no routes any more. `None`: no Service has it.
    pub fn passing(&self, to: SocketAddr) -> Option<OwnedMatch> {
        let (service, port) = self.service_at(to)?;
        let target = BackendTarget::Service { service: service.clone(), port };
        let path = PathMatch::Prefix("/".to_owned());
        let (method, headers, query) = Default::default();
        let rule = Rule {
            name: None,
            matches: vec![HttpMatch { path, method, headers, query }],
            host: None,
            filters: Vec::new(),
            backends: vec![Backend { target, weight: 1, filters: Vec::new() }],
            timeouts: Timeouts::default(),
            retry: None,
            session: None,
            broken: false,
        };
        let (generation, created, attachments, needs) = Default::default();
        let route = Route { generation, created, attachments, rules: vec![rule], needs };
        let compiled = CompiledRoute::compile(&service, &route, Known::nothing(&self.expressions)).ok()?;
        Some(OwnedMatch(Candidate::new(HostPattern::Any.specificity(), compiled.rules.first()?, 0)))
    }

    /// The Service's port that a cluster address and port stand for.
    pub fn service_at(&self, to: SocketAddr) -> Option<(Key, u16)> {
        let service = self.mesh.services.get(to.ip())?;
        self.services.port(service, to.port()).map(|_| (service.clone(), to.port()))
    }

    /// The pod that has an address, while the mesh serves any Service. Its key names it.
    pub fn workload(&self, address: IpAddr) -> Option<(&Key, &Workload)> {
        let (_, pod) = self.mesh.pods.get(address)?;
        let (key, resource) = self.mesh.workloads.get_key_value(pod)?;
        Some((key, workload_of(resource)?))
    }

    /// A pod by its name, whether it has an address of its own or not.
    pub(super) fn workload_named(&self, namespace: &str, name: &str) -> Option<(&Key, &Workload)> {
        let (key, resource) = self.mesh.workloads.get_key_value(&Key::new(Kind::Workload, namespace, name))?;
        Some((key, workload_of(resource)?))
    }

    /// All pods, while the mesh serves any Service.
    pub fn population(&self) -> Population {
        Population(self.mesh.workloads.clone())
    }

    /// The cluster addresses of all Services that have routes, with the ports that have any.
    pub(super) fn wants_captured(&self) -> Vec<SocketAddr> {
        let frontends = self.gateways.iter().filter_map(|(key, entry)| Some((Frontend::of(key)?, entry)));
        let places = frontends.flat_map(|(frontend, entry)| {
            let service = Key::new(Kind::Service, frontend.namespace, frontend.service);
            let addresses = self.services.cluster_ips(&service);
            entry.binds().flat_map(move |(port, _)| addresses.iter().map(move |ip| SocketAddr::new(*ip, port)))
        });
        places.collect()
    }
}

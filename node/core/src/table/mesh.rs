//! Lookups for captured connections: the Service ports to capture, the frontend that serves a connection, and the pod
//! that opened it.

use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use super::address_claims::AddressClaims;
use super::ambient::captured_range;
use super::capture_plan::ExposedPlan;
use super::egress::EgressIndex;
use super::path::Candidate;
use super::pod_set::Pods;
use super::policy_set::Policies;
use super::route::{CompileContext, CompiledRoute};
use super::shared::SharedMap;
use super::{Bind, OwnedMatch, Table};
use crate::resource::{Pod, Resource, Route};
use crate::snapshot::{
    AddressScope, BackendTarget, Frontend, HostPattern, Key, Kind, NetworkIdentity, Rule, Transport, Workload,
};

/// The cluster IPs and TCP ports whose connections the mesh serves instead of kube-proxy; sorted, without duplicates.
/// If two tables share the same allocation, the set is unchanged.
pub type CapturedAddresses = Arc<Vec<SocketAddr>>;

/// Services and pods by address.
#[derive(Clone, Debug, Default)]
pub(super) struct Mesh {
    services: AddressClaims<Key>,
    pods: AddressClaims<PodKey>,
    /// The ranges to capture, each with the number of pod addresses and cluster IPs in it.
    pub(super) ranges: SharedMap<(IpAddr, u8), u32>,
    /// Derived on first use. It is replaced when a range, a Service or the addresses of the nodes change.
    pub(super) exposed_plan: Arc<OnceLock<ExposedPlan>>,
    pub(super) workloads: Pods,
    /// Replaced by every change that can affect other traffic than that of the changed pods and endpoints.
    pub(super) config_stamp: Arc<()>,
    /// The enrolled pods of each namespace that has any.
    enrolled: SharedMap<Arc<str>, SharedMap<Key, Arc<Pod>>>,
    captured: CapturedAddresses,
    /// The policies that are enforced.
    pub(super) policies: Policies,
    /// All policies, including those in audit mode.
    pub(super) audited: Policies,
    pub(super) egress: EgressIndex,
    /// By Gateway.
    pub(super) network_identities: SharedMap<Key, Arc<NetworkIdentity>>,
    /// The [`Kind::NamespaceMesh`] resources, by namespace.
    pub(super) namespaces: SharedMap<Arc<str>, Arc<Resource>>,
}

/// A pod's sort key. If several pods have the same address, the newest comes first.
type PodKey = (Reverse<Option<i64>>, Key);

impl Mesh {
    /// Updates the cluster IPs of a Service.
    pub(super) fn readdress(&mut self, service: &Key, before: &[IpAddr], after: &[IpAddr]) {
        self.services.remove(service, before);
        self.services.add(service, after);
        self.count_ranges(before, after);
    }

    /// Counts the ranges of addresses that replace earlier ones.
    fn count_ranges(&mut self, before: &[IpAddr], after: &[IpAddr]) {
        let added = after.iter().map(|address| (address, 1));
        for (address, by) in added.chain(before.iter().map(|address| (address, -1))) {
            if self.ranges.add_count(captured_range(*address), by) {
                self.exposed_plan = Arc::default();
            }
        }
    }

    /// The Service with this cluster IP.
    pub(super) fn service_with(&self, address: IpAddr) -> Option<&Key> {
        self.services.get(address)
    }

    /// Adds, replaces or removes a policy or the labels of a namespace.
    pub(super) fn put_policy(&mut self, key: &Key, resource: Option<&Arc<Resource>>) {
        let is_enforced = |resource: &&Arc<Resource>| match &***resource {
            Resource::NetworkPolicy(policy) => !policy.audit,
            Resource::ClusterNetworkPolicy(policy) => !policy.audit,
            Resource::AuthorizationPolicy(policy) => !policy.audit,
            _ => true,
        };
        self.policies.put(key, resource.filter(is_enforced));
        self.audited.put(key, resource);
    }

    /// Adds, replaces or removes a pod.
    pub(super) fn put(&mut self, key: &Key, pod: Option<&Arc<Pod>>) {
        self.policies.invalidate();
        let before = self.workloads.put(key, pod);
        let [old, new] = [before.as_ref(), pod].map(|pod| pod.map_or(&[][..], |pod| &pod.workload.addresses));
        self.count_ranges(old, new);
        if let Some(before) = &before {
            self.pods.remove(&sort_key(key, before), &before.workload.addresses);
        }
        if let Some(pod) = pod {
            self.pods.add(&sort_key(key, pod), &pod.workload.addresses);
        }
        self.put_enrolled(key, pod.filter(|pod| pod.workload.mesh.mode.is_enrolled()));
    }

    fn put_enrolled(&mut self, key: &Key, pod: Option<&Arc<Pod>>) {
        let mut pods = self.enrolled.get(&key.namespace).cloned().unwrap_or_default();
        if pods.set(key.clone(), pod.cloned()).is_some() || pod.is_some() {
            self.enrolled.set(Arc::clone(&key.namespace), (!pods.is_empty()).then_some(pods));
        }
    }

    /// The enrolled pods of a namespace.
    pub(super) fn enrolled_in(&self, namespace: &str) -> impl Iterator<Item = (&Key, &Workload)> {
        let pods = self.enrolled.get(namespace).into_iter().flat_map(SharedMap::iter);
        pods.map(|(key, pod)| (key, &pod.workload))
    }

    pub(super) fn enrolled_pod(&self, key: &Key) -> Option<&Workload> {
        Some(&self.enrolled.get(&key.namespace)?.get(key)?.workload)
    }

    /// Sets the addresses to capture, and reuses the old allocation if they are unchanged.
    pub(super) fn capture(&mut self, mut now: Vec<SocketAddr>) {
        now.sort_unstable();
        now.dedup();
        if *self.captured != now {
            self.captured = Arc::new(now);
        }
    }
}

fn sort_key(key: &Key, pod: &Pod) -> PodKey {
    (Reverse(pod.workload.created), key.clone())
}

impl Table {
    /// Whether an address is a Service's cluster IP or that of a published pod.
    pub fn is_in_cluster(&self, address: IpAddr) -> bool {
        self.mesh.services.get(address).is_some() || self.workload(address).is_some()
    }

    /// Whether a Service has an endpoint on a node at this address, on any port. Tenants can write EndpointSlices, so
    /// they do not count for a public address, which another tenant may depend on.
    pub fn is_endpoint(&self, address: IpAddr) -> bool {
        AddressScope::of(address) != AddressScope::Public && self.services.is_on_a_node(address)
    }

    /// The Service ports to capture.
    pub fn captured(&self) -> &CapturedAddresses {
        &self.mesh.captured
    }

    /// The frontend that serves a client's connection to a captured port. Routes in the client's namespace (consumer
    /// routes) take precedence over those in the Service's, and both over an implicit route. Returns `None` if no
    /// routes apply any more.
    pub fn frontend(&self, to: SocketAddr, client: IpAddr) -> Option<Bind> {
        self.frontend_for_client(self.mesh.services.get(to.ip())?, to.port(), client)
    }

    pub(super) fn frontend_for_client(&self, service: &Key, port: u16, client: IpAddr) -> Option<Bind> {
        let declared = self.frontend_of_service(service, port, self.workload(client).map(|(pod, _)| &*pod.namespace));
        declared.or_else(|| {
            self.bind_of(Frontend::implicit(service), port).filter(|_| self.mesh_mode(client).is_enrolled())
        })
    }

    /// The frontend for enrolled clients to which no declared route applies.
    pub fn implicit_frontend(&self, to: SocketAddr) -> Option<Bind> {
        self.bind_of(Frontend::implicit(self.mesh.services.get(to.ip())?), to.port())
    }

    /// The frontend of declared routes, given the client's namespace; `None` means that the client is not a pod.
    pub fn frontend_of(&self, to: SocketAddr, clients: Option<&str>) -> Option<Bind> {
        self.frontend_of_service(self.mesh.services.get(to.ip())?, to.port(), clients)
    }

    fn frontend_of_service(&self, service: &Key, dialled: u16, clients: Option<&str>) -> Option<Bind> {
        let of = |routes: &str| {
            self.bind_of(Frontend { namespace: &service.namespace, service: &service.name, routes }, dialled)
        };
        clients.and_then(of).or_else(|| of(&service.namespace))
    }

    fn bind_of(&self, frontend: Frontend<'_>, dialled: u16) -> Option<Bind> {
        let (key, entry) = self.gateways.get_key_value(&frontend.key())?;
        let (port, protocol) = entry.binds().find(|(port, _)| *port == dialled)?;
        Some(Bind { gateway: key.clone(), port, protocol })
    }

    /// Whether a [`Kind::Frontend`] still serves a port.
    pub fn has_frontend(&self, frontend: &Key, port: u16) -> bool {
        self.gateways.get(frontend).is_some_and(|entry| entry.binds().any(|(number, _)| number == port))
    }

    /// The Service through which a client reached an endpoint on a node. If several Services list the endpoint, this is
    /// the first by name with routes that apply to the client, or else the first by name.
    pub fn listed_by(&self, node: &str, address: SocketAddr, client: IpAddr) -> Option<&Key> {
        let clients = self.workload(client).map(|(pod, _)| &*pod.namespace);
        let has_routes = |service: &&Key| {
            let (namespace, service) = (&*service.namespace, &*service.name);
            let of = |routes| self.gateways.get(&Frontend { namespace, service, routes }.key()).is_some();
            of(namespace) || clients.is_some_and(of)
        };
        let listed = || self.services.listed_by(node, address);
        let has_implicit = |service: &&Key| self.gateways.get(&Frontend::implicit(service).key()).is_some();
        listed().find(has_routes).or_else(|| listed().find(has_implicit)).or_else(|| listed().next())
    }

    /// A passthrough rule for requests to a Service that no longer has routes. Returns `None` if no Service has the
    /// address.
    pub fn passing(&self, to: SocketAddr) -> Option<OwnedMatch> {
        let (service, port) = self.service_at(to)?;
        let target = BackendTarget::Service { service: service.clone(), port };
        let rule = Rule::catch_all(target);
        let route = Route { rules: vec![rule], ..Route::default() };
        let compiled = CompiledRoute::compile(&service, &route, CompileContext::standalone(&self.expressions)).ok()?;
        Some(OwnedMatch(Candidate::new(HostPattern::Any.specificity(), compiled.rules.first()?, 0)))
    }

    /// The Service and port behind a cluster IP and port.
    pub fn service_at(&self, to: SocketAddr) -> Option<(Key, u16)> {
        self.mesh.service_with(to.ip()).and_then(|_| self.service_port_at(to, Transport::Tcp))
    }

    /// The pod with this address, and its key. Pods are published only while the mesh needs them.
    pub fn workload(&self, address: IpAddr) -> Option<(&Key, &Workload)> {
        let (_, pod) = self.mesh.pods.get(address)?;
        self.mesh.workloads.get(pod)
    }

    /// Looks up a pod by name. This also finds host-network pods.
    pub(super) fn workload_named(&self, namespace: &str, name: &str) -> Option<(&Key, &Workload)> {
        self.mesh.workloads.get(&Key::new(Kind::Workload, namespace, name))
    }

    /// The cluster IPs and ports of all Service ports that have declared routes.
    pub(super) fn ports_to_capture(&self) -> Vec<SocketAddr> {
        let declared = self.gateways.iter().filter(|(key, _)| !key.is_implicit_frontend());
        let frontends = declared.filter_map(|(key, entry)| Some((Frontend::of(key)?, entry)));
        let places = frontends.flat_map(|(frontend, entry)| {
            let service = Key::new(Kind::Service, frontend.namespace, frontend.service);
            let addresses = self.services.cluster_ips(&service);
            entry.binds().flat_map(move |(port, _)| addresses.iter().map(move |ip| SocketAddr::new(*ip, port)))
        });
        places.collect()
    }
}

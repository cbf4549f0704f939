//! Builders for test resources.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use meshgate_core::snapshot::{
    AppProtocol, Attachment, Backend, BackendTarget, Certificate, Endpoint, EndpointSlice, ExtendedResource,
    Extensions, Filter, Gateway, GatewayAddress, HostPattern, HttpMatch, Key, Kind, Listener, ListenerFilter,
    PathMatch, PolicyBinding, PolicyScope, Protocol, Resource, Route, RouteHost, RoutePolicy, Rule, Service,
    ServicePort, SessionAffinity, SnapshotId, Timeouts, Workload,
};
use meshgate_core::table::{Locality, Table};

/// The resources of a mesh.
#[derive(Clone, Default)]
pub struct Resources {
    node: Option<Arc<str>>,
    /// What tables were made of until now.
    told: Arc<Mutex<BTreeSet<Key>>>,
    pub all: BTreeMap<Key, Arc<Resource>>,
    pub extensions: BTreeMap<Key, Extensions>,
}

pub fn gateway_key() -> Key {
    Key::new(Kind::Gateway, "default", "web")
}

pub fn route_key(name: &str) -> Key {
    Key::new(Kind::HttpRoute, "default", name)
}

pub fn service_key(name: &str) -> Key {
    Key::new(Kind::Service, "default", name)
}

pub fn certificate_key(name: &str) -> Key {
    Key::new(Kind::Certificate, "default", name)
}

pub fn route_policy_key(name: &str) -> Key {
    Key::new(Kind::RoutePolicy, "default", name)
}

pub fn pod_key(name: &str) -> Key {
    Key::new(Kind::Workload, "default", name)
}

/// A listener for all hosts, or for one.
pub fn listener(name: &str, port: u16, host: Option<&str>, certificate: Option<&str>) -> Listener {
    let hostname = host.map_or(HostPattern::Any, |host| HostPattern::Exact(host.to_owned()));
    let protocol = if certificate.is_some() { Protocol::Https } else { Protocol::Http };
    let certificates = certificate.map(certificate_key).into_iter().collect();
    Listener {
        name: name.to_owned(),
        port,
        protocol,
        hostname,
        certificates,
        versions: Default::default(),
        clients: None,
        policies: Default::default(),
    }
}

/// A Gateway that is nowhere.
pub fn blank_gateway() -> Gateway {
    let (listeners, client_certificate, parameters) = Default::default();
    Gateway {
        generation: 1,
        address: GatewayAddress::Fixed(Vec::new()),
        listeners,
        tls_hosts: false,
        client_certificate,
        parameters,
    }
}

/// A rule for all requests below a prefix, to one Service's port 80.
pub fn rule(path: PathMatch, services: &[(&str, u32)]) -> Rule {
    Rule {
        name: None,
        matches: vec![HttpMatch { path, method: None, headers: Vec::new(), query: Vec::new() }],
        host: None,
        filters: Vec::new(),
        backends: services.iter().map(|(service, weight)| backend(service, *weight)).collect(),
        timeouts: Timeouts::default(),
        retry: None,
        session: None,
        broken: false,
    }
}

pub fn prefix(path: &str, service: &str) -> Rule {
    rule(PathMatch::Prefix(path.to_owned()), &[(service, 1)])
}

pub fn filtered(path: &str, service: &str, filter: Filter) -> Rule {
    Rule { filters: vec![filter], ..prefix(path, service) }
}

fn backend(service: &str, weight: u32) -> Backend {
    let target = BackendTarget::Service { service: service_key(service), port: 80 };
    Backend { target, weight, filters: Vec::new() }
}

fn bind(bindings: &mut Vec<PolicyBinding>, name: &str, scope: PolicyScope) {
    let binding = PolicyBinding { policy: route_policy_key(name), scope };
    if !bindings.contains(&binding) {
        bindings.push(binding);
    }
}

impl Resources {
    /// Nothing yet, for the tables of a node.
    pub fn at(node: &str) -> Resources {
        Resources { node: Some(node.into()), ..Resources::default() }
    }

    pub fn put(&mut self, key: Key, resource: Resource) {
        self.all.insert(key, Arc::new(resource));
    }

    pub fn gateway(&mut self, addresses: Vec<IpAddr>, listeners: Vec<Listener>) {
        let gateway =
            Gateway { generation: 1, address: GatewayAddress::Fixed(addresses), listeners, ..blank_gateway() };
        self.put(gateway_key(), Resource::Gateway(gateway));
    }

    /// A route on listeners, each with a host.
    pub fn route(&mut self, name: &str, listeners: &[(&str, HostPattern)], rules: Vec<Rule>) {
        let attachments = listeners
            .iter()
            .map(|(listener, host)| Attachment {
                gateway: gateway_key(),
                listener: (*listener).to_owned(),
                hosts: vec![RouteHost::named(host.clone())],
            })
            .collect();
        let route = Route { generation: 1, created: None, attachments, rules, needs: Vec::new(), policies: Vec::new() };
        self.put(route_key(name), Resource::Route(route));
    }

    /// Stores a policy and attaches it to a route, above the policies that the route has.
    pub fn route_policy(&mut self, route: &str, name: &str, policy: RoutePolicy) {
        let Some(Resource::Route(route)) = self.all.get_mut(&route_key(route)).map(Arc::make_mut) else { panic!() };
        bind(&mut route.policies, name, PolicyScope::Route);
        self.put(route_policy_key(name), Resource::RoutePolicy(Arc::new(policy)));
    }

    /// Stores a policy and attaches it to all listeners, above the policies that they have.
    pub fn listener_policy(&mut self, name: &str, policy: RoutePolicy) {
        self.listeners().iter_mut().for_each(|it| bind(&mut it.policies.bindings, name, PolicyScope::Listener));
        self.put(route_policy_key(name), Resource::RoutePolicy(Arc::new(policy)));
    }

    /// Appends a filter to all listeners.
    pub fn listener_filter(&mut self, filter: ListenerFilter) {
        self.listeners().iter_mut().for_each(|listener| listener.policies.filters.push(filter.clone()));
    }

    fn listeners(&mut self) -> &mut [Listener] {
        let Some(Resource::Gateway(gateway)) = self.all.get_mut(&gateway_key()).map(Arc::make_mut) else { panic!() };
        &mut gateway.listeners
    }

    pub fn service(&mut self, name: &str, app: AppProtocol, endpoints: &[(SocketAddr, Option<&str>)]) {
        let ports = vec![ServicePort { name: "http".into(), port: 80, app, tls: None, proxy_protocol: false }];
        self.put(
            service_key(name),
            Resource::Service(Service {
                ports,
                udp: Vec::new(),
                affinity: SessionAffinity::None,
                distribution: Default::default(),
                internal_local: false,
                cluster_ips: vec![],
                retry: None,
            }),
        );
        self.endpoints(name, endpoints);
    }

    /// One slice an endpoint, so that each may have a port of its own.
    pub fn endpoints(&mut self, name: &str, endpoints: &[(SocketAddr, Option<&str>)]) {
        let own = format!("{name}-slice-");
        self.all.retain(|key, _| !(key.kind == Kind::Endpoints && key.name.starts_with(&own)));
        for (index, (address, node)) in endpoints.iter().enumerate() {
            let endpoint = ready(name, index, address.ip(), *node);
            let slice = EndpointSlice {
                service: service_key(name),
                ports: vec![("http".into(), address.port())],
                udp: Vec::new(),
                endpoints: vec![endpoint],
            };
            self.put(Key::new(Kind::Endpoints, "default", &format!("{own}{index}")), Resource::Endpoints(slice));
        }
    }

    /// A pod of a service account, with an address of its own.
    pub fn pod(&mut self, pod: &str, address: &str, node: &str, service_account: &str) {
        let (addresses, node) = (vec![address.parse().unwrap()], node.to_owned());
        let workload = Workload { addresses, node, service_account: service_account.to_owned(), ..Workload::default() };
        self.put(pod_key(pod), Resource::Workload(workload));
    }

    pub fn certificate(&mut self, name: &str, certificate: Certificate) {
        self.put(certificate_key(name), Resource::Certificate(certificate));
    }

    /// The table of these resources alone.
    pub fn table(&self, rev: u64) -> Table {
        self.update(&Table::at(Locality { node: self.node.clone(), zone: None }), rev)
    }

    /// The table after `old`.
    pub fn update(&self, old: &Table, rev: u64) -> Table {
        let gone =
            self.told.lock().unwrap().iter().filter(|key| !self.all.contains_key(key)).cloned().collect::<Vec<_>>();
        let extended = |key: &Key, one: &Arc<Resource>| match self.extensions.get(key) {
            Some(extensions) => ExtendedResource::new((**one).clone(), extensions.clone()),
            None => Arc::clone(one).into(),
        };
        let kept = self.all.iter().map(|(key, one)| (key.clone(), Some(extended(key, one))));
        let changes: Vec<_> = gone.into_iter().map(|key| (key, None)).chain(kept).collect();
        self.told.lock().unwrap().extend(self.all.keys().cloned());
        let (table, held) = old.update_extended(SnapshotId { epoch: 1, rev }, &changes);
        assert!(held.is_empty(), "{held:?}");
        table
    }
}

/// An endpoint that may be picked, of pod number `index` of a Service.
pub fn ready(name: &str, index: usize, address: IpAddr, node: Option<&str>) -> Endpoint {
    Endpoint {
        address,
        node: node.map(str::to_owned),
        zone: None,
        pod: Some(format!("{name}-{index}")),
        ready: true,
        serving: true,
        terminating: false,
        for_zones: vec![],
        for_nodes: vec![],
        ready_since: None,
    }
}

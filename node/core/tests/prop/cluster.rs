//! Properties: what a table keeps about pods from one update to the next equals what a new table derives, and a change of
//! pods affects only the traffic of their addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use meshgate_core::resource::{Pod, Resource, ResourceChange, Route, Service};
use meshgate_core::snapshot::{
    AppProtocol, Attachment, Backend, BackendTarget, ClientRanges, Endpoint, EndpointSlice, Filter, Frontend,
    HostPattern, Key, Kind, LabelRequirement, LabelSelector, MeshMode, NetworkPeer, NetworkPolicy, NetworkRule,
    NodePort, PodPort, RouteHost, Rule, ServiceExposure, ServicePort, ServiceSelector, SnapshotId, Timeouts, Transport,
};
use meshgate_core::table::{Flow, Origin, Table};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

const NAMESPACES: [&str; 3] = ["n1", "n2", "n3"];
const NODES: [&str; 3] = ["m1", "m2", "m3"];
const APPS: [&str; 2] = ["a", "b"];
const POD_PORT: u16 = 8080;

fn ips(all: &[&str]) -> Vec<IpAddr> {
    all.iter().map(|ip| ip.parse().unwrap()).collect()
}

/// They are in several of the ranges that are captured.
fn pod_ips() -> Vec<IpAddr> {
    ips(&["10.0.0.1", "10.0.0.2", "10.0.0.3", "192.168.0.1", "203.0.113.1", "fd00::1"])
}

fn app_selector(app: &str) -> LabelSelector {
    LabelSelector { requirements: vec![LabelRequirement::In("app".to_owned(), vec![app.to_owned()])] }
}

pub fn pod(node: &str, addresses: Vec<IpAddr>, app: &str, mode: MeshMode) -> Pod {
    let mut pod = Pod::default();
    pod.workload.node = node.to_owned();
    pod.workload.addresses = addresses;
    pod.workload.labels = [("app", app)].into_iter().collect();
    pod.workload.mesh.mode = mode;
    pod
}

pub fn service(cluster_ips: Vec<IpAddr>, port: u16, app: &str, node_port: Option<u16>) -> Resource {
    let mut service = Service::default();
    service.ports =
        vec![ServicePort { name: String::new(), port, app: AppProtocol::Http1, tls: None, proxy_protocol: false }];
    service.cluster_ips = cluster_ips;
    service.selector = Some(Box::new(ServiceSelector::new(app_selector(app), vec![(port, PodPort::Number(POD_PORT))])));
    service.exposure = node_port.map(|number| {
        let mut exposure = ServiceExposure::default();
        exposure.node_ports = vec![NodePort::new(Transport::Tcp, number, port)];
        exposure.load_balancer_ips = vec![IpAddr::from([198, 51, 100, number.to_be_bytes()[1]])];
        Box::new(exposure)
    });
    Resource::Service(service.into())
}

pub fn endpoint(address: IpAddr, node: &str, pod: Option<String>) -> Endpoint {
    Endpoint {
        address,
        node: Some(node.to_owned()),
        zone: Some("zone".to_owned()),
        pod,
        ready: true,
        serving: true,
        terminating: false,
        for_zones: Vec::new(),
        for_nodes: Vec::new(),
        ready_since: None,
    }
}

pub fn slice(service: Key, endpoints: Vec<Endpoint>) -> Resource {
    Resource::Endpoints(EndpointSlice { service, ports: vec![(String::new(), POD_PORT)], udp: Vec::new(), endpoints })
}

/// A route on port 80 of a Service that admits only some clients.
pub fn restricted_route(parent: &Key, backend: Key) -> Resource {
    let clients = ClientRanges { allow: vec!["10.0.0.0/8".parse().unwrap()], deny: Vec::new() };
    let target = BackendTarget::Service { service: backend, port: 80 };
    let mut route = Route::default();
    route.rules = vec![Rule {
        name: None,
        matches: Vec::new(),
        host: None,
        filters: vec![Filter::Clients(clients)],
        backends: vec![Backend { target, weight: 1, filters: Vec::new() }],
        timeouts: Timeouts::default(),
        retry: None,
        session: None,
        broken: false,
    }];
    let gateway = Frontend { namespace: &parent.namespace, service: &parent.name, routes: &parent.namespace }.key();
    let hosts = vec![RouteHost::named(HostPattern::Any)];
    route.attachments = vec![Attachment { gateway, listener: "80".to_owned(), hosts }];
    Resource::Route(route)
}

fn keys(kind: Kind) -> Vec<Key> {
    NAMESPACES.iter().flat_map(|namespace| ["x", "y"].map(|name| Key::new(kind, namespace, name))).collect()
}

fn pods() -> impl Strategy<Value = (Key, Resource)> {
    let modes = select(vec![MeshMode::Off, MeshMode::Permissive, MeshMode::Strict]);
    let workloads = (select(&NODES[..]), subsequence(pod_ips(), 0..3), select(&APPS[..]), modes);
    let host_addresses = subsequence(ips(&["172.16.0.1", "192.0.2.1", "192.0.2.2"]), 0..2);
    (select(keys(Kind::Workload)), workloads, host_addresses, 0..3_i64).prop_map(
        |(key, (node, addresses, app, mode), host_addresses, created)| {
            let mut pod = pod(node, addresses, app, mode);
            pod.workload.created = Some(created);
            pod.host_addresses = host_addresses.into();
            (key, Resource::Pod(pod.into()))
        },
    )
}

fn resources() -> impl Strategy<Value = (Key, Resource)> {
    let service_keys = || select(keys(Kind::Service));
    let cluster_ips = subsequence(ips(&["10.96.0.1", "172.20.0.1"]), 0..2);
    let waits = option::of(Just(std::time::Duration::from_secs(60)));
    let services = (cluster_ips, select(vec![80, 80, 81]), select(&APPS[..]), option::of(30_000..30_002_u16), waits)
        .prop_map(|(ips, port, app, node_port, wait)| {
            let Resource::Service(mut service) = service(ips, port, app, node_port) else { unreachable!() };
            Arc::make_mut(&mut service).endpoint_wait = wait;
            Resource::Service(service)
        });
    let endpoints = (select(pod_ips()), select(&NODES[..2]), option::of(select(vec!["x", "y"])))
        .prop_map(|(address, node, pod)| endpoint(address, node, pod.map(str::to_owned)));
    let slices = (service_keys(), vec(endpoints, 0..3)).prop_map(|(service, endpoints)| slice(service, endpoints));
    let routes = (service_keys(), service_keys()).prop_map(|(parent, backend)| {
        (Key::new(Kind::HttpRoute, &parent.namespace, &backend.name), restricted_route(&parent, backend))
    });
    let policies = (select(&APPS[..]), select(&APPS[..])).prop_map(|(own, other)| {
        let peers = vec![NetworkPeer::Pods { namespaces: None, pods: app_selector(other) }];
        let rules = Some(vec![NetworkRule { peers, ports: Vec::new() }]);
        let policy = NetworkPolicy { pods: app_selector(own), ingress: rules.clone(), egress: rules, audit: false };
        Resource::NetworkPolicy(policy)
    });
    prop_oneof![
        12 => pods(),
        4 => (service_keys(), services),
        6 => (select(keys(Kind::Endpoints)), slices),
        2 => routes,
        1 => (select(keys(Kind::NetworkPolicy)), policies),
    ]
}

fn changes(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<ResourceChange>> {
    let change = (resources(), prop::bool::weighted(0.75));
    vec(change.prop_map(|((key, resource), stays)| (key, stays.then(|| Arc::new(resource)))), count)
}

/// The results of the queries that use state which is kept between tables.
fn derived(table: &Table) -> Vec<String> {
    let mut results = vec![format!("{:?}", table.capture_plan(&[]))];
    for ip in pod_ips() {
        let address = SocketAddr::new(ip, POD_PORT);
        results.push(format!("{ip} {:?}", Vec::from_iter(table.restricting_frontends(address))));
        results.push(format!("{ip} {}", table.is_endpoint(ip)));
        results.extend(NODES.map(|node| format!("{ip} {:?}", table.listed_by(node, address, ip))));
    }
    let frontend = Frontend { namespace: "other", service: "other", routes: "other" }.key();
    let route = Key::new(Kind::HttpRoute, "other", "other");
    for (service, port) in keys(Kind::Service).into_iter().flat_map(|key| [(key.clone(), 80), (key, 81)]) {
        let backend = BackendTarget::Service { service, port };
        results.push(format!("{backend:?} {}", table.has_producer_rules(&frontend, 80, &route, &backend)));
    }
    results
}

fn check_nodes(table: &Table) -> Result<(), TestCaseError> {
    let pods = table.population();
    for node in NODES {
        let (here, elsewhere): (Vec<_>, Vec<_>) = pods.iter().partition(|(_, pod)| pod.node == node);
        prop_assert_eq!(BTreeMap::from_iter(pods.on(node)), BTreeMap::from_iter(here));
        let enrolled = elsewhere.iter().filter(|(_, pod)| pod.mesh.mode.is_enrolled());
        let addresses = BTreeSet::from_iter(enrolled.flat_map(|(_, pod)| &pod.addresses));
        let families = Vec::from_iter(BTreeSet::from_iter(addresses.iter().map(|address| address.is_ipv6())));
        let chosen = pods.enrolled_addresses_beyond(node);
        prop_assert!(chosen.iter().all(|address| addresses.contains(address)), "{chosen:?} {addresses:?}");
        prop_assert_eq!(Vec::from_iter(chosen.iter().map(IpAddr::is_ipv6)), families);
    }
    Ok(())
}

fn check_unaffected_traffic(before: &Table, after: &Table) -> Result<(), TestCaseError> {
    let Some(changed) = after.pod_addresses_changed_since(&before.pod_baseline()) else { return Ok(()) };
    let unchanged = Vec::from_iter(pod_ips().into_iter().filter(|ip| !changed.contains(ip)));
    for &ip in &unchanged {
        prop_assert_eq!(before.workload(ip), after.workload(ip));
    }
    for &server in unchanged.iter().filter(|ip| before.workload(**ip).is_some()) {
        let to = SocketAddr::new(server, POD_PORT);
        prop_assert!(before.restricting_frontends(to).eq(after.restricting_frontends(to)));
        for &client in &unchanged {
            let origin = Origin::Client(client);
            let flow = Flow { origin, to, transport: Transport::Tcp, node: Some("m1"), to_own_node: false };
            let [was, is] = [before, after].map(|table| format!("{:?}", table.authorize(&flow, None)));
            prop_assert_eq!(was, is);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn an_updated_table_knows_the_cluster_as_a_new_one_does(first in changes(0..40), steps in vec(changes(1..3), 30)) {
        let mut table = Table::default();
        let mut all: Vec<ResourceChange> = Vec::new();
        for step in [first].into_iter().chain(steps) {
            let (next, held) = table.apply(SnapshotId::default(), &step);
            prop_assert!(held.is_empty(), "{held:?}");
            all.extend(step);
            prop_assert_eq!(derived(&next), derived(&Table::default().apply(SnapshotId::default(), &all).0));
            check_nodes(&next)?;
            check_unaffected_traffic(&table, &next)?;
            table = next;
        }
    }
}

#[test]
fn a_range_is_captured_until_its_last_address_is_gone() {
    let key = |name| Key::new(Kind::Workload, "n1", name);
    let at = |ip| Some(Arc::new(Resource::Pod(pod("m1", ips(&[ip]), "a", MeshMode::Off).into())));
    let mut table = Table::default();
    let steps =
        [("x", at("10.0.0.1"), 1), ("y", at("10.0.0.2"), 1), ("x", at("fd00::1"), 2), ("y", None, 1), ("x", None, 0)];
    for (name, pod, ranges) in steps {
        table = table.apply(SnapshotId::default(), &[(key(name), pod)]).0;
        assert_eq!(table.capture_scope().ranges.len(), ranges);
    }
}

//! Properties: an incrementally updated table behaves like one built from scratch, and endpoint state outlives tables
//! but not its endpoint.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use meshgate_core::balance::EndpointState;
use meshgate_core::snapshot::{
    AppProtocol, Attachment, Endpoint, EndpointSlice, Frontend, Gateway, GatewayAddress, HostPattern, HttpMatch, Key,
    Kind, Listener, PathMatch, Protocol, Resource, Route, RouteHost, Rule, Service, ServicePort, SessionAffinity,
    SnapshotId, Timeouts, TlsVersions, Transport,
};
use meshgate_core::table::{Decision, Locality, RequestHead, ResourceChange, Table};
use proptest::collection::vec;
use proptest::prelude::*;

use super::generate::{PORTS, Request, any_resource, requests};

/// The results of every kind of table query, as text.
pub fn all_answers(table: &Table, requests: &[Request]) -> Vec<String> {
    let mut answers = vec![format!("{:?}", table.binds()), format!("{:?}", BTreeMap::from_iter(table.certificates()))];
    answers.extend(table.lines().iter().map(|line| format!("{line:?}")));
    for name in ["g1", "g2"] {
        let gateway = Key::new(Kind::Gateway, "infra", name);
        answers.push(format!("{:?}", table.gateway_address(&gateway)));
        for port in PORTS {
            answers
                .extend(requests.iter().map(|request| format!("{:?}", table.decide(&gateway, port, &request.head()))));
            answers.extend(
                [None, Some("a.test"), Some("other")]
                    .map(|sni| format!("{:?}", table.certificate(&gateway, port, sni))),
            );
        }
    }
    for name in ["s1", "s2"] {
        let service = Key::new(Kind::Service, "n1", name);
        answers.extend([80, 81].map(|port| format!("{:?}", table.service(&service, port))));
    }
    for node in ["", "m1", "m2"] {
        let addresses = (1..5).flat_map(|last| [8080, 8081].map(|port| SocketAddr::from(([10, 0, 0, last], port))));
        answers.extend(addresses.map(|address| format!("{:?}", table.hosted(node, address))));
    }
    for node in ["m1", "m2"] {
        let endpoints = (1..5).map(|last| SocketAddr::from(([10, 0, 0, last], 8080)));
        answers.extend(endpoints.map(|to| format!("{:?}", table.gateways_to(node, to, Transport::Tcp))));
    }
    answers
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn an_updated_table_is_a_built_one(
        steps in vec(vec((any_resource(), prop::bool::weighted(0.75)), 1..8), 1..6),
        asked in vec(requests(), 12),
        node in prop::option::of(prop::sample::select(vec!["m1", "m2"])),
    ) {
        let place = Locality { node: node.map(Arc::from), zone: None };
        let mut table = Table::at(place.clone());
        let mut resources: BTreeMap<Key, Arc<Resource>> = BTreeMap::new();
        for (rev, step) in steps.into_iter().enumerate() {
            let mut changes: Vec<ResourceChange> = Vec::new();
            for ((key, resource), stays) in step {
                if stays {
                    resources.insert(key.clone(), Arc::clone(&resource));
                } else {
                    resources.remove(&key);
                }
                changes.push((key, stays.then_some(resource)));
            }
            let head = SnapshotId { epoch: 1, rev: rev as u64 };
            let (next, held) = table.update(head, &changes);
            prop_assert!(held.is_empty(), "{:?}", held);
            prop_assert_eq!(next.head(), head);
            let all: Vec<ResourceChange> = resources.iter().map(|(key, one)| (key.clone(), Some(Arc::clone(one)))).collect();
            let (built, _) = Table::at(place.clone()).update(head, &all);
            prop_assert_eq!(all_answers(&next, &asked), all_answers(&built, &asked));
            table = next;
        }
    }
}

const NODE: &str = "m1";

fn service(name: &str) -> (Key, Option<Arc<Resource>>) {
    let port = ServicePort { name: String::new(), port: 80, app: AppProtocol::Http1, tls: None, proxy_protocol: false };
    let service = Service {
        ports: vec![port],
        udp: Vec::new(),
        affinity: SessionAffinity::None,
        distribution: Default::default(),
        internal_local: false,
        cluster_ips: vec![],
        retry: None,
    };
    (Key::new(Kind::Service, "n1", name), Some(Arc::new(Resource::Service(service))))
}

fn slice(of: &str, addresses: &[u8]) -> (Key, Option<Arc<Resource>>) {
    let endpoint = |&last: &u8| Endpoint {
        address: [10, 0, 0, last].into(),
        node: Some(NODE.into()),
        zone: None,
        pod: None,
        ready: true,
        serving: true,
        terminating: false,
        for_zones: vec![],
        for_nodes: vec![],
        ready_since: None,
    };
    let endpoints = addresses.iter().map(endpoint).collect();
    let service = Key::new(Kind::Service, "n1", of);
    let slice = EndpointSlice { service, ports: vec![(String::new(), 8080)], udp: Vec::new(), endpoints };
    (Key::new(Kind::Endpoints, "n1", of), Some(Arc::new(Resource::Endpoints(slice))))
}

fn states(table: &Table, service: &str) -> Vec<Arc<EndpointState>> {
    let port = table.service(&Key::new(Kind::Service, "n1", service), 80).unwrap();
    port.endpoints.iter().map(|endpoint| Arc::clone(&endpoint.state)).collect()
}

#[test]
fn of_services_with_one_endpoint_that_with_routes_was_asked() {
    let frontend = Frontend { namespace: "n1", service: "s2", routes: "n1" }.key();
    let (listeners, client_certificate, parameters) = Default::default();
    let gateway = Gateway {
        generation: 1,
        address: GatewayAddress::Captured,
        listeners,
        tls_hosts: false,
        client_certificate,
        parameters,
    };
    let changes = [service("s1"), slice("s1", &[1]), service("s2"), slice("s2", &[1])];
    let (table, _) = Table::default().update(SnapshotId::default(), &changes);
    let (meshed, _) = table.update(SnapshotId::default(), &[(frontend, Some(Arc::new(Resource::Gateway(gateway))))]);
    let listed = |table: &Table, last| {
        let address = SocketAddr::from(([10, 0, 0, last], 8080));
        table.listed_by(NODE, address, [10, 0, 0, 9].into()).map(|service| service.name.to_string())
    };
    assert_eq!(listed(&table, 1).as_deref(), Some("s1"));
    assert_eq!(listed(&meshed, 1).as_deref(), Some("s2"));
    assert_eq!(listed(&meshed, 2), None);
}

#[test]
fn endpoint_state_outlives_tables() {
    let changes = [service("s1"), slice("s1", &[1, 2]), service("s2"), slice("s2", &[2])];
    let (first, _) = Table::default().update(SnapshotId::default(), &changes);
    let before = states(&first, "s1");
    assert!(Arc::ptr_eq(&before[1], &states(&first, "s2")[0]), "one endpoint of two Services is one endpoint");

    // The Service changes, an endpoint comes; and everything moves to another slice at once.
    let (second, _) = first.update(SnapshotId::default(), &[service("s1"), slice("s1", &[1, 2, 3])]);
    let after = states(&second, "s1");
    assert!(Arc::ptr_eq(&before[0], &after[0]) && Arc::ptr_eq(&before[1], &after[1]));
    let budget = |table: &Table| Arc::clone(&table.service(&service("s1").0, 80).unwrap().retries);
    assert!(Arc::ptr_eq(&budget(&first), &budget(&second)), "a change gives no new retries");
    let (third, _) = second.update(SnapshotId::default(), &[slice("s1", &[]), slice("s2", &[1, 2])]);
    let moved = states(&third, "s2");
    assert!(Arc::ptr_eq(&before[0], &moved[0]) && Arc::ptr_eq(&before[1], &moved[1]));
}

#[test]
fn the_state_of_a_dropped_endpoint_goes_with_it() {
    let (first, _) = Table::default().update(SnapshotId::default(), &[service("s1"), slice("s1", &[1, 2])]);
    let weak: Vec<Weak<EndpointState>> = states(&first, "s1").iter().map(Arc::downgrade).collect();
    let (second, _) = first.update(SnapshotId::default(), &[slice("s1", &[2])]);
    drop(first);
    assert!(weak[0].upgrade().is_none());
    assert!(weak[1].upgrade().is_some());
    let (third, _) = second.update(SnapshotId::default(), &[(slice("s1", &[]).0, None)]);
    drop(second);
    assert!(weak[1].upgrade().is_none());
    assert!(states(&third, "s1").is_empty());
}

/// A table with `routes` routes on one Gateway and one Service. Each has a host of its own and a shared one.
fn many(routes: u32) -> Table {
    let mut changes = vec![gateway([HostPattern::Any]), service("s1"), slice("s1", &[1, 2])];
    changes.extend((0..routes).map(|n| plain_route(n, &format!("/{n}"))));
    Table::default().update(SnapshotId::default(), &changes).0
}

/// With listeners `l0`, `l1` and so on.
pub fn gateway(hostnames: impl IntoIterator<Item = HostPattern>) -> ResourceChange {
    let listener = |(n, hostname)| Listener {
        name: format!("l{n}"),
        port: 80,
        protocol: Protocol::Http,
        hostname,
        certificates: Vec::new(),
        versions: TlsVersions::default(),
        clients: None,
        policies: Default::default(),
    };
    let gateway = Gateway {
        generation: 1,
        address: GatewayAddress::Loopback(1),
        listeners: hostnames.into_iter().enumerate().map(listener).collect(),
        tls_hosts: false,
        client_certificate: None,
        parameters: Default::default(),
    };
    (Key::new(Kind::Gateway, "infra", "g1"), Some(Arc::new(Resource::Gateway(gateway))))
}

pub fn plain_route(n: u32, path: &str) -> ResourceChange {
    let one = HttpMatch { path: PathMatch::Prefix(path.into()), method: None, headers: vec![], query: vec![] };
    let rule = Rule {
        name: None,
        matches: vec![one],
        host: None,
        filters: vec![],
        backends: vec![],
        timeouts: Timeouts::default(),
        retry: None,
        session: None,
        broken: false,
    };
    let hosts = vec![HostPattern::Exact(format!("h{n}.test")), HostPattern::Exact("all.test".into())];
    let hosts = hosts.into_iter().map(RouteHost::named).collect();
    let gateway = Key::new(Kind::Gateway, "infra", "g1");
    let attachments = vec![Attachment { gateway, listener: "l0".into(), hosts }];
    let route =
        Route { generation: 1, created: None, attachments, rules: vec![rule], needs: vec![], policies: Vec::new() };
    (Key::new(Kind::HttpRoute, "n1", &format!("r{n}")), Some(Arc::new(Resource::Route(route))))
}

#[test]
fn what_a_change_costs_does_not_grow_with_the_table() {
    let costs = [20, 2000].map(|routes| {
        let table = many(routes);
        let (edited, _) = table.update(SnapshotId::default(), &[plain_route(7, "/new")]);
        let (gone, _) = edited.update(SnapshotId::default(), &[(plain_route(7, "").0, None)]);
        let (moved, _) = gone.update(SnapshotId::default(), &[slice("s1", &[1, 2, 3])]);
        assert!(Arc::ptr_eq(table.listening(), moved.listening()), "no socket and no certificate changed");
        let (after, before) = (states(&moved, "s1"), states(&table, "s1"));
        assert!(before.iter().zip(&after).all(|(before, after)| Arc::ptr_eq(before, after)));
        [&edited, &gone, &moved].map(Table::touched)
    });
    assert_eq!(costs[0], costs[1], "20 routes and 2000");
    assert!(costs[0].iter().all(|touched| *touched < 10), "{costs:?}");
}

#[test]
fn a_new_listener_searches_the_routes_only_if_some_already_name_it() {
    let two = gateway([HostPattern::Any, HostPattern::Exact("new.test".into())]);
    let (grown, _) = many(2000).update(SnapshotId::default(), std::slice::from_ref(&two));
    assert_eq!(grown.touched(), 1);
    let (bare, _) = grown.update(SnapshotId::default(), &[gateway([])]);
    let (restored, _) = bare.update(SnapshotId::default(), &[two]);
    // Each route is found once, and placed on its two hosts.
    assert_eq!(restored.touched(), 1 + 3 * 2000);
}

/// A Service with these ports (names and numbers), and a slice of it with these (names and target
/// ports).
fn named(slice_name: &str, ports: &[(&str, u16)], targets: &[(&str, u16)], node: &str) -> Vec<ResourceChange> {
    let port = |(name, port): &(&str, u16)| ServicePort {
        name: (*name).into(),
        port: *port,
        app: AppProtocol::Http1,
        tls: None,
        proxy_protocol: false,
    };
    let service = Service {
        ports: ports.iter().map(port).collect(),
        udp: Vec::new(),
        affinity: SessionAffinity::None,
        distribution: Default::default(),
        internal_local: false,
        cluster_ips: vec![],
        retry: None,
    };
    let (key, Some(resource)) = slice("s1", &[1, 2]) else { return Vec::new() };
    let Resource::Endpoints(mut endpoints) = Resource::clone(&resource) else { return Vec::new() };
    endpoints.ports = targets.iter().map(|(name, port)| ((*name).into(), *port)).collect();
    endpoints.endpoints.iter_mut().for_each(|endpoint| endpoint.node = Some(node.into()));
    vec![
        (Key::new(Kind::Service, "n1", "s1"), Some(Arc::new(Resource::Service(service)))),
        (Key { name: slice_name.into(), ..key }, Some(Arc::new(Resource::Endpoints(endpoints)))),
    ]
}

#[test]
fn endpoint_state_stays_as_long_as_the_address_does() {
    let first = many(3).update(SnapshotId::default(), &named("s1", &[("", 80)], &[("", 8080)], NODE)).0;
    let before = states(&first, "s1");
    before[0].observe(0, 7);
    let kept = |table: &Table| {
        let after = states(table, "s1");
        assert_eq!(after.len(), before.len());
        assert!(before.iter().zip(&after).all(|(before, after)| Arc::ptr_eq(before, after)));
    };
    // A route changes, comes, goes.
    let table = first
        .update(SnapshotId::default(), &[plain_route(1, "/x"), plain_route(9, "/y"), (plain_route(2, "").0, None)])
        .0;
    kept(&table);
    // The slice gets another name, in one step and in two.
    let mut renamed = named("other", &[("", 80)], &[("", 8080)], NODE);
    renamed.push((slice("s1", &[]).0, None));
    let table = table.update(SnapshotId::default(), &renamed).0;
    kept(&table);
    let table = table.update(SnapshotId::default(), &named("third", &[("", 80)], &[("", 8080)], NODE)).0;
    let table = table.update(SnapshotId::default(), &[(Key::new(Kind::Endpoints, "n1", "other"), None)]).0;
    kept(&table);
    // The Service's port gets a name; another port comes before it.
    let table = table.update(SnapshotId::default(), &named("third", &[("web", 80)], &[("web", 8080)], NODE)).0;
    kept(&table);
    let ports = [("admin", 81), ("web", 80)];
    let table = table.update(SnapshotId::default(), &named("third", &ports, &[("web", 8080), ("admin", 9090)], NODE)).0;
    kept(&table);
    // The Service goes and comes; its slices stay.
    let table = table.update(SnapshotId::default(), &[(Key::new(Kind::Service, "n1", "s1"), None)]).0;
    let table = table.update(SnapshotId::default(), &[service("s1"), slice("s1", &[1, 2])]).0;
    kept(&table);
    // The Gateway goes.
    let table = table.update(SnapshotId::default(), &[(Key::new(Kind::Gateway, "infra", "g1"), None)]).0;
    kept(&table);
}

#[test]
fn each_of_hundreds_of_listeners_has_its_own_routes() {
    let key = Key::new(Kind::Gateway, "infra", "g1");
    let on_its_own = |n: u32, path: &str| {
        let (key, route) = plain_route(n, path);
        let Some(Resource::Route(mut route)) = route.map(Arc::unwrap_or_clone) else { unreachable!("it is a route") };
        route.attachments[0].listener = format!("l{n}");
        route.attachments[0].hosts.truncate(1);
        (key, Some(Arc::new(Resource::Route(route))))
    };
    let mut changes = vec![gateway((0..200).map(|n| HostPattern::Exact(format!("h{n}.test"))))];
    changes.extend((0..200).map(|n| on_its_own(n, "/old")));
    let (before, _) = Table::default().update(SnapshotId::default(), &changes);
    let edited = [0, 63, 64, 199];
    let (after, _) = before.update(SnapshotId::default(), &edited.map(|n| on_its_own(n, "/new")));
    let serves = |table: &Table, n: u32, path| {
        let (host, method, headers) = (&format!("h{n}.test"), &http::Method::GET, &http::HeaderMap::new());
        let head = RequestHead { host, path, query: None, method, headers, sni: None, verified: None };
        matches!(table.decide(&key, 80, &head), Decision::Rule(_))
    };
    for n in 0..200 {
        let served = [serves(&before, n, "/old"), serves(&after, n, "/old"), serves(&after, n, "/new")];
        assert_eq!(served, [true, !edited.contains(&n), edited.contains(&n)], "{n}");
    }
}

#[test]
fn hundreds_of_routes_with_one_path_stay_in_order() {
    // Steps of 7 visit every route once. Three-digit names sort in numeric order.
    let scattered = || (0..600).map(|step| 100 + step * 7 % 600);
    let mut table = many(0);
    for n in scattered() {
        table = table.update(SnapshotId::default(), &[plain_route(n, "/same")]).0;
    }
    let whole = table.clone();
    let stays = |n: &u32| *n > 400 && n % 2 == 1;
    for n in scattered().filter(|n| !stays(n)) {
        table = table.update(SnapshotId::default(), &[(plain_route(n, "").0, None)]).0;
    }
    let served = |table: &Table| -> Vec<u32> {
        let lines = table.lines().into_iter().filter(|line| line.host.to_string() == "all.test");
        lines.map(|line| line.route.name[1..].parse().unwrap()).collect()
    };
    assert_eq!(served(&table), Vec::from_iter((100..700).filter(stays)));
    assert_eq!(served(&whole), Vec::from_iter(100..700));
    let (method, headers) = (&http::Method::GET, &http::HeaderMap::new());
    let head = RequestHead { host: "all.test", path: "/same", query: None, method, headers, sni: None, verified: None };
    let decision = table.decide(&Key::new(Kind::Gateway, "infra", "g1"), 80, &head);
    assert!(matches!(&decision, Decision::Rule(matched) if &*matched.route.name == "r401"), "{decision:?}");
}

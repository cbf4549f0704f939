//! Property: for captured connections, an incrementally updated table agrees with a naive scan of all resources.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use meshgate_core::snapshot::*;
use meshgate_core::table::{ResourceChange, Table};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::policy::{World, pod};

const NAMESPACES: [&str; 3] = ["n1", "n2", "n3"];
const PORTS: [u16; 3] = [80, 81, 82];

fn addresses(net: u8) -> impl Strategy<Value = Vec<IpAddr>> {
    subsequence((1..5).map(|last| IpAddr::from([10, net, 0, last])).collect::<Vec<_>>(), 0..3)
}

fn services() -> impl Strategy<Value = (Key, Resource)> {
    let ports = subsequence(PORTS.to_vec(), 0..=3);
    (select(&NAMESPACES[..2]), select(vec!["s1", "s2"]), ports, addresses(96)).prop_map(
        |(namespace, name, ports, cluster_ips)| {
            let port = |port| {
                let (name, app, proxy_protocol) = (format!("p{port}"), AppProtocol::Http1, false);
                ServicePort { name, port, app, tls: None, proxy_protocol }
            };
            let (affinity, distribution) = Default::default();
            let ports = ports.into_iter().map(port).collect();
            let service =
                Service { ports, udp: vec![], affinity, distribution, internal_local: false, cluster_ips, retry: None };
            (Key::new(Kind::Service, namespace, name), Resource::Service(service))
        },
    )
}

fn frontends() -> impl Strategy<Value = (Key, Resource)> {
    let names = (select(&NAMESPACES[..2]), select(vec!["s1", "s2"]), select(&NAMESPACES[..]));
    (names, subsequence(PORTS.to_vec(), 1..=3)).prop_map(|((namespace, service, routes), ports)| {
        let listener = |port: u16| Listener {
            name: port.to_string(),
            port,
            protocol: Protocol::Http,
            hostname: HostPattern::Any,
            certificates: vec![],
            versions: TlsVersions::default(),
            clients: None,
            policies: Default::default(),
        };
        let listeners = ports.into_iter().map(listener).collect();
        let (client_certificate, parameters) = Default::default();
        let address = GatewayAddress::Captured;
        let gateway = Gateway { generation: 1, address, listeners, tls_hosts: false, client_certificate, parameters };
        (Frontend { namespace, service, routes }.key(), Resource::Gateway(gateway))
    })
}

fn workloads() -> impl Strategy<Value = (Key, Resource)> {
    (select(&NAMESPACES[..]), select(vec!["w1", "w2"]), addresses(244), prop::option::of(0..2_i64)).prop_map(
        |(namespace, name, addresses, created)| {
            let workload = Workload { addresses, created, ..Workload::default() };
            (Key::new(Kind::Workload, namespace, name), Resource::Workload(workload))
        },
    )
}

fn service_of(world: &World, ip: IpAddr) -> Option<(&Key, &Service)> {
    world.iter().find_map(|(key, resource)| match &**resource {
        Resource::Service(service) if service.cluster_ips.contains(&ip) => Some((key, service)),
        _ => None,
    })
}

fn workload_of(world: &World, ip: IpAddr) -> Option<&Key> {
    pod(world, ip).map(|(key, _)| key)
}

fn ports_of(world: &World, frontend: Frontend<'_>) -> Vec<u16> {
    match world.get(&frontend.key()).map(|resource| &**resource) {
        Some(Resource::Gateway(gateway)) => gateway.listeners.iter().map(|listener| listener.port).collect(),
        _ => vec![],
    }
}

fn captured(world: &World) -> Vec<SocketAddr> {
    let mut all = BTreeSet::new();
    for frontend in world.keys().filter_map(Frontend::of) {
        let service = Key::new(Kind::Service, frontend.namespace, frontend.service);
        let Some(Resource::Service(service)) = world.get(&service).map(|resource| &**resource) else { continue };
        for port in ports_of(world, frontend) {
            all.extend(service.cluster_ips.iter().map(|ip| SocketAddr::new(*ip, port)));
        }
    }
    all.into_iter().collect()
}

/// The frontend that serves a connection.
fn serving(world: &World, to: SocketAddr, client: IpAddr) -> Option<Key> {
    let (service, _) = service_of(world, to.ip())?;
    let of = |routes| Frontend { namespace: &service.namespace, service: &service.name, routes };
    let own = workload_of(world, client).map(|pod| of(&pod.namespace));
    let mut tried = own.into_iter().chain([of(&service.namespace)]);
    tried.find(|frontend| ports_of(world, *frontend).contains(&to.port())).map(Frontend::key)
}

fn check(table: &Table, world: &World) -> Result<(), TestCaseError> {
    prop_assert_eq!(&**table.captured(), &captured(world));
    prop_assert!(table.binds().is_empty() && table.gateways().next().is_none(), "a frontend binds nothing");
    let pods: Vec<IpAddr> = (1..5).map(|last| IpAddr::from([10, 244, 0, last])).collect();
    for pod in &pods {
        prop_assert_eq!(table.workload(*pod).map(|(key, _)| key), workload_of(world, *pod));
    }
    for to in (1..5).flat_map(|last| PORTS.map(|port| SocketAddr::from(([10, 96, 0, last], port)))) {
        let at = service_of(world, to.ip());
        let at = at.filter(|(_, service)| service.ports.iter().any(|port| port.port == to.port()));
        prop_assert_eq!(table.service_at(to), at.map(|(key, _)| (key.clone(), to.port())));
        for pod in &pods {
            let bind = table.frontend(to, *pod);
            prop_assert!(bind.iter().all(|bind| bind.port == to.port() && bind.protocol == Protocol::Http));
            prop_assert_eq!(bind.map(|bind| bind.gateway), serving(world, to, *pod), "{} from {}", to, pod);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn captured_connections_meet_what_a_scan_finds(
        steps in vec(vec((prop_oneof![3 => services(), 4 => frontends(), 3 => workloads()], any::<bool>()), 1..8), 1..6),
    ) {
        let mut table = Table::default();
        let mut world = World::new();
        for step in steps {
            let mut changes: Vec<ResourceChange> = Vec::new();
            for ((key, resource), stays) in step {
                let resource = stays.then(|| Arc::new(resource));
                match &resource {
                    Some(resource) => drop(world.insert(key.clone(), Arc::clone(resource))),
                    None => drop(world.remove(&key)),
                }
                changes.push((key, resource));
            }
            let (next, held) = table.update(SnapshotId::default(), &changes);
            prop_assert!(held.is_empty(), "{:?}", held);
            check(&next, &world)?;
            let same = table.captured() == next.captured();
            prop_assert_eq!(same, Arc::ptr_eq(table.captured(), next.captured()), "the same value says: nothing to do");
            table = next;
        }
    }
}

//! UDP flows: client affinity, backend weights, unreachable pods, and the tunnel.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use meshgate_core::snapshot::{
    AppProtocol, EndpointSlice, HostPattern, Key, Kind, Protocol, Resource, Service, ServicePort, SessionAffinity,
    SnapshotId,
};
use meshgate_dataplane::edge::EdgeConfig;
use meshgate_dataplane::proxy::PodHost;
use prometheus_client::registry::Registry;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::client::{TIMEOUT, until};
use crate::layer4::{listening, stream_route};
use crate::log::{Log, lines};
use crate::mesh::{Mesh, Options, context};
use crate::resources::{Resources, ready, service_key};
use crate::tunnel::Wire;

/// A pod that answers each datagram with its name, the sender's port, and the datagram.
pub struct Echo {
    pub address: SocketAddr,
    task: JoinHandle<()>,
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Echo {
    pub async fn start(name: &'static str) -> Echo {
        Echo::at("127.0.0.1:0", name).await
    }

    pub async fn at(address: &str, name: &'static str) -> Echo {
        let socket = UdpSocket::bind(address).await.unwrap();
        let address = socket.local_addr().unwrap();
        let task = tokio::spawn(async move {
            let mut buffer = vec![0; 65_535];
            loop {
                let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
                let answer = [format!("{name} {} ", from.port()).as_bytes(), &buffer[..length]].concat();
                socket.send_to(&answer, from).await.unwrap();
            }
        });
        Echo { address, task }
    }
}

/// A Service with a UDP port 80 and these pods.
pub fn service(resources: &mut Resources, name: &str, pods: &[(SocketAddr, Option<&str>)]) {
    let port = ServicePort { name: "dns".into(), port: 80, app: AppProtocol::Http1, tls: None, proxy_protocol: false };
    let service = Service {
        ports: vec![],
        udp: vec![port],
        affinity: SessionAffinity::None,
        distribution: Default::default(),
        internal_local: false,
        cluster_ips: vec![],
        retry: None,
    };
    resources.put(service_key(name), Resource::Service(service));
    let own = format!("{name}-udp-");
    resources.all.retain(|key, _| !key.name.starts_with(&own));
    for (index, (pod, node)) in pods.iter().enumerate() {
        let endpoint = ready(name, index, pod.ip(), *node);
        let slice = EndpointSlice {
            service: service_key(name),
            ports: vec![],
            udp: vec![("dns".into(), pod.port())],
            endpoints: vec![endpoint],
        };
        resources.put(Key::new(Kind::Endpoints, "default", &format!("{own}{index}")), Resource::Endpoints(slice));
    }
}

pub async fn one(options: Options, services: &[(&str, u32, SocketAddr)], node: Option<&str>) -> (Mesh, SocketAddr) {
    let mut mesh = Mesh::start(options);
    // A port that is free of UDP; it has no TCP listener.
    let address = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    mesh.resources.gateway(vec![address.ip()], vec![listening("udp", address.port(), Protocol::Udp)]);
    let weights: Vec<_> = services.iter().map(|(name, weight, _)| (*name, *weight)).collect();
    stream_route(&mut mesh.resources, Kind::UdpRoute, "udp", HostPattern::Any, &weights);
    for (name, _, pod) in services {
        service(&mut mesh.resources, name, &[(*pod, node)]);
    }
    mesh.apply().await;
    assert_eq!(mesh.live.borrow().errors, []);
    (mesh, address)
}

pub struct Client(pub UdpSocket);

impl Client {
    /// Hears only the listener's own address.
    pub async fn of(address: SocketAddr) -> Client {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.connect(address).await.unwrap();
        Client(socket)
    }

    /// Name of the pod, port of the flow towards it, and the datagram. On the loopback none is lost.
    pub async fn ask(&self, datagram: &[u8]) -> (String, String, Vec<u8>) {
        let mut buffer = vec![0; 65_535];
        self.0.send(datagram).await.unwrap();
        let answer = self.0.recv(&mut buffer);
        let length = tokio::time::timeout(TIMEOUT, answer).await.expect("no answer").unwrap();
        let mut parts = buffer[..length].splitn(3, |byte| *byte == b' ').map(<[u8]>::to_vec);
        let mut text = || String::from_utf8(parts.next().unwrap()).unwrap();
        (text(), text(), parts.next().unwrap())
    }
}

#[tokio::test]
async fn a_flow_stays_with_its_pod_and_ends_with_its_listener() {
    let (a, b) = (Echo::start("a").await, Echo::start("b").await);
    let (log, access_log) = Log::start();
    let options = Options { access_log, ..Options::default() };
    let (mut mesh, address) = one(options, &[("a", 1, a.address), ("b", 1, b.address)], None).await;
    let mut flows = HashMap::new();
    let clients = futures_util::future::join_all((0..20).map(|_| Client::of(address))).await;
    for client in &clients {
        let (name, port, said) = client.ask(b"one").await;
        assert_eq!(said, b"one");
        let again = client.ask(&[7; 9_000]).await;
        assert_eq!((&again.0, &again.1, again.2.len()), (&name, &port, 9_000), "the same flow");
        flows.insert(port, name);
    }
    assert_eq!(flows.len(), 20, "each client port is a flow");
    let names: std::collections::HashSet<_> = flows.values().collect();
    assert_eq!(names.len(), 2, "flows are shared");
    assert!(mesh.metrics().contains("meshgate_streams_active{protocol=\"udp\"} 20"), "{}", mesh.metrics());
    assert!(mesh.metrics().contains("meshgate_picks_total{via=\"direct\"} 20"), "{}", mesh.metrics());
    mesh.resources.gateway(vec![address.ip()], vec![]);
    mesh.apply().await;
    assert!(UdpSocket::bind(address).await.is_ok(), "the port is free again");
    until("all are counted", || mesh.metrics().contains("meshgate_streams_active{protocol=\"udp\"} 0")).await;
    mesh.stop().await;
    let lines = lines(&log.text());
    assert_eq!(lines.len(), 20);
    assert!(lines.iter().all(|line| line["kind"] == "udp" && line["route"] == "default/udp" && line["reason"] == "ok"));
}

#[tokio::test]
async fn flows_are_shared_by_weight() {
    let (a, b) = (Echo::start("a").await, Echo::start("b").await);
    let services = [("a", 70, a.address), ("b", 30, b.address)];
    let (mesh, address) = one(Options::default(), &services, None).await;
    let mut first = 0;
    for _ in 0..300 {
        first += usize::from(Client::of(address).await.ask(b"x").await.0 == "a");
    }
    assert!((170..250).contains(&first), "{first} of 300");
    mesh.stop().await;
}

#[tokio::test]
async fn a_pod_that_is_unreachable_is_left_for_another() {
    let a = Echo::start("a").await;
    let (mut mesh, address) = one(Options::default(), &[("a", 1, a.address)], None).await;
    let dead = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    service(&mut mesh.resources, "a", &[(dead, None), (a.address, None)]);
    mesh.apply().await;
    for _ in 0..12 {
        // The kernel tells that the port is unreachable, and the datagram goes elsewhere.
        assert_eq!(Client::of(address).await.ask(b"x").await.0, "a");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_flow_moves_without_loss_when_its_pod_leaves_the_service() {
    let old = Echo::start("old").await;
    let new = Echo::start("new").await;
    let (mut mesh, address) = one(Options::default(), &[("a", 1, old.address)], None).await;
    let client = Client::of(address).await;
    let first = client.ask(b"x").await;
    service(&mut mesh.resources, "a", &[(old.address, None), (new.address, None)]);
    mesh.apply().await;
    assert_eq!(client.ask(b"x").await, first, "a further pod changes nothing");
    service(&mut mesh.resources, "a", &[(new.address, None)]);
    mesh.apply().await;
    let moved = client.ask(b"y").await;
    assert_eq!(moved.0, "new");
    assert_eq!(client.ask(b"y").await, moved, "the flow keeps its new path");
    mesh.stop().await;
}

#[tokio::test]
async fn a_flow_stays_with_a_terminating_pod_until_it_stops_serving() {
    let old = Echo::start("old").await;
    let new = Echo::start("new").await;
    let (mut mesh, address) = one(Options::default(), &[("a", 1, old.address)], None).await;
    let client = Client::of(address).await;
    assert_eq!(client.ask(b"x").await.0, "old");
    service(&mut mesh.resources, "a", &[(new.address, None)]);
    for (is_serving, expected) in [(true, "old"), (false, "new")] {
        let mut endpoint = ready("a", 1, old.address.ip(), None);
        endpoint.ready = false;
        endpoint.terminating = true;
        endpoint.serving = is_serving;
        let udp = vec![("dns".into(), old.address.port())];
        let slice = EndpointSlice { service: service_key("a"), ports: vec![], udp, endpoints: vec![endpoint] };
        mesh.resources.put(Key::new(Kind::Endpoints, "default", "terminating"), Resource::Endpoints(slice));
        mesh.apply().await;
        assert_eq!(client.ask(b"x").await.0, expected);
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_flow_that_moves_follows_the_current_route() {
    let old = Echo::start("old").await;
    let new = Echo::start("new").await;
    let (mut mesh, address) = one(Options::default(), &[("a", 1, old.address)], None).await;
    let client = Client::of(address).await;
    assert_eq!(client.ask(b"x").await.0, "old");
    stream_route(&mut mesh.resources, Kind::UdpRoute, "udp", HostPattern::Any, &[("b", 1)]);
    service(&mut mesh.resources, "a", &[]);
    service(&mut mesh.resources, "b", &[(new.address, None)]);
    mesh.apply().await;
    assert_eq!(client.ask(b"x").await.0, "new");
    mesh.stop().await;
}

#[tokio::test]
async fn more_clients_are_answered_than_have_room_at_a_time() {
    let a = Echo::start("a").await;
    let config = EdgeConfig { threads: 1, max_flows: 100, ..EdgeConfig::default() };
    let (mesh, address) = one(Options { config, ..Options::default() }, &[("a", 1, a.address)], None).await;
    for _ in 0..1_000 {
        assert_eq!(Client::of(address).await.ask(b"x").await.2, b"x");
    }
    assert!(mesh.stats.flows.load(Ordering::Relaxed) <= 100);
    assert!(mesh.metrics().contains("meshgate_datagrams_dropped_total{protocol=\"udp\"} 0\n"), "{}", mesh.metrics());
    mesh.stop().await;
}

pub fn host(pod: SocketAddr) -> PodHost {
    let mut resources = Resources::default();
    service(&mut resources, "a", &[(pod, Some("n2"))]);
    let context = context("n2", resources.table(9), &Options::default(), &mut Registry::default());
    let (_, applied) = watch::channel(SnapshotId { epoch: 1, rev: 9 });
    PodHost::new(context, applied)
}

#[tokio::test]
async fn flows_go_through_the_tunnel_whatever_their_size() {
    let far = Echo::start("far").await;
    let wire = Wire::between(host(far.address), host(far.address)).await;
    let options = Options { remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
    let (mesh, address) = one(options, &[("a", 1, far.address)], Some("n2")).await;
    let mut ports = std::collections::HashSet::new();
    for _ in 0..5 {
        let client = Client::of(address).await;
        for size in [0, 1, 900, 1_300, 9_000, 60_000, 20] {
            let (name, port, said) = client.ask(&vec![5; size]).await;
            assert_eq!((name.as_str(), said.len()), ("far", size));
            ports.insert(port);
        }
    }
    assert_eq!(ports.len(), 5, "a flow each");
    assert!(mesh.metrics().contains("meshgate_picks_total{via=\"tunnel\"} 5"), "{}", mesh.metrics());
    mesh.stop().await;
    wire.cut().await;
}

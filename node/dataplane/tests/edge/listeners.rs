//! Listeners open and close as the table changes.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

use meshgate_core::snapshot::{GatewayAddress, HostPattern, Resource, TargetPort, Transport};
use meshgate_dataplane::edge::EdgeConfig;
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::client::{Client, get, until};
use crate::http::{one, one_with};
use crate::mesh::Options;
use crate::resources::{blank_gateway, gateway_key, listener, prefix};

#[tokio::test]
async fn a_listener_is_added_and_removed_live() {
    let a = Backend::start("a").await;
    let (mut mesh, first) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    let mut old = Client::h1(first).await;
    assert_eq!(old.get("http://s/x").await.status, 200);
    let second = mesh.reserve();
    let listeners = vec![listener("http", first.port(), None, None), listener("two", second.port(), None, None)];
    mesh.resources.gateway(vec![first.ip()], listeners);
    mesh.resources.route("shop", &[("http", HostPattern::Any), ("two", HostPattern::Any)], vec![prefix("/", "a")]);
    mesh.apply().await;
    assert_eq!(get(second, "http://s/x").await.status, 200);
    assert_eq!(mesh.live.borrow().bound.len(), 2);
    mesh.resources.gateway(vec![first.ip()], vec![listener("two", second.port(), None, None)]);
    mesh.apply().await;
    assert!(TcpStream::connect(first).await.is_err(), "it listens still");
    let bound: Vec<_> = mesh.live.borrow().bound.iter().map(|bound| bound.address).collect();
    assert_eq!(bound, [second]);
    assert_eq!(get(second, "http://s/x").await.status, 200);
    mesh.stop().await;
}

#[tokio::test]
async fn a_port_in_use_is_reported_and_taken_once_it_is_free() {
    let a = Backend::start("a").await;
    let (mut mesh, address) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    // The kernel could give an ephemeral port to another test's socket while it is free.
    let other = (20_000..30_000).find_map(|port| std::net::TcpListener::bind((address.ip(), port)).ok()).unwrap();
    let taken = other.local_addr().unwrap();
    let listeners = vec![listener("http", address.port(), None, None), listener("two", taken.port(), None, None)];
    mesh.resources.gateway(vec![address.ip()], listeners);
    mesh.apply().await;
    {
        let live = mesh.live.borrow();
        assert_eq!(live.bound.len(), 1);
        assert_eq!(live.errors[0].address, Some(taken));
        assert!(live.errors[0].message.contains("already listening"), "{:?}", live.errors);
    }
    assert_eq!(get(address, "http://s/x").await.status, 200);
    drop(other);
    until("the free port is taken", || mesh.live.borrow().errors.is_empty()).await;
    assert_eq!(mesh.live.borrow().bound.len(), 2);
    mesh.stop().await;
}

#[tokio::test]
async fn loopback_gateways_listen_at_the_node_s_number() {
    let a = Backend::start("a").await;
    let config = EdgeConfig { node_number: Some(77), threads: 1, ..EdgeConfig::default() };
    let options = Options { config, ..Options::default() };
    let (mut mesh, _) = one_with(options, &[("a", &a)], vec![prefix("/", "a")]).await;
    let Some(Resource::Gateway(gateway)) = mesh.resources.all.get(&gateway_key()).map(|gateway| (**gateway).clone())
    else {
        panic!("no gateway")
    };
    let port = std::net::TcpListener::bind("127.77.3.1:0").unwrap().local_addr().unwrap().port();
    let moved = meshgate_core::snapshot::Gateway {
        address: GatewayAddress::Loopback(3),
        listeners: vec![listener("http", port, None, None)],
        ..gateway
    };
    mesh.resources.put(gateway_key(), Resource::Gateway(moved));
    mesh.apply().await;
    let address = format!("127.77.3.1:{port}").parse().unwrap();
    assert_eq!(mesh.live.borrow().bound[0].address, address);
    assert_eq!(get(address, "http://s/x").await.status, 200);
    mesh.stop().await;
}

#[tokio::test]
async fn ports_of_a_gateway_may_be_other_ports_of_the_node() {
    let a = Backend::start("a").await;
    let ip = IpAddr::from([127, 77, 4, 1]);
    let six = IpAddr::from(std::net::Ipv6Addr::LOCALHOST);
    let config = EdgeConfig { node_addresses: vec![ip, six], threads: 1, ..EdgeConfig::default() };
    let options = Options { config, ..Options::default() };
    let (mut mesh, _) = one_with(options, &[("a", &a)], vec![prefix("/", "a")]).await;
    let target = std::net::TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap().port();
    let tcp = Transport::Tcp;
    let address = GatewayAddress::Node(vec![TargetPort { port: 80, transport: tcp, target }]);
    let listeners = vec![listener("http", 80, None, None), listener("lost", 81, None, None)];
    let moved = meshgate_core::snapshot::Gateway { generation: 2, address, listeners, ..blank_gateway() };
    mesh.resources.put(gateway_key(), Resource::Gateway(moved));
    mesh.apply().await;
    let address = SocketAddr::new(ip, target);
    {
        let live = mesh.live.borrow();
        let bound: Vec<_> = live.bound.iter().map(|bound| (bound.port, bound.address)).collect();
        assert_eq!(bound, [(80, address), (80, SocketAddr::new(six, target))], "the logical port, and the real ones");
        assert_eq!((live.errors.len(), live.errors[0].port), (1, 81));
    }
    for ip in [ip, six] {
        assert_eq!(get(SocketAddr::new(ip, target), "http://s/x").await.status, 200);
    }
    mesh.stop().await;
}

#[tokio::test]
async fn connections_over_the_limit_are_closed_at_once() {
    let a = Backend::start("a").await;
    let config = EdgeConfig { max_connections: 2, threads: 1, ..EdgeConfig::default() };
    let options = Options { config, ..Options::default() };
    let (mesh, address) = one_with(options, &[("a", &a)], vec![prefix("/", "a")]).await;
    let mut one = Client::h1(address).await;
    let mut two = Client::h1(address).await;
    assert_eq!(one.get("http://s/x").await.status, 200);
    assert_eq!(two.get("http://s/x").await.status, 200);
    let mut three = TcpStream::connect(address).await.unwrap();
    crate::client::read_to_end(&mut three).await;
    assert_eq!(mesh.stats.over_limit.load(Ordering::Relaxed), 1);
    drop(one);
    until("a place is free", || mesh.stats.active.load(Ordering::Relaxed) == 1).await;
    assert_eq!(get(address, "http://s/x").await.status, 200);
    mesh.stop().await;
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn an_extra_address_is_served_as_soon_as_the_node_gets_it() {
    if !crate::namespace::entered("listeners::an_extra_address_is_served_as_soon_as_the_node_gets_it") {
        return;
    }
    let a = Backend::start("a").await;
    let (own, floating) = (IpAddr::from([127, 77, 5, 1]), IpAddr::from([192, 0, 2, 7]));
    let extra_addresses = vec![floating, "2001:db8::7".parse().unwrap(), own];
    let config = EdgeConfig { node_addresses: vec![own], extra_addresses, threads: 1, ..EdgeConfig::default() };
    let (mut mesh, _) = one_with(Options { config, ..Options::default() }, &[("a", &a)], vec![prefix("/", "a")]).await;
    let targets = [Transport::Tcp, Transport::Udp].map(|transport| TargetPort { port: 80, transport, target: 80 });
    let http = listener("http", 80, None, None);
    let udp = meshgate_core::snapshot::Listener {
        name: "udp".into(),
        protocol: meshgate_core::snapshot::Protocol::Udp,
        ..http.clone()
    };
    let (address, listeners) = (GatewayAddress::Node(targets.into()), vec![http, udp]);
    let gateway = meshgate_core::snapshot::Gateway { generation: 2, address, listeners, ..blank_gateway() };
    mesh.resources.put(gateway_key(), Resource::Gateway(gateway));
    mesh.apply().await;
    let live = mesh.live.borrow().clone();
    assert_eq!((live.errors, live.bound.len()), (Vec::new(), 6), "two listeners on three addresses");
    assert!(std::net::TcpListener::bind((floating, 81)).is_err(), "the node does not have it yet");
    let added = std::process::Command::new("ip").args(["address", "add", "192.0.2.7/32", "dev", "lo"]).status();
    assert!(added.unwrap().success());
    for ip in [floating, own] {
        assert_eq!(get(SocketAddr::new(ip, 80), "http://s/x").await.status, 200);
    }
    mesh.stop().await;
}

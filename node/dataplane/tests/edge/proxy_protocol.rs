//! The PROXY protocol: to pods whose Service asks for it, and from load balancers in front.

use std::net::SocketAddr;
use std::sync::Arc;

use meshgate_core::snapshot::{
    AppProtocol, Gateway, Parameters, ProxyProtocol, Resource, Service, ServicePort, SnapshotId,
};
use meshgate_dataplane::edge::EdgeConfig;
use meshgate_dataplane::proxy::PodHost;
use prometheus_client::registry::Registry;
use proxy_header::{Error, ParseConfig, Protocol, ProxiedAddress, ProxyHeader};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::backend::Backend;
use crate::backend_tls::{Authority, acceptor, bundle_key, policy, secure};
use crate::client::{Client, raw};
use crate::http::one_with;
use crate::layer4::{self, exchanged};
use crate::mesh::{Mesh, Options, context};
use crate::resources::{Resources, gateway_key, prefix, service_key};
use crate::serving::{Serving, serving};
use crate::tunnel::Wire;
use crate::udp;

/// A pod that begins with a header's addresses. `tls`: speaks TLS behind the header.
async fn start_pod(tls: Option<TlsAcceptor>) -> Serving {
    serving(move |stream| serve(stream, tls.clone())).await
}

async fn serve(mut stream: TcpStream, tls: Option<TlsAcceptor>) {
    let mut header = Vec::new();
    let said = loop {
        header.push(stream.read_u8().await.unwrap());
        match ProxyHeader::parse(&header, ParseConfig::default()) {
            Ok((parsed, _)) => break said(parsed.proxied_address().unwrap(), Protocol::Stream),
            Err(Error::BufferTooShort) => {}
            Err(error) => panic!("{error} in {header:?}"),
        }
    };
    match tls {
        Some(tls) => answer(tls.accept(stream).await.unwrap(), &said).await,
        None => answer(stream, &said).await,
    }
}

fn said(address: &ProxiedAddress, protocol: Protocol) -> String {
    assert_eq!(address.protocol, protocol);
    format!("{} to {}", address.source, address.destination)
}

/// Answers HTTP as such, and all else with what was said and heard.
async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin, said: &str) {
    let mut heard = Vec::new();
    let mut piece = [0; 4096];
    loop {
        let length = stream.read(&mut piece).await.unwrap_or(0);
        heard.extend_from_slice(&piece[..length]);
        if heard.ends_with(b"\r\n\r\n") {
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", said.len());
            let _ = stream.write_all(&[head.as_bytes(), said.as_bytes()].concat()).await;
            heard.clear();
        }
        if length == 0 {
            let _ = stream.write_all(&[said.as_bytes(), &heard].concat()).await;
            let _ = stream.shutdown().await;
            return;
        }
    }
}

/// The ports of Service `a` ask for headers.
fn told(resources: &mut Resources) {
    let Some(Resource::Service(service)) = resources.all.get(&service_key("a")).map(|service| (**service).clone())
    else {
        panic!("no Service");
    };
    let all = |ports: Vec<ServicePort>| -> Vec<ServicePort> {
        ports.into_iter().map(|port| ServicePort { proxy_protocol: true, ..port }).collect()
    };
    let service = Service { ports: all(service.ports), udp: all(service.udp), ..service };
    resources.put(service_key("a"), Resource::Service(service));
}

/// What reaches the pod: directly, and through the peer of its node.
async fn ways(pod: SocketAddr, prepare: impl Fn(&mut Resources)) -> [(Options, Option<&'static str>, Option<Wire>); 2] {
    let mut far = Resources::at("n2");
    far.service("a", AppProtocol::Http1, &[(pod, Some("n2"))]);
    prepare(&mut far);
    let hosting = context("n2", far.table(9), &Options::default(), &mut Registry::default());
    let (_, applied) = watch::channel(SnapshotId { epoch: 1, rev: 9 });
    let host = || PodHost::new(Arc::clone(&hosting), applied.clone());
    let wire = Wire::between(host(), host()).await;
    let options = Options { remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
    [(Options::default(), None, None), (options, Some("n2"), Some(wire))]
}

async fn end(mesh: Mesh, wire: Option<Wire>) {
    mesh.stop().await;
    if let Some(wire) = wire {
        wire.cut().await;
    }
}

#[tokio::test]
async fn a_pod_is_told_whose_connection_it_gets() {
    let authority = Authority::new();
    for tls in [false, true] {
        let pod = start_pod(tls.then(|| acceptor(&authority, None))).await;
        let prepare = |resources: &mut Resources| {
            told(resources);
            if tls {
                resources.put(bundle_key(), authority.bundle());
                secure(resources, Some(policy()));
            }
        };
        for (options, node, wire) in ways(pod.address, prepare).await {
            let (mut mesh, address) = layer4::one(options, &[("a", 1, &[pod.address])], node).await;
            prepare(&mut mesh.resources);
            mesh.apply().await;
            let stream = TcpStream::connect(address).await.unwrap();
            let expected = format!("{} to {address}hi", stream.local_addr().unwrap());
            let heard = exchanged(stream, b"hi").await.unwrap();
            assert_eq!(String::from_utf8(heard).unwrap(), expected, "TLS {tls}, node {node:?}");
            end(mesh, wire).await;
        }
    }
}

#[tokio::test]
async fn a_request_comes_on_a_connection_of_its_own_client() {
    let pod = start_pod(None).await;
    for (options, node, wire) in ways(pod.address, told).await {
        let (mut mesh, address) = one_with(options, &[], vec![prefix("/", "a")]).await;
        mesh.resources.service("a", AppProtocol::Http1, &[(pod.address, node)]);
        told(&mut mesh.resources);
        mesh.apply().await;
        for _ in 0..3 {
            let stream = TcpStream::connect(address).await.unwrap();
            let expected = format!("{} to {address}", stream.local_addr().unwrap());
            let mut client = Client::h1_over(stream).await;
            for _ in 0..3 {
                assert_eq!(client.get("http://s/").await.text(), expected, "node {node:?}");
            }
        }
        end(mesh, wire).await;
    }
}

#[tokio::test]
async fn each_datagram_says_whose_it_is() {
    let pod = udp::Echo::start("a").await;
    let (mut mesh, address) = udp::one(Options::default(), &[("a", 1, pod.address)], None).await;
    told(&mut mesh.resources);
    mesh.apply().await;
    let client = udp::Client::of(address).await;
    for _ in 0..3 {
        let (_, _, heard) = client.ask(b"hi").await;
        let (header, length) = ProxyHeader::parse(&heard, ParseConfig::default()).unwrap();
        let expected = format!("{} to {address}", client.0.local_addr().unwrap());
        assert_eq!(said(header.proxied_address().unwrap(), Protocol::Datagram), expected);
        assert_eq!(&heard[length..], b"hi");
    }
    mesh.stop().await;
}

/// An edge behind load balancers of a range.
async fn behind(balancers: &str, backend: &Backend) -> (Mesh, SocketAddr) {
    let proxy_protocol_from = [balancers.parse().unwrap()].into();
    let config = EdgeConfig { proxy_protocol_from, ..crate::mesh::impatient() };
    one_with(Options { config, ..Options::default() }, &[("a", backend)], vec![prefix("/", "a")]).await
}

#[tokio::test]
async fn a_load_balancer_says_whose_connection_it_brings() {
    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: s\r\nconnection: close\r\n\r\n";
    let backend = Backend::start("a").await;
    let (mesh, address) = behind("127.0.0.0/8", &backend).await;
    let v2 = |header: ProxyHeader<'_>| {
        let mut bytes = Vec::new();
        header.encode_v2(&mut bytes).unwrap();
        bytes
    };
    let client = ProxiedAddress::stream("192.0.2.7:4711".parse().unwrap(), "192.0.2.1:80".parse().unwrap());
    let tlv = [proxy_header::Tlv::Noop(3_000)];
    for (header, from) in [
        (v2(ProxyHeader::with_address(client.clone())), "192.0.2.7"),
        (v2(ProxyHeader::with_tlvs(Some(client), tlv)), "192.0.2.7"),
        (b"PROXY TCP6 2001:db8::7 2001:db8::1 4711 80\r\n".to_vec(), "2001:db8::7"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127.0.0.1"),
        (v2(ProxyHeader::with_local()), "127.0.0.1"),
    ] {
        let answer = raw(address, &[&header, REQUEST].concat()).await;
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        assert!(answer.contains(&format!("\nx-forwarded-for: {from}")), "{from}: {answer}");
    }
    // In pieces, with a byte of the request behind it.
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    for byte in [b"PROXY TCP4 192.0.2.9 192.0.2.1 4711 80\r\n", REQUEST].concat() {
        stream.write_all(&[byte]).await.unwrap();
    }
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.contains("\nx-forwarded-for: 192.0.2.9"), "{answer}");
    for without in [REQUEST, b"PROXY TCP4 1.2.3.4 nonsense\r\n", b"PROXY TCP4 ", b""] {
        assert_eq!(raw(address, without).await, "", "a load balancer must say it");
    }
    mesh.stop().await;
    // From anybody else a header is none.
    let (mesh, address) = behind("10.0.0.0/8", &backend).await;
    assert!(raw(address, REQUEST).await.starts_with("HTTP/1.1 200 "));
    let forged = [b"PROXY TCP4 192.0.2.7 192.0.2.1 4711 80\r\n", REQUEST].concat();
    assert!(raw(address, &forged).await.starts_with("HTTP/1.1 400 "));
    mesh.stop().await;
}

#[tokio::test]
async fn a_gateway_s_own_setting_replaces_the_peer_s() {
    const REQUEST: &[u8] = b"POST / HTTP/1.1\r\nhost: s\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    let with_header = [b"PROXY TCP4 192.0.2.7 192.0.2.1 4711 80\r\n", REQUEST].concat();
    let backend = Backend::start("a").await;
    // The client that the backend is told of, or else the status. The first byte, `P` in both, arrives by itself.
    let client_of = async |address: SocketAddr, bytes: &[u8]| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&bytes[..1]).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(30)).await;
        let mut answer = String::new();
        let _ = stream.write_all(&bytes[1..]).await;
        let _ = stream.read_to_string(&mut answer).await;
        let told = answer.lines().find_map(|line| line.strip_prefix("x-forwarded-for: "));
        told.or(answer.split(' ').nth(1)).unwrap_or("closed").to_owned()
    };
    for (of_peer, from, optional, expected) in [
        ("10.0.0.0/8", Some("127.0.0.0/8"), false, ["192.0.2.7", "closed"]),
        ("10.0.0.0/8", Some("127.0.0.0/8"), true, ["192.0.2.7", "127.0.0.1"]),
        ("127.0.0.0/8", Some("10.0.0.0/8"), true, ["400", "127.0.0.1"]),
        ("127.0.0.0/8", None, false, ["400", "127.0.0.1"]),
    ] {
        let config =
            EdgeConfig { proxy_protocol_from: [of_peer.parse().unwrap()].into(), threads: 1, ..EdgeConfig::default() };
        let options = Options { config, ..Options::default() };
        let (mut mesh, address) = one_with(options, &[("a", &backend)], vec![prefix("/", "a")]).await;
        let Resource::Gateway(gateway) = &*mesh.resources.all[&gateway_key()] else { panic!("a Gateway") };
        let own = ProxyProtocol { from: from.iter().map(|range| range.parse().unwrap()).collect(), optional };
        let parameters = Parameters { proxy_protocol: Some(own), ..Parameters::default() };
        mesh.resources.put(gateway_key(), Resource::Gateway(Gateway { parameters, ..gateway.clone() }));
        mesh.apply().await;
        let got = [client_of(address, &with_header).await, client_of(address, REQUEST).await];
        assert_eq!(got, expected, "{of_peer} {from:?} {optional}");
        mesh.stop().await;
    }
}

#[tokio::test]
#[ignore = "needs root, nft and ip"]
async fn a_pod_is_told_the_address_of_the_gateway_s_service() {
    use meshgate_core::snapshot::{GatewayAddress, TargetPort, Transport};

    if !crate::namespace::entered("proxy_protocol::a_pod_is_told_the_address_of_the_gateway_s_service") {
        return;
    }
    // What kube-proxy does for a load balancer's address.
    let rules = "add table ip t; add chain ip t out { type nat hook output priority -100; }; \
                 add rule ip t out ip daddr 127.77.9.9 tcp dport 80 dnat to 127.77.9.1:20080";
    assert!(std::process::Command::new("nft").arg(rules).status().unwrap().success());
    let pod = start_pod(None).await;
    let config = EdgeConfig { node_addresses: vec![[127, 77, 9, 1].into()], threads: 1, ..EdgeConfig::default() };
    let (mut mesh, _) = one_with(Options { config, ..Options::default() }, &[], vec![prefix("/", "a")]).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(pod.address, None)]);
    told(&mut mesh.resources);
    let address = GatewayAddress::Node(vec![TargetPort { port: 80, transport: Transport::Tcp, target: 20_080 }]);
    let Resource::Gateway(mut gateway) = (*mesh.resources.all[&gateway_key()]).clone() else { panic!("a Gateway") };
    (gateway.address, gateway.listeners[0].port) = (address, 80);
    mesh.resources.put(gateway_key(), Resource::Gateway(gateway));
    mesh.apply().await;
    for (dialled, told) in [("127.77.9.9:80", "127.77.9.9:80"), ("127.77.9.1:20080", "127.77.9.1:80")] {
        let stream = TcpStream::connect(dialled).await.unwrap();
        let expected = format!("{} to {told}", stream.local_addr().unwrap());
        assert_eq!(Client::h1_over(stream).await.get("http://s/").await.text(), expected);
    }
    mesh.stop().await;
}

//! Pods that speak TLS (BackendTLSPolicy) behind TLSRoutes and TCPRoutes.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use meshgate_core::snapshot::{
    AppProtocol, Authorities, BackendTls, HostPattern, Kind, Listener, Protocol, SnapshotId,
};
use meshgate_dataplane::proxy::PodHost;
use meshgate_identity::KeyStore;
use prometheus_client::registry::Registry;
use rustls::version::TLS13;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::backend_tls::{Authority, acceptor, bundle_key, policy, secure, show};
use crate::client::until;
use crate::layer4::{exchanged, listening, stream_route};
use crate::mesh::{Mesh, Options, context};
use crate::resources::{Resources, listener};
use crate::serving::{Serving, serving};
use crate::tls::{certificate, connect, keep};
use crate::tunnel::Wire;

/// A pod that speaks TLS and no HTTP: says the server name it was asked for and what it was shown, then
/// what it hears, and `end` after the client's end.
async fn start_pod(acceptor: TlsAcceptor) -> Serving {
    serving(move |stream| echo(acceptor.clone(), stream)).await
}

async fn echo(acceptor: TlsAcceptor, stream: TcpStream) -> std::io::Result<()> {
    let mut stream = acceptor.accept(stream).await?;
    let session = stream.get_ref().1;
    let shown = session.peer_certificates().map_or(0, <[_]>::len);
    let said = format!("{} {shown} {:?}:", session.server_name().unwrap_or_default(), session.alpn_protocol());
    stream.write_all(said.as_bytes()).await?;
    let mut buffer = vec![0; 64 * 1024];
    loop {
        match stream.read(&mut buffer).await? {
            0 => break,
            length => stream.write_all(&buffer[..length]).await?,
        }
    }
    stream.write_all(b"end").await?;
    stream.shutdown().await
}

/// What a pod answers that was shown so many certificates.
fn answer(shown: usize, bytes: &[u8]) -> Vec<u8> {
    [format!("pods.test {shown} None:").as_bytes(), bytes, b"end"].concat()
}

/// TLS that ends here, TLS that ends at the pod, and TCP, all to Service `a`.
struct Edge {
    mesh: Mesh,
    tls: SocketAddr,
    tcp: SocketAddr,
}

impl Edge {
    async fn start(options: Options, pod: SocketAddr, node: Option<&str>, authority: &Authority) -> Edge {
        let mut mesh = Mesh::start(options);
        let (tls, tcp) = (mesh.reserve(), mesh.reserve());
        let ends = listener("ends", tls.port(), Some("ends.example"), Some("ends"));
        let through = listener("through", tls.port(), Some("through.example"), None);
        let listeners = vec![
            Listener { protocol: Protocol::Tls, ..ends },
            Listener { protocol: Protocol::TlsPassthrough, ..through },
            listening("tcp", tcp.port(), Protocol::Tcp),
        ];
        mesh.resources.gateway(vec![tls.ip()], listeners);
        let exact = |name: &str| HostPattern::Exact(name.to_owned());
        let to = &[("a", 1)];
        stream_route(&mut mesh.resources, Kind::TlsRoute, "ends", exact("ends.example"), to);
        stream_route(&mut mesh.resources, Kind::TlsRoute, "through", exact("through.example"), to);
        stream_route(&mut mesh.resources, Kind::TcpRoute, "tcp", HostPattern::Any, to);
        mesh.resources.service("a", AppProtocol::Http1, &[(pod, node)]);
        let (made, key) = certificate("ends.example");
        keep(&mesh.keys, &made, &key);
        mesh.resources.certificate("ends", made);
        mesh.resources.put(bundle_key(), authority.bundle());
        secure(&mut mesh.resources, Some(policy()));
        mesh.apply().await;
        Edge { mesh, tls, tcp }
    }

    /// Sends bytes through the listener where TLS ends, and through that of TCP.
    async fn exchange(&self, bytes: &[u8]) -> [std::io::Result<Vec<u8>>; 2] {
        let tls = async { exchanged(connect(self.tls, "ends.example", &[], &TLS13).await?, bytes).await };
        let tcp = async { exchanged(TcpStream::connect(self.tcp).await?, bytes).await };
        [tls.await, tcp.await]
    }
}

#[tokio::test]
async fn streams_are_encrypted_again_on_their_way_to_the_pod() {
    let (authority, clients) = (Authority::new(), Authority::new());
    let pod = start_pod(acceptor(&authority, None)).await;
    let mut edge = Edge::start(Options::default(), pod.address, None, &authority).await;
    let large: Vec<u8> = (0..3_000_000u32).map(|n| n as u8).collect();
    for bytes in [&b""[..], b"hi", &large] {
        for said in edge.exchange(bytes).await {
            assert!(said.unwrap() == answer(0, bytes), "{} bytes", bytes.len());
        }
    }
    // TLS that ends at the pod is the client's own, whatever the policy.
    let error = connect(edge.tls, "through.example", &[], &TLS13).await.map(drop);
    error.expect("the pod's own handshake");
    let pod = start_pod(acceptor(&authority, Some(&clients))).await;
    edge.mesh.resources.endpoints("a", &[(pod.address, None)]);
    show(&mut edge.mesh.resources, &edge.mesh.keys, &clients);
    edge.mesh.apply().await;
    for said in edge.exchange(b"hi").await {
        assert_eq!(said.unwrap(), answer(1, b"hi"), "the Gateway's certificate is shown");
    }
    edge.mesh.stop().await;
}

/// Takes connections and keeps what the first bytes of each are.
async fn listens() -> (SocketAddr, tokio::sync::mpsc::Receiver<Vec<u8>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (heard, all) = tokio::sync::mpsc::channel(64);
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut buffer = vec![0; 5];
            let _ = stream.read_exact(&mut buffer).await;
            let _ = heard.send(buffer).await;
        }
    });
    (address, all)
}

#[tokio::test]
async fn a_pod_that_is_not_whom_the_policy_means_hears_nothing() {
    let (authority, other) = (Authority::new(), Authority::new());
    let (deaf, mut heard) = listens().await;
    let mut edge = Edge::start(Options::default(), deaf, None, &authority).await;
    for said in edge.exchange(b"secret").await {
        assert!(said.map_or(true, |said| said.is_empty()));
    }
    for _ in 0..2 {
        let first = heard.recv().await.unwrap();
        assert_eq!(first[..2], [22, 3], "a TLS handshake, and no byte in the clear: {first:?}");
    }
    let pod = start_pod(acceptor(&authority, None)).await;
    edge.mesh.resources.endpoints("a", &[(pod.address, None)]);
    edge.mesh.resources.put(bundle_key(), other.bundle());
    edge.mesh.apply().await;
    for said in edge.exchange(b"secret").await {
        assert!(said.map_or(true, |said| said.is_empty()), "its authority is another one");
    }
    until("both are counted", || edge.mesh.metrics().contains("reason=\"upstream_tls_failed\"} 2")).await;
    let nobody = BackendTls { authorities: Authorities::Bundles(vec![]), ..policy() };
    secure(&mut edge.mesh.resources, Some(nobody));
    edge.mesh.apply().await;
    for said in edge.exchange(b"secret").await {
        assert!(said.map_or(true, |said| said.is_empty()), "nobody is trusted");
    }
    until("both are counted", || edge.mesh.metrics().contains("reason=\"backend_tls\"} 1")).await;
    edge.mesh.stop().await;
}

#[tokio::test]
async fn the_peer_of_the_pods_node_encrypts_its_streams() {
    let (authority, clients) = (Authority::new(), Authority::new());
    let pod = start_pod(acceptor(&authority, Some(&clients))).await;
    let folder = tempfile::tempdir().unwrap();
    let keys = Arc::new(KeyStore::in_folder(folder.path().join("keys")).unwrap());
    let mut far = Resources::at("n2");
    far.gateway(vec![IpAddr::from([127, 0, 0, 9])], Vec::new());
    far.service("a", AppProtocol::Http1, &[(pod.address, Some("n2"))]);
    far.put(bundle_key(), authority.bundle());
    secure(&mut far, Some(policy()));
    show(&mut far, &keys, &clients);
    let options = Options { keys: Some(keys), ..Options::default() };
    let hosting = context("n2", far.table(9), &options, &mut Registry::default());
    let (_newer, applied) = watch::channel(SnapshotId { epoch: 1, rev: 9 });
    let host = || PodHost::new(Arc::clone(&hosting), applied.clone());
    let wire = Wire::between(host(), host()).await;
    let options = Options { remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
    let edge = Edge::start(options, pod.address, Some("n2"), &authority).await;
    let large = vec![7; 1_000_000];
    for bytes in [&b"hi"[..], &large] {
        for said in edge.exchange(bytes).await {
            assert!(said.unwrap() == answer(1, bytes), "{} bytes", bytes.len());
        }
    }
    assert!(edge.mesh.metrics().contains("meshgate_picks_total{via=\"tunnel\"} 4"), "{}", edge.mesh.metrics());
    // A host whose table asks for no TLS does not go without it.
    secure(&mut far, None);
    hosting.table.store(Arc::new(far.update(&hosting.table.load(), 10)));
    for said in edge.exchange(b"hi").await {
        assert!(said.map_or(true, |said| said.is_empty()));
    }
    edge.mesh.stop().await;
    wire.cut().await;
}

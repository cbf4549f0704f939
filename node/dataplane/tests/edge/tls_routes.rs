//! TLS listeners: HTTPS, TLS termination and TLS passthrough on one port.

use std::net::SocketAddr;
use std::sync::Arc;

use meshgate_core::snapshot::{AppProtocol, HostPattern, Kind, Listener, Protocol};
use rcgen::KeyPair;
use rustls::ClientConnection;
use rustls::version::{TLS12, TLS13};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::backend::Backend;
use crate::client::{Client, until};
use crate::layer4::{Echo, exchanged, listening, stream_route};
use crate::mesh::{Mesh, Options, impatient};
use crate::resources::{listener, prefix};
use crate::tls::{certificate, client, connect, failed, keep};

/// A pod where TLS ends: says what it hears, and the server name.
pub async fn tls_pod() -> (SocketAddr, Vec<u8>) {
    let (certificate, key): (_, KeyPair) = certificate("through.example");
    let chain = vec![CertificateDer::from(certificate.chain[0].clone())];
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let mut stream = acceptor.accept(stream).await?;
                let name = stream.get_ref().1.server_name().unwrap_or_default().to_owned();
                let mut all = Vec::new();
                stream.read_to_end(&mut all).await?;
                stream.write_all(&[name.as_bytes(), &all].concat()).await?;
                stream.shutdown().await
            });
        }
    });
    (address, certificate.chain[0].clone())
}

/// A port with `https.example`, `ends.example` and `*.example` (which ends at the pod).
async fn mixed(options: Options) -> (Mesh, SocketAddr, Vec<u8>, (Backend, Echo)) {
    let (web, plain) = (Backend::start("web").await, Echo::start("plain").await);
    let (pod, shown) = tls_pod().await;
    let mut mesh = Mesh::start(options);
    let address = mesh.reserve();
    let port = address.port();
    let ends = Listener { protocol: Protocol::Tls, ..listener("ends", port, Some("ends.example"), Some("ends")) };
    let wild = HostPattern::Wildcard("example".into());
    let through = Listener { hostname: wild.clone(), ..listening("through", port, Protocol::TlsPassthrough) };
    let listeners = vec![listener("https", port, Some("https.example"), Some("https")), ends, through];
    mesh.resources.gateway(vec![address.ip()], listeners);
    let exact = |name: &str| HostPattern::Exact(name.to_owned());
    mesh.resources.route("web", &[("https", exact("https.example"))], vec![prefix("/", "web")]);
    stream_route(&mut mesh.resources, Kind::TlsRoute, "ends", exact("ends.example"), &[("plain", 1)]);
    stream_route(&mut mesh.resources, Kind::TlsRoute, "through", exact("through.example"), &[("pod", 1)]);
    for (name, address) in [("web", web.address), ("plain", plain.address), ("pod", pod)] {
        mesh.resources.service(name, AppProtocol::Http1, &[(address, None)]);
    }
    for name in ["https", "ends"] {
        let (made, key) = certificate(&format!("{name}.example"));
        keep(&mesh.keys, &made, &key);
        mesh.resources.certificate(name, made);
    }
    mesh.apply().await;
    (mesh, address, shown, (web, plain))
}

#[tokio::test]
async fn a_server_name_chooses_who_ends_the_tls() {
    let (mesh, address, shown, _backends) = mixed(Options::default()).await;
    for version in [&TLS13, &TLS12] {
        let stream = connect(address, "https.example", &[b"h2"], version).await.unwrap();
        assert_eq!(Client::h2_over(stream).await.get("https://https.example/x").await.status, 200);
        let stream = connect(address, "https.example", &[b"http/1.1"], version).await.unwrap();
        let mut client = Client::h1_over(stream).await;
        assert_eq!(client.get("https://https.example/x").await.status, 200);
        assert_eq!(client.get("https://ends.example/x").await.status, 421, "of another listener");

        let stream = connect(address, "ends.example", &[b"h2", b"http/1.1"], version).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), None, "nobody here speaks HTTP");
        assert_eq!(exchanged(stream, b"hi").await.unwrap(), b"plainhiend");

        let stream = connect(address, "through.example", &[], version).await.unwrap();
        assert_eq!(stream.get_ref().1.peer_certificates().unwrap()[0].as_ref(), shown);
        let large = vec![b'l'; 1_000_000];
        let answer = exchanged(stream, &large).await.unwrap();
        assert_eq!((&answer[..15], answer.len()), (&b"through.example"[..], 1_000_015));
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_name_without_a_route_is_refused_by_the_connections_end() {
    let (mut mesh, address, _, _backends) = mixed(Options::default()).await;
    for (refused, name) in (1..).zip(["other.example", "example.org"]) {
        let error = connect(address, name, &[], &TLS13).await.unwrap_err();
        let alert = error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>());
        assert!(!alert, "{name}: an end or a reset, no alert: {error:?}");
        until(name, || mesh.metrics().contains(&failed("unknown_sni", refused))).await;
    }
    // A pod that is gone: the same, also where TLS would end here.
    mesh.resources.endpoints("pod", &[]);
    mesh.apply().await;
    assert!(connect(address, "through.example", &[], &TLS13).await.is_err());
    mesh.stop().await;
}

fn hello(name: &str) -> Vec<u8> {
    let config = Arc::new(client(&TLS13, &[]).with_no_client_auth());
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut connection = ClientConnection::new(config, name).unwrap();
    let mut bytes = Vec::new();
    connection.write_tls(&mut bytes).unwrap();
    bytes
}

#[tokio::test]
async fn a_hello_may_come_in_pieces_and_must_come_in_time() {
    let (mesh, address, _, _backends) = mixed(Options { config: impatient(), ..Options::default() }).await;
    let whole = hello("through.example");
    // Records of a hundred bytes, written byte by byte.
    let parts = whole[5..].chunks(100).flat_map(|part| [&[22, 3, 1, 0, part.len() as u8][..], part].concat());
    for bytes in [whole.clone(), parts.collect()] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        for byte in bytes {
            stream.write_all(&[byte]).await.unwrap();
        }
        let mut head = [0; 6];
        stream.read_exact(&mut head).await.unwrap();
        assert_eq!((head[0], head[5]), (22, 2), "the pod's ServerHello");
    }
    for (bytes, reason) in [(&whole[..40], "timeout"), (&b"GET / HTTP/1.1\r\n\r\n"[..], "protocol")] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        let mut all = Vec::new();
        let _ = stream.read_to_end(&mut all).await;
        assert!(all.is_empty(), "{reason}");
        until(reason, || mesh.metrics().contains(&failed(reason, 1))).await;
    }
    mesh.stop().await;
}

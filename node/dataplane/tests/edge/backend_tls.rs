//! Pods that speak TLS (BackendTLSPolicy), directly and through the tunnel.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use meshgate_core::snapshot::{
    AppProtocol, Authorities, BackendTls, Certificate, Extensions, Gateway, Key, Kind, Resource, RoutePolicy, Service,
    SnapshotId, SubjectName, TrustBundle,
};
use meshgate_dataplane::proxy::{PodHost, UpstreamTls};
use meshgate_identity::KeyStore;
use prometheus_client::registry::Registry;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PublicKeyData, SanType};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::client::Client;
use crate::http::one_with;
use crate::mesh::{Direct, Mesh, Options, context};
use crate::resources::{Resources, certificate_key, gateway_key, prefix, route_policy_key, service_key};
use crate::serving::{Serving, serving};
use crate::tls::keep;

/// An authority. All have one name, so that only signatures tell them apart.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "gatewayapi");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Authority(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn issue(&self, dns: &[&str], uri: Option<&str>) -> (CertificateDer<'static>, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let names: Vec<String> = dns.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.subject_alt_names.extend(uri.map(|uri| SanType::URI(uri.try_into().unwrap())));
        (params.signed_by(&key, &self.0).unwrap().der().clone(), key)
    }

    pub fn bundle(&self) -> Resource {
        Resource::TrustBundle(TrustBundle { certificates: vec![self.0.der().to_vec()], revocations: Vec::new() })
    }
}

/// A pod that answers with what it knows of the connection; wants a certificate of `clients`, if that is given. Counts
/// handshakes.
pub async fn start_pod(authority: &Authority, clients: Option<&Authority>) -> (Serving, Arc<AtomicUsize>) {
    let acceptor = acceptor(authority, clients);
    let handshakes: Arc<AtomicUsize> = Arc::default();
    let count = Arc::clone(&handshakes);
    (serving(move |stream| serve(acceptor.clone(), stream, Arc::clone(&count))).await, handshakes)
}

/// TLS of `pods.test`; wants a certificate of `clients`, if that is given.
pub fn acceptor(authority: &Authority, clients: Option<&Authority>) -> TlsAcceptor {
    let (leaf, key) = authority.issue(&["pods.test", "other.test"], Some("spiffe://mesh/pod"));
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions().unwrap();
    let builder = match clients {
        Some(clients) => {
            let mut roots = RootCertStore::empty();
            roots.add(clients.0.der().clone()).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            builder.with_client_cert_verifier(verifier.build().unwrap())
        }
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_single_cert(vec![leaf], key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

async fn serve(acceptor: TlsAcceptor, stream: tokio::net::TcpStream, count: Arc<AtomicUsize>) {
    let Ok(stream) = acceptor.accept(stream).await else { return };
    count.fetch_add(1, Ordering::Relaxed);
    let session = stream.get_ref().1;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let alpn = session.alpn_protocol().map(text).unwrap_or_default();
    let shown = session.peer_certificates().map(|chain| chain.len());
    let said = format!("sni={} alpn={alpn} shown={shown:?}", session.server_name().unwrap_or_default());
    let answer = move |request: Request<hyper::body::Incoming>| {
        let said = said.clone();
        async move {
            let read = request.into_body().collect().await.map_or(0, |body| body.to_bytes().len());
            Ok::<_, hyper::Error>(Response::new(Full::new(Bytes::from(format!("{said} read={read}")))))
        }
    };
    let stream_is_h2 = alpn == "h2";
    let stream = TokioIo::new(stream);
    if stream_is_h2 {
        let _ = http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service_fn(answer)).await;
    } else {
        let _ = http1::Builder::new().serve_connection(stream, service_fn(answer)).await;
    }
}

pub fn bundle_key() -> Key {
    Key::new(Kind::TrustBundle, "default", "configmap/pods")
}

pub fn policy() -> BackendTls {
    let authorities = Authorities::Bundles(vec![bundle_key()]);
    BackendTls {
        hostname: "pods.test".to_owned(),
        names: Vec::new(),
        authorities,
        client_certificate: None,
        any_gateway: false,
    }
}

/// Puts a policy on Service `a`.
pub fn secure(resources: &mut Resources, tls: Option<BackendTls>) {
    let Some(Resource::Service(service)) = resources.all.get(&service_key("a")).map(|service| (**service).clone())
    else {
        panic!("no Service");
    };
    let ports =
        service.ports.iter().cloned().map(|port| meshgate_core::snapshot::ServicePort { tls: tls.clone(), ..port });
    let service = Service { ports: ports.collect(), ..service };
    resources.put(service_key("a"), Resource::Service(service));
}

async fn start(options: Options, pod: &Serving, app: AppProtocol, node: Option<&str>) -> (Mesh, SocketAddr) {
    let (mut mesh, address) = one_with(options, &[], vec![prefix("/", "a")]).await;
    mesh.resources.service("a", app, &[(pod.address, node)]);
    (mesh, address)
}

async fn ask(address: SocketAddr) -> (u16, String) {
    let answer = Client::h1(address).await.get("http://shop.example/x").await;
    (answer.status.as_u16(), answer.text())
}

#[tokio::test]
async fn pods_are_spoken_to_over_tls_in_what_their_port_says() {
    let authority = Authority::new();
    let (pod, handshakes) = start_pod(&authority, None).await;
    for (app, alpn) in [(AppProtocol::Http1, "http/1.1"), (AppProtocol::H2c, "h2")] {
        let (mut mesh, address) = start(Options::default(), &pod, app, None).await;
        mesh.resources.put(bundle_key(), authority.bundle());
        secure(&mut mesh.resources, Some(policy()));
        mesh.apply().await;
        let before = handshakes.load(Ordering::Relaxed);
        let mut client = Client::h1(address).await;
        for size in [0, 9, 3_000_000] {
            let body = Bytes::from(vec![7; size]);
            let answer = client.send(Method::POST, "http://s/x", &[], body).await.unwrap();
            assert_eq!(answer.text(), format!("sni=pods.test alpn={alpn} shown=None read={size}"));
        }
        assert_eq!(handshakes.load(Ordering::Relaxed) - before, 1, "one connection serves them all");
        mesh.stop().await;
    }
}

#[tokio::test]
async fn who_is_not_who_was_meant_gets_nothing() {
    let (authority, other) = (Authority::new(), Authority::new());
    let (pod, _) = start_pod(&authority, None).await;
    let (mut mesh, address) = start(Options::default(), &pod, AppProtocol::Http1, None).await;
    mesh.resources.put(bundle_key(), authority.bundle());
    let names = |names: &[SubjectName]| BackendTls { names: names.to_vec(), hostname: "sni.test".into(), ..policy() };
    let (dns, uri) = (|name: &str| SubjectName::Dns(name.into()), |uri: &str| SubjectName::Uri(uri.into()));
    let cases = [
        (policy(), 200),
        (BackendTls { hostname: "wrong.test".into(), ..policy() }, 503),
        (names(&[dns("other.test")]), 200),
        (names(&[uri("spiffe://mesh/pod")]), 200),
        (names(&[uri("spiffe://mesh/x"), dns("pods.test")]), 200),
        (names(&[uri("spiffe://mesh/x"), dns("*.test")]), 503),
        (names(&[dns("sni.test")]), 503),
        (BackendTls { authorities: Authorities::Bundles(vec![]), ..policy() }, 500),
        (policy(), 200),
    ];
    for (tls, status) in cases {
        let shown = format!("{tls:?}");
        secure(&mut mesh.resources, Some(tls));
        mesh.apply().await;
        assert_eq!(ask(address).await.0, status, "{shown}");
    }
    secure(&mut mesh.resources, Some(BackendTls { authorities: Authorities::System, ..policy() }));
    mesh.apply().await;
    assert!(ask(address).await.0 >= 500, "whomever the system trusts");
    secure(&mut mesh.resources, Some(policy()));
    // What a bundle holds decides, not what it is called; and no connection of before is used again.
    mesh.resources.put(bundle_key(), other.bundle());
    mesh.apply().await;
    assert_eq!(ask(address).await.0, 503);
    mesh.resources.put(bundle_key(), authority.bundle());
    mesh.apply().await;
    assert_eq!(ask(address).await.0, 200);
    secure(&mut mesh.resources, None);
    mesh.apply().await;
    assert_ne!(ask(address).await.0, 200, "the pod speaks nothing but TLS");
    mesh.stop().await;
}

/// A Gateway that shows a certificate.
pub fn show(resources: &mut Resources, keys: &KeyStore, clients: &Authority) {
    let (leaf, key) = clients.issue(&["gateway.test"], None);
    let hash = digest(&SHA256, &key.subject_public_key_info());
    let certificate = Certificate {
        chain: vec![leaf.to_vec()],
        key_hash: hash.as_ref().try_into().unwrap(),
        dns_names: Vec::new(),
        not_after: i64::MAX,
    };
    keep(keys, &certificate, &key);
    resources.certificate("client", certificate);
    let Some(Resource::Gateway(gateway)) = resources.all.get(&gateway_key()).map(|gateway| (**gateway).clone()) else {
        panic!("no Gateway");
    };
    let gateway = Gateway { client_certificate: Some(certificate_key("client")), ..gateway };
    resources.put(gateway_key(), Resource::Gateway(gateway));
}

#[tokio::test]
async fn a_gateway_shows_its_certificate() {
    let (authority, clients) = (Authority::new(), Authority::new());
    let (pod, _) = start_pod(&authority, Some(&clients)).await;
    let (mut mesh, address) = start(Options::default(), &pod, AppProtocol::Http1, None).await;
    mesh.resources.put(bundle_key(), authority.bundle());
    secure(&mut mesh.resources, Some(policy()));
    mesh.apply().await;
    assert!(ask(address).await.0 >= 500, "nothing is shown");
    show(&mut mesh.resources, &mesh.keys, &clients);
    mesh.apply().await;
    assert_eq!(ask(address).await, (200, "sni=pods.test alpn=http/1.1 shown=Some(1) read=0".to_owned()));
    mesh.stop().await;
}

#[tokio::test]
async fn the_peer_of_the_pods_node_speaks_tls() {
    let (authority, clients) = (Authority::new(), Authority::new());
    let (pod, handshakes) = start_pod(&authority, Some(&clients)).await;
    // The host has all resources, as any peer.
    let folder = tempfile::tempdir().unwrap();
    let keys = Arc::new(KeyStore::in_folder(folder.path().join("keys")).unwrap());
    let mut far = Resources::at("n2");
    far.gateway(vec![IpAddr::from([127, 0, 0, 9])], Vec::new());
    far.service("a", AppProtocol::Http1, &[(pod.address, Some("n2"))]);
    far.put(bundle_key(), authority.bundle());
    secure(&mut far, Some(policy()));
    show(&mut far, &keys, &clients);
    let options = Options { keys: Some(keys), ..Options::default() };
    let hosting = context("n2", far.table(1), &options, &mut Registry::default());
    let (newer, applied) = watch::channel(SnapshotId { epoch: 1, rev: 1 });
    let remote = Arc::new(Direct(PodHost::new(Arc::clone(&hosting), applied)));
    let options = Options { remote, expected: vec!["n2"], ..Options::default() };
    let (mut mesh, address) = start(options, &pod, AppProtocol::Http1, Some("n2")).await;
    mesh.resources.put(bundle_key(), authority.bundle());
    secure(&mut mesh.resources, Some(policy()));
    mesh.apply().await;
    // The host must have seen as much as the sender before it decides.
    hosting.table.store(Arc::new(far.update(&hosting.table.load(), 9)));
    newer.send_replace(SnapshotId { epoch: 1, rev: 9 });
    for _ in 0..3 {
        assert_eq!(ask(address).await, (200, "sni=pods.test alpn=http/1.1 shown=Some(1) read=0".to_owned()));
    }
    assert_eq!(handshakes.load(Ordering::Relaxed), 1, "the host keeps its connection");
    // A host whose table asks for no TLS does not go without it.
    secure(&mut far, None);
    hosting.table.store(Arc::new(far.update(&hosting.table.load(), 10)));
    assert_eq!(ask(address).await.0, 503);
    assert_eq!(handshakes.load(Ordering::Relaxed), 1);
    mesh.stop().await;
}

/// The edge and the peer of a pod's node both get their configuration from [`UpstreamTls`].
#[tokio::test]
async fn only_an_ingress_class_presents_the_certificate_of_a_service_port() {
    let (authority, clients) = (Authority::new(), Authority::new());
    let (pod, _) = start_pod(&authority, Some(&clients)).await;
    let folder = tempfile::tempdir().unwrap();
    let keys = Arc::new(KeyStore::in_folder(folder.path().join("keys")).unwrap());
    let mut resources = Resources::at("n2");
    let addresses = vec![IpAddr::from([127, 0, 0, 9])];
    resources.gateway(addresses.clone(), Vec::new());
    show(&mut resources, &keys, &clients);
    // The certificate stays, but the Gateway no longer names it.
    resources.gateway(addresses, Vec::new());
    resources.service("a", AppProtocol::Http1, &[(pod.address, Some("n2"))]);
    resources.put(bundle_key(), authority.bundle());
    assert_eq!(resources.table(1).certificates().count(), 0);
    let tls = BackendTls { client_certificate: Some(certificate_key("client")), ..policy() };
    secure(&mut resources, Some(tls.clone()));
    let (table, upstream) = (resources.table(2), UpstreamTls::new(Some(keys)));
    assert_eq!(table.certificates().count(), 1, "every peer fetches its key");
    let class = |name: &str| Key::new(Kind::Gateway, "", name);
    for (gateway, is_presented) in [(class("nginx"), true), (class(""), false), (gateway_key(), false)] {
        let config = upstream.get(&table, &tls, &gateway).unwrap();
        let stream = tokio::net::TcpStream::connect(pod.address).await.unwrap();
        let mut stream =
            TlsConnector::from(Arc::clone(&config.http1)).connect(config.name.clone(), stream).await.unwrap();
        // A pod that misses the certificate ends the connection after the handshake.
        let mut answer = Vec::new();
        let _ = stream.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
        let _ = stream.read_to_end(&mut answer).await;
        assert_eq!(String::from_utf8_lossy(&answer).contains("shown=Some(1)"), is_presented, "{gateway}");
    }
}

#[tokio::test]
async fn a_policy_sends_unverified_tls_also_through_the_tunnel_unless_the_port_verifies() {
    let (pod, _) = start_pod(&Authority::new(), None).await;
    for node in [None, Some("n2")] {
        let mut far = Resources::at("n2");
        far.service("a", AppProtocol::Http1, &[(pod.address, Some("n2"))]);
        let hosting = context("n2", far.table(9), &Options::default(), &mut Registry::default());
        let (_newer, applied) = watch::channel(SnapshotId { epoch: 1, rev: 9 });
        let remote = Arc::new(Direct(PodHost::new(Arc::clone(&hosting), applied)));
        let options = Options { remote, expected: vec!["n2"], ..Options::default() };
        let (mut mesh, address) = start(options, &pod, AppProtocol::Http1, node).await;
        let mut extensions = Extensions::default();
        extensions.settings.uses_unverified_tls = Some(true);
        mesh.resources.listener_policy("tls", RoutePolicy::default());
        mesh.resources.extensions.insert(route_policy_key("tls"), extensions);
        mesh.apply().await;
        let (status, text) = ask(address).await;
        assert!(status == 200 && text.contains("alpn="), "on {node:?}: {status} {text}");

        for resources in [&mut mesh.resources, &mut far] {
            resources.put(bundle_key(), Authority::new().bundle());
            secure(resources, Some(policy()));
        }
        hosting.table.store(Arc::new(far.update(&hosting.table.load(), 10)));
        mesh.apply().await;
        assert!(ask(address).await.0 >= 500, "on {node:?}");
        mesh.stop().await;
    }
}

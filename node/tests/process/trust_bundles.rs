//! ClusterTrustBundles verify backends and clients, from a folder and from a real API server.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime};

use meshgate_core::object::ObjectKind;
use meshgate_testkit::manifests::{self, gateway_class};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};
use serde_json::{Value, json};

use crate::admin::manifest;
use crate::api_server::Server;
use crate::namespace::{in_new_namespace, ip};
use crate::peer::{HTTP, Peer, declare, route};
use crate::support::{connect, exchange, get};

/// The name of a signer's bundle.
const NAME: &str = "example.com:internal:2027";

const DAY: Duration = Duration::from_secs(86_400);

/// A CA, and the one certificate for `a.test` that it has issued.
struct Authority {
    root: rcgen::Certificate,
    leaf: rcgen::Certificate,
    key: KeyPair,
}

impl Authority {
    fn new(name: &str) -> Authority {
        Authority::valid_until(name, SystemTime::now() + DAY)
    }

    /// Only the CA's own certificate expires at `end`.
    fn valid_until(name: &str, end: SystemTime) -> Authority {
        Authority::with(name, |ca, _| ca.not_after = end.into())
    }

    /// `adjust` gets the parameters of the CA and of its certificate.
    fn with(name: &str, adjust: impl FnOnce(&mut CertificateParams, &mut CertificateParams)) -> Authority {
        let mut parameters = CertificateParams::default();
        let mut leaf = CertificateParams::new(["a.test".to_owned()]).unwrap();
        adjust(&mut parameters, &mut leaf);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        let root_key = KeyPair::generate().unwrap();
        let root = parameters.self_signed(&root_key).unwrap();
        let key = KeyPair::generate().unwrap();
        Authority { root, leaf: leaf.signed_by(&key, &Issuer::new(parameters, root_key)).unwrap(), key }
    }

    /// Starts a pod that presents the certificate, and responds with 200. The path `/close` ends its connection, and
    /// responds with 203 if the TLS session was resumed.
    fn pod(&self, address: &str) -> SocketAddr {
        self.pod_with(address, || ())
    }

    /// `before_tickets` is called after each handshake, before the session tickets are sent.
    fn pod_with(&self, address: &str, before_tickets: impl Fn() + Send + Sync + 'static) -> SocketAddr {
        let before_tickets = Arc::new(before_tickets);
        let tls = ServerConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap();
        let tls = tls
            .with_no_client_auth()
            .with_single_cert(vec![self.leaf.der().clone()], self.key.serialize_der().try_into().unwrap());
        let tls = Arc::new(tls.unwrap());
        let listener = TcpListener::bind((address, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let mut session = ServerConnection::new(tls.clone()).unwrap();
                let before_tickets = Arc::clone(&before_tickets);
                std::thread::spawn(move || {
                    while session.is_handshaking() {
                        while session.wants_write() && session.write_tls(&mut socket).is_ok() {}
                        if session.read_tls(&mut socket).unwrap_or(0) == 0 || session.process_new_packets().is_err() {
                            return;
                        }
                    }
                    before_tickets();
                    let mut stream = BufReader::new(StreamOwned::new(session, socket));
                    loop {
                        let head = Vec::from_iter(
                            (&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()),
                        );
                        let Some(request) = head.first() else { break };
                        let connection = if request.contains("/close") { "close" } else { "keep-alive" };
                        let is_resumed = stream.get_ref().conn.handshake_kind() == Some(HandshakeKind::Resumed);
                        let status = if is_resumed && connection == "close" { 203 } else { 200 };
                        let response =
                            format!("HTTP/1.1 {status} OK\r\nconnection: {connection}\r\ncontent-length: 0\r\n\r\n");
                        let _ = stream.get_mut().write_all(response.as_bytes());
                    }
                });
            }
        });
        address
    }

    /// Connects to a listener with this CA's certificate, and presents the certificate of `client`.
    fn dial(&self, address: &str, client: Option<&Authority>) -> Option<StreamOwned<ClientConnection, TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.root.der().clone()).unwrap();
        let tls = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let tls = match client {
            Some(Authority { leaf, key, .. }) => {
                tls.with_client_auth_cert(vec![leaf.der().clone()], key.serialize_der().try_into().unwrap()).unwrap()
            }
            None => tls.with_no_client_auth(),
        };
        let connection = ClientConnection::new(Arc::new(tls), "a.test".try_into().unwrap()).unwrap();
        Some(StreamOwned::new(connection, connect(address)?))
    }

    fn admits(&self, address: &str, client: Option<&Authority>) -> bool {
        let response = self.dial(address, client).and_then(|stream| exchange(stream, "/", ""));
        response.is_some_and(|response| response.starts_with("HTTP/1.1 404"))
    }
}

fn bundle(version: &str, pem: &str) -> Value {
    json!({
        "apiVersion": format!("certificates.k8s.io/{version}"), "kind": "ClusterTrustBundle", "metadata": {"name": NAME},
        "spec": {"signerName": "example.com/internal", "trustBundle": pem},
    })
}

fn reference() -> Value {
    json!({"group": "certificates.k8s.io", "kind": "ClusterTrustBundle", "name": NAME})
}

/// The spec of a BackendTLSPolicy for the Service `http`.
fn policy() -> Value {
    json!({
        "targetRefs": [{"group": "", "kind": "Service", "name": "http"}],
        "validation": {"hostname": "a.test", "caCertificateRefs": [reference()]},
    })
}

fn wait_for_status(peer: &Peer, address: &str, expected: u16) {
    peer.eventually(&format!("status {expected}"), || get(address, "/").is_some_and(|(status, _)| status == expected));
}

fn wait_for_log(peer: &Peer, text: &str) {
    peer.eventually(text, || !peer.logged(text).is_empty());
}

#[test]
fn a_cluster_trust_bundle_verifies_backends() {
    let folder = tempfile::tempdir().unwrap();
    let ours = Authority::new("ours");
    let policy = manifest("BackendTLSPolicy", "http", &format!("spec: {}", policy()));
    declare(folder.path(), "", &[route("HTTPRoute", "http", ours.pod("127.242.0.9")), policy]);
    let write = |version, pem: &str| manifests::write(folder.path(), "ca", &format!("{}\n", bundle(version, pem)));
    let peer = Peer::start(folder.path(), 242, &[], "");
    let address = peer.at(HTTP);
    wait_for_status(&peer, &address, 500);
    wait_for_log(&peer, &format!("ClusterTrustBundle {NAME} does not exist"));

    write("v1", &ours.root.pem());
    wait_for_status(&peer, &address, 200);
    write("v1", &Authority::new("other").root.pem());
    wait_for_status(&peer, &address, 503);
    write("v1beta1", &ours.root.pem());
    wait_for_status(&peer, &address, 200);

    write("v1", "no certificate");
    wait_for_log(&peer, "spec.trustBundle");
    assert_eq!(get(&address, "/").unwrap().0, 200);
    drop(peer);
    let peer = Peer::start(folder.path(), 242, &[], "");
    wait_for_log(&peer, "spec.trustBundle");
    wait_for_status(&peer, &address, 200);

    std::fs::remove_file(folder.path().join("source/ca.yaml")).unwrap();
    wait_for_status(&peer, &address, 500);
}

/// Starts a peer without backends, so that its start takes none of a short-lived certificate's time.
fn serving_peer(folder: &std::path::Path, number: u8) -> Peer {
    declare(folder, "", &[]);
    let peer = Peer::start(folder, number, &[], "");
    peer.wait_until_serving();
    peer
}

#[test]
fn an_expired_ca_verifies_no_backend_even_by_a_resumed_session() {
    let folder = tempfile::tempdir().unwrap();
    let peer = serving_peer(folder.path(), 106);
    let end = SystemTime::now() + Duration::from_secs(10);
    let expired = Authority::valid_until("expired", end);
    let policy = manifest("BackendTLSPolicy", "http", &format!("spec: {}", policy()));
    let bundle = format!("{}\n", bundle("v1", &expired.root.pem()));
    declare(folder.path(), "", &[route("HTTPRoute", "http", expired.pod("127.106.0.9")), policy, bundle]);
    let gives = |expected| get(&peer.at(HTTP), "/close").is_some_and(|(status, _)| status == expected);
    peer.eventually("the pod resumes a session", || gives(203));
    peer.eventually("the pod is no longer trusted", || gives(503));
    wait_for_log(&peer, "a trusted CA has expired");
    drop(peer);
    let peer = Peer::start(folder.path(), 106, &[], "");
    wait_for_log(&peer, "every CA certificate has expired");
}

#[test]
fn a_backend_resumes_sessions_only_while_its_own_certificate_is_valid() {
    let folder = tempfile::tempdir().unwrap();
    let peer = serving_peer(folder.path(), 107);
    let end = SystemTime::now() + Duration::from_secs(10);
    let expiring = Authority::with("expiring", |_, leaf| leaf.not_after = end.into());
    let renewed = Authority::new("renewed");
    let serve_by = |pod: SocketAddr| {
        let policy = manifest("BackendTLSPolicy", "http", &format!("spec: {}", policy()));
        let bundle = format!("{}\n", bundle("v1", &(expiring.root.pem() + &renewed.root.pem())));
        declare(folder.path(), "", &[route("HTTPRoute", "http", pod), policy, bundle]);
    };
    static HOLDS_NEXT: AtomicBool = AtomicBool::new(false);
    let (report_held, held) = mpsc::channel();
    let expiring_pod = expiring.pod_with("127.107.0.9", move || {
        if HOLDS_NEXT.swap(false, Ordering::SeqCst) {
            let (release, released) = mpsc::channel::<()>();
            report_held.send(release).unwrap();
            let _ = released.recv();
        }
    });
    serve_by(expiring_pod);
    let gives = |expected| get(&peer.at(HTTP), "/close").is_some_and(|(status, _)| status == expected);
    peer.eventually("the pod resumes a session", || gives(203));
    HOLDS_NEXT.store(true, Ordering::SeqCst);
    let mut delayed = connect(&peer.at(HTTP)).unwrap();
    delayed.write_all(b"GET /close HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n").unwrap();
    let withheld_tickets = held.recv_timeout(Duration::from_secs(30)).unwrap();
    peer.eventually("the pod is no longer trusted", || gives(503));
    serve_by(renewed.pod("127.107.0.9"));
    peer.eventually("the new pod resumes a session", || gives(203));

    serve_by(expiring_pod);
    peer.eventually("the expired pod has the route again", || gives(503));
    drop(withheld_tickets);
    let response = std::io::read_to_string(delayed).unwrap();
    assert!(response.starts_with("HTTP/1.1 20"), "{response}");
    assert!(gives(503), "a late ticket has resumed the expired pod's session");
}

#[test]
fn a_cluster_trust_bundle_verifies_clients() {
    let folder = tempfile::tempdir().unwrap();
    let ours = Authority::new("ours");
    let other = Authority::new("other");
    let silent = TcpListener::bind("127.224.0.9:0").unwrap();
    let service = manifests::Service::new("default", "silent", "HTTPRoute");
    let route = service.route(None).replace("backendRefs", "matches: [{path: {value: /silent}}], backendRefs");
    let objects = [route, service.manifest(), service.slice(silent.local_addr().unwrap(), None)];
    manifests::write(folder.path(), "silent", &manifests::join(&objects));
    let declare = |reference: Value| {
        let data = json!({"tls.crt": ours.leaf.pem(), "tls.key": ours.key.serialize_pem()});
        let spec = json!({
            "gatewayClassName": "meshgate",
            "listeners": [{"name": "tls", "port": 18443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "a"}]}}],
            "tls": {"frontend": {"default": {"validation": {"caCertificateRefs": [reference]}}}},
        });
        let secret = manifest("Secret", "a", &format!("type: kubernetes.io/tls, stringData: {data}"));
        let objects = [secret, manifest("Gateway", "web", &format!("spec: {spec}")), format!("{}\n", gateway_class())];
        manifests::write(folder.path(), "all", &manifests::join(&objects));
    };
    let trust = |all: &[&Authority]| {
        let pem = String::from_iter(all.iter().map(|it| it.root.pem()));
        manifests::write(folder.path(), "ca", &format!("{}\n", bundle("v1", &pem)));
    };
    declare(reference());
    trust(&[&ours]);
    let peer = Peer::start(folder.path(), 224, &[], "");
    let wait_for = |what: &str, expected: [bool; 2]| {
        peer.eventually(what, || {
            assert!(!ours.admits(&peer.at(18443), None), "a client without a certificate is admitted");
            [&ours, &other].map(|client| ours.admits(&peer.at(18443), Some(client))) == expected
        });
    };
    wait_for("only our client is admitted", [true, false]);
    let open = |client| {
        let mut stream = BufReader::new(ours.dial(&peer.at(18443), Some(client)).unwrap());
        move || {
            stream.get_mut().write_all(b"HEAD / HTTP/1.1\r\nhost: a.test\r\n\r\n").is_ok()
                && (&mut stream).lines().map_while(Result::ok).any(|line| line.is_empty())
        }
    };
    trust(&[&ours, &other]);
    wait_for("both clients are admitted", [true, true]);
    let mut unanswered = ours.dial(&peer.at(18443), Some(&ours)).unwrap();
    unanswered.sock.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    unanswered.write_all(b"GET /silent HTTP/1.1\r\nhost: a.test\r\n\r\n").unwrap();
    let mut ours_is_served = open(&ours);
    let mut other_is_served = open(&other);
    assert!(ours_is_served() && other_is_served());
    let expired = Authority::valid_until("expired", SystemTime::now() - DAY);
    let early = Authority::with("early", |ca, _| ca.not_before = (SystemTime::now() + DAY).into());
    trust(&[&other, &expired, &early]);
    wait_for("only the other client is admitted", [false, true]);
    peer.eventually("the connection of the removed CA's client is closed", || !ours_is_served());
    assert!(!ours.admits(&peer.at(18443), Some(&expired)), "an expired CA verified a client");
    assert!(!ours.admits(&peer.at(18443), Some(&early)), "a CA that is not valid yet verified a client");
    let ended = unanswered.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(ended, Err(ErrorKind::UnexpectedEof), "a request in flight outlives its CA");
    assert!(other_is_served() && other_is_served());

    for (field, value, message) in [("namespace", "default", "has no namespace"), ("group", "", "needs the group")] {
        let mut wrong = reference();
        wrong[field] = value.into();
        declare(wrong);
        wait_for_log(&peer, message);
        wait_for("a wrong reference admits no client", [false, false]);
        declare(reference());
        wait_for("the corrected reference applies", [false, true]);
    }
    std::fs::remove_file(folder.path().join("source/ca.yaml")).unwrap();
    wait_for("a missing bundle admits no client", [false, false]);
}

#[test]
#[ignore = "needs root, ip and MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
fn a_cluster_trust_bundle_is_watched_in_the_api_server() {
    const NODE: &str = "192.0.2.1";
    const FLAGS: &str = "--feature-gates=ClusterTrustBundle=true --runtime-config=certificates.k8s.io/v1beta1=true";
    const BUNDLES: &str = "/apis/certificates.k8s.io/v1beta1/clustertrustbundles";
    in_new_namespace("trust_bundles", || {
        // The API server needs a default route, and rejects endpoints with loopback addresses.
        ip("link add nodes type veth peer name unused");
        ip(&format!("address add {NODE}/24 dev nodes"));
        ["link set nodes up", "link set unused up", "route add default via 192.0.2.254"].into_iter().for_each(ip);
        let server = Server::with_flag("kube-trust-bundles", FLAGS);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let ours = Authority::new("ours");
        let objects = runtime.block_on(async {
            let objects = server.namespace("bundles").await;
            objects.install_crds(&[("BackendTLSPolicy", "backendtlspolicies", "Namespaced")]).await;
            objects.put("/api/v1/nodes", json!({"metadata": {"name": "n1"}})).await;
            let all = manifests::join(&[
                manifests::gateway("default", HTTP, ""),
                route("HTTPRoute", "http", ours.pod(NODE)),
                manifest("BackendTLSPolicy", "http", &format!("spec: {}", policy())),
            ]);
            for mut object in serde_saphyr::from_multiple::<Value>(&all).unwrap() {
                let kind = ObjectKind::ALL.iter().find(|kind| object["kind"] == kind.name()).unwrap();
                let root = if kind.group().is_empty() { "api" } else { "apis" };
                let scope =
                    if kind.is_namespaced() { format!("/namespaces/{}", objects.namespace) } else { String::new() };
                let path = format!("/{root}/{}{scope}/{}", object["apiVersion"].as_str().unwrap(), kind.plural());
                object["metadata"]["namespace"] = Value::Null;
                objects.put(&path, object).await;
            }
            objects
        });
        let folder = tempfile::tempdir().unwrap();
        let config = json!({
            "node": "n1", "roles": ["gateway", "reconciler"], "address": NODE, "threads": 1,
            "run": folder.path().join("run"), "state": folder.path().join("state"),
            "kubernetes": {
                "namespace": objects.namespace, "kubeconfig": server.config(server.port).kubeconfig,
                "gatewayAddresses": {"mode": "host"},
            },
        });
        let peer = Peer::with_config(folder.path(), 1, &[], &config.to_string());
        let address = format!("{NODE}:{HTTP}");
        wait_for_status(&peer, &address, 500);
        runtime.block_on(objects.put(BUNDLES, bundle("v1beta1", &ours.root.pem())));
        wait_for_status(&peer, &address, 200);
        runtime.block_on(objects.send("DELETE", &format!("{BUNDLES}/{NAME}"), json!({}))).unwrap();
        wait_for_status(&peer, &address, 500);
    });
}

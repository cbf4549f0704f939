//! A Gateway checks client certificates against the `ca.crl` beside its CAs.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use meshgate_testkit::manifests;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList, CertificateRevocationListParams, CertifiedIssuer,
    DnType, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};

use crate::admin::manifest;
use crate::peer::{Peer, route};
use crate::support::connect;

const STRICT: u16 = 18443;
const FALLBACK: u16 = 18444;

/// The pod's statuses for a request with and without `Client-Cert`.
const VERIFIED: Option<u16> = Some(200);
const ANONYMOUS: Option<u16> = Some(203);

/// Years in which a list expires.
const FUTURE: i32 = 2999;
const PAST: i32 = 2021;

type Authority = CertifiedIssuer<'static, KeyPair>;
type Stream = BufReader<StreamOwned<ClientConnection, TcpStream>>;

/// A CA with the serial number 1.
fn authority(name: &str, issuer: Option<&Authority>) -> Authority {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.serial_number = Some(1_u64.into());
    parameters.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => CertifiedIssuer::signed_by(parameters, key, issuer).unwrap(),
        None => CertifiedIssuer::self_signed(parameters, key).unwrap(),
    }
}

fn list(issuer: &Authority, serials: &[u64], expiry_year: i32) -> CertificateRevocationList {
    let issued = date_time_ymd(2020, 1, 1);
    let entry = |serial: &u64| RevokedCertParams {
        serial_number: (*serial).into(),
        revocation_time: issued,
        reason_code: None,
        invalidity_date: None,
    };
    let parameters = CertificateRevocationListParams {
        this_update: issued,
        next_update: date_time_ymd(expiry_year, 1, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    parameters.signed_by(issuer).unwrap()
}

fn pod() -> SocketAddr {
    let listener = TcpListener::bind("127.138.0.9:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = read_head(BufReader::new(&stream));
            let is_verified = head.iter().any(|line| line.to_ascii_lowercase().starts_with("client-cert:"));
            let status = if is_verified { VERIFIED } else { ANONYMOUS }.unwrap();
            let _ = write!(stream, "HTTP/1.1 {status} OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        }
    });
    address
}

fn read_head(stream: impl BufRead) -> Vec<String> {
    stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect()
}

fn status(stream: &mut Stream) -> Option<u16> {
    stream.get_mut().write_all(b"HEAD / HTTP/1.1\r\nhost: a.test\r\n\r\n").ok()?;
    let head = read_head(stream);
    assert!(!head.iter().any(|line| line.to_ascii_lowercase().starts_with("alt-svc")), "HTTP/3 is offered");
    head.first()?.split(' ').nth(1)?.parse().ok()
}

/// A Gateway that trusts the ConfigMap `ours` and the Secret `theirs`, with one listener for each mode.
struct Site {
    peer: Peer,
    server: rcgen::Certificate,
}

impl Site {
    fn start(folder: &Path, number: u8) -> Site {
        let key = KeyPair::generate().unwrap();
        let server = CertificateParams::new(["a.test".to_owned()]).unwrap().self_signed(&key).unwrap();
        let data = json!({"tls.crt": server.pem(), "tls.key": key.serialize_pem()});
        let tls = json!({"certificateRefs": [{"name": "a"}]});
        let listener = |name: &str, port: u16| json!({"name": name, "port": port, "protocol": "HTTPS", "tls": tls});
        let bundles = json!([
            {"group": "", "kind": "ConfigMap", "name": "ours"}, {"group": "", "kind": "Secret", "name": "theirs"},
        ]);
        let validation = |mode: &str| json!({"validation": {"caCertificateRefs": bundles, "mode": mode}});
        let spec = json!({
            "gatewayClassName": "meshgate",
            "infrastructure": {"parametersRef": {"group": "meshgate.dev", "kind": "GatewayParameters", "name": "web"}},
            "listeners": [listener("strict", STRICT), listener("fallback", FALLBACK)],
            "tls": {"frontend": {
                "default": validation("AllowValidOnly"),
                "perPort": [{"port": FALLBACK, "tls": validation("AllowInsecureFallback")}],
            }},
        });
        let objects = [
            format!("{}\n", manifests::gateway_class()),
            manifest("Secret", "a", &format!("type: kubernetes.io/tls, stringData: {data}")),
            manifest("GatewayParameters", "web", "spec: {forwardClientCertificate: Leaf}"),
            route("HTTPRoute", "strict", pod()),
            route("HTTPRoute", "fallback", pod()),
        ];
        manifests::write(folder, "all", &manifests::join(&objects));
        manifests::write(folder, "gateway", &manifest("Gateway", "web", &format!("spec: {spec}")));
        Site { peer: Peer::start(folder, number, &[], ""), server }
    }

    /// A client that resumes its sessions if it can. `chain` begins with its issuer.
    fn client(&self, serial: u64, chain: &[&Authority]) -> Arc<ClientConfig> {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::default();
        parameters.serial_number = Some(serial.into());
        let mut presented = vec![parameters.signed_by(&key, chain[0]).unwrap().der().clone()];
        presented.extend(chain.iter().map(|issuer| issuer.der().clone()));
        let mut roots = RootCertStore::empty();
        roots.add(self.server.der().clone()).unwrap();
        let tls = ClientConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions();
        let tls = tls.unwrap().with_root_certificates(roots);
        Arc::new(tls.with_client_auth_cert(presented, key.serialize_der().try_into().unwrap()).unwrap())
    }

    fn dial(&self, port: u16, client: &Arc<ClientConfig>) -> Option<Stream> {
        let connection = ClientConnection::new(Arc::clone(client), "a.test".try_into().unwrap()).unwrap();
        Some(BufReader::new(StreamOwned::new(connection, connect(&self.peer.at(port))?)))
    }

    /// Waits until both listeners verify exactly the clients that are expected to be valid.
    fn wait_for(&self, what: &str, clients: &[Arc<ClientConfig>], are_valid: [bool; 4]) {
        self.peer.eventually(what, || {
            clients.iter().zip(are_valid).all(|(client, is_valid)| {
                let statuses = [STRICT, FALLBACK].map(|port| status(&mut self.dial(port, client)?));
                statuses == if is_valid { [VERIFIED; 2] } else { [None, ANONYMOUS] }
            })
        });
    }

    fn wait_for_finding(&self, text: &str) {
        self.peer.eventually(text, || !self.peer.logged(text).is_empty());
    }
}

#[test]
fn a_gateway_rejects_revoked_client_certificates() {
    let folder = tempfile::tempdir().unwrap();
    let site = Site::start(folder.path(), 138);
    let root = authority("root", None);
    let middle = authority("middle", Some(&root));
    let team = authority("team", Some(&middle));
    let partner = authority("partner", None);
    let clients = [
        site.client(7, &[&root]),
        site.client(8, &[&root]),
        site.client(7, &[&team, &middle]),
        site.client(7, &[&partner]),
    ];
    let write =
        |kind: &str, name: &str, rest: String| manifests::write(folder.path(), name, &manifest(kind, name, &rest));
    let theirs = |data: Value| write("Secret", "theirs", format!("stringData: {data}"));
    let ours =
        |lists: &str| write("ConfigMap", "ours", format!("data: {}", json!({"ca.crt": root.pem(), "ca.crl": lists})));
    let current = |issuer: &Authority, serials: &[u64]| list(issuer, serials, FUTURE).pem().unwrap();
    let of_intermediates = current(&middle, &[]) + &current(&team, &[]);
    let excludes_older_leaders =
        || std::fs::read_to_string(folder.path().join("run/epoch")).unwrap().contains("needs-edge-conditions");

    ours("");
    theirs(json!({"ca.crt": partner.pem()}));
    site.wait_for("an empty ca.crl is ignored", &clients, [true; 4]);
    let mut valid = site.dial(STRICT, &clients[1]).unwrap();
    let mut revoked = [STRICT, FALLBACK].map(|port| site.dial(port, &clients[0]).unwrap());
    assert!(revoked.iter_mut().chain([&mut valid]).all(|open| status(open) == VERIFIED));
    ours(&(current(&root, &[7]) + &of_intermediates));
    site.wait_for("one client is revoked", &clients, [false, true, true, true]);
    site.peer.eventually("its connections close", || revoked.each_mut().map(status) == [None; 2]);
    assert_eq!([status(&mut valid), status(&mut valid)], [VERIFIED; 2]);
    site.peer.eventually("the epoch is marked", excludes_older_leaders);

    ours(&(current(&root, &[1]) + &of_intermediates));
    site.wait_for("an intermediate is revoked", &clients, [true, true, false, true]);
    theirs(json!({"ca.crt": root.pem() + &middle.pem() + &team.pem()}));
    site.wait_for("it stays revoked in a bundle without lists", &clients, [true, true, false, false]);

    theirs(json!({"ca.crt": partner.pem()}));
    let der = BASE64_STANDARD.encode(list(&root, &[8], FUTURE).der());
    write("ConfigMap", "ours", format!("data: {{ca.crt: {:?}}}, binaryData: {{ca.crl: {der:?}}}", root.pem()));
    site.wait_for("a DER list applies, and intermediates need lists", &clients, [true, false, false, true]);
    ours(&list(&root, &[], PAST).pem().unwrap());
    site.wait_for("an expired list closes its bundle", &clients, [false, false, false, true]);
    site.wait_for_finding("renew the list");
    ours("no list");
    site.wait_for("a malformed list closes all bundles", &clients, [false; 4]);
    site.wait_for_finding("is not a certificate revocation list");
    ours("");
    site.peer.eventually("the epoch's marker is removed", || !excludes_older_leaders());
    theirs(json!({"ca.crt": partner.pem(), "ca.crl": of_intermediates}));
    site.wait_for("a CA without a list verifies no client", &clients, [true, true, true, false]);
    site.wait_for_finding("add its list");
}

/// Writes the two bundles of a [`Site`]. Only `ours` has lists.
fn write_bundles(folder: &Path, authorities: &str, lists: &str) {
    let ours = manifest("ConfigMap", "ours", &format!("data: {}", json!({"ca.crt": authorities, "ca.crl": lists})));
    let theirs = manifest("Secret", "theirs", &format!("stringData: {{ca.crt: {:?}}}", authority("other", None).pem()));
    manifests::write(folder, "bundles", &manifests::join(&[ours, theirs]));
}

#[test]
fn a_list_covers_only_the_ca_that_signed_it() {
    let folder = tempfile::tempdir().unwrap();
    let site = Site::start(folder.path(), 130);
    let [old, new] = ["root"; 2].map(|name| authority(name, None));
    let [old_team, new_team] = ["team"; 2].map(|name| authority(name, Some(&new)));
    let clients = [&old, &new, &old_team, &new_team].map(|issuer| site.client(7, &[issuer]));
    let empty = |issuer: &Authority, year: i32| list(issuer, &[], year).pem().unwrap();
    let of_new_keys = empty(&new, FUTURE) + &empty(&new_team, FUTURE);
    let write = |more: &str| write_bundles(folder.path(), &(old.pem() + &new.pem()), &format!("{of_new_keys}{more}"));

    write(&(empty(&old, FUTURE) + &empty(&old_team, FUTURE)));
    site.wait_for("every key has a list", &clients, [true; 4]);
    assert!(site.peer.logged("add its list").is_empty());
    write("");
    site.wait_for("the old keys have no lists", &clients, [false, true, false, true]);
    site.wait_for_finding("add its list");
    write(&(empty(&old, PAST) + &empty(&old_team, FUTURE)));
    site.wait_for("the old root's list has expired", &clients, [false, true, true, true]);
    site.wait_for_finding("renew the list");
}

#[test]
fn the_lists_of_an_invalid_gateway_exclude_older_leaders_after_a_failover() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let root = authority("root", None);
    write_bundles(folder, &root.pem(), &list(&root, &[7], FUTURE).pem().unwrap());
    let mut site = Site::start(folder, 134);
    let clients = [7, 8, 9, 10].map(|serial| site.client(serial, &[&root]));
    let epoch = || std::fs::read_to_string(folder.join("run/epoch")).unwrap();
    site.wait_for("one client is revoked", &clients, [false, true, true, true]);
    let follower = Peer::start(folder, 137, &[], "seeds: [134]\n");
    let leader = std::mem::replace(&mut site.peer, follower);
    site.wait_for("the follower has the lists", &clients, [false, true, true, true]);
    manifests::write(
        folder,
        "gateway",
        &manifest("Gateway", "web", "spec: {gatewayClassName: meshgate, listeners: 5}"),
    );
    drop(leader);
    site.wait_for_finding("spec.listeners");

    // The leader stores the marker in the background.
    for _ in 0..30 {
        assert!(epoch().contains("needs-edge-conditions"), "{}", epoch());
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    site.wait_for("the Gateway is retained", &clients, [false, true, true, true]);
    manifests::write(folder, "gateway", &manifest("ConfigMap", "unrelated", "data: {}"));
    site.peer.eventually("the marker goes with the Gateway", || !epoch().contains("needs-edge-conditions"));
}

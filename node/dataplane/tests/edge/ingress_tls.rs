//! Client certificates and passthrough on the hosts of an IngressClass, and `Client-Cert` on a Gateway.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::{
    AppProtocol, Attachment, CertificateForwarding, ClientCertificateCheck, ClientCertificateMode,
    ClientCertificateRules, ClientRanges, ClientValidationMode, Filter, Gateway, GatewayAddress, HostPattern, Key,
    Kind, Listener, MovedHosts, Protocol, Resource, Route, RouteHost, Rule, TlsHost, TrustBundle,
};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DistinguishedName, DnType,
    IsCa, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, HandshakeKind, SupportedProtocolVersion};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

use crate::backend::Backend;
use crate::client::{Answer, Client};
use crate::mesh::{Mesh, Options};
use crate::resources::{blank_gateway, certificate_key, gateway_key, prefix};
use crate::tls::{certificate, client, dial, keep, shown};
use crate::tls_routes::tls_pod;

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Shop, Inc");
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn authority(name: &str, parent: Option<&Issuer>) -> Issuer {
    let (mut params, key) = (named(name), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

/// A client with a certificate of the first issuer. It also presents all of the issuers.
fn caller(
    params: &CertificateParams,
    issuers: &[&Issuer],
    version: &'static SupportedProtocolVersion,
) -> Arc<ClientConfig> {
    let key = KeyPair::generate().unwrap();
    let leaf = params.signed_by(&key, issuers[0]).unwrap().der().to_vec();
    let chain = [leaf].into_iter().chain(issuers.iter().map(|issuer| issuer.der().to_vec())).map(CertificateDer::from);
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    Arc::new(client(version, &[]).with_client_auth_cert(chain.collect(), key).unwrap())
}

fn nobody() -> Arc<ClientConfig> {
    Arc::new(client(&TLS13, &[]).with_no_client_auth())
}

fn class() -> Key {
    Key::new(Kind::Gateway, "", "class")
}

fn bundle_key() -> Key {
    Key::new(Kind::TrustBundle, "default", "secret/ca")
}

/// A class with a default certificate, and a root CA for clients.
struct Site {
    mesh: Mesh,
    plain: SocketAddr,
    secure: SocketAddr,
    root: Issuer,
    _backend: Backend,
}

impl Site {
    async fn start() -> Site {
        let (mut mesh, backend) = (Mesh::start(Options::default()), Backend::start("s").await);
        let (plain, secure) = (mesh.reserve(), mesh.reserve());
        let http =
            Listener { name: "http".into(), port: plain.port(), protocol: Protocol::Http, ..TlsHost::listener() };
        let listeners = vec![http, Listener { port: secure.port(), ..TlsHost::listener() }];
        let address = GatewayAddress::Fixed(vec![secure.ip()]);
        mesh.resources
            .put(class(), Resource::Gateway(Gateway { address, listeners, tls_hosts: true, ..blank_gateway() }));
        let (default, key) = certificate("*.example");
        keep(&mesh.keys, &default, &key);
        mesh.resources.certificate("default", default);
        let any = TlsHost { certificates: vec![certificate_key("default")] };
        mesh.resources.put(TlsHost::key(&class(), "", &HostPattern::Any), Resource::TlsHost(any));
        mesh.resources.service("s", AppProtocol::Http1, &[(backend.address, None)]);
        let mut site = Site { mesh, plain, secure, root: authority("root", None), _backend: backend };
        site.ingress("open.example", &["https"], prefix("/", "s")).await;
        site.revoke(Vec::new()).await;
        site
    }

    async fn ingress(&mut self, host: &str, listeners: &[&str], rule: Rule) {
        let pattern = HostPattern::of_ingress(host);
        let on = |listener: &&str| Attachment {
            gateway: class(),
            listener: (*listener).into(),
            hosts: vec![RouteHost::named(pattern.clone())],
        };
        let (attachments, rules) =
            (listeners.iter().map(on).collect(), vec![Rule { host: Some(pattern.clone()), ..rule }]);
        let route = Route { generation: 1, created: None, attachments, rules, needs: Vec::new(), policies: Vec::new() };
        self.mesh.resources.put(Key::new(Kind::Ingress, "default", host), Resource::Route(route));
        self.mesh.apply().await;
    }

    /// `a.example` checks certificates.
    async fn check(&mut self, rules: ClientCertificateRules) {
        let check = ClientCertificateCheck { trust: bundle_key(), rules, allow_plain: false };
        let filters = vec![Filter::ClientCertificate(Box::new(check))];
        self.ingress("a.example", &["http", "https"], Rule { filters, ..prefix("/", "s") }).await;
    }

    async fn revoke(&mut self, revocations: Vec<Vec<u8>>) {
        let bundle = TrustBundle { certificates: vec![self.root.der().to_vec()], revocations };
        self.mesh.resources.put(bundle_key(), Resource::TrustBundle(bundle));
        self.mesh.apply().await;
    }

    async fn connect(&self, sni: &str, config: &Arc<ClientConfig>) -> Client {
        Client::h1_over(dial(self.secure, sni, config).await.unwrap()).await
    }

    async fn ask(&self, config: &Arc<ClientConfig>) -> Answer {
        with_own_headers(&mut self.connect("a.example", config).await).await
    }
}

/// A request for `a.example` with the headers that only the gateway may set.
async fn with_own_headers(client: &mut Client) -> Answer {
    let names = ClientCertificateCheck::HEADERS.into_iter().chain(["client-cert", "client-cert-chain"]);
    let headers: Vec<_> = names.map(|name| (name, "own")).collect();
    client.send(Method::GET, "https://a.example/", &headers, Bytes::new()).await.unwrap()
}

/// The values of a header that the pod got.
fn got(answer: &Answer, name: &str) -> Vec<String> {
    answer.text().lines().filter_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned())).collect()
}

fn mode(mode: ClientCertificateMode) -> ClientCertificateRules {
    ClientCertificateRules { mode, depth: 1, ..ClientCertificateRules::default() }
}

#[tokio::test]
async fn each_mode_admits_its_clients_and_tells_the_pod() {
    let mut site = Site::start().await;
    let mut expired = named("old");
    expired.not_after = date_time_ymd(2001, 1, 1);
    let clients = [
        caller(&named("me"), &[&site.root], &TLS13),
        caller(&named("me"), &[&site.root], &TLS12),
        nobody(),
        caller(&named("me"), &[&authority("other", None)], &TLS13),
        caller(&named("me"), &[&authority("root", None)], &TLS13),
        caller(&expired, &[&site.root], &TLS13),
    ];
    let failed = "FAILED:unable to verify the first certificate";
    for (how, expected) in [
        (ClientCertificateMode::Required, ["SUCCESS", "SUCCESS", "400", "400", "400", "400"]),
        (ClientCertificateMode::Optional, ["SUCCESS", "SUCCESS", "NONE", "400", "400", "400"]),
        (ClientCertificateMode::OptionalAnyIssuer, ["SUCCESS", "SUCCESS", "NONE", failed, failed, "400"]),
    ] {
        site.check(mode(how)).await;
        for (config, expected) in clients.iter().zip(expected) {
            let answer = site.ask(config).await;
            let result = if answer.status == 200 {
                got(&answer, "ssl-client-verify").join(",")
            } else {
                answer.status.as_str().into()
            };
            assert_eq!(result, expected, "{how:?}");
            assert!(!answer.text().lines().any(|line| line.starts_with("ssl-client") && line.ends_with("own")));
        }
    }
    site.check(ClientCertificateRules { forward: true, ..mode(ClientCertificateMode::Required) }).await;
    let answer = site.ask(&clients[0]).await;
    assert_eq!(got(&answer, "ssl-client-subject-dn"), [r"CN=me,O=Shop\, Inc"]);
    assert_eq!(got(&answer, "ssl-client-issuer-dn"), [r"CN=root,O=Shop\, Inc"]);
    assert!(got(&answer, "ssl-client-cert")[0].starts_with("-----BEGIN%20CERTIFICATE-----%0AMII"));
    site.mesh.stop().await;
}

#[tokio::test]
async fn depth_subject_error_page_and_revocation_apply() {
    let mut site = Site::start().await;
    let (subject, error_page) = (Some("CN=(me|you),".to_owned()), Some("https://help.example/".to_owned()));
    site.check(ClientCertificateRules { subject, error_page, ..mode(ClientCertificateMode::Required) }).await;
    let first = authority("first", Some(&site.root));
    let second = authority("second", Some(&first));
    assert_eq!(site.ask(&caller(&named("you"), &[&first], &TLS13)).await.status, 200);
    let too_deep = site.ask(&caller(&named("you"), &[&second, &first], &TLS13)).await;
    assert_eq!((too_deep.status.as_u16(), too_deep.header("location")), (302, "https://help.example/"));
    assert_eq!(site.ask(&caller(&named("else"), &[&site.root], &TLS13)).await.status, 403);

    let mut params = named("me");
    params.serial_number = Some(7_u64.into());
    let mut open = site.connect("a.example", &caller(&params, &[&site.root], &TLS13)).await;
    assert_eq!(with_own_headers(&mut open).await.status, 200);
    let (past, future) = (date_time_ymd(2001, 1, 1), date_time_ymd(2999, 1, 1));
    let revoked = RevokedCertParams {
        serial_number: 7_u64.into(),
        revocation_time: past,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: past,
        next_update: future,
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let signed_by = |issuer: &Issuer| list.signed_by(issuer).unwrap().der().to_vec();
    site.revoke(vec![signed_by(&site.root)]).await;
    assert_eq!(with_own_headers(&mut open).await.status, 302, "also on an open connection");
    assert_eq!(site.ask(&caller(&named("me"), &[&site.root], &TLS13)).await.status, 200);
    assert_eq!(site.ask(&caller(&named("you"), &[&first], &TLS13)).await.status, 302, "its issuer has no list");
    let namesake = authority("first", Some(&site.root));
    for (signer, status) in [(&first, 200), (&namesake, 302)] {
        site.revoke(vec![signed_by(&site.root), signed_by(signer)]).await;
        assert_eq!(site.ask(&caller(&named("you"), &[&first], &TLS13)).await.status, status);
    }
    site.mesh.stop().await;
}

#[tokio::test]
async fn an_open_stream_ends_when_its_ca_leaves_the_secret() {
    let mut site = Site::start().await;
    site.check(mode(ClientCertificateMode::Required)).await;
    let removed = authority("removed", None);
    let certificates = vec![site.root.der().to_vec(), removed.der().to_vec()];
    site.mesh.resources.put(bundle_key(), Resource::TrustBundle(TrustBundle { certificates, revocations: Vec::new() }));
    site.mesh.apply().await;
    let mut streams = Vec::new();
    for issuer in [&site.root, &removed] {
        let mut stream = dial(site.secure, "a.example", &caller(&named("me"), &[issuer], &TLS13)).await.unwrap();
        stream
            .write_all(b"POST /echo HTTP/1.1\r\nhost: a.example\r\ntransfer-encoding: chunked\r\n\r\n")
            .await
            .unwrap();
        streams.push(BufReader::new(stream));
    }
    let mut echoes = async |index: usize| {
        let (stream, mut echo) = (&mut streams[index], Vec::new());
        stream.write_all(b"1\r\n~\r\n").await.is_ok()
            && stream.read_until(b'~', &mut echo).await.is_ok()
            && echo.ends_with(b"~")
    };
    assert!(echoes(0).await && echoes(1).await);
    // A stream is checked once when it is a second old. The later removal must cause another check.
    sleep(Duration::from_millis(1500)).await;
    assert!(echoes(0).await && echoes(1).await);
    site.revoke(Vec::new()).await;
    let ended = async {
        while echoes(1).await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(20), ended).await.expect("the stream of the removed CA's client stays open");
    assert!(echoes(0).await);

    site.ingress("a.example", &["https"], prefix("/elsewhere", "s")).await;
    site.revoke(Vec::new()).await;
    sleep(Duration::from_millis(1500)).await;
    assert!(echoes(0).await, "a trusted client's stream ends with its path");
    site.root = removed;
    site.revoke(Vec::new()).await;
    let ended = async {
        while echoes(0).await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(20), ended).await.expect("a stream without a rule cannot be revoked");
    drop(streams);
    site.mesh.stop().await;
}

#[tokio::test]
async fn a_certificate_in_the_bundle_that_is_no_ca_issues_nothing() {
    let mut site = Site::start().await;
    site.root = CertifiedIssuer::self_signed(named("alice"), KeyPair::generate().unwrap()).unwrap();
    site.revoke(Vec::new()).await;
    site.check(mode(ClientCertificateMode::Required)).await;
    assert_eq!(site.ask(&caller(&named("admin"), &[&site.root], &TLS13)).await.status, 400);
    site.mesh.stop().await;
}

#[tokio::test]
async fn no_other_connection_reaches_a_host_that_requires_a_certificate() {
    let mut site = Site::start().await;
    site.ingress("a.example", &["http", "https"], prefix("/", "s")).await;
    let (anonymous, known) = (nobody(), caller(&named("me"), &[&site.root], &TLS13));
    let mut earlier = site.connect("a.example", &anonymous).await;
    assert_eq!(with_own_headers(&mut earlier).await.status, 200);
    // A client sends no SNI for an address.
    assert_eq!(with_own_headers(&mut site.connect("127.0.0.1", &anonymous).await).await.status, 200);
    site.check(mode(ClientCertificateMode::Required)).await;

    assert_eq!(with_own_headers(&mut earlier).await.status, 421);
    let with_ticket = dial(site.secure, "a.example", &anonymous).await.unwrap();
    assert_ne!(with_ticket.get_ref().1.handshake_kind(), Some(HandshakeKind::Resumed));
    assert_eq!(with_own_headers(&mut Client::h1_over(with_ticket).await).await.status, 400);
    assert_eq!(with_own_headers(&mut Client::h1(site.plain).await).await.status, 400);
    assert_eq!(with_own_headers(&mut site.connect("127.0.0.1", &known).await).await.status, 400);
    let mut config = ClientConfig::clone(&known);
    config.alpn_protocols = vec![b"h2".to_vec()];
    let mut reused = Client::h2_over(dial(site.secure, "open.example", &Arc::new(config)).await.unwrap()).await;
    assert_eq!(reused.get("https://open.example/").await.status, 200);
    assert_eq!(with_own_headers(&mut reused).await.status, 421);
    site.mesh.stop().await;
}

#[tokio::test]
async fn a_host_is_passed_through_beside_terminated_ones_for_allowed_clients() {
    let mut site = Site::start().await;
    let (pod, of_pod) = tls_pod().await;
    site.mesh.resources.service("pod", AppProtocol::Http1, &[(pod, None)]);
    let listeners = ["https", TlsHost::PASSTHROUGH];
    let from = |range: &str| {
        let ranges = ClientRanges { allow: vec![range.parse().unwrap()], deny: Vec::new() };
        Rule { filters: vec![Filter::Clients(ranges)], ..prefix("/", "pod") }
    };
    site.ingress("through.example", &listeners, from("127.0.0.0/8")).await;
    assert_eq!(shown(site.secure, "through.example").await, of_pod);
    let mut other = site.connect("open.example", &nobody()).await;
    assert_eq!(other.get("https://open.example/").await.status, 200);
    assert_eq!(other.get("https://through.example/").await.status, 421);
    site.ingress("through.example", &listeners, from("192.0.2.0/24")).await;
    assert!(dial(site.secure, "through.example", &nobody()).await.is_err());
    site.ingress("through.example", &["https"], prefix("/", "s")).await;
    assert_ne!(shown(site.secure, "through.example").await, of_pod);
    site.mesh.stop().await;
}

#[tokio::test]
async fn a_host_that_has_moved_to_a_gateway_is_no_longer_passed_through() {
    let mut site = Site::start().await;
    let (pod, _) = tls_pod().await;
    site.mesh.resources.service("pod", AppProtocol::Http1, &[(pod, None)]);
    site.ingress("through.example", &["https", TlsHost::PASSTHROUGH], prefix("/", "pod")).await;
    assert!(dial(site.secure, "through.example", &nobody()).await.is_ok());
    let mut moved = MovedHosts::default();
    moved.gateway = "missing".to_owned();
    moved.hosts.insert("through.example".to_owned());
    site.mesh.resources.extensions.entry(class()).or_default().moved_hosts = Some(moved);
    site.mesh.apply().await;
    assert!(dial(site.secure, "through.example", &nobody()).await.is_err());
    site.mesh.stop().await;
}

#[tokio::test]
async fn a_gateway_forwards_only_the_certificates_that_it_verified() {
    let backend = Backend::start("s").await;
    let optional = Some(ClientValidationMode::AllowInsecureFallback);
    let (mut mesh, address) = crate::tls_clients::start(Options::default(), &backend, optional).await;
    let (root, stranger) = (authority("root", None), authority("stranger", None));
    let bundle = TrustBundle { certificates: vec![root.der().to_vec()], revocations: Vec::new() };
    mesh.resources.put(Key::new(Kind::TrustBundle, "default", "configmap/clients"), Resource::TrustBundle(bundle));
    let Resource::Gateway(mut gateway) = Resource::clone(&mesh.resources.all[&gateway_key()]) else { panic!("none") };
    gateway.parameters.forward_client_certificate = Some(CertificateForwarding::Chain);
    mesh.resources.put(gateway_key(), Resource::Gateway(gateway));
    mesh.apply().await;
    let ask = async |config: Arc<ClientConfig>| {
        let answer =
            with_own_headers(&mut Client::h1_over(dial(address, "a.example", &config).await.unwrap()).await).await;
        assert_eq!(answer.status, 200);
        (got(&answer, "client-cert"), got(&answer, "client-cert-chain"))
    };
    let issuer = authority("issuer", Some(&root));
    let (leaf, chain) = ask(caller(&named("me"), &[&issuer, &stranger], &TLS13)).await;
    assert!(leaf.len() == 1 && leaf[0].starts_with(":MII") && leaf[0].ends_with(':'), "{leaf:?}");
    assert_eq!(chain, [format!(":{}:", base64::engine::general_purpose::STANDARD.encode(issuer.der()))]);
    for config in [nobody(), caller(&named("me"), &[&stranger], &TLS13)] {
        assert_eq!(ask(config).await, (Vec::new(), Vec::new()));
    }
    mesh.stop().await;
}

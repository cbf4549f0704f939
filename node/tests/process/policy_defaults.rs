//! The defaults that a Gateway's policy gives its routes, and the settings with which a route departs from them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use meshgate_testkit::http::{exchange, pod};
use meshgate_testkit::peer::directory_config;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::json;

use crate::admin::{manifest, service};
use crate::nginx_class::{self, assert_has, ingress};
use crate::peer::{HTTP, Peer, declare};
use crate::support::{TIMEOUT, connect};

const HTTPS: &str =
    "{name: https, port: 18443, protocol: HTTPS, hostname: a.test, tls: {certificateRefs: [{name: tls}]}}";

/// A Gateway with HTTP for all hosts and HTTPS for a.test.
struct Site {
    peer: Peer,
    certificate: rcgen::Certificate,
    folder: tempfile::TempDir,
}

impl Site {
    /// `of_gateway` is the Gateway's policy. Each of the `routes` has a path for all hosts, and a policy unless that is empty.
    fn start(number: u8, of_gateway: &str, routes: &[(&str, &str)], backend: SocketAddr) -> Site {
        let folder = tempfile::tempdir().unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap().self_signed(&key).unwrap();
        let data = json!({"tls.crt": certificate.pem(), "tls.key": key.serialize_pem()});
        let policy = |name: &str, kind: &str, fields: &str| {
            manifest("RoutePolicy", name, &format!("spec: {{targetRefs: [{{kind: {kind}, name: {name}}}], {fields}}}"))
        };
        let mut objects = Vec::from(service("app", backend));
        objects.push(manifest("Secret", "tls", &format!("type: kubernetes.io/tls, stringData: {data}")));
        objects.push(policy("web", "Gateway", of_gateway));
        for (index, (path, fields)) in routes.iter().enumerate() {
            let name = format!("r{index}");
            let rule = format!("{{matches: [{{path: {{value: {path}}}}}], backendRefs: [{{name: app, port: 80}}]}}");
            objects.push(manifest(
                "HTTPRoute",
                &name,
                &format!("spec: {{parentRefs: [{{name: web}}], rules: [{rule}]}}"),
            ));
            objects.extend((!fields.is_empty()).then(|| policy(&name, "HTTPRoute", fields)));
        }
        declare(folder.path(), HTTPS, &objects);
        let config = directory_config(folder.path(), number, "state");
        let config = format!("{config}accessLog: {}/access\n", folder.path().display());
        let peer = Peer::with_config(folder.path(), number, &[], &config);
        peer.eventually("the peer is ready", || peer.is_ready());
        Site { peer, certificate, folder }
    }

    /// The response to a plain request with a body of `length` bytes.
    fn post(&self, host: &str, path: &str, length: usize) -> String {
        let mut stream = connect(&self.peer.at(HTTP)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let head = format!("POST {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\ncontent-length: {length}");
        stream.write_all(format!("{head}\r\n\r\n{}", "x".repeat(length)).as_bytes()).unwrap();
        let mut response = String::new();
        let _ = stream.read_to_string(&mut response);
        response
    }

    fn get_with_tls(&self, path: &str) -> String {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(default_provider().into());
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let session = ClientConnection::new(Arc::new(config.with_no_client_auth()), "a.test".try_into().unwrap());
        let stream = connect(&self.peer.at(18_443)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        exchange(StreamOwned::new(session.unwrap(), stream), path, "").unwrap()
    }
}

/// Starts a pod that reports the first line of each connection, and responds to HTTP/1.1 after `delay`.
fn observed_pod(delay: Duration) -> (SocketAddr, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let Some(first) = Vec::from_iter(head).into_iter().next() else { continue };
            let _ = sender.send(first);
            std::thread::sleep(delay);
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    (address, lines)
}

/// Whether the pod has got a connection in HTTP/2 since the last call.
fn spoke_http2(lines: &mpsc::Receiver<String>) -> bool {
    let first = lines.recv_timeout(TIMEOUT).unwrap();
    lines.try_iter().for_each(drop);
    first == "PRI * HTTP/2.0"
}

#[test]
fn only_the_routes_of_hosts_with_an_https_listener_are_redirected() {
    let routes = [
        ("/app", ""),
        ("/plain", "https: {redirect: Never}"),
        ("/forced", "https: {redirect: Always, redirectStatusCode: 301}"),
        ("/office", "addresses: {allow: [192.0.2.0/24]}"),
        ("/.well-known/acme-challenge/token", "https: {redirect: Always}"),
    ];
    let policy = "https: {redirect: WithListener, strictTransportSecurity: max-age=60}";
    let site = Site::start(180, policy, &routes, pod("127.0.0.1:0", "app"));
    assert_has(&site.post("a.test", "/app?a=1", 0), &["HTTP/1.1 308", "location: https://a.test/app?a=1\r\n"]);
    assert_has(&site.post("a.test", "/office", 0), &["HTTP/1.1 308"]);
    assert_has(&site.post("b.test", "/office", 0), &["HTTP/1.1 403"]);
    assert_has(&site.post("b.test", "/forced", 0), &["HTTP/1.1 301"]);
    assert_has(&site.post("a.test", "/unrouted", 0), &["HTTP/1.1 404"]);
    for (host, path) in [("b.test", "/app"), ("a.test", "/plain"), ("a.test", "/.well-known/acme-challenge/token")] {
        let response = site.post(host, path, 0);
        assert!(response.starts_with("HTTP/1.1 200") && !response.contains("strict-transport"), "{response}");
    }
    assert_has(&site.get_with_tls("/app"), &["HTTP/1.1 200", "strict-transport-security: max-age=60\r\n"]);
    assert_has(&site.get_with_tls("/unrouted"), &["HTTP/1.1 404", "strict-transport-security: max-age=60\r\n"]);
}

#[test]
fn a_gateway_that_always_redirects_does_so_without_a_route() {
    let site = Site::start(183, "https: {redirect: Always}", &[], pod("127.0.0.1:0", "app"));
    assert_has(&site.post("b.test", "/unrouted", 0), &["HTTP/1.1 308", "location: https://b.test/unrouted\r\n"]);
    assert_has(&site.get_with_tls("/unrouted"), &["HTTP/1.1 404"]);
}

#[test]
fn a_route_replaces_the_default_body_size_and_never_the_limit() {
    let exempt = "maxBodySize: 20, exemptions: [{methods: [POST]}]";
    let routes = [("/app", ""), ("/larger", "maxBodySize: 20"), ("/any", "defaultMaxBodySize: 0"), ("/exempt", exempt)];
    let site = Site::start(189, "defaultMaxBodySize: 10", &routes, observed_pod(Duration::ZERO).0);
    let statuses = |site: &Site, path| [10, 20, 21].map(|length| site.post("a.test", path, length)[9..12].to_owned());
    assert_eq!(statuses(&site, "/app"), ["200", "413", "413"]);
    assert_eq!(statuses(&site, "/larger"), ["200", "200", "413"]);
    assert_eq!(statuses(&site, "/any"), ["200", "200", "200"]);
    assert_eq!(statuses(&site, "/exempt"), ["200", "200", "413"]);
    assert_eq!(statuses(&site, "/redirect"), ["302", "302", "302"]);

    let site = Site::start(209, "maxBodySize: 10", &routes, observed_pod(Duration::ZERO).0);
    assert_eq!(statuses(&site, "/any"), ["200", "413", "413"]);
}

#[test]
fn a_route_chooses_the_response_of_a_rate_limit() {
    let limit = "rateLimits: [{requests: 1, per: 1h}]";
    let quiet = format!("{limit}, rateLimitResponse: {{statusCode: 503, headers: false}}");
    let site =
        Site::start(170, "accessLog: false", &[("/usual", limit), ("/quiet", &quiet)], pod("127.0.0.1:0", "app"));
    assert_has(&site.post("a.test", "/usual", 0), &["HTTP/1.1 200", "x-ratelimit-limit: 1"]);
    assert_has(&site.post("a.test", "/usual", 0), &["HTTP/1.1 429", "retry-after: "]);
    for status in ["HTTP/1.1 200", "HTTP/1.1 503"] {
        let response = site.post("a.test", "/quiet", 0);
        assert!(response.starts_with(status), "{response}");
        assert!(!response.contains("x-ratelimit") && !response.contains("retry-after"), "{response}");
    }
}

#[test]
fn a_route_leaves_the_access_log_unless_its_gateway_requires_it() {
    for (number, of_gateway, is_logged) in [(172, "timeouts: {idle: 1m}", false), (220, "accessLog: true", true)] {
        let routes = [("/private", "accessLog: false"), ("/public", "")];
        let site = Site::start(number, of_gateway, &routes, pod("127.0.0.1:0", "app"));
        let log = || std::fs::read_to_string(site.folder.path().join("access")).unwrap_or_default();
        assert_has(&site.post("a.test", "/private", 0), &["HTTP/1.1 200"]);
        site.post("a.test", "/public", 0);
        site.peer.eventually("the requests are logged", || {
            log().contains("/public") && (!is_logged || log().contains("/private"))
        });
        assert_eq!(log().contains("/private"), is_logged, "{}", log());
    }
}

#[test]
fn a_route_selects_the_protocol_of_its_backend() {
    let (backend, lines) = observed_pod(Duration::ZERO);
    let routes = [("/one", "backend: {protocol: HTTP1}"), ("/two", "")];
    let site = Site::start(176, "backend: {protocol: HTTP2}", &routes, backend);
    assert_has(&site.post("a.test", "/one", 0), &["HTTP/1.1 200"]);
    assert!(!spoke_http2(&lines));
    site.post("a.test", "/two", 0);
    assert!(spoke_http2(&lines));
}

#[test]
fn two_ingresses_speak_different_protocols_to_one_port() {
    let (backend, lines) = observed_pod(Duration::ZERO);
    let ingresses = [ingress("web", "/", "both", &[]), ingress("rpc", "/rpc", "both", &["backend-protocol: GRPC"])];
    let site = nginx_class::Site::start(251, "", "", [ingresses, service("both", backend)].concat());
    assert_has(&site.get("/", ""), &["HTTP/1.1 200"]);
    assert!(!spoke_http2(&lines));
    site.get("/rpc", "");
    assert!(spoke_http2(&lines));
    assert!(!site.finding_codes().contains(&"MG0405".to_owned()));
}

#[test]
fn a_policy_overrides_the_timeout_of_the_class_and_not_that_of_an_annotation() {
    let targets = "targetRefs: [{kind: Ingress, name: inherits}, {kind: Ingress, name: declares}]";
    let mut objects = vec![
        ingress("inherits", "/inherits", "slow", &[]),
        ingress("declares", "/declares", "slow", &["proxy-read-timeout: '1'"]),
        manifest("RoutePolicy", "patient", &format!("spec: {{{targets}, timeouts: {{idle: 1m}}}}")),
    ];
    objects.extend(service("slow", observed_pod(Duration::from_secs(3)).0));
    let site = nginx_class::Site::start(252, "proxy-read-timeout: '1'", "", objects);
    assert_has(&site.get("/inherits", ""), &["HTTP/1.1 200"]);
    assert_has(&site.get("/declares", ""), &["HTTP/1.1 504"]);
}

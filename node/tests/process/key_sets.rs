//! The leader fetches the keys of token issuers from a provider on loopback, and replicates them.

use std::fs;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meshgate_testkit::manifests::gateway_class;
use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

use crate::admin::manifest;
use crate::peer::{HTTP, Peer, declare, route};
use crate::support::{TIMEOUT, connect, exchange, pod};

const FAILING: &str = "meshgate_key_sets_failing";

/// An identity provider whose name is `id.test`, unless a test uses its address.
struct Provider {
    address: SocketAddr,
    issuer: String,
    /// The numbers of the published keys.
    keys: Mutex<Vec<u8>>,
    is_down: AtomicBool,
    connections: AtomicUsize,
    key_fetches: AtomicUsize,
}

impl Provider {
    fn start(address: &str, tls: Option<Arc<ServerConfig>>) -> Arc<Provider> {
        let listener = TcpListener::bind((address, 0)).unwrap();
        let provider = Arc::new(Provider {
            address: listener.local_addr().unwrap(),
            issuer: format!("{}://id.test", if tls.is_some() { "https" } else { "http" }),
            keys: Mutex::new(vec![1]),
            is_down: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
            key_fetches: AtomicUsize::new(0),
        });
        let served = Arc::clone(&provider);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                served.connections.fetch_add(1, Ordering::SeqCst);
                stream.set_read_timeout(Some(TIMEOUT)).unwrap();
                match &tls {
                    _ if served.is_down.load(Ordering::SeqCst) => {}
                    Some(tls) => {
                        served.serve(StreamOwned::new(ServerConnection::new(Arc::clone(tls)).unwrap(), stream))
                    }
                    None => served.serve(stream),
                }
            }
        });
        provider
    }

    fn serve(&self, mut stream: impl Read + Write) {
        let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { return };
        let (status, body) = match path {
            _ if path.ends_with("/.well-known/openid-configuration") => {
                let document = json!({"issuer": self.issuer, "jwks_uri": format!("{}/keys", self.issuer)});
                ("200 OK".to_owned(), document.to_string())
            }
            "/keys" => {
                self.key_fetches.fetch_add(1, Ordering::SeqCst);
                let public = |number: &u8| {
                    let x = URL_SAFE_NO_PAD.encode(key(*number).public_key());
                    json!({"kty": "OKP", "crv": "Ed25519", "kid": number.to_string(), "x": x})
                };
                ("200 OK".to_owned(), json!({"keys": Vec::from_iter(self.keys.lock().iter().map(public))}).to_string())
            }
            "/large" => ("200 OK".to_owned(), " ".repeat(1 << 20)),
            _ => (format!("302 Found\r\nlocation: {}", path.strip_prefix("/to?").unwrap_or(path)), String::new()),
        };
        let _ = write!(stream, "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let _ = stream.flush();
    }

    /// A token that is signed with key `number`, and names it as `kid`.
    fn token_with_id(&self, number: u8, kid: &str) -> String {
        let parts = [json!({"alg": "EdDSA", "kid": kid}), json!({"iss": self.issuer, "exp": 4_000_000_000_u64})];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key(number).sign(signed.as_bytes())))
    }

    fn token(&self, number: u8) -> String {
        self.token_with_id(number, &number.to_string())
    }

    /// The Service `id`, which leads to this provider.
    fn service(&self) -> String {
        route("HTTPRoute", "id", self.address).split_once("---\n").unwrap().1.to_owned()
    }

    /// An entry of `providers` that discovers this provider through its Service.
    fn entry(&self, more: &str) -> String {
        format!("issuer: '{}', backendRef: {{name: id, port: 80}}, {more}", self.issuer)
    }
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

/// A route for `/<name>` that requires a token of one provider.
fn protected(name: &str, provider: &str) -> String {
    let rule = format!("{{matches: [{{path: {{value: /{name}}}}}], backendRefs: [{{name: http, port: 80}}]}}");
    let policy =
        format!("spec: {{targetRefs: [{{kind: HTTPRoute, name: {name}}}], jwt: {{providers: [{{{provider}}}]}}}}");
    let route = format!("spec: {{parentRefs: [{{name: web}}], rules: [{rule}]}}");
    [manifest("HTTPRoute", name, &route), manifest("RoutePolicy", name, &policy)].join("---\n")
}

/// Declares `objects`, the provider's Service, and the Service `http` with one pod.
fn declare_with(folder: &Path, provider: &Provider, objects: &[String]) {
    let backend = route("HTTPRoute", "http", pod(&format!("{}:0", provider.address.ip()), "cart"));
    let services = [provider.service(), backend.split_once("---\n").unwrap().1.to_owned()];
    declare(folder, "", &[&services, objects].concat());
}

fn start(folder: &Path, number: u8, config: &str) -> Peer {
    let peer = Peer::start(folder, number, &["env"], config);
    peer.eventually("it is ready", || peer.is_ready());
    peer
}

fn status(peer: &Peer, path: &str, token: &str) -> Option<u16> {
    let stream = connect(&peer.at(HTTP))?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    exchange(stream, path, &format!("authorization: Bearer {token}\r\n"))?.split(' ').nth(1)?.parse().ok()
}

fn wait_until_admitted(peer: &Peer, path: &str, token: &str) {
    peer.eventually(&format!("{path} admits the token"), || status(peer, path, token) == Some(200));
}

/// Waits until the leader has logged a finding about a policy.
fn wait_for_finding(peer: &Peer, policy: &str, part: &str) {
    let is_logged = || peer.logged(&format!("RoutePolicy default/{policy} ")).iter().any(|line| line.contains(part));
    peer.eventually(&format!("{policy} has a finding with {part:?}"), is_logged);
}

#[test]
fn keys_outlast_the_provider_across_a_new_leader_and_a_restart() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start("127.120.0.9", None));
    let (folder, token) = (folder.path(), provider.token(1));
    provider.is_down.store(true, Ordering::SeqCst);
    declare_with(folder, &provider, &[protected("cart", &provider.entry(""))]);
    let first = start(folder, 120, "seeds: [121]\n");
    wait_for_finding(&first, "cart", "openid-configuration");
    assert!(status(&first, "/cart", &token).unwrap() >= 500, "the keys were never fetched");

    provider.is_down.store(false, Ordering::SeqCst);
    first.eventually("the fetch is retried", || first.metric(FAILING) == 0);
    let second = start(folder, 121, "seeds: [120]\n");
    wait_until_admitted(&second, "/cart", &token);

    provider.is_down.store(true, Ordering::SeqCst);
    drop(first);
    second.eventually("the new leader fails to fetch", || second.metric(FAILING) == 1);
    assert_eq!(status(&second, "/cart", &token), Some(200));
    assert_eq!(second.logged("RoutePolicy default/cart "), [""; 0], "its keys are not missing");

    drop(second);
    let restarted = start(folder, 121, "");
    restarted.eventually("it leads and fails to fetch", || restarted.metric(FAILING) == 1);
    assert_eq!(status(&restarted, "/cart", &token), Some(200));
    assert_eq!(status(&restarted, "/cart", &provider.token_with_id(2, "1")), Some(401));

    declare(folder, "", &[]);
    restarted.eventually("the key set goes with its policy", || restarted.metric("meshgate_key_sets") == 0);
}

#[test]
fn a_key_rotation_fails_no_request() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start("127.122.0.9", None));
    declare_with(folder.path(), &provider, &[protected("cart", &provider.entry(""))]);
    let _leader = Peer::start(folder.path(), 122, &["env"], "roles: [reconciler]\nseeds: [123]\n");
    let gateway = start(folder.path(), 123, "roles: [gateway]\nseeds: [122]\n");
    wait_until_admitted(&gateway, "/cart", &provider.token(1));

    // The second rotation falls into the pause after the first one's fetch.
    for new in [2, 3] {
        *provider.keys.lock() = vec![new - 1, new];
        thread::scope(|scope| {
            for number in [new - 1, new, new, new] {
                let (gateway, token) = (&gateway, provider.token(number));
                scope.spawn(move || (0..25).for_each(|_| assert_eq!(status(gateway, "/cart", &token), Some(200))));
            }
        });
    }
    assert_eq!(status(&gateway, "/cart", &provider.token(1)), Some(401), "its key was withdrawn");
}

#[test]
fn a_wrong_signature_asks_for_the_keys_again() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start("127.33.0.9", None));
    declare_with(folder.path(), &provider, &[protected("cart", &provider.entry(""))]);
    let peer = start(folder.path(), 33, "");
    wait_until_admitted(&peer, "/cart", &provider.token(1));
    let fetches = provider.key_fetches.load(Ordering::SeqCst);
    peer.eventually("the provider is asked for a new key with the old ID", || {
        assert_eq!(status(&peer, "/cart", &provider.token_with_id(2, "1")), Some(401));
        provider.key_fetches.load(Ordering::SeqCst) > fetches
    });
}

#[test]
fn a_flood_of_unknown_key_ids_does_not_reach_the_provider() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start("127.124.0.9", None));
    declare_with(folder.path(), &provider, &[protected("cart", &provider.entry(""))]);
    let started = Instant::now();
    let peer = start(folder.path(), 124, "");
    wait_until_admitted(&peer, "/cart", &provider.token(1));

    thread::scope(|scope| {
        for client in 0..200 {
            let (peer, token) = (&peer, provider.token_with_id(9, &format!("unknown-{client}")));
            scope.spawn(move || assert_eq!(status(peer, "/cart", &token), Some(401)));
        }
        assert_eq!(status(&peer, "/cart", &provider.token(1)), Some(200));
    });
    peer.eventually("the keys are refreshed", || provider.key_fetches.load(Ordering::SeqCst) >= 2);
    // A slow machine only raises this bound.
    let (fetches, pauses) = (provider.key_fetches.load(Ordering::SeqCst), started.elapsed().as_secs() / 5);
    assert!(fetches as u64 <= 1 + pauses, "{fetches} fetches in {pauses} pauses");
}

#[test]
fn loopback_needs_the_operators_permission_even_after_a_redirect() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start("127.125.0.9", None));
    let (folder, other) = (folder.path(), Provider::start("127.125.0.10", None));
    let keys = format!("http://{}/keys", other.address);
    let policies = [
        protected("direct", &format!("issuer: 'http://id.test', jwks: {{url: '{keys}'}}")),
        protected("moved", &provider.entry(&format!("jwks: {{url: 'http://id.test/to?{keys}'}}"))),
    ];
    declare_with(folder, &provider, &policies);
    let peer = start(folder, 125, "");
    wait_for_finding(&peer, "direct", "allowedRanges");
    wait_for_finding(&peer, "moved", "allowedRanges");
    assert_eq!(other.connections.load(Ordering::SeqCst), 0);

    let access = "spec: {externalBackends: {enabled: true, allowedRanges: [127.125.0.10/32]}}";
    let mut class = gateway_class();
    class["spec"]["parametersRef"] =
        json!({"group": "meshgate.dev", "kind": "GatewayParameters", "namespace": "default", "name": "defaults"});
    let text = fs::read_to_string(folder.join("source/all.yaml")).unwrap();
    let text = text.replace(&gateway_class().to_string(), &class.to_string());
    fs::write(folder.join("new"), format!("{text}---\n{}", manifest("GatewayParameters", "defaults", access))).unwrap();
    fs::rename(folder.join("new"), folder.join("source/all.yaml")).unwrap();
    wait_until_admitted(&peer, "/direct", &provider.token(1));
    wait_until_admitted(&peer, "/moved", &provider.token(1));
}

#[test]
fn https_is_verified_and_unusable_responses_are_reported() {
    let certified = rcgen::generate_simple_self_signed(["id.test".to_owned()]).unwrap();
    let key = certified.signing_key.serialize_der().try_into().unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![certified.cert.der().clone()], key).unwrap());
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start("127.126.0.9", Some(tls)));
    let stranger = rcgen::generate_simple_self_signed(["id.test".to_owned()]).unwrap();
    let authority = |name, pem: String| manifest("ConfigMap", name, &format!("data: {{ca.crt: {pem:?}}}"));
    let trusting = |name| provider.entry(&format!("caCertificateRefs: [{{kind: ConfigMap, name: {name}}}], "));
    let at = |path| format!("{}jwks: {{url: 'https://id.test{path}'}}", trusting("ca"));
    let refused = [
        ("untrusted", trusting("other"), "TLS failed"),
        ("impostor", trusting("ca").replace("id.test", "id.test/tenant"), "the provider's issuer is"),
        ("large", at("/large"), "the body exceeds"),
        ("loop", at("/loop"), "redirects"),
        ("downgrade", at("/to?http://id.test/keys"), "no usable Location"),
        ("document", at("/.well-known/openid-configuration"), "has no \"keys\" list"),
    ];
    let mut objects = vec![authority("ca", certified.cert.pem()), authority("other", stranger.cert.pem())];
    objects.push(protected("cart", &trusting("ca")));
    objects.extend(refused.iter().map(|(name, provider, _)| protected(name, provider)));
    declare_with(folder.path(), &provider, &objects);
    let peer = start(folder.path(), 126, "");
    wait_until_admitted(&peer, "/cart", &provider.token(1));
    for (name, _, problem) in refused {
        wait_for_finding(&peer, name, problem);
    }
    assert!(peer.metric("meshgate_key_set_fetches_total{result=\"response\"}") >= 5);
}

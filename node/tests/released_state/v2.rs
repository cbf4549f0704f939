//! The folders and cookies of 0.2.0, with RoutePolicies, sealed secrets and ambient pods. See `testdata/v2/README.md`.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use meshgate_ambient::enrollment::Enrollment;
use meshgate_core::snapshot::MeshMode;
use serde_json::{Value, json};

use crate::support::{Process, TIMEOUT, connect, eventually, exchange};
use crate::{copy_private, testdata};

const GATEWAY: u8 = 188;
const RECONCILER: u8 = 189;
const PODS: [&str; 3] = ["127.188.9.1", "127.188.9.2", "127.188.9.3"];
const PROVIDER: &str = "127.188.9.9";

fn read_json(name: &str) -> Value {
    serde_json::from_slice(&fs::read(testdata("v2").join(name)).unwrap()).unwrap()
}

/// A value that the client of 0.2.0 kept.
fn client(name: &str) -> String {
    read_json("client.json")[name].as_str().unwrap().to_owned()
}

/// Starts a backend that responds with its address and the request's head. Returns the heads of POST requests.
fn echo_backend(address: &'static str) -> Receiver<String> {
    let listener = TcpListener::bind((address, 18081)).unwrap();
    let (posts, received) = sync_channel(8);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head = lines.collect::<Vec<_>>().join("\n");
            let body = format!("pod {address}\n{head}");
            let _ =
                write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            if head.starts_with("POST") {
                let _ = posts.try_send(head);
            }
        }
    });
    received
}

fn send(path: &str, header: Option<&str>) -> String {
    let headers = header.map(|header| format!("{header}\r\n")).unwrap_or_default();
    connect("127.188.1.1:18080").and_then(|stream| exchange(stream, path, &headers)).unwrap_or_default()
}

#[track_caller]
fn assert_response(response: &str, status: u16, part: &str) {
    let matches = response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(part);
    assert!(matches, "expected {status} with {part:?}, got:\n{response}");
}

fn basic(credentials: &str) -> String {
    format!("authorization: Basic {}", STANDARD.encode(credentials))
}

fn assert_policies_are_enforced() {
    assert_response(&send("/password", Some(&basic("ada:secret"))), 200, "x-policy: gateway");
    assert_response(&send("/password", Some(&basic("ada:wrong"))), 401, "www-authenticate: Basic");
    assert_response(&send("/key", Some("x-api-key: the-api-key")), 200, "x-user: till");
    assert_response(&send("/key", Some("x-api-key: wrong")), 401, "");
    // The provider serves no keys, so these are the stored ones.
    assert_response(&send("/token", Some(&format!("authorization: Bearer {}", client("token")))), 200, "x-user: ada");
    assert_response(&send("/token", None), 401, "www-authenticate: Bearer");
    assert_response(&send("/office", None), 403, "staff only");
    assert_response(&send("/closed", None), 503, "back soon");
}

fn assert_cookies_are_valid() {
    assert_response(&send("/login", Some(&format!("cookie: {}", client("loginCookie")))), 200, "x-user: ada");
    assert_response(&send("/login", None), 401, "");
    assert_response(&send("/sticky", None), 200, "set-cookie");
    for _ in 0..10 {
        let response = send("/sticky", Some(&format!("cookie: {}", client("persistenceCookie"))));
        assert_response(&response, 200, &format!("pod {}", client("persistencePod")));
        assert!(!response.contains("set-cookie"), "the session was replaced:\n{response}");
    }
}

fn assert_login_uses_the_client_secret(token_requests: &Receiver<String>) {
    let redirect = send("/login", Some("accept: text/html"));
    assert_response(&redirect, 302, "location: http://provider.test/authorization_endpoint?");
    let value_after = |prefix| redirect.split_once(prefix).unwrap().1.split(['&', ';', '\r']).next().unwrap();
    let cookie = format!("cookie: {}", value_after("set-cookie: "));
    send(&format!("/oauth2/callback?code=1&state={}", value_after("state=")), Some(&cookie));
    let request = token_requests.recv_timeout(TIMEOUT).unwrap();
    assert!(request.contains(&basic("shop:the-client-secret")), "{request}");
}

/// Listens in the helper's place, and returns the first desired state that it gets.
fn mock_helper(socket: &Path) -> Receiver<Value> {
    let listener = UnixListener::bind(socket).unwrap();
    let (states, received) = sync_channel(1);
    thread::spawn(move || -> io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        loop {
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let mut message: Value = serde_json::from_reader((&stream).take(u32::from_be_bytes(length).into()))?;
            if message["type"] == "state" {
                let _ = states.try_send(message["state"].take());
                return Ok(());
            }
        }
    });
    received
}

/// Whether `current` equals `released`, apart from added fields.
fn includes(current: &Value, released: &Value) -> bool {
    match released.as_object() {
        Some(fields) => fields.iter().all(|(name, value)| includes(&current[name], value)),
        None => current == released,
    }
}

/// Starts the gateway, and checks that it asks the helper for the same rules as 0.2.0 did.
fn start_gateway(folder: &Path, socket_name: &str) -> Process {
    let socket = folder.join(socket_name);
    let states = mock_helper(&socket);
    let config = format!("roles: [gateway]\nseeds: [{RECONCILER}]\nambient: {{socket: {}}}\n", socket.display());
    let gateway = Process::start(folder, GATEWAY, &config);
    eventually(folder, "the gateway serves", || send("/sticky", None).starts_with("HTTP/1.1 200"));
    let state = states.recv_timeout(TIMEOUT).unwrap();
    assert!(includes(&state, &read_json("helper/enrollment.json")), "{state}");
    gateway
}

/// Writes a source with a new route and a broken manifest, whose last good copy is in the run folder.
fn write_source(folder: &Path) {
    let source = folder.join("source");
    copy_private(&testdata("v2/source"), &source);
    fs::write(source.join("2-log.yaml"), "{").unwrap();
    let route = "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {name: new, namespace: shop}\n\
                 spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: cart, port: 80}]}]}\n";
    fs::write(source.join("3-new.yaml"), route).unwrap();
    // The copies are filed under a hash of the source's path.
    let copies = fs::read_dir(folder.join("run/last-good")).unwrap().next().unwrap().unwrap().path();
    let name = blake3::hash(source.as_os_str().as_encoded_bytes()).to_hex();
    fs::rename(&copies, copies.with_file_name(&name[..16])).unwrap();
}

/// One test, because the stored state fixes the addresses.
#[test]
fn policies_cookies_and_enrollment_survive_an_upgrade() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    for name in ["state", "run"] {
        copy_private(&testdata("v2").join(name), &folder.join(name));
    }
    let _pods = PODS.map(echo_backend);
    let token_requests = echo_backend(PROVIDER);
    let assert_serves = || {
        assert_policies_are_enforced();
        assert_cookies_are_valid();
        assert_login_uses_the_client_secret(&token_requests);
    };

    // Without a source or a leader, everything comes from the folders.
    let gateway = start_gateway(folder, "first.sock");
    assert_serves();
    assert_response(&send("/limited", None), 200, "pod");
    assert_response(&send("/limited", None), 429, "retry-after");
    assert_response(&send("/new", None), 404, "");

    write_source(folder);
    let reconciler = Process::start(folder, RECONCILER, "roles: [reconciler]\n");
    eventually(folder, "the upgraded reconciler publishes", || send("/new", None).starts_with("HTTP/1.1 200"));
    assert_serves();

    // The folders now have the writes of both versions.
    drop(reconciler);
    drop(gateway);
    let _gateway = start_gateway(folder, "second.sock");
    assert_serves();
}

#[test]
fn the_helpers_file_gives_pods_their_modes() {
    let enrollment = Enrollment::read(&testdata("v2/helper")).unwrap();
    assert_eq!(enrollment.mode("vault", "db"), MeshMode::Strict);
    assert_eq!(enrollment.mode("vault", "not-yet-started"), MeshMode::Strict);
    assert_eq!(enrollment.mode("blog", "web"), MeshMode::Permissive);
    assert_eq!(enrollment.mode("shop", "plain"), MeshMode::Off);
}

#[test]
fn the_cni_plugin_holds_back_a_stored_strict_pod_while_the_helper_is_down() {
    let folder = tempfile::tempdir().unwrap();
    let config = json!({"socket": folder.path().join("absent.sock"), "stateDir": testdata("v2/helper")});
    let input = folder.path().join("config.json");
    fs::write(&input, config.to_string()).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_meshgate"))
        .arg("cni")
        .envs([("CNI_COMMAND", "ADD"), ("CNI_ARGS", "K8S_POD_NAMESPACE=vault;K8S_POD_NAME=db")])
        .stdin(File::open(input).unwrap())
        .output()
        .unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stdout).contains("pod vault/db is strict"), "{output:?}");
}

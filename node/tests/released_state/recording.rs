//! The checks for every folder that `testdata/record-folders` wrote.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::support::{Process, TIMEOUT, connect, eventually, exchange};
use crate::{copy_private, testdata};

/// The last bytes of the backends' addresses.
const PODS: [u8; 3] = [1, 2, 3];
const PROVIDER: u8 = 9;

/// The folders and cookies of one release.
pub struct Recording {
    /// The folder in `testdata`.
    pub name: &'static str,
    /// The gateway's node number. The reconciler has the next one.
    pub gateway: u8,
}

impl Recording {
    fn read_json(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(testdata(self.name).join(name)).unwrap()).unwrap()
    }

    /// A value that the client of the release kept.
    pub fn client(&self, name: &str) -> String {
        self.read_json("client.json")[name].as_str().unwrap().to_owned()
    }

    pub fn send(&self, path: &str, header: Option<&str>) -> String {
        let headers = header.map(|header| format!("{header}\r\n")).unwrap_or_default();
        connect(&format!("127.{}.1.1:18080", self.gateway))
            .and_then(|stream| exchange(stream, path, &headers))
            .unwrap_or_default()
    }

    fn assert_policies_are_enforced(&self) {
        assert_response(&self.send("/password", Some(&basic("ada:secret"))), 200, "x-policy: gateway");
        assert_response(&self.send("/password", Some(&basic("ada:wrong"))), 401, "www-authenticate: Basic");
        assert_response(&self.send("/key", Some("x-api-key: the-api-key")), 200, "x-user: till");
        assert_response(&self.send("/key", Some("x-api-key: wrong")), 401, "");
        // The provider serves no keys, so these are the stored ones.
        assert_response(
            &self.send("/token", Some(&format!("authorization: Bearer {}", self.client("token")))),
            200,
            "x-user: ada",
        );
        assert_response(&self.send("/token", None), 401, "www-authenticate: Bearer");
        assert_response(&self.send("/office", None), 403, "staff only");
        assert_response(&self.send("/closed", None), 503, "back soon");
    }

    fn assert_cookies_are_valid(&self) {
        assert_response(
            &self.send("/login", Some(&format!("cookie: {}", self.client("loginCookie")))),
            200,
            "x-user: ada",
        );
        assert_response(&self.send("/login", None), 401, "");
        assert_response(&self.send("/sticky", None), 200, "set-cookie");
        for _ in 0..10 {
            let response = self.send("/sticky", Some(&format!("cookie: {}", self.client("persistenceCookie"))));
            assert_response(&response, 200, &format!("pod {}", self.client("persistencePod")));
            assert!(!response.contains("set-cookie"), "the session was replaced:\n{response}");
        }
    }

    fn assert_login_uses_the_client_secret(&self, token_requests: &Receiver<String>) {
        let redirect = self.send("/login", Some("accept: text/html"));
        assert_response(&redirect, 302, "location: http://provider.test/authorization_endpoint?");
        let value_after = |prefix| redirect.split_once(prefix).unwrap().1.split(['&', ';', '\r']).next().unwrap();
        let cookie = format!("cookie: {}", value_after("set-cookie: "));
        self.send(&format!("/oauth2/callback?code=1&state={}", value_after("state=")), Some(&cookie));
        let request = token_requests.recv_timeout(TIMEOUT).unwrap();
        assert!(request.contains(&basic("shop:the-client-secret")), "{request}");
    }

    /// Starts the gateway, and checks that it asks the helper for the same rules as the release did.
    fn start_gateway(&self, folder: &Path, socket_name: &str) -> Process {
        let socket = folder.join(socket_name);
        let states = mock_helper(&socket);
        let config = format!(
            "roles: [gateway]\nlowPortOffset: 18100\nseeds: [{}]\nambient: {{socket: {}}}\n",
            self.gateway + 1,
            socket.display()
        );
        let gateway = Process::start(folder, self.gateway, &config);
        eventually(folder, "the gateway serves", || self.send("/sticky", None).starts_with("HTTP/1.1 200"));
        let mut state = states.recv_timeout(TIMEOUT).unwrap();
        // The gateway also excludes the name servers of the machine that runs the test.
        state["excluded"].as_array_mut().unwrap().retain(|entry| entry["ports"]["start"] != 53);
        assert!(includes(&state, &self.read_json("helper/enrollment.json")), "{state}");
        gateway
    }

    /// Writes a source with a new route and a broken manifest, whose last good copy is in the run folder.
    fn write_source(&self, folder: &Path) {
        let source = folder.join("source");
        copy_private(&testdata(self.name).join("source"), &source);
        fs::write(source.join("2-log.yaml"), "{").unwrap();
        let route = "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\n\
                     metadata: {name: new, namespace: shop}\n\
                     spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: cart, port: 80}]}]}\n";
        fs::write(source.join("3-new.yaml"), route).unwrap();
        // The copies are filed under a hash of the source's path.
        let copies = fs::read_dir(folder.join("run/last-good")).unwrap().next().unwrap().unwrap().path();
        let name = blake3::hash(source.as_os_str().as_encoded_bytes()).to_hex();
        fs::rename(&copies, copies.with_file_name(&name[..16])).unwrap();
    }

    /// Upgrades the gateway and then the reconciler, and calls `assert_more` with their folder at each stage. Only one
    /// test can call this, because the stored state fixes the addresses.
    pub fn assert_survives_an_upgrade(&self, assert_more: impl Fn(&Path)) {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        for name in ["state", "run"] {
            copy_private(&testdata(self.name).join(name), &folder.join(name));
        }
        let backend = |host: u8| echo_backend(format!("127.{}.9.{host}", self.gateway));
        let _pods = PODS.map(backend);
        let token_requests = backend(PROVIDER);
        let assert_serves = || {
            self.assert_policies_are_enforced();
            self.assert_cookies_are_valid();
            self.assert_login_uses_the_client_secret(&token_requests);
            assert_more(folder);
        };

        // Without a source or a leader, everything comes from the folders.
        let gateway = self.start_gateway(folder, "first.sock");
        assert_serves();
        assert_response(&self.send("/limited", None), 200, "pod");
        assert_response(&self.send("/limited", None), 429, "retry-after");
        assert_response(&self.send("/new", None), 404, "");

        self.write_source(folder);
        let reconciler = Process::start(folder, self.gateway + 1, "roles: [reconciler]\n");
        eventually(folder, "the upgraded reconciler publishes", || self.send("/new", None).starts_with("HTTP/1.1 200"));
        assert_serves();

        // The folders now have the writes of both versions.
        drop(reconciler);
        drop(gateway);
        let _gateway = self.start_gateway(folder, "second.sock");
        assert_serves();
    }
}

/// Starts a backend that responds with its address and the request's head. Returns the heads of POST requests.
fn echo_backend(address: String) -> Receiver<String> {
    let listener = TcpListener::bind((&*address, 18081)).unwrap();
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

#[track_caller]
pub fn assert_response(response: &str, status: u16, part: &str) {
    let matches = response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(part);
    assert!(matches, "expected {status} with {part:?}, got:\n{response}");
}

pub fn basic(credentials: &str) -> String {
    format!("authorization: Basic {}", STANDARD.encode(credentials))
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

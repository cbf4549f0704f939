//! Gateways that are replaced under traffic, as real processes in directory mode.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use base64::Engine as _;
use meshgate_testkit::cpu::reserve_cores;
use meshgate_testkit::manifests::{self, Service};
use quinn::crypto::rustls::QuicClientConfig;
use rustix::process::Signal;

use crate::support::{MESHGATE, Process, TIMEOUT, connect, eventually, get, pod};

const HTTP: u16 = 18_080;
const HTTPS: u16 = 18_443;
/// TCP and UDP.
const ECHO: u16 = 18_090;

/// A reconciler and two gateways. All pods are on node `host`, so traffic to `edge` crosses the tunnel.
struct Mesh {
    folder: tempfile::TempDir,
    edge: u8,
    host: u8,
    certificate: rcgen::CertifiedKey<rcgen::KeyPair>,
    started: std::cell::Cell<u32>,
    _reconciler: Process,
}

/// A gateway process and its startup file.
struct Gateway(Process, PathBuf);

impl Mesh {
    /// Uses the node numbers from `first` to `first + 2`, which no other test may use.
    fn new(first: u8) -> Mesh {
        let folder = tempfile::tempdir().unwrap();
        let certificate = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let (edge, host) = (first + 1, first + 2);
        manifests::write(folder.path(), "all", &objects(host, &certificate));
        let reconciler =
            Process::start(folder.path(), first, &format!("roles: [reconciler]\nseeds: [{edge}, {host}]\n"));
        Mesh { folder, edge, host, certificate, started: 0.into(), _reconciler: reconciler }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn spawn(&self, number: u8, config: &str, flags: &[&str]) -> Gateway {
        self.started.set(self.started.get() + 1);
        let file = self.path().join(format!("started-{}", self.started.get()));
        let config =
            format!("roles: [gateway]\nseeds: [{}]\nhttp3: true\ndrainLeadSeconds: 600\n{config}", self.edge - 1);
        let arguments = [flags, &["--startup-file", file.to_str().unwrap()]].concat();
        Gateway(Process::start_with(self.path(), number, &config, &arguments), file)
    }

    /// Starts a gateway and waits until it has taken over.
    fn gateway(&self, number: u8, config: &str) -> Gateway {
        let gateway = self.spawn(number, config, &["--handover"]);
        self.eventually("the gateway has started", || gateway.has_started());
        gateway
    }

    /// Starts both gateways, and waits until `edge` uses the tunnel.
    fn gateways(&self) -> [Gateway; 2] {
        let gateways = [self.gateway(self.edge, ""), self.gateway(self.host, "")];
        self.eventually("requests cross the tunnel", || self.serves(self.edge) && self.hosted_streams() > 0);
        gateways
    }

    fn serves(&self, node: u8) -> bool {
        get(&at(node, HTTP), "/") == Some((200, "pod".to_owned()))
    }

    /// The tunnel streams that the active process of `host` has served.
    fn hosted_streams(&self) -> u64 {
        let (_, metrics) = get(&format!("127.{}.0.1:15020", self.host), "/metrics").unwrap_or_default();
        let counts = metrics.lines().filter(|line| line.starts_with("meshgate_tunnel_hosted_total"));
        counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    fn log(&self, node: u8) -> String {
        fs::read_to_string(self.path().join(format!("{node}.log"))).unwrap()
    }

    fn eventually(&self, what: &str, holds: impl FnMut() -> bool) {
        eventually(self.path(), what, holds);
    }

    /// Adds a route that redirects `path`.
    fn redirect(&self, path: &str) {
        let route = format!(
            "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {{name: {path}, namespace: shop}}\n\
             spec:\n  parentRefs: [{{name: web}}]\n  rules:\n  - matches: [{{path: {{value: /{path}}}}}]\n    \
             filters: [{{type: RequestRedirect, requestRedirect: {{hostname: b.test}}}}]\n"
        );
        manifests::write(self.path(), path, &route);
    }
}

impl Gateway {
    fn has_started(&self) -> bool {
        let mut probe = Command::new(MESHGATE);
        probe.arg("started").env("MESHGATE_STARTUP_FILE", &self.1).output().unwrap().status.success()
    }
}

fn at(node: u8, port: u16) -> String {
    format!("127.{node}.1.1:{port}")
}

fn objects(host: u8, certificate: &rcgen::CertifiedKey<rcgen::KeyPair>) -> String {
    let base64 = |text: String| base64::engine::general_purpose::STANDARD.encode(text);
    let secret = format!(
        "apiVersion: v1\nkind: Secret\ntype: kubernetes.io/tls\nmetadata: {{name: tls, namespace: shop}}\n\
         data: {{tls.crt: {}, tls.key: {}}}\n",
        base64(certificate.cert.pem()),
        base64(certificate.signing_key.serialize_pem())
    );
    let listeners = format!(
        "{{name: https, port: {HTTPS}, protocol: HTTPS, tls: {{certificateRefs: [{{name: tls}}]}}}}, \
         {{name: tcp, port: {ECHO}, protocol: TCP}}, {{name: udp, port: {ECHO}, protocol: UDP}}"
    );
    let mut objects = vec![manifests::gateway("shop", HTTP, &listeners), secret];
    for (name, kind, pod) in [
        ("http", "HTTPRoute", pod("127.0.0.1:0", "pod")),
        ("tcp", "TCPRoute", tcp_echo()),
        ("udp", "UDPRoute", udp_pod()),
    ] {
        let service = Service::new("shop", name, kind);
        objects.extend([service.route(None), service.manifest(), service.slice(pod, Some(host))]);
    }
    manifests::join(&objects)
}

fn tcp_echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().map(Result::unwrap) {
            std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
    address
}

/// Replies with the datagram and the sender's address, which differs between flows.
fn udp_pod() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut datagram = [0; 64];
        while let Ok((length, from)) = socket.recv_from(&mut datagram) {
            let _ = socket.send_to(&[&datagram[..length], from.to_string().as_bytes()].concat(), from);
        }
    });
    address
}

fn stream_to(node: u8) -> TcpStream {
    let stream = connect(&at(node, ECHO)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_echoes(&stream);
    stream
}

/// Sends enough for many packets.
#[track_caller]
fn assert_echoes(mut stream: &TcpStream) {
    let (sent, mut received) = (vec![rand::random(); 50_000], vec![0; 50_000]);
    stream.write_all(&sent).unwrap();
    stream.read_exact(&mut received).unwrap();
    assert!(sent == received);
}

/// The address from which the pod sees the socket's flow.
fn flow_of(socket: &UdpSocket, node: u8) -> String {
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    // The tag tells a reply from a late one to an earlier call.
    let (tag, mut reply) = (format!("{} ", rand::random::<u64>()), [0; 128]);
    let attempt = |_| {
        let length = socket.send_to(tag.as_bytes(), at(node, ECHO)).and_then(|_| socket.recv(&mut reply)).ok()?;
        String::from_utf8_lossy(&reply[..length]).strip_prefix(&tag).map(str::to_owned)
    };
    (0..TIMEOUT.as_secs()).find_map(attempt).expect("the flow gets a reply")
}

/// Sends requests on new connections until it is finished.
struct Load(Arc<AtomicBool>, JoinHandle<usize>);

impl Load {
    fn start(nodes: [u8; 2]) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let request = |node: &u8| {
                let stream = TcpStream::connect(at(*node, HTTP)).unwrap();
                stream.set_read_timeout(Some(TIMEOUT)).unwrap();
                let response = crate::support::exchange(stream, "/", "").unwrap();
                assert!(response.starts_with("HTTP/1.1 200"), "node {node}: {response}");
                std::thread::sleep(Duration::from_millis(5));
            };
            nodes.iter().cycle().take_while(|_| !stopped.load(Ordering::Relaxed)).map(request).count()
        });
        Load(stop, thread)
    }

    fn finish(self) {
        self.0.store(true, Ordering::Relaxed);
        assert!(self.1.join().expect("no request fails") > 0);
    }
}

#[test]
fn upgrades_of_both_nodes_refuse_nothing_and_cut_nothing() {
    let _cores = reserve_cores(1);
    let mesh = Mesh::new(220);
    let nodes = [mesh.edge, mesh.host];
    let mut running = mesh.gateways();
    let load = Load::start(nodes);
    let (mut streams, mut replaced) = (Vec::new(), Vec::new());
    // The second round moves connections that have moved before.
    for _ in 0..2 {
        for (node, running) in nodes.into_iter().zip(&mut running) {
            streams.extend(nodes.map(stream_to));
            let old = std::mem::replace(running, mesh.gateway(node, ""));
            old.0.signal(Signal::TERM);
            replaced.push(old);
            streams.iter().for_each(assert_echoes);
        }
        mesh.eventually("new streams go to the new process", || mesh.hosted_streams() > 10);
    }
    for mut old in replaced {
        mesh.eventually("a replaced process hands over and exits", || old.0.exit_status().is_some());
        assert!(old.0.exit_status().unwrap().success());
    }
    streams.iter().for_each(assert_echoes);
    mesh.redirect("later");
    mesh.eventually("the new processes get edits", || {
        nodes.iter().all(|node| get(&at(*node, HTTP), "/later").is_some_and(|(status, _)| status == 302))
    });
    load.finish();

    // The stored state is whole, and as new as the last edit.
    let Mesh { _reconciler: reconciler, folder, edge, .. } = mesh;
    std::thread::sleep(Duration::from_millis(200));
    drop((reconciler, running));
    let _alone = Process::start(folder.path(), edge, "roles: [gateway]\n");
    eventually(folder.path(), "a restart serves from disk", || {
        get(&at(edge, HTTP), "/later").is_some_and(|(status, _)| status == 302)
    });
    assert!(!fs::read_to_string(folder.path().join(format!("{edge}.log"))).unwrap().contains("ERROR"));
}

#[test]
fn udp_flows_move_and_http3_connections_stay_with_their_process_which_keeps_getting_edits() {
    let mesh = Mesh::new(223);
    let [old, _host] = mesh.gateways();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let flow = flow_of(&socket, mesh.edge);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut before = runtime.block_on(Http3::connect(&mesh));
    assert_eq!(runtime.block_on(before.status("/")), 200);

    let _new = mesh.gateway(mesh.edge, "");
    assert_eq!(runtime.block_on(async { Http3::connect(&mesh).await.status("/").await }), 200);
    mesh.redirect("later");
    mesh.eventually("the old process gets the edit", || runtime.block_on(before.status("/later")) == 302);
    assert_eq!(flow_of(&socket, mesh.edge), flow);

    old.0.signal(Signal::TERM);
    mesh.eventually("the old process drains", || mesh.log(mesh.edge).contains("waiting for open connections"));
    // Longer than the grace period that flows get without a successor.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(flow_of(&socket, mesh.edge), flow);
    assert_ne!(flow_of(&UdpSocket::bind("127.0.0.1:0").unwrap(), mesh.edge), flow);
    drop(old);
    assert_eq!(flow_of(&socket, mesh.edge), flow, "the new process has the flow");
}

struct Http3(h3::client::SendRequest<h3_quinn::OpenStreams, bytes::Bytes>);

impl Http3 {
    async fn connect(mesh: &Mesh) -> Http3 {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(mesh.certificate.cert.der().clone()).unwrap();
        let tls = rustls::ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
        let mut tls =
            tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
        tls.alpn_protocols = vec![b"h3".to_vec()];
        let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        let connecting = endpoint.connect_with(config, at(mesh.edge, HTTPS).parse().unwrap(), "a.test").unwrap();
        let (mut driver, sender) = h3::client::new(h3_quinn::Connection::new(connecting.await.unwrap())).await.unwrap();
        tokio::spawn(async move { std::future::poll_fn(|cx| driver.poll_close(cx)).await });
        Http3(sender)
    }

    async fn status(&mut self, path: &str) -> u16 {
        let request = http::Request::get(format!("https://a.test{path}")).body(()).unwrap();
        let mut stream = self.0.send_request(request).await.unwrap();
        stream.finish().await.unwrap();
        stream.recv_response().await.unwrap().status().as_u16()
    }
}

#[test]
fn a_successor_that_fails_leaves_the_old_process_serving() {
    let _cores = reserve_cores(1);
    let mesh = Mesh::new(226);
    let _old = mesh.gateways();
    let stream = stream_to(mesh.edge);

    let load = Load::start([mesh.edge, mesh.host]);
    let mut broken = mesh.spawn(mesh.host, "accessLog: /nonexistent/access.log\n", &["--handover"]);
    mesh.eventually("it fails after inheriting the sockets", || broken.0.exit_status().is_some());
    assert!(!broken.has_started() && mesh.log(mesh.host).contains("accessLog: cannot open"));
    let mut withdrawn = mesh.gateway(mesh.host, "");
    withdrawn.0.signal(Signal::TERM);
    mesh.eventually("it hands the sockets back and exits", || withdrawn.0.exit_status().is_some());
    load.finish();

    let crashing = mesh.gateway(mesh.host, "");
    crashing.0.signal(Signal::KILL);
    mesh.eventually("the probe fails again", || !crashing.has_started());
    mesh.eventually("both nodes serve", || mesh.serves(mesh.host) && mesh.serves(mesh.edge));
    assert_echoes(&stream);
    mesh.redirect("later");
    mesh.eventually("the old process gets edits", || {
        get(&at(mesh.host, HTTP), "/later").is_some_and(|(status, _)| status == 302)
    });
}

#[test]
fn only_a_successor_is_on_trial() {
    let mesh = Mesh::new(241);
    let flags = ["--handover", "--trial-seconds=600"];
    let first = mesh.spawn(mesh.host, "", &flags);
    mesh.eventually("a gateway without a predecessor starts at once", || first.has_started());
    let successor = mesh.spawn(mesh.host, "", &flags);
    mesh.eventually("the successor takes over", || mesh.log(mesh.host).contains("after a trial of 600 s"));
    assert!(mesh.serves(mesh.host) && !successor.has_started() && first.has_started());
}

#[test]
fn the_drain_limit_ends_a_replaced_process() {
    let mesh = Mesh::new(229);
    // A request cannot move to the new process, and this pod never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let service = Service::new("shop", "silent", "HTTPRoute");
    let slice = service.slice(silent.local_addr().unwrap(), Some(mesh.host));
    let route = service.route(None) + "  hostnames: [silent.test]\n";
    manifests::write(mesh.path(), "silent", &manifests::join(&[route, service.manifest(), slice]));
    let mut old = mesh.gateway(mesh.host, "drainSeconds: 1\n");
    let mut clients = Vec::new();
    let mut at_pod = None;
    mesh.eventually("a request waits at the pod", || {
        let mut client = connect(&at(mesh.host, HTTP)).unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: silent.test\r\n\r\n").unwrap();
        clients.push(client);
        at_pod = silent.accept().ok();
        at_pod.is_some()
    });
    let _new = mesh.gateway(mesh.host, "");
    old.0.signal(Signal::TERM);
    mesh.eventually("the old process exits", || old.0.exit_status().is_some());
    assert!(mesh.log(mesh.host).contains("requests are still running after 1 s"));
    assert!(mesh.serves(mesh.host));
}

#[test]
fn a_process_that_cannot_hand_over_is_waited_for() {
    let mesh = Mesh::new(232);
    let old = mesh.spawn(mesh.host, "", &[]);
    mesh.eventually("the old process has started", || old.has_started());
    let new = mesh.spawn(mesh.host, "", &["--handover"]);
    mesh.eventually("the new one says why it waits", || mesh.log(mesh.host).contains("waiting for it to exit"));
    assert!(mesh.serves(mesh.host) && !new.has_started());
    drop(old);
    mesh.eventually("the new one serves", || new.has_started() && mesh.serves(mesh.host));
}

#[test]
fn a_taken_port_is_logged_once_and_bound_when_it_is_free() {
    let mesh = Mesh::new(235);
    let taken = TcpListener::bind(at(mesh.host, HTTP)).unwrap();
    let _gateway = mesh.gateway(mesh.host, "");
    // The bind is retried every second.
    std::thread::sleep(Duration::from_millis(2500));
    assert_eq!(mesh.log(mesh.host).matches(&format!("cannot listen on {}", at(mesh.host, HTTP))).count(), 1);
    drop(taken);
    mesh.eventually("the port is served", || mesh.serves(mesh.host));
}

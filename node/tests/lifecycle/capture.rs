//! Tests traffic capture with a real meshgate process and real nftables rules, in private network namespaces: a node
//! with a stand-in for kube-proxy, and a pod on it that calls a Service with a route.
//!
//! The tests need root and are ignored by default. Run them with
//! `cargo test --workspace --test lifecycle capture -- --ignored`.

mod consumer_routes;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use meshgate_testkit::manifests;
use meshgate_testkit::peer::{self, Running};
use meshgate_testkit::poll::{Poller, TIMEOUT};
use rustix::process::Signal;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::support::MESHGATE;

/// After this long, no connection is redirected to a peer that has stopped serving.
const FALLS_THROUGH: Duration = Duration::from_millis(2_500);
/// The node's and the pod's end of their veth pair.
const NODE: &str = "10.99.0.1";
const POD: &str = "10.99.0.2";
/// Has an HTTPRoute.
const SHOP: &str = "10.96.0.10:80";
/// The same by IPv6.
const SHOP6: &str = "[fd00:10:96::10]:80";
/// Has an HTTPRoute that applies to clients in another namespace than the pod's.
const BANK: &str = "10.96.0.11:80";
/// Where the stand-in for kube-proxy sends connections.
const PLAIN: &str = "10.99.0.1:9090";

/// A node and a pod on it, removed on drop.
struct Nodes {
    name: String,
    folder: tempfile::TempDir,
    number: u8,
    peer: Option<Running>,
}

impl Nodes {
    /// Creates the network namespaces. Panics unless the test runs as root, with `nft` and `ip` installed.
    fn make(number: u8, options: &str) -> Nodes {
        assert!(rustix::process::geteuid().is_root(), "this test creates network namespaces and must run as root");
        for (program, package) in [("nft", "nftables"), ("ip", "iproute2")] {
            let found = Command::new(program).arg("-V").stdout(Stdio::null()).status().is_ok();
            assert!(found, "this test needs the program {program}: apt-get install {package}");
        }
        let name = format!("meshgate-{}-{number}", std::process::id());
        let nodes = Nodes { name, folder: tempfile::tempdir().unwrap(), number, peer: None };
        let (node, pod) = (nodes.node(), nodes.pod());
        for line in [
            format!("netns add {node}"),
            format!("netns add {pod}"),
            format!("-n {node} link set lo up"),
            format!("-n {node} link add pod type veth peer name eth0 netns {pod}"),
            format!("-n {node} addr add {NODE}/24 dev pod"),
            format!("-n {node} link set pod up"),
            format!("-n {pod} addr add {POD}/24 dev eth0"),
            format!("-n {pod} link set eth0 up"),
            format!("-n {pod} route add default via {NODE}"),
            // Else no client on the node itself would get as far as the rules.
            format!("-n {node} route add 10.96.0.0/16 via {POD}"),
            format!("-n {node} addr add fd00:99::1/64 dev pod nodad"),
            format!("-n {pod} addr add fd00:99::2/64 dev eth0 nodad"),
            format!("-n {pod} route add default via fd00:99::1"),
        ] {
            run("ip", &line, "");
        }
        let kube_proxy = format!(
            "table ip kube-proxy {{ chain services {{ type nat hook prerouting priority -100;\n\
             ip daddr 10.96.0.0/16 tcp dport 80 dnat to {PLAIN}\n}}\n}}"
        );
        nodes.nft(&kube_proxy);
        nodes.serve(PLAIN, "plain");
        nodes.describe(options);
        nodes
    }

    fn node(&self) -> String {
        format!("{}-node", self.name)
    }

    fn pod(&self) -> String {
        format!("{}-pod", self.name)
    }

    /// The address of a pod in the node's own network.
    fn backend(&self, port: u16) -> SocketAddr {
        SocketAddr::from(([127, self.number, 200, 1], port))
    }

    fn describe(&self, options: &str) {
        let folder = self.folder.path();
        fs::create_dir_all(folder.join("source")).unwrap();
        let [shop, bank] = [("shop", 8080), ("bank", 8081)].map(|(name, port)| {
            self.serve(&self.backend(port).to_string(), name);
            service(name, self.backend(port))
        });
        let keeper = self.backend(0).ip().to_string();
        for (name, manifest) in [
            ("services", [shop, bank].join("---\n")),
            ("shop", route("shop", "shop")),
            ("bank", route("bank", "elsewhere")),
            ("client", pod("home", "client", "me", &[POD, "fd00:99::2"])),
            ("keeper", pod("shop", "shop-1", "keeper", &[&keeper])),
        ] {
            self.declare(name, &manifest);
        }
        let root = folder.display();
        let config = format!(
            "node: n\nnumber: {}\nsource: {root}/source\nrun: {root}/run\nstate: {root}/state\nthreads: 2\n\
             accessLog: {root}/access.log\ncapture: {options}\n",
            self.number
        );
        fs::write(folder.join("config.yaml"), config).unwrap();
    }

    /// Puts an object into the source, in place of the one of that name.
    fn declare(&self, name: &str, manifest: &str) {
        manifests::write(self.folder.path(), name, manifest);
    }

    fn retract(&self, name: &str) {
        fs::remove_file(self.folder.path().join(format!("source/{name}.yaml"))).unwrap();
    }

    fn start(&mut self) {
        self.peer = Some(self.run("config.yaml"));
    }

    /// A peer in the node's network.
    fn run(&self, config: &str) -> Running {
        self.run_with(config, &[])
    }

    fn run_with(&self, config: &str, flags: &[&str]) -> Running {
        let folder = self.folder.path();
        // The image has no other programs.
        let wrapper = ["ip", "netns", "exec", &self.node(), "env", "PATH=/nonexistent"];
        let mut command = peer::command(&wrapper, MESHGATE, &folder.join(config));
        Running::start(command.args(flags), peer::shared_log(&folder.join("log")))
    }

    fn signal(&self, signal: Signal) {
        self.peer.as_ref().unwrap().signal(signal);
    }

    fn wait(&mut self) {
        self.peer.take().unwrap().wait();
    }

    /// Starts a backend on the node that responds with `name` and the request's `X-Forwarded-For`.
    fn serve(&self, address: &str, name: &'static str) {
        let listener = within(&self.node(), || TcpListener::bind(address)).unwrap();
        thread::spawn(move || {
            listener.incoming().for_each(|stream| drop(thread::spawn(move || answer(stream?, name))))
        });
    }

    /// A connection that the pod opens.
    fn dial(&self, to: &str) -> std::io::Result<TcpStream> {
        self.dial_in(&self.pod(), to)
    }

    fn dial_in(&self, namespace: &str, to: &str) -> std::io::Result<TcpStream> {
        let stream = within(namespace, || TcpStream::connect_timeout(&to.parse().unwrap(), Duration::from_secs(1)))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        Ok(stream)
    }

    /// Returns the response body that the pod gets, or the kind of error.
    fn get(&self, to: &str) -> String {
        self.dial(to).and_then(|mut stream| ask(&mut stream)).unwrap_or_else(|error| format!("{:?}", error.kind()))
    }

    fn eventually(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let log = || fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        let poller = Poller::new(TIMEOUT);
        while !holds() {
            poller.pause_blocking(|| format!("{what}\n{}\n{}", self.rules(), log()));
        }
    }

    fn gets(&self, to: &str, body: &str) {
        let mut last = String::new();
        self.eventually(&format!("{to} answers {body}"), || {
            last = self.get(to);
            last == body
        });
    }

    /// Waits until the pod's requests are denied with this reason.
    fn is_denied(&self, to: &str, reason: &str) {
        self.eventually(&format!("{to} is forbidden: {reason}"), || self.get(to).starts_with(&format!("{reason}: ")));
    }

    fn wait_for_access_log(&self, text: &str) {
        let log = || fs::read_to_string(self.folder.path().join("access.log")).unwrap_or_default();
        self.eventually(&format!("the access log has {text}"), || log().contains(text));
    }

    fn nft(&self, text: &str) -> String {
        run("ip", &format!("netns exec {} nft -f -", self.node()), text)
    }

    fn rules(&self) -> String {
        run("ip", &format!("netns exec {} nft list ruleset", self.node()), "")
    }

    fn metric(&self, name: &str) -> Option<String> {
        self.metric_of(self.number, name)
    }

    fn metric_of(&self, peer: u8, name: &str) -> Option<String> {
        let address = SocketAddr::from(([127, peer, 0, 1], 15_020));
        let mut stream = within(&self.node(), || TcpStream::connect(address)).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok()?;
        text.lines().find_map(|line| line.strip_prefix(name)).map(|value| value.trim().to_owned())
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.peer = None;
        for namespace in [self.node(), self.pod()] {
            let _ = Command::new("ip").args(["netns", "del", &namespace]).status();
        }
    }
}

fn run(program: &str, arguments: &str, input: &str) -> String {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{program} {arguments}\n{input}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a closure in a network namespace. Sockets that it creates stay there.
fn within<T: Send>(namespace: &str, what: impl FnOnce() -> T + Send) -> T {
    let namespace = File::open(Path::new("/run/netns").join(namespace)).unwrap();
    let inside = || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        what()
    };
    thread::scope(|scope| scope.spawn(inside).join().unwrap())
}

fn answer(stream: TcpStream, name: &str) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let mut client = String::new();
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line)? == 0 {
                return Ok(());
            }
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("x-forwarded-for:") {
                client = format!(" for {}", value.trim());
            }
            if line == "\r\n" {
                break;
            }
        }
        let body = format!("{name}{client}");
        write!(reader.get_mut(), "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
    }
}

/// One request on a connection that stays open; returns the response body.
fn ask(stream: &mut TcpStream) -> std::io::Result<String> {
    stream.write_all(b"GET / HTTP/1.1\r\nhost: any.test\r\n\r\n")?;
    read(stream)
}

fn read(stream: &mut TcpStream) -> std::io::Result<String> {
    let mut reader = BufReader::new(stream);
    let mut length = 0;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        if line == "\r\n" {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(String::from_utf8(body).unwrap())
}

fn service(name: &str, pod: SocketAddr) -> String {
    let ip = if name == "shop" { SHOP } else { BANK }.split(':').next().unwrap();
    let more = if name == "shop" { ", 'fd00:10:96::10'" } else { "" };
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}, namespace: {name}}}\n\
         spec: {{clusterIP: {ip}, clusterIPs: [{ip}{more}], ports: [{{name: http, port: 80, appProtocol: http}}]}}\n\
         ---\napiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\naddressType: IPv4\n\
         metadata: {{name: {name}-1, namespace: {name}, labels: {{kubernetes.io/service-name: {name}}}}}\n\
         ports: [{{name: http, port: {}}}]\nendpoints: [{{addresses: [{}], nodeName: n}}]\n",
        pod.port(),
        pod.ip()
    )
}

fn pod(namespace: &str, name: &str, account: &str, addresses: &[&str]) -> String {
    let all: Vec<String> = addresses.iter().map(|ip| format!("{{ip: '{ip}'}}")).collect();
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: {namespace}}}\n\
         spec: {{nodeName: n, serviceAccountName: {account}}}\n\
         status: {{phase: Running, podIP: '{}', podIPs: [{}]}}\n",
        addresses[0],
        all.join(", ")
    )
}

/// A route of a namespace on the Service of a name.
fn route(service: &str, namespace: &str) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {{name: {service}, namespace: {namespace}}}\n\
         spec:\n  parentRefs: [{{group: '', kind: Service, name: {service}, namespace: {service}}}]\n\
         \x20 rules: [{{backendRefs: [{{name: {service}, namespace: {service}, port: 80}}]}}]\n"
    )
}

/// What the pod gets from a Service whose route the peer serves.
const SERVED: &str = "shop for 10.99.0.2";

#[test]
#[ignore = "needs root, nft and ip"]
fn connections_are_captured_and_fall_through_while_the_peer_stands_still() {
    let mut nodes = Nodes::make(221, "{}");
    assert_eq!(nodes.get(SHOP), "plain", "without a peer there is no mesh");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    // No route holds for this client: the connection is carried to the Service as it is.
    nodes.gets(BANK, "bank");
    let three = || nodes.metric("meshgate_captured_services").as_deref() == Some("3");
    nodes.eventually("three are captured, one of them by both families", three);
    nodes.gets(SHOP6, "shop for fd00:99::2");
    assert_eq!(nodes.get("169.254.77.1:15001"), "ConnectionReset", "nothing is behind the entrance itself");
    for reporter in ["source", "destination"] {
        let pair = format!(r#"reporter="{reporter}",source="home/me",destination="shop/keeper",service="shop/shop""#);
        let calls = nodes.metric(&format!(r#"meshgate_mesh_requests_total{{{pair},code_class="2xx"}}"#));
        let took = nodes.metric(&format!("meshgate_mesh_request_duration_seconds_count{{{pair}}}"));
        assert!(calls.is_some() && calls == took, "{calls:?} {took:?}");
        let bytes = nodes.metric(&format!(r#"meshgate_mesh_bytes_total{{{pair},direction="received"}}"#));
        assert!(bytes.is_some_and(|bytes| bytes.parse::<usize>().unwrap() >= SERVED.len()));
    }
    for known in [r#""gateway":"shop/shop""#, r#""src_pod":"home/client""#, r#""dst_workload":"shop/keeper""#] {
        nodes.wait_for_access_log(known);
    }

    let mut captured = nodes.dial(SHOP).unwrap();
    assert_eq!(ask(&mut captured).unwrap(), SERVED);
    nodes.signal(Signal::STOP);
    // What is tested is that it takes no longer.
    thread::sleep(FALLS_THROUGH);
    let mut plain = nodes.dial(SHOP).unwrap();
    assert_eq!(ask(&mut plain).unwrap(), "plain");
    nodes.signal(Signal::CONT);
    nodes.gets(SHOP, SERVED);
    assert_eq!(ask(&mut captured).unwrap(), SERVED, "a captured connection goes on");
    assert_eq!(ask(&mut plain).unwrap(), "plain", "and so does one that was not");

    // As a firewall does that starts anew.
    nodes.nft("delete table inet meshgate");
    nodes.gets(SHOP, SERVED);
}

/// The table as the first release wrote it with `nft`, for `failClosed` and `hostNetwork`.
fn released_table(services4: &str, services6: &str) -> String {
    let rules = "meta nfproto @alive ip daddr . tcp dport @services4 dnat ip to 169.254.77.1:15001\n\
                 ip daddr . tcp dport @services4 drop\n\
                 meta nfproto @alive ip6 daddr . tcp dport @services6 dnat ip6 to [fd6d:6573:6867::1]:15001\n\
                 ip6 daddr . tcp dport @services6 drop\n";
    format!(
        "table inet meshgate {{\n\
         set services4 {{ type ipv4_addr . inet_service; elements = {{ {services4} }} }}\n\
         set services6 {{ type ipv6_addr . inet_service; elements = {{ {services6} }} }}\n\
         set alive {{ type nf_proto; flags timeout; }}\n\
         chain prerouting {{ type nat hook prerouting priority -150;\n{rules}}}\n\
         chain output {{ type nat hook output priority -150;\n{rules}}}\n}}\n"
    )
}

#[test]
#[ignore = "needs root, nft and ip"]
fn a_table_that_nft_wrote_is_replaced_by_one_that_nft_lists_the_same() {
    let mut nodes = Nodes::make(231, "{failClosed: true, hostNetwork: true}");
    nodes.nft(&released_table("10.96.0.10 . 80, 10.96.0.11 . 80", "fd00:10:96::10 . 80"));
    let expected = nodes.rules();
    nodes.nft("delete table inet meshgate");
    nodes.nft(&released_table("10.96.0.10 . 80, 10.96.0.99 . 80", "fd00:10:96::99 . 80"));
    assert_eq!(nodes.get("10.96.0.99:80"), "TimedOut");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    assert_eq!(nodes.get("10.96.0.99:80"), "plain");
    let listed = nodes.rules();
    assert!(listed.contains("ipv4 timeout 2s") && listed.contains("ipv6 timeout 2s"), "{listed}");
    // A fail-closed peer empties `alive` and leaves the rest.
    nodes.signal(Signal::TERM);
    nodes.wait();
    assert_eq!(nodes.rules(), expected);
}

#[test]
#[ignore = "needs root, nft and ip"]
fn more_service_ports_than_fit_a_netlink_buffer_are_captured() {
    let mut nodes = Nodes::make(232, "{}");
    let ports = Vec::from_iter((1..=100).map(|port| format!("{{name: p{port}, port: {port}, appProtocol: http}}")));
    let one = |n: u8| {
        format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: s{n}, namespace: many}}\n\
             spec: {{clusterIP: 10.96.1.{n}, clusterIPs: [10.96.1.{n}, 'fd00:10:97::{n}'], ports: [{}]}}\n---\n{}",
            ports.join(", "),
            route(&format!("s{n}"), "many").replace(&format!("namespace: s{n}"), "namespace: many")
        )
    };
    nodes.declare("many", &Vec::from_iter((1..=50).map(one)).join("---\n"));
    nodes.start();
    nodes.eventually("all are captured", || nodes.metric("meshgate_captured_services").as_deref() == Some("10003"));
    nodes.gets(SHOP, SERVED);
    let rules = nodes.rules();
    assert_eq!((rules.matches("10.96.1.").count(), rules.matches("fd00:10:97::").count()), (5_000, 5_000));
}

#[test]
#[ignore = "needs root, nft and ip"]
fn local_route_makes_the_node_accept_whole_ranges() {
    let nodes = Nodes::make(233, "{}");
    let local_route = |wrapper: &[&str], ranges: &[&str]| {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &nodes.node()]).args(wrapper).arg(MESHGATE);
        let output = command.arg("local-route").args(ranges).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
    };
    let ranges = ["10.97.1.0/24", "fd00:97::/64"];
    let invalid = local_route(&[], &[ranges[0], "10.97.2.0/33"]).unwrap_err();
    assert!(invalid.contains(r#""10.97.2.0/33" is not a valid CIDR range"#), "{invalid}");
    let denied = local_route(&["setpriv", "--bounding-set=-net_admin"], &ranges).unwrap_err();
    assert!(denied.contains("10.97.1.0/24") && denied.contains("NET_ADMIN"), "{denied}");
    assert!(within(&nodes.node(), || TcpListener::bind("10.97.1.7:80")).is_err());

    // The second time replaces the routes of the first.
    assert_eq!([local_route(&[], &ranges), local_route(&[], &ranges)], [Ok(()), Ok(())]);
    nodes.serve("10.97.1.7:80", "four");
    nodes.serve("[::]:81", "six");
    nodes.gets("10.97.1.7:80", "four");
    nodes.gets("[fd00:97::7]:81", "six");
}

/// Speaks before its clients do.
fn greet(namespace: &str, address: &str, name: &'static str) {
    let listener = within(namespace, || TcpListener::bind(address)).unwrap();
    thread::spawn(move || {
        listener.incoming().for_each(|stream| drop(stream.and_then(|mut it| it.write_all(name.as_bytes()))))
    });
}

#[test]
#[ignore = "needs root, nft and ip"]
fn what_the_mesh_is_not_asked_for_goes_on_as_before() {
    let mut nodes = Nodes::make(230, "{}");
    let (node, pod) = (nodes.node(), nodes.pod());
    // The Service with the route has a database, too.
    let database = nodes.backend(3306);
    greet(&node, &database.to_string(), "hello");
    greet(&node, "10.99.0.1:3306", "hello");
    nodes.nft(
        "table ip database { chain services { type nat hook prerouting priority -100;\n\
         ip daddr 10.96.0.10 tcp dport 3306 dnat to 10.99.0.1:3306\n}\n}",
    );
    let services =
        [("shop", 8080), ("bank", 8081)].map(|(name, port)| service(name, nodes.backend(port))).join("---\n");
    let services = services.replacen("appProtocol: http}]", "appProtocol: http}, {name: database, port: 3306}]", 1);
    nodes.declare("services", &services.replacen("port: 8080}]", "port: 8080}, {name: database, port: 3306}]", 1));
    greet(&pod, &format!("{POD}:8000"), "alive");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    let hears = |from: &str, to: &str| {
        let mut said = String::new();
        nodes.dial_in(from, to).and_then(|mut stream| stream.read_to_string(&mut said)).unwrap();
        said
    };
    assert_eq!(hears(&pod, "10.96.0.10:3306"), "hello", "a server that speaks first, on a Service with a route");
    assert_eq!(hears(&node, &format!("{POD}:8000")), "alive", "a probe of the node's own");
    assert_eq!(nodes.get(PLAIN), "plain", "a pod by its address, as of a headless Service");
    assert_eq!(nodes.get("10.96.0.99:80"), "plain", "a Service without a route");
}

#[test]
#[ignore = "needs root, nft and ip"]
fn what_a_killed_peer_left_is_replaced_and_a_stopped_one_leaves_nothing() {
    let mut nodes = Nodes::make(222, "{}");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    nodes.signal(Signal::KILL);
    nodes.wait();
    thread::sleep(FALLS_THROUGH);
    assert_eq!(nodes.get(SHOP), "plain");
    nodes.start();
    nodes.gets(SHOP, SERVED);

    let mut running = nodes.dial(SHOP).unwrap();
    assert_eq!(ask(&mut running).unwrap(), SERVED);
    // Every connection of this time is served by one or the other.
    nodes.signal(Signal::TERM);
    nodes.eventually("new connections go on without the mesh", || match nodes.get(SHOP).as_str() {
        "plain" => true,
        SERVED => false,
        other => panic!("a connection was lost: {other}"),
    });
    drop(running);
    nodes.wait();
    let rules = nodes.rules();
    assert!(!rules.contains("meshgate") && rules.contains("kube-proxy"), "{rules}");
    let addresses = run("ip", &format!("-n {} addr show dev lo", nodes.node()), "");
    assert!(!addresses.contains("169.254.77.1"), "{addresses}");
}

#[test]
#[ignore = "needs root, nft and ip"]
fn fail_closed_leaves_no_way_around_the_mesh() {
    let mut nodes = Nodes::make(223, "{failClosed: true}");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    nodes.signal(Signal::KILL);
    nodes.wait();
    thread::sleep(FALLS_THROUGH);
    assert_eq!(nodes.get(SHOP), "TimedOut");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    nodes.signal(Signal::TERM);
    nodes.wait();
    assert_eq!(nodes.get(SHOP), "TimedOut", "an update of the peer opens nothing either");
}

#[test]
#[ignore = "needs root, nft and ip"]
fn a_request_that_outlives_its_routes_goes_to_the_service() {
    let mut nodes = Nodes::make(224, "{}");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    let mut open = nodes.dial(SHOP).unwrap();
    assert_eq!(ask(&mut open).unwrap(), SERVED);
    open.write_all(b"GET / HTTP/1.1\r\nhost: any").unwrap();
    nodes.retract("shop");
    nodes.eventually("the route is gone", || nodes.metric("meshgate_captured_services").as_deref() == Some("1"));
    open.write_all(b".test\r\n\r\n").unwrap();
    assert_eq!(read(&mut open).unwrap(), SERVED);
    assert_eq!(open.read(&mut [0]).unwrap(), 0, "the connection ends between requests");
    assert_eq!(nodes.get(SHOP), "plain");
}

#[test]
#[ignore = "needs root, nft and ip"]
fn a_new_pod_is_served_by_the_routes_of_its_namespace_from_its_first_connection_on() {
    let mut nodes = Nodes::make(225, "{}");
    let filter = "filters: [{type: RequestRedirect, requestRedirect: {statusCode: 302}}]";
    nodes.declare(
        "consumer",
        &route("bank", "home").replace("backendRefs: [{name: bank, namespace: bank, port: 80}]", filter),
    );
    nodes.start();
    nodes.gets(BANK, "");
    // The grace period for an unknown pod is granted once, so each attempt uses a new address.
    let mut number = 9;
    nodes.eventually("a pod is served that was not known when it called", || {
        number += 1;
        let address = format!("10.99.0.{number}");
        run("ip", &format!("-n {} addr add {address}/24 dev eth0", nodes.pod()), "");
        run("ip", &format!("-n {} route replace default via {NODE} src {address}", nodes.pod()), "");
        let mut stream = nodes.dial(BANK).unwrap();
        assert_eq!(stream.local_addr().unwrap().ip().to_string(), address);
        stream.write_all(b"GET / HTTP/1.1\r\nhost: any.test\r\n\r\n").unwrap();
        nodes.declare("new", &pod("home", "new", "me", &[&address]));
        read(&mut stream).unwrap().is_empty()
    });
}

#[test]
#[ignore = "needs root, nft and ip"]
fn clients_in_the_nodes_own_network_are_captured_by_option() {
    let mut nodes = Nodes::make(226, "{hostNetwork: true}\nmoreAddresses: [10.99.0.1]");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    let mut stream = nodes.dial_in(&nodes.node(), SHOP).unwrap();
    assert_eq!(ask(&mut stream).unwrap(), "shop for 10.99.0.1");
    let pair = r#"reporter="source",source="node/n",destination="shop/keeper",service="shop/shop",code_class="2xx""#;
    assert!(nodes.metric(&format!("meshgate_mesh_requests_total{{{pair}}}")).is_some(), "they have the node's name");
}

#[test]
#[ignore = "needs root, nft and ip"]
fn a_pod_network_that_goes_past_netfilter_is_told_until_a_connection_comes() {
    let mut nodes = Nodes::make(227, "{}");
    run("ip", &format!("-n {} link add cilium_host type veth peer name cilium_net", nodes.node()), "");
    nodes.start();
    nodes.eventually("it is told", || nodes.metric("meshgate_capture_broken").as_deref() == Some("1"));
    let log = fs::read_to_string(nodes.folder.path().join("log")).unwrap();
    assert!(log.contains("Cilium (interface cilium_host)"), "{log}");
    nodes.gets(SHOP, SERVED);
    nodes.eventually("it works after all", || nodes.metric("meshgate_capture_broken").as_deref() == Some("0"));
}

/// A NetworkPolicy for all pods of a namespace.
fn network_policy(namespace: &str, rest: &str) -> String {
    format!(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {{name: test, namespace: {namespace}}}\n\
         spec: {{podSelector: {{}}{rest}}}\n"
    )
}

#[test]
#[ignore = "needs root, nft and ip"]
fn policies_hold_for_captured_connections_as_they_are_now() {
    let mut nodes = Nodes::make(228, "{}");
    let pod = nodes.backend(0).ip();
    let ports = "[{name: web, containerPort: 8080}]";
    nodes.declare(
        "backend",
        &format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: backend, namespace: shop}}\n\
             spec: {{nodeName: n, containers: [{{name: c, ports: {ports}}}]}}\n\
             status: {{phase: Running, podIP: {pod}, podIPs: [{{ip: {pod}}}]}}\n"
        ),
    );
    nodes.start();
    nodes.gets(SHOP, SERVED);
    nodes.gets(BANK, "bank");
    let (mut http, mut raw) = (nodes.dial(SHOP).unwrap(), nodes.dial(BANK).unwrap());
    assert_eq!((ask(&mut http).unwrap().as_str(), ask(&mut raw).unwrap().as_str()), (SERVED, "bank"));

    nodes.declare("ingress", &network_policy("shop", ""));
    nodes.is_denied(SHOP, "denied_ingress");
    assert!(ask(&mut http).unwrap().starts_with("denied_ingress: "), "also on a connection that was open");
    raw.set_read_timeout(Some(TIMEOUT)).unwrap();
    let end = raw.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(end, Err(std::io::ErrorKind::ConnectionReset), "what is not HTTP ends");
    assert_eq!(nodes.get(BANK), "ConnectionReset");

    // The port meant is the pod's, by its name there; the bank's has none.
    let home = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: home}}";
    nodes.declare(
        "ingress",
        &network_policy("shop", &format!(", ingress: [{{from: [{{{home}}}], ports: [{{port: web}}]}}]")),
    );
    nodes.gets(SHOP, SERVED);
    assert_eq!(ask(&mut http).unwrap(), SERVED);
    assert_eq!(nodes.get(BANK), "ConnectionReset");
    let elsewhere = format!(", egress: [{{to: [{{ipBlock: {{cidr: 127.0.0.0/8, except: [{pod}/32]}}}}]}}]");
    nodes.declare("egress", &network_policy("home", &elsewhere));
    nodes.is_denied(SHOP, "denied_egress");
    nodes.declare("egress", &network_policy("home", ", egress: [{}]"));
    nodes.gets(SHOP, SERVED);

    let allow = |account: &str| {
        format!(
            "apiVersion: meshgate.dev/v1alpha1\nkind: AuthorizationPolicy\nmetadata: {{name: test, namespace: shop}}\n\
             spec:\n  targetRefs: [{{kind: Pod, selector: {{}}}}]\n\
             \x20 rules: [{{sources: [{{type: ServiceAccount, serviceAccount: {{namespace: home, name: {account}}}}}]}}]\n"
        )
    };
    nodes.declare("authorization", &allow("other"));
    nodes.is_denied(SHOP, "denied_authorization");
    nodes.declare("authorization", &allow("me"));
    nodes.gets(SHOP, SERVED);
    nodes.wait_for_access_log(r#""reason":"denied_ingress""#);
    nodes.wait_for_access_log(r#""reason":"denied_egress""#);
}

#[test]
#[ignore = "needs root, nft and ip"]
fn a_pod_speaks_for_itself_on_another_node() {
    let mut nodes = Nodes::make(229, "{}");
    // The shop's pod is on a node whose peer shares this one's network.
    let folder = nodes.folder.path().to_owned();
    let edit = |from: &str, to: &str, edits: &[(&str, &str)]| {
        let text = fs::read_to_string(folder.join(from)).unwrap();
        let edited = edits.iter().fold(text, |text, (old, new)| {
            assert!(text.contains(old), "{text}");
            text.replacen(old, new, 1)
        });
        fs::write(folder.join(to), edited).unwrap();
    };
    edit("source/services.yaml", "source/services.yaml", &[("nodeName: n}", "nodeName: m}")]);
    let other = [("node: n\nnumber: 229", "node: m\nnumber: 230\nseeds: [229]"), ("capture: {}", "")];
    edit("config.yaml", "m.yaml", &other);
    let _other = nodes.run("m.yaml");
    nodes.start();
    nodes.gets(SHOP, SERVED);
    let heard = r#"meshgate_tunnel_identities_heard_total{reason="ok"}"#;
    // The first requests may come before the tunnel, and go around it.
    let shown = || nodes.get(SHOP) == SERVED && nodes.metric_of(230, heard).is_some();
    nodes.eventually("the pod's service account is proven to the other node", shown);
    assert_eq!(nodes.get(SHOP), SERVED);
    assert!(nodes.metric_of(230, "meshgate_sources_refused_total{").is_none(), "nobody is refused");
}

#[test]
#[ignore = "needs root, nft and ip"]
fn capture_continues_through_a_handover() {
    let mut nodes = Nodes::make(238, "{}");
    let folder = nodes.folder.path().to_owned();
    let config = fs::read_to_string(folder.join("config.yaml")).unwrap();
    fs::write(folder.join("gateway.yaml"), format!("{config}roles: [gateway]\nseeds: [239]\n")).unwrap();
    let reconciler =
        config.replace("node: n\nnumber: 238", "node: r\nnumber: 239").replace("capture: {}", "roles: [reconciler]");
    fs::write(folder.join("reconciler.yaml"), reconciler).unwrap();
    let _reconciler = nodes.run("reconciler.yaml");
    nodes.peer = Some(nodes.run_with("gateway.yaml", &["--handover"]));
    nodes.gets(SHOP, SERVED);

    let successor = nodes.run_with("gateway.yaml", &["--handover"]);
    nodes.eventually("the successor takes over", || {
        assert_eq!(nodes.get(SHOP), SERVED);
        fs::read_to_string(folder.join("log")).unwrap().contains("took over")
    });
    nodes.signal(Signal::TERM);
    let mut old = nodes.peer.replace(successor).unwrap();
    let mut exited = None;
    nodes.eventually("the old process's rules would have expired", || {
        assert_eq!(nodes.get(SHOP), SERVED);
        exited = exited.or_else(|| old.exit_status().map(|_| Instant::now()));
        exited.is_some_and(|at| at.elapsed() > FALLS_THROUGH)
    });
}

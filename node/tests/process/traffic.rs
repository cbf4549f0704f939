//! Tap and top across peer processes, through the admin socket of one of them.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use meshgate_proto::admin::traffic_client::TrafficClient;
use meshgate_proto::admin::traffic_details_client::TrafficDetailsClient;
use meshgate_proto::admin::{TapEvent, TapRequest, TapResponse, TopRequest, TopResponse, TrafficFilter};
use meshgate_testkit::cpu::reserve_cores;
use rustix::process::Signal;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

use crate::admin::manifest;
use crate::peer::{HTTP, declare, route};
use crate::support::{Process, TIMEOUT, connect, eventually, exchange, get, pod};

const TCP: u16 = 18_090;
const UDP: u16 = 18_091;
/// The listener of the Gateway `web-quiet`, whose access log is off. It sorts after `web`, so it has the second address.
const QUIET: u16 = 18_092;

/// A reconciler with the number `first`, and the routes `http` and `tcp` to a pod, `udp` to a port that stays silent,
/// `broken` to no Service, and `quiet` on a second Gateway.
struct Mesh {
    folder: tempfile::TempDir,
    first: u8,
    runtime: Runtime,
    _reconciler: Process,
    _silent: std::net::UdpSocket,
}

impl Mesh {
    fn new(first: u8) -> Mesh {
        let folder = tempfile::tempdir().unwrap();
        let pod = pod(&format!("127.{first}.200.1:0"), "pod");
        let silent = std::net::UdpSocket::bind(SocketAddr::new(pod.ip(), 0)).unwrap();
        let parameters = "{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {name: quiet}, \
                          spec: {accessLog: false}}\n";
        let quiet = format!(
            "spec: {{gatewayClassName: meshgate, listeners: [{{name: http, port: {QUIET}, protocol: HTTP}}], \
             infrastructure: {{parametersRef: {{group: meshgate.dev, kind: GatewayParameters, name: quiet}}}}}}"
        );
        let http_route = |name: &str, gateway: &str, service: &str| {
            let rule = format!("matches: [{{path: {{value: /{name}}}}}], backendRefs: [{{name: {service}, port: 80}}]");
            manifest("HTTPRoute", name, &format!("spec: {{parentRefs: [{{name: {gateway}}}], rules: [{{{rule}}}]}}"))
        };
        let objects = [
            route("HTTPRoute", "http", pod),
            route("TCPRoute", "tcp", pod),
            route("UDPRoute", "udp", silent.local_addr().unwrap()),
            http_route("broken", "web", "absent"),
            parameters.to_owned(),
            manifest("Gateway", "web-quiet", &quiet),
            http_route("quiet", "web-quiet", "http"),
        ];
        let listeners = format!("{{name: tcp, port: {TCP}, protocol: TCP}}, {{name: udp, port: {UDP}, protocol: UDP}}");
        declare(folder.path(), &listeners, &objects);
        let reconciler = Process::start(folder.path(), first, "roles: [reconciler]\n");
        Mesh { folder, first, runtime: Runtime::new().unwrap(), _reconciler: reconciler, _silent: silent }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Starts a gateway, and waits until its node serves.
    fn gateway(&self, number: u8, arguments: &[&str]) -> Process {
        let config = format!("roles: [gateway]\nseeds: [{}]\naccessLog: 'off'\n", self.first);
        let gateway = Process::start_with(self.path(), number, &config, arguments);
        eventually(self.path(), "the gateway serves", || status(number, "/") == Some(200));
        gateway
    }

    fn socket(&self, number: u8) -> PathBuf {
        self.path().join(format!("run/admin-n{number}.sock"))
    }

    /// Connects to an admin API. `window` limits the bytes that the client accepts without reading them.
    fn client_at(&self, address: String, window: Option<u32>) -> TrafficClient<Channel> {
        let endpoint = Endpoint::from_shared(address).unwrap().initial_stream_window_size(window);
        let mut channel = None;
        eventually(self.path(), "the admin API accepts", || {
            channel = self.runtime.block_on(endpoint.connect()).ok();
            channel.is_some()
        });
        TrafficClient::new(channel.unwrap())
    }

    fn client(&self, number: u8) -> TrafficClient<Channel> {
        self.client_at(format!("unix://{}", self.socket(number).display()), None)
    }

    fn try_tap(&self, number: u8, filter: TrafficFilter, max_rate: u32) -> Result<Streaming<TapResponse>, Status> {
        let mut client = self.client(number);
        Ok(self.runtime.block_on(client.tap(TapRequest { filter: Some(filter), max_rate }))?.into_inner())
    }

    /// Opens a tap on a peer, and waits until `nodes` peers watch.
    fn tap(&self, number: u8, filter: TrafficFilter, max_rate: u32, nodes: u32) -> Streaming<TapResponse> {
        let mut tap = self.try_tap(number, filter, max_rate).unwrap();
        self.read_until(&mut tap, |response| response.nodes == nodes);
        tap
    }

    /// Opens a top with all groupings, and waits until `nodes` peers count.
    fn top(&self, number: u8, nodes: u32) -> Streaming<TopResponse> {
        let request =
            TopRequest { window_seconds: 60, routes: true, rules: true, workloads: true, calls: true, links: true };
        let mut client = self.client(number);
        let mut top = self.runtime.block_on(client.top(request)).unwrap().into_inner();
        self.read_until(&mut top, |response| response.nodes == nodes);
        top
    }

    fn next<T>(&self, stream: &mut Streaming<T>) -> Result<Option<T>, Status> {
        self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, stream.message()).await.unwrap() })
    }

    fn read_until<T: std::fmt::Debug>(&self, stream: &mut Streaming<T>, mut done: impl FnMut(&T) -> bool) -> T {
        let started = Instant::now();
        loop {
            let response = self.next(stream).unwrap().unwrap();
            if done(&response) {
                return response;
            }
            assert!(started.elapsed() < TIMEOUT, "the last response was {response:?}");
        }
    }

    /// Reads until `count` events have arrived or were dropped. Returns the events and the number dropped.
    fn events(&self, tap: &mut Streaming<TapResponse>, count: u64) -> (Vec<TapEvent>, u64) {
        let (mut events, mut dropped) = (Vec::new(), 0);
        self.read_until(tap, |response| {
            events.extend(response.events.iter().cloned());
            dropped += response.dropped;
            events.len() as u64 + dropped >= count
        });
        (events, dropped)
    }

    fn log(&self, number: u8) -> String {
        std::fs::read_to_string(self.path().join(format!("{number}.log"))).unwrap()
    }
}

fn at(number: u8, port: u16) -> String {
    format!("127.{number}.1.1:{port}")
}

fn status(number: u8, path: &str) -> Option<u16> {
    get(&at(number, HTTP), path).map(|(status, _)| status)
}

fn everything() -> TrafficFilter {
    TrafficFilter::default()
}

#[test]
fn one_peer_streams_the_requests_and_connections_of_all() {
    let mesh = Mesh::new(60);
    let _gateways = [mesh.gateway(61, &[]), mesh.gateway(62, &[])];
    let mut all = mesh.tap(60, everything(), 0, 2);
    let mut errors = mesh.tap(61, TrafficFilter { status: "5xx".into(), ..everything() }, 0, 2);
    let mut of_node = mesh.tap(61, TrafficFilter { node: "n62".into(), path: "/b".into(), ..everything() }, 0, 1);

    let secret = "authorization: Bearer secret\r\ncontent-length: 4\r\n\r\nab";
    exchange(connect(&at(61, HTTP)).unwrap(), "/buy/../basket?token=secret", secret).unwrap();
    assert_eq!(status(62, "/broken"), Some(500));
    let (mut events, dropped) = mesh.events(&mut all, 2);
    events.sort_by(|a, b| a.node.cmp(&b.node));
    let line =
        |e: &TapEvent| format!("{} {} {}{} {} {} {}", e.node, e.method, e.host, e.path, e.status, e.route, e.backend);
    let expected =
        ["n61 GET a.test/basket 200 default/http default/http:80", "n62 GET a.test/broken 500 default/broken "];
    assert_eq!(events.iter().map(line).collect::<Vec<_>>(), expected);
    assert_eq!((dropped, events[0].req_bytes, events[0].resp_bytes), (0, 4, 3));
    assert!(!format!("{events:?}").contains("secret"), "{events:?}");
    for tap in [&mut errors, &mut of_node] {
        assert_eq!(mesh.events(tap, 1).0.iter().map(line).collect::<Vec<_>>(), expected[1..]);
    }

    let phase = |tap: &mut Streaming<TapResponse>| {
        let event = mesh.events(tap, 1).0.remove(0);
        format!("{} {} {} {} {}", event.kind, event.phase, event.route, event.reason, event.resp_bytes > 0)
    };
    let mut connection = connect(&at(62, TCP)).unwrap();
    assert_eq!(phase(&mut all), "tcp open default/tcp ok false");
    connection.write_all(b"\r\n").unwrap();
    connection.shutdown(std::net::Shutdown::Write).unwrap();
    connection.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(phase(&mut all), "tcp end default/tcp ok true");
    std::net::UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"ping", at(62, UDP)).unwrap();
    assert_eq!(phase(&mut all), "udp open default/udp ok false");

    assert!(mesh.log(62).contains("a viewer on node n60 started to watch"), "{}", mesh.log(62));
    assert!(!mesh.log(60).contains("started to watch"), "a reconciler is not asked");
}

/// Sends a good, a failing and a refused request to both gateways, and asks the first for the details.
fn check_outcomes_and_backends(mesh: &Mesh, gateways: [u8; 2]) {
    let endpoint = Endpoint::from_shared(format!("unix://{}", mesh.socket(gateways[0]).display())).unwrap();
    let mut client = TrafficDetailsClient::new(mesh.runtime.block_on(endpoint.connect()).unwrap());
    let request = TopRequest { window_seconds: 60, rules: true, ..TopRequest::default() };
    let mut top = mesh.runtime.block_on(client.top(request)).unwrap().into_inner();
    mesh.read_until(&mut top, |response| response.base.as_ref().unwrap().nodes == 2);
    for number in gateways {
        assert_eq!(["/", "/broken", "/100%"].map(|path| status(number, path).unwrap()), [200, 500, 400]);
    }
    let report =
        mesh.read_until(&mut top, |response| response.rules.iter().map(|outcomes| outcomes.known).sum::<u64>() >= 6);
    let total = report.total.unwrap();
    assert_eq!([total.successes, total.client_errors, total.server_errors, total.refused], [2; 4]);
    let rules = report.base.as_ref().unwrap().rules.iter().zip(&report.rules);
    let refused = Vec::from_iter(rules.map(|(rule, outcomes)| (&*rule.name, outcomes.refused)));
    assert_eq!(refused, [("", 2), ("broken", 0), ("http", 0)]);
    let backend = report.backends.iter().find(|row| row.backend == "default/http:80").unwrap();
    assert_eq!(backend.outcomes.unwrap().successes, 2);
}

#[test]
fn top_sums_all_peers_and_reports_those_that_stall_or_die() {
    let mesh = Mesh::new(63);
    let _first = mesh.gateway(64, &[]);
    let mut top = mesh.top(64, 1);
    let second = mesh.gateway(65, &[]);
    mesh.read_until(&mut top, |response| response.nodes == 2);

    let mut top = mesh.top(64, 2);
    for (number, path) in [(64, "/"), (65, "/"), (65, "/"), (65, "/broken"), (64, "/broken")] {
        status(number, path).unwrap();
    }
    let report = mesh.read_until(&mut top, |response| response.total.unwrap().count >= 5);
    let routes =
        report.routes.iter().map(|route| (&*route.name, route.stats.unwrap().count, route.stats.unwrap().errors));
    assert_eq!(routes.collect::<Vec<_>>(), [("http", 3, 0), ("broken", 2, 2)]);
    let calls = report.calls.iter().map(|call| (&*call.source, &*call.destination, call.stats.unwrap().count));
    assert_eq!(calls.collect::<Vec<_>>(), [("gateway/default/web", "service/default/http", 3)]);
    let total = report.total.unwrap();
    assert!(total.p50_ms > 0.0 && total.rate == 5.0 / report.seconds, "{report:?}");

    check_outcomes_and_backends(&mesh, [64, 65]);

    second.signal(Signal::STOP);
    let report = mesh.read_until(&mut top, |response| !response.missing.is_empty());
    assert_eq!((report.nodes, &*report.missing[0].node), (1, "n65"));
    second.signal(Signal::CONT);
    mesh.read_until(&mut top, |response| response.nodes == 2);
    second.kill();
    let report = mesh.read_until(&mut top, |response| response.missing.iter().any(|it| it.problem == "is unreachable"));
    assert_eq!((report.nodes, &*report.missing[0].node), (1, "n65"));
    let _restarted = mesh.gateway(65, &[]);
    mesh.read_until(&mut top, |response| response.nodes == 2);
}

#[test]
fn loopback_bad_filters_and_too_many_viewers_are_refused() {
    let mesh = Mesh::new(66);
    let _gateway = mesh.gateway(67, &[]);
    let mut loopback = mesh.client_at("http://127.67.0.1:15000".to_owned(), None);
    let tap = mesh.runtime.block_on(loopback.tap(TapRequest::default())).unwrap_err();
    let top = mesh.runtime.block_on(loopback.top(TopRequest::default())).unwrap_err();
    for refusal in [tap, top] {
        assert!(refusal.code() == Code::PermissionDenied && refusal.message().contains("admin socket"), "{refusal}");
    }
    for (filter, message) in [
        (TrafficFilter { status: "5".into(), ..everything() }, "invalid status \"5\": expected"),
        (TrafficFilter { node: "n\x1b".into(), ..everything() }, "invalid node \"n\\u{1b}\": no peer"),
        (TrafficFilter { node: "n66".into(), ..everything() }, "not a gateway"),
    ] {
        let refusal = mesh.try_tap(67, filter, 0).unwrap_err();
        assert!(refusal.code() == Code::InvalidArgument && refusal.message().contains(message), "{refusal}");
    }
    assert_eq!(std::fs::metadata(mesh.socket(67)).unwrap().mode() & 0o777, 0o600);

    let open: Vec<_> = (0..8).map(|_| mesh.tap(66, everything(), 0, 1)).collect();
    assert_eq!(mesh.try_tap(66, everything(), 0).unwrap_err().code(), Code::ResourceExhausted);
    drop(open);
    // More taps than either peer allows at once, so both must release those that have ended.
    for _ in 0..12 {
        let mut tap = None;
        eventually(mesh.path(), "a place is free", || {
            tap = mesh.try_tap(66, everything(), 0).ok();
            tap.is_some()
        });
        mesh.read_until(&mut tap.unwrap(), |response| response.nodes == 1);
    }
}

#[test]
fn a_gateway_without_an_access_log_is_counted_but_not_tapped() {
    let mesh = Mesh::new(68);
    let _gateway = mesh.gateway(69, &[]);
    let quiet = || get(&format!("127.69.2.1:{QUIET}"), "/quiet").is_some_and(|(status, _)| status == 200);
    eventually(mesh.path(), "the second Gateway serves", quiet);
    let (mut tap, mut top) = (mesh.tap(69, everything(), 0, 1), mesh.top(69, 1));
    assert!(quiet());
    mesh.read_until(&mut top, |response| response.routes.iter().any(|route| route.name == "quiet"));
    status(69, "/loud").unwrap();
    assert_eq!(mesh.events(&mut tap, 1).0[0].path, "/loud");
}

#[test]
fn events_over_the_rate_or_for_a_slow_viewer_are_dropped_and_counted() {
    let _cores = reserve_cores(1);
    const REQUESTS: u64 = 400;
    let mesh = Mesh::new(70);
    let _gateways = [mesh.gateway(71, &[]), mesh.gateway(72, &[])];
    let started = Instant::now();
    let mut limited = mesh.tap(71, everything(), 5, 2);
    let mut client = mesh.client_at(format!("unix://{}", mesh.socket(71).display()), Some(1_024));
    let request = TapRequest { filter: None, max_rate: 1_000 };
    let mut slow = mesh.runtime.block_on(client.tap(request)).unwrap().into_inner();
    mesh.read_until(&mut slow, |response| response.nodes == 2);

    let path = format!("/{}", "a".repeat(2_000));
    for index in 0..REQUESTS {
        assert_eq!(status(71 + u8::from(index % 2 == 0), &path), Some(200));
        std::thread::sleep(Duration::from_millis(10));
    }
    let (events, dropped) = mesh.events(&mut limited, REQUESTS);
    assert_eq!(events.len() as u64 + dropped, REQUESTS);
    assert!((5..=5 * (started.elapsed().as_secs() + 2)).contains(&(events.len() as u64)), "{}", events.len());
    let (events, dropped) = mesh.events(&mut slow, REQUESTS);
    assert!(dropped > 0 && events.len() as u64 + dropped == REQUESTS, "{} and {dropped}", events.len());
    assert_eq!(events[0].path, path[..1_024]);
}

#[test]
fn the_socket_and_other_peers_watches_follow_a_handover() {
    let mesh = Mesh::new(73);
    let mut old = mesh.gateway(74, &["--handover"]);
    let mut from_afar = mesh.tap(73, everything(), 0, 1);
    let is_tapped_on_its_socket = |path: &str| {
        eventually(mesh.path(), "the active process has the socket", || {
            let Ok(mut tap) = mesh.try_tap(74, TrafficFilter { path: path.into(), ..everything() }, 0) else {
                return false;
            };
            let mut is_tapped = || {
                status(74, path);
                // A tap that reached the replaced process fails once, and has no more responses after that.
                mesh.next(&mut tap).ok().flatten().is_some_and(|response| !response.events.is_empty())
            };
            (0..3).any(|_| is_tapped())
        });
    };
    let take_over = || {
        let mut on_old = mesh.tap(74, TrafficFilter { path: "/none".into(), ..everything() }, 0, 1);
        let new = mesh.gateway(74, &["--handover"]);
        let mut ended = None;
        eventually(mesh.path(), "the old process ends its calls", || {
            ended = mesh.next(&mut on_old).err();
            ended.is_some()
        });
        assert_eq!(ended.unwrap().code(), Code::Unavailable);
        new
    };

    let failing = take_over();
    is_tapped_on_its_socket("/new");
    failing.kill();
    is_tapped_on_its_socket("/back");

    let _new = take_over();
    old.signal(Signal::TERM);
    eventually(mesh.path(), "the old process exits", || old.exit_status().is_some());
    is_tapped_on_its_socket("/after");
    mesh.read_until(&mut from_afar, |response| {
        status(74, "/afar");
        response.events.iter().any(|event| event.path == "/afar")
    });
}

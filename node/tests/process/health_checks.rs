//! Active health checks in a mesh of real peers: who probes, and how the others learn the results.

use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use meshgate_api::translation::translate;
use meshgate_testkit::manifests::Service;
use serde_json::json;

use crate::peer::{HTTP, declare};
use crate::support::{Process, eventually, get};

const NODES: [u8; 2] = [226, 227];

/// A pod that responds with its name, and fails `/healthz` while `is_sick` is set.
struct Pod {
    address: SocketAddr,
    is_sick: Arc<AtomicBool>,
    /// The source of each probe.
    probes: Arc<Mutex<Vec<IpAddr>>>,
}

impl Pod {
    fn start(node: u8, name: &'static str) -> Pod {
        let listener = TcpListener::bind(format!("127.{node}.0.11:0")).unwrap();
        let pod = Pod { address: listener.local_addr().unwrap(), is_sick: Arc::default(), probes: Arc::default() };
        let (is_sick, probes) = (Arc::clone(&pod.is_sick), Arc::clone(&pod.probes));
        std::thread::spawn(move || {
            while let Ok((mut stream, from)) = listener.accept() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let is_probe = head.first().is_some_and(|line| line.starts_with("GET /healthz "));
                probes.lock().unwrap().extend(is_probe.then_some(from.ip()));
                let (status, length) = (if is_probe && is_sick.load(SeqCst) { 500 } else { 200 }, name.len());
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{name}"
                );
            }
        });
        pod
    }

    fn slice(&self, node: u8) -> String {
        Service::new("default", "cart", "HTTPRoute").slice(self.address, Some(node))
    }
}

/// A route from `/<name>` to the Service, with round robin and further backend `settings`.
fn route(name: &str, settings: &str) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {{name: {name}}}\n\
         spec:\n  parentRefs: [{{name: web}}]\n\
         \x20 rules: [{{matches: [{{path: {{value: /{name}}}}}], backendRefs: [{{name: cart, port: 80}}]}}]\n---\n\
         apiVersion: meshgate.dev/v1alpha1\nkind: RoutePolicy\nmetadata: {{name: {name}}}\n\
         spec:\n  targetRefs: [{{kind: HTTPRoute, name: {name}}}]\n\
         \x20 backend: {{loadBalancing: {{type: RoundRobin}}, {settings}}}\n"
    )
}

/// The pods that serve four requests through a node, sorted. A failed request is `-`.
fn served(node: u8, path: &str) -> String {
    let name = || get(&format!("127.{node}.1.1:{HTTP}"), path).filter(|(status, _)| *status == 200);
    let mut names = [(); 4].map(|()| name().map_or("-".to_owned(), |(_, name)| name));
    names.sort();
    names.concat()
}

fn failed_probes(node: u8) -> usize {
    let (_, metrics) = get(&format!("127.{node}.0.1:15020"), "/metrics").unwrap();
    let count = metrics.lines().find_map(|line| line.strip_prefix("meshgate_health_probes_total{result=\"failed\"} "));
    count.map_or(0, |count| count.parse().unwrap())
}

#[test]
fn only_the_pods_own_peer_probes_and_every_peer_learns_the_result() {
    let (folder, [first, second]) = (tempfile::tempdir().unwrap(), NODES);
    let (a, b) = (Pod::start(first, "a"), Pod::start(second, "b"));
    let check = "healthCheck: {path: /healthz, interval: 1s, unhealthyThreshold: 1}";
    let service = "apiVersion: v1\nkind: Service\nmetadata: {name: cart}\nspec: {ports: [{port: 80}]}\n".to_owned();
    let objects =
        [service, a.slice(first), b.slice(second), route("one", check), route("two", check), route("open", "")];
    declare(folder.path(), "", &objects);
    let start = |node, seed| Process::start(folder.path(), node, &format!("seeds: [{seed}]\naccessLog: 'off'\n"));
    let everywhere = |path: &str, expected: &str| {
        eventually(folder.path(), &format!("{path} is served by {expected}"), || {
            NODES.iter().all(|node| served(*node, path) == expected)
        });
    };
    let (peer, _owner) = (start(first, second), start(second, first));
    everywhere("/one", "aabb");

    b.is_sick.store(true, SeqCst);
    everywhere("/one", "aaaa");
    everywhere("/two", "aaaa");
    everywhere("/open", "aabb");

    // A peer that restarts gets the repeated report.
    peer.kill();
    let _peer = start(first, second);
    everywhere("/one", "aaaa");
    assert!(failed_probes(first) == 0 && failed_probes(second) > 0);

    b.is_sick.store(false, SeqCst);
    everywhere("/one", "aabb");
    for (pod, node) in [(&a, first), (&b, second)] {
        let probes = pod.probes.lock().unwrap();
        assert!(!probes.is_empty() && probes.iter().all(|from| *from == IpAddr::from([127, node, 0, 1])), "{probes:?}");
    }
}

#[test]
fn a_mistyped_grpc_path_gets_a_finding_with_the_right_spelling() {
    const SERVER: &str = "/grpc.health.v1.Health/Check";
    const CART: &str = "/grpc.health.v1.Health/Check?service=shop.Cart";
    for (path, expected) in [
        ("/grpc.health.v1.health/check", Some(SERVER)),
        ("/grpc.helth.v1.Health/Check", Some(SERVER)),
        ("/grpc.health.v1.Health/Watch", Some(SERVER)),
        ("/grpc.health.v1.Health/Check/", Some(SERVER)),
        ("/grpc.health.v1.Health/Check/shop.Cart", Some(CART)),
        ("/grpc.health.v1.Health/Check?Service=shop.Cart", Some(CART)),
        ("/grpc/health", None),
        (SERVER, None),
        (CART, None),
    ] {
        let policy = json!({
            "apiVersion": "meshgate.dev/v1alpha1", "kind": "RoutePolicy", "metadata": {"namespace": "shop", "name": "a"},
            "spec": {"backend": {"healthCheck": {"path": path}}},
        });
        let read = translate(policy, "");
        let advised = Vec::from_iter(read.findings.iter().map(|finding| finding.message.split('"').nth(1).unwrap()));
        assert_eq!(advised, expected.as_slice(), "{path}");
        assert!(read.object.is_some(), "{path}");
    }
}

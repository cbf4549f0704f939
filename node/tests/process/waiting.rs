//! Traffic that waits for the endpoints of a Service.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::thread::spawn;

use meshgate_testkit::manifests::{self, Service};

use crate::peer::{HTTP, Peer, declare};
use crate::standby::{post, recording_pod};
use crate::support::{connect, get};

const TCP: u16 = 18_090;

/// A Service that waits, and a route to it for `/<name>` with further fields of the rule.
fn waiting(name: &str, wait: &str, of_rule: &str) -> String {
    let annotated = format!("annotations: {{meshgate.dev/wait-for-endpoints: {wait}}}, namespace");
    let service = Service::new("default", name, "HTTPRoute");
    let rule = format!("[{{matches: [{{path: {{value: /{name}}}}}], {of_rule} backendRefs");
    manifests::join(&[
        service.manifest().replace("namespace", &annotated),
        service.route(Some("http")).replace("[{backendRefs", &rule),
    ])
}

/// A policy that keeps the tests' clients from a route.
fn closing(route: &str) -> String {
    format!(
        "apiVersion: meshgate.dev/v1alpha1\nkind: RoutePolicy\nmetadata: {{name: closed}}\nspec:\n  \
         targetRefs: [{{group: gateway.networking.k8s.io, kind: HTTPRoute, name: {route}}}]\n  addresses: {{allow: [192.0.2.0/24]}}\n"
    )
}

fn waiters(peer: &Peer, service: &str) -> usize {
    peer.metric(&format!("meshgate_endpoint_waiters{{backend=\"default/{service}:80\"}}"))
}

fn begin_request(peer: &Peer, path: &str) -> TcpStream {
    let mut stream = connect(&peer.at(HTTP)).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: a.test\r\n\r\n").as_bytes()).unwrap();
    stream
}

#[test]
fn traffic_waits_until_a_pod_accepts_it() {
    let folder = tempfile::tempdir().unwrap();
    let cart = Service::new("default", "cart", "TCPRoute");
    let objects = [waiting("cart", "1m", ""), cart.route(Some("tcp"))];
    declare(folder.path(), &format!("{{name: tcp, port: {TCP}, protocol: TCP}}"), &objects);
    let peer = Peer::start(folder.path(), 212, &[], "");
    peer.wait_until_serving();
    let clients = [(HTTP, 10 << 20), (TCP, 10)].map(|(port, length)| {
        let at = peer.at(port);
        spawn(move || post(&at, "/cart", length))
    });
    let leaving = begin_request(&peer, "/cart");
    let mut leaving_post = connect(&peer.at(HTTP)).unwrap();
    write!(leaving_post, "POST /cart HTTP/1.1\r\nhost: a.test\r\ncontent-length: 50000\r\n\r\n{:50000}", "").unwrap();
    peer.eventually("all four wait", || waiters(&peer, "cart") == 4);
    drop((leaving, leaving_post));
    peer.eventually("a client that leaves frees its place", || waiters(&peer, "cart") == 2);

    // A terminating pod gets nothing, and a ready one may not listen yet.
    let (old, at_old) = recording_pod("127.212.0.9:0", "old", 200);
    let terminating = cart
        .slice(old, Some(1))
        .replace(", nodeName: n1", ", conditions: {ready: false, serving: true, terminating: true}");
    let new: SocketAddr = "127.212.0.10:8080".parse().unwrap();
    manifests::write(folder.path(), "pods", &manifests::join(&[terminating, cart.slice(new, None)]));
    peer.eventually("the pod has refused", || peer.metric("meshgate_picks_total{via=\"direct\"}") >= 4);
    let (_, at_new) = recording_pod(&new.to_string(), "new", 200);
    for client in clients {
        let response = client.join().unwrap();
        assert!(response.ends_with("new"), "{response}");
    }
    let mut lengths = Vec::from_iter(at_new.lock().iter().map(|(_, length)| *length));
    lengths.sort_unstable();
    assert_eq!((lengths, at_old.lock().len(), waiters(&peer, "cart")), (vec![10, 10 << 20], 0, 0));
}

#[test]
fn a_restriction_that_comes_during_the_wait_keeps_the_request_from_the_pod() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &[waiting("cart", "1m", "")]);
    let peer = Peer::start(folder.path(), 208, &[], "");
    peer.wait_until_serving();
    let at = peer.at(HTTP);
    let client = spawn(move || post(&at, "/cart", 10));
    peer.eventually("the request waits", || waiters(&peer, "cart") == 1);

    let (pod, received) = recording_pod("127.208.0.9:0", "pod", 200);
    let slice = Service::new("default", "cart", "HTTPRoute").slice(pod, None);
    manifests::write(folder.path(), "pods", &manifests::join(&[closing("cart"), slice]));
    let response = client.join().unwrap();
    assert!(response.contains("revoked"), "{response}");
    assert_eq!(received.lock().len(), 0);
}

#[test]
fn the_wait_and_the_number_of_waiters_are_bounded() {
    let folder = tempfile::tempdir().unwrap();
    let objects = [
        waiting("brief", "200ms", ""),
        waiting("timed", "1m", "timeouts: {request: 200ms},"),
        waiting("mistaken", "1h", ""),
        waiting("closed", "1m", ""),
        waiting("crowded", "1m", ""),
        closing("closed"),
    ];
    declare(folder.path(), "", &objects);
    let peer = Peer::start(folder.path(), 228, &["prlimit", "--nofile=1024"], "");
    peer.wait_until_serving();
    let reply = |path: &str| get(&peer.at(HTTP), path).unwrap();
    for (path, status, reason) in [
        ("/brief", 503, "wait_expired"),
        ("/timed", 504, "timeout: the route's timeout ended before the request was sent"),
        ("/mistaken", 503, "no_endpoints"),
        ("/closed", 403, "client_denied"),
    ] {
        let (got, body) = reply(path);
        assert!(got == status && body.contains(reason), "{path}: {got} {body}");
    }
    assert!(!peer.logged("wait-for-endpoints").is_empty());

    let crowd = Vec::from_iter((0..128).map(|_| begin_request(&peer, "/crowded")));
    crowd.iter().for_each(|stream| stream.set_nonblocking(true).unwrap());
    let is_refused = |stream: &&TcpStream| {
        let mut response = [0; 1024];
        stream.peek(&mut response).is_ok() && String::from_utf8_lossy(&response).contains("wait_limit")
    };
    let refused = || crowd.iter().filter(is_refused).count();
    peer.eventually("each request waits or is refused", || waiters(&peer, "crowded") + refused() == crowd.len());
    assert!(waiters(&peer, "crowded") > 0 && refused() > 0);
}

#[test]
fn the_encoding_of_the_wait_and_the_state_is_fixed() {
    let mut service = meshgate_core::resource::Service::default();
    service.endpoint_wait = Some(std::time::Duration::from_millis(100));
    service.sleep = Some(meshgate_core::sleep::SleepState::Closing);
    let bytes = meshgate_wire::encode_resource(&meshgate_core::resource::Resource::Service(service.into()));
    assert!(bytes.ends_with(b"\x82\x7d\x06\xb0\x03\x64\xb8\x03\x03"), "{bytes:?}");
}

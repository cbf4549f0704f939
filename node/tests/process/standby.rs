//! Standby backends: which requests move, and what a standby gets.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use meshgate_testkit::http::exchange;
use meshgate_testkit::manifests::{self, Service};
use parking_lot::Mutex;

use crate::peer::{HTTP, Peer, declare};
use crate::support::{connect, get};

/// The head and the body's length of each request that a pod has received.
pub type Received = Arc<Mutex<Vec<(String, usize)>>>;

/// Starts a pod that reads each request, and then responds with `status` and its name. With 0, it closes the connection.
pub fn recording_pod(address: &str, name: &'static str, status: u16) -> (SocketAddr, Received) {
    let (listener, received) = (TcpListener::bind(address).unwrap(), Received::default());
    let (address, log) = (listener.local_addr().unwrap(), Arc::clone(&received));
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut reader, mut head) = (BufReader::new(stream.unwrap()), String::new());
            while reader.read_line(&mut head).is_ok_and(|read| read > 2) {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let read = reader.by_ref().take(length.unwrap_or(0)).read_to_end(&mut Vec::new()).unwrap_or(0);
            log.lock().push((head, read));
            if status != 0 {
                let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", name.len());
                let _ = reader.get_mut().write_all(format!("{head}\r\n\r\n{name}").as_bytes());
            }
        }
    });
    (address, received)
}

/// Sends a POST with a body of `length` bytes, and returns the whole response.
pub fn post(address: &str, path: &str, length: usize) -> String {
    let mut stream = connect(address).unwrap();
    stream.set_read_timeout(Some(std::time::Duration::from_secs(30))).unwrap();
    let head = format!("POST {path} HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    let _ = stream.write_all(&[head.as_bytes(), &vec![b'x'; length]].concat());
    let mut response = String::new();
    let _ = stream.read_to_string(&mut response);
    response
}

fn service(name: &str, pod: Option<SocketAddr>) -> String {
    let service = Service::new("default", name, "HTTPRoute");
    manifests::join(&Vec::from_iter([service.manifest()].into_iter().chain(pod.map(|pod| service.slice(pod, None)))))
}

/// A rule for `/<primary>`, with further fields of the primary and of the rule.
fn rule(primary: &str, of_primary: &str, of_rule: &str, standbys: &[&str]) -> String {
    let set = |name: &str| {
        format!(
            "filters: [{{type: RequestHeaderModifier, requestHeaderModifier: {{add: [{{name: x-{name}, value: set}}]}}}}, \
             {{type: ResponseHeaderModifier, responseHeaderModifier: {{add: [{{name: x-{name}, value: set}}]}}}}]"
        )
    };
    let of_primary = if of_primary.is_empty() { set("primary") } else { of_primary.to_owned() };
    let standbys =
        String::from_iter(standbys.iter().map(|it| format!(", {{name: {it}, port: 80, weight: 0, {}}}", set(it))));
    format!(
        "  - {{matches: [{{path: {{value: /{primary}}}}}], backendRefs: [{{name: {primary}, port: 80, {of_primary}}}{standbys}], {of_rule}}}\n"
    )
}

fn route(rules: &[String]) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {{name: shop}}\n\
         spec:\n  parentRefs: [{{name: web}}]\n  rules:\n{}---\n\
         apiVersion: meshgate.dev/v1alpha1\nkind: RoutePolicy\nmetadata: {{name: standby}}\nspec:\n  \
         targetRefs: [{{group: gateway.networking.k8s.io, kind: HTTPRoute, name: shop}}]\n  \
         maxBodySize: 2Mi\n  backend: {{standby: [{{name: dead}}, {{name: spare}}]}}\n",
        rules.concat()
    )
}

#[test]
fn a_request_moves_only_if_no_pod_has_received_it() {
    let folder = tempfile::tempdir().unwrap();
    let (spare, at_spare) = recording_pod("127.211.0.9:0", "spare", 200);
    let (failing, _) = recording_pod("127.211.0.9:0", "failing", 503);
    let (breaking, _) = recording_pod("127.211.0.9:0", "breaking", 0);
    let (copies, at_copies) = recording_pod("127.211.0.9:0", "copies", 200);
    let closed = |port| Some(SocketAddr::from(([127, 211, 0, 10], port)));
    let mirror = "filters: [{type: RequestMirror, requestMirror: {backendRef: {name: copies, port: 80}}}, \
                  {type: RequestHeaderModifier, requestHeaderModifier: {add: [{name: x-rule, value: set}]}}]";
    let denies = "filters: [{type: ExternalAuth, externalAuth: {protocol: HTTP, http: {}, backendRef: {name: denying, port: 80}}}]";
    let rules = [
        rule("empty", "", "", &["spare"]),
        rule("refusing", "", mirror, &["spare", "dead"]),
        rule("large", "", "", &["spare"]),
        rule("failing", "", "", &["spare"]),
        rule("breaking", "", "", &["spare"]),
        rule("missing", "", "", &["spare"]),
        rule("guarded", denies, "", &["spare"]),
        rule("hopeless", "", "", &["dead"]),
        rule("unnamed", "", "", &["copies"]),
    ];
    let denying = recording_pod("127.211.0.9:0", "denying", 403).0;
    let with_pods =
        [("spare", spare), ("failing", failing), ("breaking", breaking), ("copies", copies), ("denying", denying)];
    let mut objects = Vec::from(with_pods.map(|(name, pod)| service(name, Some(pod))));
    objects.extend(["empty", "guarded", "hopeless", "unnamed"].map(|name| service(name, None)));
    objects.extend([
        service("refusing", closed(81)),
        service("large", closed(82)),
        service("dead", closed(83)),
        route(&rules),
    ]);
    declare(folder.path(), "", &objects);
    let peer = Peer::start(folder.path(), 211, &[], "");
    peer.wait_until_serving();
    let at = peer.at(HTTP);

    // The standby gets the head as it was before the filters of the backends that have refused.
    let response = exchange(connect(&at).unwrap(), "/refusing", "").unwrap();
    assert!(
        response.ends_with("spare") && response.contains("x-spare") && !response.contains("x-primary"),
        "{response}"
    );
    let (head, _) = at_spare.lock().pop().unwrap();
    let counts = ["x-rule", "x-spare", "x-primary", "x-dead"].map(|name| head.matches(name).count());
    assert_eq!(counts, [1, 1, 0, 0], "{head}");
    assert_eq!(get(&at, "/refusing"), Some((200, "spare".to_owned())));
    peer.eventually("both requests are mirrored", || at_copies.lock().len() >= 2);

    for path in ["/empty", "/large"] {
        assert!(post(&at, path, 1 << 20).ends_with("spare"), "{path}");
        assert_eq!(at_spare.lock().pop().unwrap().1, 1 << 20);
    }
    at_spare.lock().clear();
    for (path, expected) in [
        ("/failing", "503 X"),
        ("/breaking", "upstream_broken"),
        ("/missing", "HTTP/1.1 500"),
        ("/guarded", "HTTP/1.1 403"),
        ("/hopeless", "no_endpoints"),
        ("/unnamed", "no_endpoints"),
    ] {
        let response = post(&at, path, 10);
        assert!(response.contains(expected), "{path}: {response}");
    }
    assert_eq!((at_spare.lock().len(), at_copies.lock().len()), (0, 2));
    let moves = |cause| {
        format!(
            "meshgate_standby_requests_total{{route=\"default/shop\",backend=\"default/spare:80\",cause=\"{cause}\"}}"
        )
    };
    assert_eq!([peer.metric(&moves("no_endpoints")), peer.metric(&moves("unreachable"))], [1, 3]);

    recording_pod("127.211.0.10:81", "recovered", 200);
    peer.eventually("the skipped backend is tried again", || get(&at, "/refusing").unwrap().1 == "recovered");
    assert_eq!(get(&at, "/refusing").unwrap().1, "recovered");

    // A backend that accepts is no longer skipped, even if it gives no response.
    recording_pod("127.211.0.10:82", "breaking", 0);
    peer.eventually("the backend gets a request", || post(&at, "/large", 10).contains("upstream_broken"));
    assert!(post(&at, "/large", 10).contains("upstream_broken"));
}

#[test]
fn a_standby_that_fails_the_health_check_is_the_last_resort() {
    let folder = tempfile::tempdir().unwrap();
    let (spare, _) = recording_pod("127.223.0.9:0", "spare", 404);
    let check = "backend: {healthCheck: {path: /healthz, interval: 1s}, ";
    let route = route(&[rule("empty", "", "", &["spare"])]).replace("backend: {", check);
    declare(folder.path(), "", &[service("spare", Some(spare)), service("empty", None), route]);
    let peer = Peer::start(folder.path(), 223, &[], "");
    peer.wait_until_serving();
    peer.eventually("the standby serves although it is unhealthy", || {
        assert_eq!(get(&peer.at(HTTP), "/empty"), Some((404, "spare".to_owned())));
        peer.metric("meshgate_health_checks_ignored_total") > 0
    });
}

#[test]
fn the_encoding_of_standbys_is_fixed() {
    use meshgate_core::resource::{Resource, RoutePolicy};
    let mut policy = RoutePolicy::default();
    policy.settings.standby =
        Some(vec![meshgate_core::snapshot::Standby::new("K".into(), Some("s".into()), "n".into())]);
    let bytes = meshgate_wire::encode_resource(&Resource::RoutePolicy(policy.into()));
    assert!(bytes.ends_with(b"\x12\x0d\x7a\x0b\x0a\x09\x0a\x01K\x12\x01s\x1a\x01n"), "{bytes:?}");
}

//! AuthorizationPolicies for traffic through a Gateway: requests, connections, and revocation of long-lived streams.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::UPGRADE;
use http::{HeaderValue, Method, Request};
use http_body_util::BodyExt as _;
use meshgate_core::snapshot::{
    AppProtocol, AuthorizationPolicy, AuthorizationRule, AuthorizationSource, AuthorizationTarget, HostPattern,
    HttpAttributes, Key, Kind, LabelRequirement, LabelSelector, NetworkPolicy, PathRange, Resource, Rule, SnapshotId,
    Timeouts, Workload,
};
use meshgate_dataplane::proxy::PodHost;
use meshgate_http::replay::{Replay, empty};
use meshgate_identity::NodeName;
use meshgate_tunnel::{
    InboundConnector, Revoked, StreamHeader, StreamPrincipal, StreamRefusal, TunnelFailure, TunnelFailureKind,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::client::{Client, TIMEOUT, until};
use crate::flaky_backend::{Act, Shaky};
use crate::grpc_endings::final_status;
use crate::http::one_with;
use crate::identity::{Far, echoes, header};
use crate::layer4::{self, Echo};
use crate::log::{Log, lines};
use crate::mesh::{Direct, Mesh, Options, context};
use crate::paths::Way;
use crate::resources::{Resources, prefix};
use crate::tunnel::Wire;
use crate::upgrade::{WEBSOCKET, ask, switching};
use crate::{grpc, h2c, udp};

pub fn allow(mesh: &mut Mesh, name: &str, target: AuthorizationTarget, rules: Vec<AuthorizationRule>) {
    let key = Key::new(Kind::AuthorizationPolicy, "default", name);
    mesh.resources.put(key, Resource::AuthorizationPolicy(AuthorizationPolicy { target, rules, audit: false }));
}

pub fn pods() -> AuthorizationTarget {
    AuthorizationTarget::Pods(LabelSelector::default())
}

/// Every backend of these tests has this address.
pub fn pod(mesh: &mut Mesh) {
    let workload = Workload { addresses: vec![IpAddr::from([127, 0, 0, 1])], ..Workload::default() };
    mesh.resources.put(Key::new(Kind::Workload, "default", "pod"), Resource::Workload(workload));
}

fn requests(methods: &[&str], below: &str) -> AuthorizationRule {
    let methods = methods.iter().map(ToString::to_string).collect();
    let http = HttpAttributes { methods, paths: vec![PathRange::Prefix(below.to_owned())] };
    AuthorizationRule { http: Some(Arc::new(http)), ..AuthorizationRule::default() }
}

pub fn from_gateway(name: &str) -> AuthorizationRule {
    let source = AuthorizationSource::Gateway("default".to_owned(), Some(name.to_owned()));
    AuthorizationRule { sources: Some(vec![source]), ..AuthorizationRule::default() }
}

#[tokio::test]
async fn requests_are_judged_by_the_policies_of_now() {
    let a = Backend::start("a").await;
    let (log, access_log) = Log::start();
    let options = Options { access_log, ..Options::default() };
    let (mut mesh, address) = one_with(options, &[("a", &a)], vec![prefix("/", "a")]).await;
    pod(&mut mesh);
    mesh.apply().await;
    let mut clients = [Client::h1(address).await, Client::h2(address).await];
    for client in &mut clients {
        assert_eq!(client.get("http://s/open").await.status, 200);
    }
    allow(&mut mesh, "pods", pods(), vec![requests(&["GET"], "/open")]);
    mesh.apply().await;
    for client in &mut clients {
        let mut status = async |method, url, kind| {
            let headers = [("content-type", kind)];
            let answer = client.send(method, url, &headers, Bytes::new()).await.unwrap();
            (answer.status.as_u16(), answer.header("grpc-status").to_owned())
        };
        assert_eq!(status(Method::GET, "http://s/open/x", "a/b").await.0, 200);
        assert_eq!(status(Method::GET, "http://s/opened", "a/b").await.0, 403);
        assert_eq!(status(Method::POST, "http://s/open", "a/b").await.0, 403);
        let call = status(Method::POST, "http://s/a.B/C", "application/grpc").await;
        assert_eq!(call, (200, "7".to_owned()), "PERMISSION_DENIED");
    }
    let text = clients[0].get("http://s/no").await.text();
    assert!(text.starts_with("denied_authorization: ") && text.contains("AuthorizationPolicies"), "{text}");

    // Of the pod's two policies any may allow it; and the Gateway has one of its own.
    allow(&mut mesh, "edge", pods(), vec![from_gateway("web")]);
    mesh.apply().await;
    assert_eq!(clients[0].get("http://s/no").await.status, 200);
    allow(&mut mesh, "edge", pods(), vec![from_gateway("other")]);
    mesh.apply().await;
    assert_eq!(clients[0].get("http://s/no").await.status, 403);
    let served = a.requests();
    allow(&mut mesh, "gateway", AuthorizationTarget::Gateways(vec!["web".to_owned()]), vec![requests(&[], "/other")]);
    mesh.apply().await;
    assert_eq!(clients[1].get("http://s/open").await.status, 403);
    assert_eq!(a.requests(), served, "a pod sees nothing of what is forbidden");
    let metrics = mesh.metrics();
    assert!(metrics.contains("code_class=\"4xx\"") && metrics.contains("reason=\"denied_authorization\""), "{metrics}");
    assert!(!metrics.contains("outcome=\"again\""), "nobody else could be asked: {metrics}");
    drop(clients);
    mesh.stop().await;
    let lines = lines(&log.text());
    let by = |line: &&serde_json::Value| {
        (&line["level"], &line["decision"], &line["policy"])
            == (&"warn".into(), &"denied".into(), &"AuthorizationPolicy".into())
    };
    let denied = lines.iter().filter(|line| line["reason"] == "denied_authorization" && line["status"] == 403);
    let denied = denied.filter(by);
    assert_eq!(denied.count(), 9, "{lines:?}");
}

/// A leader tells of pods in their node's network, too.
pub fn agent(mesh: &mut Mesh) {
    mesh.resources.put(Key::new(Kind::Workload, "default", "agent"), Resource::Workload(Workload::default()));
}

#[tokio::test]
async fn what_is_for_a_new_pod_waits_until_policies_can_judge_it() {
    let (a, echo) = (Backend::start("a").await, Echo::start("echo").await);
    let timeouts = Timeouts { request: Some(Duration::from_millis(300)), ..Timeouts::default() };
    let rules = vec![prefix("/", "a"), Rule { timeouts, ..prefix("/soon", "a") }];
    let (mut mesh, address) = one_with(Options::default(), &[("a", &a)], rules).await;
    agent(&mut mesh);
    allow(&mut mesh, "pods", pods(), vec![from_gateway("web")]);
    mesh.apply().await;
    let mut client = Client::h1(address).await;
    let answer = client.get("http://s/").await;
    assert_eq!((answer.status.as_u16(), a.requests()), (403, 0), "it never came to be known");
    assert!(answer.text().starts_with("denied_unknown_pod: ") && answer.text().contains("the EndpointSlice exists"));
    // The rule's timeout ends the wait, which would otherwise end with the denial above.
    let answer = client.get("http://s/soon").await;
    assert_eq!(answer.status, 504, "{}", answer.text());
    // Slices may be corrected while policies stay as they are.
    let slices = mesh.resources.all.clone();
    for resource in mesh.resources.all.values_mut() {
        if let Resource::Endpoints(slice) = Arc::make_mut(resource) {
            slice.endpoints.iter_mut().for_each(|endpoint| endpoint.pod = None);
        }
    }
    mesh.apply().await;
    assert_eq!(client.get("http://s/").await.status, 200);
    mesh.resources.all = slices;
    mesh.apply().await;
    let (answer, ()) = tokio::join!(client.get("http://s/"), introduced(&mut mesh));
    assert_eq!(answer.status, 200);
    mesh.stop().await;

    let (mut mesh, address) = layer4::one(Options::default(), &[("a", 1, &[echo.address])], None).await;
    let (mut open, mut name) = (TcpStream::connect(address).await.unwrap(), [0; 4]);
    open.read_exact(&mut name).await.unwrap();
    agent(&mut mesh);
    allow(&mut mesh, "pods", pods(), vec![from_gateway("web")]);
    mesh.apply().await;
    let connected = async { TcpStream::connect(address).await?.read_exact(&mut name).await };
    let (read, ()) = tokio::join!(connected, introduced(&mut mesh));
    assert_eq!((read.unwrap(), &name), (4, b"echo"));
    assert!(mesh.metrics().contains("meshgate_picks_total{via=\"direct\"} 2"), "{}", mesh.metrics());
    // What was open before the policy goes on, until it is known to be forbidden.
    open.write_all(b"ping").await.unwrap();
    open.read_exact(&mut name).await.unwrap();
    allow(&mut mesh, "pods", pods(), vec![from_gateway("other")]);
    mesh.apply().await;
    let end = tokio::time::timeout(TIMEOUT, open.read(&mut name)).await.expect("it stays open");
    assert!(end.is_err(), "{end:?}");
    mesh.stop().await;
}

/// What is known of a pod comes later than what lists it.
async fn introduced(mesh: &mut Mesh) {
    tokio::time::sleep(Duration::from_millis(300)).await;
    mesh.apply().await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    pod(mesh);
    mesh.apply().await;
}

#[tokio::test]
async fn connections_and_upgraded_streams_end_when_they_are_forbidden() {
    let echo = Echo::start("echo").await;
    let (mut mesh, address) = layer4::one(Options::default(), &[("a", 1, &[echo.address])], None).await;
    pod(&mut mesh);
    allow(&mut mesh, "pods", pods(), vec![from_gateway("web")]);
    mesh.apply().await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut name = [0; 4];
    stream.read_exact(&mut name).await.unwrap();
    // What a rule says of requests allows nothing else.
    allow(&mut mesh, "pods", pods(), vec![requests(&[], "/")]);
    mesh.apply().await;
    let end = tokio::time::timeout(TIMEOUT, stream.read(&mut name)).await.expect("it stays open");
    assert!(end.is_err(), "what is cut off must not look whole: {end:?}");
    let before = echo.connections();
    // It may end before it was seen to begin.
    let again = async { TcpStream::connect(address).await?.read(&mut name).await };
    let end = tokio::time::timeout(TIMEOUT, again).await.expect("it stays open");
    assert!(matches!(end, Ok(0) | Err(_)) && echo.connections() == before, "{end:?}");
    let metrics = mesh.metrics();
    assert!(metrics.contains("reason=\"revoked\"") && metrics.contains("reason=\"denied_authorization\""), "{metrics}");
    mesh.stop().await;

    let (a, switching) = (Backend::start("a").await, switching().await);
    let (mut mesh, address) = one_with(Options::default(), &[("a", &a)], vec![prefix("/", "a")]).await;
    mesh.resources.endpoints("a", &[(switching.address, None)]);
    pod(&mut mesh);
    allow(&mut mesh, "pods", pods(), vec![requests(&["GET"], "/")]);
    mesh.apply().await;
    let (mut stream, head) = ask(address, "/chat", WEBSOCKET).await;
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    stream.write_all(b"ping").await.unwrap();
    stream.read_exact(&mut name).await.unwrap();
    assert_eq!(&name, b"ping");
    allow(&mut mesh, "pods", pods(), vec![requests(&["GET"], "/other")]);
    mesh.apply().await;
    let end = tokio::time::timeout(TIMEOUT, stream.read(&mut name)).await.expect("the upgraded stream stays open");
    assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    let is_revoked = |line: &str| line.starts_with("meshgate_http_requests_total") && line.contains("\"revoked\"");
    until("the upgraded stream is counted as revoked", || mesh.metrics().lines().any(is_revoked)).await;
    mesh.stop().await;
}

#[tokio::test]
async fn a_connection_outlasts_changes_of_other_pods_and_ends_with_one_of_its_own() {
    let labeled = |address: [u8; 4], app: &str| {
        let labels = [("app", app)].into_iter().collect();
        Some(Resource::Workload(Workload { addresses: vec![address.into()], labels, ..Workload::default() }))
    };
    let key = |name| Key::new(Kind::Workload, "default", name);
    let echo = Echo::start("echo").await;
    let (mut mesh, address) = layer4::one(Options::default(), &[("a", 1, &[echo.address])], None).await;
    pod(&mut mesh);
    let requirements = vec![LabelRequirement::In("app".to_owned(), vec!["closed".to_owned()])];
    allow(&mut mesh, "closed", AuthorizationTarget::Pods(LabelSelector { requirements }), Vec::new());
    mesh.apply().await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut name = [0; 4];
    stream.read_exact(&mut name).await.unwrap();
    for app in ["open", "closed"] {
        mesh.change(key("other"), labeled([10, 0, 0, 1], app));
        tokio::time::sleep(Duration::from_millis(1200)).await;
        stream.write_all(b"ping").await.unwrap();
        stream.read_exact(&mut name).await.unwrap();
    }
    mesh.change(key("pod"), labeled([127, 0, 0, 1], "closed"));
    let end = tokio::time::timeout(TIMEOUT, stream.read(&mut name)).await.expect("it stays open");
    assert!(end.is_err(), "{end:?}");
    mesh.stop().await;
}

#[tokio::test]
async fn forbidden_calls_end_with_permission_denied() {
    let pods_own = h2c::Pod::start().await;
    // Before and after it is looked after.
    for wait in [Duration::ZERO, Duration::from_millis(1500)] {
        let mut way = Way::direct(pods_own.address, AppProtocol::H2c).await;
        pod(&mut way.mesh);
        way.mesh.apply().await;
        let mut sender = h2c::connect(way.address).await;
        let (response, mut stream) = sender.send_request(grpc::call("/a.B/Watch"), false).unwrap();
        let mut body = grpc::answer(response).await.into_body();
        tokio::time::sleep(wait).await;
        h2c::send(&mut stream, Bytes::from_static(b"ping"), false).await;
        assert_eq!(h2c::exactly(&mut body, 4).await, b"ping");
        allow(&mut way.mesh, "pods", pods(), vec![requests(&["POST"], "/a.B/Get")]);
        way.mesh.apply().await;
        assert_eq!(final_status(body).await, "7");
        assert!(way.mesh.metrics().contains("reason=\"revoked\""));
        way.end().await;
    }
}

#[tokio::test]
async fn requests_that_wait_for_their_answer_end_when_they_are_forbidden() {
    let a = Backend::start("a").await;
    let (mut mesh, address) = one_with(Options::default(), &[("a", &a)], vec![prefix("/", "a")]).await;
    pod(&mut mesh);
    mesh.apply().await;
    let gateway = AuthorizationTarget::Gateways(vec!["web".to_owned()]);
    for target in [pods(), gateway] {
        let mut clients = [Client::h1(address).await, Client::h2(address).await];
        let [one, other] = &mut clients;
        let forbid = async {
            tokio::time::sleep(Duration::from_millis(1500)).await;
            allow(&mut mesh, "some", target, vec![requests(&["GET"], "/slow")]);
            mesh.apply().await;
        };
        let (hangs, slow, ()) = tokio::join!(one.get("http://s/hang"), other.get("http://s/slow?2500"), forbid);
        assert_eq!((hangs.status.as_u16(), slow.status.as_u16()), (403, 200));
        assert!(hangs.text().starts_with("revoked: "), "{}", hangs.text());
        mesh.resources.all.retain(|key, _| key.kind != Kind::AuthorizationPolicy);
        mesh.apply().await;
    }
    mesh.stop().await;
}

#[tokio::test]
async fn hosts_end_requests_that_are_forbidden() {
    let (a, flood, none) = (Backend::start("a").await, Shaky::start(&[Act::Flood]).await, Echo::start("none").await);
    let (mut far, host) = Far::hosting(&none);
    far.resources.pod("pod", "127.0.0.1", "n2", "pod");
    far.resources.endpoints("a", &[(a.address, Some("n2")), (flood.address, Some("n2"))]);
    lead(&mut far.resources);
    far.apply();
    let maintained = tokio::spawn(host.maintain());
    let ask = async |to, path: &str| {
        let admitted = host.connect(&"n1".into(), header(to, "192.0.2.1:1")).await;
        let pod = admitted.unwrap_or_else(|refusal| panic!("{refusal:?}")).pod;
        pod.send(Request::get(path).body(empty()).unwrap()).await
    };
    let forbid = async {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let policy = AuthorizationPolicy { target: pods(), rules: vec![requests(&["GET"], "/slow")], audit: false };
        far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "get"), Resource::AuthorizationPolicy(policy));
        far.apply();
    };
    let broke = async {
        let mut body = ask(flood.address, "/flood").await.unwrap().into_body();
        while let Some(Ok(_)) = body.frame().await {
            tokio::task::yield_now().await;
        }
    };
    let all = async { tokio::join!(ask(a.address, "/hang"), ask(a.address, "/slow?2500"), broke, forbid) };
    let (hangs, slow, (), ()) = tokio::time::timeout(TIMEOUT, all).await.expect("they go on");
    assert!(hangs.is_err_and(|error| error.is::<Revoked>()) && slow.unwrap().status() == 200);

    // Who opened it is who it was then, whatever leads to the pod by now.
    let policy = AuthorizationPolicy { target: pods(), rules: vec![from_gateway("web")], audit: false };
    far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "get"), Resource::AuthorizationPolicy(policy));
    far.apply();
    let switch = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        far.resources.all.retain(|key, _| key.kind != Kind::HttpRoute);
        far.apply();
    };
    let (slow, ()) = tokio::join!(ask(a.address, "/slow?2000"), switch);
    assert_eq!(slow.unwrap().status(), 200);
    maintained.abort();
}

/// Forbids everybody everything.
fn deny(resources: &mut Resources) {
    let deny = NetworkPolicy { ingress: Some(Vec::new()), ..NetworkPolicy::default() };
    resources.put(Key::new(Kind::NetworkPolicy, "default", "deny"), Resource::NetworkPolicy(deny));
}

/// The Gateway leads to the pods of n2.
pub fn lead(resources: &mut Resources) {
    resources.route("all", &[("http", HostPattern::Any)], vec![prefix("/", "a")]);
}

fn is_denied<T>(opened: Result<T, TunnelFailure>) -> bool {
    matches!(opened, Err(TunnelFailure { kind: TunnelFailureKind::Refused(StreamRefusal::Denied), .. }))
}

#[tokio::test]
async fn hosts_judge_pods_of_other_nodes_themselves() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = Far::hosting(&echo);
    far.resources.pod("client", "10.1.0.7", "n1", "web");
    far.resources.pod("echo", "127.0.0.1", "n2", "echo");
    lead(&mut far.resources);
    far.apply();
    let wire = Wire::between(host.clone(), host.clone()).await;
    let node = NodeName::from("n2");
    let (pod, outsider) = (header(echo.address, "10.1.0.7:1"), header(echo.address, "192.0.2.1:1"));
    let mut streams = Vec::new();
    for header in [&pod, &outsider] {
        let mut stream = wire.near.connect(&node, header.clone()).await.unwrap();
        echoes(&mut stream).await.unwrap();
        streams.push(stream);
    }
    deny(&mut far.resources);
    far.apply();
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(TIMEOUT, streams[0].read_to_end(&mut rest)).await;
    assert!(ended.expect("the stream goes on").is_err(), "it looks whole");
    echoes(&mut streams[1]).await.unwrap();
    assert!(is_denied(wire.near.connect(&node, pod.clone()).await));

    // Of requests a rule may say more, which is looked at before anything is sent.
    far.resources.all.remove(&Key::new(Kind::NetworkPolicy, "default", "deny"));
    let policy = AuthorizationPolicy { target: pods(), rules: vec![requests(&["GET"], "/")], audit: false };
    far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "get"), Resource::AuthorizationPolicy(policy));
    far.apply();
    let admitted = host.connect(&"n1".into(), pod.clone()).await.unwrap_or_else(|refusal| panic!("{refusal:?}"));
    let request = Request::post("/").body(empty()).unwrap();
    assert_eq!(admitted.pod.send(request).await.unwrap().status(), 403);
    // Nor may a peer write a path as the pod does not read it, or have the pod read more requests.
    let policy = AuthorizationPolicy { target: pods(), rules: vec![requests(&["GET"], "/public")], audit: false };
    far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "get"), Resource::AuthorizationPolicy(policy));
    far.apply();
    for (path, protocol) in [("/public/../admin", None), ("/public", Some("h2c"))] {
        let admitted = host.connect(&"n1".into(), pod.clone()).await.unwrap_or_else(|refusal| panic!("{refusal:?}"));
        let mut request = Request::get(path).body(empty()).unwrap();
        request.headers_mut().extend(protocol.map(|protocol| (UPGRADE, HeaderValue::from_static(protocol))));
        assert_eq!(admitted.pod.send(request).await.unwrap().status(), 403, "{path} {protocol:?}");
    }
    wire.cut().await;
}

#[tokio::test]
async fn hosts_check_a_request_that_comes_as_bytes_before_the_pod_gets_it() {
    let (pod, none) = (Backend::start("a").await, Echo::start("none").await);
    let (mut far, host) = Far::hosting(&none);
    far.resources.service("a", AppProtocol::Http1, &[(pod.address, Some("n2"))]);
    far.resources.pod("client", "10.1.0.7", "n1", "web");
    far.resources.pod("echo", "127.0.0.1", "n2", "echo");
    lead(&mut far.resources);
    let policy = AuthorizationPolicy { target: pods(), rules: vec![requests(&["GET"], "/public")], audit: false };
    far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "get"), Resource::AuthorizationPolicy(policy));
    far.apply();
    let send = async |bytes: String| {
        let connected = host.connect(&"n1".into(), header(pod.address, "10.1.0.7:1")).await;
        let admitted = connected.unwrap_or_else(|refusal| panic!("{refusal:?}"));
        let reply = admitted.pod.send_whole(Bytes::from(bytes).into(), Default::default());
        tokio::time::timeout(TIMEOUT, reply).await.expect("no reply")
    };
    let request = |line: &str, fields: &str| format!("{line} HTTP/1.1\r\nhost: a\r\n{fields}\r\n");
    for line in ["GET /admin", "DELETE /public", "GET /public/../admin", "GET /public/%2e%2e/admin"] {
        assert_eq!(send(request(line, "")).await.unwrap().into_response().unwrap().status(), 403, "{line}");
    }
    // No second request may hide behind one that is allowed.
    for fields in ["", "content-length: 0\r\n", "transfer-encoding: chunked\r\n", "upgrade: h2c\r\n"] {
        let error = send(request("GET /public", fields) + &request("GET /admin", "")).await.unwrap_err();
        assert!(error.is::<meshgate_tunnel::Unsent>(), "{fields}: {error}");
    }
    let allowed = send(request("GET /public", "")).await.unwrap().into_encoded().expect("the response stays bytes");
    assert_eq!((allowed.status().as_u16(), pod.requests()), (200, 1));
}

#[tokio::test]
async fn a_node_is_allowed_what_the_gateways_are_that_lead_to_a_pod() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = Far::hosting(&echo);
    far.resources.pod("echo", "127.0.0.1", "n2", "echo");
    deny(&mut far.resources);
    far.apply();
    let wire = Wire::between(host.clone(), host).await;
    let node = NodeName::from("n2");
    for speaker in [StreamPrincipal::Node, StreamPrincipal::Unsaid] {
        let header = StreamHeader { speaker, ..header(echo.address, "192.0.2.1:1") };
        let connect = async || wire.near.connect(&node, header.clone()).await;
        assert!(is_denied(connect().await), "no Gateway leads there, and NetworkPolicies hold for nodes");
        lead(&mut far.resources);
        far.apply();
        let mut stream = connect().await.unwrap();
        echoes(&mut stream).await.unwrap();
        let mut allow = |gateway| {
            let policy = AuthorizationPolicy { target: pods(), rules: vec![from_gateway(gateway)], audit: false };
            let key = Key::new(Kind::AuthorizationPolicy, "default", "from");
            far.resources.put(key, Resource::AuthorizationPolicy(policy));
            far.apply();
        };
        allow("web");
        echoes(&mut stream).await.unwrap();
        echoes(&mut connect().await.unwrap()).await.unwrap();
        // It leads elsewhere.
        allow("other");
        let ended = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
        assert!(ended.expect("the stream goes on").is_err(), "it looks whole");
        assert!(is_denied(connect().await));
        far.resources.all.retain(|key, _| !matches!(key.kind, Kind::AuthorizationPolicy | Kind::HttpRoute));
        far.apply();
    }
    wire.cut().await;
}

#[tokio::test]
async fn hosts_judge_flows_of_datagrams() {
    let (dns, none) = (udp::Echo::start("dns").await, Echo::start("none").await);
    let (mut far, host) = Far::hosting(&none);
    far.resources.pod("client", "10.1.0.7", "n1", "web");
    far.resources.pod("dns", "127.0.0.1", "n2", "dns");
    udp::service(&mut far.resources, "dns", &[(dns.address, Some("n2"))]);
    far.apply();
    let wire = Wire::between(host.clone(), host).await;
    let node = NodeName::from("n2");
    for client in ["10.1.0.7:1", "192.0.2.1:1"] {
        let mut flow = wire.near.flow(&node, header(dns.address, client)).await.unwrap();
        flow.send(Bytes::from_static(b"ping")).await.unwrap();
        let answer = tokio::time::timeout(TIMEOUT, flow.receive()).await.expect("no answer").unwrap();
        assert!(answer.starts_with(b"dns ") && answer.ends_with(b" ping"), "{answer:?}");
        deny(&mut far.resources);
        far.apply();
        let ended = tokio::time::timeout(TIMEOUT, flow.receive()).await;
        assert!(ended.expect("the flow goes on").is_err());
        assert!(is_denied(wire.near.flow(&node, header(dns.address, client)).await));
        far.resources.all.remove(&Key::new(Kind::NetworkPolicy, "default", "deny"));
        far.apply();
    }
    wire.cut().await;
}

#[tokio::test]
async fn hosts_end_upgraded_streams_that_are_forbidden() {
    let (switching, echo) = (switching().await, Echo::start("none").await);
    let (mut far, host) = Far::hosting(&echo);
    far.resources.pod("pod", "127.0.0.1", "n2", "pod");
    far.resources.endpoints("a", &[(switching.address, Some("n2"))]);
    lead(&mut far.resources);
    far.apply();
    let maintained = tokio::spawn(host.maintain());
    let options = Options { remote: Arc::new(Direct(host)), expected: vec!["n2"], ..Options::default() };
    let a = Backend::start("a").await;
    let (mut mesh, address) = one_with(options, &[("a", &a)], vec![prefix("/", "a")]).await;
    mesh.resources.endpoints("a", &[(switching.address, Some("n2"))]);
    mesh.apply().await;
    let (mut stream, head) = ask(address, "/chat", WEBSOCKET).await;
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    let mut said = [0; 4];
    stream.write_all(b"ping").await.unwrap();
    stream.read_exact(&mut said).await.unwrap();
    let policy = AuthorizationPolicy { target: pods(), rules: vec![requests(&["GET"], "/other")], audit: false };
    far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "get"), Resource::AuthorizationPolicy(policy));
    far.apply();
    let end = tokio::time::timeout(TIMEOUT, stream.read(&mut said)).await.expect("the upgraded stream stays open");
    assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    mesh.stop().await;
    maintained.abort();
}

#[tokio::test]
async fn raw_braces_from_a_peer_of_the_first_release_pass_a_path_rule() {
    let pod = Backend::start("a").await;
    let mut far = Resources::at("n2");
    far.service("a", AppProtocol::Http1, &[(pod.address, Some("n2"))]);
    far.pod("a", "127.0.0.1", "n2", "a");
    lead(&mut far);
    let policy = AuthorizationPolicy { target: pods(), rules: vec![requests(&["GET"], "/public")], audit: false };
    far.put(Key::new(Kind::AuthorizationPolicy, "default", "get"), Resource::AuthorizationPolicy(policy));
    let context = context("n2", far.table(9), &Options::default(), &mut Default::default());
    let host = PodHost::new(context, tokio::sync::watch::channel(SnapshotId { epoch: 1, rev: 9 }).1);
    let wire = Wire::between(host.clone(), host).await;
    for (path, status) in [("/public/{id}", 200), ("/admin/{id}", 403), ("/public/{id}/../../admin", 403)] {
        // Such a peer sends only the URI, without a raw target.
        let (head, ()) = Request::get(path).header("host", "s").body(()).unwrap().into_parts();
        let body = Replay::new(empty(), &Arc::default()).attempt().unwrap();
        let response = wire.near.http(&"n2".into(), header(pod.address, "192.0.2.1:1"), &head, body).await.unwrap();
        assert_eq!(response.status(), status, "{path}");
        let text = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(text.starts_with(format!("a GET {path}\n").as_bytes()), status == 200, "{text:?}");
    }
    wire.cut().await;
}

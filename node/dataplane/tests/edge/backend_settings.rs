//! The `backend` of a RoutePolicy, the retry budget of an XBackendTrafficPolicy, and policies on layer 4 routes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meshgate_core::snapshot::{
    AppProtocol, BackendSettings, Balancing, ClientRanges, Extensions, Filter, HealthCheck, HostPattern, Key, Kind,
    PolicySettings, Protocol, RateLimit, RateLimitKey, Resource, Retry, RetryConstraint, RoutePolicy, Rule,
};
use meshgate_core::template::Template;
use meshgate_dataplane::proxy::run_health_checks;
use tokio::net::TcpStream;

use crate::backend::{Backend, Speaks};
use crate::balance::grpc_pod;
use crate::client::{Client, until};
use crate::flaky_backend::{Act, Shaky};
use crate::grpc::grpc_route;
use crate::http::one_with;
use crate::layer4::{self, Echo, exchanged, listening, stream_route};
use crate::mesh::{Direct, Mesh, Options};
use crate::resources::{prefix, route_policy_key, service_key};
use crate::route_policies::{restricting, send, with_settings};
use crate::{tls, tls_routes, tunnel, udp};

type Endpoints<'a> = &'a [(SocketAddr, Option<&'a str>)];

/// A mesh with the Service `a`, and for each of `routes` a route of that name, with that path, under its own policy.
async fn start(options: Options, endpoints: Endpoints<'_>, routes: &[(&str, BackendSettings)]) -> (Mesh, SocketAddr) {
    let (mut mesh, address) = one_with(options, &[], vec![prefix("/", "a")]).await;
    mesh.resources.service("a", AppProtocol::Http1, endpoints);
    for (name, backend) in routes {
        mesh.resources.route(name, &[("http", HostPattern::Any)], vec![prefix(&format!("/{name}"), "a")]);
        let policy = with_settings(PolicySettings { backend: backend.clone(), ..PolicySettings::default() });
        mesh.resources.route_policy(name, name, policy);
    }
    mesh.apply().await;
    tokio::spawn(run_health_checks(Arc::clone(&mesh.context)));
    (mesh, address)
}

fn round_robin() -> BackendSettings {
    BackendSettings { balancing: Some(Balancing::RoundRobin), ..BackendSettings::default() }
}

/// Round robin, with a check that accepts the statuses from 200 to `highest`.
pub fn checked(path: Option<&str>, highest: u16) -> BackendSettings {
    let check = HealthCheck {
        path: path.map(str::to_owned),
        host: None,
        statuses: Vec::from([200..=highest]),
        interval: Duration::from_millis(100),
        timeout: Duration::from_secs(2),
        unhealthy_after: 2,
        healthy_after: 1,
    };
    BackendSettings { health_check: Some(Some(check)), ..round_robin() }
}

/// How many of ten requests get this status.
async fn count(address: SocketAddr, path: &str, status: u16) -> usize {
    let (mut client, mut count) = (Client::h1(address).await, 0);
    for _ in 0..10 {
        count += usize::from(client.get(&format!("http://shop.test{path}")).await.status == status);
    }
    count
}

async fn until_metric(mesh: &Mesh, line: &str) {
    until(line, || mesh.metrics().contains(line)).await;
}

fn is_unhealthy(mesh: &Mesh, endpoint: SocketAddr) -> bool {
    mesh.context.policies.health.is_unhealthy(&service_key("a"), 80, endpoint)
}

fn change(mesh: &mut Mesh, key: &Key, change: impl FnOnce(&mut Resource)) {
    change(Arc::make_mut(mesh.resources.all.get_mut(key).unwrap()));
}

#[tokio::test]
async fn a_key_stays_on_its_endpoint_and_requests_without_one_are_spread() {
    let backends = [Backend::start("a").await, Backend::start("b").await, Backend::start("c").await];
    let balancing = Some(Balancing::Hash { key: Template::parse("$http_x_user").unwrap(), subset: 1 });
    let routes = [("hashed", BackendSettings { balancing, ..BackendSettings::default() })];
    let (mesh, address) = start(Options::default(), &backends.each_ref().map(|it| (it.address, None)), &routes).await;
    let used = async |headers: &[(&str, &str)], requests| {
        let mut names = BTreeSet::new();
        for _ in 0..requests {
            names.insert(send(address, "/hashed", headers).await.header("x-backend").to_owned());
        }
        names
    };
    assert!(used(&[], 60).await.len() > 1);
    let mut all = BTreeSet::new();
    for user in 0..20 {
        let names = used(&[("x-user", &user.to_string())], 4).await;
        assert_eq!(names.len(), 1);
        all.extend(names);
    }
    assert_eq!(all.len(), 3);
    mesh.stop().await;
}

#[tokio::test]
async fn a_pod_that_just_became_ready_gets_a_small_share() {
    let (old, new) = (Backend::start("old").await, Backend::start("new").await);
    let routes = [("slow", BackendSettings { slow_start: Some(Duration::from_secs(3600)), ..round_robin() })];
    let (mut mesh, address) = start(Options::default(), &[(old.address, None), (new.address, None)], &routes).await;
    change(&mut mesh, &Key::new(Kind::Endpoints, "default", "a-slice-1"), |slice| {
        let Resource::Endpoints(slice) = slice else { panic!() };
        slice.endpoints[0].ready_since = Some(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs());
    });
    mesh.apply().await;
    for _ in 0..30 {
        assert_eq!(count(address, "/slow/x", 200).await, 10);
    }
    assert!((1..75).contains(&new.requests()), "{} of 300", new.requests());
    mesh.stop().await;
}

#[tokio::test]
async fn ejection_settings_apply_only_to_their_route() {
    let (good, bad) = (Backend::start("good").await, Shaky::start(&[Act::Status(503)]).await);
    let strict = BackendSettings { eject_after: Some(1), eject_for: Some(Duration::from_secs(600)), ..round_robin() };
    let never = BackendSettings { eject_after: Some(0), ..round_robin() };
    let routes = [("strict", strict), ("usual", round_robin()), ("never", never)];
    let (mesh, address) = start(Options::default(), &[(good.address, None), (bad.address, None)], &routes).await;
    for (path, expected) in [("/strict", [1, 0]), ("/usual", [5, 0]), ("/never", [5, 5])] {
        let first = count(address, path, 503).await;
        assert_eq!([first, count(address, path, 503).await], expected, "{path}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn the_request_limit_covers_local_pods_and_those_behind_the_tunnel() {
    let (near, far) = (Backend::start("near").await, Backend::start("far").await);
    let options = Options { remote: Arc::new(Direct(tunnel::host(&far))), expected: vec!["n2"], ..Options::default() };
    let routes = [("limited", BackendSettings { max_requests_per_endpoint: Some(2), ..BackendSettings::default() })];
    let (mesh, address) = start(options, &[(near.address, Some("n1")), (far.address, Some("n2"))], &routes).await;
    let mut hanging = tokio::task::JoinSet::new();
    for _ in 0..4 {
        hanging.spawn(send(address, "/limited/hang", &[]));
    }
    until("both pods are full", || (near.requests(), far.requests()) == (2, 2)).await;
    let refused = send(address, "/limited", &[]).await;
    assert_eq!((refused.status.as_u16(), refused.header("retry-after")), (503, "1"));
    until_metric(&mesh, "reason=\"endpoint_limit\"").await;
    assert_eq!(send(address, "/other", &[]).await.status, 200);
    hanging.shutdown().await;
    until("the requests have ended", || mesh.context.metrics.totals().requests == 6).await;
    assert_eq!(send(address, "/limited", &[]).await.status, 200);
    mesh.stop().await;
}

#[tokio::test]
async fn a_failed_check_removes_a_pod_only_from_routes_with_that_check() {
    let (good, bad) = (Backend::start("good").await, Shaky::start(&[Act::Status(500)]).await);
    let routes = [("strict", checked(Some("/"), 399)), ("lax", checked(Some("/"), 599)), ("none", round_robin())];
    let endpoints = [(good.address, Some("n1")), (bad.address, Some("n1"))];
    let (mesh, address) = start(Options::default(), &endpoints, &routes).await;
    until_metric(&mesh, "meshgate_unhealthy_endpoints{backend=\"default/a:80\"} 1").await;
    for (path, expected) in [("/strict", 0), ("/lax", 5), ("/none", 5)] {
        assert_eq!(count(address, path, 500).await, expected, "{path}");
    }
    bad.act(&[Act::Status(201)]);
    until("the pod recovers", || !is_unhealthy(&mesh, bad.address)).await;
    assert_eq!(count(address, "/strict", 201).await, 5);
    assert!(!mesh.metrics().contains("meshgate_unhealthy_endpoints{"));
    mesh.stop().await;
}

#[tokio::test]
async fn a_check_that_all_pods_fail_is_ignored() {
    let (a, b) = (Backend::speaking("a", Speaks::H2c).await, Backend::speaking("b", Speaks::H2c).await);
    let endpoints = [(a.address, Some("n1")), (b.address, None)];
    let routes = [("wrong", checked(Some("/status?404"), 399)), ("right", checked(Some("/status?204"), 399))];
    let (mut mesh, address) = start(Options::default(), &[], &routes).await;
    mesh.resources.service("a", AppProtocol::H2c, &endpoints);
    mesh.apply().await;
    until_metric(&mesh, "meshgate_unhealthy_endpoints{backend=\"default/a:80\"} 2").await;
    until_metric(&mesh, "meshgate_health_probes_total{result=\"passed\"}").await;
    assert_eq!((count(address, "/wrong", 200).await, count(address, "/right", 200).await), (10, 10));
    until_metric(&mesh, "meshgate_health_checks_ignored_total 10\n").await;
    mesh.stop().await;
}

#[tokio::test]
async fn a_check_without_a_path_only_connects_and_only_to_pods_of_this_node() {
    let (own, other) = (Echo::start("own").await, Echo::start("other").await);
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = closed.local_addr().unwrap();
    let endpoints = [(own.address, Some("n1")), (other.address, Some("n2")), (closed, Some("n1"))];
    let (mesh, _) = start(Options::default(), &endpoints, &[("tcp", checked(None, 399))]).await;
    until("the closed port fails", || is_unhealthy(&mesh, closed) && own.connections() > 3).await;
    assert_eq!((is_unhealthy(&mesh, own.address), other.connections()), (false, 0));
    mesh.stop().await;
}

#[tokio::test]
async fn a_pod_that_hangs_fails_its_check_and_a_pod_of_another_namespace_is_not_probed() {
    let (hanging, foreign) = (Shaky::start(&[Act::Hang]).await, Backend::at("127.0.0.77:0", "f", Speaks::H1).await);
    let mut settings = checked(Some("/"), 399);
    settings.health_check.as_mut().unwrap().as_mut().unwrap().timeout = Duration::from_millis(50);
    let (mut mesh, _) = start(Options::default(), &[], &[("checked", settings)]).await;
    mesh.resources.pod("foreign", "127.0.0.77", "n1", "default");
    let pod = mesh.resources.all.remove(&crate::resources::pod_key("foreign")).unwrap();
    mesh.resources.all.insert(Key::new(Kind::Workload, "other", "foreign"), pod);
    mesh.resources.endpoints("a", &[(hanging.address, Some("n1")), (foreign.address, Some("n1"))]);
    mesh.apply().await;
    until("the pod fails", || is_unhealthy(&mesh, hanging.address)).await;
    assert_eq!(foreign.connections(), 0);
    mesh.stop().await;
}

#[tokio::test]
async fn a_retry_over_the_budget_of_the_service_is_a_503() {
    let failing = Shaky::start(&[Act::Status(500)]).await;
    let retry = Retry { codes: vec![500], attempts: 1, backoff: Some(Duration::from_millis(1)) };
    let rules = vec![Rule { retry: Some(retry), ..prefix("/", "a") }];
    let (mut mesh, address) = one_with(Options::default(), &[], rules).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(failing.address, None)]);
    change(&mut mesh, &service_key("a"), |service| {
        let (Resource::Service(service), hour) = (service, Duration::from_secs(3600)) else { panic!() };
        service.retry = Some(RetryConstraint { percent: 0, interval: hour, min_retries: 3, min_interval: hour });
    });
    mesh.apply().await;
    assert_eq!((count(address, "/", 503).await, failing.requests()), (7, 13));
    failing.act(&[Act::Close]);
    assert!(send(address, "/", &[]).await.text().starts_with("retry_budget_spent"));
    mesh.stop().await;
}

/// Policies for a client at 127.0.0.1, each with the reason for which it closes a connection.
fn layer4_cases() -> [(RoutePolicy, Option<&'static str>); 5] {
    let allow = |range: &str| Filter::Clients(ClientRanges { allow: vec![range.parse().unwrap()], deny: Vec::new() });
    let limit = |count_only| {
        let (id, period, key) = ("default/policy/0".to_owned(), Duration::from_secs(1), RateLimitKey::Global);
        let limit = RateLimit { id, requests: 9, period, burst: 9, key, per_route: false, per_peer: true, count_only };
        Filter::RateLimit(Arc::new(limit))
    };
    [
        (restricting(vec![allow("127.0.0.0/8"), limit(true)]), None),
        (restricting(vec![allow("10.0.0.0/8")]), Some("client_denied")),
        (restricting(vec![limit(false)]), Some("rule_broken")),
        (RoutePolicy { broken: true, ..RoutePolicy::default() }, Some("rule_broken")),
        (with_settings(PolicySettings { backend: checked(Some("/"), 399), ..PolicySettings::default() }), None),
    ]
}

#[tokio::test]
async fn tcp_routes_enforce_addresses_and_close_for_other_restrictions() {
    for (policy, reason) in layer4_cases() {
        let pod = Echo::start("a").await;
        let (mut mesh, address) = layer4::one(Options::default(), &[("a", 1, &[pod.address])], Some("n1")).await;
        mesh.resources.listener_policy("policy", policy);
        mesh.apply().await;
        assert_eq!(mesh.context.table.load().health_checks(), []);
        // The reset may arrive before `connect` returns.
        let received = async { exchanged(TcpStream::connect(address).await?, b"x").await }.await.unwrap_or_default();
        assert_eq!((received.is_empty(), pod.connections() == 0), (reason.is_some(), reason.is_some()), "{reason:?}");
        until_metric(&mesh, &format!("reason=\"{}\"", reason.unwrap_or("ok"))).await;
        mesh.stop().await;
    }
}

#[tokio::test]
async fn udp_routes_enforce_addresses_and_close_for_other_restrictions() {
    for (policy, reason) in layer4_cases() {
        let pod = udp::Echo::start("a").await;
        let (mut mesh, address) = udp::one(Options::default(), &[("a", 1, pod.address)], Some("n1")).await;
        mesh.resources.listener_policy("policy", policy);
        mesh.apply().await;
        let client = udp::Client::of(address).await;
        match reason {
            None => assert_eq!(client.ask(b"x").await.0, "a"),
            Some(reason) => {
                client.0.send(b"x").await.unwrap();
                until_metric(&mesh, &format!("reason=\"{reason}\"")).await;
            }
        }
        mesh.stop().await;
    }
}

#[tokio::test]
async fn passed_through_tls_enforces_addresses_and_closes_for_other_restrictions() {
    let (pod, _) = tls_routes::tls_pod().await;
    for (policy, reason) in layer4_cases() {
        let mut mesh = Mesh::start(Options::default());
        let address = mesh.reserve();
        mesh.resources.gateway(vec![address.ip()], vec![listening("tls", address.port(), Protocol::TlsPassthrough)]);
        stream_route(&mut mesh.resources, Kind::TlsRoute, "tls", HostPattern::Any, &[("a", 1)]);
        mesh.resources.service("a", AppProtocol::Http1, &[(pod, None)]);
        mesh.resources.listener_policy("policy", policy);
        mesh.apply().await;
        let connected = tls::connect(address, "through.example", &[], &rustls::version::TLS13).await;
        assert_eq!(connected.is_err(), reason.is_some(), "{reason:?}");
        drop(connected);
        if let Some(reason) = reason {
            until_metric(&mesh, &format!("reason=\"{reason}\"")).await;
        }
        mesh.stop().await;
    }
}

#[tokio::test]
async fn unverified_tls_of_one_rule_does_not_fail_the_same_check_of_another() {
    let pod = Backend::start("a").await;
    let routes = ["plain", "tls"].map(|name| (name, checked(Some("/"), 299)));
    let (mut mesh, address) = start(Options::default(), &[(pod.address, None)], &routes).await;
    let mut extensions = Extensions::default();
    extensions.settings.uses_unverified_tls = Some(true);
    mesh.resources.extensions.insert(route_policy_key("tls"), extensions);
    change(&mut mesh, &route_policy_key("tls"), |_| ());
    mesh.apply().await;
    until("the check with TLS fails", || is_unhealthy(&mesh, pod.address)).await;
    assert_eq!(count(address, "/plain", 200).await, 10);
    assert!(mesh.metrics().contains("meshgate_health_checks_ignored_total 0"));
    mesh.stop().await;
}

const SERVING: &[u8] = b"\0\0\0\0\x02\x08\x01";

#[tokio::test]
async fn a_grpc_check_passes_only_if_the_service_is_serving() {
    let requests: [(&str, &[u8]); 2] = [("", b"\0\0\0\0\0"), ("?service=a.B", b"\0\0\0\0\x05\x0a\x03a.B")];
    for (query, expected) in requests {
        let pods = [
            grpc_pod(move |sent| (if sent == expected { 0 } else { 5 }, SERVING)).await,
            grpc_pod(|_| (0, b"\0\0\0\0\x02\x08\x02")).await,
            grpc_pod(|_| (0, b"\0\0\0\0\x03\x08\x01")).await,
            grpc_pod(|_| (0, &[0; 4096])).await,
            grpc_pod(|_| (12, b"")).await,
        ];
        let routes = [("rpc", checked(Some(&format!("/grpc.health.v1.Health/Check{query}")), 399))];
        let (mesh, _) = start(Options::default(), &pods.each_ref().map(|it| (it.address, None)), &routes).await;
        until_metric(&mesh, "meshgate_health_probes_total{result=\"passed\"}").await;
        let failing = || pods.each_ref().map(|pod| is_unhealthy(&mesh, pod.address));
        until("only the first pod passes", || failing() == [false, true, true, true, true]).await;
        mesh.stop().await;
    }
}

#[tokio::test]
async fn the_check_of_a_grpc_route_uses_http2_without_an_app_protocol() {
    let good = grpc_pod(|_| (0, SERVING)).await;
    let only_http1 = Shaky::start(&[Act::Status(200)]).await;
    let backend = BackendSettings { eject_after: Some(0), ..checked(Some("/"), 399) };
    let (mut mesh, address) = start(Options::default(), &[], &[("shop", backend)]).await;
    grpc_route(&mut mesh.resources, vec![prefix("/", "a")]);
    mesh.resources.endpoints("a", &[(good.address, None), (only_http1.address, None)]);
    mesh.apply().await;
    let failing = || [good.address, only_http1.address].map(|pod| is_unhealthy(&mesh, pod));
    until("only the pod without HTTP/2 fails", || failing() == [false, true]).await;
    for _ in 0..4 {
        let response = send(address, "/a.B/C", &[]).await;
        assert_eq!((response.status.as_u16(), response.header("x-meshgate-attempts")), (200, "1"));
    }
    mesh.stop().await;
}

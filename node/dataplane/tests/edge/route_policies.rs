//! How RoutePolicies and listener filters combine, and helpers for the tests of each capability.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Method, header};
use meshgate_core::snapshot::{
    AppProtocol, ClientLimits, ClientRanges, DirectResponse, Filter, Frontend, Gateway, HostPattern, Key,
    ListenerFilter, PolicySettings, Redirect, Resource, RoutePolicy,
};
use meshgate_dataplane::proxy::{ClientBody, ConnectionInfo, LocalState, handle};
use tokio::io::AsyncWriteExt;

use crate::backend::Backend;
use crate::client::{Answer, Client, TIMEOUT, raw, until};
use crate::http::one;
use crate::mesh::{Mesh, Options, context};
use crate::paths::Way;
use crate::resources::{Resources, blank_gateway, filtered, listener, prefix, route_key, route_policy_key};
use crate::tls::{connect, two_hosts};
use crate::upgrade::{WEBSOCKET, ask, rest, switching};

/// A policy that has only filters.
pub fn restricting(filters: Vec<Filter>) -> RoutePolicy {
    RoutePolicy { filters, ..RoutePolicy::default() }
}

/// A policy that has only settings.
pub fn with_settings(settings: PolicySettings) -> RoutePolicy {
    RoutePolicy { settings, ..RoutePolicy::default() }
}

/// A mesh whose route `shop` leads to the Service `a`, under the policy `policy`.
pub async fn with_policy(services: &[(&str, &Backend)], policy: RoutePolicy) -> (Mesh, SocketAddr) {
    let (mut mesh, address) = one(services, vec![prefix("/", "a")]).await;
    mesh.resources.route_policy("shop", "policy", policy);
    mesh.apply().await;
    (mesh, address)
}

/// A GET request for `shop.test`, on a connection of its own.
pub async fn send(address: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Answer {
    let url = format!("http://shop.test{path}");
    Client::h1(address).await.send(Method::GET, &url, headers, Bytes::new()).await.unwrap()
}

/// An address list that admits only `range`.
pub fn allowing(range: &str) -> Filter {
    Filter::Clients(ClientRanges { allow: vec![range.parse().unwrap()], deny: Vec::new() })
}

/// A direct response with a text.
pub fn responding(status: u16, body: &str) -> Filter {
    let headers = vec![(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"))];
    Filter::DirectResponse(Arc::new(DirectResponse { status, headers, body: body.to_owned() }))
}

/// The status, and the `reason` of a local reply.
pub fn outcome(answer: &Answer) -> String {
    format!("{} {}", answer.status.as_u16(), answer.text().split([':', '\n']).next().unwrap())
}

const HERE: &str = "127.0.0.0/8";
const ELSEWHERE: &str = "10.0.0.0/8";

#[tokio::test]
async fn restrictions_add_up_from_the_listener_to_the_rule() {
    let backend = Backend::start("a").await;
    let (mut mesh, address) = one(&[("a", &backend)], vec![filtered("/", "a", Filter::BodySize(4))]).await;
    let cases = [
        (vec![allowing(ELSEWHERE)], vec![allowing(HERE)], "", "403 client_denied"),
        (vec![allowing(HERE)], vec![allowing(ELSEWHERE)], "", "403 client_denied"),
        (vec![Filter::BodySize(1)], vec![allowing(ELSEWHERE)], "12", "413 body_too_large"),
        (vec![Filter::BodySize(1), allowing(ELSEWHERE)], vec![], "12", "403 client_denied"),
        (vec![Filter::BodySize(9)], vec![Filter::BodySize(9)], "12345", "413 body_too_large"),
        (vec![allowing(HERE)], vec![Filter::BodySize(9)], "1234", "200 a POST /"),
    ];
    for (of_listener, of_route, body, expected) in cases {
        mesh.resources.listener_policy("outer", restricting(of_listener));
        mesh.resources.route_policy("shop", "inner", restricting(of_route));
        mesh.apply().await;
        for mut client in [Client::h1(address).await, Client::h2(address).await] {
            let answer = client.send(Method::POST, "http://s/", &[], body.into()).await.unwrap();
            assert_eq!(outcome(&answer), expected);
        }
    }
    assert_eq!(backend.requests(), 2);
    mesh.stop().await;
}

#[tokio::test]
async fn a_policy_that_cannot_be_enforced_closes_its_routes() {
    let backend = Backend::start("a").await;
    let (mut mesh, address) = one(&[("a", &backend)], vec![prefix("/cart", "a")]).await;
    let broken = RoutePolicy { broken: true, ..restricting(vec![responding(200, "open")]) };
    let not_enforced = restricting(vec![Filter::Block(Box::default())]);
    for policy in [Some(broken), Some(not_enforced), None] {
        match policy {
            Some(policy) => mesh.resources.listener_policy("outer", policy),
            None => drop(mesh.resources.all.remove(&route_policy_key("outer"))),
        }
        mesh.apply().await;
        for path in ["/cart", "/unrouted"] {
            assert_eq!(outcome(&send(address, path, &[]).await), "500 rule_broken", "{path}");
        }
    }
    assert_eq!(backend.requests(), 0);
    mesh.stop().await;
}

#[tokio::test]
async fn only_a_redirect_to_https_comes_before_the_policies() {
    let redirect = |path, scheme: &str| {
        filtered(
            path,
            "a",
            Filter::Redirect(Redirect { scheme: Some(scheme.into()), status: 301, ..Redirect::default() }),
        )
    };
    let (mut mesh, address) = one(&[], vec![redirect("/secure", "https"), redirect("/moved", "http")]).await;
    mesh.resources.listener_policy("office", restricting(vec![allowing(ELSEWHERE)]));
    mesh.apply().await;
    assert_eq!(send(address, "/secure", &[]).await.header("location"), "https://shop.test/secure");
    for path in ["/moved", "/unrouted"] {
        assert_eq!(outcome(&send(address, path, &[]).await), "403 client_denied", "{path}");
    }
    mesh.resources.listener_policy("office", restricting(vec![allowing(HERE)]));
    mesh.apply().await;
    assert_eq!(send(address, "/moved", &[]).await.status, 301);
    assert_eq!(outcome(&send(address, "/unrouted", &[]).await), "404 no_route");
    mesh.stop().await;
}

#[tokio::test]
async fn listener_filters_run_in_their_order_with_or_without_a_route() {
    let backend = Backend::start("a").await;
    let (mut mesh, address) = one(&[("a", &backend)], vec![prefix("/cart", "a")]).await;
    for name in ["first", "second"] {
        mesh.resources.listener_filter(ListenerFilter::Policy(route_policy_key(name)));
    }
    let cases = [
        (Filter::BodySize(1), allowing(ELSEWHERE), ["413 body_too_large"; 2]),
        (allowing(ELSEWHERE), Filter::BodySize(1), ["403 client_denied"; 2]),
        (responding(200, "closed"), allowing(ELSEWHERE), ["403 client_denied"; 2]),
        (responding(200, "closed"), allowing(HERE), ["200 closed"; 2]),
        (allowing(HERE), Filter::BodySize(2), ["200 a POST /cart", "404 no_route"]),
    ];
    for (first, second, expected) in cases {
        for (name, filter) in [("first", first), ("second", second)] {
            mesh.resources.put(route_policy_key(name), Resource::RoutePolicy(Arc::new(restricting(vec![filter]))));
        }
        mesh.apply().await;
        for (url, expected) in ["http://s/cart", "http://s/unrouted"].into_iter().zip(expected) {
            let answer = Client::h1(address).await.send(Method::POST, url, &[], "12".into()).await.unwrap();
            assert_eq!(outcome(&answer), expected, "{url}");
        }
    }
    let head = "POST /cart HTTP/1.1\r\nhost: s\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
    let answer = raw(address, format!("{head}3\r\n123\r\n0\r\n\r\n").as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 413"), "the limit still applies after routing: {answer}");
    mesh.stop().await;
}

#[tokio::test]
async fn several_limits_on_open_requests_count_a_request_once_and_all_hold() {
    let at_most =
        |concurrent| restricting(vec![Filter::Limits(ClientLimits { concurrent, ..ClientLimits::default() })]);
    for (of_listener, first, second) in [(2, 9, 9), (9, 2, 2), (9, 2, 9), (9, 9, 2)] {
        let backend = Backend::start("a").await;
        let (mut mesh, address) = with_policy(&[("a", &backend)], at_most(first)).await;
        mesh.resources.route_policy("shop", "second", at_most(second));
        mesh.resources.listener_filter(ListenerFilter::Policy(route_policy_key("front")));
        mesh.resources.put(route_policy_key("front"), Resource::RoutePolicy(Arc::new(at_most(of_listener))));
        mesh.apply().await;
        let hanging = [(); 2].map(|()| tokio::spawn(send(address, "/hang", &[])));
        until("both requests are open", || backend.requests() == 2).await;
        assert_eq!(outcome(&send(address, "/", &[]).await), "503 client_limited", "{of_listener} {first} {second}");
        hanging.iter().for_each(tokio::task::JoinHandle::abort);
        mesh.stop().await;
    }
}

#[tokio::test]
async fn listener_filters_do_not_serve_the_connections_of_another_listener() {
    let backend = Backend::start("a").await;
    let (mut mesh, address, _) = two_hosts(Options::default(), &backend).await;
    mesh.resources.listener_filter(ListenerFilter::Policy(route_policy_key("missing")));
    mesh.apply().await;
    let mut client = Client::h1_over(connect(address, "a.example", &[], &rustls::version::TLS13).await.unwrap()).await;
    assert_eq!(outcome(&client.get("https://a.example/").await), "500 rule_broken");
    assert_eq!(client.get("https://b.example/").await.status, 421);
    drop(client);
    mesh.stop().await;
}

#[tokio::test]
async fn a_body_limit_does_not_count_the_messages_of_a_websocket() {
    let pod = switching().await;
    for mut way in Way::all(pod.address, AppProtocol::Http1).await {
        way.mesh.resources.listener_policy("small", restricting(vec![Filter::BodySize(1)]));
        way.mesh.apply().await;
        let (response, stream) = crate::connect::open(way.address, "/", "websocket").await;
        crate::connect::talk(&way, response, stream).await;
        let (mut stream, head) = ask(way.address, "/", WEBSOCKET).await;
        assert!(head.starts_with("HTTP/1.1 101 "), "{}: {head}", way.name);
        stream.write_all(b"a long message, ").await.unwrap();
        stream.shutdown().await.unwrap();
        assert_eq!(rest(stream).await, b"a long message, bye", "{}", way.name);
        way.end().await;
    }
}

/// A connection of a pod to a Service, as capture hands it to the proxy.
fn captured(frontend: &Key, client: &str) -> Arc<ConnectionInfo> {
    let client = SocketAddr::new(client.parse().unwrap(), 40_000);
    Arc::new(ConnectionInfo {
        gateway: frontend.clone(),
        port: 80,
        tls: false,
        client,
        dialled: "10.96.0.1:80".parse().unwrap(),
        caller: None,
        sni: None,
        certificate: None,
        presented: None,
        forwarded_certificate: None,
        tls_version: None,
        canonical: meshgate_core::sanitize::Connection::new(client.ip(), 80),
        trusted: None,
        forwarding: None,
        header_timeout: TIMEOUT,
        idle_timeout: TIMEOUT,
        logged: false,
        keep_case: false,
        alternative: None,
        verdicts: Arc::default(),
        logins: Arc::default(),
    })
}

#[tokio::test]
async fn a_route_of_a_service_runs_its_policies() {
    let (backend, mut resources) = (Backend::start("a").await, Resources::at("n1"));
    let frontend = Frontend { namespace: "default", service: "a", routes: "default" }.key();
    let gateway = Gateway { listeners: vec![listener("80", 80, None, None)], ..blank_gateway() };
    resources.put(frontend.clone(), Resource::Gateway(gateway));
    resources.service("a", AppProtocol::Http1, &[(backend.address, None)]);
    resources.route("shop", &[("80", HostPattern::Any)], vec![prefix("/", "a")]);
    let Resource::Route(route) = Arc::make_mut(resources.all.get_mut(&route_key("shop")).unwrap()) else { panic!() };
    route.attachments[0].gateway = frontend.clone();
    resources.route_policy("shop", "office", restricting(vec![allowing("10.1.0.0/16")]));
    let context = context("n1", resources.table(1), &Options::default(), &mut Default::default());
    let local = Arc::new(LocalState::new(context));
    for (client, status) in [("10.1.0.1", 200), ("10.2.0.1", 403)] {
        let parts = http::Request::get("/").header("host", "a").body(()).unwrap().into_parts().0;
        let (body, interim) = (ClientBody::Other(meshgate_http::replay::empty()), Default::default());
        let serving = handle(Arc::clone(&local), captured(&frontend, client), Box::new(parts), body, &interim);
        assert_eq!(tokio::time::timeout(TIMEOUT, serving).await.unwrap().status(), status, "{client}");
    }
    assert_eq!(backend.requests(), 1);
}

//! Ingresses on the short path, against the long one.

use std::net::SocketAddr;
use std::sync::Arc;

use meshgate_core::snapshot::{
    AppProtocol, Balancing, ClientRanges, Failover, Filter, HeaderModifier, Key, Kind, Redirect, Resource,
    ResponseDefaults, TrafficSettings,
};

use super::{INTERLEAVED, expected_order, pod_with};
use crate::client::raw;
use crate::http::one_with;
use crate::mesh::{Mesh, Options};
use crate::resources::{gateway_key, prefix, route_key};
use crate::traffic::templates;

/// Sanitizing removes this line, which only the long path can do.
const FORCES_LONG_PATH: &str = "Long_Path: 1\r\n";

/// Serves an Ingress with these filters, in a class with default headers.
async fn serve(pod: SocketAddr, filters: Vec<Filter>) -> (Mesh, SocketAddr) {
    let mut rule = prefix("/", "a");
    rule.filters = filters;
    let (mut mesh, address) = one_with(Options::default(), &[], vec![rule]).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(pod, None)]);
    let route = mesh.resources.all.remove(&route_key("shop")).unwrap();
    mesh.resources.put(Key::new(Kind::Ingress, "default", "shop"), (*route).clone());
    let set = templates(&[("x-site", "shop"), ("x-user", "")]);
    let of_response = ResponseDefaults { hide: vec!["old".parse().unwrap()], hsts: None, set: set.clone() };
    let filters = vec![Filter::ResponseDefaults(Box::new(of_response)), Filter::RequestDefaults(set)];
    let Resource::Gateway(mut gateway) = (*mesh.resources.all[&gateway_key()]).clone() else { panic!("a Gateway") };
    gateway.parameters.traffic = Some(Arc::new(TrafficSettings { filters, ..TrafficSettings::default() }));
    mesh.resources.put(gateway_key(), Resource::Gateway(gateway));
    mesh.apply().await;
    (mesh, address)
}

async fn post(address: SocketAddr, lines: &str) -> String {
    let fields = "Host: s\r\nA: 1\r\nB: 2\r\nA: 3\r\nContent-Length: 5\r\nConnection: close";
    raw(address, format!("POST / HTTP/1.1\r\n{fields}\r\n{lines}\r\norder").as_bytes()).await
}

fn allowing(range: &str) -> Filter {
    Filter::Clients(ClientRanges { allow: vec![range.parse().unwrap()], ..ClientRanges::default() })
}

fn request_id(message: &str) -> Option<&str> {
    message.lines().find_map(|line| line.strip_prefix("x-request-id: "))
}

/// The sorted lines of a message, without the values that differ each time.
fn comparable(message: &str) -> Vec<String> {
    let generated = request_id(message).filter(|id| id.len() == 32);
    let message = generated.map_or_else(|| message.to_owned(), |id| message.replace(id, "generated"));
    let mut lines = Vec::from_iter(message.lines().filter(|it| !it.starts_with("date: ")).map(str::to_owned));
    lines.sort();
    lines
}

#[tokio::test]
async fn both_paths_give_the_pod_and_the_client_the_same_fields() {
    let modifier = HeaderModifier { set: vec![("X-Scheme".into(), "own".into())], ..HeaderModifier::default() };
    let filters = vec![
        allowing("127.0.0.0/8"),
        Filter::BodySize(5),
        Filter::Balancing(Balancing::RoundRobin),
        Filter::RequestHeaders(modifier.clone()),
        Filter::ResponseHeaders(modifier),
    ];
    // The second response is handed over to the long path.
    let unusual = "HTTP/1.1 200 Fine\r\nOld: 4\r\nX-Site: pod\r\nContent-Length: 2\r\n\r\nok";
    for (response, filters) in [(INTERLEAVED, vec![]), (unusual, vec![]), (INTERLEAVED, filters)] {
        let (pod, seen) = pod_with(vec![response].leak()).await;
        let (mesh, address) = serve(pod.address, filters).await;
        let exchange = async |lines: &str| [post(address, lines).await, seen.lock().unwrap().pop().unwrap()];
        for (lines, stays_bytes) in [
            ("", true),
            ("X-Request-ID: own\r\n", true),
            ("X-Real-IP: forged\r\nX-Forwarded-Scheme: forged\r\nX-User: forged\r\nX-Site: forged\r\n", true),
            ("X-Request-ID: \r\n", false),
            ("X-Scheme: forged\r\n", false),
            ("X-Original-Forwarded-For: forged\r\n", false),
        ] {
            let [answer, head] = exchange(lines).await;
            let long = exchange(&format!("{lines}{FORCES_LONG_PATH}")).await;
            assert_eq!([comparable(&answer), comparable(&head)], long.map(|it| comparable(&it)), "{lines}");
            assert!(!stays_bytes || head.contains(expected_order()), "{head}");
            assert!(head.contains("\r\nx-real-ip: 127.") && !head.contains("forged"), "{head}");
            assert!(answer.contains("\r\nx-site: shop\r\n") && !answer.contains("old: "), "{answer}");
        }
        mesh.stop().await;
    }
}

#[tokio::test]
async fn a_request_that_a_step_refuses_never_reaches_the_pod() {
    let to_https = Redirect { scheme: Some("https".into()), status: 308, unless_tls: true, ..Redirect::default() };
    for (filter, status) in
        [(allowing("10.0.0.0/8"), 403), (Filter::BodySize(4), 413), (Filter::Redirect(to_https), 308)]
    {
        let (pod, seen) = pod_with(&[INTERLEAVED]).await;
        let (mesh, address) = serve(pod.address, vec![filter]).await;
        let answer = post(address, "").await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
        mesh.stop().await;
        assert!(seen.lock().unwrap().is_empty());
    }
}

#[tokio::test]
async fn a_request_keeps_its_id_when_it_fails_over() {
    const FAILURE: &[&str] = &["HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"];
    let pods = [pod_with(FAILURE).await, pod_with(FAILURE).await];
    let mut failover = Failover { on: Default::default(), tries: 2, within: Default::default() };
    failover.on.codes.push(503);
    let (mut mesh, address) = serve(pods[0].0.address, vec![Filter::Failover(failover)]).await;
    mesh.resources.service("a", AppProtocol::Http1, &pods.each_ref().map(|(pod, _)| (pod.address, None)));
    mesh.apply().await;
    raw(address, b"GET / HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\n").await;
    let [first, second] = pods.each_ref().map(|(_, seen)| seen.lock().unwrap().pop().unwrap());
    assert_eq!(request_id(&first).unwrap(), request_id(&second).unwrap());
    mesh.stop().await;
}

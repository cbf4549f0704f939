//! Error pages, the fallback for a backend without endpoints, and the rewriting of responses.

use http::Method;
use meshgate_core::snapshot::{AppProtocol, BackendTarget, ErrorBackend, ErrorPages, Filter, ResponseRewrite, Rule};
use meshgate_core::template::Template;

use crate::backend::Backend;
use crate::client::{Client, get};
use crate::http::one;
use crate::resources::{filtered, prefix, service_key};
use crate::scripted::{response, scripted};

fn backend(service: &str) -> ErrorBackend {
    let target = BackendTarget::Service { service: service_key(service), port: 80 };
    ErrorBackend { target, service_name: "web".into(), service_port: "http".into() }
}

fn pages(service: &str, codes: &[u16], intercept: bool) -> Filter {
    Filter::ErrorPages(Box::new(ErrorPages { codes: codes.to_vec(), intercept, pages: backend(service) }))
}

#[tokio::test]
async fn a_listed_status_is_replaced_by_the_first_backend_that_can_serve_a_page() {
    let (a, errors) = (Backend::start("a").await, Backend::start("errors").await);
    let rules = vec![
        Rule { filters: vec![pages("none", &[404], true), pages("errors", &[404], true)], ..prefix("/", "a") },
        filtered("/builtin", "a", pages("none", &[500], true)),
        filtered("/own", "a", pages("errors", &[404], false)),
    ];
    let (mesh, address) = one(&[("a", &a), ("errors", &errors)], rules).await;
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        let sent = [("accept", "text/html"), ("x-code", "200"), ("content-type", "application/grpc")];
        let page = client.send(Method::POST, "http://s/status?404", &sent, "body".into()).await.unwrap();
        assert_eq!(page.status, 200, "the page has its own status");
        let expected = "errors POST /?404|body 0|x-code: 404|x-format: text/html|x-original-uri: /status?404|host: s|\
                        x-ingress-name: shop|x-service-name: web|x-service-port: http";
        assert!(expected.split('|').all(|line| page.text().lines().any(|got| got == line)), "{}", page.text());
        assert!(!page.text().contains("x-code: 200"));
    }
    for (url, status) in [("http://s/status?500", 500), ("http://s/own/status?404", 404)] {
        let answer = get(address, url).await;
        assert_eq!((answer.status.as_u16(), answer.header("x-backend")), (status, "a"));
    }
    let answer = get(address, "http://s/builtin/status?500").await;
    assert!(answer.status == 404 && answer.text().starts_with("no_error_page"), "{answer:?}");
    mesh.stop().await;
}

#[tokio::test]
async fn local_replies_get_error_pages_under_the_status_that_nginx_has() {
    let errors = Backend::start("errors").await;
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let filters = vec![Filter::BodySize(1), pages("errors", &[413, 502, 503], false)];
    let rules =
        ["empty", "closed", "missing"].map(|to| Rule { filters: filters.clone(), ..prefix(&format!("/{to}"), to) });
    let (mut mesh, address) = one(&[("errors", &errors)], rules.to_vec()).await;
    mesh.resources.service("empty", AppProtocol::Http1, &[]);
    mesh.resources.service("closed", AppProtocol::Http1, &[(closed.local_addr().unwrap(), None)]);
    mesh.apply().await;
    for (path, body, code) in [("empty", "", 503), ("closed", "", 502), ("missing", "", 503), ("empty", "long", 413)] {
        let url = format!("http://s/{path}");
        let page = Client::h1(address).await.send(Method::PUT, &url, &[], body.into()).await.unwrap();
        assert!(page.text().contains(&format!("x-code: {code}")), "{path}: {page:?}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn the_fallback_serves_only_while_the_backend_has_no_endpoint() {
    let (a, spare) = (Backend::start("a").await, Backend::start("spare").await);
    let rules = vec![filtered("/", "a", Filter::Fallback(Box::new(backend("spare"))))];
    let (mut mesh, address) = one(&[("a", &a), ("spare", &spare)], rules).await;
    let text = get(address, "http://s/x").await.text();
    assert!(text.starts_with("a GET /x") && !text.contains("x-code"), "{text}");
    mesh.resources.service("a", AppProtocol::Http1, &[]);
    mesh.apply().await;
    let text = get(address, "http://s/x").await.text();
    assert!(text.starts_with("spare GET /x") && text.contains("x-code: 503"), "{text}");
    mesh.resources.service("spare", AppProtocol::Http1, &[]);
    mesh.apply().await;
    assert_eq!(get(address, "http://s/x").await.status, 503);
    mesh.stop().await;
}

#[tokio::test]
async fn redirects_and_cookies_of_a_backend_are_rewritten() {
    let (pod, _) =
        scripted(|_, _, _| response(302, "Location: http://pod:8080/in/x\r\nSet-Cookie: a=1; Path=/in\r\n", "")).await;
    let rewrite = ResponseRewrite {
        redirect: Some((Template::literal("http://pod:8080/in/"), Template::parse("https://$host/out/").unwrap())),
        cookie_path: Some(("/in".into(), "/out".into())),
        cookie_domain: None,
    };
    let (mut mesh, address) = one(&[], vec![filtered("/", "a", Filter::ResponseRewrite(Box::new(rewrite)))]).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(pod.address, None)]);
    mesh.apply().await;
    let answer = get(address, "http://s/").await;
    assert_eq!((answer.header("location"), answer.header("set-cookie")), ("https://s/out/x", "a=1; Path=/out"));
    mesh.stop().await;
}

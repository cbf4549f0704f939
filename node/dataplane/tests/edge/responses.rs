//! The responses that policies supply or change: direct responses, error pages and default headers.

use std::ops::RangeInclusive;

use bytes::Bytes;
use http::{HeaderValue, Method};
use meshgate_core::snapshot::{
    ApiKeys, AppProtocol, BackendTarget, CredentialSource, ErrorBackend, ErrorPage, ErrorPages, Filter, HeaderModifier,
    PageContent, PolicySettings, RoutePolicy, SecretValue,
};

use crate::backend::Backend;
use crate::client::{Client, until};
use crate::http::one;
use crate::resources::{filtered, prefix, service_key};
use crate::route_policies::{allowing, outcome, responding, restricting, send, with_policy, with_settings};
use crate::scripted::{response, scripted};

fn inline(codes: RangeInclusive<u16>, intercept: bool, html: &str) -> ErrorPage {
    let bodies = [("text/html", html), ("application/json", "{}")];
    let bodies = bodies.map(|(content_type, body)| (HeaderValue::from_static(content_type), body.to_owned()));
    ErrorPage { codes: vec![codes], intercept, content: PageContent::Inline(bodies.into()) }
}

fn pages(error_pages: Vec<ErrorPage>) -> RoutePolicy {
    with_settings(PolicySettings { error_pages, ..PolicySettings::default() })
}

#[tokio::test]
async fn a_direct_response_replaces_the_backend() {
    let backend = Backend::start("a").await;
    let policy =
        RoutePolicy { filters: vec![responding(503, "closed")], ..pages(vec![inline(503..=503, true, "page")]) };
    let (mut mesh, address) = with_policy(&[("a", &backend)], policy).await;
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        for (method, body) in [(Method::GET, "closed"), (Method::HEAD, ""), (Method::POST, "closed")] {
            let answer = client.send(method, "http://s/", &[], Bytes::new()).await.unwrap();
            assert_eq!((answer.status.as_u16(), answer.text().as_str()), (503, body));
            assert_eq!((answer.header("content-type"), answer.header("content-length")), ("text/plain", "6"));
        }
    }
    until("its reason is counted", || mesh.metrics().contains("reason=\"direct_response\"")).await;
    mesh.resources.route_policy("shop", "policy", restricting(vec![responding(204, "no body is allowed")]));
    mesh.apply().await;
    let answer = Client::h2(address).await.get("http://s/").await;
    assert_eq!((answer.status.as_u16(), answer.body.len()), (204, 0));
    assert_eq!(backend.requests(), 0);
    mesh.stop().await;
}

#[tokio::test]
async fn the_outermost_direct_response_is_sent_after_all_restrictions() {
    let rules = vec![prefix("/open", "missing"), filtered("/office", "missing", allowing("10.0.0.0/8"))];
    let (mut mesh, address) = one(&[], rules).await;
    mesh.resources.listener_policy("outer", restricting(vec![responding(200, "outer")]));
    mesh.resources.route_policy("shop", "inner", restricting(vec![responding(200, "inner")]));
    mesh.apply().await;
    for (path, expected) in [("/open", "200 outer"), ("/office", "403 client_denied"), ("/unrouted", "200 outer")] {
        assert_eq!(outcome(&send(address, path, &[]).await), expected, "{path}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn an_error_page_keeps_the_status_and_follows_accept() {
    let backend = Backend::start("a").await;
    let (mut mesh, address) = one(&[("a", &backend)], vec![prefix("/a", "a"), prefix("/down", "empty")]).await;
    mesh.resources.service("empty", AppProtocol::Http1, &[]);
    mesh.resources.listener_policy("outer", pages(vec![inline(400..=599, false, "outer")]));
    mesh.resources.route_policy("shop", "inner", pages(vec![inline(503..=503, false, "inner")]));
    mesh.apply().await;
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        let cases = [
            (Method::GET, "/unrouted", "*/*", 404, "outer", "text/html"),
            (Method::GET, "/down", "text/html", 503, "inner", "text/html"),
            (Method::HEAD, "/down", "text/html", 503, "", "text/html"),
            (Method::GET, "/down", "application/json", 503, "{}", "application/json"),
            (Method::GET, "/a/status?503", "*/*", 503, "", ""),
        ];
        for (method, path, accept, status, body, content_type) in cases {
            let url = format!("http://s{path}");
            let answer = client.send(method, &url, &[("accept", accept)], Bytes::new()).await.unwrap();
            let got = (answer.status.as_u16(), answer.text(), answer.header("content-type"));
            assert_eq!(got, (status, body.to_owned(), content_type), "{path}");
        }
    }
    assert_eq!(send(address, "/down", &[]).await.header("vary"), "Accept");
    until("the reason stays", || mesh.metrics().contains("reason=\"no_endpoints\"")).await;
    let grpc = [("content-type", "application/grpc")];
    let call = Client::h2(address).await.send(Method::POST, "http://s/down", &grpc, Bytes::new()).await.unwrap();
    assert!(call.header("grpc-message").starts_with("no_endpoints"), "{call:?}");
    mesh.stop().await;
}

#[tokio::test]
async fn an_intercepted_response_loses_only_its_body() {
    let (pod, _) = scripted(|head, _, _| {
        let fields = "Retry-After: 7\r\nSet-Cookie: a=1\r\nContent-Encoding: gzip\r\nETag: \"x\"\r\n";
        match head.split(' ').nth(1) {
            Some("/trace") => response(503, fields, "a stack trace"),
            Some("/empty") => response(503, fields, ""),
            _ => response(404, "", "no such product"),
        }
    })
    .await;
    let (mut mesh, address) = with_policy(&[], pages(vec![inline(500..=599, true, "page")])).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(pod.address, None)]);
    mesh.apply().await;
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        for url in ["http://s/trace", "http://s/empty"] {
            let answer = client.get(url).await;
            assert_eq!(outcome(&answer), "503 page");
            let headers = ["retry-after", "set-cookie", "content-encoding", "etag"].map(|name| answer.header(name));
            assert_eq!(headers, ["7", "a=1", "", ""]);
        }
        assert_eq!(outcome(&client.get("http://s/other").await), "404 no such product");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_service_supplies_a_page_or_else_the_error_stays() {
    let (service, _) = scripted(|head, _, _| match () {
        () if head.contains("x-original-uri: /moved") => response(302, "Location: /in\r\n", "moved"),
        () if head.contains("x-original-uri: /huge") => response(200, "", &"x".repeat(300_000)),
        () if head.contains("x-original-uri: /silent") => String::new(),
        () => response(200, "Content-Type: text/html\r\nSet-Cookie: a=1\r\n", head),
    })
    .await;
    let content = PageContent::Backend(BackendTarget::Service { service: service_key("pages"), port: 80 });
    let (mut mesh, address) = one(&[], vec![prefix("/cart", "a")]).await;
    mesh.resources.service("pages", AppProtocol::Http1, &[(service.address, None)]);
    mesh.resources
        .listener_policy("pages", pages(vec![ErrorPage { codes: vec![404..=404], intercept: false, content }]));
    mesh.apply().await;
    let sent = [("accept", "text/html"), ("x-code", "secret"), ("authorization", "secret"), ("cookie", "secret")];
    let page = send(address, "/gone?token=secret", &sent).await;
    assert_eq!((page.status.as_u16(), page.header("content-type"), page.header("set-cookie")), (404, "text/html", ""));
    for line in ["get / http/1.1", "x-code: 404", "x-format: text/html", "x-original-uri: /gone", "host: shop.test"] {
        assert!(page.text().lines().any(|got| got == line), "{line}: {}", page.text());
    }
    assert!(!page.text().contains("secret"), "{}", page.text());
    for path in ["/moved", "/huge", "/silent"] {
        assert_eq!(outcome(&send(address, path, &[]).await), "404 no_route", "{path}");
    }
    mesh.resources.service("pages", AppProtocol::Http1, &[]);
    mesh.apply().await;
    assert_eq!(outcome(&send(address, "/gone", &[]).await), "404 no_route");
    mesh.stop().await;
}

#[tokio::test]
async fn the_error_backend_of_an_ingress_comes_first_and_gets_no_api_key() {
    let errors = Backend::start("errors").await;
    let target = BackendTarget::Service { service: service_key("errors"), port: 80 };
    let backend = ErrorBackend { target, service_name: "a".into(), service_port: "80".into() };
    let own = Filter::ErrorPages(Box::new(ErrorPages { codes: vec![401], intercept: false, pages: backend }));
    let (mut mesh, address) = one(&[("errors", &errors)], vec![filtered("/", "a", own)]).await;
    let in_header = CredentialSource::Header { name: "x-key".parse().unwrap(), prefix: String::new() };
    let keys = ApiKeys {
        from: vec![in_header, CredentialSource::Query("key".into())],
        digests: SecretValue::Sealed(mesh.install_sealing_key().seal("", b"\n".into()).unwrap()),
        client_header: "x-client".parse().unwrap(),
    };
    let filters = vec![Filter::ApiKeys(keys.into())];
    let policy = RoutePolicy { filters, ..pages(vec![inline(401..=401, false, "page")]) };
    mesh.resources.route_policy("shop", "keys", policy.clone());
    mesh.apply().await;
    let page = send(address, "/x?key=secret", &[("x-key", "secret")]).await.text();
    assert!(page.starts_with("errors GET /\n") && page.contains("x-code: 401") && !page.contains("secret"), "{page}");

    // A first filter refuses the request, so the one that would remove `x-other` and `x-name` does not run.
    let Filter::ApiKeys(keys) = &policy.filters[0] else { unreachable!() };
    let from = vec![CredentialSource::Header { name: "x-other".parse().unwrap(), prefix: String::new() }];
    let skipped = ApiKeys { from, client_header: "x-name".parse().unwrap(), ..ApiKeys::clone(keys) };
    let filters = vec![policy.filters[0].clone(), Filter::ApiKeys(skipped.into())];
    mesh.resources.route_policy("shop", "keys", RoutePolicy { filters, ..policy.clone() });
    mesh.apply().await;
    let page = send(address, "/x", &[("x-other", "secret"), ("x-name", "forged")]).await.text();
    assert!(page.starts_with("errors GET /\n") && !page.contains("secret") && !page.contains("forged"), "{page}");

    // What the operator's policy refuses never reaches a pod of the Ingress.
    mesh.resources.listener_policy("outer", policy);
    mesh.apply().await;
    let refused = send(address, "/x", &[]).await;
    assert_eq!((refused.status.as_u16(), errors.requests()), (401, 2));
    mesh.stop().await;
}

#[tokio::test]
async fn default_headers_are_on_all_responses_unless_the_rule_changes_them() {
    let backend = Backend::start("a").await;
    let own =
        HeaderModifier { set: vec![("x-team".into(), "rule".into())], add: vec![], remove: vec!["x-site".into()] };
    let rules = vec![
        prefix("/plain", "a"),
        filtered("/own", "a", Filter::ResponseHeaders(own)),
        filtered("/office", "a", allowing("10.0.0.0/8")),
    ];
    let (mut mesh, address) = one(&[("a", &backend)], rules).await;
    let headers = |changes: &[(&str, Option<&str>)]| {
        let changes = changes.iter().map(|(name, value)| (name.parse().unwrap(), value.map(|it| it.parse().unwrap())));
        with_settings(PolicySettings { response_headers: changes.collect(), ..PolicySettings::default() })
    };
    let of_listener = [("x-site", Some("$shop")), ("x-team", Some("listener")), ("x-backend", None)];
    mesh.resources.listener_policy("outer", headers(&of_listener));
    mesh.resources.route_policy("shop", "inner", headers(&[("x-team", Some("route"))]));
    mesh.apply().await;
    let cases = [
        ("/plain", ["$shop", "route", ""]),
        ("/own", ["", "rule", ""]),
        ("/office", ["$shop", "route", ""]),
        ("/unrouted", ["$shop", "listener", ""]),
    ];
    for (path, expected) in cases {
        let answer = send(address, path, &[]).await;
        assert_eq!(["x-site", "x-team", "x-backend"].map(|name| answer.header(name)), expected, "{path}");
    }
    mesh.stop().await;
}

//! The changes that a RoutePolicy makes to URLs, headers and bodies, on a running peer.

use std::io::{BufRead, BufReader, Write};

use crate::admin::{manifest, service};
use crate::nginx_class::{Site, assert_has, ingress, request};
use crate::peer::HTTP;

/// A route for `/NAME` and all below it, with a policy that has these fields.
fn route(name: &str, rule: &str, policy: &str) -> [String; 2] {
    let route =
        format!("spec: {{parentRefs: [{{name: web}}], rules: [{{matches: [{{path: {{value: /{name}}}}}], {rule}}}]}}");
    let policy = format!("spec: {{targetRefs: [{{kind: HTTPRoute, name: {name}}}], {policy}}}");
    [manifest("HTTPRoute", name, &route), manifest("RoutePolicy", name, &policy)]
}

const TO_APP: &str = "backendRefs: [{name: app, port: 80}]";

fn send(site: &Site, method: &str, target: &str, lines: &str) -> String {
    site.send(HTTP, request(method, target, lines).as_bytes())
}

#[test]
fn a_policy_rewrites_and_redirects_by_regex() {
    let own = format!(
        "{TO_APP}, filters: [{{type: URLRewrite, urlRewrite: {{path: {{type: ReplaceFullPath, replaceFullPath: /own}}}}}}]"
    );
    let objects = [
        route("users", TO_APP, r"rewrite: {regex: '^/users/(\d+)/(.*)', to: '/v2/$2?user=$1'}"),
        route("plain", TO_APP, "rewrite: {to: /index.html, keepQuery: false}"),
        route("find", TO_APP, "rewrite: {regex: '^/find/(.*)', to: '/search?q=$1'}"),
        route("login", "", "redirect: {to: 'https://login.test/?rd=$escaped_request_uri'}"),
        route("own", &own, "rewrite: {to: /of-policy}"),
        route("docs", "", "redirect: {regex: '^/docs(.*)', to: 'https://docs.test$1', statusCode: 301}"),
        route("office", "", "addresses: {allow: [192.0.2.0/24]}, redirect: {to: 'https://$host$request_uri'}"),
        route("secure", "", "redirect: {to: 'https://$host$request_uri'}"),
        route("invalid", TO_APP, "rewrite: {regex: '(', to: /x}"),
    ];
    let site = Site::start(153, "", "", objects.concat());
    let get = |target| send(&site, "GET", target, "");
    assert_has(&get("/users/7/cart?page=2"), &["GET /v2/cart?user=7&page=2 "]);
    assert_has(&get("/users/7/a%0Ab"), &["GET /v2/a%0Ab?user=7 "]);
    assert_has(&get("/find/a&admin=1"), &["GET /search?q=a%26admin=1 "]);
    assert_has(&get("/login?a=b"), &["location: https://login.test/?rd=%2Flogin%3Fa%3Db\r\n"]);
    assert_has(&get("/users/ann"), &["GET /users/ann "]);
    assert_has(&get("/plain/x?y=1"), &["GET /index.html "]);
    assert_has(&get("/own"), &["GET /own "]);
    assert_has(&get("/docs/a?b=c"), &["HTTP/1.1 301", "location: https://docs.test/a?b=c\r\n"]);
    assert_has(&get("/secure?b=c"), &["HTTP/1.1 302", "location: https://a.test/secure?b=c\r\n"]);
    assert_has(&get("/office"), &["HTTP/1.1 403"]);
    assert_has(&get("/invalid"), &["HTTP/1.1 500"]);

    site.declare(route("plain", TO_APP, "timeouts: {idle: 5s}").into(), "new");
    site.eventually("the rewrite is gone", || get("/plain/x").contains("GET /plain/x "));
}

#[test]
fn a_policy_changes_headers_and_bodies() {
    let headers = "requestHeaders: {set: [{name: x-client, template: $remote_addr}, {name: x-price, value: $5}, \
                   {name: x-copy, template: $http_x_missing}], remove: [x-admin]}, \
                   responseHeaders: {set: [{name: x-served, template: '$host$uri'}]}";
    let keys = "apiKeys: {secretRefs: [{name: keys}]}, requestHeaders: {set: [{name: x-copy, template: $http_x_api_key}]}, \
                responseHeaders: {set: [{name: x-echo, template: $http_x_api_key}]}";
    let mut objects = [
        route("headers", TO_APP, headers),
        route("keys", TO_APP, keys),
        route("body", TO_APP, "responseBody: {replace: [{text: 'POD=', with: '$host='}], types: ['*']}"),
        route("cached", TO_APP, "successHeaders: [{name: cache-control, value: public}], maxBodySize: 1, requestHeaders: {set: [{name: Host, value: 'web.internal:8080'}]}"),
        route("large", TO_APP, "maxHeadSize: 256Ki, refuseTrace: true"),
    ]
    .concat();
    objects.push(manifest("Secret", "keys", "stringData: {ann: 0123456789abcdef0123456789abcdef}"));
    let site = Site::start(154, "", "", objects);
    let response = send(&site, "GET", "/headers", "x-client: forged\r\nx-copy: forged\r\nx-admin: forged\r\n");
    assert_has(&response, &["\"x-client: 127.", "x-price: $5", "x-served: a.test/headers\r\n"]);
    assert!(!response.contains("forged"), "{response}");

    let response = send(&site, "GET", "/keys", "x-api-key: 0123456789abcdef0123456789abcdef\r\n");
    assert!(response.contains("pod=app") && !response.contains("0123456789abcdef"), "{response}");
    assert_has(&send(&site, "GET", "/body", ""), &["$host=app"]);

    assert_has(&send(&site, "GET", "/cached", ""), &["cache-control: public", "host: web.internal:8080"]);
    let refused = send(&site, "POST", "/cached", "content-length: 2\r\n");
    assert!(refused.contains("HTTP/1.1 413") && !refused.contains("public"), "{refused}");

    let cookie = format!("cookie: {}\r\n", "c".repeat(150_000));
    assert_has(&send(&site, "GET", "/large", &cookie), &["HTTP/1.1 200"]);
    assert_has(&send(&site, "GET", "/headers", &cookie), &["HTTP/1.1 431"]);
    assert_has(&send(&site, "TRACE", "/large", ""), &["HTTP/1.1 405"]);
    assert_has(&send(&site, "TRACE", "/headers", ""), &["HTTP/1.1 200"]);
}

#[test]
fn a_cors_filter_can_work_like_that_of_nginx() {
    let rule = format!("{TO_APP}, filters: [{{type: CORS, cors: {{allowOrigins: ['https://*.b.test']}}}}]");
    let objects =
        [route("nginx", &rule, "corsHandling: IngressNginx"), route("standard", &rule, "corsHandling: Standard")];
    let site = Site::start(155, "", "", objects.concat());
    assert_has(&send(&site, "OPTIONS", "/nginx", "origin: https://x.b.test\r\n"), &["HTTP/1.1 204"]);
    assert_has(&send(&site, "OPTIONS", "/standard", "origin: https://x.b.test\r\n"), &["pod=app"]);
    let is_allowed = |target| send(&site, "GET", target, "origin: https://x.y.b.test\r\n").contains("allow-origin");
    assert_eq!(["/nginx", "/standard"].map(is_allowed), [false, true]);
}

#[test]
fn a_route_cannot_lift_the_restrictions_of_its_gateway() {
    let of_gateway = "spec: {targetRefs: [{kind: Gateway, name: web}], refuseTrace: true, \
                      apiKeys: {secretRefs: [{name: keys}]}}";
    let solver = |token: &str, policy| {
        route(token, TO_APP, policy).map(|it| it.replace("value: /", "value: /.well-known/acme-challenge/"))
    };
    let mut objects = [
        route("traced", TO_APP, "refuseTrace: false"),
        solver("plain", "timeouts: {idle: 5s}"),
        solver("diverted", "requestHeaders: {set: [{name: x-original-url, value: /admin}]}"),
    ]
    .concat();
    objects.push(manifest("Secret", "keys", "stringData: {ann: 0123456789abcdef0123456789abcdef}"));
    let site = Site::start(249, "", "", objects.clone());
    objects.push(manifest("RoutePolicy", "all", of_gateway));
    site.declare(objects, "app");
    site.eventually("keys are required", || send(&site, "GET", "/traced", "").contains("HTTP/1.1 401"));
    assert_has(&send(&site, "TRACE", "/traced", ""), &["HTTP/1.1 405"]);
    assert_has(&send(&site, "GET", "/.well-known/acme-challenge/plain", ""), &["HTTP/1.1 200"]);
    assert_has(&send(&site, "GET", "/.well-known/acme-challenge/diverted", ""), &["HTTP/1.1 401"]);
}

#[test]
fn a_rewrite_does_not_lead_out_of_the_exemption_of_a_listener_filter() {
    let filter = "{type: ExtensionRef, extensionRef: {group: meshgate.dev, kind: RoutePolicy, name: office}}";
    let listener = format!("{{name: http, port: 18082, protocol: HTTP, filters: {{requests: [{filter}]}}}}");
    let policy = "spec: {addresses: {allow: [192.0.2.0/24]}, exemptions: [{paths: [{value: /public}]}]}";
    let rewrite = "rewrite: {regex: '^/public/up/(.*)', to: /$1}";
    let mut objects = Vec::from(route("public", TO_APP, rewrite).map(|it| it.replace("name: web", "name: guarded")));
    objects.push(manifest(
        "Gateway",
        "guarded",
        &format!("spec: {{gatewayClassName: meshgate, listeners: [{listener}]}}"),
    ));
    objects.push(manifest("RoutePolicy", "office", policy));
    let site = Site::start(248, "", "", objects);
    let get = |target| site.send(18082, request("GET", target, "").as_bytes());
    assert_has(&get("/public/up/public/a"), &["GET /public/a "]);
    assert_has(&get("/public/up/admin"), &["HTTP/1.1 403", "not_exempt"]);
}

#[test]
fn a_policy_adds_to_the_snippets_of_an_ingress_but_does_not_rewrite_it() {
    let targeting = |name: &str, fields: &str| {
        manifest("RoutePolicy", name, &format!("spec: {{targetRefs: [{{kind: Ingress, name: {name}}}], {fields}}}"))
    };
    let objects = vec![
        ingress("app", "/", "app", &["server-snippet: 'add_header X-Frame-Options DENY;'"]),
        targeting("app", "successHeaders: [{name: cache-control, value: public}]"),
        ingress("solver", "/.well-known/acme-challenge/", "app", &[]),
        targeting("solver", "rewrite: {regex: '^/.well-known/acme-challenge(/.*)', to: $1}"),
    ];
    let site = Site::start(247, "allow-snippet-annotations: 'true', annotations-risk-level: Critical", "", objects);
    assert_has(&site.get("/", ""), &["x-frame-options: DENY", "cache-control: public"]);
    assert_has(&site.get("/.well-known/acme-challenge/admin", ""), &["HTTP/1.1 500"]);
}

#[test]
fn the_headers_that_a_policy_sets_for_its_auth_service_take_precedence() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let auth = "externalAuth: {protocol: ForwardAuth, backendRef: {name: auth, port: 80}, path: /, \
                setHeaders: [{name: X-Forwarded-Host, value: fixed.test}]}";
    let objects = [route("asked", TO_APP, auth), service("auth", listener.local_addr().unwrap())];
    let site = Site::start(246, "", "", objects.concat());
    let asked = std::thread::spawn(move || {
        let lines = BufReader::new(listener.accept().unwrap().0).lines().map_while(Result::ok);
        Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n")
    });
    send(&site, "GET", "/asked", "");
    assert_has(&asked.join().unwrap(), &["x-forwarded-host: fixed.test", "x-forwarded-uri: /asked"]);
}

#[test]
fn with_the_protocol_of_ingress_nginx_a_client_never_sees_the_auth_services_response() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let auth = "externalAuth: {protocol: IngressNginx, backendRef: {name: auth, port: 80}, responseHeaders: [X-User]}";
    let objects = [route("asked", TO_APP, auth), service("auth", listener.local_addr().unwrap())];
    let site = Site::start(217, "", "", objects.concat());
    let respond = move |status| {
        let mut stream = listener.accept().unwrap().0;
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
        let rest = "x-user: internal\r\nset-cookie: internal=1\r\nconnection: close\r\n\r\ninternal";
        stream.write_all(format!("HTTP/1.1 {status} X\r\n{rest}").as_bytes()).unwrap();
        head
    };
    let asked = std::thread::spawn(move || [401, 403, 302, 404, 202].map(respond));
    let forged = "x-forwarded-scheme: forged\r\nx-original-forwarded-for: forged\r\n";
    for status in [401, 403, 500, 500] {
        let response = send(&site, "GET", "/asked", forged);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")) && !response.contains("internal"), "{response}");
    }
    assert_has(&send(&site, "GET", "/asked", ""), &["HTTP/1.1 200", "x-user: internal", "set-cookie: internal=1"]);
    for head in asked.join().unwrap() {
        assert!(head.contains("x-sent-from: nginx-ingress-controller") && !head.contains("forged"), "{head}");
    }
}

#[test]
fn hidden_errors_become_404_and_others_stay() {
    let policy = "hideErrors: {codes: ['401-403']}, maxBodySize: 1";
    let objects = [
        route("open", TO_APP, policy),
        route("office", TO_APP, &format!("{policy}, addresses: {{allow: [192.0.2.0/24]}}")),
    ];
    let site = Site::start(181, "", "", objects.concat());
    assert_has(&send(&site, "GET", "/office", ""), &["HTTP/1.1 404"]);
    assert_has(&send(&site, "GET", "/open", ""), &["HTTP/1.1 200"]);
    assert_has(&send(&site, "POST", "/open", "content-length: 2\r\n"), &["HTTP/1.1 413"]);
}

/// This is what a `location` with `deny all` is converted to.
#[test]
fn no_spelling_of_a_path_gets_past_its_direct_response() {
    let all = route("all", TO_APP, "timeouts: {idle: 5s}").map(|it| it.replace("value: /all", "value: /"));
    let closed = route("closed", "", "directResponse: {status: 403}")
        .map(|it| it.replace("value: /closed", "type: RegularExpression, value: '/a/metrics.*'"));
    let site = Site::start(182, "", "", [all, closed].concat());
    assert_has(&send(&site, "GET", "/a/other", ""), &["pod=app"]);
    for target in [
        "/a/metrics",
        "//a//metrics",
        "/a/%6Detrics",
        "/a%2Fmetrics",
        "/%2Fa/metrics",
        "/b%2F..%2Fa/metrics",
        "/a/metrics%0A",
    ] {
        assert_has(&send(&site, "GET", target, ""), &["HTTP/1.1 40"]);
    }
}

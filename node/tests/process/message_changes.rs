//! The changes that a RoutePolicy makes to URLs, headers and bodies, on a running peer.

use crate::admin::manifest;
use crate::nginx_class::{Site, assert_has, request};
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
        route("own", &own, "rewrite: {to: /of-policy}"),
        route("docs", "", "redirect: {regex: '^/docs(.*)', to: 'https://docs.test$1', statusCode: 301}"),
        route("office", "", "addresses: {allow: [192.0.2.0/24]}, redirect: {to: 'https://$host$request_uri'}"),
        route("secure", "", "redirect: {to: 'https://$host$request_uri'}"),
        route("invalid", TO_APP, "rewrite: {regex: '(', to: /x}"),
    ];
    let site = Site::start(153, "", "", objects.concat());
    let get = |target| send(&site, "GET", target, "");
    assert_has(&get("/users/7/cart?page=2"), &["GET /v2/cart?user=7&page=2 "]);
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

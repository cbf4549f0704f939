//! Snippets and annotations with variables, from Ingress objects to responses. `nginx.rs` compares them with nginx, so
//! these tests are about what nginx does not do.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{Method, Request};
use meshgate_api::translate::translate;
use meshgate_core::compile::{Allocations, Compiler, INGRESS_CONTROLLER, Settings};
use meshgate_core::snapshot::{AppProtocol, Kind, Resource};
use meshgate_core::table::{Forecast, Sender};
use serde_json::{Map, Value, json};

use crate::backend::Backend;
use crate::client::{Client, get, raw};
use crate::mesh::{Mesh, Options};
use crate::resources::{gateway_key, listener};

/// `NAMESPACE/NAME`, with paths of the form `PATH` or `TYPE PATH`, to the Service `service`.
pub fn ingress(name: &str, host: &str, paths: &[&str], service: &str, annotations: &[(&str, &str)]) -> Value {
    let (namespace, name) = name.split_once('/').unwrap();
    let annotation = |(name, value): &(&str, &str)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value));
    let path = |path: &&str| {
        let (kind, path) = path.split_once(' ').unwrap_or(("ImplementationSpecific", path));
        json!({"path": path, "pathType": kind, "backend": {"service": {"name": service, "port": {"number": 80}}}})
    };
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "namespace": namespace, "annotations": Map::from_iter(annotations.iter().map(annotation))},
        "spec": {"ingressClassName": "meshgate", "rules": [{"host": host, "http": {"paths": Vec::from_iter(paths.iter().map(path))}}]},
    })
}

/// Compiles the objects and serves their routes. The Services are in the namespace `default`.
pub async fn serve(objects: Vec<Value>, services: &[(&str, SocketAddr)]) -> (Mesh, SocketAddr) {
    serve_instead_of("", objects, services).await
}

/// The same in a class that also serves another, and so replaces its controller.
pub async fn serve_instead_of(
    class: &str,
    mut objects: Vec<Value>,
    services: &[(&str, SocketAddr)],
) -> (Mesh, SocketAddr) {
    let mut mesh = Mesh::start(Options::default());
    let address = mesh.reserve();
    mesh.resources.gateway(vec![address.ip()], vec![listener("http", address.port(), None, None)]);
    objects.push(json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {"name": "meshgate", "annotations": {"meshgate.dev/also-serves": class}},
        "spec": {"controller": INGRESS_CONTROLLER},
    }));
    for (name, pod) in services {
        let metadata = json!({"name": name, "namespace": "default"});
        objects.push(
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": [{"port": 80}]}}),
        );
        mesh.resources.service(name, AppProtocol::Http1, &[(*pod, None)]);
    }
    let objects = objects.into_iter().map(|object| translate(object, "").object.unwrap());
    let mut compiler = Compiler::new(Settings::default(), Allocations::new());
    compiler.apply(objects.map(|object| (object.meta.object.clone(), Some(object))).collect());
    for (key, resource) in compiler.resources() {
        let extended = compiler.with_extensions([(key.clone(), Some(resource.clone()))]).remove(0).1.unwrap();
        let own_key = if key.kind == Kind::Gateway { gateway_key() } else { key.clone() };
        mesh.resources.extensions.extend(extended.extensions().map(|extensions| (own_key, (**extensions).clone())));
        let Resource::Route(mut route) = resource.clone() else { continue };
        route.attachments.iter_mut().for_each(|attachment| attachment.gateway = gateway_key());
        mesh.resources.put(key.clone(), Resource::Route(route));
    }
    mesh.apply().await;
    (mesh, address)
}

fn forecast(mesh: &Mesh, url: &str) -> Forecast {
    let sender = Sender { address: Some([127, 0, 0, 1].into()), ..Sender::default() };
    let request = Request::get(url).body(()).unwrap().into_parts().0;
    mesh.resources.table(1).explain_from(&sender, request, |_| true).unwrap().remove(0).forecast
}

/// Checks the status of each path on a.test, and that `explain` predicts it.
async fn expect(mesh: &Mesh, address: SocketAddr, cases: &[(&str, u16)]) {
    for (path, status) in cases {
        let url = format!("http://a.test{path}");
        let answer = get(address, &url).await;
        assert_eq!(answer.status, *status, "{path}: {}", answer.text());
        assert_eq!(forecast(mesh, &url).reply.map_or(200, |(status, _)| status), *status, "explain {path}");
    }
}

#[tokio::test]
async fn a_rewritten_path_meets_its_access_rules_and_stays_in_its_namespace() {
    let pod = Backend::start("a").await;
    let server = "rewrite ^/go(/.*) $1 last; rewrite ^/up(.*) /open/$1 last; location ~ /secret { deny all; }";
    let objects = vec![
        ingress("default/open", "a.test", &["/open"], "a", &[("server-snippet", server)]),
        ingress("default/office", "a.test", &["/office"], "a", &[("allowlist-source-range", "10.0.0.0/8")]),
        ingress("default/broken", "a.test", &["/broken"], "a", &[("configuration-snippet", "auth_jwt on;")]),
        ingress("default/cycle", "a.test", &["/cycle"], "a", &[("configuration-snippet", "rewrite ^ /cycle last;")]),
        ingress("other/theirs", "a.test", &["/theirs"], "a", &[("temporal-redirect", "https://b.test/")]),
    ];
    let (mesh, address) = serve(objects, &[("a", pod.address)]).await;
    let cases = [
        ("/go/open", 200),
        ("/go/office", 403),
        ("/go//office", 403),
        ("/go/broken", 500),
        ("/go/theirs", 404),
        ("/go/nowhere", 404),
        ("/up../office", 400),
        ("/cycle", 500),
        ("/open/secret", 403),
        ("/open/%73ecret%FF", 403),
        ("/unmatched/secret", 403),
        ("/unmatched", 404),
        ("/theirs/secret", 302),
    ];
    expect(&mesh, address, &cases).await;
    assert_eq!(pod.requests(), 1);
    mesh.stop().await;
}

#[tokio::test]
async fn a_server_snippet_also_covers_hosts_without_paths_and_default_backends() {
    let pod = Backend::start("a").await;
    let deny = [("server-snippet", "location /admin { deny all; }")];
    let pathless = |name: &str, host: &str, annotations: &[(&str, &str)]| {
        let mut object = ingress(name, host, &[], "a", annotations);
        object["spec"]["rules"] = json!([{"host": host}]);
        object
    };
    let mut with_default = ingress("default/default", "d.test", &["/d"], "a", &deny);
    with_default["spec"]["defaultBackend"] = json!({"service": {"name": "a", "port": {"number": 80}}});
    let objects = vec![
        pathless("default/rules", "a.test", &deny),
        ingress("default/app", "a.test", &["/"], "a", &[]),
        pathless("default/server", "b.test", &[("server-snippet", "return 301 https://a.test$request_uri;")]),
        pathless("default/location", "c.test", &[("configuration-snippet", "return 410;")]),
        pathless("default/headers", "f.test", &[("configuration-snippet", "add_header X-A b always;")]),
        with_default,
    ];
    let (mesh, address) = serve(objects, &[("a", pod.address)]).await;
    expect(&mesh, address, &[("/", 200), ("/admin", 403)]).await;
    for (url, status) in
        [("b.test/x", 301), ("c.test/x", 410), ("d.test/x", 200), ("d.test/admin", 403), ("e.test/admin", 403)]
    {
        assert_eq!(get(address, &format!("http://{url}")).await.status, status, "{url}");
    }
    let unserved = get(address, "http://f.test/x").await;
    assert_eq!((unserved.status.as_u16(), unserved.header("x-a")), (404, "b"));
    mesh.stop().await;
}

#[tokio::test]
async fn a_client_cannot_split_a_header_add_markup_or_choose_a_redirects_host() {
    let pod = Backend::start("a").await;
    let snippet = "add_header X-Path $uri always; if ($uri ~ ^/say(.*)) { return 200 'said $http_x_say'; } \
                   rewrite ^/to(.*) https://b.test$1 permanent; if ($arg_drop) { return 444; }";
    let objects = vec![ingress("default/a", "a.test", &["/"], "a", &[("configuration-snippet", snippet)])];
    let (mesh, address) = serve(objects, &[("a", pod.address)]).await;
    expect(&mesh, address, &[("/to/x", 301), ("/to.evil.test", 400), ("/to@evil.test", 400)]).await;
    let mut client = Client::h2(address).await;
    let said = client.send(Method::GET, "http://a.test/say%0D%0AA:b", &[("x-say", "<b>")], Bytes::new()).await.unwrap();
    assert_eq!((said.header("x-path"), said.text().as_str()), ("/say%0D%0AA:b", "said &lt;b&gt;"));
    assert!(client.send(Method::GET, "http://a.test/?drop=1", &[], Bytes::new()).await.is_err());
    assert_eq!(client.get("http://a.test/").await.status, 200, "only the stream was reset");
    assert_eq!(raw(address, b"GET /?drop=1 HTTP/1.1\r\nHost: a.test\r\n\r\n").await, "");
    mesh.stop().await;
}

#[tokio::test]
async fn custom_headers_come_from_a_config_map_of_the_same_namespace() {
    let pod = Backend::start("a").await;
    let map = |namespace: &str| {
        let data = json!({"X-Price": "$5", "Content-Length": "1"});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "h", "namespace": namespace}, "data": data})
    };
    let vhost = ("upstream-vhost", "$service_name.$namespace.svc:$service_port");
    let objects = vec![
        map("default"),
        map("other"),
        ingress("default/own", "a.test", &["/own"], "a", &[("custom-headers", "default/h"), vhost]),
        ingress("default/foreign", "a.test", &["/foreign"], "a", &[("custom-headers", "other/h")]),
    ];
    let (mesh, address) = serve(objects, &[("a", pod.address)]).await;
    let (own, foreign) = (get(address, "http://a.test/own").await, get(address, "http://a.test/foreign").await);
    assert_eq!(own.header("x-price"), "$5");
    assert!(own.text().contains("host: a.default.svc:80"), "{}", own.text());
    assert!(foreign.status == 200 && !foreign.headers.contains_key("x-price"));
    mesh.stop().await;
}

#[test]
fn what_a_snippet_cannot_do_is_one_finding_that_closes_only_if_it_may_restrict() {
    let (long, regexes) = ("#".repeat(100_000), "rewrite a b;".repeat(251));
    for (snippet, closes, text) in [
        ("# only a comment", false, ""),
        ("proxy_buffering off; proxy_set_header Upgrade $http_upgrade; set $a '';", false, ""),
        ("location ~ '^/[[a&&b]{x}\\<' { deny all; }", false, ""),
        ("\nsubs_filter a b;\nproxy_cache c;", false, "line 2: `subs_filter` is ignored"),
        (
            "proxy_set_header Accept-Encoding ''; sub_filter '</head>' '<a b=\"c\"></head>'; sub_filter_once on;",
            false,
            "",
        ),
        ("sub_filter a $unknown;", false, "`$unknown`"),
        ("if ($arg_a) { sub_filter a b; }", false, "not allowed in `if`"),
        ("large_client_header_buffers 4 128k;", false, "belongs in a server-snippet"),
        ("proxy_set_header X-Dn $ssl_client_s_dn;", false, "the header is removed"),
        ("expires 1d;\nproxy_pass http://a;\nroot /;", true, "line 2: `proxy_pass` is not supported"),
        ("access_by_lua_block { ngx.exit(403) }", true, "`access_by_lua_block`"),
        ("auth_request_set $groups 'editors';", true, "only code outside"),
        ("if ($is_bot) { return 403; }", true, "`$is_bot`"),
        ("if (-f /etc/passwd) { return 403; }", true, "files are never read"),
        ("location ~ ^/(?!a) { deny all; }", true, "look-around"),
        ("if ($a) { {{ .Values }}", true, "line 1"),
        (&long, true, "longer than"),
        (&regexes, true, "limit of 250"),
    ] {
        let translated =
            translate(ingress("default/a", "a.test", &["/"], "a", &[("configuration-snippet", snippet)]), "");
        let messages: Vec<&str> = translated.findings.iter().map(|finding| finding.message.as_str()).collect();
        assert!(messages.len() == usize::from(!text.is_empty()) && messages.concat().contains(text), "{messages:?}");
        let meshgate_core::intent::Spec::Ingress(made) = translated.object.unwrap().spec else { panic!() };
        assert_eq!(made.options.broken, closes, "{messages:?}");
    }
}

#[tokio::test]
async fn a_return_with_a_text_gets_no_error_page() {
    let a = Backend::start("a").await;
    let snippet = "if ($uri = /text) { return 403 'go away'; } return 403;";
    let annotations = [("configuration-snippet", snippet), ("custom-http-errors", "403"), ("default-backend", "a")];
    let (mesh, address) =
        serve(vec![ingress("default/a", "a.test", &["/"], "a", &annotations)], &[("a", a.address)]).await;
    expect(&mesh, address, &[("/text", 403)]).await;
    assert_eq!(get(address, "http://a.test/plain").await.status, 200, "the error backend sets the status");
    let explained = forecast(&mesh, "http://a.test/plain");
    assert_eq!(explained.reply.unwrap().0, 403);
    assert!(explained.possible[0].condition.contains("may change the status"), "{explained:?}");
    assert_eq!(get(address, "http://a.test/text").await.text(), "go away");
    mesh.stop().await;
}

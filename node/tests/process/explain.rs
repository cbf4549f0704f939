//! A property test: for random objects and requests, `explain` gives the status that a running peer sends, both from
//! that peer's admin API and from the manifests alone.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use meshgate_api::Directory;
use meshgate_core::compile::{Allocations, Compiler, Settings};
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::{Sender, Table};
use meshgate_proto::admin::backends_client::BackendsClient;
use meshgate_proto::admin::{Bound, ExplainRequest, GetStatusRequest, Header};
use meshgate_testkit::cpu::reserve_cores;
use meshgate_wire::admin_messages::{explain_url, explain_with};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Channel;

use crate::admin::{Administered, manifest};
use crate::peer::{HTTP, declare, redirect};
use crate::support::{TIMEOUT, pod};

const PROXY: &str = "127.187.9.9";
const SOURCES: &[&str] = &["127.187.8.1", "127.187.7.1", PROXY];
/// `open` and `guarded` have a pod, `empty` has none, `untrusted` lacks its CA, and `missing` does not exist.
const SERVICES: &[&str] = &["open", "open", "guarded", "guarded", "empty", "untrusted", "missing"];
const FILTERS: &[&str] = &[
    "",
    "",
    "",
    "{type: RequestRedirect, requestRedirect: {statusCode: 301}}",
    "{type: CORS, cors: {allowOrigins: ['*']}}",
    "{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /r0}}}",
    "{type: ExtensionRef, extensionRef: {group: example.com, kind: Unknown, name: x}}",
];
const ANNOTATIONS: &[&[&str]] = &[
    &["allowlist-source-range: 127.187.8.0/24"],
    &["denylist-source-range: 127.187.7.0/24"],
    &["proxy-body-size: '4'"],
    &["auth-type: basic", "auth-secret: users"],
    &["auth-url: 'http://empty.default.svc.cluster.local/auth'"],
    &["force-ssl-redirect: 'true'"],
];
const HEADERS: &[&[(&str, &str)]] = &[
    &[("origin", "http://o.test"), ("access-control-request-method", "GET")],
    &[("x-forwarded-for", "127.187.8.2")],
    &[("x-forwarded-proto", "https")],
    &[("content-length", "5")],
];
const RULES: &[&str] = &[
    "{httpAttributes: {methods: [GET, OPTIONS]}}",
    "{httpAttributes: {paths: [{value: /r0}, {value: /r1}]}}",
    "{httpAttributes: {methods: [POST], paths: [{value: /r2}]}}",
];
/// Fields of a RoutePolicy. The provider's Service has no endpoint, so no keys are ever fetched.
const RESTRICTIONS: &[&str] = &[
    "addresses: {allow: [127.187.8.0/24, 127.187.9.0/24]}",
    "maxBodySize: 4",
    "basicAuth: {secretRef: {name: users}}",
    "apiKeys: {secretRefs: [{name: keys}], from: [{header: x-api-key}, {query: q}]}",
    "apiKeys: {secretRefs: [{name: missing}]}",
    "jwt: {providers: [{issuer: 'http://empty.default.svc.cluster.local'}]}",
    "oidc: {issuer: 'http://empty.default.svc.cluster.local', clientID: shop}",
    "rateLimits: [{requests: 3, per: 1h}]",
    "directResponse: {status: 202}",
    "errorPages: [{codes: [418], bodies: [{contentType: text/plain, body: sorry}]}]",
];
const CREDENTIALS: &[&[(&str, &str)]] = &[
    &[("x-api-key", "0123456789abcdef0123")],
    &[("authorization", "Basic YW5uOnNlY3JldA==")],
    &[("cookie", "meshgate-session-0=stale")],
    &[("origin", "http://o.test"), ("access-control-request-method", "GET")],
    &[("content-length", "5")],
];

fn http_route() -> impl Strategy<Value = String> {
    let backend = (select(SERVICES), select(&[0, 1, 1, 1, 3][..]), prop_oneof![4 => Just(""), 1 => select(FILTERS)])
        .prop_map(|(name, weight, filter)| {
            format!("{{name: {name}, port: 80, weight: {weight}, filters: [{filter}]}}")
        });
    vec((select(FILTERS), vec(backend, 1..3)), 4).prop_map(|rules| {
        let rules = rules.iter().enumerate().map(|(at, (filter, backends))| {
            let backends = if filter.contains("Redirect") { String::new() } else { backends.join(", ") };
            format!("{{matches: [{{path: {{value: /r{at}}}}}], filters: [{filter}], backendRefs: [{backends}]}}")
        });
        let rules = Vec::from_iter(rules).join(", ");
        manifest("HTTPRoute", "random", &format!("spec: {{parentRefs: [{{name: web}}], rules: [{rules}]}}"))
    })
}

fn ingress() -> impl Strategy<Value = String> {
    (subsequence(ANNOTATIONS, 0..4), select(SERVICES)).prop_map(|(annotations, service)| {
        let annotations = annotations.concat().into_iter().map(|text| format!("nginx.ingress.kubernetes.io/{text}"));
        let name = format!("random, annotations: {{{}}}", Vec::from_iter(annotations).join(", "));
        let paths =
            format!("[{{path: /, pathType: Prefix, backend: {{service: {{name: {service}, port: {{number: 80}}}}}}}}]");
        manifest(
            "Ingress",
            &name,
            &format!("spec: {{ingressClassName: ours, rules: [{{host: a.test, http: {{paths: {paths}}}}}]}}"),
        )
    })
}

fn policies() -> impl Strategy<Value = Vec<String>> {
    let policy = |name: &str, target: &str, rules: &[&str]| {
        manifest(
            "AuthorizationPolicy",
            name,
            &format!("spec: {{targetRefs: [{target}], rules: [{}]}}", rules.join(", ")),
        )
    };
    let from_web = "{sources: [{type: Gateway, gateway: {name: web}}]}";
    let of_pods = subsequence([RULES, &[from_web]].concat(), 0..3);
    (proptest::option::weighted(0.3, subsequence(RULES, 1..3)), proptest::option::weighted(0.8, of_pods)).prop_map(
        move |(gateway, pods)| {
            let gateway = gateway.map(|rules| policy("gateway", "{kind: Gateway, name: web}", &rules));
            let pods = pods.map(|rules| policy("pods", "{kind: Pod, selector: {matchLabels: {app: guarded}}}", &rules));
            gateway.into_iter().chain(pods).collect()
        },
    )
}

fn route_policies() -> impl Strategy<Value = Vec<String>> {
    let targets = ["{kind: Gateway, name: web}", "{kind: HTTPRoute, name: random}", "{kind: Ingress, name: random}"];
    vec((select(targets.to_vec()), select(RESTRICTIONS)), 1..5).prop_map(|policies| {
        let policies = policies.iter().enumerate().map(|(at, (target, field))| {
            manifest("RoutePolicy", &format!("p{at}"), &format!("spec: {{targetRefs: [{target}], {field}}}"))
        });
        policies.collect()
    })
}

/// The objects that every case has. Starts their pods.
fn fixed_objects(number: u8) -> Vec<String> {
    let tls = "validation: {hostname: a.test, caCertificateRefs: [{group: '', kind: ConfigMap, name: none}]}";
    let mut objects = vec![
        manifest("IngressClass", "ours", "spec: {controller: meshgate.dev/ingress-controller}"),
        manifest("Secret", "users", "stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}"),
        manifest("Secret", "keys", "stringData: {till: 0123456789abcdef0123}"),
        manifest(
            "BackendTLSPolicy",
            "tls",
            &format!("spec: {{targetRefs: [{{group: '', kind: Service, name: untrusted}}], {tls}}}"),
        ),
    ];
    objects.extend(
        ["open", "guarded", "empty", "untrusted"].map(|name| manifest("Service", name, "spec: {ports: [{port: 80}]}")),
    );
    for (name, address) in [("open", "127.187.0.11:0"), ("guarded", "127.187.0.12:0")] {
        let address = pod(address, "pod");
        let (ip, port) = (address.ip(), address.port());
        let slice = format!("addressType: IPv4, ports: [{{port: {port}}}], endpoints: [{{addresses: [{ip}]}}]");
        objects.push(manifest(
            "EndpointSlice",
            &format!("{name}, labels: {{kubernetes.io/service-name: {name}}}"),
            &slice,
        ));
        let running =
            format!("spec: {{nodeName: n{number}}}, status: {{phase: Running, podIP: {ip}, podIPs: [{{ip: {ip}}}]}}");
        objects.push(manifest("Pod", &format!("{name}, labels: {{app: {name}}}"), &running));
    }
    objects
}

fn requests(headers: &'static [&'static [(&'static str, &'static str)]]) -> impl Strategy<Value = ExplainRequest> {
    let paths =
        select(&["/r0", "/r1/x", "/r2?q=1", "/r3", "/r0/../r3", "/r1/<a>?\"b\"", "/r0/..%2Fr3", "/none", "/../r0"][..]);
    let methods = select(&["GET", "POST", "OPTIONS"][..]);
    (any::<bool>(), methods, paths, subsequence(headers, 0..4), select(SOURCES)).prop_map(
        |(ingress, method, path, headers, source)| {
            let headers = headers.concat().into_iter().chain([("host", "a.test")]);
            ExplainRequest {
                method: method.to_owned(),
                url: format!("http://gateway.test:{}{path}", if ingress { 80 } else { HTTP }),
                headers: headers.map(|(name, value)| Header { name: name.into(), value: value.into() }).collect(),
                source: source.to_owned(),
                ..ExplainRequest::default()
            }
        },
    )
}

/// Sends the request to the socket of its port. Returns the status and the reason in the body, if there is one.
async fn send(bound: &[Bound], request: &ExplainRequest) -> (u32, String) {
    let (port, target) = request.url.strip_prefix("http://gateway.test:").unwrap().split_once('/').unwrap();
    let to = bound.iter().find(|bound| bound.port.to_string() == port).unwrap();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(request.source.parse().unwrap(), 0)).unwrap();
    let mut stream = socket.connect(to.address.parse().unwrap()).await.unwrap();
    let headers: String = request.headers.iter().map(|Header { name, value }| format!("{name}: {value}\r\n")).collect();
    let body = if headers.contains("content-length") { "body\n" } else { "" };
    let text = format!("{} /{target} HTTP/1.1\r\n{headers}connection: close\r\n\r\n{body}", request.method);
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut response)).await.unwrap().unwrap();
    let reason = response.split_once("\r\n\r\n").unwrap().1.split_once(": ").unwrap_or_default().0;
    (response[9..12].parse().unwrap(), reason.to_owned())
}

/// A local reply as `send` sees it. Only errors have a body.
fn seen(status: u32, reason: &str) -> (u32, String) {
    (if status == 0 { 200 } else { status }, if status < 400 { "" } else { reason }.to_owned())
}

fn offline(source: &Path) -> Table {
    let mut compiler = Compiler::new(Settings::default(), Allocations::new());
    compiler.apply(Directory::open(source).unwrap().read().unwrap().changes);
    let resources = Vec::from_iter(compiler.resources().iter().map(|(key, it)| (key.clone(), Arc::new(it.clone()))));
    Table::build(SnapshotId::default(), resources.iter().map(|(key, resource)| (key, resource))).0
}

/// The replies that the client got.
#[derive(Debug, Default)]
struct Replies {
    /// `explain` named no other.
    certain: BTreeSet<String>,
    /// `explain` named them among others.
    possible: BTreeSet<String>,
}

/// Starts node `n<number>`, and compares `explain` with it for each case.
fn compare(number: u8, strategy: &impl Strategy<Value = (Vec<String>, Vec<ExplainRequest>)>) -> Replies {
    let _cores = reserve_cores(1);
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let fixed = &fixed_objects(number)[..];
    declare(folder, "", fixed);
    let peer = Administered::start(folder, number, &format!("trustedProxies: [{PROXY}/32]\nlowPortOffset: 18000\n"));
    let settings = Sender { trusted_proxies: [PROXY.parse().unwrap()].into(), ..Sender::default() };
    let (cases, replies) = (Cell::new(0), RefCell::new(Replies::default()));
    let config = Config { cases: 64, max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::default()));
    let result = runner.run(strategy, |(objects, requests)| {
        // A file is published as a whole, so the marker is live only when everything else is.
        let marker = format!("marker{}", cases.replace(cases.get() + 1));
        let service = manifest("Service", &marker, "spec: {ports: [{port: 80}]}");
        declare(folder, "", &[fixed, &objects, &[redirect(&marker), service]].concat());
        // A policy that closes the Gateway also rejects its routes.
        let may_be_closed = objects.iter().any(|it| it.contains("RoutePolicy") && it.contains("kind: Gateway"));
        let waited = peer.wait(&format!("{}/{marker}", if may_be_closed { "Service" } else { "HTTPRoute" }));
        assert_eq!(waited.result, "live", "{marker}: {:?}", waited.reasons);
        let table = offline(&folder.join("source"));
        let bound =
            peer.runtime.block_on(peer.client.clone().get_status(GetStatusRequest {})).unwrap().into_inner().bound;
        for request in requests {
            let mut told = peer.runtime.block_on(peer.client.clone().explain(request.clone())).unwrap().into_inner();
            let mut from_files = explain_with(&table, &settings, &request).unwrap();
            // Only a peer numbers the generations of files.
            told.explained.iter_mut().chain(&mut from_files.explained).for_each(|it| it.tried.clear());
            prop_assert_eq!((told.refused, &told.explained), (from_files.refused, &from_files.explained));
            let expected: Vec<_> = match &told.explained[..] {
                [] => vec![seen(told.refused, &told.reason)],
                [one] => {
                    let possible = one.possible.iter().map(|other| seen(other.status, &other.reason));
                    possible.chain([seen(one.status, &one.reason)]).collect()
                }
                several => panic!("{several:?}"),
            };
            let got = peer.runtime.block_on(send(&bound, &request));
            prop_assert!(expected.contains(&got), "{:?} got {:?}, not {:?}", request, got, expected);
            let Replies { certain, possible } = &mut *replies.borrow_mut();
            let set = if expected.len() == 1 { certain } else { possible };
            set.insert(format!("{} {}", got.0, got.1).trim().to_owned());
        }
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    replies.into_inner()
}

#[test]
fn explain_gives_the_status_that_the_client_gets() {
    let cases = (http_route(), ingress(), policies(), vec(requests(HEADERS), 24))
        .prop_map(|(route, ingress, policies, requests)| ([policies, vec![route, ingress]].concat(), requests));
    let certain = compare(187, &cases).certain;
    let all = "200, 204, 301, 308, 400 path_above_root, 400 path_hidden_dots, 401 unauthorized, 403 client_denied, 403 denied_authorization, \
               404 no_route, 413 body_too_large, 500 auth_failed, 500 backend_invalid, 500 backend_untrusted, \
               500 no_backend, 500 rule_broken, 503 no_endpoints";
    assert_eq!(Vec::from_iter(certain).join(", "), all, "every kind of reply is predicted exactly");
}

#[test]
fn explain_gives_the_status_that_the_client_gets_under_route_policies() {
    let cases = (http_route(), ingress(), route_policies(), vec(requests(CREDENTIALS), 16))
        .prop_map(|(route, ingress, policies, requests)| ([policies, vec![route, ingress]].concat(), requests));
    let Replies { certain, possible } = compare(188, &cases);
    let replies = "202, 401 api_key_missing, 401 jwt_missing, 401 unauthorized, 403 client_denied, 404 no_route, \
                   413 body_too_large, 500 rule_broken";
    assert!(replies.split(", ").all(|reply| certain.contains(reply)), "{certain:?}");
    // A login always names the redirect that a browser would get, too.
    assert!(possible.contains("401 login_required"), "{possible:?}");
}

#[test]
fn the_port_that_a_listener_is_bound_on_leads_to_it() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "{name: low, port: 80, protocol: HTTP}", &[]);
    let table = offline(&folder.path().join("source"));
    let gateway = table.gateways().next().unwrap().to_string();
    let bound = Bound { gateway, port: 80, address: "127.0.0.1:10080".into(), ..Default::default() };
    let request = ExplainRequest { method: "GET".into(), url: "http://a.test:10080/".into(), ..Default::default() };
    let listeners = |bound: &[Bound]| explain_url(&table, &Sender::default(), bound, &request).unwrap().details.len();
    assert_eq!([listeners(&[]), listeners(&[bound])], [0, 1]);
}

#[test]
fn of_two_equal_listeners_the_bound_one_comes_first() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "{name: other, port: 9090, protocol: HTTP}", &[]);
    let route = manifest("HTTPRoute", "both", "spec: {parentRefs: [{name: web}], rules: [{}]}");
    std::fs::write(folder.path().join("source/both.yaml"), route).unwrap();
    let table = offline(&folder.path().join("source"));
    let request = ExplainRequest { method: "GET".into(), url: "http://a.test/".into(), ..Default::default() };
    for port in [u32::from(HTTP), 9090] {
        let gateway = table.gateways().next().unwrap().to_string();
        let failed = Bound { gateway, port, error: "in use".into(), ..Default::default() };
        let details = explain_url(&table, &Sender::default(), &[failed], &request).unwrap().details;
        assert_eq!(Vec::from_iter(details.iter().map(|it| it.bind_error.as_str())), ["", "in use"]);
    }
}

#[test]
fn a_right_guess_of_a_rewritten_query_looks_like_a_wrong_one() {
    let folder = tempfile::tempdir().unwrap();
    let route = "spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: app, port: 80}]}]}";
    let policy =
        "spec: {targetRefs: [{kind: HTTPRoute, name: app}], rewrite: {to: '/v1?key=secret', keepQuery: false}}";
    let objects = [
        manifest("Service", "app", "spec: {ports: [{port: 80}]}"),
        manifest("HTTPRoute", "app", route),
        manifest("RoutePolicy", "key", policy),
    ];
    declare(folder.path(), "", &objects);
    let peer = Administered::start(folder.path(), 48, "");
    let channel = peer.runtime.block_on(Channel::from_static("http://127.48.0.1:15000").connect()).unwrap();
    let mut client = BackendsClient::new(channel);
    for target in ["/?key=wrong", "/?key=secret", "/v1?key=wrong", "/v1?key=secret"] {
        let url = format!("http://a.test:{HTTP}{target}");
        let request = ExplainRequest { method: "GET".into(), url, ..Default::default() };
        let response = peer.runtime.block_on(client.explain_url(request)).unwrap().into_inner();
        let paths = Vec::from_iter(response.details[0].rewrites.iter().map(|rewrite| rewrite.path.as_str()));
        assert_eq!(paths, ["/v1?key=<hidden>"], "{target}");
        assert!(!format!("{response:?}").contains("secret"), "{response:?}");
    }
}

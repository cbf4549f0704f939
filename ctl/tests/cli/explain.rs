//! `explain -f`: the status that a client would get, for Gateways and for Services with routes.

use crate::fake;

const MANIFESTS: &str = "
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: ours},
 spec: {controllerName: meshgate.dev/gateway-controller}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web},
 spec: {gatewayClassName: ours, listeners: [{name: http, port: 8080, protocol: HTTP}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: lax},
 spec: {gatewayClassName: ours, listeners: [{name: http, port: 8081, protocol: HTTP}],
  infrastructure: {parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: lax}}}}
---
{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {name: lax}, spec: {allowHiddenDotSegments: true}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: shop},
 spec: {parentRefs: [{name: web}, {group: '', kind: Service, name: cart}], rules: [
  {backendRefs: [{name: cart, port: 80}]},
  {matches: [{path: {value: /empty}}], backendRefs: [{name: empty, port: 80}]},
  {matches: [{path: {value: /split}}], backendRefs: [{name: cart, port: 80, weight: 3}, {name: none, port: 80}]},
  {matches: [{path: {value: /old}}], filters: [{type: RequestRedirect, requestRedirect: {statusCode: 301}}]}]}}
---
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: ours},
 spec: {controller: meshgate.dev/ingress-controller}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress,
 metadata: {name: office, annotations: {nginx.ingress.kubernetes.io/allowlist-source-range: 10.7.0.0/16}},
 spec: {ingressClassName: ours, defaultBackend: {service: {name: empty, port: {number: 80}}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: cart}, spec: {ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: empty}, spec: {ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: cart, labels: {kubernetes.io/service-name: cart}},
 addressType: IPv4, ports: [{port: 3000}], endpoints: [{addresses: [10.1.0.1]}]}
---
{apiVersion: v1, kind: Pod, metadata: {name: cart, labels: {app: cart}}, spec: {nodeName: a, serviceAccountName: cart},
 status: {phase: Running, podIP: 10.1.0.1, podIPs: [{ip: 10.1.0.1}]}}
---
{apiVersion: meshgate.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {name: cart},
 spec: {targetRefs: [{kind: Pod, selector: {matchLabels: {app: cart}}}], rules: [
  {sources: [{type: ServiceAccount, serviceAccount: {name: till}}]},
  {sources: [{type: Gateway, gateway: {name: web}}], httpAttributes: {methods: [GET]}}]}}
";

#[test]
fn the_status_depends_on_policies_backends_and_the_client() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("all.yaml"), format!("---{MANIFESTS}")).unwrap();
    for (question, code, text) in [
        ("a.test:8080/", 0, "gateway/default/web, port 8080: httproute/default/shop#0\n"),
        ("a.test:8080/<a>?\"b\"", 0, "8080: httproute/default/shop#0\n"),
        ("a.test:8080/a/..%2Fb", 1, "is rejected: 400"),
        ("a.test:8081/a/..%2Fb", 1, "gateway/default/lax, port 8081: 404 no_route"),
        ("a.test:8080/ -X POST", 1, "8080: 403 denied_authorization (httproute/default/shop#0)\n"),
        ("a.test:8080/empty", 1, "8080: 503 no_endpoints (httproute/default/shop#1)\n"),
        ("a.test:8080/split", 1, "or 500 backend_invalid if the backend (BackendNotFound) is chosen (25% of requests)"),
        ("a.test:8080/old", 0, "8080: 301 redirect (httproute/default/shop#3)\n"),
        ("a.test:80/", 1, "or 403 client_denied if the route does not allow the source address"),
        ("a.test:80/ --source 10.8.0.1", 1, "80: 403 client_denied"),
        ("a.test:80/ --source 10.7.0.1", 1, "80: 503 no_endpoints"),
        ("cart --service-account default/till", 0, "service/default/cart, port 80: httproute/default/shop#0\n"),
        ("cart.default --service-account other/till", 1, "80: 403 denied_authorization"),
        ("cart --service-account default/cart", 1, "Client: 10.1.0.1, pod/default/cart, serviceaccount/default/cart"),
        ("cart.default.svc.cluster.local --source 10.9.9.9", 1, "80: 403 denied_authorization"),
        ("empty --service-account default/till", 1, "reaches no listener or mesh route"),
        ("cart --service-account till", 2, ""),
        ("cart --source till", 2, ""),
    ] {
        let run = fake::run(&format!("explain -f {} {question}", folder.path().display()));
        assert!(
            run.code == code && run.stdout.contains(text),
            "{question}: {}\n{}{}",
            run.code,
            run.stdout,
            run.stderr
        );
    }
}

#[test]
fn a_verdict_that_depends_on_the_address_of_the_node_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let class = "gateway-controller, parametersRef: {group: meshgate.dev, kind: GatewayParameters, namespace: default, name: class}";
    let policy = "---
{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {name: class}, spec: {networkPolicy: {podLabels: {a: b}}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: nodes},
 spec: {podSelector: {}, ingress: [{from: [{ipBlock: {BLOCK}}]}]}}
";
    let base = MANIFESTS.replace("gateway-controller", class).replace(", httpAttributes: {methods: [GET]}", "");
    for (block, caveat) in [
        ("cidr: 0.0.0.0/0, except: [127.0.0.0/8]", Some("if no ipBlock of networkpolicy/default/nodes admits")),
        ("cidr: 0.0.0.0/1", Some("if no ipBlock of networkpolicy/default/nodes admits")),
        ("cidr: 127.0.0.0/8", Some("unless an ipBlock has the sending node")),
        ("cidr: 0.0.0.0/0", None),
    ] {
        std::fs::write(folder.path().join("all.yaml"), format!("---{base}{}", policy.replace("BLOCK", block))).unwrap();
        let explain = |question: &str| fake::run(&format!("explain -f {} {question}", folder.path().display())).stdout;
        let request = explain("a.test:8080/");
        assert_eq!(request.contains(caveat.unwrap_or("ipBlock")), caveat.is_some(), "{block}: {request}");
        let ways = explain("--backend default/cart");
        assert_eq!(ways.contains("depending on the node's address"), caveat.is_some(), "{block}: {ways}");
    }
}

#[test]
fn a_peer_that_ignores_the_client_is_not_believed() {
    let run = fake::mesh::fake().serve().run("explain shop.example --source 10.0.0.1");
    assert!(run.code == 2 && run.stderr.contains("too old"), "{}{}", run.stdout, run.stderr);
}

#[test]
fn a_leader_that_hangs_does_not_hold_up_the_answer() {
    let expected = fake::mesh::fake().serve().run("explain shop.example");
    let peer = fake::Fake { silent_leader: true, ..fake::mesh::fake() };
    let asked = peer.asked.clone();
    // Without a limit of its own, the request for findings would last for this hour.
    let run = peer.serve().run("explain shop.example --timeout 3600s");
    assert_eq!((run.code, run.stdout), (expected.code, expected.stdout));
    assert!(asked.lock().unwrap().iter().any(|request| request.starts_with("ListFindingsRequest")));
}

#[test]
fn a_gateway_that_no_node_serves_is_named() {
    let mut peer = fake::Fake::default();
    peer.findings.findings.push(meshgate_proto::admin::Finding {
        code: "MG0214".into(),
        severity: "error".into(),
        kind: "Gateway".into(),
        namespace: "infra".into(),
        name: "edge".into(),
        message: "no node matches spec.nodeSelector".into(),
        ..Default::default()
    });
    let run = peer.serve().run("explain shop.example");
    assert!(run.code == 1 && run.stdout.contains("no node serves gateway/infra/edge"), "{}", run.stdout);
    assert_eq!(run.stderr, "Error MG0214 gateway/infra/edge: no node matches spec.nodeSelector\n");
}

const POLICIES: &str = "
{apiVersion: v1, kind: Secret, metadata: {name: keys}, stringData: {till: 0123456789abcdef0123}}
---
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: edge},
 spec: {targetRefs: [{kind: Gateway, name: web}], addresses: {allow: [10.0.0.0/8]}, timeouts: {request: 30s, idle: 5m}}}
---
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: api},
 spec: {targetRefs: [{kind: HTTPRoute, name: shop}], apiKeys: {secretRefs: [{name: keys}]}, timeouts: {request: 5s},
  rateLimits: [{name: clients, requests: 100, per: 1m, key: {type: APIKey}}]}}
";

#[test]
fn policies_are_listed_with_the_source_of_each_setting() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("all.yaml"), format!("---{MANIFESTS}---{POLICIES}")).unwrap();
    let explain =
        |question: &str| fake::run(&format!("explain -f {} a.test:8080/ {question}", folder.path().display()));
    assert!(explain("--source 192.0.2.1").stdout.contains("8080: 403 client_denied"));
    assert!(explain("--source 10.0.0.1").stdout.contains("8080: 401 api_key_missing"));
    let run = explain("--source 10.0.0.1 -H x-api-key:any");
    let lines = Vec::from_iter(run.stdout.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
    for line in [
        "or 429 rate_limited if the rate limit default/api/clients is exceeded",
        "routepolicy/default/edge gateway addresses: allow 10.0.0.0/8",
        "routepolicy/default/api route apiKeys: in header x-api-key",
        "routepolicy/default/api route rateLimits[clients]: 100 per 1m by API key",
        "timeouts.request 5s routepolicy/default/api routepolicy/default/edge",
        "timeouts.idle 5m routepolicy/default/edge",
    ] {
        assert!(run.code == 0 && lines.iter().any(|it| it.starts_with(line)), "{line}\n{}{}", run.stdout, run.stderr);
    }
    let json = explain("-o json").stdout;
    let explained = &serde_json::from_str::<serde_json::Value>(&json).unwrap()["explained"][0];
    assert_eq!(explained["policies"][1]["scope"], "route");
    assert_eq!(explained["settings"][1]["overrides"][0], "routepolicy/default/edge");
    assert!(!json.contains("0123456789abcdef") && !json.contains("till"), "{json}");
}

const OWN_HOST: &str = "
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: zone},
 spec: {gatewayClassName: ours, listeners: [{name: http, port: 8082, protocol: HTTP},
  {name: https, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: deleted}]}}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: own},
 spec: {parentRefs: [{name: zone}], hostnames: [own.test], rules: [
  {backendRefs: [{name: none, port: 80}]},
  {matches: [{path: {value: /moved}}], filters: [{type: RequestRedirect, requestRedirect: {hostname: new.test}}]},
  {matches: [{path: {value: /v1}}], backendRefs: [{name: empty, port: 80}], filters: [{type: URLRewrite,
   urlRewrite: {hostname: inner.test, path: {type: ReplacePrefixMatch, replacePrefixMatch: /v2}}}]}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: stray},
 spec: {parentRefs: [{name: zone, sectionName: typo}], hostnames: [stray.test]}}
";

fn explain_own_host(question: &str) -> fake::Run {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("all.yaml"), format!("---{MANIFESTS}---{OWN_HOST}")).unwrap();
    fake::run(&format!("explain -f {} {question}", folder.path().display()))
}

#[test]
fn the_most_specific_host_leads_and_decides_the_exit_code() {
    let run = explain_own_host("own.test/");
    assert!(run.stdout.starts_with("gateway/default/zone, port 8082: 500"), "{}", run.stdout);
    assert!(run.stdout.contains("web, port 8080: httproute/default/shop#0"), "{}", run.stdout);
    assert_eq!(run.code, 1);
    assert_eq!(explain_own_host("other.test/").code, 0);
}

#[test]
fn redirects_and_rewrites_show_their_result() {
    for (url, line) in [
        ("own.test/moved?a=1", "  Location: http://new.test:8082/moved?a=1"),
        ("own.test/v1/x?a=1", "  rewritten for service/default/empty:80: inner.test/v2/x?a=1"),
    ] {
        assert_eq!(explain_own_host(url).stdout.lines().nth(1), Some(line));
    }
    assert!(!explain_own_host("other.test/?a=1").stdout.contains("rewritten"));
}

#[test]
fn the_finding_of_an_unserved_listener_or_route_is_named() {
    assert!(explain_own_host("https://own.test:8443/").stderr.contains("MG0103 gateway/default/zone"));
    let stray = explain_own_host("stray.test/").stderr;
    assert!(stray.contains("MG0301 httproute/default/stray") && !stray.contains("MG0103"), "{stray}");
    assert!(!explain_own_host("own.test/moved").stderr.contains("MG0301"));
}

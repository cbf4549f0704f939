//! What is open: `explain --backend`, and the findings about ways around a restriction and about credential files.

use crate::fake;

const BASE: &str = "
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: ours},
 spec: {controllerName: meshgate.dev/gateway-controller}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web},
 spec: {gatewayClassName: ours, listeners: [{name: http, port: 80, protocol: HTTP}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: cart}, spec: {ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: cart, labels: {kubernetes.io/service-name: cart}},
 addressType: IPv4, ports: [{port: 3000}], endpoints: [{addresses: [10.1.0.1], targetRef: {kind: Pod, name: pod-1}}]}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: admin},
 spec: {parentRefs: [{name: web}], hostnames: [a.test],
  rules: [{matches: [{path: {value: /admin}}], backendRefs: [{name: cart, port: 80}]}]}}
---
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: staff},
 spec: {targetRefs: [{kind: HTTPRoute, name: admin}], basicAuth: {secretRef: {name: users}, userHeader: X-User}}}
";

const ANN: &str = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";
const REMOVES_USER: &str = "{type: RequestHeaderModifier, requestHeaderModifier: {remove: [X-User]}}";

fn public_route(host: &str, filters: &str) -> String {
    format!(
        "{{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {{name: public}},
          spec: {{parentRefs: [{{name: web}}], hostnames: [{host}],
           rules: [{{filters: [{filters}], backendRefs: [{{name: cart, port: 80}}]}}]}}}}"
    )
}

fn run(command: &str, passwords: &str, route: &str) -> fake::Run {
    let folder = tempfile::tempdir().unwrap();
    let secret =
        format!("{{apiVersion: v1, kind: Secret, metadata: {{name: users}}, stringData: {{auth: \"{passwords}\"}}}}");
    std::fs::write(folder.path().join("all.yaml"), format!("---{BASE}---\n{secret}\n---\n{route}\n")).unwrap();
    fake::run(&format!("{command} -f {}", folder.path().display()))
}

fn codes(report: &str) -> Vec<&str> {
    report.match_indices("MG0").map(|(at, _)| &report[at..at + 6]).collect()
}

#[test]
fn every_way_to_a_service_is_listed_with_its_restrictions() {
    let route = public_route("b.test", "");
    let listed = run("explain --backend default/cart", ANN, &route);
    let row = |text: &str| listed.stdout.lines().find(|line| line.contains(text)).unwrap_or_default();
    assert!(row("httproute/default/admin#0").contains("routepolicy/default/staff"), "{}", listed.stdout);
    assert!(
        row("httproute/default/public#0").ends_with("none") && row("unenrolled pod").ends_with("none"),
        "{}",
        listed.stdout
    );
    let missing = run("explain --backend default/other", ANN, &route);
    assert!(missing.code == 2 && missing.stderr.contains("service/default/other does not exist"), "{}", missing.stderr);
}

#[test]
fn a_public_route_is_reported_if_it_reaches_a_protected_path_or_passes_an_identity_header() {
    for (host, filters, expected) in
        [("a.test", REMOVES_USER, &[][..]), ("a.test", "", &["MG0376"]), ("b.test", REMOVES_USER, &["MG0375"])]
    {
        let report = run("analyze", ANN, &public_route(host, filters)).stdout;
        assert_eq!(codes(&report), expected, "{report}");
    }
    let route = public_route("b.test", REMOVES_USER);
    assert_eq!([run("analyze", ANN, &route).code, run("analyze --ignore MG0375", ANN, &route).code], [1, 0]);
}

#[test]
fn the_rewrite_of_a_policy_can_lead_to_a_protected_path() {
    let route = public_route("b.test", REMOVES_USER).replace("filters:", "matches: [{path: {value: /open}}], filters:");
    assert_eq!(codes(&run("analyze", ANN, &route).stdout), [""; 0]);
    let rewritten = route + &policy("strip", "public", "rewrite: {regex: '^/open/(.*)', to: /$1}");
    assert_eq!(codes(&run("analyze", ANN, &rewritten).stdout), ["MG0375"]);
}

#[test]
fn a_comparison_that_is_cut_short_is_reported() {
    let protected = (0..300).map(|n| {
        let route = public_route("a.test", "").replace("name: public", &format!("name: r{n}"));
        let route = route.replace("filters: []", &format!("matches: [{{path: {{value: /a{n}}}}}]"));
        format!(
            "{route}\n---\n{}\n---\n",
            policy(&format!("r{n}"), &format!("r{n}"), "addresses: {allow: [10.0.0.0/8]}")
        )
    });
    let public = public_route("b.test", REMOVES_USER).replace("filters:", "matches: [{path: {value: /a99}}], filters:");
    let report = run("analyze", ANN, &format!("{}{public}", protected.collect::<String>()));
    assert!(report.code == 1 && report.stdout.contains("MG0375"), "{}", report.stdout);
}

#[test]
fn a_wildcard_in_a_protected_path_is_reported() {
    let route =
        public_route("a.test", REMOVES_USER).replace("filters:", "matches: [{path: {value: '/staff/*'}}], filters:");
    assert_eq!(codes(&run("analyze", ANN, &route).stdout), [""; 0]);
    let report = run(
        "analyze",
        ANN,
        &format!("{route}\n---\n{}", policy("office", "public", "addresses: {allow: [10.0.0.0/8]}")),
    );
    assert!(report.code == 1 && report.stdout.contains("the * in /staff/* is no wildcard"), "{}", report.stdout);
}

fn policy(name: &str, route: &str, spec: &str) -> String {
    let head = format!("apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {{name: {name}}}");
    format!("\n---\n{{{head}, spec: {{targetRefs: [{{kind: HTTPRoute, name: {route}}}], {spec}}}}}")
}

fn tokens(more: &str) -> String {
    let keys = format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "x": "{}"}}]}}"#, "A".repeat(43));
    format!("jwt: {{providers: [{{issuer: a, jwks: {{inline: '{keys}'}}}}], {more}}}")
}

#[test]
fn a_restriction_that_admits_anyone_does_not_hide_an_open_way() {
    let exempt = "addresses: {allow: [10.0.0.0/8]}, exemptions: [{paths: [{value: /}]}]";
    for spec in [&tokens("optional: true"), "addresses: {deny: [192.0.2.1]}", exempt] {
        let report =
            run("analyze", ANN, &(public_route("b.test", REMOVES_USER) + &policy("lax", "public", spec))).stdout;
        let expected: &[&str] = if spec == exempt { &["MG0375", "MG0018"] } else { &["MG0375"] };
        assert_eq!(codes(&report), expected, "{spec}: {report}");
    }
}

fn object(kind: &str, name: &str, spec: &str) -> String {
    let group = if kind == "AuthorizationPolicy" { "meshgate.dev/v1alpha1" } else { "gateway.networking.k8s.io/v1" };
    format!("\n---\n{{apiVersion: {group}, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}")
}

#[test]
fn another_service_of_the_same_pods_is_an_open_way() {
    let service = BASE.split("---").skip(2).take(2).collect::<Vec<_>>().join("---");
    for (service, expected) in [
        (service.clone(), &["MG0375", "MG0376"][..]),
        (service.replace("targetRef:", "conditions: {ready: false}, targetRef:"), &["MG0375", "MG0376", "MG0032"]),
        (service.replace("10.1.0.1", "10.1.0.2"), &[]),
        (service.replace(", targetRef: {kind: Pod, name: pod-1}", ""), &[]),
    ] {
        let objects = format!("{}\n---{service}", public_route("b.test", "")).replace("cart", "canary");
        let report = run("analyze", ANN, &objects).stdout;
        assert_eq!(codes(&report), expected, "{report}");
    }
}

#[test]
fn an_open_way_is_reported_if_its_pods_have_too_many_services_to_compare() {
    let protected = BASE.split("---").skip(2).collect::<Vec<_>>().join("---");
    let copy = |n| {
        ["cart", "admin", "staff", "a.test"]
            .iter()
            .fold(protected.clone(), |all, it| all.replace(it, &format!("{it}{n}")))
    };
    let open = public_route("b.test", REMOVES_USER).replace("filters:", "matches: [{path: {value: /shop}}], filters:");
    for (copies, is_reported) in [(31, false), (32, true)] {
        let objects = String::from_iter((0..copies).map(|n| format!("\n---{}", copy(n))));
        let report = run("analyze", ANN, &format!("{open}{objects}")).stdout;
        assert_eq!(report.contains("compared with only 32"), is_reported, "{report}");
    }
}

#[test]
fn a_policy_of_the_gateway_hides_an_open_way_only_if_it_closes_that() {
    for (allowed, expected) in [("/admin", &["MG0375"][..]), ("/shop", &[])] {
        let rule = format!("httpAttributes: {{methods: [POST], paths: [{{value: {allowed}}}]}}");
        let spec = format!(
            "targetRefs: [{{group: gateway.networking.k8s.io, kind: Gateway, name: web}}], rules: [{{{rule}}}]"
        );
        let objects = public_route("b.test", REMOVES_USER) + &object("AuthorizationPolicy", "paths", &spec);
        let report = run("analyze", ANN, &objects).stdout;
        assert_eq!(codes(&report), expected, "{report}");
    }
}

#[test]
fn a_gateway_that_allows_only_other_methods_is_no_open_way() {
    let orders = public_route("a.test", "").replace("name: public", "name: orders");
    let orders = orders.replace("filters: []", "matches: [{method: POST, path: {value: /orders}}]")
        + &policy("office", "orders", "addresses: {allow: [10.0.0.0/8]}");
    let public =
        public_route("b.test", REMOVES_USER).replace("filters:", "matches: [{path: {value: /orders}}], filters:");
    for (method, is_open) in [("GET", false), ("POST", true)] {
        let target = "{group: gateway.networking.k8s.io, kind: Gateway, name: web}";
        let spec = format!("targetRefs: [{target}], rules: [{{httpAttributes: {{methods: [{method}]}}}}]");
        let objects = format!("{orders}\n---\n{public}{}", object("AuthorizationPolicy", "methods", &spec));
        let report = run("analyze", ANN, &objects).stdout;
        assert_eq!(report.contains("MG0375"), is_open, "{method}: {report}");
    }
}

#[test]
fn a_protected_grpc_method_is_reported_if_another_host_leads_there() {
    let route = |name: &str, host: &str, matches: &str| {
        let rule = format!("matches: [{matches}], backendRefs: [{{name: rpc, port: 80}}]");
        object("GRPCRoute", name, &format!("parentRefs: [{{name: web}}], hostnames: [{host}], rules: [{{{rule}}}]"))
    };
    let service = "{apiVersion: v1, kind: Service, metadata: {name: rpc}, spec: {ports: [{port: 80}]}}".to_owned();
    let protected = route("delete", "rpc.test", "{method: {method: Delete}}")
        + &policy("office", "delete", "addresses: {allow: [10.0.0.0/8]}").replace("HTTPRoute", "GRPCRoute");
    for (host, matches, is_open) in [
        ("other.test", "{method: {service: shop.Cart}}", true),
        ("other.test", "{method: {service: shop.Cart, method: List}}", false),
        ("rpc.test", "{method: {method: List}}", false),
    ] {
        let report = run("analyze", ANN, &(service.clone() + &protected + &route("public", host, matches))).stdout;
        assert_eq!(report.contains("protects /shop.Cart/Delete of"), is_open, "{host} {matches}: {report}");
    }
}

#[test]
fn a_route_behind_client_certificates_is_reported_if_a_plain_listener_has_it_too() {
    let issued = rcgen::generate_simple_self_signed(["api.test".to_owned()]).unwrap();
    let (certificate, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
    let others = format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: api}}, spec: {{ports: [{{port: 80}}]}}}}\n---
{{apiVersion: v1, kind: ConfigMap, metadata: {{name: ca}}, data: {{ca.crt: {certificate:?}}}}}\n---
{{apiVersion: v1, kind: Secret, metadata: {{name: tls}}, type: kubernetes.io/tls,
 stringData: {{tls.crt: {certificate:?}, tls.key: {key:?}}}}}"
    );
    for (mode, parents, is_reported) in [
        ("AllowValidOnly", "{name: partners}, {name: web}", true),
        ("AllowValidOnly", "{name: partners}", false),
        ("AllowInsecureFallback", "{name: partners}, {name: web}", false),
    ] {
        let gateway = format!(
            "gatewayClassName: ours, listeners: [{{name: https, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{{name: tls}}]}}}}],
             tls: {{frontend: {{default: {{validation: {{mode: {mode}, caCertificateRefs: [{{group: '', kind: ConfigMap, name: ca}}]}}}}}}}}"
        );
        let route = format!(
            "parentRefs: [{parents}], hostnames: [api.test], rules: [{{backendRefs: [{{name: api, port: 80}}]}}]"
        );
        let objects = others.clone() + &object("Gateway", "partners", &gateway) + &object("HTTPRoute", "api", &route);
        let report = run("analyze", ANN, &objects).stdout;
        assert_eq!(
            report.contains("the listener https of gateway/default/partners protects /"),
            is_reported,
            "{mode}: {report}"
        );
    }
}

#[test]
fn rules_on_claims_wait_for_a_token_policy_of_the_same_target() {
    for name in ["a", "z"] {
        let required = public_route("a.test", REMOVES_USER) + &policy(name, "public", "require: [{claim: sub}]");
        assert!(codes(&run("analyze", ANN, &required).stdout).contains(&"MG0378"));
        let verified = required + &policy("m", "public", &tokens(""));
        assert!(!codes(&run("analyze", ANN, &verified).stdout).contains(&"MG0378"));
        let explained = run("explain a.test/", ANN, &verified).stdout;
        assert!(explained.contains("401 jwt_missing"), "{explained}");
    }
}

#[test]
fn an_unusable_line_of_a_password_file_is_reported_by_its_number_alone() {
    let route = public_route("a.test", REMOVES_USER);
    let report = run("analyze", &format!("\\uFEFF{ANN}\\r\\n\\r\\nbob:hunter2\\r\\nswordfish\\r\\n"), &route).stdout;
    assert_eq!(codes(&report), ["MG0410", "MG0410"], "{report}");
    assert!(report.contains("line 3 ") && report.contains("line 4 "), "{report}");
    assert!(["bob", "hunter2", "swordfish"].iter().all(|text| !report.contains(text)), "{report}");
    assert!(run("analyze", &format!("{ANN}\\n{ANN}"), &route).stdout.contains("line 2 "));
    assert!(codes(&run("analyze", "YW5uOng=", &route).stdout).contains(&"MG0389"));
}

//! `meshctl diff`.

mod destinations;
mod egress;
mod gateway_policies;
mod labels;
mod objects;
mod responses;
mod revocation;
mod seeded;

use std::fs;

use serde_json::{Value, json};

use self::objects::{INGRESSES, OFFICE_INGRESS, OFFICE_ROUTES, ROUTES, SHARED, replaced, without, yaml};
use crate::fake::{self, Run, meshctl};

/// A folder with the files `before`, `after` and `shared`.
struct Sides(tempfile::TempDir);

impl Sides {
    fn new(before: &str, after: &str) -> Self {
        let sides = Sides(tempfile::tempdir().unwrap());
        sides.with("before", yaml(before)).with("after", yaml(after)).with("shared", yaml(SHARED))
    }

    fn with(self, name: &str, content: impl AsRef<[u8]>) -> Self {
        fs::write(self.0.path().join(name), content).unwrap();
        self
    }

    fn run(&self, args: &str) -> Run {
        meshctl(&format!("diff {args}")).current_dir(self.0.path()).output().unwrap().into()
    }

    fn compare(&self, flags: &str) -> Run {
        self.run(&format!("before after -f shared {flags}"))
    }
}

/// The exit code and the document.
fn report(before: &str, after: &str) -> (i32, Value) {
    let run = Sides::new(before, after).compare("-o json");
    (run.code, serde_json::from_str(&run.stdout).expect(&run.stderr))
}

/// The kind, host and subject of each change.
fn changes(report: &Value) -> Vec<[&str; 3]> {
    let all = report["changes"].as_array().unwrap().iter();
    all.map(|change| ["kind", "host", "subject"].map(|field| change[field].as_str().unwrap())).collect()
}

/// The kind and host of each item that is not covered, apart from the stand-ins.
fn uncovered(report: &Value) -> Vec<[&str; 2]> {
    let all = report["uncovered"].as_array().unwrap().iter().filter(|item| item["kind"] != "assumed");
    all.map(|item| ["kind", "host"].map(|field| item[field].as_str().unwrap())).collect()
}

#[test]
fn equal_configurations_have_no_difference() {
    let all = [ROUTES, INGRESSES].concat();
    let (code, report) = report(&all, &all);
    assert_eq!((code, changes(&report), uncovered(&report)), (0, vec![], vec![]), "{report:#}");
    assert!(report["requests"].as_u64().unwrap() > 100);
}

#[test]
fn an_implicit_route_is_one_change_of_its_service() {
    let before = "{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: {meshgate.dev/http: enabled}}}
{apiVersion: v1, kind: Service, metadata: {name: cart, labels: {}}, spec: {ports: [{name: grpc, port: 80}]}}";
    let (code, report) = report(before, &replaced(before, "labels: {}", "labels: {meshgate.dev/http: disabled}"));
    assert_eq!(changes(&report), [["setting", "cart.default.svc", "implicit route of HTTP port 80"]], "{report:#}");
    assert_eq!(code, 1);
}

#[test]
fn a_restriction_that_one_rule_loses_on_several_hosts_is_printed_once() {
    let before = replaced(ROUTES, "[admin.example]", "[admin.example, staff.example]");
    let run = Sides::new(&before, &without(&before, "network")).compare("");
    assert_eq!(run.stdout.matches("Lost restriction").count(), 1, "{}", run.stdout);
    assert!(run.stdout.contains("on admin.example, staff.example:"), "{}", run.stdout);
    assert!(run.stdout.contains("\n1 change in ") && run.stdout.contains("; 1 lost restriction."), "{}", run.stdout);
}

#[test]
fn renamed_objects_are_no_difference() {
    let renamed = ROUTES
        .replace("{name: web", "{name: front")
        .replace("HTTPRoute, name: search", "HTTPRoute, name: finder")
        .replace("metadata: {name: search}", "metadata: {name: finder}")
        .replace("metadata: {name: asking}", "metadata: {name: checks}")
        .replace("metadata: {name: tokens}", "metadata: {name: bearers}")
        .replace("weight: 90", "weight: 9")
        .replace("weight: 10", "weight: 1");
    // That policy names the Gateway, and is compared as it is written.
    let (code, report) = report(&without(ROUTES, "callers"), &without(&renamed, "callers"));
    assert_eq!((code, changes(&report)), (0, vec![]), "{report:#}");
}

#[test]
fn an_ingress_and_its_conversion_differ_only_in_what_the_class_does() {
    let (code, report) = report(OFFICE_INGRESS, OFFICE_ROUTES);
    let expected = vec![
        ["lost_restriction", "*", "TRACE"],
        ["request_header", "*", "x-forwarded-scheme"],
        ["request_header", "*", "x-original-forwarded-for"],
        ["request_header", "*", "x-original-forwarded-host"],
        ["request_header", "*", "x-real-ip"],
        ["request_header", "*", "x-request-id"],
        ["request_header", "*", "x-scheme"],
        ["setting", "*", "X-Accel-Redirect, decoded paths, merged slashes, /healthz, no 421"],
        ["setting", "office.example", "requestBuffering"],
    ];
    assert_eq!((code, changes(&report), uncovered(&report)), (1, expected, vec![]), "{report:#}");
    assert_eq!([0, 1, 7, 8].map(|index| &report["changes"][index]["common"]), [true, true, true, false]);
}

#[test]
fn a_missing_ca_a_second_declaration_and_source_ranges_hide_no_lost_restriction() {
    let has_lost = |report: &Value, subject: &str| {
        changes(report).iter().any(|it| it[0] == "lost_restriction" && it[2] == subject)
    };
    let ca = r#"default: {validation: {caCertificateRefs: [{group: "", kind: ConfigMap, name: ca}]}}"#;
    let verifying = replaced(ROUTES, "default: {}", ca);
    let (_, found) = report(&verifying, &without(&verifying, "passwords"));
    assert!(has_lost(&found, "password"), "{found:#}");

    let (code, found) = report(INGRESSES, &[INGRESSES, INGRESSES].concat());
    assert!(code == 1 && uncovered(&found).contains(&["unread", "*"]), "{found:#}");

    let limited =
        replaced(SHARED, "spec: {ingress:", "spec: {service: {loadBalancerSourceRanges: [10.0.0.0/8]}, ingress:");
    let run = Sides::new(&(limited + INGRESSES), &[SHARED, INGRESSES].concat()).run("before after -o json");
    assert!(has_lost(&serde_json::from_str(&run.stdout).unwrap(), "loadBalancerSourceRanges"), "{}", run.stdout);
}

#[test]
fn lost_restrictions_are_printed_first_with_an_example() {
    let after = replaced(&without(ROUTES, "passwords"), "name: orders, port: 80", "name: orders, port: 81");
    let run = Sides::new(ROUTES, &after).compare("");
    let lines = Vec::from_iter(run.stdout.lines());
    assert_eq!(lines[..2], ["Lost restriction on admin.example: password", "  example: GET https://admin.example/"]);
    assert_eq!(lines[3], "  after:   none  (httproute/default/admin#0)");
    assert!(lines.contains(&"Backend on b2b.example: backend"), "{}", run.stdout);
    assert!(!run.stdout.contains("ann:"), "{}", run.stdout);
}

#[test]
fn the_document_has_a_stable_schema() {
    let (_, report) = report(ROUTES, &replaced(ROUTES, "name: admin, port: 80", "name: admin, port: 81"));
    let expected = json!([{
        "kind": "backend", "host": "admin.example", "subject": "backend",
        "before": "service/default/admin:80", "after": "service/default/admin:81",
        "example": {"method": "GET", "url": "https://admin.example/", "headers": []},
        "before_rule": "httproute/default/admin#0", "after_rule": "httproute/default/admin#0",
        "requests": 2, "common": false,
    }]);
    assert_eq!(report["changes"], expected);
}

#[test]
fn what_samples_cannot_show_is_reported_as_not_covered() {
    let after = replaced(ROUTES, "/v[1-5]/items", "/v(1|[2-5])/items");
    let (code, document) = report(ROUTES, &after);
    assert_eq!((code, uncovered(&document)), (0, vec![["regex", "shop.example"]]), "{document:#}");
    let run = Sides::new(ROUTES, &after).compare("--strict");
    assert!(run.code == 1 && run.stdout.contains("but not everything was covered"), "{}", run.stdout);

    let rule = r#"{matches: [{path: {type: RegularExpression, value: "/c$d"}}]}"#;
    let unreachable = replaced(ROUTES, "[b2b.example], rules: [", &format!("[b2b.example], rules: [{rule}, "));
    assert_eq!(uncovered(&report(&unreachable, &unreachable).1), [["regex", "b2b.example"]]);
}

#[test]
fn routes_that_are_not_served_are_reported() {
    let foreign = OFFICE_INGRESS.replace("ingressClassName: edge", "ingressClassName: nginx");
    let after = replaced(&foreign, "name: desk", "name: chair");
    assert!(uncovered(&report(&foreign, &after).1).contains(&["unserved", "office.example"]));
    let plain = [&foreign, &after].map(|side| side.replace("configuration-snippet", "unknown"));
    let run = Sides::new(&plain[0], &plain[1]).compare("--ingress-class nginx");
    assert!(run.stdout.starts_with("Backend on office.example"), "{}", run.stdout);

    let denying = replaced(ROUTES, "httpAttributes", "http");
    assert!(uncovered(&report(&denying, &denying).1).contains(&["unserved", "*"]));

    let closed = replaced(ROUTES, "name: login, port: 80", "name: login, port: 80, namespace: other");
    assert_eq!(uncovered(&report(&closed, &closed).1), [["unserved", "shop.example"]]);
}

#[test]
fn a_secret_needs_no_private_key() {
    let certificate = rcgen::generate_simple_self_signed(["office.example".to_owned()]).unwrap().cert.pem();
    let data = json!({"tls.crt": certificate});
    let secret = format!(
        "{{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {{name: office-tls}}, stringData: {data}}}"
    );
    let before = [OFFICE_ROUTES, &secret].concat();
    let (_, report) = report(&before, &replaced(&before, "{name: desk, port", "{name: chair, port"));
    assert_eq!((changes(&report), uncovered(&report)), (vec![["backend", "office.example", "backend"]], vec![]));
}

#[test]
fn an_access_log_adds_requests_that_samples_miss() {
    let after = replaced(ROUTES, "/v[1-5]/items", "/v[1-24-5]/items");
    let entry =
        json!({"kind": "http", "method": "GET", "host": "shop.example", "path": "/v3/items", "tls_version": "1.3"});
    let sides = Sides::new(ROUTES, &after).with("log", format!("starting\n{entry}\n")).with("text", "GET /\n");
    assert_eq!(sides.compare("").code, 0);
    let run = sides.compare("--access-log log");
    assert!(run.stdout.contains("example: GET https://shop.example/v3/items"), "{}", run.stdout);
    assert!(run.code == 1 && run.stdout.contains("log: skipped 1 line without JSON"), "{}", run.stdout);
    assert_eq!(sides.compare("--access-log text").code, 2);

    let line = format!("{entry}\r\n");
    let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, bytes).unwrap();
        encoder.finish().unwrap()
    };
    let after_long_line = format!("{}\n{line}", "x".repeat(3 << 20));
    let two_members = [gzip(b"starting\n"), gzip(line.as_bytes())].concat();
    for saved in [two_members, utf16(&line), gzip(&utf16(&format!("\u{feff}{line}"))), after_long_line.into_bytes()] {
        let run = Sides::new(ROUTES, &after).with("log", saved).compare("--access-log log");
        assert!(run.stdout.contains("example: GET https://shop.example/v3/items"), "{}{}", run.stdout, run.stderr);
    }
    let whole = gzip(line.as_bytes());
    assert_eq!(Sides::new(ROUTES, &after).with("log", &whole[..whole.len() - 9]).compare("--access-log log").code, 3);
}

#[test]
fn files_are_read_however_they_were_saved_and_stay_as_they_are() {
    let text = format!("\u{feff}{}", yaml(ROUTES).replace('\n', "\r\n"));
    let saved = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let sides = Sides::new(ROUTES, "").with("after", &saved);
    assert_eq!(sides.compare("").code, 0);
    assert_eq!(fs::read(sides.0.path().join("after")).unwrap(), saved);
}

#[test]
fn bad_input_is_never_a_success() {
    let broken = yaml(ROUTES) + "---\nkind: [\n";
    let sides = Sides::new(ROUTES, "").with("broken", broken);
    let run = sides.run("before broken -f shared");
    assert!(run.code == 1 && run.stdout.contains("after: MG0002"), "{}", run.stdout);
    for (args, code) in
        [("before after", 2), ("before", 2), ("- -", 2), ("before missing", 3), ("before live:nowhere", 2)]
    {
        assert_eq!(sides.run(args).code, code, "{args}");
    }
    assert_eq!(sides.run(&format!("before live:{}", fake::nobody())).code, 3);
}

#[test]
fn control_characters_are_escaped() {
    let after = replaced(ROUTES, "audiences: [shoppers]", r#"audiences: ["\e[2J\u202e"]"#);
    for format in ["table", "json", "yaml"] {
        let run = Sides::new(ROUTES, &after).compare(&format!("-o {format}"));
        assert!(run.code == 1 && !run.stdout.contains(['\x1b', '\u{202e}']), "{}", run.stdout);
    }
}

#[test]
fn two_sides_that_serve_nothing_are_no_success() {
    let service = "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ports: [{port: 80}]}\n";
    let run = Sides::new("", "").with("only", service).run("only only");
    assert!(run.code == 1 && run.stdout.contains("nothing was compared"), "{}", run.stdout);
}

/// A Gateway, routes for `a.example` and `b.example` that name these policies, and `more`.
fn two_routes(policies: [&str; 2], more: &str) -> String {
    let route = |(host, policy)| {
        format!(
            "---\n{{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {{name: {host}}}, spec: {{\
             parentRefs: [{{name: web}}], hostnames: [{host}.example], rules: [{{backendRefs: [{{name: web, port: 80}}], \
             filters: [{{type: ExtensionRef, extensionRef: {{group: meshgate.dev, kind: RoutePolicy, name: {policy}}}}}]}}]}}}}\n"
        )
    };
    let routes: String = ["a", "b"].into_iter().zip(policies).map(route).collect();
    format!(
        "{{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {{name: ours}}, \
         spec: {{controllerName: meshgate.dev/gateway-controller}}}}\n---\n\
         {{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {{name: web}}, \
         spec: {{gatewayClassName: ours, listeners: [{{name: http, port: 80, protocol: HTTP}}]}}}}\n{routes}{more}"
    )
}

fn policy(name: &str, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n"
    )
}

fn first_change(before: &str, after: &str) -> [String; 2] {
    let run = Sides::new("", "").with("before", before).with("after", after).run("before after -o json");
    let report: Value = serde_json::from_str(&run.stdout).expect(&run.stderr);
    let [kind, _, subject] = *changes(&report).first().unwrap_or_else(|| panic!("{report:#}"));
    [kind, subject].map(str::to_owned)
}

#[test]
fn a_removed_or_changed_node_selector_is_a_restriction() {
    let with = |labels: &str| {
        let parameters = format!(
            "---\n{{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {{name: nodes}}, \
             spec: {{nodeSelector: {{matchLabels: {{{labels}}}}}}}}}\n"
        );
        let named = "infrastructure: {parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: nodes}}";
        two_routes(["p", "p"], &(parameters + &policy("p", "maxBodySize: 1Mi")))
            .replace("gatewayClassName", &format!("{named}, gatewayClassName"))
    };
    let without_selector = replaced(&with(""), "nodeSelector: {matchLabels: {}}", "");
    assert_eq!(first_change(&with("edge: a"), &without_selector), ["lost_restriction", "node selector"]);
    assert_eq!(first_change(&with("edge: a"), &with("edge: b")), ["changed_restriction", "node selector"]);
}

#[test]
fn a_budget_that_is_split_in_two_is_a_changed_restriction() {
    let limits = ["one", "two"].map(|name| policy(name, "rateLimits: [{requests: 5}]")).concat();
    let shared = two_routes(["one", "one"], &limits);
    assert_eq!(first_change(&shared, &two_routes(["one", "two"], &limits)), ["changed_restriction", "rate limit"]);
    let renamed = Sides::new("", "").with("before", shared).with("after", two_routes(["two", "two"], &limits));
    assert_eq!(renamed.run("before after").code, 0);
}

#[test]
fn other_pods_behind_the_same_service_are_a_change_of_the_backend() {
    let with = |app: &str, target: u16| {
        let service = format!(
            "---\n{{apiVersion: v1, kind: Service, metadata: {{name: web}}, \
             spec: {{selector: {{app: {app}}}, ports: [{{port: 80, targetPort: {target}}}]}}}}\n"
        );
        two_routes(["p", "p"], &(service + &policy("p", "maxBodySize: 1Mi")))
    };
    assert_eq!(first_change(&with("web", 8080), &with("admin", 8080)), ["backend", "pods"]);
    assert_eq!(first_change(&with("web", 8080), &with("web", 9090)), ["backend", "pods"]);
}

#[test]
fn another_response_of_a_rate_limit_is_a_change() {
    let with =
        |more: &str| two_routes(["p", "p"], &policy("p", &format!("rateLimits: [{{requests: 1, per: 1s}}], {more}")));
    for response in ["rateLimitResponse: {statusCode: 503}", "rateLimitResponse: {headers: false}"] {
        assert_eq!(first_change(&with(""), &with(response)), ["setting", "rate limit response"]);
    }
}

#[test]
fn each_change_that_a_policy_makes_to_messages_is_noticed() {
    let with = |spec: &str| two_routes(["p", "p"], &policy("p", spec));
    let cases = [
        ("rewrite: {regex: '^/old/(.*)', to: /new/$1}", ["target", "path"]),
        ("redirect: {to: 'https://$host$request_uri'}", ["status", "response"]),
        ("requestHeaders: {set: [{name: x-client, template: $remote_addr}]}", ["request_header", "x-client"]),
        ("responseHeaders: {set: [{name: x-host, template: $host}]}", ["response_header", "x-host"]),
        ("responseBody: {replace: [{text: a, with: b}]}", ["setting", "response body"]),
        ("backend: {unverifiedTLS: true}", ["setting", "backend TLS"]),
        ("maxHeadSize: 256Ki", ["setting", "request head size"]),
        ("underscoresInHeaders: true", ["setting", "underscoresInHeaders"]),
        ("https: {redirect: Always}", ["status", "response"]),
        ("accessLog: false", ["setting", "access log"]),
        ("backend: {protocol: HTTP2}", ["setting", "backend protocol"]),
        ("refuseTrace: true", ["added_restriction", "TRACE"]),
    ];
    for (spec, expected) in cases {
        assert_eq!(first_change(&with("maxBodySize: 1Mi"), &with(&format!("maxBodySize: 1Mi, {spec}"))), expected);
    }
}

#[test]
fn variables_that_requests_leave_open_are_compared_by_name() {
    let with = |spec: String| two_routes(["p", "p"], &policy("p", &spec));
    let header = |value: &str| format!("requestHeaders: {{set: [{{name: x-a, {value}}}]}}");
    let target = |to: &str| format!("redirect: {{to: '{to}'}}");
    for (before, after, subject) in [
        (target("/$arg_a"), target("/$arg_b"), "variables in the target"),
        (target("https://$host/"), target("https://$http_host/"), "variables in the target"),
        (header("template: $host"), header("template: $http_host"), "x-a"),
        (header("template: $remote_addr"), header("value: $remote_addr"), "x-a"),
    ] {
        assert_eq!(first_change(&with(before), &with(after))[1], subject);
    }
}

#[test]
fn a_header_that_starts_to_get_the_whole_forwarded_chain_is_a_change() {
    let snippet = "proxy_set_header X-From $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-For $remote_addr;";
    let with = |is_full: bool| {
        let settings = format!(r#"use-forwarded-headers: "true", compute-full-forwarded-for: "{is_full}", hsts:"#);
        yaml(
            &(SHARED.replace("hsts:", &settings) + &OFFICE_INGRESS.replace("proxy_set_header X-Site office;", snippet)),
        )
    };
    assert_eq!(first_change(&with(false), &with(true))[1], "x-from");
}

#[test]
fn an_auth_url_with_a_host_is_described_in_plain_words() {
    let with = |annotation: &str| OFFICE_INGRESS.replace("auth-realm: Office", annotation);
    let (_, report) = report(&with("auth-realm: a"), &with("auth-url: 'https://login.test.example/check'"));
    let expected = "served by this Gateway, if a route in default has that host";
    assert!(report.to_string().contains(expected), "{report:#}");
}

#[test]
fn a_host_that_moves_to_a_gateway_is_compared_with_its_routes() {
    let with = |host: &str, hosts: &str| {
        let ingress = format!(
            "---\n{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{name: app, annotations: \
             {{nginx.ingress.kubernetes.io/allowlist-source-range: 10.0.0.0/8}}}}, spec: {{ingressClassName: edge, rules: \
             [{{host: {host}, http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}]}}}}]}}}}\n\
             ---\n{{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {{name: edge}}, spec: {{\
             controller: meshgate.dev/ingress-controller, parameters: {{apiGroup: meshgate.dev, kind: GatewayParameters, \
             name: edge, namespace: default, scope: Namespace}}}}}}\n\
             ---\n{{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {{name: edge}}, \
             spec: {{ingress: {{movedHosts: {{gateway: web, hosts: [{hosts}]}}}}}}}}\n"
        );
        two_routes(["p", "p"], &(ingress + &policy("p", "maxBodySize: 1Mi")))
    };
    assert_eq!(first_change(&with("a.example", ""), &with("a.example", "a.example"))[0], "lost_restriction");
    let unserved = with("c.example", "c.example");
    assert_eq!(first_change(&with("c.example", ""), &unserved)[0], "status");
    let sides = Sides::new("", "").with("after", unserved);
    let report: Run = meshctl("analyze -f after").current_dir(sides.0.path()).output().unwrap().into();
    assert!(report.stdout.contains("has no route for c.example"), "{}", report.stdout);
}

#[test]
fn settings_are_printed_in_plain_words() {
    let with = |spec: &str| two_routes(["p", "p"], &policy("p", spec));
    let jwt = "jwt: {providers: [{issuer: 'https://login.example', audiences: [shop]}]}";
    for (spec, expected) in [
        ("retry: {attempts: 2, codes: [503], backoff: 100ms}", "attempts 2; codes 503; backoff 100ms"),
        ("backend: {healthCheck: {path: /up}}", "path /up; statuses 200-"),
        ("compression: {}", "gzip"),
        ("externalAuth: {backendRef: {name: login, port: 80}}", "always set cookie true"),
        ("externalAuth: {backendRef: {name: login, port: 80}}", "ForwardAuth"),
        ("externalAuth: {protocol: IngressNginx, backendRef: {name: login, port: 80}}", "IngressNginx"),
        (jwt, "from the header authorization"),
    ] {
        let run = Sides::new("", "").with("before", with("")).with("after", with(spec)).run("before after");
        let has_debug_text = ["Some(", "None", " { "].iter().any(|text| run.stdout.contains(text));
        assert!(run.stdout.contains(expected) && !has_debug_text, "{spec}: {}", run.stdout);
    }
}

#[test]
fn the_condition_that_keeps_a_wildcard_to_one_label_is_covered() {
    let [ingress, routes] =
        [OFFICE_INGRESS, OFFICE_ROUTES].map(|side| side.replace("office.example", "'*.my-office.example'"));
    let with = |regex: &str| {
        let condition = format!("headers: [{{name: host, type: RegularExpression, value: '{regex}'}}]");
        report(&ingress, &replaced(&routes, "value: /print}", &format!("value: /print}}, {condition}"))).1
    };
    let converted = with(r"(?i)^[^.]+\.my-office\.example\.?(:[0-9]*)?$");
    assert!(uncovered(&converted).is_empty(), "{converted:#}");
    assert_eq!(uncovered(&with(r"^[a-z-]+\.my-office\.example$")), [["regex", "*.my-office.example"]]);
}

//! `-f`: what is read, and which mistakes in files are reported.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

const GATEWAY: &str = "\
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: edge}
spec: {controllerName: meshgate.dev/gateway-controller, description: The edge}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: edge
  listeners:
  - name: http
    port: 80
    protocol: HTTP
    hostname: shop.example
";

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: cart}
spec: {selector: {app: cart}, ports: [{name: web, port: 80}]}
";

const SLICE: &str = "\
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: cart, labels: {kubernetes.io/service-name: cart}}
addressType: IPv4
ports: [{name: web, port: 3000}]
endpoints: [{addresses: [127.0.0.2]}]
";

const ROUTE: &str = "\
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: basket
  labels: {tier: staff}
spec:
  parentRefs: [{name: web, sectionName: http}]
  hostnames: [shop.example]
  rules:
  - backendRefs: [{name: cart, port: 80}]
    matches:
    - path: {value: /cart}
";

const INGRESS: &str = "\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: office
  annotations:
    nginx.ingress.kubernetes.io/allowlist-source-range: 10.0.0.0/8
spec:
  ingressClassName: edge
  defaultBackend: {service: {name: cart, port: {name: web}}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: edge}
spec: {controller: meshgate.dev/ingress-controller}
";

/// A folder `in` with valid manifests.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Folder(tempfile::tempdir().unwrap());
        folder
            .with("gateway.yaml", GATEWAY)
            .with("service.yaml", SERVICE)
            .with("slice.yaml", SLICE)
            .with("route.yaml", ROUTE)
    }

    fn with(self, name: &str, content: impl AsRef<[u8]>) -> Self {
        let path = self.0.path().join("in").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
        self
    }

    /// The exit code, stdout and stderr.
    fn run(&self, args: &str, stdin: &str) -> (i32, String, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
        command.args(args.split(' ')).current_dir(self.0.path());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(stdin.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    /// The lines of `analyze` that report this code.
    fn findings(&self, code: &str) -> Vec<String> {
        self.run("analyze -f in", "").1.lines().filter(|line| line.contains(code)).map(str::to_owned).collect()
    }

    #[track_caller]
    fn reports(&self, code: &str, parts: &[&str]) {
        let found = self.findings(code);
        assert!(
            found.len() == 1 && parts.iter().all(|part| found[0].contains(part)),
            "{parts:?}: {:#?}",
            self.findings("MG")
        );
    }

    fn serves(&self) -> bool {
        self.run("explain -f in shop.example/cart", "").1.contains("default/basket")
    }
}

#[test]
fn encodings_and_syntaxes_give_the_same_result() {
    let route: Value = serde_saphyr::from_str(ROUTE).unwrap();
    let other = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "cart"}});
    let list = |items: Value| json!({"apiVersion": "v1", "kind": "List", "items": items});
    let windows = format!("\u{feff}{}", ROUTE.replace('\n', "\r\n"));
    let contents = [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into_bytes(),
        [b"# caf\xe9\n", ROUTE.as_bytes()].concat(),
        format!("\u{feff}{other:#}{route}\n{other}").into_bytes(),
        list(json!([other, list(json!([route])), list(Value::Null)])).to_string().into_bytes(),
    ];
    for (content, name) in contents.iter().flat_map(|content| [(content, "r.yml"), (content, "a/b/c/R.JSON")]) {
        let folder = Folder::new().with("route.yaml", "").with(name, content);
        assert_eq!(folder.findings("MG"), [""; 0]);
        assert!(folder.serves(), "{name}: {content:?}");
    }
    let merged =
        SLICE.replace("[{addresses: [127.0.0.2]}]", "[&a {addresses: [127.0.0.2], conditions: {ready: no}}, {<<: *a}]");
    Folder::new().with("slice.yaml", merged).reports("MG", &["MG0032", "ready"]);
    Folder::new().with("x.json", "{}\n{\"kind\": 1,\n\"kind\": 2}").reports("MG0002", &["kind", "x.json:3"]);
    Folder::new().with("x.yaml", b"kind: Caf\xe9\napiVersion: a/v1\n").reports("MG0001", &["Warning", "x.yaml:1"]);
}

#[test]
fn every_input_is_read_once_and_counted() {
    let public = INGRESS.replace("allowlist-source-range: 10.0.0.0/8", "proxy-body-size: 1m");
    let folder = Folder::new().with("route.yaml", "").with("ingress.txt", public).with("a/b/.draft.yaml", "{");
    symlink("..", folder.0.path().join("in/a/loop")).unwrap();
    symlink("../..", folder.0.path().join("in/a/above")).unwrap();
    let (code, stdout, stderr) = folder.run("analyze -o json -f in/slice.yaml -f in -f - -f in/ingress.txt", ROUTE);
    let report: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((code, &report["findings"]), (0, &json!([])));
    assert_eq!(report["read"], json!({"files": 6, "objects": 7, "ignored": 0, "skipped": ["in/a/b/.draft.yaml"]}));
    assert!(stderr.starts_with("Read 6 files with 7 objects. Skipped") && stderr.contains(".draft.yaml"), "{stderr}");
    assert_eq!(folder.run("analyze -f -", "").0, 2);
    assert_eq!(folder.run("analyze -f nowhere", "").0, 3);
}

#[test]
fn no_mode_hides_a_file_that_cannot_be_read() {
    let folder = Folder::new().with("a/torn.yaml", "spec: [");
    for args in
        ["analyze -n other", "analyze -o name", "analyze --ingress-class x", "explain -o json shop.example/cart"]
    {
        let (code, stdout, stderr) = folder.run(&format!("{args} -f in"), "");
        assert!(code == 1 && (stdout + &stderr).contains("a/torn.yaml:1"), "{args}: {code} {stderr}");
    }
}

#[test]
fn a_named_pipe_or_binary_file_is_reported_in_every_namespace() {
    let folder = Folder::new().with("binary.yaml", [0, 1, 0, 0, 0, 0xff, 0]);
    assert!(Command::new("mkfifo").arg(folder.0.path().join("in/pipe.yaml")).status().unwrap().success());
    let (code, stdout, _) = folder.run("analyze -f in -n other", "");
    assert!(code == 1 && stdout.contains("binary.yaml"), "{code}: {stdout}");
    assert!(stdout.contains("neither a file nor a directory (pipe.yaml"), "{stdout}");
    assert!(folder.serves());
}

#[test]
fn a_field_that_could_widen_a_route_refuses_it() {
    let mistakes = [
        ("matches:", "match:", "did you mean `matches`?", 11),
        ("hostnames:", "hosts:", "`hostnames`", 8),
        ("  rules:", "rules:", "`rules` belongs in spec", 9),
        ("sectionName", "section_name", "`sectionName`", 7),
        ("    matches:\n    - path", "    path", "`path` belongs in spec.rules[].matches[]", 11),
        ("matches:", "when:", "`path` belongs in", 11),
        ("{value: /cart}", "{prefix: /cart}", "path.prefix", 12),
        ("- path:", "- cookie:", "matches[0].cookie", 12),
        ("  labels: {tier: staff}", "  namespce: shop", "`namespace`", 5),
    ];
    for (right, wrong, hint, line) in mistakes {
        let folder = Folder::new().with("route.yaml", ROUTE.replace(right, wrong));
        folder.reports("MG0017", &["Error", hint, &format!("(route.yaml:{line})")]);
        assert!(!folder.serves(), "{wrong}");
    }
    Folder::new()
        .with("gateway.yaml", GATEWAY.replace("hostname", "hostnmae"))
        .reports("MG0017", &["Error", "yaml:15"]);
    for (right, wrong) in [("annotations", "annotation"), ("    nginx", "  nginx"), ("annotations", "labels")] {
        Folder::new().with("i.yaml", INGRESS.replace(right, wrong)).reports("MG0017", &["Error", "office", "with 500"]);
    }
}

#[test]
fn a_mistake_does_not_take_away_other_protection() {
    let folder = Folder::new().with("i.yaml", INGRESS.replace("range", "ranges"));
    folder.reports("MG0017", &["Error", "office", "responds with 500"]);
    assert!(folder.run("explain -f in office.example/", "").1.contains("500"));

    let pod = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: cart\n  example.com/scrape: 'true'\n";
    let found = Folder::new().with("pod.yaml", pod).findings("MG0017");
    assert!(found.len() == 1 && !found[0].contains("left out"), "{found:?}");
}

#[test]
fn the_paths_of_a_rejected_ingress_do_not_fall_to_another() {
    let ingress = |name: &str, host: &str, path: &str| {
        format!(
            "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: {name}, namespace: default, \
             annotations: {{}}}}\nspec: {{ingressClassName: edge, rules: [{{host: {host}, http: {{paths: [\
             {{path: {path}, pathType: Prefix, backend: {{service: {{name: cart, port: {{number: 80}}}}}}}}]}}}}]}}\n"
        )
    };
    let class = INGRESS.split_once("---\n").unwrap().1;
    let with = |admin: String| {
        Folder::new().with("c.yaml", class).with("open.yaml", ingress("open", "a.test", "/")).with("admin.yaml", admin)
    };
    let explain = |folder: &Folder, url: &str| folder.run(&format!("explain -f in {url}"), "");
    for (right, wrong) in [
        ("annotations:", "anotations:"),
        ("namespace:", "namspace:"),
        ("spec:", "spek:"),
        ("ingressClassName:", "ingressClass:"),
        ("rules:", "rule:"),
        ("host:", "hosts:"),
        ("paths:", "path:"),
        ("pathType:", "type:"),
        ("backend:", "backnd:"),
    ] {
        let folder = with(ingress("admin", "a.test", "/admin").replace(right, wrong));
        let (_, stdout, stderr) = explain(&folder, "a.test/admin/users");
        assert!(stdout.contains(": 500 ") && stderr.contains("respond with 500"), "{wrong}: {stdout}{stderr}");
        let (code, stdout, _) = explain(&folder, "a.test/other");
        assert!(code == 1 && stdout.contains("80: ingress/default/open#0"), "{wrong}: {stdout}");
    }
    // It takes neither a path that is served, nor the hosts of others.
    let same = with(ingress("admin", "a.test", "/").replace("annotations:", "anotations:"));
    assert!(explain(&same, "a.test/").1.contains("80: ingress/default/open#0"));
    let hostless = with(ingress("admin", "a.test", "/").replace("host:", "domain:"));
    assert!(!explain(&hostless, "b.test/").1.contains("500"));
}

#[test]
fn a_rejected_namespace_is_not_selected_for_lacking_a_label() {
    for (requirement, labels, serves) in [
        ("{key: zone, operator: NotIn, values: [guest]}", "labels: {other: guest}", true),
        ("{key: zone, operator: NotIn, values: [guest]}", "lables: {zone: guest}", false),
        ("{key: zone, operator: DoesNotExist}", "lables: {zone: guest}", false),
        ("{key: zone, operator: DoesNotExist}", "labels: {a: b}, label: {zone: guest}", false),
        ("{key: kubernetes.io/metadata.name, operator: NotIn, values: [guest]}", "lables: {zone: guest}", true),
    ] {
        let selector = format!("{{from: Selector, selector: {{matchExpressions: [{requirement}]}}}}");
        let folder = Folder::new()
            .with("gateway.yaml", format!("{GATEWAY}    allowedRoutes: {{namespaces: {selector}}}\n"))
            .with("n.yaml", format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: default, {labels}}}\n"));
        assert_eq!(folder.serves(), serves, "{requirement} {labels}");
    }
}

#[test]
fn a_policy_with_a_misspelt_namespace_denies_nothing_elsewhere() {
    let policy = "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: p, namspace: shop}\n\
                  spec: {podSelector: {}}\n";
    let folder = Folder::new().with("p.yaml", policy);
    folder.reports("MG", &["MG0017", "`namespace`", "left out"]);
}

#[test]
fn files_without_endpoints_pass_because_a_cluster_adds_them() {
    let (code, output, _) = Folder::new().with("slice.yaml", "").run("analyze -f in", "");
    assert!(code == 0 && output.contains("MG0032"), "{code}: {output}");
}

#[test]
fn a_policy_with_a_misspelt_selector_denies() {
    let policy = "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: p}\n\
                  spec:\n  ingress:\n  - from:\n    - podSelector: {matchLabel: {a: b}}\n";
    let folder = Folder::new().with("p.yaml", policy);
    folder.reports("MG0017", &["`matchLabels`", "p.yaml:7"]);
    folder.reports("MG0016", &["allows no traffic"]);
}

#[test]
fn other_unknown_fields_are_warnings() {
    for extra in ["    timeout: {request: 1s}\n", "  comment: x\n", "owner: me\n"] {
        let folder = Folder::new().with("route.yaml", format!("{ROUTE}{extra}"));
        folder.reports("MG0017", &["Warning", "route.yaml:13"]);
        assert!(folder.serves());
        let code = |level: &str| folder.run(&format!("analyze -f in --fail-on {level}"), "").0;
        assert_eq!(["warning", "error", "never"].map(code), [1, 0, 0]);
    }
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: default\n  labels:\n    open: true\n";
    let selector = "    allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {open: 'true'}}}}\n";
    let folder = Folder::new().with("n.yaml", namespace).with("gateway.yaml", format!("{GATEWAY}{selector}"));
    folder.reports("MG", &["Warning MG0010", "open", "n.yaml:6"]);
    assert!(folder.serves());
}

#[test]
fn a_policy_of_another_implementation_names_the_routes() {
    let envoy = ("gateway.envoyproxy.io/v1alpha1", "SecurityPolicy");
    let istio = ("security.istio.io/v1", "AuthorizationPolicy");
    let google = ("networking.gke.io/v1", "GCPBackendPolicy");
    let policies = [
        (envoy, "targetRef: {kind: HTTPRoute, name: basket}", true),
        (envoy, "targetRefs: [{kind: Gateway, name: web}]", true),
        (envoy, "targetRefs: [{kind: Gateway, name: web, sectionName: admin}]", false),
        (envoy, "targetSelectors: [{kind: HTTPRoute, matchLabels: {tier: staff}}]", true),
        (envoy, "targetSelectors: [{kind: HTTPRoute, matchLabels: {tier: guest}}]", false),
        (istio, "selector: {matchLabels: {app: cart}}", true),
        (istio, "selector: {matchLabels: {app: bank}}", false),
        (istio, "", true),
        (google, "targetRef: {kind: Service, name: cart}, default: {iap: {enabled: true}}", true),
        (google, "targetRef: {kind: Service, name: cart}, default: {timeoutSec: 1}", false),
    ];
    for ((version, kind), spec, protects) in policies {
        let policy = format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: guard}}\nspec: {{{spec}}}\n");
        let folder = Folder::new().with("p.yaml", policy);
        match protects {
            true => folder.reports("MG", &["Error MG0030 httproute/default/basket", "guard", "p.yaml:1"]),
            false => assert_eq!(folder.findings("Error"), [""; 0], "{spec}"),
        }
    }
}

#[test]
fn a_setting_of_another_implementation_gets_its_replacement() {
    const TO_GATEWAY: &str = "targetRefs: [{kind: Gateway, name: web}]";
    let envoy = "gateway.envoyproxy.io/v1alpha1";
    let hops = "clientIPDetection: {xForwardedFor: {numTrustedHops: 1}}";
    let objects = [
        (
            envoy,
            "SecurityPolicy",
            format!("{TO_GATEWAY}, oidc: {{}}"),
            "Error MG0030",
            "For oidc, use RoutePolicy oidc",
        ),
        (envoy, "ClientTrafficPolicy", format!("{TO_GATEWAY}, {hops}"), "MG0004", "use GatewayParameters trustedHops"),
        (
            envoy,
            "EnvoyPatchPolicy",
            format!("{TO_GATEWAY}, jsonPatches: [{{name: rbac}}]"),
            "Error MG0030",
            "no equivalent",
        ),
        (envoy, "BackendTrafficPolicy", format!("{TO_GATEWAY}, requestBuffer: {{}}"), "Error MG0030", "maxBodySize"),
        ("security.istio.io/v1", "PeerAuthentication", "mtls: {mode: DISABLE}".into(), "MG0004", "meshgate.dev/mesh"),
        (envoy, "EnvoyProxy", "bootstrap: {}".into(), "MG0004", "There is no equivalent for bootstrap"),
        ("traefik.io/v1alpha1", "Middleware", "redirectScheme: {}".into(), "MG0004", "the RequestRedirect filter"),
        ("traefik.io/v1alpha1", "TLSOption", "clientAuth: {}".into(), "MG0004", "the Gateway's tls.frontend"),
        ("networking.istio.io/v1alpha3", "EnvoyFilter", "configPatches: []".into(), "MG0004", "It has no equivalent"),
        ("networking.istio.io/v1", "Sidecar", "outboundTrafficPolicy: {}".into(), "MG0004", "EgressPolicy allow"),
    ];
    for (version, kind, spec, code, advice) in objects {
        let object = format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: other}}\nspec: {{{spec}}}\n");
        Folder::new().with("p.yaml", object).reports("MG", &[code, advice, "p.yaml:1"]);
    }
}

#[test]
fn an_annotation_of_another_implementation_names_the_routes() {
    let ours = "nginx.ingress.kubernetes.io/allowlist-source-range";
    let with = |key: &str| Folder::new().with("i.yaml", INGRESS.replace(ours, key));
    for key in
        ["haproxy.org/allow-list", "traefik.ingress.kubernetes.io/router.middlewares", "nginx.org/basic-auth-secret"]
    {
        with(key).reports("MG", &["Error MG0030 ingress/default/office", key]);
    }
    assert_eq!(with("example.com/author").findings("MG"), [""; 0]);
    let service = SERVICE.replace("{name: cart}", "{name: cart, annotations: {konghq.com/plugins: extra}}");
    let plugin = |name| {
        format!(
            "apiVersion: configuration.konghq.com/v1\nkind: KongPlugin\nmetadata: {{name: extra}}\nplugin: {name}\n"
        )
    };
    let with = |name| Folder::new().with("service.yaml", &service).with("p.yaml", plugin(name));
    with("key-auth").reports("MG", &["MG0030 httproute/default/basket", "service/default/cart"]);
    assert_eq!(with("prometheus").findings("MG"), [""; 0]);
}

#[test]
fn findings_lead_from_a_tutorial_to_a_served_route() {
    let ours = "meshgate.dev/gateway-controller";
    let with = |name, text: &str| Folder::new().with(name, text);
    with("gateway.yaml", GATEWAY.split_once("---\n").unwrap().1).reports("MG0102", &[ours]);
    with("gateway.yaml", &GATEWAY.replace(ours, "example.com/other")).reports("MG", &["MG0031", ours, "default/web"]);
    with("i.yaml", &INGRESS.replace("meshgate.dev", "k8s.io"))
        .reports("MG", &["MG0031", "meshgate.dev/ingress-controller"]);
    with("slice.yaml", "").reports("MG", &["MG0032", "kubernetes.io/service-name: cart", "\"web\""]);
    with("slice.yaml", &SLICE.replace("name: web, ", "")).reports("MG", &["MG0033", "default/cart", "without a name"]);
}

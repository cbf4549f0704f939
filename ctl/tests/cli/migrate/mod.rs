//! `meshctl migrate`, on files and on a cluster that a script stands in for.

mod gateway_api;
mod objects;

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use self::objects::{class, controller, ingress, installation, object, service};

const FORBIDDEN: &str = "Error from server (Forbidden): you cannot list this at the cluster scope";

/// A working directory with objects: all of them in `all.json`, and by kind for the stand-in of kubectl.
struct Place(tempfile::TempDir);

struct Run {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Place {
    fn new(objects: &[Value]) -> Self {
        let place = Place(tempfile::tempdir().unwrap());
        place.write("all.json", &json!({"kind": "List", "items": objects}).to_string());
        for kind in objects.iter().map(|object| object["kind"].as_str().unwrap()) {
            let items = Vec::from_iter(objects.iter().filter(|object| object["kind"] == kind));
            let plural = if kind.ends_with('s') { "es" } else { "s" };
            let list = json!({"kind": "List", "items": items});
            place.write(&format!("{}{plural}.json", kind.to_lowercase()), &list.to_string());
        }
        place
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn meshctl(&self, args: &str) -> Run {
        let path = format!("{}/tests/cli/migrate/bin:/usr/bin:/bin", std::env::var("CARGO_MANIFEST_DIR").unwrap());
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
        command.args(args.split_whitespace()).current_dir(self.0.path()).env("PATH", path).env_remove("MESHCTL_SERVER");
        let output = command.output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Run { code: output.status.code().unwrap(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }

    fn run(&self, args: &str) -> Run {
        self.meshctl(&format!("migrate ingress-nginx {args}"))
    }

    fn report(&self, args: &str) -> Value {
        let run = self.run(&format!("-o json {args}"));
        assert!(run.code < 2, "{}", run.stderr);
        serde_json::from_str(&run.stdout).unwrap()
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn verdicts(report: &Value) -> Vec<String> {
    let line = |it: &Value| format!("{} {}", it["name"].as_str().unwrap(), it["verdict"].as_str().unwrap());
    list(&report["ingresses"]).iter().map(line).collect()
}

/// The subjects of the steps with a severity.
fn subjects<'a>(owner: &'a Value, severity: &str) -> Vec<&'a str> {
    let steps = list(&owner["steps"]).iter().filter(|step| step["severity"] == severity);
    steps.map(|step| step["subject"].as_str().unwrap_or_default()).collect()
}

fn parameters(report: &Value) -> &Value {
    &list(&report["manifests"]).iter().find(|it| it["kind"] == "GatewayParameters").unwrap()["spec"]
}

#[test]
fn the_manifests_reproduce_the_controller_and_serve_its_ingresses() {
    let flags = "--default-backend-service edge/errors --tcp-services-configmap=$(POD_NAMESPACE)/tcp";
    let tcp = object("v1", "ConfigMap", "edge/tcp", json!({"9000": "shop/web:80"}));
    let mut objects = installation(flags, [tcp, service("edge/errors"), service("shop/web"), ingress("shop/a", &[])]);
    objects[3]["spec"]["ports"].as_array_mut().unwrap().push(json!({"name": "db", "port": 9000}));
    let place = Place::new(&objects);
    let report = place.report("-f all.json");
    let named = |name| json!({"namespace": "edge", "name": name});
    let expected = json!({
        "ingress": {
            "configMap": named("nginx"), "tcpServices": named("tcp"), "defaultBackend": named("errors"),
            "sslPassthrough": false,
        },
        "preserveHeaderCase": true,
        "service": {
            "name": "meshgate-nginx", "type": "LoadBalancer", "externalTrafficPolicy": "Local",
            "loadBalancerSourceRanges": ["198.51.100.0/24"], "keepWithoutIngresses": true,
            "annotations": {"lb.example/internal": "yes", "lb.example/timeout": "060"},
        },
    });
    assert_eq!(parameters(&report), &expected);
    assert_eq!(place.report("")["manifests"], report["manifests"], "the cluster gives the same");

    let run = place.run("-f all.json --write class.yaml");
    assert_eq!(run.code, 0, "{}", run.stdout);
    assert!(run.stdout.starts_with("1 Ingress: 1 ready, 0 with differences, 0 blocked.\n"), "{}", run.stdout);
    assert!(run.stdout.contains("configmap/edge/nginx: the new class uses it; `helm uninstall` deletes it"));
    let written = place.read("class.yaml");
    assert_eq!(place.run("-f all.json --write -").stdout, written);
    // kubectl reads YAML 1.1, where these would be a boolean and a number.
    assert!(!written.contains(": yes") && !written.contains(": 060"), "{written}");
    let run = place.meshctl("explain -f all.json -f class.yaml http://shop-a.example/ -o name");
    assert_eq!(run.stdout, "ingress/shop/a\n", "{}", run.stderr);
}

#[test]
fn secrets_are_neither_requested_nor_missed() {
    let mut secure = ingress("shop/secure", &[("auth-type", "basic"), ("auth-secret", "users")]);
    secure["spec"]["tls"] = json!([{"hosts": ["shop-secure.example"], "secretName": "certificate"}]);
    let mut default = ingress("shop/default", &[]);
    default["spec"]["tls"] = json!([{"hosts": ["shop-default.example"]}]);
    let clients = [("auth-tls-secret", "shop/ca"), ("auth-tls-verify-client", "on")];
    let mut clients = ingress("shop/clients", &clients);
    clients["spec"]["tls"] = json!([{"hosts": ["shop-clients.example"], "secretName": "certificate"}]);
    let more = [secure, default, clients, service("shop/web"), ingress("lost/no-service", &[])];
    let place = Place::new(&installation("--default-ssl-certificate=edge/wildcard", more));
    place.write("referencegrants.error", "error: the server doesn't have a resource type \"referencegrants\"");

    let report = place.report("--context prod");
    assert_eq!(
        verdicts(&report),
        ["no-service blocked", "clients ready", "default ready", "secure ready"],
        "{report:#}"
    );
    assert_eq!(parameters(&report)["ingress"]["defaultCertificate"], json!({"namespace": "edge", "name": "wildcard"}));
    assert_eq!(subjects(&report["controllers"][0], "error"), [""; 0], "{report:#}");
    let calls = place.read("calls");
    assert!(calls.lines().all(|call| call.starts_with("--context prod ") && !call.contains("secret")), "{calls}");
    assert_eq!(place.report("-f all.json")["summary"]["ready"], 4, "files may lack Services too");
    assert_eq!(place.report("-n lost")["summary"]["ingresses"], 1);
}

#[test]
fn a_user_of_one_namespace_gets_a_report() {
    let place = Place::new(&[ingress("shop/a", &[]), service("shop/web")]);
    for resource in ["ingresses", "ingressclasses", "deployments", "services"] {
        place.write(&format!("{resource}.error"), FORBIDDEN);
    }
    let run = place.run("");
    assert_eq!(run.code, 3);
    assert!(run.stderr.contains("name one that you may read with -n"), "{}", run.stderr);
    let report = place.report("-n shop");
    assert_eq!(verdicts(&report), ["a ready"], "{report:#}");
    assert!(subjects(&report, "warning").contains(&"deployments.apps"));

    place.write("ingresses.error", "Unable to connect to the server: no route to host");
    let run = place.run("-n shop");
    assert_eq!((run.code, run.stdout.as_str()), (3, ""));
    assert!(run.stderr.contains("no route to host"), "{}", run.stderr);
}

#[test]
fn each_controller_gets_a_class() {
    let flags = "--controller-class example.com/inside --ingress-class inside --enable-ssl-passthrough";
    let with_class = |path, class: &str| {
        let mut ingress = ingress(path, &[]);
        ingress["spec"]["ingressClassName"] = class.into();
        ingress
    };
    let more = [
        controller("DaemonSet", "office/inside", flags),
        class("inside", "example.com/inside"),
        class("vpn", "example.com/inside"),
        class("traefik", "traefik.io/ingress-controller"),
        with_class("shop/a", "nginx"),
        with_class("shop/b", "vpn"),
        with_class("shop/c", "traefik"),
    ];
    let report = Place::new(&installation("", more)).report("-f all.json");
    let served = Vec::from_iter(list(&report["ingresses"]).iter().map(|it| it["new_class"].as_str().unwrap()));
    assert_eq!(served, ["meshgate-nginx", "meshgate-inside"]);
    assert_eq!(report["summary"], json!({"ingresses": 2, "ready": 2, "differs": 0, "blocked": 0, "other": 1}));
    let [.., map, parameters, class] = list(&report["manifests"]) else { return assert_eq!(report, Value::Null) };
    assert_eq!(class["metadata"]["annotations"]["meshgate.dev/also-serves"], "inside,vpn");
    assert_eq!(parameters["spec"]["ingress"], json!({"sslPassthrough": true, "configMap": map["metadata"]}));
}

#[test]
fn flags_that_are_not_reproduced_are_reported() {
    let flags = "--annotations-prefix=proxy.example --watch-namespace $(POD_NAMESPACE) --watch-ingress-without-class \
                 --maxmind-license-key=hunter2 --brand-new=1 --disable-catch-all=false --udp-services-configmap=$(X)/u";
    let mut prefixed = ingress("edge/prefixed", &[]);
    prefixed["metadata"]["annotations"] = json!({"proxy.example/whitelist-source-range": "10.0.0.0/8"});
    let mut classless = ingress("edge/classless", &[]);
    classless["spec"].as_object_mut().unwrap().remove("ingressClassName");
    let more = [prefixed, classless, ingress("shop/unwatched", &[]), ingress("edge/fine", &[])];
    let report = Place::new(&installation(flags, more)).report("-f all.json");
    let controller = &report["controllers"][0];
    assert_eq!(subjects(controller, "error"), ["--annotations-prefix", "--udp-services-configmap"]);
    let warned = ["--brand-new", "--maxmind-license-key", "--watch-namespace"];
    assert_eq!(subjects(controller, "warning"), warned);
    assert_eq!(verdicts(&report), ["prefixed blocked", "unwatched blocked", "classless ready", "fine ready"]);
    assert!(!report.to_string().contains("hunter2"));
}

#[test]
fn the_new_class_serves_ingresses_without_a_class_only_if_the_controller_did() {
    let mut classless = ingress("shop/classless", &[]);
    classless["spec"].as_object_mut().unwrap().remove("ingressClassName");
    for (flags, expected, ready) in [("--watch-ingress-without-class", "nginx,<none>", 2), ("", "nginx", 1)] {
        let report =
            Place::new(&installation(flags, [classless.clone(), ingress("shop/a", &[])])).report("-f all.json");
        let class = list(&report["manifests"]).last().unwrap();
        assert_eq!(class["metadata"]["annotations"]["meshgate.dev/also-serves"], expected);
        assert_eq!(report["summary"]["ready"], ready, "{report:#}");
    }
}

#[test]
fn what_behaves_as_in_ingress_nginx_is_ready() {
    let on_shared_host = |name: &str, path: &str, annotations: &[(&str, &str)]| {
        let mut ingress = ingress(name, annotations);
        ingress["spec"]["rules"][0]["host"] = "shared.example".into();
        ingress["spec"]["rules"][0]["http"]["paths"][0]["path"] = path.into();
        ingress
    };
    let with_header_from = |variable: &str| {
        ingress("shop/a", &[("configuration-snippet", &format!("proxy_set_header X-From {variable};"))])
    };
    let root = on_shared_host("shop/root", "/", &[]);
    let redirect = on_shared_host("shop/a", "/old", &[("permanent-redirect", "https://new.example/")]);
    let regex = on_shared_host("shop/a", "/api/v[12]", &[("use-regex", "true")]);
    let neighbor = on_shared_host("shop/regex", "/api/v[12]", &[("use-regex", "true")]);
    let office = ("allowlist-source-range", "10.0.0.0/8");
    let rpc = ingress("shop/rpc", &[("backend-protocol", "GRPC")]);
    let cases = [
        (vec![redirect.clone(), root.clone()], "ready"),
        (vec![redirect], "differs"),
        (vec![regex.clone(), root], "ready"),
        (vec![regex, on_shared_host("shop/plain", "/docs", &[])], "ready"),
        (vec![neighbor.clone(), on_shared_host("shop/a", "/docs", &[])], "differs"),
        (vec![neighbor.clone(), on_shared_host("shop/a", "/docs", &[office])], "ready"),
        (vec![neighbor, on_shared_host("shop/a", "/(docs|help)", &[office])], "differs"),
        (vec![ingress("shop/a", &[]), rpc.clone()], "ready"),
        (vec![ingress("shop/a", &[("auth-url", "http://web.shop.svc.cluster.local/check")]), rpc], "differs"),
        (vec![on_shared_host("shop/a", "/api/", &[])], "ready"),
        (vec![ingress("shop/a", &[("app-root", "/home")])], "ready"),
        (vec![ingress("shop/a", &[("ssl-protocols", "TLSv1.3")])], "ready"),
        (vec![ingress("shop/a", &[("enable-opentracing", "true")])], "differs"),
        (
            vec![ingress("shop/a", &[("configuration-snippet", "if ($http_x_forwarded_for) { return 403; }")])],
            "differs",
        ),
        (vec![with_header_from("$http_x_forwarded_for")], "differs"),
        (vec![with_header_from("$http_x_original_forwarded_for")], "ready"),
        (vec![with_header_from("$proxy_add_x_forwarded_for")], "ready"),
    ];
    for (ingresses, verdict) in cases {
        let report = Place::new(&installation("", ingresses)).report("-f all.json");
        assert!(verdicts(&report).contains(&format!("a {verdict}")), "{:#}", report["ingresses"]);
    }
}

#[test]
fn an_external_name_for_another_namespace_gets_a_grant() {
    let spec = json!({"type": "ExternalName", "externalName": "real.bank.svc.cluster.local", "ports": [{"port": 80}]});
    let more = [object("v1", "Service", "shop/web", spec), service("bank/real"), ingress("shop/a", &[])];
    let report = Place::new(&installation("", more)).report("-f all.json");
    assert_eq!(verdicts(&report), ["a ready"]);
    let grant = &report["manifests"][0];
    assert_eq!(grant["metadata"]["namespace"], "bank");
    assert_eq!(grant["spec"]["from"], json!([{"group": "networking.k8s.io", "kind": "Ingress", "namespace": "shop"}]));
    assert_eq!(grant["spec"]["to"], json!([{"group": "", "kind": "Service", "name": "real"}]));
}

#[test]
fn a_snippet_with_auth_request_is_pointed_to_auth_url() {
    let snippets = [
        ("configuration-snippet", "auth_request /check;"),
        ("server-snippet", "location /check { proxy_pass http://a; }"),
    ];
    for snippet in snippets {
        let report = Place::new(&installation("", [ingress("shop/a", &[snippet])])).report("-f all.json");
        assert!(report["ingresses"][0]["steps"].to_string().contains("the annotation auth-url"), "{report:#}");
    }
}

#[test]
fn an_address_or_a_dns_name_is_not_claimed_twice() {
    let mut objects = installation("", [ingress("shop/a", &[])]);
    objects[3]["metadata"]["annotations"] = json!({"external-dns.alpha.kubernetes.io/hostname": "shop.example"});
    objects[3]["spec"]["loadBalancerIP"] = "198.51.100.7".into();
    let report = Place::new(&objects).report("-f all.json");
    let service = parameters(&report)["service"].to_string();
    assert!(!service.contains("shop.example") && !service.contains("198.51.100.7"), "{service}");
    assert_eq!(subjects(&report["controllers"][0], "warning").len(), 2);
}

#[test]
fn permissions_are_granted_only_where_they_are_needed() {
    let outside = object("v1", "Service", "old/web", json!({"type": "ExternalName", "externalName": "old.example"}));
    let login = ingress("shop/login", &[("auth-url", "http://oauth.sso.svc.cluster.local:4180/check")]);
    let report = Place::new(&installation("", [login])).report("-f all.json");
    assert_eq!(verdicts(&report), ["login ready"], "{report:#}");
    assert_eq!(parameters(&report)["ingress"]["authServices"], json!([{"namespace": "sso", "name": "oauth"}]));
    assert_eq!(parameters(&report)["externalBackends"], Value::Null);

    let more = [outside, ingress("old/proxy", &[])];
    let report = Place::new(&installation("", more.clone())).report("-f all.json");
    assert_eq!(verdicts(&report), ["proxy ready"], "{report:#}");
    assert_eq!(parameters(&report)["externalBackends"]["enabled"], true);
    let report = Place::new(&installation("--disable-svc-external-name", more)).report("-f all.json");
    assert_eq!(verdicts(&report), ["proxy blocked"]);
    assert_eq!(parameters(&report)["externalBackends"], Value::Null);

    // The name may have a private address.
    let login = ingress("shop/login", &[("auth-url", "https://login.corp.example/check")]);
    let report = Place::new(&installation("", [login])).report("-f all.json");
    assert_eq!(parameters(&report)["externalBackends"]["enabled"], true, "{report:#}");
}

#[test]
fn copies_outlive_the_controllers_config_maps() {
    let headers = object("v1", "ConfigMap", "edge/headers", json!({"X-Team": "shop"}));
    let mut objects = installation("", [headers, ingress("shop/a", &[])]);
    objects[2]["data"] = json!({"add-headers": "edge/headers", "whitelist-source-range": "10.0.0.0/8"});
    let place = Place::new(&objects);
    let run = place.run("-f all.json --copy-config-maps --write class.yaml");
    assert_eq!(run.code, 0, "{}", run.stdout);
    let written = place.read("class.yaml");
    assert!(!written.contains("edge") && written.contains("X-Team: shop"), "{written}");
    assert!(written.contains("add-headers: meshgate-system/meshgate-nginx-add-headers"), "{written}");
}

#[test]
fn ports_that_were_closed_are_reported() {
    let tcp = object("v1", "ConfigMap", "edge/tcp", json!({"5432": "shop/web:80"}));
    let mut objects = installation("--tcp-services-configmap=edge/tcp", [tcp, ingress("shop/a", &[])]);
    objects[3]["spec"]["ports"] = json!([{"name": "https", "port": 443}]);
    let run = Place::new(&objects).run("-f all.json --write -");
    assert_eq!(run.code, 1);
    for line in ["Error service/edge/nginx spec.ports: has no TCP port 5432", "has no TCP port 80,"] {
        assert!(run.stderr.contains(line), "{}", run.stderr);
    }
    assert!(!run.stderr.contains("port 443"), "{}", run.stderr);
}

#[test]
fn an_ingress_in_a_file_gets_the_default_class() {
    let classless = |path| {
        let mut ingress = ingress(path, &[]);
        ingress["spec"].as_object_mut().unwrap().remove("ingressClassName");
        ingress
    };
    let mut stored = classless("shop/stored");
    stored["metadata"]["uid"] = "1".into();
    let mut objects = installation("", [classless("shop/new"), stored]);
    objects[0]["metadata"]["annotations"] = json!({"ingressclass.kubernetes.io/is-default-class": "true"});
    assert_eq!(verdicts(&Place::new(&objects).report("-f all.json")), ["stored blocked", "new ready"]);
}

#[test]
fn an_annotated_ingress_of_an_unknown_class_is_not_left_out_silently() {
    let of_class = |path, class: &str| {
        let mut ingress = ingress(path, &[("ssl-redirect", "false")]);
        ingress["spec"]["ingressClassName"] = class.into();
        ingress
    };
    let more = [class("other", "example.com/other"), of_class("shop/a", "other"), of_class("shop/b", "internal")];
    let report = Place::new(&installation("", more.into_iter().chain([ingress("shop/c", &[])]))).report("-f all.json");
    assert_eq!(subjects(&report, "warning"), ["Ingress shop/b"], "{report:#}");
}

#[test]
fn an_annotation_that_the_controller_ignored_is_reported() {
    let more = [ingress("shop/a", &[("app-root", "/start")])];
    let report = Place::new(&installation("--annotations-prefix=proxy.example", more)).report("-f all.json");
    assert_eq!(verdicts(&report), ["a differs"], "{report:#}");
}

#[test]
fn network_policies_keep_their_meaning_in_the_new_class() {
    let policy = |path, source: Value| {
        let spec = json!({"podSelector": {}, "ingress": [{"from": [source]}]});
        object("networking.k8s.io/v1", "NetworkPolicy", path, spec)
    };
    let more = [
        policy("shop/home", json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "edge"}}})),
        policy("shop/pods", json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "nginx"}}})),
        policy("shop/other", json!({"namespaceSelector": {"matchLabels": {"role": "edge"}}})),
        ingress("shop/a", &[]),
    ];
    let report = Place::new(&installation("", more.clone())).report("-f all.json");
    assert_eq!(subjects(&report["controllers"][0], "warning"), ["NetworkPolicy shop/other"]);

    let home =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "edge", "labels": {"role": "edge"}}});
    let report = Place::new(&installation("", more.into_iter().chain([home]))).report("-f all.json");
    assert!(subjects(&report["controllers"][0], "warning").is_empty());
    let namespace = json!({"kubernetes.io/metadata.name": "edge", "role": "edge"});
    assert_eq!(
        parameters(&report)["networkPolicy"],
        json!({"namespaceLabels": namespace, "podLabels": {"app": "nginx"}})
    );
}

#[test]
fn users_text_stays_text() {
    let hostile = "<img src=x>|[a](http://evil.example)\u{1b}[2J\n# `b`";
    let mut odd = ingress("shop/odd", &[]);
    odd["metadata"]["annotations"] = json!({format!("proxy.example/{hostile}"): "1"});
    let place = Place::new(&installation("--annotations-prefix=proxy.example", [odd]));
    assert!(!place.run("-f all.json").stdout.contains('\u{1b}'));
    let markdown = place.run("-f all.json -o markdown").stdout;
    let row = markdown.lines().last().unwrap();
    assert!(row.starts_with("| shop | odd | blocked | Error "), "{markdown}");
    assert!(row.contains(r"\<img src=x\>\|\[a\](http\://evil.example)"), "{row}");
    assert_eq!(row.replace(r"\|", "").matches('|').count(), 5, "{row}");
}

#[test]
fn exit_codes() {
    let place = Place::new(&installation("--enable-ssl-chain-completion", [ingress("shop/a", &[])]));
    let codes = ["warning", "error", "never"].map(|level| place.run(&format!("-f all.json --fail-on {level}")).code);
    assert_eq!(codes, [1, 0, 0]);
    place.write("broken.yaml", "kind: [");
    assert_eq!(place.run("-f all.json -f broken.yaml --fail-on error").code, 1);
    assert_eq!(place.run("-f services.json").code, 2, "there is nothing to migrate");
    assert_eq!(place.meshctl("analyze -f all.json -o markdown").code, 2);
    assert_eq!(place.run("-f nowhere").code, 3);
}

//! `meshctl bug-report`.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use super::site::{NODES, Site};
use crate::fake;

/// Writes a report and returns its files, by their paths below its one folder.
fn collect(site: &Site) -> BTreeMap<String, String> {
    let run = site.run("bug-report -f report.tar.gz");
    assert_eq!(run.code, 0, "{}", run.stderr);
    let file = fs::File::open(site.path("report.tar.gz")).unwrap();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(file)).entries().unwrap() {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        let path = String::from_utf8(entry.path_bytes().into_owned()).unwrap();
        let (folder, path) = path.split_once('/').unwrap();
        assert!(folder.starts_with("meshgate-bug-report-"), "{folder}");
        assert!(files.insert(path.to_owned(), text).is_none(), "{path} is there twice");
    }
    files
}

fn plant_in_cluster(site: &mut Site) {
    let header = json!([{"name": "x-key", "value": "PLANTED"}]);
    let route = json!({
        "metadata": {"name": "cart", "annotations": {"kubectl.kubernetes.io/last-applied-configuration": "PLANTED"}},
        "spec": {"hostnames": ["shop.example"], "newField": "PLANTED", "rules": [{
            "matches": [{"path": {"type": "PathPrefix", "value": "/cart"}, "headers": header, "queryParams": header}],
            "filters": [
                {"requestHeaderModifier": {"set": header, "add": header}},
                {"urlRewrite": {"path": {"replaceFullPath": "/a?key=PLANTED"}}},
            ],
        }]},
        "status": {"parents": [{"conditions": [{"message": "\"PLANTED\" is not a header value"}]}]},
    });
    site.list("httproutes").push(route);
    site.list("ingresses").push(json!({"metadata": {"name": "shop", "annotations": {
        "nginx.ingress.kubernetes.io/auth-url": "https://user:PLANTED@auth.example/?key=PLANTED",
        "nginx.ingress.kubernetes.io/configuration-snippet": "proxy_set_header X-Key PLANTED;",
        "nginx.ingress.kubernetes.io/canary-by-header-value": "PLANTED",
        "nginx.ingress.kubernetes.io/backend-protocol": "GRPC",
        "name": "PLANTED",
    }}}));
    let container = json!({
        "env": [{"name": "OTEL_HEADERS", "value": "PLANTED"}], "command": ["sh", "-c", "login PLANTED"],
        "args": ["--key=PLANTED", "--pin", "PLANTED"], "readinessProbe": {"httpGet": {"httpHeaders": header}},
    });
    site.list("pods")[0]["spec"]["containers"] = json!([container]);
    site.list("pods")[0]["status"]["containerStatuses"][0]["restartCount"] = 1.into();
    site.list("daemonsets")[0]["spec"]["template"]["spec"]["containers"] = json!([container]);
    site.list("gateways")[0]["spec"]["infrastructure"] = json!({"annotations": {"example.com/key": "PLANTED"}});
    site.list("events").push(json!({"message": "failed to pull https://registry.example/v2?signature=PLANTED"}));
    site.write("nodes.error", "Unable to connect to https://admin:PLANTED@api.example:6443");
    let log = [
        "INFO meshgate: started",
        "WARN meshgate: exporter sent Authorization: Bearer PLANTED",
        "WARN meshgate: Ingress shop/shop: `PLANTED` is not a directive code=\"MG0015\"",
        "-----BEGIN PRIVATE KEY-----\nPLANTED\n-----END PRIVATE KEY-----",
        r#"{"ts":1.5,"kind":"http","reporter":"gateway","path":"/reset/PLANTED"}"#,
    ];
    site.write("log", &log.join("\n"));
}

#[test]
fn planted_credentials_are_left_out() {
    let mut site = Site::new();
    plant_in_cluster(&mut site);
    site.admin.routes.lock().unwrap().routes[0].matches = "GET x-key:Bearer PLANTED ?key=PLANTED".into();
    site.admin.routes.lock().unwrap().routes[1].policies = "retry 2x, hash by PLANTED$host".into();
    site.admin.findings = fake::mesh::findings();
    let findings = &mut site.admin.findings.findings;
    (findings[0].code, findings[0].message) = ("MG0002".into(), "3 | password PLANTED".into());
    findings[1].message = "\"PLANTED\" is not allowed".into();
    site.inspected().configuration = "traces:\n  endpoint: https://u:PLANTED@otel.example:4317?k=PLANTED\n".into();

    let files = collect(&site);
    for (path, text) in &files {
        assert!(!text.contains("PLANTED"), "{path}: {text}");
        assert!(!path.ends_with(".json") || serde_json::from_str::<Value>(text).is_ok(), "{path}");
        assert!(path == "README.txt" || files["README.txt"].contains(path), "{path}");
    }
    for (path, kept) in [
        ("versions.txt", "node-c"),
        ("doctor.txt", "MG0201 gatewayclass/meshgate: [redacted] is not allowed"),
        ("mesh/routes.json", "\"GET [redacted]\""),
        ("mesh/routes.json", "cart:8080 90%"),
        ("nodes/node-b/metrics.txt", "meshgate_leader 0"),
        ("nodes/node-b/configuration.yaml", "https://otel.example:4317"),
        ("cluster/httproutes.json", "\"/cart\""),
        ("cluster/httproutes.json", "\"x-key\""),
        ("cluster/ingresses.json", "\"GRPC\""),
        ("cluster/gateways.json", "192.0.2.7"),
        ("cluster/pods.json", "OTEL_HEADERS"),
        ("cluster/events.json", "failed to pull"),
        ("logs/gateway-a/meshgate.previous.log", "INFO meshgate: started"),
        ("README.txt", "cluster/nodes.json: kubectl: Unable to connect to https://api.example:6443"),
    ] {
        assert!(files[path].contains(kept), "{path} lacks {kept}: {}", files[path]);
    }
    let calls = fs::read_to_string(site.path("calls")).unwrap();
    assert!(!calls.contains("secret") && !calls.contains("configmap"), "{calls}");
}

#[test]
fn names_from_peers_stay_in_their_folder() {
    let long = "x".repeat(5000);
    let names = ["../../escape", "/etc/passwd", "..", "", "a/b", "a\\b", "-rf\x1b[2J\u{202e}", &long];
    let files = collect(&Site::with_nodes(NODES.into_iter().chain(names).map(str::to_owned).collect()));
    let paths = Vec::from_iter(files.keys().filter(|path| path.contains("metrics.txt")));
    assert_eq!(paths.len(), NODES.len() + names.len(), "{paths:?}");
    for path in paths {
        let parts = Vec::from_iter(path.split('/'));
        assert!(parts.len() == 3 && parts[0] == "nodes" && !parts[1].starts_with(['.', '-']), "{path}");
        assert!(path.len() < 200 && path.bytes().all(|byte| byte.is_ascii_graphic()), "{path}");
    }
    assert!(files.values().all(|text| !text.contains(['\x1b', '\u{202e}'])));
}

#[test]
fn what_is_missing_is_listed() {
    let mut site = Site::new();
    site.inspected().older = vec!["node-c"];
    site.write("logs.error", "Error from server (Forbidden): no logs for you");
    let readme = collect(&site).remove("README.txt").unwrap();
    for line in [
        "nodes/node-c: it runs an older version",
        "part of mesh/endpoints.json: node-c runs an older version",
        "logs/gateway-b/meshgate.log: kubectl: Error from server (Forbidden)",
    ] {
        assert!(readme.contains(line), "{line}: {readme}");
    }

    let site = Site::new();
    site.write("port-forward.error", "error: pod is not running");
    let files = collect(&site);
    assert!(files["README.txt"].contains("mesh/ and nodes/: no peer responds"), "{}", files["README.txt"]);
    assert!(files.contains_key("logs/gateway-a/meshgate.log"));
}

#[test]
fn a_long_log_keeps_its_end() {
    let mut site = Site::new();
    site.list("pods").truncate(1);
    let access_log = format!("{{\"reporter\":\"gateway\",\"path\":\"{}\"}}\n", "/".repeat(1 << 10)).repeat(5 << 10);
    site.write("log", &format!("first\n{access_log}last\n"));
    let files = collect(&site);
    assert!(files["logs/gateway-a/meshgate.log"].starts_with("last\n"));
    assert!(files["README.txt"].contains("the start of logs/gateway-a/meshgate.log"));
}

#[test]
fn nothing_is_overwritten() {
    let site = Site::new();
    site.write("mine", "precious");
    std::os::unix::fs::symlink(site.path("target"), site.path("link")).unwrap();
    for name in ["mine", "link"] {
        let run = site.run(&format!("bug-report -f {name}"));
        assert!(run.code == 2 && run.stderr.contains(&format!("{name} exists")), "{}", run.stderr);
    }
    assert_eq!(fs::read_to_string(site.path("mine")).unwrap(), "precious");
    assert!(!site.path("target").exists());
    assert_eq!(site.run("bug-report -f no/folder.tar.gz").code, 3);
}

//! Keeps `meshctl.md` and `gateway-api.md` in `docs/reference` in step with the code.
//! `UPDATE=1 cargo test --workspace --test reference` rewrites their generated parts.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

#[path = "../../node/tests/reference/page.rs"]
mod page;

use std::process::Command;

use meshgate_core::compile::features;
use meshgate_core::object::ObjectKind;
use serde_json::{Value, json};

use page::{Page, code_list, help, help_table, table};

const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");
const V1: &str = "gateway.networking.k8s.io/v1";

#[test]
fn the_meshctl_page_matches_the_help() {
    let overview = help(MESHCTL, &[]);
    let (commands, global) = (command_sections(&[]), help_table(&overview, &["Global options:"]));
    assert!(!commands.is_empty() && !global.is_empty(), "{overview}");
    let exit_codes = overview[overview.find("Exit codes:").unwrap()..].trim_end();
    let mut page = Page::open("meshctl.md");
    page.fill("commands", &commands);
    page.fill("overview", &format!("{global}\n```text\n{exit_codes}\n```"));
    page.assert_current();
}

/// A section for the command at `path`, or for each command below it, without the global options.
fn command_sections(path: &[&str]) -> String {
    let text = help(MESHCTL, path);
    let lines = text.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // Lines that continue a description are indented further.
    let names = lines.filter(|line| !line.starts_with("   ")).filter_map(|line| line.split_whitespace().next());
    // A command with a flattened help has a heading for each subcommand instead.
    let heading = format!("meshctl {} ", path.join(" "));
    let names = names.chain(text.lines().filter_map(|line| line.strip_prefix(&heading)?.strip_suffix(':')));
    let below =
        String::from_iter(names.filter(|name| *name != "help").map(|name| command_sections(&[path, &[name]].concat())));
    if !below.is_empty() {
        return below;
    }
    let purpose = Vec::from_iter(text.lines().take_while(|line| !line.is_empty())).join(" ");
    let flags = help_table(&text, &["Arguments:", "Options:"]);
    let separator = if flags.is_empty() { "" } else { "\n" };
    format!("### meshctl {}\n\n{}.\n\n{flags}{separator}", path.join(" "), purpose.trim_end_matches('.'))
}

/// A valid class, Gateway, route and Service, by kind.
fn valid_objects() -> Value {
    let object = |version: &str, kind: &str, spec: Value| json!({"apiVersion": version, "kind": kind, "metadata": {"name": "a"}, "spec": spec});
    json!({
        "GatewayClass": object(V1, "GatewayClass", json!({"controllerName": "meshgate.dev/gateway-controller"})),
        "Gateway": object(V1, "Gateway", json!({
            "gatewayClassName": "a", "listeners": [{"name": "a", "port": 80, "protocol": "HTTP"}],
        })),
        "HTTPRoute": object(V1, "HTTPRoute", json!({
            "parentRefs": [{"name": "a"}], "rules": [{"backendRefs": [{"name": "a", "port": 80}]}],
        })),
        "Service": object("v1", "Service", json!({"clusterIP": "10.96.0.9", "ports": [{"port": 80}]})),
        "EndpointSlice": {
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": "a", "labels": {"kubernetes.io/service-name": "a"}},
            "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.0.0.9"]}],
        },
    })
}

/// Each gap on the page, with an edit of the valid objects that uses it: a JSON pointer and the fields to set there.
fn gaps() -> Vec<(&'static str, &'static str, Value)> {
    const RULE: &str = "/HTTPRoute/spec/rules/0";
    const BACKEND: &str = "/HTTPRoute/spec/rules/0/backendRefs/0";
    let auth = json!({"protocol": "HTTP", "backendRef": {"name": "a", "port": 80}, "http": {}, "forwardBody": {"maxSize": 2 << 20}});
    let extension = |group: &str, kind: &str| json!({"filters": [{"type": "ExtensionRef", "extensionRef": {"group": group, "kind": kind, "name": "a"}}]});
    let experimental = |kind: &str, spec: Value| {
        let version = "gateway.networking.x-k8s.io/v1alpha1";
        json!({kind: {"apiVersion": version, "kind": kind, "metadata": {"name": "a"}, "spec": spec}})
    };
    let backend = |protocol: &str, port: Value| {
        let pods = json!({"matchLabels": {"app": "a"}});
        experimental(
            "XBackend",
            json!({"type": "EndpointSelector", "endpointSelector": pods, "protocol": protocol, "port": port}),
        )
    };
    let attributes =
        Vec::from_iter((0..65).map(|n| json!({"name": format!("a{n}"), "sourceType": "Literal", "literalValue": "a"})));
    let telemetry = json!({
        "targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "a"}],
        "tracing": {"mode": "Enabled", "provider": {"backendRef": {"name": "a", "port": 80}}, "attributes": attributes},
    });
    let tcp_route = json!({"apiVersion": V1, "kind": "TCPRoute", "metadata": {"name": "a"}, "spec": {
        "parentRefs": [{"group": "", "kind": "Service", "name": "a", "port": 80}],
        "rules": [{"backendRefs": [{"name": "a", "port": 80}]}],
    }});
    vec![
        ("ExtensionRef to another kind than [RoutePolicy](route-policy.md)", RULE, extension("example.com", "Filter")),
        ("ExtensionRef on a backendRef", BACKEND, extension("meshgate.dev", "RoutePolicy")),
        ("forwardBody.maxSize above 1 MiB", RULE, json!({"filters": [{"type": "ExternalAuth", "externalAuth": auth}]})),
        ("Custom listener protocols", "/Gateway/spec/listeners/0", json!({"protocol": "example.com/sctp"})),
        ("XBackend with protocol: MCP", "", backend("MCP", json!({"number": 80}))),
        ("XBackend without port.number", "", backend("HTTP", json!({}))),
        ("More than 64 tracing.attributes", "", experimental("XTelemetryPolicy", telemetry)),
        (
            "Backends other than Services, XBackends, ServiceImports and InferencePools",
            BACKEND,
            json!({"group": "example.com", "kind": "Bucket"}),
        ),
        (
            "ExternalName Services, and XBackends with a hostname",
            "/Service",
            json!({"spec": {
                "type": "ExternalName", "externalName": "a.example", "ports": [{"port": 80}],
            }}),
        ),
        ("TCPRoute, TLSRoute or UDPRoute with a Service as parent", "", json!({"TCPRoute": tcp_route})),
    ]
}

/// The codes that `meshctl analyze` reports for the objects.
fn finding_codes(objects: &Value) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    for (kind, object) in objects.as_object().unwrap() {
        std::fs::write(directory.path().join(format!("{kind}.yaml")), object.to_string()).unwrap();
    }
    let output = Command::new(MESHCTL).args(["analyze", "-o", "json", "-f"]).arg(directory.path()).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    report["findings"].as_array().unwrap().iter().map(|finding| finding["code"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn the_gateway_api_page_matches_the_kinds_features_and_gaps() {
    let mut page = Page::open("gateway-api.md");
    let kinds = ObjectKind::ALL.iter().filter(|kind| kind.is_supported()).map(|kind| {
        let group = if kind.group().is_empty() { "core".to_owned() } else { format!("`{}`", kind.group()) };
        [kind.name().to_owned(), group, code_list(kind.versions())]
    });
    page.fill("kinds", &table(["Kind", "API group", "Versions"], kinds));
    for (name, features) in [("class features", features::SUPPORTED), ("mesh features", features::MESH)] {
        page.fill(name, &String::from_iter(features.iter().map(|feature| format!("- `{feature}`\n"))));
    }
    page.assert_current();

    assert_eq!(finding_codes(&valid_objects()), [""; 0]);
    page.assert_lists("Gap", gaps().iter().map(|(gap, ..)| *gap));
    let rows = page.rows("Gap");
    for (gap, pointer, fields) in gaps() {
        let mut objects = valid_objects();
        objects.pointer_mut(pointer).unwrap().as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let documented = &rows.iter().find(|row| row[0] == gap).unwrap()[1];
        let reported = finding_codes(&objects);
        assert!(
            reported.iter().any(|code| documented.contains(code)),
            "{gap}: the page says {documented}, meshctl reports {reported:?}"
        );
    }
}

#[test]
fn meshctl_never_calls_the_facade() {
    meshgate_testkit::facade::assert_not_linked(env!("CARGO_BIN_EXE_meshctl").as_ref());
}

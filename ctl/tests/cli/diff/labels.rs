//! What the labels of nodes and namespaces decide.

use std::fs;

use serde_json::Value;

use super::objects::{replaced, yaml};
use super::{Sides, changes, report};

const SITE: &str = "
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: nodes}, spec: {controllerName: meshgate.dev/gateway-controller, parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: nodes, namespace: default}}}
{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {name: nodes}, spec: {nodeSelector: {matchLabels: {role: edge}}, networkPolicy: {namespaceLabels: {a: b}, podLabels: {c: d}}}}
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web}, spec: {gatewayClassName: nodes, listeners: [{name: http, port: 80, protocol: HTTP}]}}
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: cart}, spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: cart, port: 80}]}]}}
{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: {team: red}}}
{apiVersion: v1, kind: Service, metadata: {name: cart}, spec: {clusterIP: 10.96.0.9, trafficDistribution: PreferSameZone, selector: {app: cart}, ports: [{name: http, port: 80}]}}
";

/// The folders `old` and `new`, which differ only in their `node-labels`.
fn folders(old: &str, new: &str) -> Sides {
    let mut sides = Sides::new(SITE, SITE);
    for (name, labels) in [("old", old), ("new", new)] {
        fs::create_dir(sides.0.path().join(name)).unwrap();
        sides = sides.with(&format!("{name}/site.yaml"), yaml(SITE)).with(&format!("{name}/node-labels"), labels);
    }
    sides
}

#[test]
fn node_labels_matter_if_they_change_a_gateways_nodes_or_a_zone() {
    let moved = ["changed_restriction", "*", "nodes of gateway/default/web"];
    for (labels, expected) in [
        ("a\nb role=edge", vec![moved]),
        ("", vec![moved]),
        ("a role=edge topology.kubernetes.io/zone=west", vec![["setting", "*", "zone of node/a"]]),
        ("a role=edge rack=7\nb", vec![]),
    ] {
        let run = folders("a role=edge", labels).run("old new --strict -o json");
        let report: Value = serde_json::from_str(&run.stdout).unwrap();
        assert_eq!(changes(&report), expected, "{labels}");
        assert_eq!(run.code, i32::from(!expected.is_empty()), "{report:#}");
    }
}

#[test]
fn unknown_nodes_are_not_covered() {
    let sides = folders("a role=edge", "");
    assert_eq!(sides.run("old after").code, 0);
    let run = sides.run("old after --strict");
    assert_eq!(run.code, 1);
    assert!(run.stdout.contains("the nodes of gateway/default/web were not compared"), "{}", run.stdout);
}

#[test]
fn malformed_node_labels_fail_the_comparison() {
    let run = folders("a role=edge", "a role").run("old new");
    assert_eq!(run.code, 1);
    assert!(run.stdout.contains("MG0213 new/node-labels: line 1"), "{}", run.stdout);
}

#[test]
fn other_labels_of_a_namespace_are_a_changed_restriction() {
    // Policies select by these labels only while the mesh is in use.
    let site = replaced(SITE, "team: red", "meshgate.dev/mesh: strict, team: red");
    let (_, report) = report(&site, &replaced(&site, "team: red", "team: blue"));
    assert_eq!(changes(&report), [["changed_restriction", "*", "labels of namespace/default"]]);
    assert_eq!(
        report["changes"][0]["after"],
        "[kubernetes.io/metadata.name=default, meshgate.dev/mesh=strict, team=blue]"
    );
}

#[test]
fn a_services_preference_for_its_zone_is_a_setting() {
    let (_, report) = report(SITE, &replaced(SITE, "trafficDistribution: PreferSameZone, ", ""));
    assert_eq!(changes(&report), [["setting", "*", "traffic distribution of service/default/cart"]]);
}

#[test]
fn leaving_the_mesh_or_exempting_a_port_changes_a_restriction() {
    let strict = "{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: {meshgate.dev/mesh: strict}}}
{apiVersion: v1, kind: Pod, metadata: {name: cart, annotations: {}}, spec: {nodeName: a}, status: {phase: Running, podIP: 10.1.1.1}}";
    let (_, left) = report(strict, &replaced(strict, "meshgate.dev/mesh: strict", ""));
    for subject in ["enrollment of namespace/default", "enrollment of pod/default/cart"] {
        assert!(changes(&left).contains(&["lost_restriction", "*", subject]), "{left:#}");
    }
    let (_, exempt) = report(strict, &replaced(strict, "{}", "{meshgate.dev/plain-ports: '80'}"));
    assert_eq!(changes(&exempt), [["changed_restriction", "*", "enrollment of pod/default/cart"]]);
}

#[test]
fn an_unchanged_selector_passes_strict_without_node_labels() {
    for sides in ["before after", "old new", "old after"] {
        let run = folders("", "").run(&format!("{sides} --strict"));
        assert_eq!(run.code, 0, "{sides}: {}", run.stdout);
    }
}

#[test]
fn a_local_traffic_policy_is_a_setting() {
    let (_, report) = report(SITE, &replaced(SITE, "clusterIP:", "internalTrafficPolicy: Local, clusterIP:"));
    assert_eq!(changes(&report), [["setting", "*", "traffic distribution of service/default/cart"]]);
}

#[test]
fn excluding_a_destination_changes_a_restriction() {
    let pod = "{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: {meshgate.dev/mesh: permissive}}}
{apiVersion: v1, kind: Pod, metadata: {name: cart, annotations: {}}, spec: {nodeName: a}, status: {phase: Running, podIP: 10.1.1.1}}";
    let (_, report) = report(pod, &replaced(pod, "{}", "{meshgate.dev/exclude-outbound: 192.0.2.0/24}"));
    assert_eq!(changes(&report), [["changed_restriction", "*", "enrollment of pod/default/cart"]]);
}

#[test]
fn a_new_key_generation_is_a_setting() {
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: meshgate-ca, annotations: {meshgate.dev/key-generation: first}}}";
    let before = [SITE, secret].concat();
    assert_eq!(report(&before, &before).0, 0);
    let (code, report) = report(&before, &replaced(&before, "first", "second"));
    assert_eq!(changes(&report), [["setting", "*", "key generation of sessions and logins"]]);
    assert_eq!(code, 1);
}

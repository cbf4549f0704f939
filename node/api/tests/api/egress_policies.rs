//! EgressPolicies, from their manifests to the verdicts of a table.

use std::collections::BTreeSet;

use meshgate_api::translation::translate;
use meshgate_core::compile::AmbientMode;
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::Transport::{Tcp, Udp};
use meshgate_core::snapshot::{Key, Kind, Labels, Transport};
use meshgate_core::table::{EgressMode, OutsideDestination};
use serde_json::{Value, json};

use crate::compiled::{Mesh, namespace, pod};

const UNRESTRICTED: &str = "unrestricted";

fn policy(name: &str, spec: Value) -> Value {
    let metadata = json!({"namespace": "shop", "name": name});
    json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "EgressPolicy", "metadata": metadata, "spec": spec})
}

fn for_cart(name: &str, allow: Value) -> Value {
    policy(name, json!({"podSelector": {"matchLabels": {"app": "cart"}}, "allow": allow}))
}

fn audited(mut policy: Value) -> Value {
    policy["metadata"]["annotations"] = json!({"meshgate.dev/audit": "true"});
    policy
}

fn in_mode(mut object: Value, mode: &str) -> Value {
    object["metadata"]["labels"]["meshgate.dev/mesh"] = mode.into();
    object
}

/// The verdict and its policy for a pod of `shop`. `to` is a host or an address.
fn verdict_for(mesh: &Mesh, app: &str, to: &str, transport: Transport, port: u16) -> String {
    let labels = Labels::from_iter([("app", app)]);
    let Some(policies) = mesh.table.egress_of("shop", &labels) else { return UNRESTRICTED.to_owned() };
    let mut destination = OutsideDestination::on_port(transport, port);
    destination.address = Some(to.parse().unwrap_or([192, 0, 2, 200].into()));
    destination.hosts = vec!["latest.example".into(), to.into()];
    let ruling = policies.authorize(&destination);
    format!("{} by {}", ruling.verdict.name(), ruling.policy.name)
}

fn verdict(mesh: &Mesh, host: &str) -> String {
    verdict_for(mesh, "cart", host, Tcp, 443)
}

/// The reason and message of the condition `Accepted` of the policy `one`.
fn accepted(mesh: &Mesh) -> String {
    let status = mesh.statuses[&ObjectRef::new(ObjectKind::EgressPolicy, "shop", "one")].as_ref().unwrap();
    format!("{}: {}", status.conditions[0].reason, status.conditions[0].message)
}

#[test]
fn a_rule_allows_its_hosts_and_networks_on_its_ports() {
    let allow = json!([
        {"hosts": ["api.example", "*.storage.example"], "ports": [443]},
        {"networks": ["10.20.0.0/16", "2001:db8::1"], "ports": ["5432-5433", "8125/udp"]},
        {"hosts": ["any.example"]},
    ]);
    let mesh = Mesh::of(&[for_cart("one", allow)]);
    for (to, transport, port, is_allowed) in [
        ("api.example", Tcp, 443, true),
        ("api.example", Udp, 443, false),
        ("api.example", Tcp, 5432, false),
        ("a.api.example", Tcp, 443, false),
        ("a.b.storage.example", Tcp, 443, true),
        ("storage.example", Tcp, 443, false),
        ("xstorage.example", Tcp, 443, false),
        ("10.20.9.9", Tcp, 5433, true),
        ("10.20.9.9", Tcp, 8125, false),
        ("10.21.0.1", Tcp, 5432, false),
        ("2001:db8::1", Udp, 8125, true),
        ("2001:db8::2", Udp, 8125, false),
        ("any.example", Udp, 1, true),
    ] {
        let expected = if is_allowed { "allowed by one" } else { "denied by one" };
        assert_eq!(verdict_for(&mesh, "cart", to, transport, port), expected, "{to} {transport:?} {port}");
    }
    assert_eq!(verdict_for(&mesh, "till", "other.example", Tcp, 443), UNRESTRICTED);
    assert_eq!(mesh.table.egress_mode_in("tools"), None);
}

#[test]
fn policies_add_up_and_one_in_audit_mode_neither_denies_nor_widens() {
    let of_host = |name: &str| for_cart(name, json!([{"hosts": [format!("{name}.example")]}]));
    let mut mesh = Mesh::of(&[audited(of_host("a"))]);
    assert_eq!([verdict(&mesh, "a.example"), verdict(&mesh, "b.example")], ["allowed by a", "audited by a"]);
    assert_eq!(mesh.table.egress_mode_in("shop"), Some(EgressMode::Audit));
    mesh.put(&[of_host("b"), of_host("c")]);
    let verdicts = ["a.example", "b.example", "c.example"].map(|host| verdict(&mesh, host));
    assert_eq!(verdicts, ["denied by b", "allowed by b", "allowed by c"]);
    for name in ["a", "b", "c"] {
        mesh.delete(ObjectKind::EgressPolicy, "shop", name);
    }
    assert_eq!(verdict(&mesh, "a.example"), UNRESTRICTED);
    assert!(!mesh.compiler.publishes_egress_policies() && mesh.codes().is_empty());
}

#[test]
fn an_invalid_policy_names_its_field_and_allows_its_own_pods_nothing() {
    for (rule, field) in [
        (json!({"hosts": ["API.example"]}), "spec.allow[1].hosts[0]"),
        (json!({"hosts": ["https://api.example"]}), "spec.allow[1].hosts[0]"),
        (json!({"hosts": ["*"]}), "spec.allow[1].hosts[0]"),
        (json!({"hosts": ["192.0.2.1"]}), "spec.allow[1].hosts[0]"),
        (json!({"hosts": "api.example"}), "spec.allow[1].hosts"),
        (json!({"networks": ["10.20.0.5/8"]}), "spec.allow[1].networks[0]"),
        (json!({"hosts": ["a.example"], "ports": []}), "spec.allow[1].ports"),
        (json!({"hosts": ["a.example"], "ports": [0]}), "spec.allow[1].ports[0]"),
        (json!({"hosts": ["a.example"], "ports": ["10.0.0.1:80"]}), "spec.allow[1].ports[0]"),
        (json!({"hosts": ["a.example"], "ports": ["53/sctp"]}), "spec.allow[1].ports[0]"),
        (json!({"hosts": ["a.example"], "port": [80]}), "spec.allow[1].port"),
        (json!({"ports": [80]}), "spec.allow[1]"),
    ] {
        let manifest = for_cart("one", json!([{"hosts": ["api.example"]}, rule]));
        let findings = translate(manifest.clone(), "").findings;
        assert!(findings.iter().any(|finding| finding.field == field), "{field}: {findings:?}");
        assert!(findings.iter().any(|finding| finding.code == "MG0016"), "{findings:?}");
        let mesh = Mesh::of(&[manifest]);
        assert_eq!(verdict(&mesh, "api.example"), "denied by one", "{field}");
        assert_eq!(verdict_for(&mesh, "till", "api.example", Tcp, 443), UNRESTRICTED, "{field}");
        assert!(accepted(&mesh).starts_with("Invalid: "), "{}", accepted(&mesh));
    }
}

#[test]
fn a_name_without_a_domain_gets_a_warning() {
    let findings = translate(for_cart("one", json!([{"hosts": ["db.example", "db"]}])), "").findings;
    let found = Vec::from_iter(findings.iter().map(|finding| (finding.code, finding.field.as_str())));
    assert_eq!(found, [("MG0018", "spec.allow[0].hosts[1]")]);
}

#[test]
fn a_policy_without_a_readable_selector_closes_its_namespace() {
    for selector in [Value::Null, json!("cart"), json!({"matchExpressions": [{"key": "app", "operator": "Is"}]})] {
        let mesh = Mesh::of(&[policy("one", json!({"podSelector": selector, "allow": [{"hosts": ["api.example"]}]}))]);
        assert_eq!(verdict_for(&mesh, "till", "api.example", Tcp, 443), "denied by one", "{selector}");
    }
}

#[test]
fn pods_that_are_not_strict_and_older_peers_are_named() {
    let mut mesh = Mesh::of(&[for_cart("one", json!([]))]);
    assert_eq!(mesh.codes(), ["MG0365"]);
    assert!(accepted(&mesh).starts_with("PartiallyEnforced: ") && accepted(&mesh).contains(": cart;"));
    mesh.put(&[in_mode(namespace("shop"), "strict")]);
    assert!(mesh.codes().is_empty() && accepted(&mesh).starts_with("Accepted"));
    mesh.put(&[in_mode(pod("shop", "cart", "10.0.0.2"), "permissive")]);
    assert_eq!(mesh.codes(), ["MG0365"]);
    mesh.delete(ObjectKind::Pod, "shop", "cart");
    assert!(mesh.codes().is_empty());

    assert!(mesh.compiler.set_peers_without_egress(["old".to_owned()].into()));
    mesh.put(&[]);
    assert_eq!(mesh.codes(), ["MG0366"]);
    assert!(accepted(&mesh).starts_with("NotEnforced: ") && accepted(&mesh).contains(": old;"));
    // A class makes the compiler start over.
    let spec = json!({"controllerName": "meshgate.dev/gateway-controller"});
    let api = "gateway.networking.k8s.io/v1";
    mesh.put(&[json!({"apiVersion": api, "kind": "GatewayClass", "metadata": {"name": "web"}, "spec": spec})]);
    assert!(accepted(&mesh).starts_with("NotEnforced: ") && verdict(&mesh, "a.example") == "denied by one");
    mesh.compiler.set_peers_without_egress(BTreeSet::new());
    mesh.put(&[]);
    assert!(mesh.codes().is_empty());
}

#[test]
fn pods_whose_capabilities_get_past_the_rules_are_named() {
    let mut mesh = Mesh::of(&[for_cart("one", json!([]))]);
    mesh.put(&[in_mode(namespace("shop"), "strict")]);
    for (security, is_named) in [
        (Value::Null, true),
        (json!({"capabilities": {"drop": ["net_raw"]}}), false),
        (json!({"capabilities": {"drop": ["ALL"], "add": ["NET_ADMIN"]}}), true),
        (json!({"capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]}}), false),
        (json!({"capabilities": {"drop": ["ALL"]}, "privileged": true}), true),
    ] {
        let mut cart = pod("shop", "cart", "10.0.0.2");
        cart["spec"]["initContainers"] = json!([{"name": "setup", "securityContext": security}]);
        mesh.put(&[cart]);
        assert_eq!(mesh.codes(), Vec::from_iter(is_named.then_some("MG0367")), "{security}");
    }
}

#[test]
fn a_change_that_was_undone_still_counts_for_the_pods_of_its_namespace() {
    let (narrow, wide) = (for_cart("one", json!([])), for_cart("one", json!([{"hosts": ["api.example"]}])));
    let (cart, mut relabeled) = (pod("shop", "cart", "10.0.0.2"), pod("shop", "cart", "10.0.0.2"));
    relabeled["metadata"]["labels"]["app"] = "till".into();
    let mut elsewhere = wide.clone();
    elsewhere["metadata"]["namespace"] = "bank".into();
    let mut mesh = Mesh::of(&[narrow.clone(), cart.clone()]);
    let key = Key::new(Kind::Workload, "shop", "cart");
    let other_pod = pod("shop", "other", "10.0.0.77");
    for (changes, is_same) in [([elsewhere, other_pod], true), ([wide, narrow], false), ([relabeled, cart], false)] {
        let before = mesh.table.clone();
        for change in &changes {
            mesh.put(std::slice::from_ref(change));
        }
        assert_eq!(mesh.table.has_egress_of(&before, &key), is_same, "{changes:?}");
    }
}

#[test]
fn without_the_ambient_mesh_a_policy_is_not_accepted() {
    let mut mesh = Mesh::with(AmbientMode::WhenLabeled, &[for_cart("one", json!([]))]);
    assert!(accepted(&mesh).starts_with("NotEnforced: ") && mesh.codes() == ["MG0365"]);
    assert_eq!(verdict(&mesh, "a.example"), UNRESTRICTED);
    mesh.put(&[in_mode(namespace("shop"), "strict")]);
    assert!(accepted(&mesh).starts_with("Accepted") && verdict(&mesh, "a.example") == "denied by one");
}

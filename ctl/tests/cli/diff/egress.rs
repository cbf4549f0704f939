//! EgressPolicies.

use super::{changes, report};

const LOST: &str = "lost_restriction";
const ADDED: &str = "added_restriction";
const CART: &str = "{matchLabels: {app: cart}}";
const API: &str = "{hosts: [api.example], ports: [443]}";

fn policy(name: &str, selector: &str, rules: &str) -> String {
    format!(
        "{{apiVersion: meshgate.dev/v1alpha1, kind: EgressPolicy, metadata: {{namespace: shop, name: {name}}}, \
         spec: {{podSelector: {selector}, allow: [{rules}]}}}}\n"
    )
}

fn audited(policy: &str) -> String {
    policy.replace("metadata: {", "metadata: {annotations: {meshgate.dev/audit: 'true'}, ")
}

/// `expected` has the kind of the change in this direction, and in the opposite one.
#[track_caller]
fn assert_changes(before: &str, after: &str, expected: [Option<&str>; 2]) {
    let other = "{apiVersion: v1, kind: Service, metadata: {name: other}, spec: {ports: [{port: 80}]}}\n";
    for ([before, after], kind) in [[before, after], [after, before]].into_iter().zip(expected) {
        let (code, report) = report(&[other, before].concat(), &[other, after].concat());
        let expected = Vec::from_iter(kind.map(|kind| [kind, "*", "EgressPolicies of the pods in shop"]));
        assert_eq!((code, changes(&report)), (i32::from(kind.is_some()), expected), "{before}{after}{report:#}");
    }
}

#[test]
fn a_wider_egress_rule_is_a_lost_restriction() {
    let network = "{networks: [10.20.0.0/16], ports: [5432]}";
    for (narrow, wide) in [
        ("", API),
        (API, "{hosts: [api.example, b.example], ports: [443]}"),
        (API, "{hosts: ['*.example'], ports: [443]}"),
        (API, "{hosts: [api.example], ports: [443, 443/udp]}"),
        (API, "{hosts: [api.example], ports: [443-444]}"),
        (API, "{hosts: [api.example]}"),
        (network, "{networks: [10.0.0.0/8], ports: [5432]}"),
    ] {
        assert_changes(&policy("a", CART, narrow), &policy("a", CART, wide), [Some(LOST), Some(ADDED)]);
    }
    assert_changes(&policy("a", CART, API), &policy("a", CART, network), [Some(LOST); 2]);
}

#[test]
fn a_pod_that_loses_its_last_enforced_egress_policy_loses_a_restriction() {
    let cart = policy("a", CART, API);
    let narrowed = policy("a", "{matchLabels: {app: cart, tier: web}}", API);
    for after in ["", &audited(&cart), &narrowed] {
        assert_changes(&cart, after, [Some(LOST), Some(ADDED)]);
    }
}

#[test]
fn a_further_egress_policy_allows_more_unless_it_is_the_first_for_its_pods() {
    let deny = policy("deny", "{}", "");
    let cart = policy("a", CART, API);
    let web = policy("b", "{matchLabels: {app: web}}", "{hosts: [b.example]}");
    assert_changes(&deny, &format!("{deny}{cart}"), [Some(LOST), Some(ADDED)]);
    assert_changes(&cart, &format!("{deny}{cart}"), [Some(ADDED), Some(LOST)]);
    assert_changes(&cart, &format!("{web}{cart}"), [Some(ADDED), Some(LOST)]);
}

#[test]
fn egress_policies_that_allow_the_same_are_no_change() {
    let joined = policy("a", CART, "{hosts: [a.example, b.example], ports: [80-81]}");
    let split = policy("b", CART, "{hosts: [b.example, a.example], ports: [80]}")
        + &policy("c", CART, "{hosts: [a.example], ports: [81]}, {hosts: [b.example], ports: [81/tcp]}");
    assert_changes(&joined, &split, [None; 2]);
    assert_changes(&joined, &format!("{joined}{}", audited(&policy("b", "{}", API))), [None; 2]);
}

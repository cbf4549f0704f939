//! AuthorizationPolicies for Gateways and IngressClasses.

use super::objects::{INGRESSES, ROUTES, replaced};
use super::{changes, report};

const GATEWAY: &str = "kind: Gateway, name: web";
const LOST: &str = "lost_restriction";

fn guarded(objects: &str, target: &str, action: &str, rule: &str) -> String {
    let head = "apiVersion: meshgate.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {name: guard}";
    format!("{objects}{{{head}, spec: {{targetRefs: [{{{target}}}], action: {action}, rules: [{{{rule}}}]}}}}\n")
}

#[track_caller]
fn assert_reported(before: &str, after: &str, expected: [&str; 3]) {
    let (_, report) = report(before, after);
    assert!(changes(&report).contains(&expected), "{report:#}");
}

#[test]
fn client_addresses_are_a_restriction_and_hide_no_change() {
    for (action, field, subject) in
        [("ALLOW", "clientAddresses", "allowed clients"), ("DENY", "notClientAddresses", "denied clients")]
    {
        let before = guarded(ROUTES, GATEWAY, action, &format!("networkAttributes: {{{field}: [192.0.2.0/24]}}"));
        assert_reported(&before, ROUTES, [LOST, "shop.example", subject]);
        assert_reported(&before, ROUTES, [LOST, "*", &format!("{subject} of TCP port 5432")]);
        assert_reported(&before, &replaced(&before, "/24", "/23"), ["changed_restriction", "shop.example", subject]);
        assert_reported(&before, &replaced(&before, "cart-next", "cart-other"), ["backend", "shop.example", "backend"]);
    }
}

#[test]
fn a_denied_host_below_a_wildcard_is_visited() {
    let before = guarded(ROUTES, GATEWAY, "DENY", "httpAttributes: {hosts: [staff.old.example]}");
    let (_, report) = report(&before, ROUTES);
    assert_eq!(changes(&report), [["status", "staff.old.example", "response"]], "{report:#}");
}

#[test]
fn a_deny_of_a_header_that_covers_fewer_hosts_or_addresses_is_lost() {
    let rule = "networkAttributes: {clientAddresses: [192.0.2.0/24]}, \
        httpAttributes: {hosts: ['*.example'], headers: [{name: x-debug, present: true}]}";
    let before = guarded(ROUTES, GATEWAY, "DENY", rule);
    for after in [replaced(&before, "'*.example'", "shop.example"), replaced(&before, "/24", "/25")] {
        assert_reported(&before, &after, [LOST, "*", "DENY rules of the Gateways in default"]);
        assert_reported(&after, &before, ["added_restriction", "*", "DENY rules of the Gateways in default"]);
    }
}

#[test]
fn the_policy_of_a_class_applies_to_its_ingresses() {
    let rule = "httpAttributes: {hosts: [blog.example], paths: [{value: /admin}]}";
    let (_, report) = report(&guarded(INGRESSES, "kind: IngressClass, name: edge", "DENY", rule), INGRESSES);
    assert_eq!(changes(&report), [[LOST, "blog.example", "response"]], "{report:#}");
}

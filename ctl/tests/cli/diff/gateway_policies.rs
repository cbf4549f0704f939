//! AuthorizationPolicies for Gateways and IngressClasses.

use super::objects::{INGRESSES, ROUTES, replaced};
use super::{changes, report};

const GATEWAY: &str = "kind: Gateway, name: web";
const CLASS: &str = "kind: IngressClass, name: edge";
const LOST: &str = "lost_restriction";
const ADDED: &str = "added_restriction";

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
        assert_reported(&before, &replaced(&before, "/24", "/23"), [LOST, "shop.example", subject]);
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
        assert_reported(&after, &before, [ADDED, "*", "DENY rules of the Gateways in default"]);
    }
}

#[test]
fn the_policy_of_a_class_applies_to_its_ingresses() {
    let rule = "httpAttributes: {hosts: [blog.example], paths: [{value: /admin}]}";
    let (_, report) = report(&guarded(INGRESSES, CLASS, "DENY", rule), INGRESSES);
    assert_eq!(changes(&report), [[LOST, "blog.example", "response"]], "{report:#}");
}

#[test]
fn a_rule_that_admits_further_addresses_is_lost_and_the_reverse_is_added() {
    for (action, field, length, subject) in [
        ("ALLOW", "clientAddresses", "/23", "allowed clients"),
        ("ALLOW", "notClientAddresses", "/25", "allowed clients"),
        ("DENY", "clientAddresses", "/25", "denied clients"),
        ("DENY", "notClientAddresses", "/23", "denied clients"),
    ] {
        let strict = guarded(ROUTES, GATEWAY, action, &format!("networkAttributes: {{{field}: [192.0.2.0/24]}}"));
        let lax = replaced(&strict, "/24", length);
        let moved = replaced(&strict, "192.0.2.", "198.51.100.");
        for (before, after, kind) in [(&strict, &lax, LOST), (&lax, &strict, ADDED), (&strict, &moved, LOST)] {
            let (_, report) = report(before, after);
            let found = changes(&report);
            assert!(found.contains(&[kind, "shop.example", subject]), "{report:#}");
            assert!(found.contains(&[kind, "*", &format!("{subject} of TCP port 5432")]), "{report:#}");
            assert!(found.iter().all(|change| change[0] == kind), "{report:#}");
        }
    }
}

#[test]
fn a_rule_on_addresses_that_opens_a_further_host_is_lost_there() {
    for (action, field, subject) in [("ALLOW", "hosts", "allowed clients"), ("DENY", "notHosts", "denied clients")] {
        let rules = format!(
            "networkAttributes: {{clientAddresses: [192.0.2.0/24]}}}}, \
             {{networkAttributes: {{clientAddresses: [198.51.100.0/24]}}, httpAttributes: {{{field}: [open.example]}}"
        );
        let before = guarded(ROUTES, GATEWAY, action, &rules);
        let (_, report) = report(&before, &replaced(&before, "open.example", "open.example, admin.example"));
        assert_eq!(changes(&report), [[LOST, "admin.example", subject]], "{report:#}");
    }
}

#[test]
fn a_condition_on_a_header_that_authentication_no_longer_sets_is_lost() {
    const SUBJECT: &str = "x-user in AuthorizationPolicies";
    let head = "apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: identity}";
    let keys = "apiKeys: {secretRefs: [{name: keys}], clientHeader: X-User}";
    let claims = ", claimsToHeaders: [{claim: sub, header: X-User}]";
    let tokens = format!("jwt: {{providers: [{{issuer: 'https://login.example', audiences: [staff]}}]{claims}}}");
    for (method, from, to) in [(keys, "X-User", "X-Client"), (&tokens, claims, "")] {
        let verifying = format!("{ROUTES}{{{head}, spec: {{targetRefs: [{{{GATEWAY}}}], {method}}}}}\n");
        let edited = replaced(&verifying, from, to);
        for (action, field) in [("DENY", "notHeaders"), ("ALLOW", "headers")] {
            let rule = format!("httpAttributes: {{hosts: [b2b.example], {field}: [{{name: X-User, value: ann}}]}}");
            let [before, after] = [&verifying, &edited].map(|objects| guarded(objects, GATEWAY, action, &rule));
            let (_, found) = report(&before, &after);
            let lost = Vec::from_iter(changes(&found).into_iter().filter(|change| change[0] == LOST));
            assert_eq!(lost, [[LOST, "b2b.example", SUBJECT]], "{found:#}");
            assert_reported(&after, &before, [ADDED, "b2b.example", SUBJECT]);

            let [before, after] = [before, after].map(|it| replaced(&it, "name: X-User", "name: X-Other"));
            let (code, found) = report(&before, &after);
            assert!(code == 1 && changes(&found).iter().all(|change| change[0] == "setting"), "{found:#}");
        }
    }
}

#[test]
fn the_policy_of_a_class_is_no_restriction_in_another_namespace() {
    for action in ["ALLOW", "DENY"] {
        let effective =
            guarded(INGRESSES, CLASS, action, "httpAttributes: {headers: [{name: x-debug, present: true}]}");
        let (_, report) = report(&effective, &replaced(&effective, "name: guard", "name: guard, namespace: other"));
        let found = changes(&report);
        assert!(!found.is_empty() && found.iter().all(|change| change[0] == LOST), "{report:#}");
    }
}

#[test]
fn a_deny_of_requests_covers_the_passthrough_of_a_class_but_no_tcp_listener() {
    let rule = "networkAttributes: {clientAddresses: [192.0.2.0/24]}, httpAttributes: {paths: [{value: /admin}]}";
    let passing = replaced(INGRESSES, "force-ssl-redirect", "ssl-passthrough");
    let expected = [LOST, "balanced.example", "denied clients of TLS passthrough port 443"];
    assert_reported(&guarded(&passing, CLASS, "DENY", rule), &passing, expected);

    let (code, report) = report(&guarded(ROUTES, GATEWAY, "DENY", rule), ROUTES);
    assert!(code == 1 && changes(&report).iter().all(|change| change[2] == "denied clients"), "{report:#}");
}

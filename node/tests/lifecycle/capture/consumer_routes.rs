//! A client's own mesh route reads a header that only the Service's route sets.

use std::collections::BTreeSet;
use std::io::Write;

use super::{Nodes, SERVED, SHOP, read, route, service};

fn policy(namespace: &str, spec: &str) -> String {
    format!(
        "apiVersion: meshgate.dev/v1alpha1\nkind: RoutePolicy\nmetadata: {{name: test, namespace: {namespace}}}\n\
         spec: {{targetRefs: [{{kind: HTTPRoute, name: shop}}], {spec}}}\n"
    )
}

/// The Service's route sets `X-User` from API keys, and the client's namespace has a route of its own.
fn with_keys(number: u8) -> Nodes {
    let nodes = Nodes::make(number, "{}");
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: keys, namespace: shop}\n\
                  stringData: {ann: 0123456789abcdef-ann, bob: 0123456789abcdef-bob}\n";
    nodes.declare("secret", secret);
    nodes.declare("keys", &policy("shop", "apiKeys: {secretRefs: [{name: keys}], clientHeader: X-User}"));
    nodes.declare("consumer", &route("shop", "home"));
    nodes
}

fn start(nodes: &mut Nodes) {
    nodes.start();
    nodes.eventually("the peer replies", || nodes.get(SHOP).contains(": "));
}

fn get(nodes: &Nodes, user: &str, claimed: &str) -> String {
    let mut stream = nodes.dial(SHOP).unwrap();
    write!(stream, "GET / HTTP/1.1\r\nhost: a\r\nx-api-key: 0123456789abcdef-{user}\r\nx-user: {claimed}\r\n\r\n")
        .unwrap();
    read(&mut stream).unwrap()
}

#[test]
#[ignore = "needs root, nft and ip"]
fn a_match_must_hold_for_the_verified_value() {
    let mut nodes = with_keys(241);
    let only_ann = "rules: [{matches: [{headers: [{name: X-User, value: ann}]}], ";
    nodes.declare("consumer", &route("shop", "home").replace("rules: [{", only_ann));
    start(&mut nodes);
    assert_eq!(get(&nodes, "ann", "ann"), SERVED);
    let forged = get(&nodes, "bob", "ann");
    assert!(forged.starts_with("header_unverified"), "{forged}");
}

#[test]
#[ignore = "needs root, nft and ip"]
fn a_forged_value_gets_no_new_budget() {
    let mut nodes = with_keys(242);
    let limit = "rateLimits: [{name: user, requests: 3, per: 1h, key: {type: Header, name: X-User}}]";
    nodes.declare("limit", &policy("home", limit));
    start(&mut nodes);
    let [first, .., last] = ["a", "b", "c", "d"].map(|claimed| get(&nodes, "bob", claimed));
    assert!(first == SERVED && last.starts_with("rate_limited"), "{first}, {last}");
}

#[test]
#[ignore = "needs root, nft and ip"]
fn a_forged_value_does_not_choose_the_pod() {
    let mut nodes = with_keys(243);
    nodes.serve("127.243.200.2:8080", "second");
    let second = "endpoints: [{addresses: [127.243.200.2], nodeName: n}, ";
    nodes.declare("services", &service("shop", nodes.backend(8080)).replace("endpoints: [", second));
    let hash = "backend: {loadBalancing: {type: ConsistentHash, hashKey: {type: Header, name: X-User}}}";
    nodes.declare("hash", &policy("home", hash));
    start(&mut nodes);
    let pods = BTreeSet::from_iter((0..30).map(|claimed| get(&nodes, "bob", &claimed.to_string())));
    assert!(pods.len() == 1 && pods.iter().all(|body| body.ends_with(" for 10.99.0.2")), "{pods:?}");
}

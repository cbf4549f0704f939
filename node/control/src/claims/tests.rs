//! Tests of the decisions about claims.

use std::sync::Arc;

use meshgate_core::object::{ObjectChange, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind, MeshMode, Sandbox};
use meshgate_wire::{LeafChange, Snapshot, encode_resource};
use serde_json::{Value, json};

use super::*;

fn object(kind: &str, name: &str, spec: Value, status: Value) -> ObjectChange {
    let metadata = json!({"namespace": "shop", "name": name, "uid": "1"});
    let value = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec, "status": status});
    let object = meshgate_api::translation::translate(value, "").object.unwrap();
    (object.meta.object.clone(), Some(object))
}

fn pod(name: &str, node: &str, address: Option<&str>) -> ObjectChange {
    object("Pod", name, json!({"nodeName": node}), address.map_or(json!({}), |address| json!({"podIP": address})))
}

fn sandbox(name: &str, address: &str) -> Sandbox {
    let addresses = vec![address.parse().unwrap()];
    Sandbox::new(Key::new(Kind::Workload, "shop", name), Some("1".to_owned()), addresses, MeshMode::Strict)
}

fn ledger() -> Ledger {
    let mut ledger = Ledger::default();
    ledger.apply(&mut vec![
        pod("new", "n1", None),
        pod("near", "n1", Some("10.0.1.2")),
        pod("far", "n2", Some("10.0.2.2")),
        pod("another", "n2", None),
        object("Pod", "host", json!({"nodeName": "n1", "hostNetwork": true}), json!({"podIP": "10.9.0.1"})),
        object("Service", "web", json!({"clusterIP": "10.96.0.5", "ports": [{"port": 80}]}), json!({})),
    ]);
    ledger
}

/// The pods that the ledger adds to these changes.
fn rewritten(ledger: &mut Ledger, mut changes: Vec<ObjectChange>) -> Vec<String> {
    let given = changes.len();
    ledger.apply(&mut changes);
    let added = changes.drain(given..).map(|(name, object)| match object.unwrap().spec {
        Spec::Pod(pod) => format!("{} {:?}", name.name, pod.addresses),
        other => panic!("{other:?}"),
    });
    added.collect()
}

fn claim(ledger: &mut Ledger, node: &str, sandbox: Sandbox) -> Vec<String> {
    ledger.set_sandboxes(node.to_owned(), &[sandbox]);
    rewritten(ledger, Vec::new())
}

#[test]
fn a_claim_outlasts_an_edit_and_ends_with_its_sandbox() {
    let mut ledger = ledger();
    assert_eq!(claim(&mut ledger, "n1", sandbox("new", "10.0.1.3")), ["new [10.0.1.3]"]);
    assert_eq!(rewritten(&mut ledger, vec![pod("new", "n1", None)]), ["new [10.0.1.3]"]);
    ledger.set_sandboxes("n1".to_owned(), &[]);
    assert!(ledger.is_outdated());
    assert_eq!(rewritten(&mut ledger, Vec::new()), ["new []"]);
}

#[test]
fn a_node_cannot_claim_what_belongs_to_others() {
    assert!(claim(&mut ledger(), "n2", sandbox("new", "10.0.2.3")).is_empty());
    for address in ["10.0.1.2", "10.0.2.2", "::ffff:10.0.2.2", "10.9.0.1", "10.96.0.5", "203.0.113.1", "127.0.0.1"] {
        assert!(claim(&mut ledger(), "n1", sandbox("new", address)).is_empty(), "{address}");
    }
    let mut earlier = sandbox("new", "10.0.1.3");
    earlier.uid = Some("0".to_owned());
    assert!(claim(&mut ledger(), "n1", earlier).is_empty());
}

#[test]
fn an_accepted_claim_yields_only_to_a_published_address() {
    let mut ledger = ledger();
    claim(&mut ledger, "n1", sandbox("new", "10.0.1.3"));
    assert!(claim(&mut ledger, "n2", sandbox("another", "10.0.1.3")).is_empty());
    assert_eq!(rewritten(&mut ledger, vec![pod("another", "n2", Some("10.0.1.3"))]), ["new []"]);
}

#[test]
fn pod_ranges_bind_claims_while_the_pod_network_keeps_to_them() {
    let mut ledger = ledger();
    let pods = [1, 2].map(|n| (format!("n{n}"), vec![format!("10.0.{n}.0/24").parse().unwrap()]));
    ledger.set_ranges(ClusterRanges { pods: Some(Arc::new(pods.into())), services: None });
    assert_eq!(ledger.apply(&mut Vec::new()).len(), 2);
    assert!(claim(&mut ledger, "n1", sandbox("new", "10.0.2.3")).is_empty());
    assert_eq!(rewritten(&mut ledger, vec![pod("near", "n1", Some("10.0.2.4"))]), ["new [10.0.2.3]"]);
}

#[test]
fn an_overtaken_or_incomplete_report_withdraws_no_claim() {
    let inbox = Inbox::default();
    inbox.put(1, "n1", 2, Some(vec![sandbox("new", "10.0.1.3")]));
    inbox.put(1, "n1", 1, Some(Vec::new()));
    inbox.put(1, "n1", 3, None);
    inbox.begin(1);
    assert_eq!(inbox.take_changes()["n1"].len(), 1);
    inbox.begin(2);
    assert!(inbox.take_changes().is_empty());
}

/// The addresses and ranges in the changes of the address plan.
fn planned(ledger: &mut Ledger, mut changes: Vec<ObjectChange>) -> Vec<String> {
    let plan = ledger.apply(&mut changes);
    let parts = plan.iter().filter_map(|(_, resource)| match resource {
        Some(Resource::AddressPlan(part)) => Some(part),
        _ => None,
    });
    parts
        .map(|it| format!("{:?} {:?}", it.contested, Vec::from_iter(it.ranges.iter().map(ToString::to_string))))
        .collect()
}

#[test]
fn the_address_of_another_nodes_pod_is_contested_only_once_that_pod_terminates() {
    let mut ledger = ledger();
    ledger.set_sandboxes("n1".to_owned(), &[sandbox("new", "10.0.2.2")]);
    assert!(planned(&mut ledger, Vec::new()).is_empty());
    let metadata = json!({"namespace": "shop", "name": "far", "deletionTimestamp": "2026-01-01T00:00:00Z"});
    let far = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"nodeName": "n2"}, "status": {"podIP": "10.0.2.2"}});
    let far = meshgate_api::translation::translate(far, "").object.unwrap();
    assert_eq!(planned(&mut ledger, vec![(far.meta.object.clone(), Some(far))]), ["[10.0.2.2] []"]);
}

#[test]
fn the_address_of_a_pod_that_the_source_lacks_is_contested_until_the_pod_is_published() {
    let mut ledger = ledger();
    ledger.set_sandboxes("n1".to_owned(), &[sandbox("early", "10.0.1.3")]);
    assert_eq!(planned(&mut ledger, Vec::new()), ["[10.0.1.3] []"]);
    let mut changes = vec![pod("early", "n1", None)];
    assert_eq!(ledger.apply(&mut changes), [(Key::new(Kind::ADDRESS_PLAN, "", "n1"), None)]);
    assert_eq!(changes.len(), 2);
}

#[test]
fn a_sandbox_without_a_pod_contests_nothing_that_is_in_use() {
    for sandboxes in [
        vec![sandbox("early", "10.0.2.2")],
        vec![sandbox("early", "10.96.0.5")],
        vec![sandbox("early", "203.0.113.1")],
        vec![sandbox("deleted", "10.0.1.2"), sandbox("near", "10.0.1.2")],
    ] {
        let mut ledger = ledger();
        ledger.set_sandboxes("n1".to_owned(), &sandboxes);
        assert!(planned(&mut ledger, Vec::new()).is_empty(), "{sandboxes:?}");
    }
    let mut ledger = ledger();
    claim(&mut ledger, "n1", sandbox("near", "10.0.1.2"));
    assert!(planned(&mut ledger, vec![(pod("near", "n1", None).0, None)]).is_empty());
}

#[test]
fn a_new_sandbox_contests_the_address_of_an_unenrolled_sandbox_of_its_node() {
    let mut earlier = sandbox("near", "10.0.1.2");
    earlier.mode = MeshMode::Off;
    for earlier in [earlier, sandbox("deleted", "10.0.1.2")] {
        let mut ledger = ledger();
        ledger.set_sandboxes("n1".to_owned(), &[earlier, sandbox("early", "10.0.1.2")]);
        assert_eq!(planned(&mut ledger, Vec::new()), ["[10.0.1.2] []"]);
    }
}

#[test]
fn a_new_leader_keeps_an_address_contested_until_its_node_reports() {
    let mut ledger = ledger();
    ledger.set_sandboxes("n1".to_owned(), &[sandbox("early", "10.0.1.3")]);
    let plan = ledger.apply(&mut Vec::new()).into_iter();
    let leaves = plan.map(|(key, resource)| LeafChange { key, value: resource.as_ref().map(encode_resource) });
    let mut next = Ledger::resume(&[], &Snapshot::from_changes(&Vec::from_iter(leaves)));
    assert_eq!(next.apply(&mut Vec::new()), []);
    next.set_sandboxes("n1".to_owned(), &[]);
    assert!(next.is_outdated());
    assert_eq!(next.apply(&mut Vec::new()), [(Key::new(Kind::ADDRESS_PLAN, "", "n1"), None)]);
}

#[test]
fn a_scheduled_pod_contests_a_free_address_that_its_node_may_not_claim() {
    let mut ledger = ledger();
    ledger.set_sandboxes("n1".to_owned(), &[sandbox("new", "203.0.113.1")]);
    assert_eq!(planned(&mut ledger, Vec::new()), ["[203.0.113.1] []"]);
    assert!(ledger.refused_nodes().is_empty());
}

#[test]
fn a_strict_pod_is_refused_while_its_address_is_published_on_another_node() {
    for name in ["new", "early"] {
        let mut ledger = ledger();
        claim(&mut ledger, "n1", sandbox(name, "10.0.2.2"));
        assert_eq!(Vec::from_iter(ledger.refused_nodes()), ["n1"], "{name}");
        ledger.apply(&mut vec![(pod("far", "n2", None).0, None)]);
        assert!(ledger.refused_nodes().is_empty(), "{name}");
    }
}

#[test]
fn the_external_address_of_a_service_keeps_no_strict_pod_from_starting() {
    for name in ["new", "early"] {
        let mut ledger = ledger();
        let spec = json!({"clusterIP": "10.96.0.6", "externalIPs": ["10.0.1.3"], "ports": [{"port": 80}]});
        ledger.apply(&mut vec![object("Service", "greedy", spec, json!({}))]);
        ledger.set_sandboxes("n1".to_owned(), &[sandbox(name, "10.0.1.3")]);
        assert_eq!(planned(&mut ledger, Vec::new()), ["[10.0.1.3] []"], "{name}");
        assert!(ledger.refused_nodes().is_empty(), "{name}");
    }
}

#[test]
fn the_range_of_services_is_inferred_unless_it_is_known_or_too_large() {
    let service =
        |address: &str| object("Service", "db", json!({"clusterIP": address, "ports": [{"port": 80}]}), json!({}));
    assert_eq!(planned(&mut ledger(), vec![service("10.107.3.4")]), [r#"[] ["10.96.0.0/12"]"#]);
    assert!(planned(&mut ledger(), vec![service("10.200.3.4")]).is_empty());
    let mut known = ledger();
    known.set_ranges(ClusterRanges { pods: None, services: Some(vec!["10.96.0.0/16".parse().unwrap()]) });
    assert_eq!(planned(&mut known, vec![service("10.96.3.4")]), [r#"[] ["10.96.0.0/16"]"#]);
}

#[test]
fn a_pod_counts_as_starting_for_as_long_as_its_node_has_a_helper() {
    let helper = |host_network: bool| {
        let (name, mut object) = object(
            "Pod",
            "helper",
            json!({"nodeName": "n1", "hostNetwork": host_network}),
            json!({"podIP": "10.9.0.1"}),
        );
        object.as_mut().unwrap().meta.labels.insert("app.kubernetes.io/name", "meshgate-helper");
        (name, object)
    };
    let mut ledger = ledger();
    let enrolled = ["shop".into()].into();
    let now = std::time::Instant::now();
    let later = now + std::time::Duration::from_secs(3600);
    assert_eq!(Vec::from_iter(ledger.starting_on(&enrolled, now)), ["n1", "n2"]);
    ledger.apply(&mut vec![helper(true)]);
    assert_eq!(Vec::from_iter(ledger.starting_on(&enrolled, later)), ["n1"]);
    ledger.apply(&mut vec![helper(false)]);
    assert!(ledger.starting_on(&enrolled, later).is_empty());
}

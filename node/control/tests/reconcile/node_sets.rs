//! What the leader publishes about nodes, and who can read the secrets of a node set.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meshgate_core::intent::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::{Key, Kind, Resource, SecretValue, feature};
use meshgate_core::table::{Locality, Table};
use meshgate_identity::{RunDir, open_secret};
use meshgate_testkit::manifests::gateway;
use meshgate_wire::{decode, decode_extended};

use super::{Applied, folders, reconciler, write};

const OBJECTS: &str = "
{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {name: edge, namespace: shop},
 spec: {nodeSelector: {matchLabels: {edge: a}}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: keys, namespace: shop}, stringData: {till: the-key-of-the-till}}
---
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: keys, namespace: shop},
 spec: {targetRefs: [{kind: HTTPRoute, name: cart}], apiKeys: {secretRefs: [{name: keys}]}}}
";

fn with_selector() -> tempfile::TempDir {
    let folder = folders();
    let reference = "  infrastructure: {parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: edge}}\n";
    write(folder.path(), "gateway", &(gateway("shop", 8080, "") + reference));
    write(folder.path(), "edge", OBJECTS);
    folder
}

fn label(folder: &Path, text: &str) {
    fs::write(folder.join("new"), text).unwrap();
    fs::rename(folder.join("new"), folder.join("source/node-labels")).unwrap();
}

fn resource(applied: &Applied, kind: Kind, name: &str) -> Resource {
    decode(kind, &applied.0.lock().unwrap().1.get(&Key::new(kind, "shop", name)).unwrap().value).unwrap()
}

fn table_on(node: &str, applied: &Applied) -> Table {
    let (head, snapshot) = applied.0.lock().unwrap().clone();
    let all =
        Vec::from_iter(snapshot.iter().map(|(key, leaf)| (key.clone(), decode_extended(key.kind, &leaf.value).ok())));
    Table::at(Locality { node: Some(node.into()), zone: None }).update_extended(head, &all).0
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_or_leaves_changes_only_its_set() {
    let folder = with_selector();
    let applied = Applied::default();
    let mut running = reconciler(folder.path(), 1, &applied);
    running.next(&applied).await;
    for (labels, is_empty) in [("n1 edge=a", false), ("n1 edge=a\nn2 edge=a", false), ("n1 edge=b", true)] {
        label(folder.path(), labels);
        let commit = running.next(&applied).await;
        assert_eq!(Vec::from_iter(commit.changes.iter().map(|change| change.key.kind)), [Kind::NODE_SET]);
        running.leader.read_now(None).await.unwrap();
        let status = running.leader.book().status(&ObjectRef::new(ObjectKind::Gateway, "shop", "web")).unwrap();
        assert_eq!(
            status.conditions.iter().any(|it| it.kind == "Programmed" && it.message.contains("edge=a")),
            is_empty
        );
    }
    let web = Key::new(Kind::Gateway, "shop", "web");
    assert!(table_on("n1", &applied).serves(&web), "it drains first");
    running.next(&applied).await;
    assert!(!table_on("n1", &applied).serves(&web));
    running.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_endpoints_knows_its_zone() {
    let folder = folders();
    label(folder.path(), "n1 topology.kubernetes.io/zone=a\nn2 topology.kubernetes.io/zone=b");
    let applied = Applied::default();
    let mut running = reconciler(folder.path(), 1, &applied);
    running.next(&applied).await;
    let table = table_on("n1", &applied);
    assert_eq!([table.zone(), table.zone_of_node("n2")], [Some("a"), Some("b")]);
    label(folder.path(), "n1 topology.kubernetes.io/zone=a");
    assert_eq!(running.next(&applied).await.changes.len(), 1);
    assert_eq!(table_on("n1", &applied).zone_of_node("n2"), None);
    running.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_current_key_of_its_set_opens_a_secret() {
    let folder = with_selector();
    let root = RunDir::open(folder.path().join("ca")).unwrap().as_ref().sealing_root();
    fs::write(folder.path().join("ca/key-generation"), "1").unwrap();
    let applied = Applied::default();
    let mut running = reconciler(folder.path(), 1, &applied);
    running.next(&applied).await;
    let opens = |set: &str, generation: &str| {
        let secret = resource(&applied, Kind::RoutePolicy, "keys").secrets_mut()[0].clone();
        let SecretValue::Sealed(sealed) = &secret else { unreachable!() };
        open_secret(sealed, root.key(set, generation).secret_der()).is_some()
    };
    assert!(opens("edge=a", "1") && !opens("edge=b", "1") && !opens("", "1"));
    *applied.2.lock().unwrap() = Some("slow".to_owned());
    fs::write(folder.path().join("ca/key-generation"), "2,grace=1h").unwrap();
    running.next(&applied).await;
    while let Ok(commit) = tokio::time::timeout(Duration::from_secs(5), running.commits.recv()).await {
        applied.apply(&commit.unwrap());
    }
    assert!(opens("edge=a", "1"), "the secret was sealed with a key that a gateway lacks");
    *applied.2.lock().unwrap() = None;
    while !opens("edge=a", "2") {
        running.next(&applied).await;
    }
    assert!(!opens("edge=a", "1") && !opens("", "2"));

    write(folder.path(), "gateway", &gateway("shop", 8080, ""));
    running.next(&applied).await;
    assert!(opens("", "2"), "all nodes serve the policy now");
    running.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_peers_close_the_routes_and_are_reported() {
    let folder = with_selector();
    let applied = Applied::default();
    applied.1.store(true, Ordering::Relaxed);
    let mut running = reconciler(folder.path(), 1, &applied);
    running.next(&applied).await;
    running.leader.read_now(None).await.unwrap();
    assert!(running.leader.book().findings().iter().any(|it| it.code == "MG0216" && it.message.contains("node-old")));
    let route = resource(&applied, Kind::HttpRoute, "cart");
    assert!(matches!(route, Resource::Route(route) if route.needs.contains(&feature::NODE_SETS)));
    running.end().await;
}

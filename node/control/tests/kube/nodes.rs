//! What the leader does with the cluster's Nodes: it waits for their list, and records those that are deleted.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meshgate_config::Kubernetes;
use meshgate_control::ReplicaView as _;
use meshgate_control::kubernetes::bootstrap::Bootstrap;
use meshgate_control::kubernetes::node_registry;
use meshgate_core::snapshot::{Kind, RemovedNode};
use meshgate_identity::RemovedNodes;
use meshgate_runtime::drain;
use meshgate_testkit::poll::{Poller, eventually, eventually_some};
use meshgate_wire::decode_extended;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::denied::rule;
use super::seen::watching;
use super::server::{Objects, Server, UP};
use super::session::{Applied, class, lead};

const NODES: &str = "/api/v1/nodes";

async fn create_node(objects: &Objects, name: &str) {
    objects.put(NODES, json!({"metadata": {"name": name, "labels": {"edge": "true"}}})).await;
}

async fn delete_node(objects: &Objects, name: &str) {
    objects.send("DELETE", &format!("{NODES}/{name}"), json!({})).await.unwrap();
}

fn names(removed: &RemovedNodes) -> Vec<String> {
    removed.all().into_iter().map(|node| node.name).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_leader_waits_for_the_nodes_only_if_there_is_a_selector() {
    let _alone = UP.write().await;
    let server = Server::separate("kube-node-list");
    let objects = server.namespace("edge").await;
    let crd: Value = serde_saphyr::from_str(include_str!("../../../../manifests/base/crds.yaml")).unwrap();
    objects.put("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await;
    let read = ["get", "list", "watch"];
    let groups = ["gateway.networking.k8s.io", "discovery.k8s.io", "meshgate.dev", "networking.k8s.io"];
    let without_nodes = ["namespaces", "services", "secrets", "configmaps", "pods"];
    objects.let_reader(json!([rule(&groups, &["*"], &read), rule(&[""], &without_nodes, &read)])).await;
    create_node(&objects, "n1").await;
    class(&objects).await;
    objects.create("gatewayparameters", "edge", json!({"spec": {}})).await;
    let spec = json!({
        "gatewayClassName": "meshgate",
        "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}],
        "infrastructure": {"parametersRef": {"group": "meshgate.dev", "kind": "GatewayParameters", "name": "edge"}},
    });
    objects.create("gateways", "web", json!({"spec": spec})).await;
    let before = watching(&server.config_of_reader()).await;
    let applied = Applied::default();
    let first = lead(&before.source, 1, &applied);
    first.until(&applied, "a snapshot without the Nodes", |snapshot| !snapshot.is_empty()).await;
    first.end().await;

    let selector = json!({"spec": {"nodeSelector": {"matchLabels": {"edge": "true"}}}});
    objects.merge("gatewayparameters", "edge", selector).await;
    let watching = watching(&server.config_of_reader()).await;
    let applied = Applied::default();
    let second = lead(&watching.source, 2, &applied);
    sleep(Duration::from_secs(3)).await;
    assert!(applied.held().1.is_empty(), "it has published without the Nodes");

    objects.let_reader(json!([rule(&["*"], &["*"], &read)])).await;
    second.until(&applied, "the first snapshot", |snapshot| !snapshot.is_empty()).await;
    let (_, snapshot) = applied.held();
    let (key, leaf) = snapshot.iter().find(|(key, _)| key.kind == Kind::NODE_SET).unwrap();
    let set = decode_extended(key.kind, &leaf.value).unwrap().extensions().unwrap().node_set.clone().unwrap();
    assert_eq!(Vec::from_iter(&set.members), ["n1"]);
    second.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn unrecorded_nodes_are_reported_until_the_config_map_can_be_written() {
    let _alone = UP.write().await;
    let server = Server::separate("kube-node-registry");
    let objects = server.namespace("registry").await;
    objects.let_reader(json!([rule(&["*"], &["*"], &["get", "list", "watch"])])).await;
    for name in ["early", "kept", "late"] {
        create_node(&objects, name).await;
    }
    let config = Kubernetes { namespace: objects.namespace.clone(), ..server.config_of_reader() };
    let api = Bootstrap::connect(&config).await.unwrap();
    let watching = watching(&config).await;
    let leading = lead(&watching.source, 1, &Applied::default());
    let (_control, drain) = drain::channel();
    let start_registry = |removed: &RemovedNodes| {
        tokio::spawn(node_registry::run(api.clone(), leading.leader.clone(), removed.clone(), drain.clone()))
    };
    let finding = || leading.leader.book().findings().into_iter().find(|finding| finding.code == "MG0509");

    let removed = RemovedNodes::default();
    let registry = start_registry(&removed);
    let message = eventually_some("the finding", finding).await.message;
    assert!(message.contains("meshgate-nodes") && message.contains("forbidden"), "{message}");
    delete_node(&objects, "early").await;
    eventually("a watched deletion counts without the ConfigMap", || names(&removed) == ["early"]).await;
    assert!(finding().is_some());

    objects.let_reader(json!([rule(&["*"], &["*"], &["get", "list", "watch", "create", "patch"])])).await;
    eventually("the finding ends", || finding().is_none()).await;
    registry.abort();
    registry.await.unwrap_err();
    delete_node(&objects, "late").await;
    let removed = RemovedNodes::default();
    let registry = start_registry(&removed);
    eventually("a successor finds both deletions", || names(&removed) == ["early", "late"]).await;
    registry.abort();
    leading.end().await;
}

/// A Node with a long name that was removed `age` seconds ago.
fn removed_node(age: u64) -> RemovedNode {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    RemovedNode::new(&format!("ip-10-0-{age:06}.eu-central-1.compute.internal"), &format!("{age:036}"), now - age)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_full_record_of_0_3_0_opens_whole_and_spreads_over_several_config_maps() {
    const STORED: u64 = 12_000;
    const ALL: u64 = 30_000;
    let _alone = UP.write().await;
    let server = Server::separate("kube-node-overflow");
    let objects = server.namespace("registry").await;
    let stored = (0..STORED).map(removed_node).map(|node| (node.uid, format!("{} {}", node.name, node.removed_at)));
    objects.create("configmaps", "meshgate-nodes", json!({"data": BTreeMap::from_iter(stored)})).await;
    create_node(&objects, "late").await;
    let read = rule(&["*"], &["*"], &["get", "list", "watch", "create"]);
    let mut patch = rule(&[""], &["configmaps"], &["patch"]);
    patch["resourceNames"] = json!(["meshgate-nodes"]);
    objects.let_reader(json!([read, patch])).await;
    let config = Kubernetes { namespace: objects.namespace.clone(), ..server.config_of_reader() };
    let api = Bootstrap::connect(&config).await.unwrap();
    let watching = watching(&config).await;
    let leading = lead(&watching.source, 1, &Applied::default());
    let (_control, drain) = drain::channel();
    let start_registry = |removed: &RemovedNodes| {
        tokio::spawn(node_registry::run(api.clone(), leading.leader.clone(), removed.clone(), drain.clone()))
    };
    let finding = || leading.leader.book().findings().into_iter().find(|finding| finding.code == "MG0509");
    let recorded = async || {
        let removed = RemovedNodes::default();
        api.load_removed(&removed).await.unwrap();
        removed.all().len() as u64
    };

    // With the Role of 0.3.0, nothing leaves the first ConfigMap.
    let registry = start_registry(&RemovedNodes::default());
    let message = eventually_some("the finding", finding).await.message;
    assert!(message.contains("meshgate-nodes-1") && message.contains("forbidden"), "{message}");
    assert_eq!(recorded().await, STORED);
    registry.abort();

    objects.let_reader(json!([rule(&["*"], &["*"], &["get", "list", "watch", "create", "patch"])])).await;
    let removed = RemovedNodes::default();
    removed.add((STORED..ALL).map(removed_node));
    let registry = start_registry(&removed);
    let poller = Poller::new(Duration::from_secs(60));
    while finding().is_some() {
        poller.pause(|| format!("{:?}", finding())).await;
    }
    registry.abort();
    assert_eq!(recorded().await, ALL);
    // 0.3.0 reads only this ConfigMap.
    let first = objects.read("configmaps", "meshgate-nodes").await["data"].take();
    let first = first.as_object().unwrap();
    assert!(first.len() < 7000 && first.values().any(|value| value == "late"));
    assert!((0..5000).all(|age| first.contains_key(&removed_node(age).uid)), "the newest removals have moved");

    delete_node(&objects, "late").await;
    let removed = RemovedNodes::default();
    let registry = start_registry(&removed);
    eventually("a successor knows every removal", || removed.all().len() as u64 == ALL + 1).await;
    registry.abort();
    leading.end().await;
}

//! What the leader does with the cluster's Nodes: it waits for their list, and records those that are deleted.

use std::time::Duration;

use meshgate_config::Kubernetes;
use meshgate_control::ReplicaView as _;
use meshgate_control::kubernetes::bootstrap::Bootstrap;
use meshgate_control::kubernetes::node_registry;
use meshgate_core::snapshot::Kind;
use meshgate_identity::RemovedNodes;
use meshgate_runtime::drain;
use meshgate_testkit::poll::{eventually, eventually_some};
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

//! The priority level in which the API server queues a reconciler's requests.

use std::time::Duration;

use http::Request;
use kube::client::Body;
use meshgate_testkit::poll::Poller;
use serde_json::Value;

use super::server::{Objects, Server, UP};

const FLOW_CONTROL: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/meshgate-system/leases/meshgate-leader";
const CONFIG_MAPS: &str = "/api/v1/namespaces/meshgate-system/configmaps";

/// The API server classifies a request before it authorizes it, so the account needs no Role.
async fn priority_level(objects: &Objects, method: &str, path: &str) -> String {
    let user = "system:serviceaccount:meshgate-system:meshgate-reconciler";
    let request = Request::builder().method(method).uri(path).header("impersonate-user", user);
    let response = objects.client.send(request.body(Body::empty()).unwrap()).await.unwrap();
    let uid = response.headers()["x-kubernetes-pf-prioritylevel-uid"].to_str().unwrap();
    let levels = objects.send("GET", &format!("{FLOW_CONTROL}/prioritylevelconfigurations"), Value::Null).await;
    let levels: Value = serde_json::from_str(&levels.unwrap()).unwrap();
    let level = levels["items"].as_array().unwrap().iter().find(|level| level["metadata"]["uid"] == uid);
    level.unwrap()["metadata"]["name"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn only_the_requests_of_the_election_are_queued_apart_from_workloads() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("flows").await;
    assert_eq!(priority_level(&objects, "PUT", LEASE).await, "workload-low");
    let schema = serde_saphyr::from_str(include_str!("../../../../manifests/base/flow-schema.yaml")).unwrap();
    objects.put(&format!("{FLOW_CONTROL}/flowschemas"), schema).await;
    let poller = Poller::new(Duration::from_secs(20));
    while priority_level(&objects, "PUT", LEASE).await != "leader-election" {
        poller.pause(|| "the FlowSchema applies to a renewal".to_owned()).await;
    }
    for (method, path, expected) in [
        ("GET", LEASE, "leader-election"),
        ("GET", &format!("{CONFIG_MAPS}/meshgate-epoch"), "leader-election"),
        ("PUT", &format!("{CONFIG_MAPS}/meshgate-epoch"), "leader-election"),
        ("PATCH", &format!("{CONFIG_MAPS}/meshgate-nodes"), "workload-low"),
        ("GET", CONFIG_MAPS, "workload-low"),
        ("GET", "/api/v1/pods", "workload-low"),
    ] {
        assert_eq!(priority_level(&objects, method, path).await, expected, "{method} {path}");
    }
}

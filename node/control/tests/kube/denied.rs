//! Objects that the API server forbids meshgate to read.

use std::time::Duration;

use meshgate_control::source::Source;
use meshgate_core::intent::{ObjectKind, ObjectRef};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::reads::{certificate, gateway, route};
use super::seen::{Seen, watching};
use super::server::{Server, UP};

pub fn rule(groups: &[&str], resources: &[&str], verbs: &[&str]) -> Value {
    json!({"apiGroups": groups, "resources": resources, "verbs": verbs})
}

fn everything() -> Value {
    json!([rule(&["*"], &["*"], &["get", "list", "watch"])])
}

/// Longer than the API server takes to see a changed role.
const SEEN: Duration = Duration::from_secs(1);

/// Longer than it is tried to read what is denied, before that is believed.
const TRIED: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_secret_that_is_denied_stays_as_it_was() {
    let server = Server::get();
    let _alone = UP.write().await;
    let objects = server.namespace("denied").await;
    objects.let_reader(everything()).await;
    objects.create("secrets", "shown", certificate()).await;
    objects.create("gateways", "web", gateway("shown")).await;
    sleep(SEEN).await;
    let watching = watching(&server.config_of_reader()).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    let secret = ObjectRef::new(ObjectKind::Secret, &objects.namespace, "shown");
    let before = seen.objects[&secret].clone();

    objects.let_reader(json!([rule(&["*"], &["*"], &["list", "watch"])])).await;
    sleep(SEEN).await;
    objects.merge("secrets", "shown", certificate()).await;
    sleep(TRIED).await;
    // Others are not kept waiting, and nothing is taken away.
    objects.create("httproutes", "one", route("one.example")).await;
    seen.until("another object", |seen| seen.has(ObjectKind::HttpRoute, "one"));
    assert!(seen.objects.get(&secret) == Some(&before) && seen.keys.contains(&secret));

    objects.delete("secrets", "shown").await;
    seen.until("a deleted Secret", |seen| !seen.has(ObjectKind::Secret, "shown") && seen.keys.is_empty());

    objects.create("secrets", "shown", certificate()).await;
    objects.let_reader(everything()).await;
    seen.within(Duration::from_secs(20), "a new one", |seen| seen.keys.contains(&secret));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn nothing_is_published_before_network_policies_are_known() {
    let server = Server::get();
    let _alone = UP.write().await;
    let objects = server.namespace("unknown-policies").await;
    let verbs = ["get", "list", "watch"];
    let groups = ["", "gateway.networking.k8s.io", "discovery.k8s.io", "meshgate.dev"];
    let without_policies =
        json!([rule(&groups, &["*"], &verbs), rule(&["networking.k8s.io"], &["ingresses", "ingressclasses"], &verbs)]);
    objects.let_reader(without_policies).await;
    sleep(SEEN).await;
    let watching = watching(&server.config_of_reader()).await;
    let mut opened = watching.source.open();
    let result = (0..60).find_map(|_| opened.first(SEEN).transpose());
    assert!(matches!(result, Some(Err(error)) if error.to_string().contains("NetworkPolicy can't be read")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn nothing_is_captured_before_pods_are_known() {
    let server = Server::get();
    let _alone = UP.write().await;
    let objects = server.namespace("early").await;
    let verbs = ["get", "list", "watch"];
    let groups = ["networking.k8s.io", "gateway.networking.k8s.io", "discovery.k8s.io", "meshgate.dev"];
    let without_pods = ["services", "namespaces", "secrets", "configmaps", "nodes"];
    objects.let_reader(json!([rule(&groups, &["*"], &verbs), rule(&[""], &without_pods, &verbs)])).await;
    objects.create("services", "cart", json!({"spec": {"ports": [{"port": 80}]}})).await;
    sleep(SEEN).await;
    let watching = watching(&server.config_of_reader()).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    let mut to_service = route("any");
    to_service["spec"]["parentRefs"] = json!([{"group": "", "kind": "Service", "name": "cart"}]);
    objects.create("httproutes", "split", to_service).await;
    for name in ["one", "two"] {
        objects.create("httproutes", name, route("a.example")).await;
        seen.until("a route of a Gateway", |seen| seen.has(ObjectKind::HttpRoute, name));
        assert!(!seen.has(ObjectKind::HttpRoute, "split"));
        sleep(SEEN).await;
    }
    objects.let_reader(everything()).await;
    seen.within(Duration::from_secs(20), "the route of a Service", |seen| seen.has(ObjectKind::HttpRoute, "split"));
    objects.delete("httproutes", "split").await;
    seen.until("its end", |seen| !seen.has(ObjectKind::HttpRoute, "split"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn an_experimental_listener_set_is_reported_and_nothing_waits_for_the_permission() {
    let server = Server::get();
    let _alone = UP.write().await;
    let objects = server.namespace("experimental").await;
    let group = "gateway.networking.x-k8s.io";
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let crd = json!({
        "metadata": {"name": format!("xlistenersets.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"kind": "XListenerSet", "plural": "xlistenersets"},
            "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": schema}],
        },
    });
    objects.put("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await;
    let set = json!({"apiVersion": format!("{group}/v1alpha1"), "kind": "XListenerSet", "metadata": {"name": "more"}});
    let path = format!("/apis/{group}/v1alpha1/namespaces/{}/xlistenersets", objects.namespace);
    objects.put(&path, set).await;
    let groups = ["", "gateway.networking.k8s.io", "discovery.k8s.io", "meshgate.dev", "networking.k8s.io"];
    objects.let_reader(json!([rule(&groups, &["*"], &["get", "list", "watch"])])).await;
    sleep(SEEN).await;
    let watching = watching(&server.config_of_reader()).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    assert_eq!(seen.findings, []);
    objects.let_reader(everything()).await;
    seen.within(Duration::from_secs(20), "a finding", |seen| !seen.findings.is_empty());
    assert!(seen.findings[0].code == "MG0004" && seen.findings[0].message.contains("use a ListenerSet"));
    objects.send("DELETE", &format!("{path}/more"), json!({})).await.unwrap();
    seen.until("its end", |seen| seen.findings.is_empty());
}

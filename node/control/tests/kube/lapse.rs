//! A leader whose term lapses because the API server is slow or unreachable.

use std::time::Duration;

use meshgate_control::ReplicaView as _;
use meshgate_core::compile::Settings;
use meshgate_core::snapshot::{Key, Kind, SnapshotId};
use meshgate_runtime::drain::Phase;
use meshgate_testkit::poll::eventually;
use serde_json::json;

use super::election::candidate;
use super::proxy::Proxy;
use super::reads::route;
use super::server::{Objects, Server, UP};
use super::session::{Applied, Leading, class, lead_in};

/// A Gateway with routes.
async fn site(objects: &Objects) {
    class(objects).await;
    let listener = json!({"name": "http", "port": 80, "protocol": "HTTP"});
    objects.create("gateways", "web", json!({"spec": {"gatewayClassName": "meshgate", "listeners": [listener]}})).await;
    for name in ["stays", "goes", "changes"] {
        objects.create("httproutes", name, route("before.example")).await;
    }
}

/// What happens while nobody leads, or somebody else.
async fn meanwhile(objects: &Objects) {
    objects.merge("httproutes", "changes", json!({"spec": {"hostnames": ["after.example"]}})).await;
    objects.delete("httproutes", "goes").await;
}

/// Waits until a term above `epoch` has published that.
async fn published(leading: &Leading, applied: &Applied, objects: &Objects, epoch: u64, before: &SnapshotId) {
    let key = |name: &str| Key::new(Kind::HttpRoute, &objects.namespace, name);
    leading
        .until(applied, "what happened meanwhile", |snapshot| {
            let changed = snapshot.get(&key("changes")).is_some_and(|leaf| contains(&leaf.value, b"after.example"));
            changed && snapshot.get(&key("goes")).is_none() && snapshot.get(&key("stays")).is_some()
        })
        .await;
    let head = applied.head();
    assert!(head.epoch > epoch && head > *before, "{head} after {before}");
}

fn contains(bytes: &[u8], text: &[u8]) -> bool {
    bytes.windows(text.len()).any(|part| part == text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_term_that_lapses_costs_no_list() {
    let server = Server::get();
    // Nobody else lists meanwhile.
    let _alone = UP.write().await;
    let objects = server.namespace("lapse").await;
    site(&objects).await;
    let proxy = Proxy::to(server.port).await;
    let mut one = candidate(server, proxy.port, &objects, "a", 0).await;
    let applied = Applied::default();
    let leading = lead_in(one.terms.clone(), Settings::default(), &one.source, &applied);
    let term = one.leads(0, Duration::from_secs(10)).await;
    let all = |snapshot: &meshgate_wire::Snapshot| {
        snapshot.iter().filter(|(key, _)| key.kind == Kind::HttpRoute && *key.namespace == *objects.namespace).count()
            == 3
    };
    leading.until(&applied, "all routes", all).await;
    let lists = async || objects.answered("httproutes", "LIST", 200).await;
    let (before, head) = (lists().await, applied.head());

    proxy.delay(Duration::from_secs(3600));
    proxy.cut();
    eventually("the term ends", || !term.holds()).await;
    meanwhile(&objects).await;
    proxy.delay(Duration::ZERO);
    proxy.cut();
    published(&leading, &applied, &objects, term.epoch, &head).await;
    assert_eq!(lists().await, before, "its watches went on");
    leading.end().await;
    one.control.advance(Phase::Draining);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn who_leads_after_others_believes_nothing_of_before() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("others").await;
    site(&objects).await;
    let proxy = Proxy::to(server.port).await;
    let mut one = candidate(server, proxy.port, &objects, "a", 0).await;
    let applied = Applied::default();
    let leading = lead_in(one.terms.clone(), Settings::default(), &one.source, &applied);
    let first = one.leads(0, Duration::from_secs(10)).await;
    let key = Key::new(Kind::HttpRoute, &objects.namespace, "stays");
    leading.until(&applied, "a route", |snapshot| snapshot.get(&key).is_some()).await;
    let head = applied.head();

    proxy.delay(Duration::from_secs(3600));
    proxy.cut();
    let mut two = candidate(server, server.port, &objects, "b", 0).await;
    let second = two.leads(first.epoch, Duration::from_secs(10)).await;
    meanwhile(&objects).await;
    two.control.advance(Phase::Draining);
    // What it hears first is that the Lease is free; its watches hang.
    proxy.delay(Duration::ZERO);
    published(&leading, &applied, &objects, second.epoch, &head).await;
    leading.end().await;
    one.control.advance(Phase::Draining);
}

//! Recovery from interrupted watches and API server restarts.

use std::time::{Duration, Instant};

use meshgate_core::intent::ObjectKind;
use serde_json::json;

use super::proxy::Proxy;
use super::reads::route;
use super::seen::{Seen, watching};
use super::server::{Server, UP};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_watch_that_is_cut_misses_nothing() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("cut").await;
    let proxy = Proxy::to(server.port).await;
    let watching = watching(&server.config(proxy.port)).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    for round in 0..5 {
        let name = format!("route-{round}");
        proxy.cut();
        objects.create("httproutes", &name, route("a.example")).await;
        if round > 0 {
            objects.delete("httproutes", &format!("route-{}", round - 1)).await;
        }
        seen.until("what happened meanwhile", |seen| seen.objects.len() == 1 && seen.has(ObjectKind::HttpRoute, &name));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_watch_that_is_cut_now_and_then_is_taken_up_at_once() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("again").await;
    let proxy = Proxy::to(server.port).await;
    let watching = watching(&server.config(proxy.port)).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    // Many in a row have it wait for longer each time, up to 5 s,
    for _ in 0..40 {
        proxy.cut();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    objects.create("httproutes", "first", route("a.example")).await;
    seen.until("what happened meanwhile", |seen| seen.has(ObjectKind::HttpRoute, "first"));
    // and one every 10 s is not in a row.
    tokio::time::sleep(Duration::from_secs(10)).await;
    proxy.cut();
    objects.create("httproutes", "second", route("a.example")).await;
    seen.within(Duration::from_secs(2), "what happened after a while", |seen| {
        seen.has(ObjectKind::HttpRoute, "second")
    });
}

/// Routes of a cluster on which an outage is tried.
const CHANGED: usize = 1_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn an_api_server_that_starts_anew_is_listed_anew() {
    let server = Server::get();
    let _alone = UP.write().await;
    let objects = server.namespace("anew").await;
    objects.create("httproutes", "goes", route("a.example")).await;
    objects.many(CHANGED, async |n| objects.create("httproutes", &format!("r{n}"), route("a.example")).await).await;
    let proxy = Proxy::to(server.port).await;
    let watching = watching(&server.config(proxy.port)).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    // Held off from here to the end of the restart: what happens in between is older than all that
    // the new watch cache knows, so the watches are answered 410.
    proxy.delay(Duration::from_secs(3600));
    proxy.cut();
    objects.delete("httproutes", "goes").await;
    let other = json!({"spec": {"hostnames": ["b.example"]}});
    objects.many(CHANGED, async |n| objects.merge("httproutes", &format!("r{n}"), other.clone()).await).await;
    server.restart();
    objects.create("httproutes", "comes", route("a.example")).await;
    proxy.delay(Duration::ZERO);
    proxy.cut();
    let begun = Instant::now();
    seen.until("what happened meanwhile", |seen| {
        let all = (0..CHANGED).all(|n| seen.host(&format!("r{n}")) == Some("b.example"));
        all && seen.objects.len() == CHANGED + 1 && seen.has(ObjectKind::HttpRoute, "comes")
    });
    // Of the API server that was started anew: the watches could not go on where they were, and one list was enough.
    for kind in ["gateways", "gatewayclasses", "referencegrants"] {
        // A kind whose watch cache was still starting was answered with `Retry-After`, and may come later.
        while objects.answered(kind, "LIST", 200).await == 0 && begun.elapsed() < Duration::from_secs(60) {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        assert_eq!(objects.answered(kind, "LIST", 200).await, 1, "{kind}");
    }
}

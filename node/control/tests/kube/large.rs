//! What only a large cluster needs: several EndpointSlices for a port, and lists that take long.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt as _};
use meshgate_config::{GatewayAddresses, Publish};
use meshgate_control::kubernetes::addresses::{AddressOptions, ServiceWriter, ServingPeer};
use meshgate_control::kubernetes::client;
use meshgate_core::compile::{AddressMode, Settings, TARGET_PORTS};
use meshgate_runtime::drain;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::addresses::{follow, serving_peer, until};
use super::proxy::Proxy;
use super::reads::route;
use super::seen::{Seen, watching};
use super::server::{Objects, Server, UP};
use super::session::{Applied, class, lead_with};

const FIRST_SLICE: &str = "meshgate-web-tcp-80-ipv4";

const TIMEOUT: Duration = Duration::from_secs(60);

fn peers(count: u32) -> Vec<ServingPeer> {
    (1..=count).map(|number| serving_peer(&format!("n{number}"), Ipv4Addr::from(0x0a58_0000 + number))).collect()
}

/// The Gateway's slices, as a client such as kube-proxy sees them.
struct Slices {
    api: Api<EndpointSlice>,
    all: Vec<EndpointSlice>,
    version: String,
}

impl Slices {
    async fn list(objects: &Objects) -> Slices {
        let api = Api::<EndpointSlice>::namespaced(objects.client.clone(), &objects.namespace);
        let list = api.list(&ListParams::default()).await.unwrap();
        Slices { api, all: list.items, version: list.metadata.resource_version.unwrap() }
    }

    fn nodes(&self) -> usize {
        let endpoints = self.all.iter().flat_map(|slice| &slice.endpoints);
        let ready = endpoints.filter(|endpoint| endpoint.conditions.as_ref().unwrap().ready == Some(true));
        BTreeSet::from_iter(ready.map(|endpoint| &endpoint.node_name)).len()
    }

    fn sizes(&self) -> Vec<usize> {
        self.all.iter().map(|slice| slice.endpoints.len()).collect()
    }

    /// Applies one write after another until `is_done`. Returns their number.
    async fn follow(&mut self, is_done: impl Fn(&Slices) -> bool) -> usize {
        let mut events = self.api.watch(&WatchParams::default(), &self.version).await.unwrap().boxed();
        let mut writes = 0;
        while !is_done(self) {
            let event = timeout(TIMEOUT, events.next()).await.unwrap_or_else(|_| panic!("{:?}", self.sizes()));
            let (slice, exists) = match event.unwrap().unwrap() {
                WatchEvent::Added(slice) | WatchEvent::Modified(slice) => (slice, true),
                WatchEvent::Deleted(slice) => (slice, false),
                _ => continue,
            };
            self.version = slice.resource_version().unwrap();
            self.all.retain(|known| known.name_any() != slice.name_any());
            self.all.extend(exists.then_some(slice));
            writes += 1;
        }
        writes
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_slice_of_0_3_0_is_split_without_a_gap_and_then_holds_5000_nodes() {
    let _alone = UP.write().await;
    let server = Server::separate("kube-slices");
    let (objects, config) = (server.namespace("slices").await, server.config(server.port));
    class(&objects).await;
    let spec = json!({"gatewayClassName": "meshgate", "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}]});
    objects.create("gateways", "web", json!({"spec": spec})).await;
    let (watching, applied) = (watching(&config).await, Applied::default());
    let settings = Settings { addresses: AddressMode::Service { ports: TARGET_PORTS }, ..Settings::default() };
    let leading = lead_with(settings, &watching.source, 1, &applied);
    let (published, scene) = watch::channel(Arc::default());
    let (serving, followed) = watch::channel(peers(1));
    let following = tokio::spawn(follow(applied, followed, published));
    let (_control, drain) = drain::channel();
    let watches = client::watches(&config).await.unwrap();
    let start_writer = || {
        let writer = ServiceWriter {
            client: objects.client.clone(),
            watches: watches.clone(),
            view: watching.source.view(),
            leader: leading.leader.clone(),
            scene: scene.clone(),
            options: AddressOptions {
                addresses: GatewayAddresses::default(),
                namespace: objects.namespace.clone(),
                publish: Publish::default(),
            },
            told: watch::Sender::default(),
        };
        tokio::spawn(writer.run(drain.clone()))
    };
    let writer = start_writer();
    until(&objects, &format!("endpointslices/{FIRST_SLICE}"), "/endpoints/0/nodeName", json!("n1")).await;
    writer.abort();
    writer.await.unwrap_err();

    serving.send_replace(peers(1000));
    let conditions = json!({"ready": true, "serving": true, "terminating": false});
    let endpoint = |it: &ServingPeer| json!({"addresses": it.addresses, "conditions": conditions, "nodeName": it.node});
    let endpoints = Value::from_iter(peers(1000).iter().map(endpoint));
    objects.merge("endpointslices", FIRST_SLICE, json!({"endpoints": endpoints})).await;
    scene.clone().wait_for(|scene| scene.peers.len() == 1000).await.unwrap();
    let mut slices = Slices::list(&objects).await;
    let writer = start_writer();
    let is_split = |slices: &Slices| {
        assert_eq!(slices.nodes(), 1000, "{:?}", slices.sizes());
        slices.sizes() == [100; 10]
    };
    slices.follow(is_split).await;

    serving.send_replace(peers(5000));
    assert_eq!(slices.follow(|slices| slices.all.len() == 50 && slices.nodes() == 5000).await, 40);
    serving.send_modify(|peers| peers[2500].draining = true);
    assert_eq!(slices.follow(|slices| slices.nodes() == 4999).await, 1);
    // The nodes that gossip has forgotten stay until the writer has led for 5 s.
    serving.send_replace(peers(200));
    assert_eq!(slices.follow(|slices| slices.sizes() == [100; 2]).await, 48);
    writer.abort();
    following.abort();
    leading.end().await;
}

/// Three pages of a list.
const ROUTES: usize = 1010;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_list_ends_and_misses_nothing_although_etcd_is_compacted_between_all_pages() {
    let server = Server::get();
    let _alone = UP.write().await;
    let objects = server.namespace("pages").await;
    let name = |number: usize| format!("r{number:04}");
    objects.many(ROUTES, async |n| objects.create("httproutes", &name(n), route("a.example")).await).await;
    let proxy = Proxy::to(server.port).await;
    let watching = watching(&server.config(proxy.port)).await;
    let expired = || objects.answered("httproutes", "LIST", 410);
    let expired_before = expired().await;
    proxy.delay(Duration::from_millis(500));
    let (source, namespace) = (watching.source.clone(), objects.namespace.clone());
    let reading = spawn_blocking(move || Seen::open(&source, &namespace));
    // Each round edits and deletes a route on the first page, and edits one on the last.
    let mut rounds = 0;
    while !reading.is_finished() {
        rounds += 1;
        for edited in [0, ROUTES - 1] {
            objects.merge("httproutes", &name(edited), route(&format!("v{rounds}.example"))).await;
        }
        objects.delete("httproutes", &name(rounds)).await;
        server.compact().await;
        sleep(Duration::from_millis(100)).await;
    }
    let mut seen = reading.await.unwrap();
    assert!(seen.host(&name(ROUTES - 1)).is_some(), "the first batch lacks a route that changed during the list");
    assert!(expired().await > expired_before, "no token has expired");
    let host = format!("v{rounds}.example");
    seen.until("every change", |seen| {
        seen.objects.len() == ROUTES - rounds && [0, ROUTES - 1].iter().all(|n| seen.host(&name(*n)) == Some(&host))
    });
}

/// Five pages of a list of versions.
const NAMESPACES: usize = 8010;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_busy_watch_is_verified_without_listing_everything() {
    let _alone = UP.write().await;
    let server = Server::separate("kube-verify");
    let objects = server.namespace("verify").await;
    objects
        .many(NAMESPACES, async |n| {
            objects.put("/api/v1/namespaces", json!({"metadata": {"name": format!("n{n}")}})).await
        })
        .await;
    let watching = watching(&server.config(server.port)).await;
    let _seen = Seen::open(&watching.source, &objects.namespace);
    let lists = || objects.answered("namespaces", "LIST", 200);
    let before = lists().await;
    let editing = async {
        for round in 0..u32::MAX {
            let patch = json!({"metadata": {"labels": {"round": round.to_string()}}});
            objects.send("PATCH", "/api/v1/namespaces/n0", patch).await.unwrap();
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        verified = watching.source.refresh(None) => verified.unwrap(),
        () = editing => {}
    }
    let pages = lists().await - before;
    assert!(pages < 5, "{pages} pages were listed");
}

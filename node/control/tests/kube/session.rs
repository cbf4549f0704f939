//! From the API server to commits, over two terms.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use meshgate_control::elect::Term;
use meshgate_control::kubernetes::KubeSource;
use meshgate_control::source::SourceConfig;
use meshgate_control::{LeaderHandle, ReconcileConfig, ReplicaView, start};
use meshgate_core::compile::{AddressMode, Settings, TARGET_PORTS};
use meshgate_core::snapshot::{Key, Kind, Resource, SnapshotId, Transport};
use meshgate_identity::KeyStore;
use meshgate_runtime::drain::{self, DrainControl, Phase};
use meshgate_testkit::manifests::gateway_class;
use meshgate_testkit::poll::Poller;
use meshgate_wire::{Commit, Ed25519Signer, Snapshot, decode};
use serde_json::json;
use tokio::sync::{mpsc, watch};

use super::reads::{certificate, gateway, route};
use super::seen::watching;
use super::server::{Objects, Server, UP};

/// Stands for the replica.
#[derive(Clone, Default)]
pub struct Applied(Arc<Mutex<(SnapshotId, Snapshot)>>, Arc<Mutex<BTreeSet<String>>>);

impl Applied {
    /// Sets the peers that lack the feature of ClusterNetworkPolicies.
    pub fn set_older_peers(&self, names: &[&str]) {
        *self.1.lock().unwrap() = names.iter().map(ToString::to_string).collect();
    }
}

impl ReplicaView for Applied {
    fn held(&self) -> (SnapshotId, Snapshot) {
        self.0.lock().unwrap().clone()
    }
    fn head(&self) -> SnapshotId {
        self.0.lock().unwrap().0
    }
    fn newest(&self) -> SnapshotId {
        self.head()
    }
    fn peers_without(&self, feature: u32) -> BTreeSet<String> {
        let is_lacking = feature == meshgate_core::snapshot::feature::CLUSTER_NETWORK_POLICIES;
        if is_lacking { self.1.lock().unwrap().clone() } else { BTreeSet::new() }
    }
}

pub struct Leading {
    pub leader: LeaderHandle,
    applying: tokio::task::JoinHandle<()>,
    control: Ends,
    _terms: Option<watch::Sender<Option<Term>>>,
    task: tokio::task::JoinHandle<anyhow::Result<()>>,
    _keys: tempfile::TempDir,
}

/// Ends the session also where a test fails: else its thread would keep the process, and the failure, for minutes.
struct Ends(DrainControl);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.advance(Phase::Cut);
    }
}

pub fn lead(source: &KubeSource, epoch: u64, applied: &Applied) -> Leading {
    lead_with(Settings::default(), source, epoch, applied)
}

pub fn lead_with(settings: Settings, source: &KubeSource, epoch: u64, applied: &Applied) -> Leading {
    let (sender, terms) = watch::channel(Some(Term::fixed(epoch, Duration::from_secs(300))));
    Leading { _terms: Some(sender), ..lead_in(terms, settings, source, applied) }
}

/// Leads in every term that is told.
pub fn lead_in(
    terms: watch::Receiver<Option<Term>>,
    settings: Settings,
    source: &KubeSource,
    applied: &Applied,
) -> Leading {
    let (control, drain) = drain::channel();
    let (sender, commits) = mpsc::channel(8);
    let keys = tempfile::tempdir().unwrap();
    let config = ReconcileConfig {
        mesh_id: "mesh".into(),
        settings,
        source: SourceConfig::Kubernetes(source.clone()),
        replica: Arc::new(applied.clone()),
        signer: Arc::new(|_| {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
            Ok(Box::new(Ed25519Signer::from_pkcs8(key.serialized_der(), Bytes::from_static(b"certificate"))?) as Box<_>)
        }),
        keys: Arc::new(KeyStore::in_folder(keys.path().to_owned()).unwrap()),
        commits: sender,
    };
    let (leader, leading) = start(config, terms, drain);
    let (applying, task) = (tokio::spawn(apply(commits, applied.clone())), tokio::spawn(leading));
    Leading { leader, applying, control: Ends(control), _terms: None, task, _keys: keys }
}

/// Applies every commit, as a replica does: a leader whose own replica stands still begins anew.
async fn apply(mut commits: mpsc::Receiver<Commit>, applied: Applied) {
    while let Some(commit) = commits.recv().await {
        let mut held = applied.0.lock().unwrap();
        *held = (commit.head.id(), held.1.apply(&commit.changes));
    }
}

impl Leading {
    /// Waits until the snapshot is so.
    pub async fn until(&self, applied: &Applied, what: &str, good: impl Fn(&Snapshot) -> bool) {
        let poller = Poller::new(Duration::from_secs(20));
        while !good(&applied.held().1) {
            poller.pause(|| format!("{what}; {:?}", self.leader.book().findings())).await;
        }
    }

    pub async fn end(self) {
        drop(self.control);
        self.task.await.unwrap().unwrap();
        self.applying.await.unwrap();
    }
}

/// Makes the class of meshgate's Gateways.
pub async fn class(objects: &Objects) {
    objects.put("/apis/gateway.networking.k8s.io/v1/gatewayclasses", gateway_class()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn what_is_refused_at_a_takeover_goes_on_as_it_was_published() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("terms").await;
    class(&objects).await;
    let listener = json!({"name": "http", "port": 80, "protocol": "HTTP"});
    objects.create("gateways", "web", json!({"spec": {"gatewayClassName": "meshgate", "listeners": [listener]}})).await;
    objects.create("services", "cart", json!({"spec": {"ports": [{"port": 80}]}})).await;
    for name in ["one", "two"] {
        objects.create("httproutes", name, route("a.example")).await;
    }
    let watching = watching(&server.config(server.port)).await;
    let applied = Applied::default();
    let key = |name: &str| Key::new(Kind::HttpRoute, &objects.namespace, name);
    let first = lead(&watching.source, 1, &applied);
    first
        .until(&applied, "both routes", |snapshot| {
            snapshot.get(&key("one")).is_some() && snapshot.get(&key("two")).is_some()
        })
        .await;
    let published = applied.held().1.get(&key("one")).unwrap().value.clone();
    first.end().await;

    objects.merge("httproutes", "one", json!({"spec": {"rules": "no list"}})).await;
    objects.delete("httproutes", "two").await;
    let second = lead(&watching.source, 2, &applied);
    second.until(&applied, "the new term", |snapshot| snapshot.get(&key("two")).is_none()).await;
    assert_eq!(applied.head().epoch, 2);
    assert_eq!(applied.held().1.get(&key("one")).unwrap().value, published, "no good version at hand, so as it was");
    objects.delete("httproutes", "one").await;
    second.until(&applied, "its end", |snapshot| snapshot.get(&key("one")).is_none()).await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_secret_that_is_spoiled_before_a_takeover_keeps_its_listener() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("spoiled").await;
    class(&objects).await;
    let good = certificate();
    objects.create("secrets", "shop", good.clone()).await;
    objects.create("gateways", "web", gateway("shop")).await;
    let (applied, name) = (Applied::default(), |kind| Key::new(kind, &objects.namespace, "web"));
    let shop = Key::new(Kind::Certificate, &objects.namespace, "shop");
    let listeners = |snapshot: &Snapshot| match snapshot.get(&name(Kind::Gateway)).map(|leaf| leaf.value.clone()) {
        Some(gateway) => match decode(Kind::Gateway, &gateway) {
            Ok(Resource::Gateway(gateway)) => gateway.listeners.len(),
            other => panic!("{other:?}"),
        },
        None => 0,
    };
    let before = watching(&server.config(server.port)).await;
    let first = lead(&before.source, 1, &applied);
    first.until(&applied, "the listener", |snapshot| listeners(snapshot) == 1).await;
    let published = applied.held().1.get(&shop).unwrap().value.clone();
    first.end().await;

    let other = certificate()["data"]["tls.key"].clone();
    objects.merge("secrets", "shop", json!({"data": {"tls.key": other}})).await;
    // Whoever leads now has never seen the good version.
    let watching = watching(&server.config(server.port)).await;
    let second = lead(&watching.source, 2, &applied);
    second.until(&applied, "the new term", |_| applied.head().epoch == 2).await;
    assert_eq!(listeners(&applied.held().1), 1);
    assert_eq!(applied.held().1.get(&shop).unwrap().value, published);
    objects.delete("secrets", "shop").await;
    second.until(&applied, "its end", |snapshot| snapshot.get(&shop).is_none()).await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_gateway_that_is_spoiled_before_a_takeover_keeps_its_routes() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("routes").await;
    class(&objects).await;
    let good = gateway("shop");
    objects.create("secrets", "shop", certificate()).await;
    objects.create("gateways", "web", good.clone()).await;
    let listener = json!({"name": "http", "port": 80, "protocol": "HTTP"});
    objects
        .create("gateways", "within", json!({"spec": {"gatewayClassName": "meshgate", "listeners": [listener]}}))
        .await;
    objects.create("services", "cart", json!({"spec": {"ports": [{"port": 80}]}})).await;
    for name in ["one", "two"] {
        objects.create("httproutes", name, route("a.example")).await;
    }
    let key = |name: &str| Key::new(Kind::HttpRoute, &objects.namespace, name);
    objects.merge("httproutes", "two", json!({"spec": {"parentRefs": [{"name": "web"}, {"name": "within"}]}})).await;
    let places = |snapshot: &Snapshot, name: &str| {
        let Some(leaf) = snapshot.get(&key(name)) else { return 0 };
        let Ok(Resource::Route(route)) = decode(Kind::HttpRoute, &leaf.value) else { panic!("no route") };
        route.attachments.len()
    };
    let there = |snapshot: &Snapshot| ["one", "two"].map(|name| places(snapshot, name));
    let secret = Key::new(Kind::Certificate, &objects.namespace, "shop");
    let applied = Applied::default();
    let before = watching(&server.config(server.port)).await;
    let first = lead(&before.source, 1, &applied);
    first.until(&applied, "both routes", |snapshot| there(snapshot) == [1, 2]).await;
    first.end().await;

    objects.merge("gateways", "web", json!({"spec": {"listeners": "no list"}})).await;
    let watching = watching(&server.config(server.port)).await;
    let second = lead(&watching.source, 2, &applied);
    second.until(&applied, "the new term", |_| applied.head().epoch == 2).await;
    assert_eq!(there(&applied.held().1), [1, 2]);
    assert!(applied.held().1.get(&secret).is_some(), "its listener needs it");
    objects.delete("httproutes", "one").await;
    second.until(&applied, "its end", |snapshot| there(snapshot) == [0, 2]).await;
    objects.delete("gateways", "within").await;
    second.until(&applied, "one place less", |snapshot| there(snapshot) == [0, 1]).await;
    objects.merge("gateways", "web", good).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(there(&applied.held().1), [0, 1], "served as ever");
    second.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_leader_with_an_empty_disk_gives_gateways_the_ports_that_their_services_lead_to() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("ports").await;
    class(&objects).await;
    let listener = json!({"name": "http", "port": 80, "protocol": "HTTP"});
    objects.create("gateways", "web", json!({"spec": {"gatewayClassName": "meshgate", "listeners": [listener]}})).await;
    // Not the port that a new Gateway of this name would get.
    let service = json!({"spec": {"ports": [{"name": "tcp-80", "port": 80, "targetPort": 20_007}]}});
    objects.create("services", "meshgate-web", service).await;
    let made = json!({
        "labels": {"app.kubernetes.io/managed-by": "meshgate"},
        "annotations": {"meshgate.dev/gateway": format!("{}/web", objects.namespace)},
    });
    objects.merge("services", "meshgate-web", json!({"metadata": made})).await;

    let watching = watching(&server.config(server.port)).await;
    let (applied, key) = (Applied::default(), Key::new(Kind::Gateway, &objects.namespace, "web"));
    let settings = Settings { addresses: AddressMode::Service { ports: TARGET_PORTS }, ..Settings::default() };
    let leading = lead_with(settings, &watching.source, 1, &applied);
    leading.until(&applied, "the Gateway", |snapshot| snapshot.get(&key).is_some()).await;
    let published = applied.held().1.get(&key).unwrap().value.clone();
    let Ok(Resource::Gateway(gateway)) = decode(Kind::Gateway, &published) else { panic!("no Gateway") };
    assert_eq!(gateway.address.target(80, Transport::Tcp), Some(20_007));
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn an_ingress_that_is_spoiled_before_a_takeover_keeps_its_tls() {
    let server = Server::get();
    let _up = UP.read().await;
    let (objects, rival) = (server.namespace("secure").await, server.namespace("rival").await);
    let class = json!({"metadata": {"name": "secure"}, "spec": {"controller": "meshgate.dev/ingress-controller"}});
    objects.put("/apis/networking.k8s.io/v1/ingressclasses", class).await;
    let backend = json!({"service": {"name": "cart", "port": {"number": 80}}});
    let path = |n| json!({"path": format!("/{n}"), "pathType": "Prefix", "backend": backend});
    let ingress = json!({"spec": {
        "ingressClassName": "secure", "tls": [{"hosts": ["shop.example"], "secretName": "shop"}],
        "rules": [{"host": "shop.example", "http": {"paths": Vec::from_iter((0..100).map(path))}}],
    }});
    objects.create("secrets", "shop", certificate()).await;
    objects.create("ingresses", "shop", ingress.clone()).await;
    let mut sibling = ingress.clone();
    (sibling["spec"]["tls"][0]["hosts"][0], sibling["spec"]["rules"][0]["host"]) =
        ("b.example".into(), "b.example".into());
    objects.create("ingresses", "sibling", sibling).await;
    let host = |of: &Objects| Key::new(Kind::TlsHost, &of.namespace, "secure/shop.example");
    let own = |kind| Key::new(kind, &objects.namespace, "shop");
    let keys = [host(&objects), own(Kind::Certificate), own(Kind::Ingress), Key::new(Kind::Gateway, "", "secure")];
    let served = |snapshot: &Snapshot| keys.each_ref().map(|key| snapshot.get(key).map(|leaf| leaf.value.clone()));
    let applied = Applied::default();
    let before = watching(&server.config(server.port)).await;
    let first = lead(&before.source, 1, &applied);
    first.until(&applied, "its TLS", |snapshot| served(snapshot).iter().all(Option::is_some)).await;
    let published = served(&applied.held().1);
    first.end().await;

    // Too many paths, which the API server can't know.
    let aliases = Vec::from_iter((0..100).map(|n| format!("n{n}.example"))).join(",");
    let annotations = json!({"nginx.ingress.kubernetes.io/server-alias": aliases});
    objects.merge("ingresses", "shop", json!({"metadata": {"annotations": annotations}})).await;
    let watching = watching(&server.config(server.port)).await;
    let second = lead(&watching.source, 2, &applied);
    second.until(&applied, "the new term", |_| applied.head().epoch == 2).await;
    assert_eq!(served(&applied.held().1), published);

    // With it goes the last reason to read the Secret.
    objects.delete("ingresses", "sibling").await;
    // Younger by the API server's clock, which counts seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    rival.create("secrets", "shop", certificate()).await;
    rival.create("ingresses", "shop", ingress).await;
    let asks = Key::new(Kind::Ingress, &rival.namespace, "shop");
    second.until(&applied, "the rival", |snapshot| snapshot.get(&asks).is_some()).await;
    assert_eq!(served(&applied.held().1), published, "the host stays its own");
    objects.delete("ingresses", "shop").await;
    let is_over = |snapshot: &Snapshot| served(snapshot)[..3] == [None, None, None];
    second.until(&applied, "its end", |snapshot| is_over(snapshot) && snapshot.get(&host(&rival)).is_some()).await;
    rival.delete("ingresses", "shop").await;
    objects.send("DELETE", "/apis/networking.k8s.io/v1/ingressclasses/secure", json!({})).await.unwrap();
    second.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn an_ingress_that_is_spoiled_before_a_takeover_keeps_its_hosts_closed_and_no_others() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("closed").await;
    let class = json!({"metadata": {"name": "closed"}, "spec": {"controller": "meshgate.dev/ingress-controller"}});
    objects.put("/apis/networking.k8s.io/v1/ingressclasses", class).await;
    let annotated =
        |name: &str, value: &str| json!({"annotations": {format!("nginx.ingress.kubernetes.io/{name}"): value}});
    let create = async |name: &str, hosts: &[&str], metadata| {
        let backend = json!({"service": {"name": "cart", "port": {"number": 80}}});
        let path = |n| json!({"path": format!("/{name}/{n}"), "pathType": "Prefix", "backend": backend});
        let rule = |host| json!({"host": host, "http": {"paths": Vec::from_iter((0..100).map(path))}});
        let rules = Vec::from_iter(hosts.iter().map(rule));
        let ingress = json!({"metadata": metadata, "spec": {"ingressClassName": "closed", "rules": rules}});
        objects.create("ingresses", name, ingress).await;
    };
    // Both answer 500, but only the first has others do so.
    create("of-host", &["a.example", ""], annotated("auth-tls-secret", "clients")).await;
    create("of-itself", &["b.example"], annotated("auth-type", "digest")).await;
    create("a", &["a.example", ""], json!({})).await;
    create("b", &["b.example"], json!({})).await;
    // That it serves every host says nothing of the paths without one.
    let spec =
        json!({"ingressClassName": "closed", "defaultBackend": {"service": {"name": "cart", "port": {"number": 80}}}});
    objects
        .create("ingresses", "rest", json!({"metadata": annotated("force-ssl-redirect", "true"), "spec": spec}))
        .await;
    let is_closed = |snapshot: &Snapshot, name: &str| {
        let leaf = snapshot.get(&Key::new(Kind::Ingress, &objects.namespace, name))?;
        let Ok(Resource::Route(route)) = decode(Kind::Ingress, &leaf.value) else { panic!("no route") };
        Some(route.rules.iter().all(|rule| rule.broken))
    };
    let are_closed =
        |snapshot: &Snapshot| ["of-host", "of-itself", "a", "b", "rest"].map(|name| is_closed(snapshot, name));
    let (applied, published) = (Applied::default(), [true, true, true, false, false].map(Some));
    let before = watching(&server.config(server.port)).await;
    let first = lead(&before.source, 1, &applied);
    first.until(&applied, "all of them", |snapshot| are_closed(snapshot) == published).await;
    first.end().await;

    // Too many paths, which the API server can't know.
    let aliases = Vec::from_iter((0..100).map(|n| format!("n{n}.example"))).join(",");
    for name in ["of-host", "of-itself"] {
        objects.merge("ingresses", name, json!({"metadata": annotated("server-alias", &aliases)})).await;
    }
    create("later", &["a.example"], json!({})).await;
    let watching = watching(&server.config(server.port)).await;
    let second = lead(&watching.source, 2, &applied);
    second.until(&applied, "the new term", |snapshot| is_closed(snapshot, "later").is_some()).await;
    assert_eq!((are_closed(&applied.held().1), is_closed(&applied.held().1, "later")), (published, Some(true)));

    objects.delete("ingresses", "of-host").await;
    second.until(&applied, "the open host", |snapshot| is_closed(snapshot, "a") == Some(false)).await;
    for name in ["of-itself", "a", "b", "rest", "later"] {
        objects.delete("ingresses", name).await;
    }
    objects.send("DELETE", "/apis/networking.k8s.io/v1/ingressclasses/closed", json!({})).await.unwrap();
    second.end().await;
}

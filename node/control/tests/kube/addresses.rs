//! Services, EndpointSlices and the addresses in statuses, on a real API server that starts without the Gateway API.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use meshgate_config::{GatewayAddresses, NodeAddresses, Publish};
use meshgate_control::ReplicaView as _;
use meshgate_control::kubernetes::addresses::{
    AddressOptions, PublishedGateway, PublishedState, ServiceWriter, ServingPeer,
};
use meshgate_control::kubernetes::client;
use meshgate_control::kubernetes::status::{PeerAck, PeerAcks, Peers, StatusWriter};
use meshgate_core::compile::{AddressMode, GATEWAY_CONTROLLER, INGRESS_CONTROLLER, Settings, TARGET_PORTS};
use meshgate_core::snapshot::{Gateway, Key, Kind, Resource, SnapshotId};
use meshgate_runtime::drain;
use meshgate_testkit::poll::Poller;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::seen::watching;
use super::server::{Objects, Server, UP};
use super::session::{Applied, class, lead_with};

const LATEST: SnapshotId = SnapshotId { epoch: u64::MAX, rev: u64::MAX };

/// The peer on `n1`, on which everything is live, with the problems that it reports.
struct Peer(watch::Receiver<Vec<(Key, String, String)>>);

impl Peers for Peer {
    fn now(&self) -> PeerAcks {
        let ack = PeerAck { applied: LATEST, live: LATEST, unbound: self.0.borrow().clone(), ..PeerAck::default() };
        [("n1".to_owned(), Some(ack))].into()
    }
    fn changed(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if self.0.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }
}

/// A peer on which everything is live.
pub fn serving_peer(node: &str, address: Ipv4Addr) -> ServingPeer {
    ServingPeer {
        node: node.to_owned(),
        addresses: vec![address.into()],
        alive: true,
        ready: true,
        draining: false,
        live: Some(LATEST),
        unbound: Vec::new(),
    }
}

/// Tells the writer of Services what has been published, as the peer's table does.
pub async fn follow(
    applied: Applied,
    peers: watch::Receiver<Vec<ServingPeer>>,
    scene: watch::Sender<Arc<PublishedState>>,
) {
    loop {
        let (head, snapshot) = applied.held();
        let gateways = snapshot.iter().filter(|(key, _)| key.kind == Kind::Gateway).map(|(key, leaf)| {
            let Ok(Resource::Gateway(gateway)) = meshgate_wire::decode(key.kind, &leaf.value) else { panic!("{key}") };
            let ports =
                gateway.listeners.iter().map(|listener| (listener.port, listener.protocol.transport())).collect();
            (key.clone(), PublishedGateway { address: gateway.address, ports, since: head })
        });
        let now = PublishedState { head, gateways: gateways.collect(), peers: peers.borrow().clone() };
        if **scene.borrow() != now {
            scene.send_replace(Arc::new(now));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until the field at `pointer` of the object `plural/name` is as expected. A missing one is null.
pub async fn until(objects: &Objects, object: &str, pointer: &str, expected: Value) {
    wait(objects, object, &format!("{pointer} = {expected}"), |now| {
        now.pointer(pointer).unwrap_or(&Value::Null) == &expected
    })
    .await;
}

/// Waits until `kind` of the Gateway `web` is shown as `Status Reason message` with all `parts`; absent without parts.
async fn condition(objects: &Objects, kind: &str, parts: &[&str]) {
    wait(objects, "gateways/web", &format!("{kind} {parts:?}"), |now| {
        let found = now["status"]["conditions"].as_array().into_iter().flatten().find(|one| one["type"] == kind);
        let shown =
            found.map(|one| ["status", "reason", "message"].map(|field| one[field].as_str().unwrap()).join(" "));
        shown.map_or(parts.is_empty(), |shown| !parts.is_empty() && parts.iter().all(|part| shown.contains(part)))
    })
    .await;
}

async fn wait(objects: &Objects, object: &str, what: &str, good: impl Fn(&Value) -> bool) {
    let (plural, name) = object.split_once('/').unwrap();
    let poller = Poller::new(Duration::from_secs(40));
    loop {
        let text = objects.send("GET", &format!("{}/{name}", objects.folder(plural)), Value::Null).await;
        let now = text.map(|text| serde_json::from_str(&text).unwrap()).unwrap_or_default();
        if good(&now) {
            return;
        }
        poller.pause(|| format!("{object}: {what}\n{now:#}")).await;
    }
}

/// Creates a ready pod on `n1`, and returns the reference to it.
async fn pod(objects: &Objects, name: &str, app: &str) -> Value {
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "none"}]});
    objects.create("pods", name, json!({"metadata": {"labels": {"app.kubernetes.io/name": app}}, "spec": spec})).await;
    let status = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    objects.merge("pods", &format!("{name}/status"), status).await;
    let uid = &objects.read("pods", name).await["metadata"]["uid"];
    json!({"kind": "Pod", "namespace": objects.namespace, "name": name, "uid": uid})
}

async fn an_ingress_class_alone(objects: &Objects) {
    let crd: Value = serde_saphyr::from_str(include_str!("../../../../manifests/base/crds.yaml")).unwrap();
    objects.put("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await;
    let service = json!({
        "name": "edge", "annotations": {"lb.example/scheme": "public"}, "keepWithoutIngresses": true,
        "loadBalancerIP": "192.0.2.10", "loadBalancerSourceRanges": ["192.0.2.0/24"],
    });
    objects.create("gatewayparameters", "edge", json!({"spec": {"service": service}})).await;
    let parameters = json!({"apiGroup": "meshgate.dev", "kind": "GatewayParameters", "name": "edge", "scope": "Namespace", "namespace": objects.namespace});
    let class =
        json!({"metadata": {"name": "edge"}, "spec": {"controller": INGRESS_CONTROLLER, "parameters": parameters}});
    objects.put("/apis/networking.k8s.io/v1/ingressclasses", class).await;
    until(objects, "services/edge", "/spec/ports/1/port", json!(443)).await;
    until(objects, "services/edge", "/spec/loadBalancerIP", json!("192.0.2.10")).await;
    until(objects, "services/edge", "/spec/loadBalancerSourceRanges", json!(["192.0.2.0/24"])).await;
    let uid = objects.read("services", "edge").await["metadata"]["uid"].clone();

    let slice = "endpointslices/edge-tcp-80-ipv4";
    until(objects, slice, "/endpoints/0/nodeName", json!("n1")).await;
    let old = pod(objects, "gateway-1", "meshgate-gateway").await;
    pod(objects, "other", "meshgate-reconciler").await;
    until(objects, slice, "/endpoints/0/targetRef", old.clone()).await;
    until(objects, slice, "/endpoints/0/targetRef", pod(objects, "gateway-2", "meshgate-gateway").await).await;
    objects.delete("pods", "gateway-2").await;
    until(objects, slice, "/endpoints/0/targetRef", old).await;

    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    objects.create("ingresses", "shop", json!({"spec": {"ingressClassName": "edge", "defaultBackend": backend}})).await;
    let (shown, named) = ("/status/loadBalancer/ingress", json!([{"hostname": "lb.example.com"}]));
    for given in [named, Value::Null] {
        objects.merge("services", "edge/status", json!({"status": {"loadBalancer": {"ingress": given}}})).await;
        until(objects, "ingresses/shop", shown, given).await;
    }
    objects.merge("gatewayparameters", "edge", json!({"spec": {"service": {"type": "NodePort", "loadBalancerIP": null, "loadBalancerSourceRanges": null}}})).await;
    until(objects, "ingresses/shop", shown, json!([{"ip": "203.0.113.1"}])).await;
    until(objects, "services/edge", "/spec/type", json!("NodePort")).await;

    // Neither the last Ingress nor the parameters take the Service with them.
    objects.delete("ingresses", "shop").await;
    objects.delete("gatewayparameters", "edge").await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(objects.read("services", "edge").await["metadata"]["uid"], uid);
}

async fn a_gateway(objects: &Objects, problems: &watch::Sender<Vec<(Key, String, String)>>) {
    objects.crds().await;
    class(objects).await;
    objects.create("services", "theirs", json!({"spec": {"ports": [{"port": 1}]}})).await;
    let theirs = objects.read("services", "theirs").await;
    objects.create("gatewayparameters", "web", json!({"spec": {"service": {"name": "theirs"}}})).await;
    let spec = json!({
        "gatewayClassName": "meshgate", "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}],
        "infrastructure": {"parametersRef": {"group": "meshgate.dev", "kind": "GatewayParameters", "name": "web"}},
    });
    objects.create("gateways", "web", json!({"spec": spec})).await;
    condition(objects, "Programmed", &["False AddressNotAssigned", "theirs belongs to something else"]).await;
    assert_eq!(objects.read("services", "theirs").await, theirs);

    objects.merge("gatewayparameters", "web", json!({"spec": {"service": {"name": null}}})).await;
    condition(objects, "Programmed", &["False AddressNotAssigned", "To run without a load balancer"]).await;
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert_eq!(objects.read("gateways", "web").await["status"].get("addresses"), None, "not even after a while");
    let given = json!({"status": {"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}}});
    objects.merge("services", "meshgate-web/status", given).await;
    until(objects, "gateways/web", "/status/addresses", json!([{"type": "Hostname", "value": "lb.example.com"}])).await;
    condition(objects, "Programmed", &["True"]).await;

    problems.send_replace(vec![(Gateway::all(), String::new(), "cannot write the state folder".to_owned())]);
    condition(objects, "meshgate.dev/Degraded", &["True NodeProblem n1: cannot write the state folder"]).await;
    condition(objects, "Programmed", &["True"]).await;
    for why in ["another socket is already listening on it", "ports below 1024 need the capability NET_BIND_SERVICE"] {
        problems.send_replace(vec![(
            Key::new(Kind::Gateway, &objects.namespace, "web"),
            String::new(),
            why.to_owned(),
        )]);
        condition(objects, "Programmed", &["False", "n1 can't listen", why]).await;
    }
    condition(objects, "meshgate.dev/Degraded", &[]).await;
    problems.send_replace(Vec::new());
    condition(objects, "Programmed", &["True"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn ingresses_get_addresses_without_the_gateway_api_and_gateways_once_it_is_installed() {
    // Starting a second server would upset the timing of other tests.
    let _alone = UP.write().await;
    let server = Server::separate("kube-addresses");
    let config = server.config(server.port);
    let objects = Objects { client: client::requests(&config).await.unwrap(), namespace: "default".to_owned() };
    let status = json!({"addresses": [{"type": "ExternalIP", "address": "203.0.113.1"}]});
    objects.put("/api/v1/nodes", json!({"metadata": {"name": "n1"}, "status": status})).await;

    let (watching, applied) = (watching(&config).await, Applied::default());
    let settings = Settings { addresses: AddressMode::Service { ports: TARGET_PORTS }, ..Settings::default() };
    let leading = lead_with(settings, &watching.source, 1, &applied);
    let (client, view, leader) = (objects.client.clone(), watching.source.view(), leading.leader.clone());
    let ((published, scene), (told, addresses)) = (watch::channel(Arc::default()), watch::channel(Arc::default()));
    let publish = Publish { node_addresses: NodeAddresses::ExternalIP, addresses: Vec::new() };
    let options =
        AddressOptions { addresses: GatewayAddresses::default(), namespace: objects.namespace.clone(), publish };
    let watches = client::watches(&config).await.unwrap();
    let services = ServiceWriter {
        client: client.clone(),
        watches,
        view: view.clone(),
        leader: leader.clone(),
        scene,
        options,
        told,
    };
    let statuses = StatusWriter { client, view, leader, addresses, controller: GATEWAY_CONTROLLER.to_owned() };
    let ((_control, drain), (problems, reported)) = (drain::channel(), watch::channel(Vec::new()));
    let peers = watch::channel(vec![serving_peer("n1", Ipv4Addr::new(192, 0, 2, 1))]).1;
    let tasks = [
        tokio::spawn(follow(applied, peers, published)),
        tokio::spawn(services.run(drain.clone())),
        tokio::spawn(statuses.run(Box::new(Peer(reported)), drain)),
    ];
    an_ingress_class_alone(&objects).await;
    a_gateway(&objects, &problems).await;
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
    leading.end().await;
}

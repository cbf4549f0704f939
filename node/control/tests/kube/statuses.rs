//! Statuses written to a real API server.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use meshgate_control::ReplicaView as _;
use meshgate_control::kubernetes::addresses::Addresses;
use meshgate_control::kubernetes::client;
use meshgate_control::kubernetes::status::{PeerAck, PeerAcks, Peers, StatusWriter};
use meshgate_core::snapshot::{Key, Kind, SnapshotId};
use meshgate_runtime::drain::{self, DrainControl};
use meshgate_testkit::poll::Poller;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::reads::{certificate, route};
use super::seen::{Watching, watching};
use super::server::{Objects, Server, UP};
use super::session::class;
use super::session::{Applied, Leading, lead};

const OURS: &str = "meshgate.dev/gateway-controller";

/// One peer: on it everything is live as soon as it answers.
struct One(watch::Receiver<bool>);

impl Peers for One {
    fn now(&self) -> PeerAcks {
        let rev = if *self.0.borrow() { u64::MAX } else { 0 };
        let head = SnapshotId { epoch: rev, rev };
        [("n1".to_owned(), Some(PeerAck { applied: head, live: head, ..PeerAck::default() }))].into()
    }
    fn changed(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if self.0.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }
}

/// Reads an object until it is so.
pub async fn until(objects: &Objects, plural: &str, name: &str, what: &str, good: impl Fn(&Value) -> bool) -> Value {
    let poller = Poller::new(Duration::from_secs(20));
    loop {
        let object = objects.read(plural, name).await;
        if good(&object) {
            return object;
        }
        poller.pause(|| format!("{what}\n{object:#}")).await;
    }
}

fn entries(object: &Value) -> &[Value] {
    object["status"]["parents"].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn ours(object: &Value) -> bool {
    entries(object).iter().any(|entry| entry["controllerName"] == OURS)
}

pub fn says(conditions: &Value, kind: &str, status: &str) -> bool {
    let is = |condition: &Value| condition["type"] == kind && condition["status"] == status;
    conditions.as_array().is_some_and(|all| all.iter().any(is))
}

/// A leader that writes statuses.
pub struct Running {
    pub leading: Leading,
    /// What the peer says.
    answer: watch::Sender<bool>,
    writing: JoinHandle<()>,
    _kept: (Watching, watch::Sender<Arc<Addresses>>, DrainControl),
}

impl Running {
    pub async fn start(server: &Server, applied: &Applied) -> Running {
        let config = server.config(server.port);
        let watching = watching(&config).await;
        let leading = lead(&watching.source, 1, applied);
        let (told, addresses) = watch::channel(Arc::default());
        let writer = StatusWriter {
            client: client::requests(&config).await.unwrap(),
            view: watching.source.view(),
            leader: leading.leader.clone(),
            addresses,
            controller: OURS.to_owned(),
        };
        let (control, drain) = drain::channel();
        let (answer, answers) = watch::channel(false);
        let writing = tokio::spawn(writer.run(Box::new(One(answers)), drain));
        Running { leading, answer, writing, _kept: (watching, told, control) }
    }

    pub async fn end(self) {
        self.writing.abort();
        self.leading.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn what_can_not_be_used_says_so_and_what_was_before_goes_on() {
    let server = Server::get();
    // Two leaders would undo what the other one says.
    let _alone = UP.write().await;
    let objects = server.namespace("refused").await;
    class(&objects).await;
    let listener = |name: &str| json!({"name": name, "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "cert"}]}});
    let gateway = |name: &str| json!({"spec": {"gatewayClassName": "meshgate", "listeners": [listener(name)]}});
    objects.create("secrets", "cert", certificate()).await;
    objects.create("gateways", "web", gateway("https")).await;
    objects.create("httproutes", "never", route("NO HOST")).await;
    let applied = Applied::default();
    let running = Running::start(server, &applied).await;
    running.answer.send_replace(true);
    let live = |object: &Value| says(&object["status"]["conditions"], "Programmed", "True");
    until(&objects, "gateways", "web", "it is live", live).await;
    let never = until(&objects, "httproutes", "never", "an entry of ours", ours).await;
    assert!(says(&entries(&never)[0]["conditions"], "Accepted", "False"), "{never:#}");

    objects.merge("secrets", "cert", json!({"data": {"tls.crt": "bm9uc2Vuc2U="}})).await;
    let spoiled = |object: &Value| says(&object["status"]["listeners"][0]["conditions"], "ResolvedRefs", "False");
    let web = until(&objects, "gateways", "web", "the Secret is spoiled", spoiled).await;
    assert!(says(&web["status"]["listeners"][0]["conditions"], "Programmed", "True"), "{web:#}");

    objects.merge("gateways", "web", gateway("NO NAME")).await;
    let refused = |object: &Value| says(&object["status"]["conditions"], "Accepted", "False");
    let web = until(&objects, "gateways", "web", "it is refused", refused).await;
    assert_eq!(web["status"]["conditions"][0]["observedGeneration"], 2, "{web:#}");
    let key = Key::new(Kind::Gateway, &objects.namespace, "web");
    assert!(applied.held().1.get(&key).is_some(), "it is served as it was");
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn statuses_are_written_kept_and_taken_back() {
    let server = Server::get();
    // Two leaders would undo what the other one says.
    let _alone = UP.write().await;
    let objects = server.namespace("status").await;
    class(&objects).await;
    let listener = json!({"name": "http", "port": 80, "protocol": "HTTP"});
    objects.create("gateways", "web", json!({"spec": {"gatewayClassName": "meshgate", "listeners": [listener]}})).await;
    objects.create("services", "cart", json!({"spec": {"ports": [{"port": 80}]}})).await;
    objects.create("httproutes", "one", route("a.example")).await;
    let theirs = json!({"parentRef": {"name": "other"}, "controllerName": "example.com/other", "conditions": []});
    objects.merge("httproutes", "one/status", json!({"status": {"parents": [theirs]}})).await;
    objects.merge("httproutes", "one", json!({"metadata": {"labels": {"team": "a"}}})).await;

    let (applied, key) = (Applied::default(), Key::new(Kind::HttpRoute, &objects.namespace, "one"));
    let running = Running::start(server, &applied).await;
    let leading = &running.leading;
    leading.until(&applied, "the route", |snapshot| snapshot.get(&key).is_some()).await;

    let silent = |object: &Value| says(&object["status"]["conditions"], "Programmed", "False");
    until(&objects, "gateways", "web", "the peer is silent", silent).await;
    running.answer.send_replace(true);
    let one = until(&objects, "httproutes", "one", "an entry of ours", ours).await;
    assert_eq!(entries(&one)[0], theirs, "those of others stay");
    let rest = |object: &Value| (object["spec"].clone(), object["metadata"]["labels"].clone());
    assert_eq!(rest(&one), (route("a.example")["spec"].clone(), json!({"team": "a"})), "and all else");
    assert!(says(&entries(&one)[1]["conditions"], "Accepted", "True"), "{one:#}");
    let attached = |count: u64| {
        move |object: &Value| {
            let status = &object["status"];
            says(&status["conditions"], "Programmed", "True") && status["listeners"][0]["attachedRoutes"] == count
        }
    };
    let gateway = until(&objects, "gateways", "web", "a route attached", attached(1)).await;

    // Somebody else takes ours away, and it comes back; what is right is not written again.
    objects.merge("httproutes", "one/status", json!({"status": {"parents": [theirs]}})).await;
    until(&objects, "httproutes", "one", "our entry is back", ours).await;
    assert_eq!(
        objects.read("gateways", "web").await["metadata"]["resourceVersion"],
        gateway["metadata"]["resourceVersion"]
    );

    // A route that is not ours any more.
    objects.merge("httproutes", "one", json!({"spec": {"parentRefs": [{"name": "nobody"}]}})).await;
    leading.until(&applied, "its end", |snapshot| snapshot.get(&key).is_none()).await;
    let one = until(&objects, "httproutes", "one", "no entry of ours", |object| !ours(object)).await;
    assert_eq!(entries(&one), [theirs]);
    until(&objects, "gateways", "web", "no route attached", attached(0)).await;
    running.end().await;
}

//! Which objects and fields the Kubernetes source reads.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use meshgate_core::intent::{ObjectKind, ObjectRef, Spec};
use serde_json::{Value, json};

use super::seen::{Seen, watching};
use super::server::{Server, UP};

pub fn route(host: &str) -> Value {
    json!({"spec": {
        "parentRefs": [{"name": "web"}], "hostnames": [host], "rules": [{"backendRefs": [{"name": "cart", "port": 80}]}],
    }})
}

pub fn gateway(secret: &str) -> Value {
    json!({"spec": {"gatewayClassName": "meshgate", "listeners": [
        {"name": "https", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": secret}]}},
    ]}})
}

/// A TLS Secret.
pub fn certificate() -> Value {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate =
        rcgen::CertificateParams::new(vec!["shop.example".to_owned()]).unwrap().self_signed(&key).unwrap();
    let text = |text: String| base64::engine::general_purpose::STANDARD.encode(text);
    let data = json!({"tls.crt": text(certificate.pem()), "tls.key": text(key.serialize_pem())});
    json!({"type": "kubernetes.io/tls", "data": data})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn everything_is_read_and_followed_and_a_later_term_sees_the_present() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("reads").await;
    objects.create("httproutes", "one", route("one.example")).await;
    objects.create("services", "cart", json!({"spec": {"ports": [{"port": 80}]}})).await;
    let watching = watching(&server.config(server.port)).await;
    let view = watching.source.view();
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    assert!(seen.has(ObjectKind::HttpRoute, "one") && seen.has(ObjectKind::Service, "cart"));
    assert!(view.is_complete());
    let one = ObjectRef::new(ObjectKind::HttpRoute, &objects.namespace, "one");
    assert_eq!(seen.objects[&one].meta.generation, 1);
    assert!(seen.objects[&one].meta.created.is_some());

    objects.create("httproutes", "two", route("two.example")).await;
    seen.until("a new route", |seen| seen.has(ObjectKind::HttpRoute, "two"));
    objects.merge("httproutes", "one", json!({"spec": {"hostnames": ["uno.example"]}})).await;
    seen.until("an edit", |seen| seen.host("one") == Some("uno.example"));
    assert_eq!(seen.objects[&one].meta.generation, 2);

    // A status is shown to who writes it, and is no change of the object.
    let status = format!("/apis/gateway.networking.k8s.io/v1/namespaces/{}/httproutes/one/status", objects.namespace);
    let body = json!({"status": {"parents": [{"controllerName": "other"}]}}).to_string().into_bytes();
    let request = http::Request::patch(status).header("content-type", "application/merge-patch+json");
    objects.client.request_text(request.body(body).unwrap()).await.unwrap();
    seen.changed.clear();
    objects.delete("httproutes", "two").await;
    seen.until("a deletion", |seen| !seen.has(ObjectKind::HttpRoute, "two"));
    seen.until("the status in the view", |_| view.get(&one).is_some_and(|one| one.status() != Value::Null));
    let shown = view.get(&one).unwrap();
    assert_eq!(shown.status(), json!({"parents": [{"controllerName": "other"}]}));
    assert!(!shown.uid.is_empty() && !shown.resource_version.is_empty());
    assert_eq!(seen.changed, ["two"]);

    for (host, object) in [("un.example", None), ("unus.example", Some(&one))] {
        objects.merge("httproutes", "one", json!({"spec": {"hostnames": [host]}})).await;
        watching.source.refresh(object).await.unwrap();
        seen.read_asked();
        assert_eq!(seen.host("one"), Some(host), "who asks sees what was written before");
    }

    // Nothing is watched between two terms; the next one sees what happened meanwhile.
    drop(seen);
    assert!(!view.is_complete() && view.get(&one).is_none());
    objects.delete("httproutes", "one").await;
    objects.create("httproutes", "three", route("three.example")).await;
    let seen = Seen::open(&watching.source, &objects.namespace);
    assert!(!seen.has(ObjectKind::HttpRoute, "one") && seen.has(ObjectKind::HttpRoute, "three"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn who_asks_for_one_object_has_nothing_listed() {
    let server = Server::get();
    // Nobody else lists meanwhile.
    let _alone = UP.write().await;
    let objects = server.namespace("asks").await;
    objects.create("httproutes", "one", route("one.example")).await;
    objects.create("secrets", "unused", certificate()).await;
    let watching = watching(&server.config(server.port)).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    let listed = objects.answered("httproutes", "LIST", 200).await;
    let named = |kind, name| ObjectRef::new(kind, &objects.namespace, name);
    for n in 0..20 {
        objects.merge("httproutes", "one", json!({"spec": {"hostnames": [format!("n{n}.example")]}})).await;
        watching.source.refresh(Some(&named(ObjectKind::HttpRoute, "one"))).await.unwrap();
        seen.read_asked();
        assert_eq!(seen.host("one"), Some(&*format!("n{n}.example")));
    }
    objects.delete("httproutes", "one").await;
    for (kind, name) in [
        (ObjectKind::HttpRoute, "one"),
        (ObjectKind::HttpRoute, "never"),
        (ObjectKind::Secret, "unused"),
        (ObjectKind::TcpRoute, "no-such-kind-here"),
    ] {
        watching.source.refresh(Some(&named(kind, name))).await.unwrap();
    }
    seen.read_asked();
    assert!(!seen.has(ObjectKind::HttpRoute, "one"));
    assert_eq!(objects.answered("httproutes", "LIST", 200).await, listed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn an_undecodable_object_harms_itself_only_and_keeps_its_last_good_version() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("bad").await;
    objects.create("httproutes", "bad-from-the-start", json!({"spec": "nothing that a route could be"})).await;
    objects.create("httproutes", "good", route("good.example")).await;
    let watching = watching(&server.config(server.port)).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    assert!(seen.has(ObjectKind::HttpRoute, "good") && !seen.has(ObjectKind::HttpRoute, "bad-from-the-start"));
    assert_eq!(seen.findings.len(), 1, "{:?}", seen.findings);
    assert!(seen.findings[0].message.ends_with("the object is left out"), "{:?}", seen.findings);

    objects.merge("httproutes", "good", json!({"spec": {"rules": {"not": "a list"}}})).await;
    seen.until("a second finding", |seen| seen.findings.len() == 2);
    assert_eq!(seen.host("good"), Some("good.example"));
    let about = seen.findings.iter().find(|found| found.object.as_ref().unwrap().name.as_ref() == "good").unwrap();
    assert!(about.message.ends_with("the previous version stays in use"), "{about:?}");

    objects.create("httproutes", "after", route("after.example")).await;
    seen.until("what comes after it", |seen| seen.has(ObjectKind::HttpRoute, "after"));
    objects.delete("httproutes", "bad-from-the-start").await;
    objects.merge("httproutes", "good", route("better.example")).await;
    seen.until("the mended one", |seen| seen.host("good") == Some("better.example") && seen.findings.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn secrets_are_read_while_somebody_refers_to_them() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("secrets").await;
    for name in ["first", "second"] {
        objects.create("secrets", name, certificate()).await;
    }
    objects.create("gateways", "web", gateway("first")).await;
    let watching = watching(&server.config(server.port)).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    let secret = |name: &str| ObjectRef::new(ObjectKind::Secret, &objects.namespace, name);
    assert!(seen.keys.contains(&secret("first")) && !seen.keys.contains(&secret("second")));

    // The Gateway never comes before what it newly refers to.
    objects.merge("gateways", "web", gateway("second")).await;
    seen.until("the other Secret", |seen| seen.keys.contains(&secret("second")));
    seen.until("the first one forgotten", |seen| !seen.keys.contains(&secret("first")));
    assert!(!seen.has(ObjectKind::Secret, "first"));
    assert_eq!(seen.changed.iter().filter(|name| *name == "second").count(), 1);

    let before = seen.objects[&secret("second")].clone();
    objects.merge("secrets", "second", certificate()).await;
    seen.until("a renewed certificate", |seen| seen.objects.get(&secret("second")).is_some_and(|now| *now != before));
    objects.delete("secrets", "second").await;
    seen.until("a deleted Secret", |seen| !seen.has(ObjectKind::Secret, "second") && seen.keys.is_empty());
    objects.create("secrets", "second", certificate()).await;
    seen.within(Duration::from_secs(5), "a new Secret", |seen| seen.keys.contains(&secret("second")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn pods_are_read_while_a_route_is_for_the_mesh() {
    let server = Server::get();
    // A route for the mesh in any namespace has them read.
    let _alone = UP.write().await;
    let objects = server.namespace("mesh").await;
    objects.create("services", "cart", json!({"spec": {"ports": [{"port": 80}]}})).await;
    objects.create("pods", "cart-1", json!({"spec": {"containers": [{"name": "c", "image": "i"}]}})).await;
    let status = json!({"status": {"phase": "Running", "podIP": "10.1.0.1", "podIPs": [{"ip": "10.1.0.1"}]}});
    objects.merge("pods", "cart-1/status", status).await;
    let watching = watching(&server.config(server.port)).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    assert!(!seen.has(ObjectKind::Pod, "cart-1"));

    let mut to_service = route("any");
    to_service["spec"]["parentRefs"] = json!([{"group": "", "kind": "Service", "name": "cart"}]);
    objects.create("httproutes", "split", to_service).await;
    seen.until("a pod", |seen| seen.has(ObjectKind::Pod, "cart-1"));
    let pod = &seen.objects[&ObjectRef::new(ObjectKind::Pod, &objects.namespace, "cart-1")].spec;
    assert!(matches!(pod, Spec::Pod(pod) if pod.addresses == [IpAddr::from([10, 1, 0, 1])]), "{pod:?}");

    // Whoever begins to lead sees them at once, or would take them from everybody.
    drop(seen);
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    assert!(seen.has(ObjectKind::Pod, "cart-1"));
    objects.delete("httproutes", "split").await;
    seen.until("no pods", |seen| !seen.has(ObjectKind::Pod, "cart-1"));
}

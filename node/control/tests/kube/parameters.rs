//! The GatewayParameters CRD from the manifests, on a real API server.

use meshgate_core::intent::ObjectKind;
use serde_json::{Value, json};

use super::seen::{Seen, watching};
use super::server::{Server, UP};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn parameters_are_read_and_what_they_may_not_say_is_refused_at_once() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("parameters").await;
    let crd: Value = serde_saphyr::from_str(include_str!("../../../../manifests/base/crds.yaml")).unwrap();
    objects.put("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await;
    let path = format!("/apis/meshgate.dev/v1alpha1/namespaces/{}/gatewayparameters", objects.namespace);
    let object = |name: &str, spec: Value| {
        let (version, kind) = ("meshgate.dev/v1alpha1", "GatewayParameters");
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
    };
    let service =
        json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/in", "externalTrafficPolicy": "Cluster"});
    let all = json!({
        "service": service, "trustedProxies": ["10.0.0.0/8", "fd00::/8"], "accessLog": false,
        "timeouts": {"requestHeaders": "5s", "idle": "1h30m"},
    });
    objects.put(&path, object("good", all)).await;
    for (spec, field) in [
        (json!({"service": {"type": "ExternalName"}}), "spec.service.type"),
        (json!({"service": {"type": "ClusterIP", "loadBalancerClass": "a"}}), "loadBalancerClass is not allowed"),
        (json!({"service": {"loadBalancerClass": "a b"}}), "spec.service.loadBalancerClass"),
        (json!({"service": {"type": "NodePort", "loadBalancerIP": "192.0.2.1"}}), "loadBalancerIP is not allowed"),
        (json!({"service": {"type": "NodePort", "loadBalancerSourceRanges": ["::/0"]}}), "Ranges is not allowed"),
        (json!({"service": {"name": "9lives"}}), "spec.service.name"),
        (json!({"proxyProtocol": {"from": ["::/0"]}}), "spec.proxyProtocol.mode"),
        (json!({"accessLog": "off"}), "spec.accessLog"),
        (json!({"timeouts": {"idle": "soon"}}), "spec.timeouts.idle"),
    ] {
        let refused = objects.send("POST", &path, object("bad", spec.clone())).await;
        let Err(kube::Error::Api(status)) = refused else { panic!("{spec} was taken") };
        assert!(status.message.contains(field), "{spec}: {}", status.message);
    }
    let watching = watching(&server.config(server.port)).await;
    let seen = Seen::open(&watching.source, &objects.namespace);
    assert!(seen.has(ObjectKind::GatewayParameters, "good"), "{:?}", seen.findings);
}

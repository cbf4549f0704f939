//! The AuthorizationPolicy CRD from the manifests, and NetworkPolicies, on a real API server.

use meshgate_core::intent::{ObjectKind, ObjectRef, Spec};
use serde_json::{Value, json};

use super::seen::{Seen, watching};
use super::server::{Server, UP};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn policies_are_read_and_what_they_may_not_say_is_refused_at_once() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("policies").await;
    let crd: Value = serde_saphyr::from_str(include_str!("../../../../manifests/base/crd-authorization.yaml")).unwrap();
    objects.put("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await;
    let network = format!("/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies", objects.namespace);
    let policy = json!({"metadata": {"name": "deny"}, "spec": {"podSelector": {}}});
    objects.put(&network, policy).await;
    let watching = watching(&server.config(server.port)).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);

    let path = format!("/apis/meshgate.dev/v1alpha1/namespaces/{}/authorizationpolicies", objects.namespace);
    let object = |name: &str, spec: Value| {
        let (version, kind) = ("meshgate.dev/v1alpha1", "AuthorizationPolicy");
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
    };
    let (pods, gateway) = (json!([{"kind": "Pod", "selector": {}}]), json!([{"kind": "Gateway", "name": "web"}]));
    let sources = json!([{"type": "ServiceAccount", "serviceAccount": {"name": "*"}}, {"type": "Gateway", "gateway": {"name": "web"}}]);
    let http = json!({"methods": ["GET"], "paths": [{"value": "/a"}]});
    let rule = json!({"sources": sources, "networkAttributes": {"ports": [80]}, "httpAttributes": http});
    objects.put(&path, object("good", json!({"targetRefs": pods, "rules": [rule]}))).await;
    for (spec, field) in [
        (json!({"rules": []}), "spec.targetRefs"),
        (json!({"targetRefs": [{"kind": "Pod"}]}), "kind Pod needs a selector"),
        (json!({"targetRefs": [pods[0], gateway[0]]}), "must be the only entry"),
        (json!({"targetRefs": gateway, "rules": [rule]}), "must not set sources"),
        (json!({"targetRefs": pods, "action": "CUSTOM"}), "spec.action"),
        (json!({"targetRefs": pods, "action": "DENY"}), "at least one rule"),
        (json!({"targetRefs": pods, "action": "DENY", "rules": [{"httpAttributes": http}]}), "must name ports"),
        (json!({"targetRefs": gateway, "rules": [{"notSources": sources}]}), "must not set sources"),
        (json!({"targetRefs": pods, "rules": [{"sources": [{"type": "Gateway"}]}]}), "that its type names"),
        (json!({"targetRefs": pods, "rules": [{"httpAttributes": {"paths": [{"value": "a"}]}}]}), "paths[0].value"),
        (json!({"targetRefs": pods, "rules": [{"httpAttributes": {"hosts": ["a.test"]}}]}), "rules for pods must not"),
        (json!({"targetRefs": gateway, "rules": [{"httpAttributes": {"hosts": ["a.test:80"]}}]}), "hosts[0]"),
        (json!({"targetRefs": gateway, "rules": [{"networkAttributes": {"clientAddresses": []}}]}), "clientAddresses"),
    ] {
        let refused = objects.send("POST", &path, object("bad", spec.clone())).await;
        let Err(kube::Error::Api(status)) = refused else { panic!("{spec} was taken") };
        assert!(status.message.contains(field), "{spec}: {}", status.message);
    }
    seen.until("the policy", |seen| seen.has(ObjectKind::AuthorizationPolicy, "good"));
    let read = &seen.objects[&ObjectRef::new(ObjectKind::AuthorizationPolicy, &objects.namespace, "good")].spec;
    assert!(matches!(read, Spec::AuthorizationPolicy(policy) if policy.broken.is_none()), "{read:?}");
    seen.until("NetworkPolicies", |seen| seen.has(ObjectKind::NetworkPolicy, "deny"));
    let status = json!({"status": {"conditions": [{
        "type": "Accepted", "status": "True", "reason": "Accepted", "message": "", "observedGeneration": 1,
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }]}});
    objects.send("PATCH", &format!("{path}/good/status"), status).await.unwrap();
    // This is how a policy looks after an older CRD has dropped its client addresses.
    let status = json!({"status": {"conditions": [{
        "type": "NeedsCurrentCRD", "status": "True", "reason": "FieldsPresent", "message": "", "observedGeneration": 1,
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }]}});
    objects.send("PATCH", &format!("{path}/good/status"), status).await.unwrap();
    let name = ObjectRef::new(ObjectKind::AuthorizationPolicy, &objects.namespace, "good");
    let is_closed =
        |seen: &Seen| matches!(&seen.objects[&name].spec, Spec::AuthorizationPolicy(it) if it.broken.is_some());
    seen.until("the policy is closed", is_closed);
    let targets = json!([gateway[0], {"kind": "IngressClass", "name": "web"}]);
    let edit = json!({"spec": {"action": "DENY", "targetRefs": targets, "rules": [{"httpAttributes": http}]}});
    objects.send("PATCH", &format!("{path}/good"), edit).await.unwrap();
    seen.until("the edit", |seen| seen.objects[&name].meta.generation == 2);
    assert!(is_closed(&seen), "an unrelated edit has opened the policy");
    // This is how it looks after its owner has removed the client addresses.
    objects.send("PATCH", &format!("{path}/good/status"), json!({"status": {"fieldsIntact": true}})).await.unwrap();
    seen.until("the policy is valid", |seen| !is_closed(seen));
    // While there is one, pods are read everywhere, which other tests would notice.
    objects.send("DELETE", &format!("{path}/good"), json!({})).await.unwrap();
}

//! RoutePolicies and the experimental kinds on a real API server, from the watches to statuses and the stored epoch.

use std::time::Duration;

use meshgate_control::kubernetes::lease;
use meshgate_core::compile::Settings;
use meshgate_core::intent::{Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::snapshot::{Key, Kind, Resource};
use meshgate_runtime::drain::Phase;
use meshgate_wire::{Snapshot, decode};
use serde_json::{Value, json};

use super::election::candidate;
use super::reads::route;
use super::seen::{Seen, watching};
use super::server::{Objects, Server, UP};
use super::session::{Applied, class, lead, lead_in};
use super::statuses::{Running, says, until};

const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
pub const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// The experimental kinds with their plurals.
const EXPERIMENTAL: [(&str, &str); 3] = [
    ("XBackend", "xbackends"),
    ("XBackendTrafficPolicy", "xbackendtrafficpolicies"),
    ("XTelemetryPolicy", "xtelemetrypolicies"),
];

/// Creates the Gateway `web`, and the route `cart` with its Service.
pub async fn shop(server: &Server) -> Objects {
    let objects = server.namespace("shop").await;
    class(&objects).await;
    let listeners = json!([{"name": "http", "port": 80, "protocol": "HTTP"}]);
    objects.create("gateways", "web", json!({"spec": {"gatewayClassName": "meshgate", "listeners": listeners}})).await;
    objects.create("services", "cart", json!({"spec": {"ports": [{"port": 80}]}})).await;
    objects.create("httproutes", "cart", route("cart.example")).await;
    objects
}

pub async fn install_route_policy(objects: &Objects) {
    let crd = serde_saphyr::from_str(include_str!("../../../../manifests/base/crd-route-policy.yaml")).unwrap();
    objects.put(CRDS, crd).await;
}

/// Installs the CRD of RoutePolicy, and has the route require a key from the Secret `keys`.
async fn require_keys(objects: &Objects) {
    install_route_policy(objects).await;
    let spec =
        json!({"targetRefs": [{"kind": "HTTPRoute", "name": "cart"}], "apiKeys": {"secretRefs": [{"name": "keys"}]}});
    objects.create("routepolicies", "keys", json!({"spec": spec})).await;
}

/// Installs CRDs for the experimental kinds that accept any content.
async fn install_experimental(objects: &Objects) {
    for (kind, plural) in EXPERIMENTAL {
        let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let version = json!({
            "name": "v1alpha1", "served": true, "storage": true, "schema": {"openAPIV3Schema": any},
            "subresources": {"status": {}},
        });
        let (group, names) = ("gateway.networking.x-k8s.io", json!({"kind": kind, "plural": plural}));
        let spec = json!({"group": group, "scope": "Namespaced", "names": names, "versions": [version]});
        objects.put(CRDS, json!({"metadata": {"name": format!("{plural}.{group}")}, "spec": spec})).await;
    }
}

fn is_accepted(object: &Value) -> bool {
    says(&object["status"]["ancestors"][0]["conditions"], "Accepted", "True")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn policies_get_a_status_once_their_crds_are_installed() {
    let server = Server::separate("route-policies");
    let (objects, applied) = (shop(&server).await, Applied::default());
    let running = Running::start(&server, &applied).await;
    let key = |kind, name| Key::new(kind, &objects.namespace, name);
    running
        .leading
        .until(&applied, "the route", |snapshot| snapshot.get(&key(Kind::HttpRoute, "cart")).is_some())
        .await;

    install_experimental(&objects).await;
    require_keys(&objects).await;
    let is_broken =
        |snapshot: &Snapshot| match decode(Kind::RoutePolicy, &snapshot.get(&key(Kind::RoutePolicy, "keys"))?.value) {
            Ok(Resource::RoutePolicy(policy)) => Some(policy.broken),
            _ => None,
        };
    running.leading.until(&applied, "it lacks its Secret", |snapshot| is_broken(snapshot) == Some(true)).await;
    let names_secret = |policy: &Value| policy["status"].to_string().contains("Secret");
    until(&objects, "routepolicies", "keys", "its status says why", names_secret).await;
    objects.create("secrets", "keys", json!({"stringData": {"till": "the-key-of-the-till"}})).await;
    running.leading.until(&applied, "the Secret is read", |snapshot| is_broken(snapshot) == Some(false)).await;
    let is_enforced = |policy: &Value| is_accepted(policy) && !names_secret(policy);
    let policy = until(&objects, "routepolicies", "keys", "it is accepted", is_enforced).await;
    assert_eq!(policy["status"]["ancestors"][0]["ancestorRef"]["name"], "cart", "{policy:#}");

    let pods = json!({"matchLabels": {"app": "cart"}});
    let specs = [
        json!({"type": "EndpointSelector", "endpointSelector": pods, "port": {"number": 80}}),
        json!({"targetRefs": [{"group": "", "kind": "Service", "name": "cart"}], "retryConstraint": {}}),
        json!({"targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "web"}], "tracing": {"mode": "Disabled"}}),
    ];
    let backends = json!([{"group": "gateway.networking.x-k8s.io", "kind": "XBackend", "name": "one"}]);
    let uses_backend = json!({"spec": {"parentRefs": [{"name": "web"}], "rules": [{"backendRefs": backends}]}});
    objects.create("httproutes", "selected", uses_backend).await;
    for ((kind, plural), spec) in EXPERIMENTAL.into_iter().zip(specs) {
        let version = "gateway.networking.x-k8s.io/v1alpha1";
        let object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": "one"}, "spec": spec});
        objects.put(&objects.folder(plural), object).await;
        until(&objects, plural, "one", "it is accepted", is_accepted).await;
    }
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn routes_are_read_without_permission_for_the_experimental_kinds() {
    let server = Server::separate("old-role");
    let objects = shop(&server).await;
    install_experimental(&objects).await;
    objects.put(&objects.folder("xbackends"), json!({"apiVersion": "gateway.networking.x-k8s.io/v1alpha1", "kind": "XBackend", "metadata": {"name": "one"}})).await;
    let groups = ["", "gateway.networking.k8s.io", "discovery.k8s.io", "meshgate.dev", "networking.k8s.io"];
    objects.let_reader(json!([{"apiGroups": groups, "resources": ["*"], "verbs": ["get", "list", "watch"]}])).await;
    // The API server takes a moment to see a new role.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let watching = watching(&server.config_of_reader()).await;
    let mut seen = Seen::open(&watching.source, &objects.namespace);
    seen.until("the route", |seen| seen.has(ObjectKind::HttpRoute, "cart"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_epoch_excludes_older_versions_while_a_policy_restricts() {
    let server = Server::separate("older-leaders");
    let (objects, applied) = (shop(&server).await, Applied::default());
    require_keys(&objects).await;
    let stored = |map: &Value| map["data"]["epoch"].as_str().unwrap().to_owned();
    let is_marked = |map: &Value| stored(map).parse::<u64>().is_err();

    let mut first = candidate(&server, server.port, &objects, "a", 0).await;
    let epoch = first.leads(0, Duration::from_secs(20)).await.epoch;
    let leading = lead_in(first.terms.clone(), Settings::default(), &first.source, &applied);
    until(&objects, "configmaps", lease::EPOCH, "it is marked", is_marked).await;
    leading.end().await;
    first.control.advance(Phase::Draining);

    let mut second = candidate(&server, server.port, &objects, "b", 0).await;
    second.leads(epoch, Duration::from_secs(20)).await;
    assert!(is_marked(&objects.read("configmaps", lease::EPOCH).await), "before it has read any policy");
    let leading = lead_in(second.terms.clone(), Settings::default(), &second.source, &applied);
    objects.delete("routepolicies", "keys").await;
    until(&objects, "configmaps", lease::EPOCH, "it is a number again", |map| !is_marked(map)).await;
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_schema_accepts_every_field_and_rejects_invalid_policies() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("schema").await;
    install_route_policy(&objects).await;
    let cases: Value = serde_saphyr::from_str(include_str!("../../../testdata/route_policies.yaml")).unwrap();
    let path = format!("{}?dryRun=All&fieldValidation=Strict", objects.folder("routepolicies"));
    let object = |spec: &Value| json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "RoutePolicy", "metadata": {"name": "p"}, "spec": spec});
    for spec in cases["variants"].as_array().unwrap().iter().chain([&cases["complete"]]) {
        objects.put(&path, object(spec)).await;
    }
    let mut accepted = Vec::new();
    for case in cases["invalid"].as_array().unwrap() {
        let section = format!("spec.{}", case[0].as_str().unwrap().split('.').next().unwrap());
        match objects.send("POST", &path, object(&case[1])).await {
            Err(kube::Error::Api(status)) if status.message.contains(&section) => {}
            other => accepted.push(format!("{case}: {other:?}")),
        }
    }
    assert!(accepted.is_empty(), "{accepted:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_default_policy_of_a_class_outlives_its_parameters_and_the_leader() {
    const CLASS: &str = "/apis/gateway.networking.k8s.io/v1/gatewayclasses/meshgate";
    let server = Server::separate("lost-default");
    let (objects, applied) = (shop(&server).await, Applied::default());
    install_route_policy(&objects).await;
    objects.put(CRDS, serde_saphyr::from_str(include_str!("../../../../manifests/base/crds.yaml")).unwrap()).await;
    objects.create("routepolicies", "office", json!({"spec": {"addresses": {"allow": ["10.0.0.0/8"]}}})).await;
    let spec = json!({"defaultPolicy": {"name": "office"}, "http3": false});
    objects.create("gatewayparameters", "defaults", json!({"spec": spec})).await;
    let name = async |reference: Value| {
        objects.send("PATCH", CLASS, json!({"spec": {"parametersRef": reference}})).await.unwrap();
    };
    name(json!({"group": "meshgate.dev", "kind": "GatewayParameters", "name": "defaults", "namespace": objects.namespace}))
        .await;
    // The port of the listener, whether it has the parameters, and the number of its policies.
    let seen = |snapshot: &Snapshot| {
        let leaf = snapshot.get(&Key::new(Kind::Gateway, &objects.namespace, "web"))?;
        let Resource::Gateway(gateway) = decode(Kind::Gateway, &leaf.value).unwrap() else { return None };
        let listener = &gateway.listeners[0];
        Some((listener.port, gateway.parameters.http3.is_some(), listener.policies.bindings.len()))
    };
    let first = watching(&server.config(server.port)).await;
    let leading = lead(&first.source, 1, &applied);
    leading.until(&applied, "the policy applies", |snapshot| seen(snapshot) == Some((80, true, 1))).await;
    objects.delete("gatewayparameters", "defaults").await;
    leading.until(&applied, "only the policy stays", |snapshot| seen(snapshot) == Some((80, false, 1))).await;
    leading.end().await;

    let listeners = json!([{"name": "http", "port": 81, "protocol": "HTTP"}]);
    objects.merge("gateways", "web", json!({"spec": {"listeners": listeners}})).await;
    let second = watching(&server.config(server.port)).await;
    let leading = lead(&second.source, 2, &applied);
    leading.until(&applied, "a new leader keeps it", |snapshot| seen(snapshot) == Some((81, false, 1))).await;
    name(Value::Null).await;
    leading.until(&applied, "it ends with the reference", |snapshot| seen(snapshot) == Some((81, false, 0))).await;
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_policy_is_closed_if_an_older_crd_has_dropped_its_restriction() {
    let server = Server::separate("lost-fields");
    let (objects, applied) = (shop(&server).await, Applied::default());
    install_route_policy(&objects).await;
    let spec = json!({"targetRefs": [{"kind": "HTTPRoute", "name": "cart"}], "maxConcurrentRequests": 5, "timeouts": {"request": "5s"}});
    objects.create("routepolicies", "limit", json!({"spec": spec})).await;
    let running = Running::start(&server, &applied).await;
    until(&objects, "routepolicies", "limit", "it is marked", |policy| policy["status"]["fieldsIntact"] == true).await;
    running.end().await;

    let mut older: Value =
        serde_saphyr::from_str(include_str!("../../../../manifests/base/crd-route-policy.yaml")).unwrap();
    let schema = older.pointer_mut("/spec/versions/0/schema/openAPIV3Schema/properties").unwrap();
    for (part, field) in [("spec", "maxConcurrentRequests"), ("status", "fieldsIntact")] {
        schema[part]["properties"].as_object_mut().unwrap().remove(field).unwrap();
    }
    objects.send("PATCH", &format!("{CRDS}/routepolicies.meshgate.dev"), older).await.unwrap();
    let is_pruned = |policy: &Value| policy["spec"]["maxConcurrentRequests"].is_null();
    until(&objects, "routepolicies", "limit", "the API server drops the field", is_pruned).await;

    let watching = watching(&server.config(server.port)).await;
    let name = ObjectRef::new(ObjectKind::RoutePolicy, &objects.namespace, "limit");
    let is_closed = |object: &Object| matches!(&object.spec, Spec::RoutePolicy(policy) if policy.broken.is_some());
    Seen::open(&watching.source, &objects.namespace)
        .until("the policy is closed", |seen| seen.objects.get(&name).is_some_and(is_closed));
}

/// A namespace for meshgate, with the admission policies of the manifests.
async fn guarded_namespace(server: &Server) -> Objects {
    let objects = server.namespace("guard").await;
    install_route_policy(&objects).await;
    let manifests =
        include_str!("../../../../manifests/base/rollback-guard.yaml").replace("meshgate-system", &objects.namespace);
    for (text, plural) in manifests.split("\n---\n").zip(["policies", "policybindings"].iter().cycle()) {
        objects.put(&format!("{ADMISSION}/validatingadmission{plural}"), serde_saphyr::from_str(text).unwrap()).await;
    }
    objects
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_selector_is_refused_while_an_older_reconciler_exists() {
    let server = Server::separate("upgrade-guard");
    let objects = guarded_namespace(&server).await;
    for (name, args) in [("old", json!(["run"])), ("new", json!(["run", "--min-version=0.3.0"]))] {
        let labels = json!({"app.kubernetes.io/name": "meshgate-reconciler", "meshgate.dev/access-rules": "supported"});
        let spec = json!({"containers": [{"name": "meshgate", "image": "meshgate", "args": args}]});
        objects.create("pods", name, json!({"metadata": {"labels": labels}, "spec": spec})).await;
    }
    let path = format!("/apis/meshgate.dev/v1alpha1/namespaces/{}/routepolicies?dryRun=All", objects.namespace);
    let create = async |targets: &str| {
        let mut spec = json!({"addresses": {"allow": ["10.0.0.0/8"]}, targets: [{"kind": "HTTPRoute"}]});
        if targets == "targetRefs" {
            spec[targets][0]["name"] = "cart".into();
        }
        let policy = json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "RoutePolicy", "metadata": {"name": "staff"}, "spec": spec});
        objects.send("POST", &path, policy).await.map_err(|error| error.to_string())
    };
    let until_refused_is = async |is_refused: bool| {
        let give_up = std::time::Instant::now() + Duration::from_secs(60);
        while create("targetSelectors").await.is_err_and(|it| it.contains("Finish the upgrade")) != is_refused {
            assert!(std::time::Instant::now() < give_up, "it is refused: {}", !is_refused);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    until_refused_is(true).await;
    create("targetRefs").await.unwrap();
    objects.send("DELETE", &format!("/api/v1/namespaces/{}/pods/old", objects.namespace), json!({})).await.unwrap();
    until_refused_is(false).await;
    create("targetSelectors").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn an_older_crd_is_refused_until_the_binding_is_deleted() {
    let server = Server::separate("rollback-guard");
    let objects = guarded_namespace(&server).await;
    let path = format!("{CRDS}/routepolicies.meshgate.dev?dryRun=All");
    let current: Value =
        serde_saphyr::from_str(include_str!("../../../../manifests/base/crd-route-policy.yaml")).unwrap();
    let mut older = current.clone();
    let fields = older.pointer_mut("/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties").unwrap();
    fields.as_object_mut().unwrap().remove("externalAuth");
    let until_refused_is = async |is_refused: bool| {
        let give_up = std::time::Instant::now() + Duration::from_secs(60);
        while objects.send("PATCH", &path, older.clone()).await.is_err_and(|it| it.to_string().contains("lacks fields"))
            != is_refused
        {
            assert!(std::time::Instant::now() < give_up, "it is refused: {}", !is_refused);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    until_refused_is(true).await;
    objects.send("PATCH", &path, current).await.unwrap();
    let binding = format!("{ADMISSION}/validatingadmissionpolicybindings/meshgate-rollback");
    objects.send("DELETE", &binding, json!({})).await.unwrap();
    until_refused_is(false).await;
    objects.send("PATCH", &path, older).await.unwrap();
}

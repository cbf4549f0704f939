//! Enrollment in the ambient mesh: the check for policies of the pod network, and Events.

use std::time::{Duration, Instant};

use meshgate_config::Kubernetes;
use meshgate_control::ReplicaView as _;
use meshgate_control::kubernetes::{events, lease, start_accepting};
use meshgate_control::source::{Enrolled, Source as _};
use meshgate_core::compile::{AmbientMode, Settings};
use meshgate_core::snapshot::{Key, Kind, MeshMode, PodMesh, Resource};
use meshgate_runtime::drain;
use meshgate_testkit::poll::{Poller, TIMEOUT};
use meshgate_wire::{Snapshot, decode};
use serde_json::{Value, json};

use crate::denied::rule;
use crate::election::candidate;
use crate::seen::watching;
use crate::server::{Objects, Server, UP};
use crate::session::{Applied, lead_with};

/// Creates a strict namespace with a running pod `cart`.
async fn strict_namespace(server: &Server, prefix: &str) -> Objects {
    let objects = server.namespace(prefix).await;
    let labels = json!({"metadata": {"labels": {MeshMode::LABEL: "strict"}}});
    objects.send("PATCH", &format!("/api/v1/namespaces/{}", objects.namespace), labels).await.unwrap();
    let container = json!({"name": "c", "image": "none", "readinessProbe": {"tcpSocket": {"port": 8081}}});
    objects.create("pods", "cart", json!({"spec": {"nodeName": "n1", "containers": [container]}})).await;
    objects.merge("pods", "cart/status", json!({"status": {"podIP": "10.1.0.1"}})).await;
    objects
}

fn cart(snapshot: &Snapshot, objects: &Objects) -> Option<PodMesh> {
    let leaf = snapshot.get(&Key::new(Kind::Workload, &objects.namespace, "cart"))?;
    let Ok(Resource::Workload(pod)) = decode(Kind::Workload, &leaf.value) else { panic!("not a pod") };
    Some(pod.mesh)
}

/// Installs a kind of policy, and returns its `apiVersion`.
async fn add_kind(objects: &Objects, group: &str, kind: &str, scope: &str) -> String {
    add_kind_in(objects, group, "v3", kind, scope).await
}

async fn add_kind_in(objects: &Objects, group: &str, version: &str, kind: &str, scope: &str) -> String {
    let any = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let plural = kind.to_lowercase().replace("policy", "policies");
    let spec = json!({
        "group": group, "scope": scope, "names": {"kind": kind, "plural": plural},
        "versions": [{"name": version, "served": true, "storage": true, "schema": any}],
    });
    let approval = json!({"api-approved.kubernetes.io": "unapproved, for a test"});
    let crd = json!({"metadata": {"name": format!("{plural}.{group}"), "annotations": approval}, "spec": spec});
    objects.put("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await;
    let poller = Poller::new(TIMEOUT);
    for (path, wanted) in [(format!("/apis/{group}/{version}"), plural), ("/apis".to_owned(), format!("\"{group}\""))] {
        while !objects.send("GET", &path, Value::Null).await.is_ok_and(|served| served.contains(&wanted)) {
            poller.pause(|| format!("{kind} is served")).await;
        }
    }
    format!("{group}/{version}")
}

async fn add_cilium_policy(objects: &Objects) {
    let version = add_kind(objects, "cilium.io", "CiliumNetworkPolicy", "Namespaced").await;
    let policy = json!({"apiVersion": version, "kind": "CiliumNetworkPolicy", "metadata": {"name": "deny"}});
    objects.put(&format!("/apis/{version}/namespaces/{}/ciliumnetworkpolicies", objects.namespace), policy).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_namespace_is_checked_before_its_enrollment_and_watched_after_it() {
    let server = Server::separate("new-policies");
    let watches = watching(&Kubernetes { ambient: true, ..server.config(server.port) }).await;
    let applied = Applied::default();
    let settings = Settings { ambient: AmbientMode::Enabled, ..Settings::default() };
    let leading = lead_with(settings, &watches.source, 1, &applied);
    let is_strict = |snapshot: &Snapshot, of| cart(snapshot, of).is_some_and(|pod| pod.mode == MeshMode::Strict);
    let early = strict_namespace(&server, "early").await;
    leading.until(&applied, "the first pod", |snapshot| is_strict(snapshot, &early)).await;

    // No watch can report this policy, because its kind is new. Calico's older group is there too, and empty.
    add_kind(&early, "crd.projectcalico.org", "GlobalNetworkPolicy", "Cluster").await;
    let version = add_kind(&early, "projectcalico.org", "GlobalNetworkPolicy", "Cluster").await;
    let add_policy = async |prefix: &str| {
        let spec = json!({"namespaceSelector": format!("projectcalico.org/name starts with '{prefix}'")});
        let kind = "GlobalNetworkPolicy";
        let policy = json!({"apiVersion": version, "kind": kind, "metadata": {"name": prefix}, "spec": spec});
        early.put(&format!("/apis/{version}/globalnetworkpolicies"), policy).await;
    };
    add_policy("guarded").await;
    let guarded = strict_namespace(&server, "guarded").await;
    let is_published = |snapshot: &Snapshot| {
        assert!(snapshot.get(&Key::new(Kind::NamespaceMesh, "", &guarded.namespace)).is_none(), "it was enrolled");
        cart(snapshot, &guarded).and_then(|pod| pod.refused).is_some_and(|why| why.contains("org/guarded"))
    };
    leading.until(&applied, "the selected pod is refused", is_published).await;

    let late = strict_namespace(&server, "late").await;
    leading.until(&applied, "the pod that no policy selects", |snapshot| is_strict(snapshot, &late)).await;
    add_policy("late").await;
    let added = Instant::now();
    leading.until(&applied, "its own policy refuses it", |snapshot| !is_strict(snapshot, &late)).await;
    assert!(added.elapsed() < Duration::from_secs(5), "only the regular check found the policy");
    assert!(is_strict(&applied.held().1, &early));
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_cluster_network_policy_blocks_enrollment_only_while_meshgate_cannot_enforce_it() {
    let server = Server::separate("cluster-policies");
    let (plain, by_name) = (strict_namespace(&server, "plain").await, strict_namespace(&server, "by-name").await);
    let kind = "ClusterNetworkPolicy";
    let version = add_kind_in(&plain, "policy.networking.k8s.io", "v1alpha2", kind, "Cluster").await;
    for (objects, peer) in [(&plain, json!({"namespaces": {}})), (&by_name, json!({"domainNames": ["a.example"]}))] {
        let subject = json!({"namespaces": {"matchLabels": {"kubernetes.io/metadata.name": objects.namespace}}});
        let spec =
            json!({"tier": "Admin", "priority": 1, "subject": subject, "egress": [{"action": "Accept", "to": [peer]}]});
        let policy =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": objects.namespace}, "spec": spec});
        objects.put(&format!("/apis/{version}/clusternetworkpolicies"), policy).await;
    }
    let watches = watching(&Kubernetes { ambient: true, ..server.config(server.port) }).await;
    let applied = Applied::default();
    applied.set_older_peers(&["n1"]);
    let leading =
        lead_with(Settings { ambient: AmbientMode::Enabled, ..Settings::default() }, &watches.source, 1, &applied);
    let is_refused = |snapshot: &Snapshot, of: &Objects| {
        let policy = format!("clusternetworkpolicies.policy.networking.k8s.io/{}", of.namespace);
        cart(snapshot, of).and_then(|pod| pod.refused).is_some_and(|why| why.contains(&policy))
    };
    leading
        .until(&applied, "both are refused", |snapshot| is_refused(snapshot, &plain) && is_refused(snapshot, &by_name))
        .await;

    applied.set_older_peers(&[]);
    leading
        .until(&applied, "the strict pod", |snapshot| {
            cart(snapshot, &plain).is_some_and(|pod| pod.mode == MeshMode::Strict)
        })
        .await;
    let (_, snapshot) = applied.held();
    assert!(snapshot.get(&Key::new(Kind::CLUSTER_NETWORK_POLICY, "", &plain.namespace)).is_some());
    assert!(is_refused(&snapshot, &by_name));
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_leader_that_may_not_read_egress_policies_keeps_the_published_ones() {
    let server = Server::separate("forbidden-policies");
    let objects = strict_namespace(&server, "confined").await;
    let version = add_kind_in(&objects, "meshgate.dev", "v1alpha1", "EgressPolicy", "Namespaced").await;
    let spec = json!({"podSelector": {}});
    let policy = json!({"apiVersion": version, "kind": "EgressPolicy", "metadata": {"name": "deny"}, "spec": spec});
    objects.put(&format!("/apis/{version}/namespaces/{}/egresspolicies", objects.namespace), policy).await;
    let key = Key::new(Kind::EGRESS_POLICY, &objects.namespace, "deny");
    let verbs = ["get", "list", "watch"];
    let groups = ["", "networking.k8s.io", "gateway.networking.k8s.io", "discovery.k8s.io"];
    objects.let_reader(json!([rule(&groups, &["*"], &verbs)])).await;
    let settings = || Settings { ambient: AmbientMode::Enabled, ..Settings::default() };
    let applied = Applied::default();

    // The role of an earlier release still serves while no such policy is published.
    let restricted = watching(&Kubernetes { ambient: true, ..server.config_of_reader() }).await;
    let leading = lead_with(settings(), &restricted.source, 1, &applied);
    leading.until(&applied, "the pod", |snapshot| cart(snapshot, &objects).is_some()).await;
    leading.end().await;

    let unrestricted = watching(&Kubernetes { ambient: true, ..server.config(server.port) }).await;
    let leading = lead_with(settings(), &unrestricted.source, 2, &applied);
    leading.until(&applied, "the policy", |snapshot| snapshot.get(&key).is_some()).await;
    leading.end().await;

    let leading = lead_with(settings(), &restricted.source, 3, &applied);
    let is_reported = || {
        let findings = leading.leader.book().findings();
        findings.iter().any(|finding| finding.message.contains("EgressPolicy can't be read"))
    };
    leading.until(&applied, "a finding", |snapshot| is_reported() || snapshot.get(&key).is_none()).await;
    assert!(applied.held().1.get(&key).is_some(), "the policy was deleted");

    objects.let_reader(json!([rule(&["*"], &["*"], &verbs)])).await;
    leading.until(&applied, "the third term", |_| applied.head().epoch == 3).await;
    assert!(applied.held().1.get(&key).is_some());
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn policies_of_the_pod_network_stop_new_enrollment_until_they_are_accepted() {
    // The kind exists in the whole cluster.
    let server = Server::separate("enrollment");
    let config = Kubernetes { ambient: true, ..server.config(server.port) };
    let settings = || Settings { ambient: AmbientMode::Enabled, ..Settings::default() };
    let strict = Some(PodMesh { mode: MeshMode::Strict, probe_ports: vec![8081], ..PodMesh::default() });
    let (old, applied) = (strict_namespace(&server, "old").await, Applied::default());
    let first = watching(&config).await;
    let leading = lead_with(settings(), &first.source, 1, &applied);
    leading.until(&applied, "the strict pod", |snapshot| cart(snapshot, &old) == strict).await;
    leading.end().await;

    let (new, unaffected) = (strict_namespace(&server, "new").await, strict_namespace(&server, "unaffected").await);
    add_cilium_policy(&old).await;
    add_cilium_policy(&new).await;
    let second = watching(&config).await;
    let leading = lead_with(settings(), &second.source, 2, &applied);
    leading.until(&applied, "the new pod", |snapshot| cart(snapshot, &new).is_some()).await;
    assert_eq!(cart(&applied.held().1, &old), strict);
    assert_eq!(cart(&applied.held().1, &unaffected), strict);
    let policy = format!("ciliumnetworkpolicies.cilium.io/{}/deny", new.namespace);
    assert!(cart(&applied.held().1, &new).unwrap().refused.unwrap().contains(&policy));

    let (_control, drain) = drain::channel();
    let writer = tokio::spawn(events::run(new.client.clone(), leading.leader.clone(), drain));
    let path = format!("/api/v1/namespaces/{}/events", new.namespace);
    let poller = Poller::new(TIMEOUT);
    let event = loop {
        let list: Value = serde_json::from_str(&new.send("GET", &path, Value::Null).await.unwrap()).unwrap();
        let event = list["items"][0].clone();
        if !event.is_null() {
            break event;
        }
        poller.pause(|| "an event is written".to_owned()).await;
    };
    assert_eq!(event["reason"], "NotEnrolled");
    assert_eq!(event["involvedObject"]["uid"], new.read("pods", "cart").await["metadata"]["uid"]);
    writer.abort();
    leading.end().await;

    // A leader with an empty replica neither opens the old pod nor admits the new one.
    let empty = Applied::default();
    let leading = lead_with(settings(), &second.source, 3, &empty);
    leading.until(&empty, "both pods", |snapshot| cart(snapshot, &old).and(cart(snapshot, &new)).is_some()).await;
    assert_eq!(cart(&empty.held().1, &old), strict);
    assert!(cart(&empty.held().1, &new).unwrap().refused.is_some());
    leading.end().await;

    let (_control, drain) = drain::channel();
    let (client, accepted) = (new.client.clone(), vec![policy.parse().unwrap()]);
    let (by_name, reading) = start_accepting(client.clone(), client, (&config).into(), accepted, drain);
    let reading = tokio::spawn(reading);
    let leading = lead_with(settings(), &by_name, 4, &empty);
    leading.until(&empty, "the pod with the named policy", |snapshot| cart(snapshot, &new) == strict).await;
    leading.end().await;
    reading.abort();

    let third = watching(&Kubernetes { accept_bypassed_policies: true, ..config }).await;
    let leading = lead_with(settings(), &third.source, 3, &applied);
    leading.until(&applied, "the accepted pod", |snapshot| cart(snapshot, &new) == strict).await;
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_next_leader_gets_the_enrolled_namespaces_from_the_api_server() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("enrolled").await;
    let stored = async || objects.read("configmaps", lease::EPOCH).await["data"]["enrolled"].clone();
    let mut one = candidate(server, server.port, &objects, "a", 0).await;
    let first = one.leads(0, Duration::from_secs(10)).await;
    let enrolled: Enrolled = ["bank", "shop"].into_iter().map(Into::into).collect();
    one.source.open().record_enrolled(&enrolled);
    let poller = Poller::new(TIMEOUT);
    while stored().await.is_null() {
        poller.pause(|| "the namespaces are recorded".to_owned()).await;
    }

    one.control.advance(drain::Phase::Draining);
    let mut two = candidate(server, server.port, &objects, "b", 0).await;
    two.leads(first.epoch, Duration::from_secs(20)).await;
    assert_eq!(two.source.open().enrolled(), enrolled);
    assert_eq!(stored().await, "bank\nshop\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_range_of_services_is_published_without_service_cidrs() {
    let server = Server::with_flag("ranges", "--emulated-version=1.32");
    let objects = strict_namespace(&server, "ranges").await;
    assert!(objects.send("GET", "/apis/networking.k8s.io/v1/servicecidrs", Value::Null).await.is_err());
    let watches = watching(&Kubernetes { ambient: true, ..server.config(server.port) }).await;
    let applied = Applied::default();
    let settings = Settings { ambient: AmbientMode::Enabled, ..Settings::default() };
    let leading = lead_with(settings, &watches.source, 1, &applied);
    let has_range = |snapshot: &Snapshot| {
        let Some(leaf) = snapshot.get(&Key::new(Kind::ADDRESS_PLAN, "", "")) else { return false };
        let plan = meshgate_wire::decode_extended(Kind::ADDRESS_PLAN, &leaf.value).unwrap();
        plan.extensions().unwrap().ranges == ["10.0.0.0/16".parse().unwrap()]
    };
    leading.until(&applied, "the range is published", has_range).await;
    leading.end().await;
}

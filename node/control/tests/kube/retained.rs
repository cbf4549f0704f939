//! Restrictions on rejected objects, which a new leader retains as the previous leader published them.

use std::time::Duration;

use meshgate_control::ReplicaView;
use meshgate_control::kubernetes::lease;
use meshgate_core::compile::Settings;
use meshgate_core::resource::{Resource, Route};
use meshgate_core::snapshot::{Key, Kind, feature};
use meshgate_wire::{Snapshot, decode_resource};
use serde_json::{Value, json};

use super::election::candidate;
use super::reads::{certificate, gateway, route};
use super::route_policies::{CRDS, install_route_policy, shop};
use super::seen::watching;
use super::server::{Objects, Server};
use super::session::{Applied, class, lead, lead_in};
use super::statuses::until;

/// The only published route.
fn cart(snapshot: &Snapshot) -> Option<Route> {
    snapshot.iter().find_map(|(key, leaf)| match decode_resource(key.kind, &leaf.value) {
        Ok(Resource::Route(route)) => Some(route),
        _ => None,
    })
}

fn needs_restrictions(snapshot: &Snapshot) -> bool {
    let needs = cart(snapshot).unwrap_or_default().needs;
    needs.contains(&feature::ROUTE_POLICIES) && needs.contains(&feature::TRUSTED_HOPS)
}

/// Gives the Gateway `web` a list of allowed addresses, and `trustedHops`.
async fn restrict_gateway(objects: &Objects) {
    install_route_policy(objects).await;
    objects.put(CRDS, serde_saphyr::from_str(include_str!("../../../../manifests/base/crds.yaml")).unwrap()).await;
    let policy = json!({"targetRefs": [{"kind": "Gateway", "name": "web"}], "addresses": {"allow": ["10.0.0.0/8"]}});
    objects.create("routepolicies", "office", json!({"spec": policy})).await;
    let parameters = json!({"trustedProxies": ["10.0.0.0/16"], "trustedHops": 2});
    objects.create("gatewayparameters", "hops", json!({"spec": parameters})).await;
    let reference = json!({"group": "meshgate.dev", "kind": "GatewayParameters", "name": "hops"});
    objects.merge("gateways", "web", json!({"spec": {"infrastructure": {"parametersRef": reference}}})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_route_of_two_gateways_keeps_the_needs_of_the_rejected_one() {
    let server = Server::separate("retained-needs");
    let (objects, applied) = (shop(&server).await, Applied::default());
    restrict_gateway(&objects).await;
    let listeners = json!([{"name": "http", "port": 81, "protocol": "HTTP"}]);
    objects.create("gateways", "open", json!({"spec": {"gatewayClassName": "meshgate", "listeners": listeners}})).await;
    objects.merge("httproutes", "cart", json!({"spec": {"parentRefs": [{"name": "web"}, {"name": "open"}]}})).await;
    let first = watching(&server.config(server.port)).await;
    let leading = lead(&first.source, 1, &applied);
    leading.until(&applied, "the route has the needs", needs_restrictions).await;
    leading.end().await;

    let listeners = json!([{"name": "NO NAME", "port": 80, "protocol": "HTTP"}]);
    objects.merge("gateways", "web", json!({"spec": {"listeners": listeners}})).await;
    let second = watching(&server.config(server.port)).await;
    let leading = lead(&second.source, 2, &applied);
    leading.until(&applied, "the new leader has published", |_| applied.held().0.epoch == 2).await;
    let published = applied.held().1;
    assert_eq!(cart(&published).unwrap().attachments.len(), 2);
    assert!(needs_restrictions(&published), "{:?}", cart(&published));
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_rejected_route_gets_the_needs_of_new_restrictions_on_its_gateway() {
    let server = Server::separate("retained-route");
    let (objects, applied) = (shop(&server).await, Applied::default());
    let first = watching(&server.config(server.port)).await;
    let leading = lead(&first.source, 1, &applied);
    leading.until(&applied, "the route is published", |snapshot| cart(snapshot).is_some()).await;
    leading.end().await;

    objects.merge("httproutes", "cart", route("NO HOST")).await;
    let second = watching(&server.config(server.port)).await;
    let leading = lead(&second.source, 2, &applied);
    leading.until(&applied, "the new leader has published", |_| applied.held().0.epoch == 2).await;
    assert!(cart(&applied.held().1).unwrap().needs.is_empty());
    restrict_gateway(&objects).await;
    leading.until(&applied, "the route has the needs", needs_restrictions).await;
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_new_policy_covers_a_rejected_object_that_an_earlier_leader_published() {
    let server = Server::separate("retained-targets");
    let (objects, applied) = (shop(&server).await, Applied::default());
    install_route_policy(&objects).await;
    let targets = [(Kind::HttpRoute, "cart"), (Kind::Gateway, "web")];
    let all_have = |snapshot: &Snapshot, count: usize| {
        targets.iter().all(|(kind, name)| {
            let leaf = snapshot.get(&Key::new(*kind, &objects.namespace, name));
            match leaf.map(|leaf| decode_resource(*kind, &leaf.value).unwrap()) {
                Some(Resource::Route(route)) => route.policies.len() == count,
                Some(Resource::Gateway(gateway)) => gateway.listeners[0].policies.bindings.len() == count,
                _ => false,
            }
        })
    };
    let first = watching(&server.config(server.port)).await;
    let leading = lead(&first.source, 1, &applied);
    leading.until(&applied, "both are published", |snapshot| all_have(snapshot, 0)).await;
    leading.end().await;

    let listeners = json!([{"name": "NO NAME", "port": 80, "protocol": "HTTP"}]);
    objects.merge("gateways", "web", json!({"spec": {"listeners": listeners}})).await;
    objects.merge("httproutes", "cart", route("NO HOST")).await;
    let second = watching(&server.config(server.port)).await;
    let leading = lead(&second.source, 2, &applied);
    leading
        .until(&applied, "both are retained", |snapshot| leading.leader.book().entered(2) && all_have(snapshot, 0))
        .await;
    let references = targets.map(|(kind, name)| json!({"kind": kind.name(), "name": name}));
    let spec = json!({"targetRefs": references, "addresses": {"allow": ["10.0.0.0/8"]}});
    objects.create("routepolicies", "office", json!({"spec": spec})).await;
    leading.until(&applied, "both have the policy", |snapshot| all_have(snapshot, 1)).await;
    leading.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_rejected_gateway_that_an_earlier_leader_published_gets_new_revocation_lists() {
    let server = Server::separate("retained-lists");
    let (objects, applied) = (server.namespace("shop").await, Applied::default());
    class(&objects).await;
    let authority = rcgen::generate_simple_self_signed(["ca.example".to_owned()]).unwrap().cert.pem();
    objects.create("configmaps", "clients", json!({"data": {"ca.crt": authority}})).await;
    objects.create("secrets", "shop", certificate()).await;
    let mut web = gateway("shop");
    let references = json!([{"group": "", "kind": "ConfigMap", "name": "clients"}]);
    web["spec"]["tls"] = json!({"frontend": {"default": {"validation": {"caCertificateRefs": references}}}});
    objects.create("gateways", "web", web.clone()).await;
    objects.create("httproutes", "cart", route("shop.example")).await;
    let lists = |snapshot: &Snapshot| {
        snapshot.iter().find_map(|(key, leaf)| match decode_resource(key.kind, &leaf.value) {
            Ok(Resource::TrustBundle(bundle)) => Some(bundle.revocations.len()),
            _ => None,
        })
    };
    let first = watching(&server.config(server.port)).await;
    let leading = lead(&first.source, 1, &applied);
    leading.until(&applied, "the bundle is published", |snapshot| lists(snapshot) == Some(0)).await;
    leading.end().await;

    web["spec"]["listeners"][0]["name"] = json!("NO NAME");
    objects.merge("gateways", "web", web).await;
    let mut second = candidate(&server, server.port, &objects, "a", 1).await;
    let epoch = second.leads(1, Duration::from_secs(20)).await.epoch;
    let leading = lead_in(second.terms.clone(), Settings::default(), &second.source, &applied);
    leading
        .until(&applied, "the bundle stays", |snapshot| {
            leading.leader.book().entered(epoch) && lists(snapshot) == Some(0)
        })
        .await;
    objects.merge("configmaps", "clients", json!({"data": {"ca.crl": "a malformed list revokes everyone"}})).await;
    leading.until(&applied, "the list is published", |snapshot| lists(snapshot) == Some(1)).await;
    assert_eq!(cart(&applied.held().1).unwrap().needs, [feature::LISTENER_REVOCATIONS]);
    let excludes_older_leaders = |map: &Value| map["data"]["epoch"].to_string().contains("needs-edge-conditions");
    until(&objects, "configmaps", lease::EPOCH, "the epoch is marked", excludes_older_leaders).await;
    objects.delete("configmaps", "clients").await;
    leading.until(&applied, "the bundle is gone", |snapshot| lists(snapshot).is_none()).await;
    leading.end().await;
}

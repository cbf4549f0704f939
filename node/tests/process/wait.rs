//! `Wait` reports an object as live only if it is served, and the log summarizes a fault of many objects.

use std::net::TcpListener;

use crate::admin::{Administered, manifest};
use crate::peer::declare;

fn route(name: &str, parent: &str) -> String {
    let rules = "[{backendRefs: [{name: app, port: 80}]}]";
    manifest(
        "HTTPRoute",
        name,
        &format!("spec: {{parentRefs: [{{{parent}}}], hostnames: [{name}.test], rules: {rules}}}"),
    )
}

fn ingress(name: &str, class: &str, host: &str) -> String {
    let paths = "[{path: /, pathType: Prefix, backend: {service: {name: app, port: {number: 80}}}}]";
    manifest(
        "Ingress",
        name,
        &format!("spec: {{ingressClassName: {class}, rules: [{{host: {host}, http: {{paths: {paths}}}}}]}}"),
    )
}

fn gateway(name: &str, class: &str) -> String {
    let listeners = "[{name: http, port: 18090, protocol: HTTP}]";
    manifest("Gateway", name, &format!("spec: {{gatewayClassName: {class}, listeners: {listeners}}}"))
}

fn objects() -> Vec<String> {
    let canary = |name: &str| format!("{name}, annotations: {{nginx.ingress.kubernetes.io/canary: 'true'}}");
    let tls = "validation: {hostname: a.test, wellKnownCACertificates: System}";
    vec![
        manifest("Service", "app", "spec: {ports: [{port: 80}]}"),
        manifest("Service", "idle", "spec: {ports: [{port: 80}]}"),
        manifest("GatewayClass", "other", "spec: {controllerName: example.com/other}"),
        manifest("IngressClass", "other", "spec: {controller: example.com/other}"),
        manifest("IngressClass", "adopted", "spec: {controller: example.com/other}"),
        manifest(
            "IngressClass",
            "ours, annotations: {meshgate.dev/also-serves: adopted}",
            "spec: {controller: meshgate.dev/ingress-controller}",
        ),
        manifest("NetworkPolicy", "closed", "spec: {podSelector: {}}"),
        manifest(
            "BackendTLSPolicy",
            "idle",
            &format!("spec: {{targetRefs: [{{group: '', kind: Service, name: idle}}], {tls}}}"),
        ),
        manifest(
            "ListenerSet",
            "foreign",
            "spec: {parentRef: {name: foreign}, listeners: [{name: a, port: 81, protocol: HTTP}]}",
        ),
        gateway("foreign", "other"),
        gateway("classless", "none"),
        route("good", "name: web, sectionName: http"),
        route("foreign", "name: foreign"),
        route("orphan", "name: none"),
        route("conflict", "name: web, sectionName: one"),
        route("unbound", "name: web, sectionName: taken"),
        ingress("good", "ours", "good.test"),
        ingress("adopted", "adopted", "adopted.test"),
        ingress("foreign", "other", "foreign.test"),
        ingress("classless", "none", "classless.test"),
        ingress(&canary("canary"), "ours", "good.test"),
        ingress(&canary("lonely"), "ours", "lonely.test"),
    ]
}

#[test]
fn only_what_is_served_is_live() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &[]);
    let peer = Administered::start(folder.path(), 186, "");
    let _taken = TcpListener::bind(peer.peer.at(18_082)).unwrap();
    let listeners = "{name: one, port: 18081, protocol: HTTP}, {name: two, port: 18081, protocol: TCP}, \
                     {name: taken, port: 18082, protocol: HTTP}";
    declare(folder.path(), listeners, &objects());
    let classes = ["GatewayClass/meshgate", "IngressClass/ours", "IngressClass/adopted"];
    for object in
        ["HTTPRoute/good", "Ingress/good", "Ingress/adopted", "Ingress/canary", "Service/app"].iter().chain(&classes)
    {
        let response = peer.wait(object);
        assert_eq!(response.result, "live", "{object}: {response:?}");
    }
    let foreign = "belongs to the controller \"example.com/other\"";
    for (object, why) in [
        ("GatewayClass/other", foreign),
        ("IngressClass/other", foreign),
        ("Gateway/foreign", foreign),
        ("ListenerSet/foreign", foreign),
        ("HTTPRoute/foreign", foreign),
        ("Ingress/foreign", foreign),
        ("Gateway/classless", "GatewayClass none does not exist"),
        ("Ingress/classless", "IngressClass none does not exist"),
        ("HTTPRoute/orphan", "Gateway default/none does not exist"),
        ("HTTPRoute/conflict", "(ProtocolConflict)"),
        ("HTTPRoute/unbound", "can't listen on 127.186.1.1:18082"),
        ("Ingress/lonely", "this canary gets no requests"),
        ("NetworkPolicy/closed", "left to the pod network"),
        ("BackendTLSPolicy/idle", "no route"),
    ] {
        let response = peer.wait(object);
        assert!(response.result == "rejected" && response.reasons.concat().contains(why), "{object}: {response:?}");
    }
    assert_eq!(peer.wait("HTTPRoute/none").result, "not_found");
}

#[test]
fn a_failed_bind_is_seen_behind_a_replaced_port() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &[]);
    // The two ports are swapped, so the address in the error has the port of the other listener.
    let peer = Administered::start(folder.path(), 173, "listen: {ports: {18081: 18082, 18082: 18081}}\n");
    let _taken = TcpListener::bind(peer.peer.at(18_082)).unwrap();
    let listeners = "{name: taken, port: 18081, protocol: HTTP}, {name: free, port: 18082, protocol: HTTP}";
    let objects = [
        manifest("Service", "app", "spec: {ports: [{port: 80}]}"),
        route("unbound", "name: web, sectionName: taken"),
        route("bound", "name: web, sectionName: free"),
    ];
    declare(folder.path(), listeners, &objects);
    let response = peer.wait("HTTPRoute/unbound");
    let why = "can't listen on 127.173.1.1:18082";
    assert!(response.result == "rejected" && response.reasons.concat().contains(why), "{response:?}");
    assert_eq!(peer.wait("HTTPRoute/bound").result, "live");

    let gateway = "spec: {gatewayClassName: meshgate, allowedListeners: {namespaces: {from: Same}}, \
                   listeners: [{name: http, port: 18090, protocol: HTTP}]}";
    let set = "spec: {parentRef: {name: more}, listeners: [{name: a, port: 18081, protocol: HTTP}]}";
    let _taken = TcpListener::bind(peer.peer.at(18_082).replace(".1.1:", ".2.1:")).unwrap();
    declare(folder.path(), "", &[manifest("Gateway", "more", gateway), manifest("ListenerSet", "set", set)]);
    let response = peer.wait("ListenerSet/set");
    assert!(response.result == "rejected" && response.reasons.concat().contains("can't listen"), "{response:?}");
}

#[test]
fn a_fault_of_many_objects_is_summarized_in_the_log() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &Vec::from_iter((0..200).map(|number| route(&format!("r{number}"), "name: none"))));
    let peer = Administered::start(folder.path(), 185, "");
    assert_eq!(peer.wait("HTTPRoute/redirect").result, "live");
    let lines = peer.peer.logged("MG0101");
    assert!(lines.len() == 11 && lines[10].contains("and 190 more"), "{lines:#?}");
}

#[test]
fn an_unreadable_lease_is_not_logged_at_every_attempt() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &[]);
    let started = std::time::Instant::now();
    let peer = Administered::start(folder.path(), 184, "").peer;
    let lease = folder.path().join("run/lease.json");
    peer.eventually("a folder replaces the lease", || {
        std::fs::remove_file(&lease).and_then(|()| std::fs::create_dir(&lease)).is_ok()
    });
    // Several attempts fail before the term ends.
    peer.eventually("the term ends", || !peer.logged("no longer the leader").is_empty());
    let lines = peer.logged("lease not renewed");
    assert!((1..=1 + started.elapsed().as_secs() / 30).contains(&(lines.len() as u64)), "{lines:#?}");
}

#[test]
fn a_policy_is_live_only_once_its_new_target_is() {
    let folder = tempfile::tempdir().unwrap();
    let declare_with = |targets: &str| {
        let policy = format!("spec: {{targetRefs: [{targets}], addresses: {{allow: [10.0.0.0/8]}}}}");
        let service = manifest("Service", "app", "spec: {ports: [{port: 80}]}");
        let routes = [route("one", "name: web"), route("two", "name: web")];
        declare(folder.path(), "", &[&routes[..], &[service, manifest("RoutePolicy", "inside", &policy)]].concat());
    };
    declare_with("{kind: HTTPRoute, name: one}");
    let peer = Administered::start(folder.path(), 19, "");
    assert_eq!(peer.wait("RoutePolicy/inside").result, "live");

    declare_with("{kind: HTTPRoute, name: one}, {kind: HTTPRoute, name: two}");
    let of_policy = peer.wait("RoutePolicy/inside");
    assert_eq!((of_policy.result.as_str(), of_policy.head), ("live", peer.wait("HTTPRoute/two").head));
}

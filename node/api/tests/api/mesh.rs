//! Routing of connections to Services, from the manifests on, following the official mesh conformance suite.

mod ambient;

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::{HeaderMap, Method};
use meshgate_api::load_directory;
use meshgate_core::compile::{Allocations, Compiler, Settings};
use meshgate_core::snapshot::{Filter, SnapshotId};
use meshgate_core::table::{Decision, RequestHead, ResourceChange, Table};

const SERVICES: &str = "
apiVersion: v1
kind: Service
metadata: {name: echo-v1, namespace: mesh}
spec:
  clusterIP: 10.96.0.1
  clusterIPs: [10.96.0.1, 'fd00::1']
  ports:
  - {name: http, port: 80, appProtocol: http, targetPort: 8080}
  - {name: http-alt, port: 8080, appProtocol: http}
  - {name: https, port: 443, targetPort: 8443}
  - {name: tcp, port: 9090}
  - {name: grpc, port: 7070}
---
apiVersion: v1
kind: Service
metadata: {name: echo-v2, namespace: mesh}
spec:
  clusterIP: 10.96.0.2
  ports:
  - {name: http, port: 80, appProtocol: http, targetPort: 8080}
  - {name: http-alt, port: 8080, appProtocol: http}
  - {name: tcp, port: 9090}
---
apiVersion: v1
kind: Service
metadata: {name: pods, namespace: mesh}
spec: {clusterIP: None, ports: [{port: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: mesh, creationTimestamp: '2026-01-01T00:00:00Z'}
spec: {nodeName: n1, containers: [{name: c}]}
status: {phase: Running, podIP: 10.244.0.1, podIPs: [{ip: 10.244.0.1}, {ip: 'fd01::1'}]}
---
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: consumer}
spec: {nodeName: n2, serviceAccountName: buyer}
status: {podIP: 10.244.1.1}
";

/// A route that sets a header that identifies it.
fn route(name: &str, namespace: &str, parent: &str) -> String {
    format!(
        "
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  parentRefs: [{{group: '', kind: Service, {parent}}}]
  rules:
  - filters: [{{type: ResponseHeaderModifier, responseHeaderModifier: {{set: [{{name: x-from, value: {name}}}]}}}}]
    backendRefs: [{{name: echo-v1, namespace: mesh, port: 80}}]
"
    )
}

fn table(manifests: &str) -> Table {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("mesh.yaml"), manifests).unwrap();
    let (objects, findings) = load_directory(dir.path()).unwrap();
    assert_eq!(findings, []);
    let changes = objects.into_iter().map(|object| (object.meta.object.clone(), Some(object)));
    let compiled = Compiler::new(Settings::default(), Allocations::new()).apply(changes.collect());
    assert_eq!(compiled.findings, []);
    let changes: Vec<ResourceChange> =
        compiled.resources.into_iter().map(|(key, resource)| (key, resource.map(Arc::new))).collect();
    let (table, held) = Table::default().update(SnapshotId::default(), &changes);
    assert_eq!(held, []);
    table
}

const OWN: &str = "10.244.0.1";
const CONSUMER: &str = "10.244.1.1";

/// The header that a request gets, whatever host it names; `plain` where no route serves it.
fn answer(table: &Table, to: &str, client: &str) -> String {
    let (to, client): (SocketAddr, IpAddr) = (to.parse().unwrap(), client.parse().unwrap());
    let Some(bind) = table.frontend(to, client) else {
        let (service, port) = table.service_at(to).unwrap();
        return format!("plain {service}:{port}");
    };
    assert!(table.captured().contains(&to), "{to}");
    let headers = HeaderMap::new();
    let (host, path, query, sni) = ("wrong.example", "/", None, None);
    let head = RequestHead { host, path, query, method: &Method::GET, headers: &headers, sni, verified: None };
    let Decision::Rule(matched) = table.decide(&bind.gateway, bind.port, &head) else { return "no rule".to_owned() };
    let [Filter::ResponseHeaders(headers)] = &matched.action.filters[..] else { panic!("{:?}", matched.action) };
    headers.set[0].1.clone()
}

#[test]
fn routes_hold_for_the_ports_and_clients_that_they_are_for() {
    let manifests = [
        SERVICES.to_owned(),
        route("v1", "mesh", "name: echo-v1, port: 80"),
        route("v2", "mesh", "name: echo-v2"),
        route("theirs", "consumer", "name: echo-v1, namespace: mesh"),
    ];
    let table = table(&manifests.concat());
    let captured: Vec<String> = table.captured().iter().map(ToString::to_string).collect();
    assert_eq!(
        captured,
        ["10.96.0.1:80", "10.96.0.1:8080", "10.96.0.2:80", "10.96.0.2:8080", "[fd00::1]:80", "[fd00::1]:8080"]
    );
    for (to, client, expected) in [
        ("10.96.0.1:80", OWN, "v1"),
        ("[fd00::1]:80", "fd01::1", "v1"),
        ("10.96.0.1:8080", OWN, "plain Service mesh/echo-v1:8080"),
        ("10.96.0.2:80", OWN, "v2"),
        ("10.96.0.2:8080", OWN, "v2"),
        ("10.96.0.2:8080", CONSUMER, "v2"),
        ("10.96.0.1:80", CONSUMER, "theirs"),
        ("10.96.0.1:8080", CONSUMER, "theirs"),
        ("10.96.0.1:80", "192.0.2.1", "v1"),
    ] {
        assert_eq!(answer(&table, to, client), expected, "{to} from {client}");
    }
    let (pod, workload) = table.workload(CONSUMER.parse().unwrap()).unwrap();
    assert_eq!((&*pod.namespace, &*workload.node, &*workload.service_account), ("consumer", "n2", "buyer"));
}

#[test]
fn nothing_is_captured_without_routes() {
    let table = table(SERVICES);
    assert!(table.captured().is_empty() && table.workload(OWN.parse().unwrap()).is_none());
}

//! The ambient mesh, from the manifests to the lookups of a peer.

use std::net::IpAddr;

use meshgate_api::translate;
use meshgate_core::intent::Spec;
use meshgate_core::snapshot::{Key, Kind, MeshMode, NamespaceMesh, Transport};
use meshgate_core::table::{CaptureScope, Denial, Flow, Origin, PolicyVerdict, Table};
use serde_json::{Value, json};

use super::table;

const SHOP: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {meshgate.dev/mesh: strict}}
---
apiVersion: v1
kind: Pod
metadata:
  name: cart
  namespace: shop
  annotations: {meshgate.dev/plain-ports: '8125/udp, 9090,9090/TCP'}
spec:
  containers:
  - ports: [{name: web, containerPort: 8080}]
    livenessProbe: {httpGet: {port: web}}
    readinessProbe: {tcpSocket: {port: 8081}}
    startupProbe: {httpGet: {host: elsewhere.example, port: 1}}
    lifecycle: {postStart: {httpGet: {port: '8082'}}, preStop: {httpGet: {port: 8080}}}
  - livenessProbe: {httpGet: {port: admin}}
    readinessProbe: 7
  initContainers:
  - ports: [{name: admin, containerPort: 2}]
    readinessProbe: {grpc: {port: 8083}}
status: {podIPs: [{ip: 10.244.0.1}, {ip: '2001:db8:1:2::1'}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop, labels: {meshgate.dev/mesh: off}}
status: {podIP: 203.0.113.7}
";

const SYSTEM: &str = "
---
apiVersion: v1
kind: Service
metadata: {name: kubernetes, namespace: default}
spec: {clusterIP: 172.20.0.1, ports: [{port: 443}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kubernetes, namespace: default, labels: {kubernetes.io/service-name: kubernetes}}
addressType: IPv4
ports: [{port: 6443}]
endpoints: [{addresses: [192.168.0.5]}, {addresses: [10.244.0.1]}]
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec: {clusterIP: 172.20.0.10, internalTrafficPolicy: Local, ports: [{port: 53, protocol: UDP}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kube-dns, namespace: kube-system, labels: {kubernetes.io/service-name: kube-dns}}
addressType: IPv4
ports: [{port: 53, protocol: UDP}]
endpoints: [{addresses: [10.244.9.9]}]
";

const NETWORK_POLICY: &str = "
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny, namespace: shop, annotations: {meshgate.dev/audit: 'AUDIT'}}
spec: {podSelector: {}}
";

const AUTHORIZATION_POLICY: &str = "
---
apiVersion: meshgate.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: deny, namespace: shop, annotations: {meshgate.dev/audit: 'AUDIT'}}
spec: {action: ALLOW, targetRefs: [{kind: Pod, selector: {}}], rules: []}
";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[test]
fn a_pod_has_its_mode_its_plain_ports_and_its_probe_ports() {
    let table = table(SHOP);
    let modes = ["10.244.0.1", "2001:db8:1:2::1", "203.0.113.7", "10.0.0.9"].map(|text| table.mesh_mode(ip(text)));
    assert_eq!(modes, [MeshMode::Strict, MeshMode::Strict, MeshMode::Off, MeshMode::Off]);
    let mesh = &table.workload(ip("10.244.0.1")).unwrap().1.mesh;
    assert_eq!(mesh.plain_ports, [(Transport::Tcp, 9090), (Transport::Udp, 8125)]);
    assert_eq!(mesh.probe_ports, [8080, 8081, 8082, 8083]);
    let shop = NamespaceMesh { mode: MeshMode::Strict, starting: Vec::new() };
    assert_eq!(table.namespace_meshes(), [("shop".to_owned(), shop)]);
}

#[test]
fn the_scope_covers_the_cluster_but_not_the_api_server_or_dns() {
    let ranges = [("10.0.0.0", 8), ("172.16.0.0", 12), ("203.0.0.0", 16), ("2001:db8:1::", 48)];
    let ranges = ranges.map(|(text, length)| (ip(text), length)).to_vec();
    let bypass = ["172.20.0.1", "172.20.0.10", "192.168.0.5"].map(ip).to_vec();
    assert_eq!(table(&[SHOP, SYSTEM].concat()).capture_scope(), CaptureScope { ranges, bypass });
    let openshift = SYSTEM.replace("kube-system", "openshift-dns").replace("kube-dns", "dns-default");
    assert!(table(&[SHOP, &openshift].concat()).capture_scope().bypass.contains(&ip("172.20.0.10")));
    let with_enrolled_dns = table(&[SHOP, SYSTEM].concat().replace("10.244.9.9", "10.244.0.1"));
    assert_eq!(with_enrolled_dns.capture_scope().bypass, ["172.20.0.1", "192.168.0.5"].map(ip));
}

#[test]
fn a_service_is_found_by_its_cluster_ip_and_transport() {
    let (table, dns) = (table(&[SHOP, SYSTEM].concat()), Key::new(Kind::Service, "kube-system", "kube-dns"));
    let to = "172.20.0.10:53".parse().unwrap();
    assert_eq!(table.service_port_at(to, Transport::Udp), Some((dns.clone(), 53)));
    assert_eq!(table.service_port_at(to, Transport::Tcp), None);
    assert!(table.keeps_traffic_local(&dns));
    assert!(!table.keeps_traffic_local(&Key::new(Kind::Service, "default", "kubernetes")));
}

#[test]
fn a_policy_in_audit_mode_denies_only_in_the_audit() {
    let (origin, to) = (Origin::Client(ip("203.0.113.7")), "10.244.0.1:8080".parse().unwrap());
    let flow = Flow { origin, to, transport: Transport::Tcp, node: None, to_own_node: false };
    let verdicts = |table: &Table| (table.has_audit_policies(), table.judge(&flow), table.audit(&flow));
    for (policy, denial) in [(NETWORK_POLICY, Denial::Ingress), (AUTHORIZATION_POLICY, Denial::Authorization)] {
        let with = |audit: &str| table(&[SHOP, policy].concat().replace("AUDIT", audit));
        let denied = || PolicyVerdict::Denied(denial);
        assert_eq!(verdicts(&with("true")), (true, PolicyVerdict::Allowed, denied()));
        assert_eq!(verdicts(&with("false")), (false, denied(), denied()));
    }
}

/// Translates an object with one annotation. Returns it with the codes of its findings.
fn annotated(api_version: &str, kind: &str, name: &str, value: &str) -> (Spec, Vec<&'static str>) {
    let metadata = json!({"name": "a", "annotations": {name: value}});
    let object: Value = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": {}});
    let translated = translate(object, "");
    assert!(translated.findings.iter().all(|finding| finding.field.contains(name)), "{:?}", translated.findings);
    (translated.object.unwrap().spec, translated.findings.iter().map(|finding| finding.code).collect())
}

#[test]
fn a_bad_plain_port_exempts_nothing() {
    let read = |value: &str| match annotated("v1", "Pod", "meshgate.dev/plain-ports", value) {
        (Spec::Pod(pod), codes) => (pod.plain_ports, codes),
        other => panic!("{other:?}"),
    };
    for bad in ["0", "65536", "http", "80-90", "53/sctp", "/udp", "*"] {
        assert_eq!(read(&format!("{bad},81")), (vec![(Transport::Tcp, 81)], vec!["MG0012"]), "{bad}");
    }
    assert_eq!(read(""), (vec![], vec![]));
    assert_eq!(read(&"80,".repeat(65)), (vec![], vec!["MG0014"]));
}

#[test]
fn a_policy_with_a_bad_audit_annotation_is_enforced() {
    let (spec, codes) = annotated("networking.k8s.io/v1", "NetworkPolicy", "meshgate.dev/audit", "yes");
    assert!(matches!(spec, Spec::NetworkPolicy(policy) if !policy.audit));
    assert_eq!(codes, ["MG0012"]);
}

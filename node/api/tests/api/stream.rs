//! TLSRoutes, TCPRoutes and UDPRoutes in all served versions, and listeners for them.

use meshgate_api::translate::{Translated, translate};
use meshgate_core::intent::{HttpRoute, ObjectKind, PortRef, Spec};
use serde_json::{Value, json};

fn read(kind: &str, version: &str, spec: Value) -> Translated {
    let api_version = format!("gateway.networking.k8s.io/{version}");
    let metadata = json!({"name": "r", "namespace": "ns"});
    translate(json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}), "")
}

fn rule() -> Value {
    json!({"name": "all", "backendRefs": [{"name": "db", "port": 5432, "weight": 7}, {"name": "spare", "port": 5432}]})
}

fn good(translated: Translated) -> (ObjectKind, HttpRoute) {
    assert!(translated.findings.is_empty(), "{:?}", translated.findings);
    let object = translated.object.unwrap();
    match object.spec {
        Spec::TlsRoute(route) | Spec::TcpRoute(route) | Spec::UdpRoute(route) => (object.meta.object.kind, route),
        other => panic!("{other:?}"),
    }
}

/// Fields with a finding of a refused object.
fn refused(translated: Translated) -> Vec<String> {
    assert!(translated.object.is_none() && translated.name.is_some());
    translated.findings.into_iter().map(|finding| format!("{} {}", finding.code, finding.field)).collect()
}

#[test]
fn every_served_version_is_read() {
    let kinds = [
        ("TLSRoute", ObjectKind::TlsRoute, &["v1", "v1alpha2", "v1alpha3"][..]),
        ("TCPRoute", ObjectKind::TcpRoute, &["v1", "v1alpha2"]),
        ("UDPRoute", ObjectKind::UdpRoute, &["v1", "v1alpha2"]),
    ];
    for (name, kind, versions) in kinds {
        for version in versions {
            let hostnames = if kind == ObjectKind::TlsRoute { json!(["*.a.com"]) } else { json!(null) };
            let parents = json!([{"name": "g", "sectionName": "s"}]);
            let spec = json!({"parentRefs": parents, "hostnames": hostnames, "rules": [rule()]});
            let (found, route) = good(read(name, version, spec));
            assert_eq!(found, kind, "{version}");
            assert_eq!(route.parents[0].section_name.as_deref(), Some("s"));
            assert_eq!(route.hostnames.len(), usize::from(kind == ObjectKind::TlsRoute));
            let [rule] = route.rules.as_slice() else { panic!("{route:?}") };
            assert_eq!((rule.name.as_deref(), rule.matches.len()), (Some("all"), 1));
            assert_eq!(rule.backends.iter().map(|backend| backend.weight).collect::<Vec<_>>(), [7, 1]);
            assert_eq!(rule.backends[0].port, Some(PortRef::Number(5432)));
        }
        assert!(read(name, "v1beta1", json!({"rules": [rule()]})).name.is_none(), "{name} has no v1beta1");
    }
}

#[test]
fn the_rules_of_v1alpha2_share_the_traffic() {
    let other = json!({"backendRefs": [{"name": "other", "port": 1, "weight": 3}]});
    for kind in ["TCPRoute", "UDPRoute", "TLSRoute"] {
        let (_, route) = good(read(kind, "v1alpha2", json!({"rules": [rule(), other]})));
        let [merged] = route.rules.as_slice() else { panic!("{route:?}") };
        assert_eq!(merged.backends.iter().map(|backend| backend.weight).collect::<Vec<_>>(), [7, 1, 3]);
        assert_eq!(refused(read(kind, "v1alpha2", json!({"rules": vec![rule(); 17]}))), ["MG0014 spec.rules"]);
    }
}

#[test]
fn what_the_crds_forbid_is_refused() {
    let tls = |hostnames: Value| refused(read("TLSRoute", "v1", json!({"hostnames": hostnames, "rules": [rule()]})));
    let many = |count: usize| (0..count).map(|number| json!(format!("{number}.a.com"))).collect::<Vec<_>>();
    assert_eq!(tls(json!(many(1025))), ["MG0014 spec.hostnames"]);
    for count in [0, 17, 1024] {
        good(read("TLSRoute", "v1alpha2", json!({"hostnames": many(count), "rules": [rule()]})));
    }
    assert_eq!(tls(json!(["a.*.com"])), ["MG0012 spec.hostnames[0]"]);
    assert_eq!(tls(json!(["10.0.0.1"])), ["MG0012 spec.hostnames[0]"]);
    for kind in ["TCPRoute", "UDPRoute"] {
        let of = |spec: Value| refused(read(kind, "v1", spec));
        assert_eq!(of(json!({"rules": []})), ["MG0014 spec.rules"]);
        assert_eq!(of(json!({"rules": [rule(), rule()]})), ["MG0014 spec.rules"]);
        assert_eq!(of(json!({"rules": [{"backendRefs": []}]})), ["MG0014 spec.rules[0].backendRefs"]);
        let portless = json!({"rules": [{"backendRefs": [{"name": "db"}]}]});
        assert_eq!(of(portless), ["MG0011 spec.rules[0].backendRefs[0].port"]);
    }
}

#[test]
fn listeners_of_all_protocols_are_read() {
    let listeners = json!([
        {"name": "through", "port": 443, "protocol": "TLS", "hostname": "a.com", "tls": {"mode": "Passthrough"}},
        {"name": "ends", "port": 443, "protocol": "TLS", "tls": {"mode": "Terminate", "certificateRefs": [{"name": "c"}]}},
        {"name": "tcp", "port": 53, "protocol": "TCP"},
        {"name": "udp", "port": 53, "protocol": "UDP"},
    ]);
    let gateway = read("Gateway", "v1", json!({"gatewayClassName": "c", "listeners": listeners}));
    assert!(gateway.findings.is_empty(), "{:?}", gateway.findings);
    let Some(Spec::Gateway(gateway)) = gateway.object.map(|object| object.spec) else { panic!("a Gateway") };
    let ends: Vec<bool> = gateway.listeners.iter().map(|listener| listener.tls_terminate).collect();
    assert_eq!(ends, [false, true, true, true]);
    let named = json!([{"name": "tcp", "port": 53, "protocol": "TCP", "hostname": "a.com"}]);
    let wrong = read("Gateway", "v1", json!({"gatewayClassName": "c", "listeners": named}));
    assert_eq!(refused(wrong), ["MG0013 spec.listeners[0].hostname"]);
}

//! Translation of ServiceImports, and of the label that ties an EndpointSlice to one.

use std::net::IpAddr;

use meshgate_api::translation::{Translated, translate};
use meshgate_core::object::{ObjectKind, ObjectRef, Spec};
use meshgate_core::snapshot::SessionAffinity;
use serde_json::{Value, json};

fn manifest(version: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": format!("multicluster.x-k8s.io/{version}"), "kind": "ServiceImport",
        "metadata": {"name": "cart", "namespace": "shop"}, "spec": spec, "status": {"clusters": [{"cluster": "west"}]},
    })
}

fn import(version: &str, spec: &Value) -> Translated {
    translate(manifest(version, spec), "")
}

#[test]
fn both_versions_of_an_import_are_read() {
    let spec = json!({
        "type": "ClusterSetIP", "ips": ["10.9.0.1"], "ipFamilies": ["IPv4"], "sessionAffinity": "ClientIP",
        "ports": [{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}],
    });
    for version in ["v1beta1", "v1alpha1"] {
        let translated = import(version, &spec);
        assert_eq!(translated.findings, []);
        let Spec::ServiceImport(import) = translated.object.unwrap().spec else { panic!("not an import") };
        let ports = Vec::from_iter(import.ports.iter().map(|it| (it.name.as_str(), it.port, it.protocol.as_str())));
        assert_eq!(ports, [("http", 80, "TCP"), ("dns", 53, "UDP")]);
        assert_eq!(import.cluster_ips, [IpAddr::from([10, 9, 0, 1])]);
        assert!(matches!(import.affinity, SessionAffinity::ClientIp { .. }));
    }
}

#[test]
fn a_headless_import_has_no_address() {
    let translated = import("v1beta1", &json!({"type": "Headless", "ips": ["10.9.0.1"], "ports": []}));
    assert!(matches!(translated.object.unwrap().spec, Spec::ServiceImport(import) if import.cluster_ips.is_empty()));
}

#[test]
fn an_invalid_import_is_rejected_with_its_field() {
    for (spec, field) in [
        (json!({"ports": [{"port": 80}]}), "spec.type"),
        (json!({"type": "ClusterIP"}), "spec.type"),
        (json!({"type": "ClusterSetIP", "ips": ["cart.example"]}), "spec.ips"),
        (json!({"type": "ClusterSetIP", "ips": ["10.9.0.1", "10.9.0.2", "10.9.0.3"]}), "spec.ips"),
        (json!({"type": "Headless", "ports": [{"port": 70_000}]}), "spec.ports[0].port"),
        (json!({"type": "Headless", "ports": [{"port": 80, "protocol": "HTTP"}]}), "spec.ports[0].protocol"),
    ] {
        let translated = import("v1beta1", &spec);
        assert_eq!(translated.object, None, "{spec}");
        assert_eq!(translated.findings[0].field, field, "{spec}");
    }
}

#[test]
fn only_a_slice_with_the_label_refers_to_an_import_and_needs_pods() {
    let slice = |label: &str| {
        let metadata = json!({"name": "cart-west", "namespace": "shop", "labels": {label: "cart"}});
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4",
        });
        let object = translate(slice, "").object.unwrap();
        (object.refers_to(), object.concerns_pods(false))
    };
    let import = ObjectRef::new(ObjectKind::ServiceImport, "shop", "cart");
    assert_eq!(slice("multicluster.kubernetes.io/service-name"), (vec![import], true));
    assert_eq!(slice("kubernetes.io/service-name"), (Vec::new(), false));
}

#[test]
fn the_released_api_hides_imports() {
    let released = meshgate_api::translate(manifest("v1beta1", &json!({"type": "Headless"})), "");
    assert_eq!((released.name, released.object), (None, None));
}

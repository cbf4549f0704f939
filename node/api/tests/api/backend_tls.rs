//! Validation and translation of BackendTLSPolicy and ListenerSet.

use meshgate_api::{Translated, translate};
use meshgate_core::intent::{AllowedNamespaces, BackendTlsPolicy, Spec};
use meshgate_core::snapshot::SubjectName;
use serde_json::{Value, json};

fn object(kind: &str, version: &str, spec: Value) -> Translated {
    let metadata = json!({"name": "x", "namespace": "n"});
    translate(json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}), "")
}

fn policy(spec: Value) -> Translated {
    object("BackendTLSPolicy", "gateway.networking.k8s.io/v1", spec)
}

fn good(translated: Translated) -> BackendTlsPolicy {
    assert_eq!(translated.findings, []);
    let Some(Spec::BackendTlsPolicy(policy)) = translated.object.map(|object| object.spec) else {
        panic!("not a policy")
    };
    policy
}

fn fields(translated: &Translated) -> Vec<&str> {
    assert!(translated.object.is_none(), "accepted");
    translated.findings.iter().map(|finding| finding.field.as_str()).collect()
}

#[test]
fn a_whole_policy() {
    let read = good(policy(json!({
        "targetRefs": [
            {"group": "", "kind": "Service", "name": "s", "sectionName": "a"},
            {"group": "", "kind": "Service", "name": "s", "sectionName": "b"},
        ],
        "validation": {
            "hostname": "pods.test",
            "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}],
            "subjectAltNames": [{"type": "Hostname", "hostname": "*.test"}, {"type": "URI", "uri": "spiffe://a/b"}],
        },
    })));
    let sections: Vec<_> = read.targets.iter().map(|target| target.section.as_deref()).collect();
    assert_eq!((sections.as_slice(), read.hostname.as_str()), ([Some("a"), Some("b")].as_slice(), "pods.test"));
    assert_eq!(read.names, [SubjectName::Dns("*.test".into()), SubjectName::Uri("spiffe://a/b".into())]);
    assert_eq!((read.authorities[0].kind.as_str(), read.well_known), ("ConfigMap", None));
}

#[test]
fn what_the_crd_refuses() {
    let target = json!({"group": "", "kind": "Service", "name": "s"});
    let cases = [
        (
            json!({"targetRefs": [], "validation": {"hostname": "a", "wellKnownCACertificates": "System"}}),
            "spec.targetRefs",
        ),
        (
            json!({"targetRefs": [target, target], "validation": {"hostname": "a", "wellKnownCACertificates": "System"}}),
            "spec.targetRefs[1]",
        ),
        (json!({"targetRefs": [target], "validation": {"hostname": "a"}}), "spec.validation"),
        (
            json!({"targetRefs": [target], "validation": {"wellKnownCACertificates": "System"}}),
            "spec.validation.hostname",
        ),
        (
            json!({"targetRefs": [target], "validation": {"hostname": "*.a", "wellKnownCACertificates": "System"}}),
            "spec.validation.hostname",
        ),
        (
            json!({"targetRefs": [target], "validation": {"hostname": "a", "wellKnownCACertificates": "System",
                "subjectAltNames": [{"type": "URI", "hostname": "a"}]}}),
            "spec.validation.subjectAltNames[0].hostname spec.validation.subjectAltNames[0].uri",
        ),
        (
            json!({"targetRefs": [target], "validation": {"hostname": "a", "wellKnownCACertificates": "System",
                "subjectAltNames": [{"hostname": "a"}]}}),
            "spec.validation.subjectAltNames[0].type",
        ),
    ];
    for (spec, wanted) in cases {
        assert_eq!(fields(&policy(spec.clone())).join(" "), wanted, "{spec}");
    }
}

#[test]
fn a_gateway_names_the_certificate_that_it_shows() {
    let spec = json!({
        "gatewayClassName": "c", "listeners": [{"name": "l", "port": 80, "protocol": "HTTP"}],
        "tls": {"backend": {"clientCertificateRef": {"name": "client", "namespace": "far"}}},
    });
    let read = object("Gateway", "gateway.networking.k8s.io/v1", spec);
    assert_eq!(read.findings, []);
    let Some(Spec::Gateway(gateway)) = read.object.map(|object| object.spec) else { panic!("not a Gateway") };
    let reference = gateway.client_certificate.unwrap();
    assert_eq!((reference.kind.as_str(), reference.namespace.as_deref()), ("Secret", Some("far")));
}

#[test]
fn a_modifier_of_framing_fields_is_told_that_they_stay() {
    let filter = json!({"type": "RequestHeaderModifier", "requestHeaderModifier": {
        "set": [{"name": "host", "value": "a"}, {"name": "x", "value": "y"}], "remove": ["Transfer-Encoding"],
    }});
    let spec = json!({"parentRefs": [{"name": "g"}], "rules": [{"filters": [filter]}]});
    let read = object("HTTPRoute", "gateway.networking.k8s.io/v1", spec);
    assert!(read.object.is_some(), "served all the same");
    let found: Vec<_> = read.findings.iter().map(|finding| (finding.code, finding.field.as_str())).collect();
    let at = "spec.rules[0].filters[0].requestHeaderModifier";
    assert_eq!(
        found,
        [("MG0015", format!("{at}.set[0].name").as_str()), ("MG0015", format!("{at}.remove[0]").as_str())]
    );
}

#[test]
fn a_set_has_listeners_as_a_gateway_does() {
    let listener = json!({"name": "l", "port": 80, "protocol": "HTTP"});
    let spec = json!({"parentRef": {"name": "g", "namespace": "infra"}, "listeners": [listener]});
    let read = object("ListenerSet", "gateway.networking.k8s.io/v1", spec);
    assert_eq!(read.findings, []);
    let Some(Spec::ListenerSet(set)) = read.object.map(|object| object.spec) else { panic!("not a set") };
    assert_eq!((set.parent.kind.as_str(), set.parent.namespace.as_deref()), ("Gateway", Some("infra")));
    assert_eq!((set.listeners[0].name.as_str(), set.listeners[0].port), ("l", 80));
    let twice = json!({"parentRef": {"name": "g"}, "listeners": [listener, listener]});
    assert_eq!(fields(&object("ListenerSet", "gateway.networking.k8s.io/v1", twice))[0], "spec.listeners[1].name");
    let allowed = |from: Value| {
        let spec = json!({"gatewayClassName": "c", "listeners": [listener], "allowedListeners": {"namespaces": from}});
        let Some(Spec::Gateway(gateway)) =
            object("Gateway", "gateway.networking.k8s.io/v1", spec).object.map(|object| object.spec)
        else {
            panic!("not a Gateway")
        };
        gateway.allowed_listeners
    };
    assert_eq!(allowed(json!(null)), AllowedNamespaces::None);
    assert_eq!(allowed(json!({"from": "Same"})), AllowedNamespaces::Same);
    assert_eq!(allowed(json!({"from": "All"})), AllowedNamespaces::All);
}

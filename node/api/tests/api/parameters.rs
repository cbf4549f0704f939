//! Validation and translation of GatewayParameters.

use std::time::Duration;

use meshgate_api::{Translated, translate};
use meshgate_core::intent::{GatewayParameters, ServiceParameters, ServiceType, Spec};
use meshgate_core::snapshot::{Parameters, ProxyProtocol};
use serde_json::{Value, json};

fn parameters(spec: Value) -> Translated {
    let meta = json!({"name": "x", "namespace": "n"});
    translate(
        json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "GatewayParameters", "metadata": meta, "spec": spec}),
        "",
    )
}

#[track_caller]
fn good(spec: Value) -> GatewayParameters {
    let translated = parameters(spec);
    assert_eq!(translated.findings, []);
    let Some(Spec::GatewayParameters(parameters)) = translated.object.map(|object| object.spec) else { panic!("none") };
    parameters
}

#[test]
fn every_field_arrives_and_what_is_missing_is_left_open() {
    let service = json!({
        "type": "LoadBalancer", "loadBalancerClass": "example.com/internal", "externalTrafficPolicy": "Cluster",
        "name": "edge", "labels": {"team": ""}, "annotations": {"example.com/Scheme_1": "internet facing"},
        "loadBalancerIP": "192.0.2.10", "loadBalancerSourceRanges": ["192.0.2.0/24"], "keepWithoutIngresses": true,
    });
    let all = good(json!({
        "service": service, "trustedProxies": ["10.0.0.0/8"], "accessLog": false,
        "timeouts": {"requestHeaders": "5s", "idle": "10m"},
        "proxyProtocol": {"mode": "Optional", "from": ["10.1.0.0/16"]}, "headerRegexMatch": "Full", "http3": false,
        "allowHiddenDotSegments": true, "preserveHeaderCase": false, "forwardClientCertificate": "Chain",
    }));
    let expected = GatewayParameters {
        external: Default::default(),
        service: ServiceParameters {
            service_type: Some(ServiceType::LoadBalancer),
            load_balancer_class: Some("example.com/internal".into()),
            any_node: Some(true),
            name: Some("edge".into()),
            labels: [("team".into(), String::new())].into(),
            annotations: [("example.com/Scheme_1".into(), "internet facing".into())].into(),
            load_balancer_ip: Some([192, 0, 2, 10].into()),
            source_ranges: Some(vec!["192.0.2.0/24".parse().unwrap()]),
            keep_without_ingresses: true,
        },
        parameters: Parameters {
            trusted_proxies: Some(vec!["10.0.0.0/8".parse().unwrap()].into()),
            header_timeout: Some(Duration::from_secs(5)),
            idle_timeout: Some(Duration::from_secs(600)),
            access_log: Some(false),
            proxy_protocol: Some(ProxyProtocol { from: ["10.1.0.0/16".parse().unwrap()].into(), optional: true }),
            http3: Some(false),
            allow_hidden_dot_segments: Some(true),
            preserve_header_case: Some(false),
            traffic: None,
            tracing: None,
            forward_client_certificate: Some(meshgate_core::snapshot::CertificateForwarding::Chain),
        },
        full_header_match: Some(true),
        ingress: Default::default(),
        default_policy: None,
        is_placeholder: false,
    };
    assert_eq!(all, expected);
    assert_eq!(good(json!({})), GatewayParameters::default());
    assert_eq!(good(json!({"trustedProxies": []})).parameters.trusted_proxies, Some([].into()), "nobody is believed");
}

#[test]
fn the_proxy_protocol_applies_to_all_addresses_by_default_and_to_none_if_disabled() {
    let of = |mode: &str| good(json!({"proxyProtocol": {"mode": mode}})).parameters.proxy_protocol.unwrap();
    let required = of("Required");
    let covers = |ip: &str| required.from.iter().any(|range| range.contains(ip.parse().unwrap()));
    assert!(!required.optional && covers("203.0.113.7") && covers("2001:db8::1"));
    assert!(of("Disabled").from.is_empty());
}

#[test]
fn what_is_wrong_is_named() {
    let cases = [
        (json!({"service": {"type": "ExternalName"}}), "spec.service.type"),
        (json!({"service": {"externalTrafficPolicy": "Any"}}), "spec.service.externalTrafficPolicy"),
        (json!({"service": {"loadBalancerClass": "a b"}}), "spec.service.loadBalancerClass"),
        (json!({"service": {"type": "ClusterIP", "loadBalancerClass": "a"}}), "spec.service.loadBalancerClass"),
        (json!({"trustedProxies": ["10.0.0.0/8", "10.0.0.0/40"]}), "spec.trustedProxies[1]"),
        (json!({"service": {"name": "9lives"}}), "spec.service.name"),
        (json!({"service": {"labels": {"a b": "c"}}}), "spec.service.labels"),
        (json!({"service": {"labels": {"a": "b c"}}}), "spec.service.labels[\"a\"]"),
        (json!({"service": {"annotations": {"a/b/c": "d"}}}), "spec.service.annotations"),
        (json!({"service": {"loadBalancerIP": "lb.example"}}), "spec.service.loadBalancerIP"),
        (json!({"service": {"loadBalancerSourceRanges": ["all"]}}), "spec.service.loadBalancerSourceRanges[0]"),
        (
            json!({"service": {"type": "NodePort", "loadBalancerSourceRanges": ["10.0.0.0/8"]}}),
            "spec.service.loadBalancerSourceRanges",
        ),
        (json!({"proxyProtocol": {}}), "spec.proxyProtocol.mode"),
        (json!({"proxyProtocol": {"mode": "On"}}), "spec.proxyProtocol.mode"),
        (json!({"proxyProtocol": {"mode": "Required", "from": []}}), "spec.proxyProtocol.from"),
        (json!({"headerRegexMatch": "Whole"}), "spec.headerRegexMatch"),
        (json!({"accessLog": "off"}), "spec.accessLog"),
        (json!({"timeouts": {"idle": "soon"}}), "spec.timeouts.idle"),
        (json!({"timeouts": {"requestHeaders": "0s"}}), "spec.timeouts.requestHeaders"),
    ];
    for (spec, field) in cases {
        let refused = parameters(spec.clone());
        assert!(refused.object.is_none(), "{spec}");
        let fields: Vec<&str> = refused.findings.iter().map(|finding| finding.field.as_str()).collect();
        assert_eq!(fields, [field], "{spec}");
    }
}

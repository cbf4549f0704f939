//! Validation and translation of GatewayParameters.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::time::Duration;

use meshgate_api::{Translated, translate};
use meshgate_core::intent::{GatewayParameters, ServiceParameters, ServiceType, Spec};
use meshgate_core::snapshot::Parameters;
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
    let service = json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/internal", "externalTrafficPolicy": "Cluster"});
    let all = good(json!({
        "service": service, "trustedProxies": ["10.0.0.0/8"], "accessLog": false,
        "timeouts": {"requestHeaders": "5s", "idle": "10m"},
    }));
    let expected = GatewayParameters {
        service: ServiceParameters {
            service_type: Some(ServiceType::LoadBalancer),
            load_balancer_class: Some("example.com/internal".into()),
            any_node: Some(true),
        },
        parameters: Parameters {
            trusted_proxies: Some(vec!["10.0.0.0/8".parse().unwrap()].into()),
            header_timeout: Some(Duration::from_secs(5)),
            idle_timeout: Some(Duration::from_secs(600)),
            access_log: Some(false),
        },
    };
    assert_eq!(all, expected);
    assert_eq!(good(json!({})), GatewayParameters::default());
    assert_eq!(good(json!({"trustedProxies": []})).parameters.trusted_proxies, Some([].into()), "nobody is believed");
}

#[test]
fn what_is_wrong_is_named() {
    let cases = [
        (json!({"service": {"type": "ExternalName"}}), "spec.service.type"),
        (json!({"service": {"externalTrafficPolicy": "Any"}}), "spec.service.externalTrafficPolicy"),
        (json!({"service": {"loadBalancerClass": "a b"}}), "spec.service.loadBalancerClass"),
        (json!({"service": {"type": "ClusterIP", "loadBalancerClass": "a"}}), "spec.service.loadBalancerClass"),
        (json!({"trustedProxies": ["10.0.0.0/8", "10.0.0.0/40"]}), "spec.trustedProxies[1]"),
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

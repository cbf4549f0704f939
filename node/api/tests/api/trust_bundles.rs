//! ClusterTrustBundles are validated, and callers of the released API do not see them.

use meshgate_api::translation::translate;
use meshgate_core::compile::{Allocations, Compiler, Settings};
use serde_json::{Value, json};

fn bundle(name: &str, pem: &str) -> Value {
    json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle", "metadata": {"name": name},
        "spec": {"trustBundle": pem},
    })
}

fn certificate() -> String {
    rcgen::generate_simple_self_signed(["ca.test".to_owned()]).unwrap().cert.pem()
}

#[test]
fn an_invalid_bundle_is_rejected_with_its_field() {
    for (manifest, field) in [
        (bundle("ca", ""), "spec.trustBundle"),
        (bundle("ca", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"), "spec.trustBundle"),
        (bundle("a/b", &certificate()), "metadata.name"),
    ] {
        let translated = translate(manifest, "");
        assert_eq!(translated.object, None);
        assert_eq!(translated.findings[0].field, field);
    }
}

#[test]
fn the_released_api_hides_the_kind() {
    let manifest = bundle("ca", &certificate());
    assert_eq!(translate(manifest.clone(), "").object.unwrap().to_released(), None);
    let released = meshgate_api::translate(manifest, "");
    assert_eq!((released.name, released.object), (None, None));
}

#[test]
fn an_unused_bundle_changes_no_resource_even_with_the_name_of_the_sealing_key() {
    let change = |manifest| {
        let translated = translate(manifest, "");
        vec![(translated.name.unwrap(), translated.object)]
    };
    let mut compiler =
        Compiler::new(Settings { sealing_key: Some([1; 32]), ..Settings::default() }, Allocations::new());
    let class = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass", "metadata": {"name": "meshgate"},
        "spec": {"controllerName": "meshgate.dev/gateway-controller"},
    });
    let (sealing_key, _) = compiler.compile(change(class), Vec::new()).resources.remove(0);
    assert_eq!(compiler.compile(change(bundle(&sealing_key.name, &certificate())), Vec::new()).resources, []);
}

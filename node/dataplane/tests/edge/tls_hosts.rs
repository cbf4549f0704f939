//! TLS hosts of an IngressClass are added, changed and removed while their Gateway stays.

use std::sync::Arc;

use meshgate_core::snapshot::{Gateway, GatewayAddress, HostPattern, Key, Kind, Listener, Resource, TlsHost};
use rustls::version::TLS13;

use crate::client::{Client, until};
use crate::mesh::{Mesh, Options};
use crate::resources::{blank_gateway, certificate_key};
use crate::tls::{certificate, connect, keep, shown};

fn class() -> Key {
    Key::new(Kind::Gateway, "", "class")
}

/// A host shows this Secret now, or is gone.
fn host(mesh: &mut Mesh, name: &str, secret: Option<&str>) {
    let resource = secret.map(|secret| Resource::TlsHost(TlsHost { certificates: vec![certificate_key(secret)] }));
    mesh.change(TlsHost::key(&class(), "default", &HostPattern::of_ingress(name)), resource);
}

#[tokio::test]
async fn hosts_and_their_certificates_change_one_by_one() {
    let mut mesh = Mesh::start(Options::default());
    let address = mesh.reserve();
    let listeners = vec![Listener { port: address.port(), ..TlsHost::listener() }];
    let at = GatewayAddress::Fixed(vec![address.ip()]);
    let gateway = Gateway { address: at, listeners, tls_hosts: true, ..blank_gateway() };
    mesh.resources.put(class(), Resource::Gateway(gateway));
    mesh.apply().await;
    let refusal = async |name| connect(address, name, &[], &TLS13).await.unwrap_err().to_string();
    assert!(refusal("a.example").await.contains("UnrecognisedName"));

    let [wild, own, renewed] = ["*.example", "a.example", "*.example"].map(certificate);
    for (name, secret, (certificate, key)) in [("*.example", "wild", &wild), ("a.example", "own", &own)] {
        keep(&mesh.keys, certificate, key);
        mesh.change(certificate_key(secret), Some(Resource::Certificate(certificate.clone())));
        host(&mut mesh, name, Some(secret));
        assert_eq!(shown(address, "a.example").await, certificate.chain[0]);
    }
    host(&mut mesh, "b.example", Some("wild"));
    let mut client = Client::h1_over(connect(address, "c.example", &[], &TLS13).await.unwrap()).await;
    assert_eq!(client.get("https://d.example/").await.status, 404, "it may ask, and there is no route");
    assert_eq!(client.get("https://a.example/").await.status, 421);

    mesh.change(certificate_key("wild"), Some(Resource::Certificate(renewed.0.clone())));
    assert_eq!(shown(address, "b.example").await, wild.0.chain[0], "until its key is here");
    keep(&mesh.keys, &renewed.0, &renewed.1);
    for name in ["b.example", "c.example"] {
        assert_eq!(shown(address, name).await, renewed.0.chain[0]);
    }

    let private = Arc::downgrade(&mesh.keys.get(&own.0.key_hash).unwrap());
    mesh.keys.forget(&[own.0.key_hash].into());
    host(&mut mesh, "a.example", None);
    assert_eq!(shown(address, "a.example").await, renewed.0.chain[0]);
    until("the edge lets the private key go", || private.strong_count() == 0).await;
    host(&mut mesh, "*.example", None);
    assert!(refusal("a.example").await.contains("UnrecognisedName"));
    assert_eq!(shown(address, "b.example").await, renewed.0.chain[0]);
    mesh.change(certificate_key("wild"), None);
    assert!(connect(address, "b.example", &[], &TLS13).await.is_err());
    mesh.stop().await;
}

#[tokio::test]
async fn hosts_have_the_tls_versions_of_their_shared_listener() {
    use meshgate_core::snapshot::{TlsVersion, TlsVersions};

    let mut mesh = Mesh::start(Options::default());
    let address = mesh.reserve();
    let (certificate, key) = certificate("*.example");
    keep(&mesh.keys, &certificate, &key);
    mesh.resources.put(certificate_key("wild"), Resource::Certificate(certificate));
    for (min, added) in [(None, "a.example"), (Some(TlsVersion::V13), "b.example"), (None, "c.example")] {
        let versions = TlsVersions { min, max: None };
        let listeners = vec![Listener { port: address.port(), versions, ..TlsHost::listener() }];
        let at = GatewayAddress::Fixed(vec![address.ip()]);
        let gateway = Gateway { address: at, listeners, tls_hosts: true, ..blank_gateway() };
        mesh.resources.put(class(), Resource::Gateway(gateway));
        mesh.apply().await;
        host(&mut mesh, added, Some("wild"));
        for name in ["a.example", added] {
            assert!(connect(address, name, &[], &TLS13).await.is_ok(), "{name}");
            assert_eq!(connect(address, name, &[], &rustls::version::TLS12).await.is_ok(), min.is_none(), "{name}");
        }
    }
    mesh.stop().await;
}

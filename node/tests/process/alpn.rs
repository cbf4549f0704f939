//! A terminating TLSRoute selects the ALPN protocol that its backend's `appProtocol` names.

use std::sync::Arc;

use meshgate_core::resource::{Resource, Service};
use meshgate_testkit::http::pod;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use serde_json::json;

use crate::peer::{Peer, declare, route};
use crate::support::connect;

/// The selected protocol, which is empty if there is none. Returns `None` if the handshake fails.
fn negotiate(address: &str, trusted: &rcgen::Certificate, offered: &[&str]) -> Option<String> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.der().clone()).unwrap();
    let builder = ClientConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions();
    let mut config = builder.unwrap().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = offered.iter().map(|id| id.as_bytes().to_vec()).collect();
    let mut session = ClientConnection::new(Arc::new(config), "a.test".try_into().unwrap()).unwrap();
    session.complete_io(&mut connect(address)?).ok().filter(|_| !session.is_handshaking())?;
    Some(String::from_utf8_lossy(session.alpn_protocol().unwrap_or_default()).into_owned())
}

#[test]
fn the_app_protocol_is_selected_only_if_the_client_offers_it() {
    let folder = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap().self_signed(&key).unwrap();
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "tls"}, "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": certificate.pem(), "tls.key": key.serialize_pem()},
    });
    let listener = "{name: db, port: 18443, protocol: TLS, tls: {mode: Terminate, certificateRefs: [{name: tls}]}}";
    let objects =
        route("TLSRoute", "db", pod("127.175.0.9:0", "db")).replace("  rules:", "  hostnames: [a.test]\n  rules:");
    declare(folder.path(), "", &[]);
    let peer = Peer::start(folder.path(), 175, &[], "");
    let selected = |offered: &[&str]| negotiate(&peer.at(18_443), &certificate, offered);
    for (app, expected) in [("kubernetes.io/h2c", "h2"), ("postgresql", "postgresql"), ("http2", "h2"), ("tcp", "")] {
        let objects = objects.replace("port: 80, protocol", &format!("port: 80, appProtocol: {app}, protocol"));
        declare(folder.path(), listener, &[format!("{secret}\n"), objects]);
        peer.eventually(app, || selected(&["tcp", "h2", "postgresql"]).as_deref() == Some(expected));
        assert_eq!(selected(&["other"]).as_deref(), Some(""), "{app}");
        assert_eq!(selected(&[]).as_deref(), Some(""), "{app}");
    }
}

#[test]
fn the_encoding_of_alpn_protocols_is_fixed() {
    let mut service = Service::default();
    service.alpn_protocols.insert(80, "mqtt".to_owned());
    let bytes = meshgate_wire::encode_resource(&Resource::Service(service.into()));
    assert!(bytes.ends_with(b"\x82\x7d\x0b\xfa\x02\x08\x08\x50\x12\x04mqtt"), "{bytes:?}");
}

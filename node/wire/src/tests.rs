//! Tests of snapshot headers, commits and streams, and the golden files that pin the bytes of every format. `UPDATE=1
//! cargo test -p meshgate-wire` rewrites the files. A change to them is a change of the wire format, which older peers
//! must still understand.

use std::fmt::Write;
use std::path::Path;

use bytes::Bytes;
use meshgate_core::snapshot::{Key, Kind, SnapshotHeader, SnapshotId};
use prost::Message;

use crate::*;

/// A verifier that trusts one certificate.
struct TrustsOne {
    certificate: &'static [u8],
    epoch: u64,
    public_key: Vec<u8>,
}

impl LeaderVerifier for TrustsOne {
    fn leader_key(&self, certificate_der: &[u8], mesh_id: &str) -> Result<LeaderKey, String> {
        if certificate_der != self.certificate || mesh_id != "mesh-1" {
            return Err("unknown".to_owned());
        }
        Ok(LeaderKey { epoch: self.epoch, public_key: self.public_key.clone(), node: "node-a".to_owned() })
    }
}

/// RFC 8410's wrapping of the ed25519 seed 1, 2, ..., 32.
fn signer() -> (Ed25519Signer, TrustsOne) {
    let mut pkcs8 =
        vec![0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
    pkcs8.extend(1..=32);
    let signer = Ed25519Signer::from_pkcs8(&pkcs8, Bytes::from_static(b"certificate")).unwrap();
    let public_key = signer.public_key().to_vec();
    (signer, TrustsOne { certificate: b"certificate", epoch: 4, public_key })
}

fn changes() -> Vec<LeafChange> {
    examples::resources()
        .into_iter()
        .map(|(key, resource)| LeafChange { key, value: Some(encode(&resource)) })
        .collect()
}

fn head(snapshot: &Snapshot) -> SnapshotHeader {
    let (routes_root, endpoints_root) = snapshot.roots();
    SnapshotHeader { mesh_id: "mesh-1".to_owned(), id: SnapshotId { epoch: 4, rev: 1234 }, routes_root, endpoints_root }
}

#[test]
fn what_was_received_does_not_keep_the_buffer() {
    let head = sign(&head(&Snapshot::default()), &signer().0).unwrap();
    let sent = Commit { head, base: SnapshotId::default(), changes: changes() };
    let buffer = Bytes::from(sent.to_proto().encode_to_vec());
    let received = Commit::from_proto(Message::decode(buffer.clone()).unwrap()).unwrap();
    assert_eq!(received, sent);
    assert!(buffer.is_unique(), "or each small change would keep all that came with it");
}

#[test]
fn a_signed_head_verifies_and_travels() {
    let (signer, believes) = signer();
    let signed = sign(&head(&Snapshot::default()), &signer).unwrap();
    assert_eq!(verify(&signed, &believes).unwrap().node, "node-a");
    let received = SignedHeader::from_proto(signed.to_proto()).unwrap();
    assert_eq!(received, signed);
    assert_eq!(decode_head(&encode_head(signed.head())).unwrap(), *signed.head());
}

#[test]
fn every_flipped_bit_is_refused() {
    let (signer, believes) = signer();
    let signed = sign(&head(&Snapshot::default()), &signer).unwrap();
    let parts = [signed.head_bytes(), signed.signature(), signed.leader_certificate()];
    for (part, bytes) in parts.into_iter().enumerate() {
        for bit in 0..bytes.len() * 8 {
            let mut damaged = parts.map(|part| part.to_vec());
            damaged[part][bit / 8] ^= 1 << (bit % 8);
            let [head, signature, certificate] = damaged.map(Bytes::from);
            let Ok(received) = SignedHeader::from_parts(head, signature, certificate) else { continue };
            assert!(verify(&received, &believes).is_err(), "part {part} bit {bit}");
        }
    }
}

#[test]
fn refusals_say_whose_fault_it_is() {
    let (signer, mut believes) = signer();
    let signed = sign(&head(&Snapshot::default()), &signer).unwrap();
    believes.epoch = 5;
    assert_eq!(verify(&signed, &believes), Err(VerifyError::Epoch { certificate: 5, head: 4 }));
    believes.epoch = 4;
    believes.public_key[0] ^= 1;
    assert_eq!(verify(&signed, &believes), Err(VerifyError::Signature));
    believes.certificate = b"other";
    assert!(matches!(verify(&signed, &believes), Err(VerifyError::Certificate(_))));
    let newer = meshgate_proto::snapshot::Head { needs: vec![5], ..Default::default() }.encode_to_vec();
    assert_eq!(decode_head(&newer), Err(VerifyError::Features(vec![5])));
    assert!(matches!(decode_head(&[]), Err(VerifyError::Malformed(_))));
}

#[test]
fn commits_travel_and_merge() {
    let (signer, _) = signer();
    let gone = LeafChange { key: changes()[0].key.clone(), value: None };
    let snapshots =
        [Snapshot::from_changes(&changes()), Snapshot::from_changes(&changes()).apply(std::slice::from_ref(&gone))];
    let [first, mut second] = snapshots.clone().map(|snapshot| head(&snapshot));
    second.id.rev += 1;
    let first = Commit { head: sign(&first, &signer).unwrap(), base: SnapshotId::default(), changes: changes() };
    let second = Commit { head: sign(&second, &signer).unwrap(), base: first.head.id(), changes: vec![gone] };
    assert_eq!(Commit::from_proto(first.to_proto()).unwrap(), first);
    assert_eq!(Commit::from_proto(second.to_proto()).unwrap(), second);
    let merged = first.merge(second.clone());
    assert_eq!((merged.base, merged.head.id()), (SnapshotId::default(), second.head.id()));
    assert_eq!(Snapshot::from_changes(&merged.changes).roots(), snapshots[1].roots());
}

#[test]
fn leaves_stream_and_damage_is_seen() {
    let snapshot = Snapshot::from_changes(&changes());
    let mut stream = Vec::new();
    write_leaves(&snapshot, &mut stream).unwrap();
    let read = read_leaves(&mut &stream[..]).unwrap();
    assert_eq!(Snapshot::from_changes(&read).roots(), snapshot.roots());
    assert!(matches!(read_leaves(&mut &stream[..stream.len() - 1]), Err(StreamError::Io(_))));
    assert!(matches!(read_leaves(&mut &[0xff, 0xff, 0xff, 0xff][..]), Err(StreamError::Limit(_))));
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (index, byte) in bytes.iter().enumerate() {
        if index > 0 && index % 32 == 0 {
            text.push('\n');
        }
        write!(text, "{byte:02x}").unwrap();
    }
    text.push('\n');
    text
}

/// The files of version 1 never change, whatever `UPDATE` says.
fn version_1(name: &str) -> Bytes {
    let folder = Path::new(&std::env::var("CARGO_MANIFEST_DIR").expect("cargo runs the tests")).join("testdata/v1");
    let text = std::fs::read_to_string(folder.join(format!("{name}.hex"))).unwrap();
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

/// Bytes written by version 1 decode and re-encode unchanged, and a mixed-version mesh agrees on roots and signatures.
#[test]
fn bytes_of_version_1_still_mean_the_same() {
    let resources = [
        (Kind::Gateway, "fixed"),
        (Kind::Gateway, "node"),
        (Kind::Gateway, "web"),
        (Kind::HttpRoute, "cart"),
        (Kind::GrpcRoute, "calls"),
        (Kind::Gateway, "streams"),
        (Kind::TlsRoute, "db"),
        (Kind::TcpRoute, "db"),
        (Kind::UdpRoute, "dns"),
        (Kind::Ingress, "old"),
        (Kind::Service, "cart"),
        (Kind::Certificate, "tls"),
        (Kind::Endpoints, "cart-1"),
        (Kind::TrustBundle, "configmap/clients"),
    ];
    let mut changes = Vec::new();
    for (kind, name) in resources {
        let key = Key::new(kind, "shop", name);
        let value = version_1(&file_name(&key));
        assert_eq!(encode(&decode(kind, &value).unwrap()), value, "{key}");
        changes.push(LeafChange { key, value: Some(value) });
    }
    let snapshot = Snapshot::from_changes(&changes);
    assert_eq!([snapshot.roots().0.0, snapshot.roots().1.0].concat(), version_1("roots"));
    assert_eq!(leaf_hash(&Key::new(Kind::Service, "shop", "cart"), b"value").0[..], version_1("leaf-hash"));

    assert_eq!(decode_head(&version_1("head")).unwrap(), head(&snapshot));
    let signed = meshgate_proto::snapshot::SignedHead::decode(version_1("signed-head")).unwrap();
    let signed = SignedHeader::from_proto(signed).unwrap();
    assert_eq!(verify(&signed, &signer().1).unwrap().node, "node-a");
    assert_eq!(*signed.head(), head(&snapshot));
    let delta = meshgate_proto::replication::Delta::decode(version_1("delta")).unwrap();
    let commit = Commit::from_proto(delta).unwrap();
    assert_eq!((&commit.head, commit.base), (&signed, SnapshotId { epoch: 4, rev: 1233 }));
    assert!(matches!(&commit.changes[..], [LeafChange { key, value: None }] if &*key.name == "gone"));
}

fn file_name(key: &Key) -> String {
    format!("{}-{}", key.kind.name().to_lowercase(), key.name).replace('/', "-")
}

fn check_golden(name: &str, bytes: &[u8]) {
    let path = Path::new(&std::env::var("CARGO_MANIFEST_DIR").expect("cargo runs the tests"))
        .join("testdata")
        .join(format!("{name}.hex"));
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, hex(bytes)).unwrap();
    }
    let golden = std::fs::read_to_string(&path).unwrap();
    assert_eq!(golden, hex(bytes), "{name}: the wire format changed; UPDATE=1 rewrites the file if that is meant");
}

#[test]
fn golden_files_of_fields_that_the_released_types_lack() {
    use meshgate_core::resource::{Resource, RoutePolicy};

    let mut gateway = decode_resource(Kind::Gateway, &encode(&examples::tuned())).unwrap();
    let Resource::Gateway(settings) = &mut gateway else { unreachable!() };
    settings.options.generates_request_id = true;
    let mut policy = RoutePolicy::default();
    policy.settings.keeps_underscores = Some(true);
    let mut defaults = RoutePolicy::default();
    defaults.settings.https_redirect = Some(meshgate_core::intent::HttpsRedirect::WithTls);
    defaults.settings.https_redirect_status = Some(301);
    defaults.settings.hsts = Some("max-age=60".to_owned());
    defaults.settings.default_body_size = Some(1024);
    defaults.settings.rate_limit_status = Some(503);
    defaults.settings.has_rate_limit_headers = Some(false);
    defaults.settings.is_logged = Some(true);
    defaults.settings.backend_protocol = Some(meshgate_core::snapshot::AppProtocol::Http1);
    let mut ingress = meshgate_core::resource::Route::default();
    ingress.ingress.is_unlogged = true;
    ingress.ingress.inherited.send_timeout = true;
    ingress.ingress.http1_rules = vec![1];
    ingress.ingress.http2_rules = vec![0, 2];
    for (name, kind, resource) in [
        ("routepolicy-defaults", Kind::RoutePolicy, Resource::RoutePolicy(defaults.into())),
        ("ingress-own-settings", Kind::Ingress, Resource::Route(ingress)),
        ("gateway-request-id", Kind::Gateway, gateway),
        ("routepolicy-underscores", Kind::RoutePolicy, Resource::RoutePolicy(policy.into())),
    ] {
        let bytes = encode_resource(&resource);
        check_golden(name, &bytes);
        assert_eq!(decode_resource(kind, &bytes).unwrap(), resource);
    }
}

#[test]
fn golden_files() {
    for (key, resource) in examples::resources().into_iter().chain(examples::policies()).chain(examples::tls_hosts()) {
        check_golden(&file_name(&key), &encode(&resource));
    }
    for (key, resource) in examples::route_policies(&meshgate_core::snapshot::SecretValue::Sealed(vec![1, 2, 3])) {
        check_golden(&file_name(&key), &encode(&resource));
    }
    check_golden("httproute-sticky", &encode(&examples::sticky()));
    check_golden("ingress-guarded", &encode(&examples::guarded()));
    check_golden("gateway-tuned", &encode(&examples::tuned()));
    check_golden("gateway-configured", &encode(&examples::configured()));
    check_golden("ingress-rules", &encode(&examples::with_rules()));
    check_golden("ingress-upstream", &encode(&examples::upstream()));
    check_golden("ingress-verified", &encode(&examples::verified()));
    let (signer, _) = signer();
    let snapshot = Snapshot::from_changes(&changes());
    let head = head(&snapshot);
    check_golden("roots", &[snapshot.roots().0.0, snapshot.roots().1.0].concat());
    check_golden("leaf-hash", &leaf_hash(&Key::new(Kind::Service, "shop", "cart"), b"value").0);
    check_golden("head", &encode_head(&head));
    let signed = sign(&head, &signer).unwrap();
    check_golden("signed-head", &signed.to_proto().encode_to_vec());
    let gone = LeafChange { key: Key::new(Kind::Service, "shop", "gone"), value: None };
    let commit = Commit { head: signed, base: SnapshotId { epoch: 4, rev: 1233 }, changes: vec![gone] };
    check_golden("delta", &commit.to_proto().encode_to_vec());
}

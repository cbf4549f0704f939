//! The mesh's CA comes from an outside issuer.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meshgate_identity::{Authorities, CaFiles, InstanceId, IssuerFault, MeshCa, NodeIdentity, OutsideIssuer};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

const MESH: &str = "0123456789abcdef";
const HOUR: i64 = 3600;

/// A CA that is valid between these seconds from now.
fn profile(from: i64, until: i64) -> CertificateParams {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let at = |offset| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now.saturating_add_signed(offset));
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_before = at(from);
    params.not_after = at(until);
    params
}

fn files(params: &CertificateParams, key: &KeyPair) -> CaFiles {
    CaFiles { mesh_id: MESH.to_owned(), key: key.serialize_pem(), certificate: params.self_signed(key).unwrap().pem() }
}

fn check(files: &CaFiles) -> Result<OutsideIssuer, IssuerFault> {
    OutsideIssuer::new(MESH, files.certificate.as_bytes(), files.key.as_bytes()).map_err(|error| error.fault)
}

fn fresh() -> CaFiles {
    files(&profile(0, 48 * HOUR), &KeyPair::generate().unwrap())
}

fn open(files: &CaFiles) -> MeshCa {
    MeshCa::open(files, &files.certificate, "test").unwrap()
}

fn node(ca: &MeshCa) -> NodeIdentity {
    NodeIdentity::issue(ca, "n".into(), InstanceId(1)).unwrap()
}

fn step(from: &Authorities, issuer: &OutsideIssuer) -> Authorities {
    from.step_towards(Some(issuer), None, &[]).unwrap().unwrap().0
}

#[test]
fn an_invalid_issuer_is_rejected_with_its_cause() {
    let key = KeyPair::generate().unwrap();
    let valid = profile(0, HOUR);
    let mut leaf = valid.clone();
    leaf.is_ca = IsCa::ExplicitNoCa;
    let mut no_signing = valid.clone();
    no_signing.key_usages = vec![KeyUsagePurpose::CrlSign];
    let mut constrained = valid.clone();
    let permitted_subtrees = vec![rcgen::GeneralSubtree::DirectoryName(valid.distinguished_name.clone())];
    constrained.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    for (issuer, fault) in [
        (files(&profile(-HOUR, -1), &key), IssuerFault::Expired),
        (files(&profile(HOUR, 2 * HOUR), &key), IssuerFault::NotYetValid),
        (files(&leaf, &key), IssuerFault::NotCa),
        (files(&no_signing, &key), IssuerFault::NotCa),
        (files(&constrained, &key), IssuerFault::Unusable),
        (files(&valid, &KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap()), IssuerFault::UnsupportedKey),
        (CaFiles { key: key.serialize_pem(), ..fresh() }, IssuerFault::KeyMismatch),
        (CaFiles { key: String::new(), ..fresh() }, IssuerFault::Malformed),
        (CaFiles { certificate: "text".to_owned(), ..fresh() }, IssuerFault::Malformed),
    ] {
        assert_eq!(check(&issuer).err(), Some(fault));
    }
    assert!(check(&files(&valid, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap())).is_ok());
}

#[test]
fn no_ca_above_beside_or_below_the_issuer_is_trusted() {
    let below = |parent: &CaFiles, name: &str| {
        let signer = Issuer::from_ca_cert_pem(&parent.certificate, KeyPair::from_pem(&parent.key).unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = profile(0, HOUR);
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.signed_by(&key, &signer).unwrap().pem() + &parent.certificate;
        CaFiles { mesh_id: MESH.to_owned(), key: key.serialize_pem(), certificate }
    };
    let first = fresh();
    let root = fresh();
    let issuer = below(&root, "mesh");
    let ca = open(&first);
    ca.follow(&Authorities::of_issuer(&first, &check(&issuer).unwrap())).unwrap();
    let is_trusted = |signer: &CaFiles| {
        let mut chain = vec![node(&open(signer)).certificate_der()];
        chain.extend(CertificateDer::pem_slice_iter(signer.certificate.as_bytes()).map(Result::unwrap));
        ca.trust().peer_node(&chain).is_ok()
    };
    assert!(is_trusted(&issuer));
    assert_eq!([&first, &root, &below(&root, "sibling"), &below(&issuer, "child")].map(is_trusted), [false; 4]);
    assert!(ca.sealing_key() == open(&first).sealing_key());
}

#[test]
fn a_rotation_request_generates_no_ca_beside_an_issuer() {
    let issuer = check(&fresh()).unwrap();
    let state = Authorities::of_issuer(&fresh(), &issuer);
    for secret in [Some(&issuer), None] {
        let (after, _) = state.step_towards(secret, Some("now"), &[]).unwrap().unwrap();
        assert!(after.has_adopted(&issuer));
        assert!(after.step_towards(secret, Some("now"), &[]).unwrap().is_none());
        assert!(after.step(Some("now"), &[]).unwrap().is_none(), "nor after the setting is removed");
    }
}

#[test]
fn a_renewal_during_a_rotation_is_adopted_by_the_next_one() {
    let second = check(&fresh()).unwrap();
    let third = check(&fresh()).unwrap();
    let started = step(&Authorities::first(&fresh()), &second);
    let finished = step(&step(&started, &third), &third);
    assert!(finished.has_adopted(&second));
    assert!((0..3).fold(finished, |state, _| step(&state, &third)).has_adopted(&third));
}

#[test]
fn a_capped_certificate_is_renewed_once_its_issuer_is_even_with_the_same_key() {
    let key = KeyPair::generate().unwrap();
    let short = profile(0, HOUR);
    let first = files(&short, &key);
    let ca = open(&first);
    let identity = node(&ca);
    let cap = SystemTime::from(short.not_after);
    assert_eq!(identity.not_after(), cap);
    assert!(!identity.is_due(0.0), "a renewal would gain nothing");

    let renewed = check(&files(&profile(0, 48 * HOUR), &key)).unwrap();
    ca.follow(&step(&step(&Authorities::first(&first), &renewed), &renewed)).unwrap();
    assert!(identity.is_due(0.5) && !identity.is_current());
    identity.renew().unwrap();
    assert!(identity.not_after() > cap && !identity.is_due(0.5));
}

#[test]
fn an_issuer_that_expires_in_use_has_a_grace_period_and_can_always_be_replaced() {
    let renewed = check(&fresh()).unwrap();
    for (hours, is_in_grace) in [(71, true), (73, false)] {
        let expired = files(&profile(-100 * HOUR, -hours * HOUR), &KeyPair::generate().unwrap());
        let ca = open(&expired);
        assert_eq!(ca.trust().peer_node(&[node(&ca).certificate_der()]).is_ok(), is_in_grace);
        let started = step(&Authorities::first(&expired), &renewed);
        assert_eq!(started.should_stop_waiting(false), !is_in_grace);
        let switched = step(&started, &renewed);
        assert!(!switched.should_stop_waiting(false), "peers can report again under the new CA");
        assert!(started.should_stop_waiting(true) && switched.should_stop_waiting(true));
    }
}

#[test]
fn an_issuer_may_have_byte_order_marks() {
    let mut files = fresh();
    files.key.insert(0, '\u{feff}');
    files.certificate.insert(0, '\u{feff}');
    assert_eq!(check(&files).err(), None);
}

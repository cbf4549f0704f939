//! An outside issuer: a CA certificate and key that the operator supplies, checked before the mesh adopts them.

use std::time::SystemTime;

use rcgen::{KeyPair, PublicKeyData as _};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::authority::BACKDATED;
use super::rotation::{OutsideIssuer, StoredAuthority};
use super::x509::{pem, validity};
use super::{CaFiles, IdentityError, InstanceId, LeaderKey, MeshCa, NodeIdentity, NodeName};

/// The longest subject in bytes. Every node certificate repeats it, and gossip carries those.
const MAX_SUBJECT: usize = 512;

/// Why an issuer cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IssuerFault {
    /// The Secret does not exist.
    Missing,
    /// The certificate or the key is absent, or cannot be parsed.
    Malformed,
    /// The certificate may not sign certificates.
    NotCa,
    /// The certificate has expired.
    Expired,
    /// The certificate's validity has not begun.
    NotYetValid,
    /// The key belongs to another certificate.
    KeyMismatch,
    /// The key is of a type that peers do not verify.
    UnsupportedKey,
    /// Peers would not accept the certificates that it issues.
    Unusable,
}

impl IssuerFault {
    /// The reason of the condition, which is also the label of the metric.
    pub fn reason(self) -> &'static str {
        match self {
            IssuerFault::Missing => "Missing",
            IssuerFault::Malformed => "Malformed",
            IssuerFault::NotCa => "NotCA",
            IssuerFault::Expired => "Expired",
            IssuerFault::NotYetValid => "NotYetValid",
            IssuerFault::KeyMismatch => "KeyMismatch",
            IssuerFault::UnsupportedKey => "UnsupportedKey",
            IssuerFault::Unusable => "Unusable",
        }
    }

    /// An error with this cause.
    pub fn because(self, message: impl Into<String>) -> IssuerError {
        IssuerError { fault: self, message: message.into() }
    }
}

/// An issuer was rejected. The message never quotes its key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct IssuerError {
    /// The cause.
    pub fault: IssuerFault,
    message: String,
}

impl OutsideIssuer {
    /// Checks `tls.crt`, of which only the first certificate counts, and `tls.key`, in SEC1 or PKCS#8. Both are PEM.
    pub fn new(mesh_id: &str, chain: &[u8], key: &[u8]) -> Result<Self, IssuerError> {
        let certificate =
            CertificateDer::from_pem_slice(without_byte_order_mark(chain)).map_err(|_| no_certificate())?;
        let (_, parsed) = X509Certificate::from_der(&certificate).map_err(|_| no_certificate())?;
        check_profile(&parsed)?;
        check_validity(&certificate, &parsed)?;
        let key = parse_key(key)?;
        if *parsed.public_key().subject_public_key.data != *key.der_bytes() {
            return Err(IssuerFault::KeyMismatch.because("tls.key is not the key of the first certificate in tls.crt"));
        }
        let files = CaFiles { mesh_id: mesh_id.to_owned(), key: key.serialize_pem(), certificate: pem(&certificate) };
        issue_trial_certificates(&files).map_err(|error| {
            IssuerFault::Unusable.because(format!(
                "tls.crt cannot issue mesh certificates ({error}); it must have no name constraint on URIs or \
                 directory names, and no attribute twice in its subject"
            ))
        })?;
        Ok(OutsideIssuer(StoredAuthority { key: files.key, certificate: files.certificate }))
    }
}

/// Some Windows editors begin a file with a byte order mark, which would hide its first PEM block.
fn without_byte_order_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

fn no_certificate() -> IssuerError {
    IssuerFault::Malformed.because("tls.crt has no PEM certificate")
}

fn check_profile(certificate: &X509Certificate<'_>) -> Result<(), IssuerError> {
    if !certificate.is_ca() {
        return Err(IssuerFault::NotCa.because("tls.crt is not a CA certificate; with cert-manager, set isCA: true"));
    }
    if !certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign())) {
        return Err(IssuerFault::NotCa.because("tls.crt lacks the key usage keyCertSign"));
    }
    if certificate.subject().as_raw().len() > MAX_SUBJECT {
        return Err(IssuerFault::Unusable.because(format!("tls.crt has a subject of over {MAX_SUBJECT} bytes")));
    }
    Ok(())
}

fn check_validity(certificate: &[u8], parsed: &X509Certificate<'_>) -> Result<(), IssuerError> {
    let (not_before, not_after) = validity(certificate).map_err(|_| no_certificate())?;
    let dates = parsed.validity();
    let now = SystemTime::now();
    if not_after <= now {
        return Err(IssuerFault::Expired.because(format!("tls.crt expired on {}", dates.not_after)));
    }
    if not_before > now + BACKDATED {
        return Err(IssuerFault::NotYetValid.because(format!("tls.crt is not valid before {}", dates.not_before)));
    }
    Ok(())
}

fn parse_key(text: &[u8]) -> Result<KeyPair, IssuerError> {
    let key = PrivateKeyDer::from_pem_slice(without_byte_order_mark(text))
        .map_err(|_| IssuerFault::Malformed.because("tls.key has no unencrypted PEM private key"))?;
    let supported = [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384];
    KeyPair::try_from(&key).ok().filter(|key| supported.contains(&key.algorithm())).ok_or_else(|| {
        IssuerFault::UnsupportedKey
            .because("tls.key is not an ECDSA P-256 or P-384 key; with cert-manager, set privateKey.algorithm: ECDSA")
    })
}

/// Issues a node's and a leader's certificate from the stored form, and verifies them as a peer would.
fn issue_trial_certificates(files: &CaFiles) -> Result<(), IdentityError> {
    let ca = MeshCa::open(files, &files.certificate, "trial")?;
    let node = NodeName::from("trial");
    ca.trust().leader_key(LeaderKey::issue(&ca, &node, 1)?.certificate_der(), ca.mesh_id())?;
    ca.trust().peer_node(&[NodeIdentity::issue(&ca, node, InstanceId(0))?.certificate_der()]).map(drop)
}

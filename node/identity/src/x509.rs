//! Helpers for certificates and their keys: PEM, validity periods, fingerprints and key generation.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::KeyPair;
use rustls::sign::SigningKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::IdentityError;

/// Encodes a certificate as PEM.
pub fn pem(certificate: &CertificateDer<'_>) -> String {
    use base64::Engine as _;
    let text = base64::engine::general_purpose::STANDARD.encode(certificate);
    let mut pem = String::from("-----BEGIN CERTIFICATE-----\n");
    for line in text.as_bytes().chunks(64) {
        pem.push_str(&String::from_utf8_lossy(line));
        pem.push('\n');
    }
    pem.push_str("-----END CERTIFICATE-----\n");
    pem
}

/// Parses the certificates in PEM text. Fails if there are none.
pub(super) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err("contains no certificate".into()),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns a certificate's `notBefore` and `notAfter`.
pub(super) fn validity(certificate: &[u8]) -> Result<(SystemTime, SystemTime), IdentityError> {
    let unreadable = || IdentityError::Untrusted("the certificate is not X.509".into());
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| unreadable())?;
    let time = |at: i64| u64::try_from(at).map(|at| UNIX_EPOCH + Duration::from_secs(at)).map_err(|_| unreadable());
    let validity = parsed.validity();
    Ok((time(validity.not_before.timestamp())?, time(validity.not_after.timestamp())?))
}

/// A short fingerprint of a certificate, for display and gossip.
pub(super) fn fingerprint(certificate: &[u8]) -> String {
    blake3::hash(certificate).to_hex().chars().take(8).collect()
}

/// Generates a P-256 key for a leaf certificate.
pub(super) fn new_key() -> Result<KeyPair, IdentityError> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|error| IdentityError::Issue(error.to_string()))
}

/// Converts a key to the form that rustls uses.
pub(super) fn signing_key(pair: &KeyPair) -> Result<Arc<dyn SigningKey>, IdentityError> {
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pair.serialize_der()));
    rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).map_err(|error| IdentityError::Key(error.to_string()))
}

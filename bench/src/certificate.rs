//! The self-signed ECDSA P-256 certificate that every proxy under test presents.

use anyhow::Context;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};

/// The server name of TLS requests.
pub const HOST: &str = "bench.example";

/// Certificate and key as PEM.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The self-signed certificate for [`HOST`] and its subdomains.
    pub chain: String,
    /// Its key.
    pub key: String,
}

impl Certificate {
    /// Generates a key and a certificate.
    ///
    /// # Errors
    /// Key generation or signing fails.
    pub fn new() -> anyhow::Result<Self> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("cannot create a key")?;
        let params = CertificateParams::new(vec![HOST.to_owned(), format!("*.{HOST}")])
            .context("cannot create a certificate")?;
        let certificate = params.self_signed(&key).context("cannot sign a certificate")?;
        Ok(Certificate { chain: certificate.pem(), key: key.serialize_pem() })
    }
}

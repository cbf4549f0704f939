//! The public parts of Secrets, and ConfigMaps with CA certificates.

/// The public half of a TLS Secret. It is already validated: the chain parses and the key matches it.
#[derive(Clone, Debug, PartialEq)]
pub struct Certificate {
    /// DER certificates, leaf first.
    pub chain: Vec<Vec<u8>>,
    /// SHA-256 of the leaf's SubjectPublicKeyInfo, which identifies the private key.
    pub key_hash: [u8; 32],
    /// DNS names of the leaf, for display.
    pub dns_names: Vec<String>,
    /// notAfter in seconds since the epoch.
    pub not_after: i64,
    /// DER CA certificates from the Secret's `ca.crt`; empty without one.
    pub authorities: Vec<Vec<u8>>,
    /// DER revocation lists from the Secret's `ca.crl`.
    pub revocations: Vec<Vec<u8>>,
}

/// CA certificates, each already validated.
#[derive(Clone, Debug, PartialEq)]
pub struct TrustBundle {
    /// DER certificates, in declared order; never empty.
    pub certificates: Vec<Vec<u8>>,
    /// DER revocation lists from a Secret's `ca.crl`.
    pub revocations: Vec<Vec<u8>>,
}

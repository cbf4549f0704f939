//! The public parts of Secrets, and ConfigMaps with CA certificates.

use serde::{Deserialize, Serialize};

use super::ObjectReference;
use crate::object::ObjectKind;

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
    /// DER revocation lists from the `ca.crl` of a Secret or ConfigMap.
    pub revocations: Vec<Vec<u8>>,
}

/// An entry of a Secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SecretKey {
    namespace: Option<String>,
    name: String,
    pub(crate) key: String,
}

impl SecretKey {
    /// An entry from its parts.
    pub fn new(secret: ObjectReference, key: String) -> Self {
        SecretKey { namespace: secret.namespace, name: secret.name, key }
    }

    /// The name of the entry.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The Secret that has the entry.
    pub fn secret(&self) -> ObjectReference {
        let kind = ObjectKind::Secret.name().to_owned();
        ObjectReference { group: String::new(), kind, namespace: self.namespace.clone(), name: self.name.clone() }
    }
}

//! The leader's key, which is generated for one epoch, certified by the mesh's CA, and signs snapshot headers.

use std::fmt;
use std::time::Duration;

use aws_lc_rs::signature::Ed25519KeyPair;
use rcgen::{ExtendedKeyUsagePurpose, KeyPair};

use super::authority::Leaf;
use super::{IdentityError, MeshCa, NodeName, SpiffeId};

/// Lifetime of a leader certificate. Verification of snapshot headers ignores its expiry.
const LEADER_LIFE: Duration = Duration::from_secs(365 * 24 * 3600);

/// The key with which one leader signs in one epoch.
pub struct LeaderKey {
    epoch: u64,
    certificate: Vec<u8>,
    key: Ed25519KeyPair,
}

impl LeaderKey {
    /// Makes a key for this epoch and has it certified.
    pub fn issue(ca: &impl AsRef<MeshCa>, node: &NodeName, epoch: u64) -> Result<Self, IdentityError> {
        let ca = ca.as_ref();
        let issue = |error: rcgen::Error| IdentityError::Issue(error.to_string());
        let pair = KeyPair::generate_for(&rcgen::PKCS_ED25519).map_err(issue)?;
        let id = SpiffeId::leader(ca.mesh_id(), node, epoch)?;
        let leaf =
            Leaf { id: &id, usages: vec![ExtendedKeyUsagePurpose::CodeSigning], life: LEADER_LIFE, node_uid: None };
        let (certificate, _) = ca.authority().issue(leaf, &pair)?;
        let key =
            Ed25519KeyPair::from_pkcs8(pair.serialized_der()).map_err(|error| IdentityError::Key(error.to_string()))?;
        Ok(LeaderKey { epoch, certificate: certificate.to_vec(), key })
    }

    /// The epoch in which it signs.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The certificate (DER) with which followers verify its signatures.
    pub fn certificate_der(&self) -> &[u8] {
        &self.certificate
    }

    /// Signs a message with Ed25519.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        let mut signature = [0; 64];
        let signed = self.key.sign(message);
        // An Ed25519 signature always has 64 bytes. Otherwise this returns zeros, which never verify.
        if signed.as_ref().len() == signature.len() {
            signature.copy_from_slice(signed.as_ref());
        }
        signature
    }
}

impl fmt::Debug for LeaderKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderKey").field("epoch", &self.epoch).finish_non_exhaustive()
    }
}

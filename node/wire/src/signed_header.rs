//! Encodes, signs and verifies snapshot headers.

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use bytes::Bytes;
use meshgate_core::snapshot::{Digest, SnapshotHeader, SnapshotId};
use meshgate_proto::snapshot as pb;
use prost::Message;

use crate::commit::detach;

/// The domain separator prefixed to the signed bytes, so that a signature is valid for no other purpose.
const SIGNATURE_DOMAIN: &[u8] = b"meshgate.dev head v1\0";

/// The snapshot header features that this version supports.
const FEATURES: &[u32] = &[];

/// The maximum size of an encoded snapshot header.
const MAX_HEAD_BYTES: usize = 4096;

/// The maximum size of a leader certificate.
const MAX_CERTIFICATE_BYTES: usize = 16 * 1024;

/// A snapshot header with the leader's signature, as it is sent and stored. [`SignedHeader::head`] always matches the
/// bytes, but the signature is checked only by [`verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedHeader {
    head: SnapshotHeader,
    head_bytes: Bytes,
    signature: Bytes,
    leader_certificate: Bytes,
}

/// The contents of a leader certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderKey {
    /// The only epoch for which the key is valid.
    pub epoch: u64,
    /// The raw ed25519 public key, 32 bytes.
    pub public_key: Vec<u8>,
    /// The leader's node.
    pub node: String,
}

/// Verifies leader certificates against the mesh CA. Implemented by the node's identity.
pub trait LeaderVerifier: Send + Sync {
    /// Checks that this mesh's CA issued the certificate for the leader role. Expiry is not checked: snapshots outlive
    /// their leaders, and the epoch is what fences an old leader.
    ///
    /// # Errors
    /// The reason that the certificate is not trusted.
    fn leader_key(&self, certificate_der: &[u8], mesh_id: &str) -> Result<LeaderKey, String>;
}

/// Signs snapshot headers with the leader's key for one epoch.
pub trait HeaderSigner: Send + Sync {
    /// The certificate (DER) that the mesh CA issued for this key.
    fn certificate(&self) -> &[u8];

    /// The ed25519 signature over `message`.
    ///
    /// # Errors
    /// The reason that signing failed.
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, String>;

    /// Whether the key should be replaced because the mesh CA has been rotated.
    fn outdated(&self) -> bool {
        false
    }
}

/// A [`HeaderSigner`] with the key in memory.
#[derive(Debug)]
pub struct Ed25519Signer {
    key: Ed25519KeyPair,
    certificate: Bytes,
}

/// The leader failed to sign a snapshot header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot sign the snapshot header: {0}")]
pub struct SignError(pub String);

/// The reason that a signed snapshot header is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The sender's bytes are not a valid snapshot header.
    #[error("the snapshot header is malformed: {0}")]
    Malformed(String),
    /// The leader's certificate is not trusted.
    #[error("the leader's certificate is not trusted: {0}")]
    Certificate(String),
    /// The leader signed for an epoch other than the one it was elected for.
    #[error("the leader's certificate is for epoch {certificate}, but the snapshot header is for epoch {head}")]
    Epoch {
        /// The epoch in the certificate.
        certificate: u64,
        /// The epoch in the snapshot header.
        head: u64,
    },
    /// The header was altered in transit, or the leader never signed it.
    #[error("the signature does not match the snapshot header")]
    Signature,
    /// The leader is newer and needs features that this version lacks. Upgrade this peer.
    #[error("the snapshot needs features {0:?} that this version lacks")]
    Features(Vec<u32>),
}

/// Encodes a snapshot header.
pub fn encode_head(head: &SnapshotHeader) -> Bytes {
    let message = pb::Head {
        mesh_id: head.mesh_id.clone(),
        id: Some(pb::HeadId { epoch: head.id.epoch, rev: head.id.rev }),
        routes_root: Bytes::copy_from_slice(&head.routes_root.0),
        endpoints_root: Bytes::copy_from_slice(&head.endpoints_root.0),
        needs: Vec::new(),
    };
    message.encode_to_vec().into()
}

/// Decodes a snapshot header.
///
/// # Errors
/// It is malformed, or needs features that this version lacks.
pub fn decode_head(bytes: &[u8]) -> Result<SnapshotHeader, VerifyError> {
    let malformed = |why: &str| VerifyError::Malformed(why.to_owned());
    if bytes.len() > MAX_HEAD_BYTES {
        return Err(malformed("too large"));
    }
    let message = pb::Head::decode(bytes).map_err(|error| VerifyError::Malformed(error.to_string()))?;
    let lacking: Vec<u32> = message.needs.iter().copied().filter(|feature| !FEATURES.contains(feature)).collect();
    if !lacking.is_empty() {
        return Err(VerifyError::Features(lacking));
    }
    let id = message.id.ok_or_else(|| malformed("no id"))?;
    Ok(SnapshotHeader {
        mesh_id: message.mesh_id,
        id: SnapshotId { epoch: id.epoch, rev: id.rev },
        routes_root: digest(&message.routes_root).ok_or_else(|| malformed("routes_root is not 32 bytes"))?,
        endpoints_root: digest(&message.endpoints_root).ok_or_else(|| malformed("endpoints_root is not 32 bytes"))?,
    })
}

/// Converts bytes to a digest; `None` unless there are 32.
fn digest(bytes: &[u8]) -> Option<Digest> {
    Some(Digest(bytes.try_into().ok()?))
}

/// Signs a snapshot header.
///
/// # Errors
/// The signer fails.
pub fn sign(head: &SnapshotHeader, signer: &dyn HeaderSigner) -> Result<SignedHeader, SignError> {
    let head_bytes = encode_head(head);
    let signature = signer.sign(&signed_message(&head_bytes)).map_err(SignError)?;
    Ok(SignedHeader {
        head: head.clone(),
        head_bytes,
        signature: signature.into(),
        leader_certificate: Bytes::copy_from_slice(signer.certificate()),
    })
}

/// Verifies that the certificate is trusted, that it is for the header's epoch, and that its key signed these bytes.
/// Returns the leader's key and identity.
///
/// # Errors
/// The check that failed.
pub fn verify(signed: &SignedHeader, verifier: &dyn LeaderVerifier) -> Result<LeaderKey, VerifyError> {
    let key =
        verifier.leader_key(&signed.leader_certificate, &signed.head.mesh_id).map_err(VerifyError::Certificate)?;
    if key.epoch != signed.head.id.epoch {
        return Err(VerifyError::Epoch { certificate: key.epoch, head: signed.head.id.epoch });
    }
    UnparsedPublicKey::new(&ED25519, &key.public_key)
        .verify(&signed_message(&signed.head_bytes), &signed.signature)
        .map_err(|_| VerifyError::Signature)?;
    Ok(key)
}

fn signed_message(head_bytes: &[u8]) -> Vec<u8> {
    [SIGNATURE_DOMAIN, head_bytes].concat()
}

impl SignedHeader {
    /// Assembles a signed snapshot header from its received parts.
    ///
    /// # Errors
    /// The header is malformed, or needs features that this version lacks.
    pub fn from_parts(head_bytes: Bytes, signature: Bytes, leader_certificate: Bytes) -> Result<Self, VerifyError> {
        if leader_certificate.len() > MAX_CERTIFICATE_BYTES {
            return Err(VerifyError::Malformed("the leader's certificate is too large".to_owned()));
        }
        let head = decode_head(&head_bytes)?;
        Ok(SignedHeader { head, head_bytes, signature, leader_certificate })
    }

    /// The decoded header.
    pub fn head(&self) -> &SnapshotHeader {
        &self.head
    }

    /// Its epoch and revision.
    pub fn id(&self) -> SnapshotId {
        self.head.id
    }

    /// The digests of both roots: routes, endpoints.
    pub fn roots(&self) -> (Digest, Digest) {
        (self.head.routes_root, self.head.endpoints_root)
    }

    /// The header's exact bytes.
    pub fn head_bytes(&self) -> &Bytes {
        &self.head_bytes
    }

    /// The leader's signature.
    pub fn signature(&self) -> &Bytes {
        &self.signature
    }

    /// The leader's certificate (DER).
    pub fn leader_certificate(&self) -> &Bytes {
        &self.leader_certificate
    }

    /// Converts to a protobuf message.
    pub fn to_proto(&self) -> pb::SignedHead {
        pb::SignedHead {
            head: self.head_bytes.clone(),
            signature: self.signature.clone(),
            leader_certificate: self.leader_certificate.clone(),
        }
    }

    /// Converts from a protobuf message.
    ///
    /// # Errors
    /// As [`SignedHeader::from_parts`].
    pub fn from_proto(message: pb::SignedHead) -> Result<Self, VerifyError> {
        SignedHeader::from_parts(detach(&message.head), detach(&message.signature), detach(&message.leader_certificate))
    }
}

impl Ed25519Signer {
    /// A signer from a PKCS#8 key and its certificate (DER).
    ///
    /// # Errors
    /// The key is not an ed25519 key.
    pub fn from_pkcs8(pkcs8: &[u8], certificate: Bytes) -> Result<Self, SignError> {
        let key = Ed25519KeyPair::from_pkcs8_maybe_unchecked(pkcs8).map_err(|error| SignError(error.to_string()))?;
        Ok(Ed25519Signer { key, certificate })
    }

    /// The raw public key, 32 bytes.
    pub fn public_key(&self) -> &[u8] {
        self.key.public_key().as_ref()
    }
}

impl HeaderSigner for Ed25519Signer {
    fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        Ok(self.key.sign(message).as_ref().to_vec())
    }
}

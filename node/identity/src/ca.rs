//! The mesh's certificate authority. It is stored in the run folder of one machine, or in a Kubernetes Secret that only
//! reconcilers can read.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rcgen::{CertificateSigningRequestParams, ExtendedKeyUsagePurpose, KeyPair};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::authority::{self, Authority, Leaf, NODE_LIFE, node_usages};
use super::x509::{certificates, pem};
use super::{Account, Authorities, IdentityError, NodeName, SpiffeId, Trust};

/// The stored form of a mesh's first CA. Only reconcilers may read the key.
#[derive(Clone, PartialEq, Eq)]
pub struct CaFiles {
    /// The mesh ID: 16 hexadecimal digits.
    pub mesh_id: String,
    /// The CA's private key (PEM).
    pub key: String,
    /// The CA's certificate (PEM).
    pub certificate: String,
}

impl CaFiles {
    /// Generates the ID and CA of a new mesh.
    pub fn generate() -> Result<Self, IdentityError> {
        let mesh_id = new_mesh_id();
        let key = authority::generate_key()?;
        let certificate = pem(&authority::self_signed(&mesh_id, &key)?);
        Ok(CaFiles { mesh_id, key: key.serialize_pem(), certificate })
    }
}

/// Issues the mesh's certificates. Cheap to clone; a rotation applies to all clones.
#[derive(Clone)]
pub struct MeshCa {
    mesh_id: Arc<str>,
    /// The mesh's first CA. Other secrets are derived from its key, so they survive a rotation.
    first: Arc<Authority>,
    now: Arc<ArcSwap<SigningState>>,
    trust: Trust,
}

/// The signing CA and the trusted roots.
struct SigningState {
    authority: Arc<Authority>,
    roots: Arc<[CertificateDer<'static>]>,
}

impl MeshCa {
    /// Loads a stored CA and trusts `roots` (PEM). `origin` names the storage location in errors.
    pub fn open(files: &CaFiles, roots: &str, origin: &str) -> Result<Self, IdentityError> {
        let wrong = |what: &str, why: String| IdentityError::Ca(format!("{origin}: {what}: {why}"));
        check_mesh_id(&files.mesh_id).map_err(|why| wrong("mesh_id", why))?;
        let key = KeyPair::from_pem(&files.key).map_err(|error| wrong("ca.key", error.to_string()))?;
        let certificate = certificates(&files.certificate).map_err(|why| wrong("ca.crt", why))?.swap_remove(0);
        let roots = certificates(roots).map_err(|why| wrong("roots", why))?;
        let trust = Trust::new(&files.mesh_id, &roots)?;
        let first = Arc::new(Authority::new(certificate, key)?);
        let now = ArcSwap::from_pointee(SigningState { authority: Arc::clone(&first), roots: roots.into() });
        Ok(MeshCa { mesh_id: files.mesh_id.as_str().into(), first, now: Arc::new(now), trust })
    }

    /// Adopts the signing CA and the roots of a rotation state. Returns whether they changed.
    pub fn follow(&self, kept: &Authorities) -> Result<bool, IdentityError> {
        let roots = certificates(&kept.roots()).map_err(IdentityError::Ca)?;
        if *self.now.load().roots == *roots {
            return Ok(false);
        }
        let key = KeyPair::from_pem(&kept.signing.key).map_err(|error| IdentityError::Ca(error.to_string()))?;
        let certificate = certificates(&kept.signing.certificate).map_err(IdentityError::Ca)?.swap_remove(0);
        let authority = Arc::new(Authority::new(certificate, key)?);
        // Switch the signer first: new roots trigger renewals, which the new CA must sign.
        self.now.store(Arc::new(SigningState { authority, roots: roots.clone().into() }));
        self.trust.replace(&roots)
    }

    /// The mesh ID.
    pub fn mesh_id(&self) -> &str {
        &self.mesh_id
    }

    /// The mesh's trust store.
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// The trusted roots, with the signing CA first. Joining nodes receive them.
    pub fn roots(&self) -> Arc<[CertificateDer<'static>]> {
        Arc::clone(&self.now.load().roots)
    }

    /// The certificate of the mesh's first CA.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        self.first.certificate()
    }

    /// Issues a node certificate for a signing request (PKCS#10, DER). The request's signature is verified, and only
    /// its public key is used.
    pub fn sign_request(&self, node: &NodeName, csr: &[u8]) -> Result<CertificateDer<'static>, IdentityError> {
        self.sign_node(node, None, csr)
    }

    /// Like [`MeshCa::sign_request`], and binds the certificate to one of the Nodes that have had this name.
    pub fn sign_node(
        &self,
        node: &NodeName,
        node_uid: Option<&str>,
        csr: &[u8],
    ) -> Result<CertificateDer<'static>, IdentityError> {
        let id = SpiffeId::node(&self.mesh_id, node)?;
        self.certify(csr, Leaf { id: &id, usages: node_usages(), life: NODE_LIFE, node_uid })
    }

    /// Issues a workload certificate for a signing request. A node uses it to act for the service account's pods.
    pub fn sign_workload(
        &self,
        account: &Account,
        csr: &[u8],
        life: Duration,
    ) -> Result<CertificateDer<'static>, IdentityError> {
        let id = SpiffeId::workload(&self.mesh_id, account)?;
        self.certify(csr, Leaf { id: &id, usages: vec![ExtendedKeyUsagePurpose::ClientAuth], life, node_uid: None })
    }

    fn certify(&self, csr: &[u8], leaf: Leaf<'_>) -> Result<CertificateDer<'static>, IdentityError> {
        let request = CertificateSigningRequestParams::from_der(&csr.into())
            .map_err(|error| IdentityError::Issue(format!("the signing request: {error}")))?;
        if *request.public_key.algorithm() != rcgen::PKCS_ECDSA_P256_SHA256 {
            return Err(IdentityError::Issue("the signing request's key is not a P-256 key".into()));
        }
        Ok(self.authority().issue(leaf, &request.public_key)?.0)
    }

    /// Derives a node's key for QUIC stateless resets. It survives a restart, so a new process can close the
    /// connections of the previous one at once.
    pub fn reset_secret(&self, node: &NodeName) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_derive_key("meshgate 2026-11 quic stateless reset");
        hasher.update(self.first.secret());
        hasher.update(node.0.as_bytes());
        *hasher.finalize().as_bytes()
    }

    /// Derives the key that seals session tokens. It has the form of a private key because private keys are already
    /// distributed to all peers. Every reconciler derives the same one, so sessions survive a change of leader.
    pub fn sealing_key(&self) -> PrivateKeyDer<'static> {
        super::sealing_keys::private_key(blake3::derive_key("meshgate 2026-12 session key", self.first.secret()))
    }

    /// Derives the secret behind the sealing keys of node sets and of later generations.
    pub fn sealing_root(&self) -> super::SealingRoot {
        super::SealingRoot::new(self.first.secret())
    }

    pub(super) fn authority(&self) -> Arc<Authority> {
        Arc::clone(&self.now.load().authority)
    }
}

impl AsRef<MeshCa> for MeshCa {
    fn as_ref(&self) -> &MeshCa {
        self
    }
}

impl std::fmt::Debug for MeshCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MeshCa").field("mesh_id", &self.mesh_id).finish_non_exhaustive()
    }
}

/// Generates a mesh ID.
pub(super) fn new_mesh_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Checks that a mesh ID is 16 hexadecimal digits, because it is used in folder names and SPIFFE IDs.
pub(super) fn check_mesh_id(mesh_id: &str) -> Result<(), String> {
    let hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    match mesh_id.len() == 16 && mesh_id.bytes().all(hex) {
        true => Ok(()),
        false => Err("is not 16 hexadecimal digits".into()),
    }
}

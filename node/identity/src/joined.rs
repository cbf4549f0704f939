//! The credentials that a node gets by joining, and the public trust bundle. The credentials are stored on tmpfs (mode
//! 0600), so that the process can restart without a reconciler.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{CertificateParams, KeyPair};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use super::ca::check_mesh_id;
use super::files::{private_folder, read_if_present, replace_private};
use super::keys::hex;
use super::x509::{certificates, new_key, pem};
use super::{IdentityError, NodeName, Trust};

const FILE: &str = "identity.json";

/// A private key that awaits its certificate, for a node or a service account.
pub struct NodeKey(pub(super) KeyPair);

impl NodeKey {
    /// Generates a key.
    pub fn generate() -> Result<Self, IdentityError> {
        new_key().map(NodeKey)
    }

    /// Creates a signing request (PKCS#10, DER). It names no subject, because the issuer decides that.
    pub fn signing_request(&self) -> Result<Vec<u8>, IdentityError> {
        let request = CertificateParams::default().serialize_request(&self.0);
        let request = request.map_err(|error| IdentityError::Issue(error.to_string()))?;
        Ok(request.der().to_vec())
    }
}

/// The credentials of a node that has joined a mesh.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCredentials {
    pub(super) mesh_id: String,
    pub(super) node: String,
    /// The trusted roots (PEM).
    roots: String,
    /// The node's certificate (PEM).
    certificate: String,
    /// Its private key (PEM).
    pub(super) key: String,
    /// The secret for QUIC stateless resets, in hexadecimal.
    reset_secret: String,
    /// The UID of the service account with which the node joined.
    #[serde(default)]
    account: String,
    /// The UID of the Node that the token named.
    #[serde(default)]
    node_uid: Option<String>,
}

impl NodeCredentials {
    /// Builds credentials from the certificate that a reconciler issued for `key`, and verifies it. The reset secret is
    /// carried over from `before`, the credentials being replaced.
    pub fn new(
        trust: &TrustFile,
        node: &NodeName,
        certificate: &[u8],
        key: &NodeKey,
        before: Option<&NodeCredentials>,
    ) -> Result<Self, IdentityError> {
        let secret = || hex(&rand::random::<[u8; 32]>());
        let joined = NodeCredentials {
            mesh_id: trust.mesh_id.clone(),
            node: node.to_string(),
            roots: trust.roots.clone(),
            certificate: pem(&CertificateDer::from(certificate)),
            key: key.0.serialize_pem(),
            reset_secret: before.map_or_else(secret, |before| before.reset_secret.clone()),
            account: String::new(),
            node_uid: None,
        };
        joined.trust()?.peer_node(&[joined.certificate()?])?;
        Ok(joined)
    }

    /// Records the service account and the Node of the token with which the node joined.
    pub fn by_token(self, token: &str) -> Self {
        NodeCredentials {
            account: claimed_uid(token, "serviceaccount").unwrap_or_default(),
            node_uid: claimed_uid(token, "node"),
            ..self
        }
    }

    /// Whether these credentials were obtained by the installation to which `token` belongs. A service account that was
    /// deleted and recreated counts as a different one. Returns true if the token names no account.
    pub fn is_by_account_of(&self, token: &str) -> bool {
        claimed_uid(token, "serviceaccount").is_none_or(|account| account == self.account)
    }

    /// Whether `token` names the same Node as the one that obtained these credentials. A Node that was deleted and
    /// registered again counts as a different one.
    pub fn is_for_node_of(&self, token: &str) -> bool {
        claimed_uid(token, "node") == self.node_uid
    }

    /// Returns a copy that trusts the roots of `trust`.
    pub fn believing(&self, trust: &TrustFile) -> Self {
        NodeCredentials { roots: trust.roots.clone(), ..self.clone() }
    }

    /// Whether the certificate belongs to the mesh of `trust` and chains to one of its roots. Expiry is ignored.
    pub fn is_known_to(&self, trust: &TrustFile) -> bool {
        let known = |trust: Trust| self.certificate().is_ok_and(|certificate| trust.is_known(&certificate));
        trust.mesh_id == self.mesh_id && trust.trust().is_ok_and(known)
    }

    /// Reads the credentials that an earlier process stored in the run folder. Creates the folder if it is missing.
    pub fn read(run: &Path) -> Result<Option<Self>, IdentityError> {
        private_folder(run)?;
        let path = run.join(FILE);
        let Some(text) = read_if_present(&path)? else { return Ok(None) };
        let unusable = |reason: String| IdentityError::Content { path: path.clone(), reason };
        let joined: NodeCredentials = serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?;
        check_mesh_id(&joined.mesh_id).map_err(|why| unusable(format!("mesh_id {why}")))?;
        joined.trust().and_then(|_| joined.certificate()).map_err(|error| unusable(error.to_string()))?;
        Ok(Some(joined))
    }

    /// Stores the credentials in the run folder, atomically.
    pub fn write(&self, run: &Path) -> Result<(), IdentityError> {
        let text = serde_json::to_string(self).map_err(|error| IdentityError::Issue(error.to_string()))?;
        replace_private(&run.join(FILE), &text)
    }

    /// The node's name.
    pub fn node(&self) -> NodeName {
        NodeName::from(self.node.as_str())
    }

    /// The mesh ID.
    pub fn mesh_id(&self) -> &str {
        &self.mesh_id
    }

    /// The stored roots as a [`TrustFile`], without join or seed addresses.
    pub fn trust_file(&self) -> TrustFile {
        TrustFile { mesh_id: self.mesh_id.clone(), roots: self.roots.clone(), join: Vec::new(), seeds: Vec::new() }
    }

    pub(super) fn trust(&self) -> Result<Trust, IdentityError> {
        self.trust_file().trust()
    }

    pub(super) fn certificate(&self) -> Result<CertificateDer<'static>, IdentityError> {
        let all = certificates(&self.certificate);
        all.map(|mut all| all.swap_remove(0)).map_err(|why| IdentityError::Untrusted(format!("certificate: {why}")))
    }

    /// The key for QUIC stateless resets. All processes of this node share it, so a new process can close the
    /// connections of the previous one at once.
    pub fn reset_secret(&self) -> [u8; 32] {
        *blake3::Hasher::new_derive_key("meshgate 2026-11 quic stateless reset")
            .update(self.reset_secret.as_bytes())
            .finalize()
            .as_bytes()
    }
}

impl std::fmt::Debug for NodeCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeCredentials")
            .field("mesh_id", &self.mesh_id)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// Reads an object's UID from a token. The token is this process's own, so it is not verified.
fn claimed_uid(token: &str, object: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    claims.pointer(&format!("/kubernetes.io/{object}/uid"))?.as_str().map(str::to_owned)
}

/// The public trust bundle of a mesh, as mounted from the trust ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustFile {
    /// The mesh ID.
    pub mesh_id: String,
    /// The trusted roots (PEM).
    pub roots: String,
    /// The addresses of the reconcilers' join servers.
    pub join: Vec<std::net::SocketAddr>,
    /// Gossip seed addresses.
    pub seeds: Vec<std::net::SocketAddr>,
}

impl TrustFile {
    /// The ConfigMap key of the mesh ID.
    pub const MESH_ID: &str = "mesh_id";
    /// The ConfigMap key of the roots.
    pub const ROOTS: &str = "roots.pem";
    /// The ConfigMap key of the join addresses.
    pub const JOIN: &str = "join";
    /// The ConfigMap key of the gossip seeds.
    pub const SEEDS: &str = "seeds";

    /// Reads the mounted folder. Returns `None` if the mesh ID or the roots are not there yet.
    pub fn read(folder: &Path) -> Result<Option<Self>, IdentityError> {
        let file = |name: &str| read_if_present(&folder.join(name));
        let (Some(mesh_id), Some(roots)) = (file(Self::MESH_ID)?, file(Self::ROOTS)?) else { return Ok(None) };
        let read = TrustFile {
            mesh_id: mesh_id.trim().to_owned(),
            roots,
            join: addresses(&file(Self::JOIN)?.unwrap_or_default()),
            seeds: addresses(&file(Self::SEEDS)?.unwrap_or_default()),
        };
        let wrong = |reason: String| IdentityError::Content { path: PathBuf::from(folder), reason };
        check_mesh_id(&read.mesh_id).map_err(|why| wrong(format!("{} {why}", Self::MESH_ID)))?;
        read.trust().map_err(|error| wrong(format!("{}: {error}", Self::ROOTS)))?;
        Ok(Some(read))
    }

    /// Builds a trust store from the roots.
    pub fn trust(&self) -> Result<Trust, IdentityError> {
        Trust::new(&self.mesh_id, &self.certificates()?)
    }

    /// Parses the roots.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
        certificates(&self.roots).map_err(|why| IdentityError::Untrusted(format!("roots: {why}")))
    }
}

/// Parses one address from each line. Invalid lines are skipped, because the addresses are only hints.
pub fn addresses(text: &str) -> Vec<std::net::SocketAddr> {
    text.lines().filter_map(|line| line.trim().parse().ok()).collect()
}

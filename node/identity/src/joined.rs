//! What a node has by joining, kept on tmpfs (0600), so that its restart needs nobody.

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

/// A key before it has a certificate: a node's, or a service account's.
pub struct NodeKey(pub(super) KeyPair);

impl NodeKey {
    /// A new one.
    pub fn generate() -> Result<Self, IdentityError> {
        new_key().map(NodeKey)
    }

    /// A signing request (PKCS#10, DER) for it. Whoever signs decides for whom.
    pub fn signing_request(&self) -> Result<Vec<u8>, IdentityError> {
        let request = CertificateParams::default().serialize_request(&self.0);
        let request = request.map_err(|error| IdentityError::Issue(error.to_string()))?;
        Ok(request.der().to_vec())
    }
}

/// A node's membership of a mesh.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    pub(super) mesh_id: String,
    pub(super) node: String,
    /// Whom to believe (PEM).
    roots: String,
    /// The node's certificate (PEM).
    certificate: String,
    /// Its private key (PEM).
    pub(super) key: String,
    /// Keys QUIC's stateless resets; hexadecimal digits.
    reset_secret: String,
    /// The service account by which it joined: its uid.
    #[serde(default)]
    account: String,
}

impl Joined {
    /// What a reconciler answered for this key. `before` is what it takes the place of.
    pub fn new(
        trust: &TrustFile,
        node: &NodeName,
        certificate: &[u8],
        key: &NodeKey,
        before: Option<&Joined>,
    ) -> Result<Self, IdentityError> {
        let secret = || hex(&rand::random::<[u8; 32]>());
        let joined = Joined {
            mesh_id: trust.mesh_id.clone(),
            node: node.to_string(),
            roots: trust.roots.clone(),
            certificate: pem(&CertificateDer::from(certificate)),
            key: key.0.serialize_pem(),
            reset_secret: before.map_or_else(secret, |before| before.reset_secret.clone()),
            account: String::new(),
        };
        joined.trust()?.peer_node(&[joined.certificate()?])?;
        Ok(joined)
    }

    /// The same membership, got by this service account token.
    pub fn by_token(self, token: &str) -> Self {
        Joined { account: account_uid(token).unwrap_or_default(), ..self }
    }

    /// Whether the installation to which this token belongs is the one that joined: a service account that was
    /// removed and made anew is another one. True for a token that names none.
    pub fn is_by_account_of(&self, token: &str) -> bool {
        account_uid(token).is_none_or(|account| account == self.account)
    }

    /// The same membership, with the roots that the mesh has now.
    pub fn believing(&self, trust: &TrustFile) -> Self {
        Joined { roots: trust.roots.clone(), ..self.clone() }
    }

    /// Whether its certificate is worth anything where these roots are believed.
    pub fn is_known_to(&self, trust: &TrustFile) -> bool {
        let known = |trust: Trust| self.certificate().is_ok_and(|certificate| trust.is_known(&certificate));
        trust.mesh_id == self.mesh_id && trust.trust().is_ok_and(known)
    }

    /// Reads what an earlier process kept in the run folder, which it makes.
    pub fn read(run: &Path) -> Result<Option<Self>, IdentityError> {
        private_folder(run)?;
        let path = run.join(FILE);
        let Some(text) = read_if_present(&path)? else { return Ok(None) };
        let unusable = |reason: String| IdentityError::Content { path: path.clone(), reason };
        let joined: Joined = serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?;
        check_mesh_id(&joined.mesh_id).map_err(|why| unusable(format!("mesh_id {why}")))?;
        joined.trust().and_then(|_| joined.certificate()).map_err(|error| unusable(error.to_string()))?;
        Ok(Some(joined))
    }

    /// Keeps it: whoever reads sees the whole of it or what was there before.
    pub fn write(&self, run: &Path) -> Result<(), IdentityError> {
        let text = serde_json::to_string(self).map_err(|error| IdentityError::Issue(error.to_string()))?;
        replace_private(&run.join(FILE), &text)
    }

    /// The node.
    pub fn node(&self) -> NodeName {
        NodeName::from(self.node.as_str())
    }

    /// The mesh.
    pub fn mesh_id(&self) -> &str {
        &self.mesh_id
    }

    /// The roots that it came with, as if they were mounted.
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

    /// Keys QUIC's stateless resets: the same for every process of this node, so that a restarted one
    /// ends the connections of the one before it at once.
    pub fn reset_secret(&self) -> [u8; 32] {
        *blake3::Hasher::new_derive_key("meshgate 2026-11 quic stateless reset")
            .update(self.reset_secret.as_bytes())
            .finalize()
            .as_bytes()
    }
}

impl std::fmt::Debug for Joined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Joined").field("mesh_id", &self.mesh_id).field("node", &self.node).finish_non_exhaustive()
    }
}

/// The uid of the service account that a token names. The token is the process's own, so nothing of it is verified.
fn account_uid(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    claims.pointer("/kubernetes.io/serviceaccount/uid")?.as_str().map(str::to_owned)
}

/// What everybody may know of a mesh: the trust ConfigMap, as it is mounted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustFile {
    /// The mesh's name.
    pub mesh_id: String,
    /// Whom to believe (PEM).
    pub roots: String,
    /// Where reconcilers answer who joins.
    pub join: Vec<std::net::SocketAddr>,
    /// Where gossip may begin.
    pub seeds: Vec<std::net::SocketAddr>,
}

impl TrustFile {
    /// The ConfigMap's key of the mesh's name.
    pub const MESH_ID: &str = "mesh_id";
    /// The ConfigMap's key of the roots.
    pub const ROOTS: &str = "roots.pem";
    /// The ConfigMap's key of the addresses to join at.
    pub const JOIN: &str = "join";
    /// The ConfigMap's key of gossip's seeds.
    pub const SEEDS: &str = "seeds";

    /// Reads the mounted folder. `None`: it is not there yet, or empty.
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

    /// Trust in its roots.
    pub fn trust(&self) -> Result<Trust, IdentityError> {
        Trust::new(&self.mesh_id, &self.certificates()?)
    }

    /// Its roots.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
        certificates(&self.roots).map_err(|why| IdentityError::Untrusted(format!("roots: {why}")))
    }
}

/// Addresses, one a line. What is none is passed over: they are hints.
pub fn addresses(text: &str) -> Vec<std::net::SocketAddr> {
    text.lines().filter_map(|line| line.trim().parse().ok()).collect()
}

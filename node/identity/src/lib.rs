//! Who a peer is and whom it believes: names, certificates of the mesh, private keys of listeners.

mod account;
mod authorities;
mod authority;
mod ca;
mod client_certificate;
mod heads;
pub mod join;
mod join_tls;
mod joined;
mod keys;
mod leader;
mod mesh_tls;
mod node;
mod proof;
mod run_dir;
mod seal;
mod spiffe;
mod tls;
mod trust;
mod workloads;

use std::borrow::Borrow;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

pub use account::Account;
pub use authorities::{Authorities, Believes, StepError};
pub use ca::{CaFiles, MeshCa, pem};
pub use client_certificate::ClientCertificate;
pub use heads::{EpochSigner, MeshVerifier};
pub use join_tls::JoinTls;
pub use joined::{Joined, NodeKey, TrustFile, addresses};
pub use keys::{KeyHash, KeyStore};
pub use leader::LeaderKey;
pub use mesh_tls::{MeshTls, SYNC_ALPN};
pub use node::NodeIdentity;
pub use proof::Unproven;
pub use run_dir::RunDir;
pub use seal::{PASSWORDS, Seal};
pub use spiffe::{Role, SpiffeId};
pub use trust::{EXPIRED_GRACE, Trust};
pub use workloads::{WORKLOAD_LIFE, WorkloadCertificate, Workloads};

/// A node's name (`nodeName`, SPIFFE id, state folder).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeName(pub Arc<str>);

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// For look-ups by what is no name of its own: equal, ordered and hashed as the text is.
impl Borrow<str> for NodeName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl From<&str> for NodeName {
    fn from(name: &str) -> Self {
        NodeName(name.into())
    }
}

/// One process of a node: 64 random bits, so that two generations can overlap in an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct InstanceId(pub u64);

impl InstanceId {
    /// A new one.
    pub fn random() -> Self {
        InstanceId(rand::random())
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// What went wrong with an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file or folder could not be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// Which one.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The run folder is not safe to keep keys in, or holds something else.
    #[error("run folder {}: {reason}", path.display())]
    Folder {
        /// Which one.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// A file was read and can't be used.
    #[error("{}: {reason}", path.display())]
    Content {
        /// Which one.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The mesh's CA, as it is kept, can't be used.
    #[error("the mesh's CA: {0}")]
    Ca(String),
    /// A certificate could not be made.
    #[error("cannot issue a certificate: {0}")]
    Issue(String),
    /// A certificate or a signature is not to be believed.
    #[error("not trusted: {0}")]
    Untrusted(String),
    /// A private key is unusable, or does not belong to its hash.
    #[error("private key: {0}")]
    Key(String),
    /// A TLS configuration or handshake failed.
    #[error("mesh TLS: {0}")]
    Tls(String),
    /// A peer did not finish in time.
    #[error("mesh TLS: no answer within {0:?}")]
    Timeout(std::time::Duration),
}

impl IdentityError {
    /// A file was read and is not what it should be, so another one may be made.
    pub fn is_unusable_content(&self) -> bool {
        matches!(self, IdentityError::Content { .. })
    }
}

pub(crate) fn io_error(path: &std::path::Path) -> impl FnOnce(std::io::Error) -> IdentityError + '_ {
    move |source| IdentityError::Io { path: path.to_owned(), source }
}

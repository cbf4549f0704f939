//! Identity and trust in a mesh: the CA, the certificates of nodes, leaders and workloads, mesh TLS, and the private
//! keys of listeners.
//!
//! # Modules
//!
//! - Names: `names`, `account` and `spiffe`.
//! - Issuing: `ca`, `authority`, `issuer`, `rotation`, and `run_dir` for directory mode.
//! - Joining on Kubernetes: [`mod@join`], `join_tls` and `joined`.
//! - This process's certificates: `node`, `leader` and `workloads`.
//! - Verifying: `trust`, `removed`, `proof` and `snapshot_signing`.
//! - TLS between peers: `tls`, `mesh_tls` and `revocable`.
//! - Listeners and their clients: `keys`, `client_certificate`, `seal` and `sealing_keys`.
//! - The tokens of clients: [`jwks`] and [`jwt`].
//! - Inspection: `summary`.

#![deny(unreachable_pub)]

mod account;
mod authority;
mod ca;
mod client_certificate;
mod compat;
mod error;
mod files;
mod issuer;
pub mod join;
mod join_tls;
mod joined;
pub mod jwks;
pub mod jwt;
mod keys;
mod leader;
mod mesh_tls;
mod names;
mod node;
mod proof;
mod removed;
mod revocable;
mod rotation;
mod run_dir;
mod seal;
mod sealing_keys;
mod snapshot_signing;
mod spiffe;
mod summary;
mod tls;
mod trust;
mod workloads;
mod x509;

pub use account::Account;
pub use ca::{CaFiles, MeshCa};
pub use client_certificate::ClientCertificate;
pub use error::IdentityError;
pub use issuer::{IssuerError, IssuerFault};
pub use join_tls::JoinTls;
pub use joined::{NodeCredentials, NodeKey, TrustFile, addresses};
pub use keys::{KeyHash, KeyStore};
pub use leader::LeaderKey;
pub use mesh_tls::{MeshTls, SYNC_ALPN};
pub use names::{InstanceId, NodeName};
pub use node::NodeIdentity;
pub use proof::ProofError;
pub use removed::RemovedNodes;
pub use revocable::RevocableStream;
pub use rotation::{Authorities, OutsideIssuer, StepError, TrustReport};
pub use run_dir::RunDir;
pub use seal::{PASSWORDS, Seal};
pub use sealing_keys::{SealingRoot, open_secret};
pub use snapshot_signing::{EpochSigner, MeshVerifier};
pub use spiffe::{Role, SpiffeId};
pub use summary::CertificateSummary;
pub use trust::{EXPIRED_GRACE, Trust};
pub use workloads::{WORKLOAD_LIFE, WorkloadCertificate, Workloads};
pub use x509::pem;

//! Verifies a peer's proof that it may act for a service account.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use super::spiffe::Role;
use super::workloads::CONTEXT;
use super::x509::validity;
use super::{Account, IdentityError, SpiffeId, Trust};

/// The reason why a proof was rejected.
#[derive(Debug, thiserror::Error)]
pub enum ProofError {
    /// The certificate has expired.
    #[error("the certificate of {0} has expired")]
    Expired(Account),
    /// The certificate belongs to another trust domain.
    #[error("{0} belongs to another mesh")]
    Domain(SpiffeId),
    /// The signature was made with another key, or for another connection.
    #[error("the signature of {0} is not for this connection")]
    Signature(Account),
    /// The certificate is not a workload certificate from the mesh's CA.
    #[error(transparent)]
    Untrusted(#[from] IdentityError),
}

impl ProofError {
    /// The metric label of this reason.
    pub fn reason(&self) -> &'static str {
        match self {
            ProofError::Expired(_) => "expired",
            ProofError::Domain(_) => "trust_domain",
            ProofError::Signature(_) => "signature",
            ProofError::Untrusted(_) => "untrusted",
        }
    }
}

impl Trust {
    /// Verifies a proof, and returns the service account and its certificate's expiry time. `signature` must cover
    /// `exported`, this connection's keying material
    /// ([`WorkloadCertificate::prove`](super::WorkloadCertificate::prove)).
    pub fn proven(
        &self,
        chain: &[CertificateDer<'_>],
        exported: &[u8],
        signature: &[u8],
    ) -> Result<(Account, SystemTime), ProofError> {
        let untrusted = |why: String| ProofError::Untrusted(IdentityError::Untrusted(why));
        let leaf = chain.first().ok_or_else(|| untrusted("no certificate".into()))?;
        let id = SpiffeId::of_certificate(leaf)?;
        if *id.mesh_id != *self.mesh_id() {
            return Err(ProofError::Domain(id));
        }
        let Role::Workload(account) = &id.role else {
            return Err(untrusted(format!("{id} is not a service account")));
        };
        let account = account.clone();
        match self.verified(chain, KeyUsage::client_auth(), UnixTime::now()) {
            Ok(()) => {}
            Err(webpki::Error::CertExpired { .. }) => return Err(ProofError::Expired(account)),
            Err(error) => return Err(untrusted(error.to_string())),
        }
        let message = [CONTEXT, exported].concat();
        EndEntityCert::try_from(leaf)
            .and_then(|leaf| leaf.verify_signature(webpki::aws_lc_rs::ECDSA_P256_SHA256, &message, signature))
            .map_err(|_| ProofError::Signature(account.clone()))?;
        Ok((account, validity(leaf)?.1))
    }

    /// Whether a certificate with this expiry time is still accepted, counting the grace period if it is enabled.
    pub fn lasts(&self, not_after: SystemTime) -> bool {
        let now = SystemTime::now();
        let end = UnixTime::since_unix_epoch(not_after.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO));
        now <= not_after || self.within_grace(end, UnixTime::now())
    }
}

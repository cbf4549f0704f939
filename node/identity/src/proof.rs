//! Whether who says to speak for a pod has proven it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use super::spiffe::Role;
use super::workloads::CONTEXT;
use super::x509::validity;
use super::{Account, IdentityError, SpiffeId, Trust};

/// Why a proof is not believed.
#[derive(Debug, thiserror::Error)]
pub enum Unproven {
    /// The certificate has ended.
    #[error("the certificate of {0} has ended")]
    Expired(Account),
    /// It is of another trust domain.
    #[error("{0} is of another mesh")]
    Domain(SpiffeId),
    /// Another key signed, or for another connection.
    #[error("the signature of {0} is not for this connection")]
    Signature(Account),
    /// It is none that the mesh's CA issued for a service account.
    #[error(transparent)]
    Untrusted(#[from] IdentityError),
}

impl Unproven {
    /// A word for metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Unproven::Expired(_) => "expired",
            Unproven::Domain(_) => "trust_domain",
            Unproven::Signature(_) => "signature",
            Unproven::Untrusted(_) => "untrusted",
        }
    }
}

impl Trust {
    /// The service account that a chain is for, and when its certificate ends; `signature` must be over what only
    /// the two ends of this connection know ([`WorkloadCertificate::prove`](super::WorkloadCertificate::prove)).
    pub fn proven(
        &self,
        chain: &[CertificateDer<'_>],
        exported: &[u8],
        signature: &[u8],
    ) -> Result<(Account, SystemTime), Unproven> {
        let untrusted = |why: String| Unproven::Untrusted(IdentityError::Untrusted(why));
        let leaf = chain.first().ok_or_else(|| untrusted("no certificate".into()))?;
        let id = SpiffeId::of_certificate(leaf)?;
        if *id.mesh_id != *self.mesh_id() {
            return Err(Unproven::Domain(id));
        }
        let Role::Workload(account) = &id.role else {
            return Err(untrusted(format!("{id} is no service account")));
        };
        let account = account.clone();
        match self.verified(chain, KeyUsage::client_auth(), UnixTime::now()) {
            Ok(()) => {}
            Err(webpki::Error::CertExpired { .. }) => return Err(Unproven::Expired(account)),
            Err(error) => return Err(untrusted(error.to_string())),
        }
        let message = [CONTEXT, exported].concat();
        EndEntityCert::try_from(leaf)
            .and_then(|leaf| leaf.verify_signature(webpki::aws_lc_rs::ECDSA_P256_SHA256, &message, signature))
            .map_err(|_| Unproven::Signature(account.clone()))?;
        Ok((account, validity(leaf)?.1))
    }

    /// Whether a certificate that ends then is believed now.
    pub fn lasts(&self, not_after: SystemTime) -> bool {
        let now = SystemTime::now();
        let end = UnixTime::since_unix_epoch(not_after.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO));
        now <= not_after || self.within_grace(end, UnixTime::now())
    }
}

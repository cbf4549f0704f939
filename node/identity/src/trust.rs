//! The mesh's trust store: verifies certificate chains, node signatures and leader certificates against its roots.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::spiffe::Role;
use super::x509::{fingerprint, validity};
use super::{IdentityError, NodeName, RemovedNodes, SpiffeId};

/// How long expired certificates are accepted while [`Trust::accept_expired`] is on. No node can renew while all
/// reconcilers are unreachable, and that must not break the mesh.
pub const EXPIRED_GRACE: Duration = Duration::from_secs(72 * 3600);

/// Capacity of the cache of [`Trust::is_current`]. It exceeds the number of service accounts on a node.
const MAX_CACHED: usize = 4096;

/// Extended key usage of leaders' certificates (code signing), which no node certificate has.
const LEADER_USAGE: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x03];

/// The signature algorithms allowed in mesh certificates.
pub(super) static ALGORITHMS: &[&dyn SignatureVerificationAlgorithm] =
    &[webpki::aws_lc_rs::ECDSA_P256_SHA256, webpki::aws_lc_rs::ECDSA_P384_SHA384];

/// The trusted roots of one mesh. Cheap to clone; clones share all state.
#[derive(Clone, Debug)]
pub struct Trust {
    mesh_id: Arc<str>,
    roots: Arc<ArcSwap<Roots>>,
    accept_expired: Arc<AtomicBool>,
    removed: RemovedNodes,
}

/// The trusted roots. The first is the signing CA, and others are trusted during a rotation.
#[derive(Debug)]
struct Roots {
    anchors: Vec<TrustAnchor<'static>>,
    digests: Vec<String>,
    certificates: Vec<CertificateDer<'static>>,
    expiries: Vec<SystemTime>,
    /// Caches, by certificate digest, whether the signing CA issued a certificate.
    current: Mutex<HashMap<blake3::Hash, bool>>,
}

impl Roots {
    fn new(roots: &[CertificateDer<'_>]) -> Result<Self, IdentityError> {
        let anchors: Result<Vec<_>, _> =
            roots.iter().map(|root| webpki::anchor_from_trusted_cert(root).map(|anchor| anchor.to_owned())).collect();
        let anchors = anchors.map_err(|error| IdentityError::Untrusted(format!("root certificate: {error}")))?;
        let digests = roots.iter().map(|root| fingerprint(root)).collect();
        let certificates = roots.iter().map(|root| root.clone().into_owned()).collect();
        let expiries = roots.iter().map(|root| validity(root).map_or(UNIX_EPOCH, |(_, end)| end)).collect();
        Ok(Roots { anchors, digests, certificates, expiries, current: Mutex::default() })
    }

    /// Whether a certificate ends with a CA that the signing CA outlasts. After a renewal that keeps the key and the
    /// subject, nothing else tells the two CAs' certificates apart.
    fn ends_with_earlier_ca(&self, certificate: &[u8]) -> bool {
        validity(certificate).is_ok_and(|(_, end)| self.expiries.contains(&end) && Some(&end) < self.expiries.first())
    }
}

impl Trust {
    /// Trusts these roots, for identities of this mesh only.
    pub fn new(mesh_id: &str, roots: &[CertificateDer<'_>]) -> Result<Self, IdentityError> {
        let roots = Arc::new(ArcSwap::from_pointee(Roots::new(roots)?));
        Ok(Trust { mesh_id: mesh_id.into(), roots, accept_expired: Arc::default(), removed: RemovedNodes::default() })
    }

    /// Replaces the roots. Returns whether they changed.
    pub fn replace(&self, roots: &[CertificateDer<'_>]) -> Result<bool, IdentityError> {
        let new = Roots::new(roots)?;
        let changed = new.digests != self.roots.load().digests;
        if changed {
            self.roots.store(Arc::new(new));
        }
        Ok(changed)
    }

    /// Fingerprints of the roots, with the signing CA first.
    pub fn roots(&self) -> Vec<String> {
        self.roots.load().digests.clone()
    }

    /// The roots, each with its fingerprint.
    pub fn root_certificates(&self) -> Vec<(String, CertificateDer<'static>)> {
        let roots = self.roots.load();
        roots.digests.iter().cloned().zip(roots.certificates.iter().cloned()).collect()
    }

    /// Whether the current signing CA issued a certificate. Expiry is ignored.
    pub fn is_current(&self, certificate: &[u8]) -> bool {
        let (roots, digest) = (self.roots.load(), blake3::hash(certificate));
        let mut known = roots.current.lock();
        if known.len() >= MAX_CACHED {
            known.clear();
        }
        let signs = roots.anchors.get(..1).unwrap_or_default();
        *known
            .entry(digest)
            .or_insert_with(|| self.signed_by(certificate, signs) && !roots.ends_with_earlier_ca(certificate))
    }

    /// Whether the signing CA expires at this time.
    pub(super) fn signs_until(&self, time: SystemTime) -> bool {
        self.roots.load().expiries.first() == Some(&time)
    }

    /// The part of the signing CA's lifetime that is left, from 1 to 0.
    pub fn lifetime_left(&self) -> f64 {
        let roots = self.roots.load();
        let Some((start, end)) = roots.certificates.first().and_then(|root| validity(root).ok()) else { return 0.0 };
        let seconds_from = |time| end.duration_since(time).unwrap_or_default().as_secs_f64();
        (seconds_from(SystemTime::now()) / seconds_from(start).max(1.0)).min(1.0)
    }

    /// Whether any trusted root issued a certificate. Expiry is ignored.
    pub(super) fn is_known(&self, certificate: &[u8]) -> bool {
        self.signed_by(certificate, &self.roots.load().anchors)
    }

    fn signed_by(&self, certificate: &[u8], roots: &[TrustAnchor<'static>]) -> bool {
        let Ok((issued, _)) = validity(certificate) else { return false };
        let issued = UnixTime::since_unix_epoch(issued.duration_since(UNIX_EPOCH).unwrap_or_default());
        let certificate = CertificateDer::from(certificate);
        let Ok(leaf) = EndEntityCert::try_from(&certificate) else { return false };
        let usages = [KeyUsage::client_auth(), KeyUsage::required(LEADER_USAGE)];
        usages.into_iter().any(|usage| leaf.verify_for_usage(ALGORITHMS, roots, &[], issued, usage, None, None).is_ok())
    }

    /// The nodes whose certificates are refused.
    pub fn removed(&self) -> &RemovedNodes {
        &self.removed
    }

    /// The mesh ID.
    pub fn mesh_id(&self) -> &str {
        &self.mesh_id
    }

    /// Sets whether certificates that expired less than [`EXPIRED_GRACE`] ago are accepted, and returns the previous
    /// setting. It is off by default. A caller that turns it on must raise an alarm.
    pub fn accept_expired(&self, accept: bool) -> bool {
        self.accept_expired.swap(accept, Ordering::Relaxed)
    }

    /// Verifies a node's certificate chain, including validity period, key usage and mesh, and returns the node's name.
    pub fn peer_node(&self, chain: &[CertificateDer<'_>]) -> Result<NodeName, IdentityError> {
        // A node certificate has both TLS usages, and either one distinguishes it from a leader's.
        self.node(chain, KeyUsage::client_auth(), UnixTime::now())
    }

    pub(super) fn node(
        &self,
        chain: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<NodeName, IdentityError> {
        match self.verified_id(chain, usage, now)? {
            id if chain.first().is_some_and(|leaf| self.removed.revokes(leaf)) => {
                Err(IdentityError::Untrusted(format!("{id} was removed from the cluster")))
            }
            SpiffeId { role: Role::Node(node), .. } => Ok(node),
            id => Err(IdentityError::Untrusted(format!("{id} is not a node of mesh {}", self.mesh_id))),
        }
    }

    /// Verifies that a chain belongs to a reconciler, which may receive tokens, and returns its node's name.
    pub(super) fn reconciler(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<NodeName, IdentityError> {
        match self.verified_id(chain, KeyUsage::server_auth(), now)? {
            SpiffeId { role: Role::Reconciler(node), .. } => Ok(node),
            id => Err(IdentityError::Untrusted(format!("{id} is not a reconciler of mesh {}", self.mesh_id))),
        }
    }

    fn verified_id(
        &self,
        chain: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<SpiffeId, IdentityError> {
        let leaf = chain.first().ok_or_else(|| IdentityError::Untrusted("no certificate".into()))?;
        self.verified(chain, usage, now).map_err(untrusted)?;
        let id = SpiffeId::of_certificate(leaf)?;
        match *id.mesh_id == *self.mesh_id {
            true => Ok(id),
            false => Err(IdentityError::Untrusted(format!("{id} does not belong to mesh {}", self.mesh_id))),
        }
    }

    /// Verifies that a root issued the first certificate itself, so that no CA below an outside issuer is trusted. The
    /// identity in it is not checked.
    pub(super) fn verified(
        &self,
        chain: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let leaf = chain.first().ok_or(webpki::Error::BadDer)?;
        match self.chain(leaf, usage, now) {
            Err(webpki::Error::CertExpired { not_after, .. }) if self.within_grace(not_after, now) => {
                self.chain(leaf, usage, not_after)
            }
            other => other,
        }
    }

    /// Certificates that expire with their CA cannot be renewed, and replacing the CA needs a working mesh. So they
    /// always have the grace period.
    pub(super) fn within_grace(&self, not_after: UnixTime, now: UnixTime) -> bool {
        let end = UNIX_EPOCH + Duration::from_secs(not_after.as_secs());
        (self.accept_expired.load(Ordering::Relaxed) || self.roots.load().expiries.contains(&end))
            && now.as_secs() <= not_after.as_secs().saturating_add(EXPIRED_GRACE.as_secs())
    }

    fn chain(&self, leaf: &CertificateDer<'_>, usage: KeyUsage, now: UnixTime) -> Result<(), webpki::Error> {
        let leaf = EndEntityCert::try_from(leaf)?;
        leaf.verify_for_usage(ALGORITHMS, &self.roots.load().anchors, &[], now, usage, None, None)?;
        Ok(())
    }

    /// The node that signed a message. `certificate_der` must be a valid node certificate.
    pub fn verify_signed_by(
        &self,
        certificate_der: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<NodeName, IdentityError> {
        let certificate = CertificateDer::from(certificate_der);
        let node = self.peer_node(std::slice::from_ref(&certificate))?;
        EndEntityCert::try_from(&certificate)
            .and_then(|leaf| leaf.verify_signature(webpki::aws_lc_rs::ECDSA_P256_SHA256, message, signature))
            .map_err(untrusted)?;
        Ok(node)
    }

    /// Verifies a leader certificate, and returns its epoch, public key and node. Expiry is not checked, so a stored
    /// snapshot header stays valid.
    pub fn leader_key(
        &self,
        certificate_der: &[u8],
        mesh_id: &str,
    ) -> Result<(u64, [u8; 32], NodeName), IdentityError> {
        if mesh_id != &*self.mesh_id {
            return Err(IdentityError::Untrusted(format!("mesh {mesh_id} is not mesh {}", self.mesh_id)));
        }
        let bad = || IdentityError::Untrusted("the leader's certificate is not X.509 with an ed25519 key".into());
        let (_, parsed) = X509Certificate::from_der(certificate_der).map_err(|_| bad())?;
        let issued = u64::try_from(parsed.validity().not_before.timestamp()).map_err(|_| bad())?;
        let issued = UnixTime::since_unix_epoch(Duration::from_secs(issued));
        let certificate = CertificateDer::from(certificate_der);
        self.chain(&certificate, KeyUsage::required(LEADER_USAGE), issued).map_err(untrusted)?;
        let id = SpiffeId::of_certificate(certificate_der)?;
        let Role::Leader { node, epoch } = id.role.clone() else {
            return Err(IdentityError::Untrusted(format!("{id} is not a leader")));
        };
        if *id.mesh_id != *self.mesh_id {
            return Err(IdentityError::Untrusted(format!("{id} does not belong to mesh {}", self.mesh_id)));
        }
        let key = parsed.public_key();
        if key.algorithm.algorithm != x509_parser::oid_registry::OID_SIG_ED25519 {
            return Err(bad());
        }
        let public_key = key.subject_public_key.data.as_ref().try_into().map_err(|_| bad())?;
        Ok((epoch, public_key, node))
    }
}

fn untrusted(error: webpki::Error) -> IdentityError {
    IdentityError::Untrusted(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{InstanceId, NodeIdentity, RunDir};

    const HOUR: u64 = 3600;

    #[test]
    fn an_expired_certificate_is_believed_only_on_demand_and_for_a_while() {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let identity = NodeIdentity::issue(&run, "n".into(), InstanceId(1)).unwrap();
        let (trust, chain) = (run.trust(), [identity.certificate_der()]);
        let after = |hours: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + hours * HOUR));
            trust.node(&chain, KeyUsage::client_auth(), now)
        };
        assert!(after(0).is_ok() && after(23).is_ok());
        assert!(after(25).is_err());
        trust.accept_expired(true);
        assert_eq!(after(25).unwrap(), "n".into());
        assert!(after(95).is_ok() && after(97).is_err());
        let other = RunDir::open(folder.path().join("other")).unwrap();
        let stranger = [NodeIdentity::issue(&other, "n".into(), InstanceId(1)).unwrap().certificate_der()];
        assert!(trust.node(&stranger, KeyUsage::client_auth(), UnixTime::now()).is_err());
    }
}

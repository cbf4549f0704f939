//! This node's certificate, which signs its gossip and authenticates its TLS connections. It is renewed at half of its
//! lifetime.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::timer;
use rcgen::KeyPair;
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;

use super::authority::{BACKDATED, Leaf, NODE_LIFE, node_usages};
use super::x509::{new_key, signing_key, validity};
use super::{IdentityError, InstanceId, MeshCa, NodeCredentials, NodeName, SpiffeId, Trust, tls};

/// Interval of the check whether renewal is due, and of retries after a failed renewal.
const RENEW_CHECK: Duration = Duration::from_secs(2);

/// This node's identity. Cheap to clone. A renewal applies to all clones, and to every TLS configuration made from
/// them.
#[derive(Clone)]
pub struct NodeIdentity(Arc<Inner>);

struct Inner {
    node: NodeName,
    instance: InstanceId,
    trust: Trust,
    /// Set if this node holds the CA and renews by itself. A node that joined asks a reconciler.
    ca: Option<MeshCa>,
    current: ArcSwap<LoadedCertificate>,
}

/// One certificate with its key.
pub(super) struct LoadedCertificate {
    pub certified: Arc<CertifiedKey>,
    signer: EcdsaKeyPair,
    issued: SystemTime,
    not_after: SystemTime,
}

impl NodeIdentity {
    /// Issues a certificate for this node from the mesh's CA. The key stays in memory.
    pub fn issue(ca: &impl AsRef<MeshCa>, node: NodeName, instance: InstanceId) -> Result<Self, IdentityError> {
        let ca = ca.as_ref();
        let current = ArcSwap::from_pointee(issue(ca, &node)?);
        let inner = Inner { node, instance, trust: ca.trust().clone(), ca: Some(ca.clone()), current };
        Ok(NodeIdentity(Arc::new(inner)))
    }

    /// Loads the identity of a node that has joined.
    pub fn joined(joined: &NodeCredentials, instance: InstanceId) -> Result<Self, IdentityError> {
        let current = ArcSwap::from_pointee(from_credentials(joined)?);
        let inner = Inner { node: joined.node(), instance, trust: joined.trust()?, ca: None, current };
        Ok(NodeIdentity(Arc::new(inner)))
    }

    /// Switches to renewed credentials. The trusted roots do not change.
    pub fn replace(&self, joined: &NodeCredentials) -> Result<(), IdentityError> {
        if joined.mesh_id != self.0.trust.mesh_id() || joined.node() != self.0.node {
            let other = format!("the credentials are for another node: {} of mesh {}", joined.node, joined.mesh_id);
            return Err(IdentityError::Untrusted(other));
        }
        self.0.current.store(Arc::new(from_credentials(joined)?));
        Ok(())
    }

    /// The node's name.
    pub fn node(&self) -> &NodeName {
        &self.0.node
    }

    /// The ID of this process.
    pub fn instance(&self) -> InstanceId {
        self.0.instance
    }

    /// The trust store that verifies peers.
    pub fn trust(&self) -> &Trust {
        &self.0.trust
    }

    /// The expiry time of the current certificate.
    pub fn not_after(&self) -> SystemTime {
        self.0.current.load().not_after
    }

    /// The current certificate.
    pub fn certificate_der(&self) -> CertificateDer<'static> {
        // A certified key always has its end-entity certificate first.
        self.0.current.load().certified.cert.first().cloned().unwrap_or_else(|| CertificateDer::from(Vec::new()))
    }

    /// Signs with the node's key. [`Trust::verify_signed_by`] verifies the signature.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, IdentityError> {
        self.sign_with_certificate(message).map(|(_, signature)| signature)
    }

    /// Signs, and returns the certificate of the signing key. The two match even during a renewal.
    pub fn sign_with_certificate(&self, message: &[u8]) -> Result<(CertificateDer<'static>, Vec<u8>), IdentityError> {
        let current = self.0.current.load();
        let signature = current.sign(message)?;
        let certificate = current.certified.cert.first().cloned().unwrap_or_else(|| CertificateDer::from(Vec::new()));
        Ok((certificate, signature))
    }

    /// A TLS 1.3 server that asks for a node certificate of the mesh.
    pub fn server_config(&self, alpn: &[&[u8]]) -> Result<Arc<rustls::ServerConfig>, IdentityError> {
        tls::server_config(self, alpn)
    }

    /// A TLS 1.3 client that accepts only nodes of the mesh, and only `expected` if that is given.
    pub fn client_config(
        &self,
        expected: Option<&NodeName>,
        alpn: &[u8],
    ) -> Result<Arc<rustls::ClientConfig>, IdentityError> {
        tls::client_config(self, expected, alpn)
    }

    /// The elapsed fraction of the certificate's lifetime, which is 1 at expiry. It uses the wall clock, as peers do
    /// when they validate the certificate.
    pub fn spent(&self) -> f64 {
        self.0.current.load().spent(SystemTime::now())
    }

    /// Whether to renew: the CA has changed, or this `fraction` of the lifetime has passed and a new certificate would
    /// last longer.
    pub fn is_due(&self, fraction: f64) -> bool {
        self.0.current.load().is_aged(self.trust(), fraction, SystemTime::now()) || !self.is_current()
    }

    /// Whether this process knows that the certificate's Node was deleted.
    pub fn is_revoked(&self) -> bool {
        self.trust().removed().revokes(&self.certificate_der())
    }

    /// Issues a new certificate now. Fails unless this node holds the CA.
    pub fn renew(&self) -> Result<(), IdentityError> {
        let ca = self.0.ca.as_ref().ok_or_else(|| IdentityError::Issue("this node does not hold the CA".into()))?;
        self.0.current.store(Arc::new(issue(ca, &self.0.node)?));
        Ok(())
    }

    /// Whether the current signing CA issued the certificate.
    pub fn is_current(&self) -> bool {
        self.trust().is_current(&self.certificate_der())
    }

    /// Renews the certificate at half of its lifetime and after a CA rotation, until the drain reaches [`Phase::Cut`].
    /// Only for a node that holds the CA.
    pub async fn renew_loop(self, drain: Drain) {
        let mut ticks = timer::every(RENEW_CHECK);
        loop {
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                _ = ticks.tick() => {}
            }
            if !self.is_due(0.5) && !self.is_revoked() {
                continue;
            }
            match self.renew() {
                Ok(()) => tracing::info!(node = %self.0.node, "node certificate renewed"),
                Err(error) => {
                    meshgate_runtime::warn_throttled!(node = %self.0.node, %error, "node certificate renewal failed; retrying")
                }
            }
        }
    }

    pub(super) fn current(&self) -> Arc<LoadedCertificate> {
        self.0.current.load_full()
    }
}

impl LoadedCertificate {
    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, IdentityError> {
        let signed = self.signer.sign(&SystemRandom::new(), message);
        signed.map(|signature| signature.as_ref().to_vec()).map_err(|_| IdentityError::Key("signing failed".into()))
    }

    /// Whether `fraction` of the lifetime has passed, unless a renewal would be capped at the same expiry.
    pub(super) fn is_aged(&self, trust: &Trust, fraction: f64, now: SystemTime) -> bool {
        self.spent(now) >= fraction && (now < self.issued || !trust.signs_until(self.not_after))
    }

    /// The elapsed fraction of the lifetime, which is 1 at expiry. It is also 1 if the certificate is not valid yet,
    /// which happens when a clock that was ahead has been corrected.
    fn spent(&self, now: SystemTime) -> f64 {
        let life = self.not_after.duration_since(self.issued).unwrap_or_default();
        let gone = now.duration_since(self.issued).map_err(|ahead| ahead.duration());
        match gone {
            Ok(gone) if !life.is_zero() => gone.as_secs_f64() / life.as_secs_f64(),
            Err(ahead) if ahead < BACKDATED => 0.0,
            _ => 1.0,
        }
    }
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeIdentity")
            .field("node", &self.0.node)
            .field("instance", &self.0.instance)
            .finish_non_exhaustive()
    }
}

fn issue(ca: &MeshCa, node: &NodeName) -> Result<LoadedCertificate, IdentityError> {
    let pair = new_key()?;
    let id = SpiffeId::node(ca.mesh_id(), node)?;
    let leaf = Leaf { id: &id, usages: node_usages(), life: NODE_LIFE, node_uid: None };
    let (certificate, not_after) = ca.authority().issue(leaf, &pair)?;
    current(certificate, &pair, SystemTime::now(), not_after)
}

/// Loads stored credentials, and checks that the certificate names this node and matches the key.
fn from_credentials(joined: &NodeCredentials) -> Result<LoadedCertificate, IdentityError> {
    let pair = KeyPair::from_pem(&joined.key).map_err(|error| IdentityError::Key(error.to_string()))?;
    loaded(joined.certificate()?, &pair, &SpiffeId::node(&joined.mesh_id, &joined.node())?)
}

/// Loads a certificate that was issued elsewhere, and checks that it names `expected` and matches the key. Expiry is
/// not checked, because peers may still accept it during the grace period.
pub(super) fn loaded(
    certificate: CertificateDer<'static>,
    pair: &KeyPair,
    expected: &SpiffeId,
) -> Result<LoadedCertificate, IdentityError> {
    let id = SpiffeId::of_certificate(&certificate)?;
    if id != *expected {
        return Err(IdentityError::Untrusted(format!("the certificate is for {id}")));
    }
    let (issued, not_after) = validity(&certificate)?;
    let current = current(certificate, pair, issued, not_after)?;
    current.certified.keys_match().map_err(|_| IdentityError::Key("does not match the certificate".into()))?;
    Ok(current)
}

fn current(
    certificate: CertificateDer<'static>,
    pair: &KeyPair,
    issued: SystemTime,
    not_after: SystemTime,
) -> Result<LoadedCertificate, IdentityError> {
    let signer = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pair.serialized_der())
        .map_err(|error| IdentityError::Key(error.to_string()))?;
    let certified = Arc::new(CertifiedKey::new(vec![certificate], signing_key(pair)?));
    Ok(LoadedCertificate { certified, signer, issued, not_after })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_of_a_clock_that_was_ahead_is_renewed() {
        let files = crate::CaFiles::generate().unwrap();
        let ca = MeshCa::open(&files, &files.certificate, "test").unwrap();
        let made = issue(&ca, &NodeName("n1".into())).unwrap();
        let now = SystemTime::now();
        assert!(made.spent(now) < 0.01);
        assert!(made.spent(now - BACKDATED / 2) < 0.01, "it is backdated, so that others believe it");
        assert!(made.spent(now + NODE_LIFE / 2) > 0.49);
        assert!(made.spent(now - NODE_LIFE / 3) >= 1.0);
    }
}

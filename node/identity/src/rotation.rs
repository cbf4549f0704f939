//! CA rotation. A mesh has one certificate authority, or two during a rotation.
//!
//! A rotation has three steps: every peer trusts the new CA as well, then the new CA starts signing, then the old CA is
//! no longer trusted. Each step starts only when every peer has completed the previous one, so no handshake fails.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::authority;
use super::ca::CaFiles;
use super::x509::{certificates, fingerprint, pem, validity};
use super::{EXPIRED_GRACE, IdentityError};

/// A CA's key and certificate, as stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredAuthority {
    /// Its private key (PEM).
    pub(super) key: String,
    /// Its certificate (PEM).
    pub(super) certificate: String,
}

fn has_been_expired_for(certificate: &str, duration: Duration) -> bool {
    let period = certificates(certificate).ok().and_then(|all| validity(all.first()?).ok());
    period.is_some_and(|(_, not_after)| not_after + duration <= SystemTime::now())
}

/// A CA that can issue the mesh's certificates. Its own certificate is the trust anchor, not the root above it.
#[derive(Clone)]
pub struct OutsideIssuer(pub(super) StoredAuthority);

/// The stored rotation state of a mesh. It holds private keys, so only reconcilers may read it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authorities {
    /// The mesh ID.
    mesh_id: String,
    /// The CA that signs certificates.
    pub(super) signing: StoredAuthority,
    /// The CA that will sign once every peer trusts it.
    pub(super) next: Option<StoredAuthority>,
    /// The certificate (PEM) of the previous CA, which is trusted while anything that it signed is in use.
    pub(super) before: Option<String>,
    /// The operator's trigger value that started the last rotation. A different value starts another.
    word: String,
}

/// A peer's report of the CAs that it trusts.
#[derive(Clone, Copy, Debug)]
pub struct TrustReport<'a> {
    /// Fingerprints of the CA certificates, with the signing CA first.
    pub roots: &'a [String],
    /// Whether the signing CA issued every certificate that the peer holds.
    pub settled: bool,
}

impl Authorities {
    /// The state of a mesh that has never rotated its CA.
    pub fn first(files: &CaFiles) -> Self {
        let signing = StoredAuthority { key: files.key.clone(), certificate: files.certificate.clone() };
        Authorities { mesh_id: files.mesh_id.clone(), signing, next: None, before: None, word: String::new() }
    }

    /// The state of a mesh that starts with an outside issuer, and so never trusts its first CA.
    pub fn of_issuer(files: &CaFiles, issuer: &OutsideIssuer) -> Self {
        Authorities { signing: issuer.0.clone(), ..Self::first(files) }
    }

    /// Whether the issuer signs, and no other CA is trusted.
    pub fn has_adopted(&self, issuer: &OutsideIssuer) -> bool {
        self.signing.certificate == issuer.0.certificate && self.next.is_none() && self.before.is_none()
    }

    /// Whether the current step should go on without the peers that have not completed it.
    ///
    /// Once the old CA has expired, leaving the peers of a stalled step behind is better than losing all peers at the
    /// end of the grace period. After that period, no peer's report can be verified, so there is nothing to wait for.
    pub fn should_stop_waiting(&self, has_stalled: bool) -> bool {
        let old = self.before.as_ref().unwrap_or(&self.signing.certificate);
        (has_stalled && has_been_expired_for(old, Duration::ZERO))
            || has_been_expired_for(&self.signing.certificate, EXPIRED_GRACE)
    }

    /// The mesh ID.
    pub fn mesh_id(&self) -> &str {
        &self.mesh_id
    }

    /// Returns the next state and a log message, or `None` if no rotation is requested or in progress. `trigger` is the
    /// operator's trigger value, and `peers` must list every live peer.
    ///
    /// # Errors
    /// [`StepError::Waits`] names the peers that have not completed the current step.
    pub fn step(
        &self,
        trigger: Option<&str>,
        peers: &[(String, TrustReport<'_>)],
    ) -> Result<Option<(Self, &'static str)>, StepError> {
        let lack = |ready: &dyn Fn(&TrustReport<'_>) -> bool| -> Vec<String> {
            peers.iter().filter(|(_, peer)| !ready(peer)).map(|(node, _)| node.clone()).collect()
        };
        let (after, message, what, missing) = match (&self.next, &self.before) {
            (Some(next), _) => {
                let root = digest(&next.certificate)?;
                let before = Some(self.signing.certificate.clone());
                let after = Authorities { signing: next.clone(), next: None, before, ..self.clone() };
                let message = "CA rotation: every peer trusts the new CA, which now signs certificates";
                (after, message, "trust the new CA", lack(&|peer| peer.roots.contains(&root)))
            }
            (None, Some(_)) => {
                let root = digest(&self.signing.certificate)?;
                let after = Authorities { before: None, ..self.clone() };
                let message = "CA rotation complete: all certificates are renewed and the old CA is no longer trusted";
                let done = |peer: &TrustReport<'_>| peer.settled && peer.roots.first() == Some(&root);
                (after, message, "have renewed the certificates from the old CA", lack(&done))
            }
            (None, None) => {
                let Some(trigger) = trigger.filter(|trigger| *trigger != self.word) else { return Ok(None) };
                let after =
                    Authorities { next: Some(generate(&self.mesh_id)?), word: trigger.to_owned(), ..self.clone() };
                return Ok(Some((after, "CA rotation started: waiting for every peer to trust the new CA")));
            }
        };
        match missing.is_empty() {
            true => Ok(Some((after, message))),
            false => Err(StepError::Waits { what, nodes: missing }),
        }
    }

    /// Like [`Authorities::step`] for a mesh with an outside issuer, which is `None` while it is invalid. It never
    /// generates a CA. An issuer that changes during a rotation is adopted by the next one.
    ///
    /// # Errors
    /// [`StepError::Waits`] names the peers that have not completed the current step.
    pub fn step_towards(
        &self,
        issuer: Option<&OutsideIssuer>,
        trigger: Option<&str>,
        peers: &[(String, TrustReport<'_>)],
    ) -> Result<Option<(Self, &'static str)>, StepError> {
        // Recorded, or it would take effect once the issuer is no longer configured.
        if let Some(trigger) = trigger.filter(|trigger| *trigger != self.word) {
            let after = Authorities { word: trigger.to_owned(), ..self.clone() };
            return Ok(Some((after, "CA rotation request ignored: renew the issuer's Secret instead")));
        }
        if self.next.as_ref().is_some_and(|next| has_been_expired_for(&next.certificate, Duration::ZERO)) {
            let after = Authorities { next: None, ..self.clone() };
            return Ok(Some((after, "CA rotation abandoned: the new CA has expired")));
        }
        if self.next.is_some() || self.before.is_some() {
            return self.step(None, peers);
        }
        Ok(issuer.filter(|issuer| !self.has_adopted(issuer)).map(|issuer| {
            let after = Authorities { next: Some(issuer.0.clone()), ..self.clone() };
            (after, "CA rotation started: waiting for every peer to trust the new issuer")
        }))
    }

    /// All trusted CA certificates (PEM), with the signing CA first.
    pub(super) fn roots(&self) -> String {
        let next = self.next.as_ref().map(|next| next.certificate.as_str());
        [Some(self.signing.certificate.as_str()), next, self.before.as_deref()].into_iter().flatten().collect()
    }
}

/// The reason why a rotation cannot advance.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// Some peers have not completed the current step.
    #[error("waiting until these peers {what}: {}", nodes.join(", "))]
    Waits {
        /// The action that is pending.
        what: &'static str,
        /// The nodes that have not completed it.
        nodes: Vec<String>,
    },
    /// The stored state is invalid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

fn digest(certificate: &str) -> Result<String, IdentityError> {
    let certificate = certificates(certificate).map_err(IdentityError::Ca)?.swap_remove(0);
    Ok(fingerprint(&certificate))
}

fn generate(mesh_id: &str) -> Result<StoredAuthority, IdentityError> {
    let key = authority::generate_key()?;
    let certificate = pem(&authority::self_signed(mesh_id, &key)?);
    Ok(StoredAuthority { key: key.serialize_pem(), certificate })
}

impl std::fmt::Debug for Authorities {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authorities").field("next", &self.next.is_some()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_goes_on_when_every_peer_has_followed() {
        let files = CaFiles::generate().unwrap();
        let old = Authorities::first(&files);
        let digests = |authorities: &Authorities| -> Vec<String> {
            certificates(&authorities.roots()).unwrap().iter().map(|root| fingerprint(root)).collect()
        };
        let step = |from: &Authorities, trigger, peers: &[(&Authorities, bool)]| {
            let roots: Vec<Vec<String>> = peers.iter().map(|(believed, _)| digests(believed)).collect();
            let reports = roots.iter().zip(peers).map(|(roots, (_, settled))| TrustReport { roots, settled: *settled });
            let peers: Vec<_> = reports.map(|report| ("n".to_owned(), report)).collect();
            from.step(trigger, &peers).map(|next| next.map(|(next, _)| next))
        };
        assert!(step(&old, None, &[(&old, true)]).unwrap().is_none(), "nobody asked");
        let both = step(&old, Some("1"), &[(&old, true)]).unwrap().unwrap();
        assert!(both.signing == old.signing && digests(&both).len() == 2);
        let waits = step(&both, Some("1"), &[(&both, true), (&old, true)]).unwrap_err();
        assert!(matches!(waits, StepError::Waits { nodes, .. } if nodes.len() == 1));
        let new = step(&both, Some("1"), &[(&both, true), (&both, true)]).unwrap().unwrap();
        assert!(new.signing != old.signing && digests(&new).len() == 2);
        for peer in [(&both, true), (&new, false)] {
            assert!(step(&new, Some("1"), &[(&new, true), peer]).is_err(), "the old one is still needed");
        }
        let alone = step(&new, Some("1"), &[(&new, true)]).unwrap().unwrap();
        assert_eq!(digests(&alone), digests(&new)[..1]);
        assert!(step(&alone, Some("1"), &[(&alone, true)]).unwrap().is_none(), "it was done");
        assert!(step(&alone, Some("2"), &[(&alone, true)]).unwrap().is_some());
    }
}

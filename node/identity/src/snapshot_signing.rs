//! Signs and verifies snapshot headers, by implementing the traits of `meshgate_wire` with the mesh's certificates.

use bytes::Bytes;
use meshgate_wire::{HeaderSigner, LeaderVerifier};
use parking_lot::Mutex;

use super::{LeaderKey, Trust};

/// Verifies the leader certificates of snapshot headers against the mesh's roots.
pub struct MeshVerifier {
    trust: Trust,
    /// The last leader certificate that passed. All headers of an epoch carry the same one, so it is verified once.
    last: Mutex<Option<(Bytes, meshgate_wire::LeaderKey)>>,
}

impl MeshVerifier {
    /// Trusts leaders whose certificates chain to the roots in `trust`.
    pub fn new(trust: Trust) -> Self {
        MeshVerifier { trust, last: Mutex::default() }
    }

    fn cached(&self, certificate: &[u8], mesh_id: &str) -> Option<meshgate_wire::LeaderKey> {
        let last = self.last.lock();
        let (known, key) = last.as_ref()?;
        (known == certificate && mesh_id == self.trust.mesh_id()).then(|| key.clone())
    }
}

impl LeaderVerifier for MeshVerifier {
    fn leader_key(&self, certificate: &[u8], mesh_id: &str) -> Result<meshgate_wire::LeaderKey, String> {
        if let Some(key) = self.cached(certificate, mesh_id) {
            return Ok(key);
        }
        let (epoch, public_key, node) =
            self.trust.leader_key(certificate, mesh_id).map_err(|error| error.to_string())?;
        let key = meshgate_wire::LeaderKey { epoch, public_key: public_key.to_vec(), node: node.to_string() };
        let checked = Some((Bytes::copy_from_slice(certificate), key.clone()));
        *self.last.lock() = checked;
        Ok(key)
    }
}

/// Signs snapshot headers with an epoch's key. The trust store tells it when a CA rotation has outdated that key.
pub struct EpochSigner(pub LeaderKey, pub Trust);

impl HeaderSigner for EpochSigner {
    fn certificate(&self) -> &[u8] {
        self.0.certificate_der()
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        Ok(self.0.sign(message).to_vec())
    }

    fn outdated(&self) -> bool {
        !self.1.is_current(self.0.certificate_der())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RunDir;

    #[test]
    fn what_was_believed_once_is_believed_for_its_mesh_only() {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let mut first = LeaderKey::issue(&run, &"n".into(), 3).unwrap().certificate_der().to_vec();
        let second = LeaderKey::issue(&run, &"n".into(), 4).unwrap();
        let verifier = MeshVerifier::new(run.trust().clone());
        for _ in 0..2 {
            assert_eq!(verifier.leader_key(&first, run.mesh_id()).unwrap().epoch, 3);
            assert!(verifier.leader_key(&first, "other").is_err());
            assert_eq!(verifier.leader_key(second.certificate_der(), run.mesh_id()).unwrap().epoch, 4);
        }
        verifier.leader_key(&first, run.mesh_id()).unwrap();
        *first.last_mut().unwrap() ^= 1;
        assert!(verifier.leader_key(&first, run.mesh_id()).is_err());
    }
}

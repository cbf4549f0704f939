//! Which certificate authorities a mesh has: one, or two while it changes from one to another.
//!
//! A change has three steps. First everybody believes the new authority too; then it signs; then the old one is
//! believed no more. Each begins when every peer has done the one before, so that no handshake ever fails by it.

use serde::{Deserialize, Serialize};

use super::IdentityError;
use super::authority;
use super::ca::CaFiles;
use super::x509::{certificates, pem, short};

/// An authority as it is kept.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptAuthority {
    /// Its private key (PEM).
    pub(super) key: String,
    /// Its certificate (PEM).
    pub(super) certificate: String,
}

/// The authorities of a mesh, as they are kept: for reconcilers only.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authorities {
    /// The mesh's name.
    mesh_id: String,
    /// It signs.
    pub(super) signing: KeptAuthority,
    /// It will sign, once every peer believes it.
    pub(super) next: Option<KeptAuthority>,
    /// It signed before (its certificate, PEM), and is believed while anything that it signed is in use.
    pub(super) before: Option<String>,
    /// The operator's word by which the last change began; another one begins another change.
    word: String,
}

/// What a peer says of the authorities that it believes.
#[derive(Clone, Copy, Debug)]
pub struct Believes<'a> {
    /// Short digests of their certificates, the one that signs first.
    pub roots: &'a [String],
    /// Nothing that the peer holds was signed by another one than the first.
    pub settled: bool,
}

impl Authorities {
    /// A mesh that has the one that it began with.
    pub fn first(files: &CaFiles) -> Self {
        let signing = KeptAuthority { key: files.key.clone(), certificate: files.certificate.clone() };
        Authorities { mesh_id: files.mesh_id.clone(), signing, next: None, before: None, word: String::new() }
    }

    /// The mesh's name.
    pub fn mesh_id(&self) -> &str {
        &self.mesh_id
    }

    /// The next step, if it is time. `word`: the operator's, if there is any; `peers`: all that are there. An error
    /// says who keeps it from going on.
    pub fn step(
        &self,
        word: Option<&str>,
        peers: &[(String, Believes<'_>)],
    ) -> Result<Option<(Self, &'static str)>, StepError> {
        let lack = |ready: &dyn Fn(&Believes<'_>) -> bool| -> Vec<String> {
            peers.iter().filter(|(_, peer)| !ready(peer)).map(|(node, _)| node.clone()).collect()
        };
        let (after, said, what, missing) = match (&self.next, &self.before) {
            (Some(next), _) => {
                let root = digest(&next.certificate)?;
                let before = Some(self.signing.certificate.clone());
                let after = Authorities { signing: next.clone(), next: None, before, ..self.clone() };
                let said = "every peer believes the mesh's new CA: it signs now";
                (after, said, "believe the mesh's new CA", lack(&|peer| peer.roots.contains(&root)))
            }
            (None, Some(_)) => {
                let root = digest(&self.signing.certificate)?;
                let after = Authorities { before: None, ..self.clone() };
                let said = "nothing is left of what the mesh's old CA signed: it is believed no more";
                let done = |peer: &Believes<'_>| peer.settled && peer.roots.first() == Some(&root);
                (after, said, "have renewed what the mesh's old CA signed", lack(&done))
            }
            (None, None) => {
                let Some(word) = word.filter(|word| *word != self.word) else { return Ok(None) };
                let after = Authorities { next: Some(generate(&self.mesh_id)?), word: word.to_owned(), ..self.clone() };
                return Ok(Some((after, "the mesh gets another CA: first every peer is to believe it")));
            }
        };
        match missing.is_empty() {
            true => Ok(Some((after, said))),
            false => Err(StepError::Waits { what, nodes: missing }),
        }
    }

    /// All certificates that are believed (PEM), the one that signs first.
    pub(super) fn roots(&self) -> String {
        let next = self.next.as_ref().map(|next| next.certificate.as_str());
        [Some(self.signing.certificate.as_str()), next, self.before.as_deref()].into_iter().flatten().collect()
    }
}

/// Why a change of authorities does not go on.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// Peers have not done the last step.
    #[error("waits until these peers {what}: {}", nodes.join(", "))]
    Waits {
        /// What they are to do.
        what: &'static str,
        /// Who.
        nodes: Vec<String>,
    },
    /// What is kept can't be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

fn digest(certificate: &str) -> Result<String, IdentityError> {
    let certificate = certificates(certificate).map_err(IdentityError::Ca)?.swap_remove(0);
    Ok(short(&certificate))
}

fn generate(mesh_id: &str) -> Result<KeptAuthority, IdentityError> {
    let key = authority::generate_key()?;
    let certificate = pem(&authority::self_signed(mesh_id, &key)?);
    Ok(KeptAuthority { key: key.serialize_pem(), certificate })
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
            certificates(&authorities.roots()).unwrap().iter().map(|root| short(root)).collect()
        };
        let step = |from: &Authorities, word, peers: &[(&Authorities, bool)]| {
            let roots: Vec<Vec<String>> = peers.iter().map(|(believed, _)| digests(believed)).collect();
            let said = roots.iter().zip(peers).map(|(roots, (_, settled))| Believes { roots, settled: *settled });
            let peers: Vec<_> = said.map(|said| ("n".to_owned(), said)).collect();
            from.step(word, &peers).map(|next| next.map(|(next, _)| next))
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

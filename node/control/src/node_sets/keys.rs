//! The sealing keys of one term: derives them, offers them to peers, and seals secrets with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use meshgate_core::snapshot::NodeSelector;
use meshgate_identity::{KeyHash, KeyStore, PASSWORDS, Seal, SealingRoot, open_secret};
use rustls::pki_types::PrivateKeyDer;

pub(super) struct SealingKeys {
    pub store: Arc<KeyStore>,
    /// The key of all nodes in the first generation.
    pub first: Option<KeyHash>,
    /// Without it, node sets have no keys.
    pub root: Option<SealingRoot>,
}

impl SealingKeys {
    fn key(&self, nodes: &NodeSelector, generation: &str) -> Option<PrivateKeyDer<'static>> {
        if nodes.is_all() && generation.is_empty() {
            self.store.der(&self.first?)
        } else {
            Some(self.root.as_ref()?.key(nodes.id(), generation))
        }
    }

    /// Puts a key where peers fetch it, until it is withdrawn from the store.
    pub(super) fn offer(&self, nodes: &NodeSelector, generation: &str) -> Option<KeyHash> {
        let offered = self.store.publish(self.key(nodes, generation)?);
        offered.inspect_err(|error| meshgate_runtime::warn_throttled!("a sealing key is not served: {error}")).ok()
    }

    pub(super) fn seal(&self, readers: &BTreeSet<NodeSelector>, generation: &str, secret: Vec<u8>) -> Option<Vec<u8>> {
        if let Some(all) = readers.iter().find(|nodes| nodes.is_all()) {
            return Seal::new(PASSWORDS, self.key(all, generation)?.secret_der())?.seal("", secret);
        }
        let keys = Vec::from_iter(readers.iter().filter_map(|nodes| self.key(nodes, generation)));
        self.root.as_ref()?.seal_for(&keys, secret)
    }

    pub(super) fn open(&self, generation: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let for_all = || open_secret(sealed, self.key(&NodeSelector::default(), generation)?.secret_der());
        self.root.as_ref().and_then(|root| root.open(sealed)).or_else(for_all)
    }
}

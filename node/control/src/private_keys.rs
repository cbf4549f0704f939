//! Tracks the private keys that the leader has read, and passes only those of served certificates to the key store.

use std::collections::{BTreeMap, HashMap};

use meshgate_api::manifests::PrivateKeyChange;
use meshgate_api::translation::PrivateKey;
use meshgate_core::object::ObjectRef;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind};
use meshgate_identity::{KeyHash, KeyStore};
use tracing::warn;

use crate::fault_log::MAX_LOGGED;
use crate::status_store::object_of;

/// Private keys by Secret.
#[derive(Default)]
pub(super) struct PrivateKeys {
    read: BTreeMap<ObjectRef, PrivateKey>,
    /// The key that the compiled certificate needs.
    served: HashMap<ObjectRef, KeyHash>,
    /// Keys that the store rejected. They are retried with the next change of a key or certificate.
    refused: Vec<ObjectRef>,
}

impl PrivateKeys {
    /// Updates the key store from the keys and resources that changed in one pass.
    pub(super) fn update_store(
        &mut self,
        store: &KeyStore,
        keys: Vec<PrivateKeyChange>,
        resources: &[(Key, Option<Resource>)],
    ) {
        let mut changed = Vec::new();
        for PrivateKeyChange { object, key, .. } in keys {
            match key {
                Some(key) => self.read.insert(object.clone(), key),
                None => self.read.remove(&object),
            };
            changed.push(object);
        }
        let (mut served, mut withdrawn) = (Vec::new(), Vec::new());
        for (key, resource) in resources.iter().filter(|(key, _)| key.kind == Kind::Certificate) {
            let Some(secret) = object_of(key) else { continue };
            withdrawn.extend(self.served.remove(&secret));
            if let Some(Resource::Certificate(certificate)) = resource {
                served.push(certificate.key_hash);
                self.served.insert(secret.clone(), certificate.key_hash);
            }
            changed.push(secret);
        }
        if changed.is_empty() {
            return;
        }
        // Do this first, so that no key is dropped between the check below and its use.
        store.give_out(&served, &withdrawn);
        // Sorted, like `changed`.
        let before = std::mem::take(&mut self.refused);
        changed.extend(before.iter().cloned());
        changed.sort_unstable();
        changed.dedup();
        let mut new = 0;
        for secret in changed {
            if let Some(PrivateKey { key_hash, der }) = self.read.get(&secret)
                && self.served.get(&secret) == Some(key_hash)
                && store.get(key_hash).is_none()
                && let Err(error) = store.insert(*key_hash, der.clone_key())
            {
                if before.binary_search(&secret).is_err() {
                    new += 1;
                    if new <= MAX_LOGGED {
                        warn!("the private key of {secret} is not served: {error}");
                    }
                }
                self.refused.push(secret);
            }
        }
        if new > MAX_LOGGED {
            warn!("and {} more private keys are not served", new - MAX_LOGGED);
        }
    }

    /// All keys that were read.
    pub(super) fn into_changes(self) -> Vec<PrivateKeyChange> {
        self.read.into_iter().map(|(object, key)| PrivateKeyChange::new(object, Some(key))).collect()
    }
}

//! Encrypts the secrets in resources before they are published, because snapshots are stored on disk.

use meshgate_core::snapshot::{ExtendedChange, SecretValue};
use meshgate_identity::Seal;

/// Encrypts all password files, API key digests and other secrets in `resources`. Without a `seal` they are emptied, so
/// that no client is admitted.
pub(super) fn seal(resources: &mut [ExtendedChange], seal: Option<&Seal>) {
    let resources = resources.iter_mut().filter_map(|(_, resource)| resource.as_mut());
    for secret in resources.flat_map(|resource| resource.resource_mut().secrets_mut()) {
        if let SecretValue::Plain(bytes) = secret {
            let sealed = seal.and_then(|seal| seal.seal("", std::mem::take(bytes)));
            *secret = SecretValue::Sealed(sealed.unwrap_or_default());
        }
    }
}

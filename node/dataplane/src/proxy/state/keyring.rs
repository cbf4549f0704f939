//! The ciphers for a Gateway's cookies, and the search for the key of a sealed secret.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meshgate_core::snapshot::SecretValue;
use meshgate_core::table::Table;
use meshgate_identity::{KeyStore, Seal, open_secret};

/// Seals with its first key, and opens with any.
pub(crate) struct Keyring(Vec<Seal>);

/// A decrypted value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Opened<T> {
    pub value: T,
    /// Whether its key is the one that seals.
    pub is_current: bool,
}

impl Keyring {
    /// Returns `None` if a derivation fails.
    pub(crate) fn new(purpose: &str, keys: &[&[u8]]) -> Option<Self> {
        keys.iter().map(|key| Seal::new(purpose, key)).collect::<Option<_>>().map(Keyring)
    }

    pub(crate) fn seal(&self, label: &str, bytes: Vec<u8>) -> Option<String> {
        Some(URL_SAFE_NO_PAD.encode(self.0.first()?.seal(label, bytes)?))
    }

    pub(crate) fn open<T>(&self, label: &str, text: &[u8], parse: impl Fn(&[u8]) -> Option<T>) -> Option<Opened<T>> {
        self.0.iter().enumerate().find_map(|(index, seal)| {
            let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            Some(Opened { value: parse(seal.open(label, &mut bytes)?)?, is_current: index == 0 })
        })
    }
}

/// Calls `open` with each sealing key of this peer until it succeeds.
pub(crate) fn with_any_key<T>(table: &Table, keys: Option<&KeyStore>, open: impl Fn(&[u8]) -> Option<T>) -> Option<T> {
    table.sealing_keys().iter().find_map(|hash| open(keys?.der(hash)?.secret_der()))
}

/// Decrypts a secret of a resource. Returns `None` if this peer has no key for it.
pub(crate) fn decrypt(table: &Table, keys: Option<&KeyStore>, secret: &SecretValue) -> Option<String> {
    let SecretValue::Sealed(sealed) = secret else { return None };
    String::from_utf8(with_any_key(table, keys, |key| open_secret(sealed, key))?).ok()
}

//! The parsed and decrypted settings of filters, which a thread keeps for as long as their routing table.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use meshgate_core::snapshot::{AccessRules, ApiKeys, BackendTls, Jwt, JwtKeys, Oidc};
use meshgate_core::table::Table;
use meshgate_identity::KeyStore;
use meshgate_identity::jwks::PublicKeys;
use parking_lot::Mutex;

use super::tokens::TokenDigest;
use crate::proxy::state::keyring::decrypt;

/// What is derived from the filters of one table.
#[derive(Default)]
pub(crate) struct ViewCache {
    verifiers: Derived<Jwt, Verifier>,
    clients: Derived<ApiKeys, ApiClients>,
    logins: Derived<Oidc, LoginSecrets>,
}

/// Values by the memory address of a filter. Holding the filter keeps that address from being reused.
struct Derived<F, V>(Mutex<HashMap<usize, Held<F, V>, foldhash::fast::RandomState>>);

type Held<F, V> = (Arc<F>, Arc<V>);

impl<F, V> Default for Derived<F, V> {
    fn default() -> Self {
        Derived(Mutex::default())
    }
}

impl<F, V> Derived<F, V> {
    fn get(&self, filter: &Arc<F>) -> Option<Arc<V>> {
        self.0.lock().get(&(Arc::as_ptr(filter) as usize)).map(|(_, value)| Arc::clone(value))
    }

    fn insert(&self, filter: &Arc<F>, value: V) -> Arc<V> {
        let value = Arc::new(value);
        self.0.lock().insert(Arc::as_ptr(filter) as usize, (Arc::clone(filter), Arc::clone(&value)));
        value
    }
}

impl ViewCache {
    /// The keys of a JWT filter's providers.
    pub(crate) fn verifier(&self, table: &Table, jwt: &Arc<Jwt>) -> Arc<Verifier> {
        self.verifiers.get(jwt).unwrap_or_else(|| self.verifiers.insert(jwt, Verifier::new(table, jwt)))
    }

    /// The clients of an API key filter. Returns `None` while the key that decrypts them is unavailable.
    pub(crate) fn clients(
        &self,
        table: &Table,
        keys: Option<&KeyStore>,
        filter: &Arc<ApiKeys>,
    ) -> Option<Arc<ApiClients>> {
        self.clients.get(filter).or_else(|| {
            let lines = decrypt(table, keys, &filter.digests)?;
            Some(self.clients.insert(filter, ApiClients::parse(&lines)))
        })
    }

    /// The secrets of an OIDC filter. Returns `None` while the key that decrypts them is unavailable.
    pub(crate) fn login(&self, table: &Table, keys: Option<&KeyStore>, oidc: &Arc<Oidc>) -> Option<Arc<LoginSecrets>> {
        self.logins.get(oidc).or_else(|| {
            let client_secret = match &oidc.client_secret {
                Some(secret) => Some(decrypt(table, keys, secret)?),
                None => None,
            };
            let access = table.login_access(oidc).clone();
            let secrets = LoginSecrets { client_secret, access, tls: OnceLock::new() };
            Some(self.logins.insert(oidc, secrets))
        })
    }
}

/// The keys of a JWT filter.
pub(crate) struct Verifier {
    /// The keys of each provider, in order; `None` if the table has none.
    pub keys: Vec<Option<PublicKeys>>,
    /// Covers the filter's settings and its keys.
    fingerprint: [u8; 32],
}

impl Verifier {
    fn new(table: &Table, jwt: &Jwt) -> Self {
        let sets: Vec<Option<&str>> = jwt
            .providers
            .iter()
            .map(|provider| match &provider.keys {
                JwtKeys::Inline(json) => Some(json.as_str()),
                JwtKeys::Remote(source) => table.key_set(&source.key).map(|set| set.jwks.as_str()),
            })
            .collect();
        let accepted: Vec<_> = jwt.providers.iter().map(|provider| (&provider.issuer, &provider.audiences)).collect();
        Verifier {
            fingerprint: blake3::hash(format!("{:?}", (accepted, &jwt.claims, &sets)).as_bytes()).into(),
            keys: sets.into_iter().map(|json| PublicKeys::parse(json?).ok()).collect(),
        }
    }

    /// The token's key in the cache of verified tokens.
    pub(crate) fn digest(&self, token: &[u8]) -> TokenDigest {
        blake3::keyed_hash(&self.fingerprint, token).into()
    }
}

/// The SHA-256 of an API key.
#[derive(Clone, Copy)]
pub(crate) struct KeyDigest([u8; 32]);

impl KeyDigest {
    pub(crate) fn of(key: &[u8]) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, key).as_ref());
        KeyDigest(bytes)
    }
}

/// The names of clients, by the SHA-256 of their API key.
pub(crate) struct ApiClients(HashMap<[u8; 32], Arc<str>>);

impl ApiClients {
    fn parse(lines: &str) -> Self {
        let client = |line: &str| {
            let (name, hex) = line.rsplit_once(':')?;
            // This type parses any 32 bytes in hexadecimal.
            Some((blake3::Hash::from_hex(hex).ok()?.into(), name.into()))
        };
        // If two clients have the same key, the first one wins.
        ApiClients(lines.lines().rev().filter_map(client).collect())
    }

    /// The client that has this key. Only digests are compared, so the time taken reveals nothing about a key.
    pub(crate) fn find(&self, key: KeyDigest) -> Option<&Arc<str>> {
        self.0.get(&key.0)
    }
}

/// What an OIDC filter needs besides its settings.
pub(crate) struct LoginSecrets {
    pub client_secret: Option<String>,
    /// The access rules of the login's policy.
    pub access: AccessRules,
    /// The TLS settings for the provider's Service. TLS configurations are cached by the address of such settings.
    pub tls: OnceLock<Arc<BackendTls>>,
}

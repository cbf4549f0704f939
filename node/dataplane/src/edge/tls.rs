//! TLS for listeners: selects the server certificate and the client authentication for an SNI.
//!
//! rustls' own SNI resolver is not used. The table selects by listener hostname, and the conformance suite's
//! certificates have names that rustls' resolver would reject. Each listener has one configuration ([`listener`]),
//! which is rebuilt when a certificate, a key or a CA bundle changes. Open connections keep the one they began with.

mod chain_collector;
mod client_auth;
mod listener;
mod revocation;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, PoisonError, RwLock};

use meshgate_core::snapshot::{Certificate, Key, Listener, SnapshotId};
use meshgate_core::table::{ListenerRequirements, Table};
use meshgate_identity::KeyStore;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;

use crate::proxy::RevocationCache;
use chain_collector::ChainCollector;
pub(super) use client_auth::ClientVerifier;
pub(super) use listener::HandshakeConfig;
use listener::{CertifiedPair, Fingerprint, ListenerTlsState};

/// The TLS configurations of all listeners.
pub(super) struct Certificates {
    keys: Arc<KeyStore>,
    provider: Arc<CryptoProvider>,
    revocations: RevocationCache,
    /// Read-locked once per handshake, and write-locked only while changed listeners are rebuilt.
    served: RwLock<TlsState>,
}

/// The reason for rejecting a ClientHello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HelloRejection {
    /// No listener of the port serves the name.
    UnknownName,
    /// The listener has no certificate with a private key, or no CA to verify clients with.
    NoCertificate,
}

/// The TLS state derived from one table.
#[derive(Default)]
struct TlsState {
    head: SnapshotId,
    /// That table's listener configuration. If another table has the same `Arc`, nothing has changed.
    wanted: Arc<ListenerRequirements>,
    offers: HashMap<ListenerId, (Arc<Listener>, ListenerTlsState)>,
    /// The listeners that refer to each certificate and bundle.
    users: HashMap<Key, HashSet<ListenerId>>,
    /// The key pair served for each certificate resource.
    pairs: HashMap<Key, CertifiedPair>,
    /// Certificates whose private key has not arrived.
    missing: BTreeSet<Key>,
}

/// Identifies a listener by its Gateway and its name.
type ListenerId = (Key, String);

impl TlsState {
    /// Removes and returns a listener's TLS state.
    fn take(&mut self, name: &ListenerId) -> Option<ListenerTlsState> {
        let (listener, offer) = self.offers.remove(name)?;
        for key in listener.references() {
            if self.users.get_mut(key).is_some_and(|users| users.remove(name) && users.is_empty()) {
                self.users.remove(key);
            }
        }
        Some(offer)
    }

    fn put(&mut self, name: ListenerId, listener: &Arc<Listener>, offer: ListenerTlsState) {
        for key in listener.references() {
            self.users.entry(key.clone()).or_default().insert(name.clone());
        }
        self.offers.insert(name, (Arc::clone(listener), offer));
    }
}

impl Certificates {
    /// Creates an empty set.
    pub(super) fn new(keys: Arc<KeyStore>) -> Self {
        Certificates {
            keys,
            provider: Arc::new(aws_lc_rs::default_provider()),
            revocations: RevocationCache::default(),
            served: RwLock::default(),
        }
    }

    /// Applies a table, in time proportional to its difference from the last one. Returns the certificates whose
    /// private key has not arrived; for those, the previous key pair stays in use. Certificates that the table no
    /// longer names are dropped, with their private keys.
    pub(super) fn refresh(&self, table: &Table) -> Vec<Key> {
        let served = &mut *self.served.write().unwrap_or_else(PoisonError::into_inner);
        if self.served.is_poisoned() {
            // A panic left an update half applied, so start from scratch.
            self.served.clear_poison();
            *served = TlsState::default();
        }
        // Never go back to an older table, which another thread may still hold.
        if table.head() >= served.head {
            served.head = table.head();
            self.follow(served, table);
        }
        served.missing.iter().cloned().collect()
    }

    fn follow(&self, served: &mut TlsState, table: &Table) {
        let now = table.listening();
        let before = std::mem::replace(&mut served.wanted, Arc::clone(now));
        let name = |(gateway, listener): (&Key, &Arc<Listener>)| (gateway.clone(), listener.name.clone());
        let gone = before.listeners_unlike(now).into_iter().map(name);
        let earlier: HashMap<ListenerId, ListenerTlsState> =
            gone.filter_map(|name| served.take(&name).map(|it| (name, it))).collect();

        let key_came = |key: &&Key| now.certificate(key).is_some_and(|one| self.keys.get(&one.key_hash).is_some());
        let changed = now.referred_unlike(&before).into_iter().chain(before.referred_unlike(now));
        let changed: BTreeSet<Key> = changed.chain(served.missing.iter().filter(key_came)).cloned().collect();
        changed.iter().for_each(|key| self.renew(served, key, now.certificate(key)));
        let users: HashSet<&ListenerId> = changed.iter().filter_map(|key| served.users.get(key)).flatten().collect();
        for name in users {
            if let Some((listener, offer)) = served.offers.get_mut(name) {
                *offer = ListenerTlsState::new(
                    &self.provider,
                    &self.revocations,
                    table,
                    listener,
                    &served.pairs,
                    Some(offer),
                );
            }
        }

        for (gateway, listener) in now.listeners_unlike(&before) {
            let name = name((gateway, listener));
            let offer = ListenerTlsState::new(
                &self.provider,
                &self.revocations,
                table,
                listener,
                &served.pairs,
                earlier.get(&name),
            );
            served.put(name, listener, offer);
        }
    }

    /// Updates the key pair of a resource to its current certificate.
    fn renew(&self, served: &mut TlsState, key: &Key, certificate: Option<&Certificate>) {
        served.missing.remove(key);
        let Some(certificate) = certificate else { return drop(served.pairs.remove(key)) };
        let print = Fingerprint::of_certificate(certificate);
        if served.pairs.get(key).is_none_or(|pair| pair.fingerprint != print) {
            match self.pair(certificate, print) {
                Some(pair) => _ = served.pairs.insert(key.clone(), pair),
                None => _ = served.missing.insert(key.clone()),
            }
        }
    }

    /// Returns the TLS configuration for a client that sends `sni`.
    ///
    /// # Errors
    /// No listener terminates TLS for the name, or the listener has no usable configuration.
    pub(super) fn select(
        &self,
        table: &Table,
        gateway: &Key,
        port: u16,
        sni: Option<&str>,
    ) -> Result<Arc<HandshakeConfig>, HelloRejection> {
        let name = sni.unwrap_or_default();
        if table.is_passed_through(gateway, port, name) {
            return Err(HelloRejection::UnknownName);
        }
        let config = self.of_listener(table, gateway, port, sni)?;
        let trust = table.requested_trust(gateway, port, name);
        if trust.is_empty() {
            return Ok(config);
        }
        let bundles = trust.into_iter().filter_map(|key| table.trust_bundle(key));
        let collector = ChainCollector::new(bundles, self.provider.signature_verification_algorithms);
        config.collecting(collector).map(Arc::new).ok_or(HelloRejection::NoCertificate)
    }

    /// The same at an address whose IngressClass may have left the name to a Gateway.
    pub(super) fn select_at(
        &self,
        table: &Table,
        owner: &Key,
        port: u16,
        name: &str,
    ) -> Result<Arc<HandshakeConfig>, HelloRejection> {
        match table.successor(owner, port, name) {
            Some(successor) => self.select(table, &successor.gateway, successor.port, Some(name)),
            None => self.select(table, owner, port, Some(name)),
        }
    }

    fn of_listener(
        &self,
        table: &Table,
        gateway: &Key,
        port: u16,
        sni: Option<&str>,
    ) -> Result<Arc<HandshakeConfig>, HelloRejection> {
        let listener = table.listener(gateway, port, sni).ok_or(HelloRejection::UnknownName)?;
        let name = (gateway.clone(), listener.name.clone());
        let read = || self.served.read().unwrap_or_else(PoisonError::into_inner);
        let key_came =
            |(_, offer): &(_, ListenerTlsState)| offer.awaited.iter().any(|hash| self.keys.get(hash).is_some());
        let mut served = read();
        if !Arc::ptr_eq(&served.wanted, table.listening()) || served.offers.get(&name).is_some_and(key_came) {
            drop(served);
            self.refresh(table);
            served = read();
        }
        served.offers.get(&name).and_then(|(_, offer)| offer.config.clone()).ok_or(HelloRejection::NoCertificate)
    }

    fn pair(&self, certificate: &Certificate, print: Fingerprint) -> Option<CertifiedPair> {
        let key = self.keys.get(&certificate.key_hash)?;
        let chain = certificate.chain.iter().map(|der| CertificateDer::from(der.clone())).collect();
        let certified = Arc::new(CertifiedKey::new(chain, key));
        let leaf = certificate.chain.first().and_then(|der| x509_parser::parse_x509_certificate(der).ok());
        let not_before = leaf.map_or(i64::MIN, |(_, leaf)| leaf.validity().not_before.timestamp());
        let names = certificate.dns_names.as_slice().into();
        Some(CertifiedPair { fingerprint: print, certified, names, validity: not_before..=certificate.not_after })
    }
}

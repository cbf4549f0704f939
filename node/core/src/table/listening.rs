//! What the listeners of all Gateways want of a peer: sockets, certificates, private keys. It is kept up change by change,
//! and tells what differs from an earlier one, so that whoever serves it looks at nothing else either.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::Arc;

use super::shared::SharedMap;
use super::{Bind, Text};
use crate::snapshot::{Certificate, Gateway, HostPattern, Key, Listener, Resource, TlsHost};

/// Certificates and trust bundles.
pub(super) type Certificates = SharedMap<Key, Arc<Resource>>;

/// The sockets and certificates that all listeners want. The very same value in two tables says that
/// both want the same, so whoever serves them has nothing to do.
#[derive(Clone, Debug, Default)]
pub struct Listening {
    /// Sorted, without duplicates.
    pub(super) binds: Arc<[Bind]>,
    gateways: SharedMap<Key, Arc<Declared>>,
    /// By Gateway.
    hosts: SharedMap<Key, Hosts>,
    /// How often each certificate and bundle is referred to.
    references: SharedMap<Key, usize>,
    /// Those of them that are here.
    referred: Certificates,
    /// How many of these have each public key, by its hash.
    keys: SharedMap<[u8; 32], usize>,
}

/// What a Gateway itself wants.
#[derive(Debug)]
struct Declared {
    /// Those at which TLS ends.
    listeners: Vec<Arc<Listener>>,
    references: Vec<Key>,
}

/// TLS hosts by what a server name must end with: `a.example`, `.example` for a wildcard, nothing for every host.
type Hosts = SharedMap<Text, Claims>;

/// A host as a listener, by namespace; the first counts. There are two only in the middle of a head that gives it to
/// another namespace, as many changes are applied a few at a time.
type Claims = Arc<[(Arc<str>, Arc<Listener>)]>;

impl Listening {
    /// The listeners at which TLS ends, with their Gateways, that `other` does not have just so; perhaps with the others of a
    /// Gateway that changed. Each TLS host is one.
    pub fn listeners_unlike(&self, other: &Listening) -> Vec<(&Key, &Arc<Listener>)> {
        let mut found = Vec::new();
        for (gateway, declared) in self.gateways.unlike(&other.gateways, Arc::ptr_eq) {
            found.extend(declared.listeners.iter().map(|listener| (gateway, listener)));
        }
        for (gateway, hosts) in self.hosts.unlike(&other.hosts, Hosts::same) {
            let hosts = hosts.unlike(&other.hosts.get(gateway).cloned().unwrap_or_default(), Arc::ptr_eq);
            found.extend(hosts.into_iter().filter_map(|(_, claims)| Some((gateway, &claims.first()?.1))));
        }
        found
    }

    /// The certificates and trust bundles in use that are not in `other`, or not just so.
    pub fn referred_unlike(&self, other: &Listening) -> Vec<&Key> {
        self.referred.unlike(&other.referred, Arc::ptr_eq).into_iter().map(|(key, _)| key).collect()
    }

    /// Hashes of the public keys whose private halves it needs, and `other` does not.
    pub fn keys_unlike(&self, other: &Listening) -> BTreeSet<[u8; 32]> {
        self.keys.unlike(&other.keys, |_, _| true).into_iter().map(|(hash, _)| *hash).collect()
    }

    /// No Gateway has changed between the two.
    pub fn has_gateways_of(&self, other: &Listening) -> bool {
        self.gateways.same(&other.gateways)
    }

    /// Does it need the private half of the public key with this hash?
    pub fn needs_key(&self, hash: &[u8; 32]) -> bool {
        self.keys.get(hash).is_some()
    }

    /// A certificate, if it is here and something refers to it.
    pub fn certificate(&self, key: &Key) -> Option<&Certificate> {
        as_certificate(self.referred.get(key)?)
    }

    /// All such, in no order.
    pub(super) fn certificates(&self) -> impl Iterator<Item = (&Key, &Certificate)> {
        self.referred.iter().filter_map(|(key, resource)| Some((key, as_certificate(resource)?)))
    }

    /// The TLS host of a Gateway that matches a name most specifically.
    pub(super) fn tls_host(&self, gateway: &Key, name: &str) -> Option<&Listener> {
        let hosts = self.hosts.get(gateway)?;
        let named = match name.find('.') {
            // No label stands before it.
            Some(0) => None,
            dot => hosts.get(name).or_else(|| hosts.get(&name[dot?..])),
        };
        Some(&named.or_else(|| hosts.get(""))?.first()?.1)
    }

    /// A Gateway is this now. `here` are all certificates and bundles that there are.
    pub(super) fn put_gateway(&mut self, key: &Key, gateway: Option<&Gateway>, here: &Certificates) {
        let now = gateway.map(|gateway| {
            let listeners = gateway.listeners.iter().filter(|listener| listener.protocol.ends_tls());
            let references = gateway.references().cloned().collect();
            Arc::new(Declared { listeners: listeners.cloned().map(Arc::new).collect(), references })
        });
        let before = self.gateways.set(key.clone(), now.clone());
        let [before, now] = [&before, &now].map(|one| one.as_ref().map_or(&[][..], |one| &one.references));
        self.refer(before, now, here);
    }

    /// A TLS host is this now. One whose key names no host is served to nobody.
    pub(super) fn put_host(&mut self, key: &Key, host: Option<&TlsHost>, here: &Certificates) {
        let Some((gateway, hostname)) = TlsHost::place(key) else { return };
        let name = format!("{}/{hostname}", TlsHost::LISTENER);
        let end: Text = match &hostname {
            HostPattern::Exact(name) => name.into(),
            wildcard => wildcard.to_string().trim_start_matches('*').into(),
        };
        let mut hosts = self.hosts.get(&gateway).cloned().unwrap_or_default();
        let known = hosts.get(&end).into_iter().flat_map(|claims| claims.iter().cloned());
        let (before, mut claims): (Vec<_>, Vec<_>) = known.partition(|(namespace, _)| *namespace == key.namespace);
        if let Some(TlsHost { certificates }) = host.cloned() {
            let listener = Listener { name, hostname, certificates, ..TlsHost::listener() };
            let at = claims.partition_point(|(namespace, _)| *namespace < key.namespace);
            claims.insert(at, (Arc::clone(&key.namespace), Arc::new(listener)));
        }
        hosts.set(end, (!claims.is_empty()).then(|| claims.into()));
        self.hosts.set(gateway, (!hosts.is_empty()).then_some(hosts));
        let before = before.first().map_or(&[][..], |(_, listener)| &listener.certificates);
        self.refer(before, host.map_or(&[], |host| &host.certificates), here);
    }

    /// A certificate or bundle may have come, gone or changed, or the last reference to it has.
    pub(super) fn look_at(&mut self, key: &Key, here: &Certificates) {
        let now = self.references.get(key).and_then(|_| here.get(key));
        let before = self.referred.set(key.clone(), now.cloned());
        for (resource, by) in [(now, 1), (before.as_ref(), -1)] {
            if let Some(certificate) = resource.and_then(|resource| as_certificate(resource)) {
                count(&mut self.keys, &certificate.key_hash, by);
            }
        }
    }

    fn refer(&mut self, before: &[Key], now: &[Key], here: &Certificates) {
        for (key, by) in now.iter().map(|key| (key, 1)).chain(before.iter().map(|key| (key, -1))) {
            if count(&mut self.references, key, by) {
                self.look_at(key, here);
            }
        }
    }
}

/// Counts one more or less. True: it was the first, or the last.
fn count<K: Hash + Eq + Clone>(counts: &mut SharedMap<K, usize>, key: &K, by: isize) -> bool {
    let before = counts.get(key).copied().unwrap_or(0);
    let now = before.saturating_add_signed(by);
    counts.set(key.clone(), (now > 0).then_some(now));
    before == 0 || now == 0
}

/// A resource, if it is a certificate.
pub(super) fn as_certificate(resource: &Resource) -> Option<&Certificate> {
    match resource {
        Resource::Certificate(certificate) => Some(certificate),
        _ => None,
    }
}

//! The sockets, certificates and private keys that all listeners need. The set is updated incrementally and can be
//! diffed against an earlier version, so the edge also handles only what changed.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::sync::Arc;

use smallvec::SmallVec;

use super::node_sets::NodeSets;
use super::shared::SharedMap;
use super::{Bind, Text};
use crate::resource::{Gateway, Resource};
use crate::snapshot::{BackendTarget, BackendTls, Certificate, HostPattern, Key, Listener, TlsHost, TlsVersions};

/// Certificates and trust bundles.
pub(super) type Certificates = SharedMap<Key, Arc<Resource>>;

/// The sockets and certificates that all listeners need. If two tables share the same allocation, nothing changed and
/// the edge has no work to do.
#[derive(Clone, Debug, Default)]
pub struct ListenerRequirements {
    /// Sorted, without duplicates.
    pub(super) binds: Arc<[Bind]>,
    gateways: SharedMap<Key, Arc<GatewayTlsNeeds>>,
    /// By Gateway.
    hosts: SharedMap<Key, TlsHostIndex>,
    /// The client certificates for backends, by the resource that has the TLS settings.
    backends: SharedMap<Key, Arc<[Key]>>,
    /// The users of each certificate and trust bundle.
    references: SharedMap<Key, Users>,
    /// The referenced certificates and trust bundles that exist.
    referred: Certificates,
    /// The users of each private key, by its public key hash.
    keys: SharedMap<[u8; 32], Users>,
    pub(super) node_sets: Arc<NodeSets>,
}

/// Gateways, each with the number of its references. [`Gateway::all`] is the user of certificates for backends, which
/// the pod's node presents.
type Users = SmallVec<[(Key, isize); 1]>;

/// The TLS listeners and references that a Gateway declares itself.
#[derive(Debug)]
struct GatewayTlsNeeds {
    /// The listeners that terminate TLS.
    listeners: Vec<Arc<Listener>>,
    /// Those of its listeners.
    references: Vec<Key>,
}

impl GatewayTlsNeeds {
    fn by_name(&self) -> HashMap<&str, Vec<&Listener>> {
        let mut all: HashMap<&str, Vec<&Listener>> = HashMap::with_capacity(self.listeners.len());
        for listener in &self.listeners {
            all.entry(&listener.name).or_default().push(listener);
        }
        all
    }
}

/// TLS hosts by server name suffix: `a.example` for an exact name, `.example` for a wildcard, empty for any host.
type TlsHostIndex = SharedMap<Text, HostClaims>;

/// The listeners that claim a host, sorted by namespace; the first applies. Large commits are applied in batches, so
/// there can briefly be two while a commit moves the host to another namespace.
type HostClaims = Arc<[(Arc<str>, Arc<Listener>)]>;

impl ListenerRequirements {
    /// No requirements, for a peer on this node.
    pub(super) fn on(node: Option<Arc<str>>) -> Self {
        let mut empty = ListenerRequirements::default();
        Arc::make_mut(&mut empty.node_sets).own = node;
        empty
    }

    /// The TLS-terminating listeners, with their Gateways, that are missing or different in `other`. Each TLS host
    /// counts as a listener.
    pub fn listeners_unlike(&self, other: &ListenerRequirements) -> Vec<(&Key, &Arc<Listener>)> {
        let mut found = Vec::new();
        for (gateway, declared) in self.gateways.diff(&other.gateways, Arc::ptr_eq) {
            let (ours, theirs) = (declared.by_name(), other.gateways.get(gateway).map(|needs| needs.by_name()));
            let differs = |name: &str| ours.get(name) != theirs.as_ref().and_then(|theirs| theirs.get(name));
            let unlike = declared.listeners.iter().filter(|listener| differs(&listener.name));
            found.extend(unlike.map(|listener| (gateway, listener)));
        }
        for (gateway, hosts) in self.hosts.diff(&other.hosts, TlsHostIndex::same) {
            let hosts = hosts.diff(&other.hosts.get(gateway).cloned().unwrap_or_default(), Arc::ptr_eq);
            found.extend(hosts.into_iter().filter_map(|(_, claims)| Some((gateway, &claims.first()?.1))));
        }
        found
    }

    /// The referenced certificates and trust bundles that are missing, different or unused in `other`.
    pub fn referred_unlike(&self, other: &ListenerRequirements) -> Vec<&Key> {
        let changed = self.referred.diff(&other.referred, Arc::ptr_eq).into_iter().map(|(key, _)| key);
        let is_same =
            |key: &&Key| self.referred.get(*key).zip(other.referred.get(*key)).is_some_and(|(a, b)| Arc::ptr_eq(a, b));
        changed.chain(self.used_unlike(other, |it| &it.references).into_iter().filter(is_same)).collect()
    }

    /// Public key hashes of the private keys that `self` needs and `other` does not.
    pub fn keys_unlike(&self, other: &ListenerRequirements) -> BTreeSet<[u8; 32]> {
        self.used_unlike(other, |it| &it.keys).into_iter().copied().collect()
    }

    /// The entries of an index that this node uses in `self` and not in `other`.
    fn used_unlike<K: Hash + Eq + Clone>(&self, other: &Self, index: fn(&Self) -> &SharedMap<K, Users>) -> Vec<&K> {
        let mut found = if Arc::ptr_eq(&self.node_sets, &other.node_sets) {
            index(self).diff(index(other), |a, b| a == b)
        } else {
            index(self).iter().collect()
        };
        found.retain(|&(key, users)| self.serves_any(Some(users)) && !other.serves_any(index(other).get(key)));
        found.into_iter().map(|(key, _)| key).collect()
    }

    fn serves_any(&self, users: Option<&Users>) -> bool {
        users.into_iter().flatten().any(|(gateway, _)| self.node_sets.serves(gateway))
    }

    pub(super) fn users_of_key(&self, hash: &[u8; 32]) -> impl Iterator<Item = &Key> {
        self.keys.get(hash).into_iter().flatten().map(|(gateway, _)| gateway)
    }

    /// Whether no Gateway or node set changed between the two.
    pub fn has_gateways_of(&self, other: &ListenerRequirements) -> bool {
        self.gateways.same(&other.gateways) && Arc::ptr_eq(&self.node_sets, &other.node_sets)
    }

    /// Whether the private key with this public key hash is needed.
    pub fn needs_key(&self, hash: &[u8; 32]) -> bool {
        self.serves_any(self.keys.get(hash))
    }

    /// Returns a certificate if it exists and this node uses it.
    pub fn certificate(&self, key: &Key) -> Option<&Certificate> {
        as_certificate(self.referred.get(key)?).filter(|_| self.serves_any(self.references.get(key)))
    }

    /// All referenced certificates, in no particular order.
    pub(super) fn certificates(&self) -> impl Iterator<Item = (&Key, &Certificate)> {
        self.referred.iter().filter_map(|(key, resource)| Some((key, as_certificate(resource)?)))
    }

    /// The TLS host of a Gateway that matches a name most specifically.
    pub(super) fn tls_host(&self, gateway: &Key, name: &str) -> Option<&Listener> {
        let hosts = self.hosts.get(gateway)?;
        let named = match name.find('.') {
            // The first label is empty, so no wildcard matches.
            Some(0) => None,
            dot => hosts.get(name).or_else(|| hosts.get(&name[dot?..])),
        };
        Some(&named.or_else(|| hosts.get(""))?.first()?.1)
    }

    /// Adds, replaces or removes a Gateway. `here` holds all existing certificates and trust bundles.
    pub(super) fn put_gateway(&mut self, key: &Key, gateway: Option<&Gateway>, here: &Certificates) {
        let versions = self.host_versions(key);
        let now = gateway.map(|gateway| {
            let listeners = gateway.listeners.iter().filter(|listener| listener.protocol.ends_tls());
            let references = gateway.listeners.iter().flat_map(Listener::references).cloned().collect();
            Arc::new(GatewayTlsNeeds { listeners: listeners.cloned().map(Arc::new).collect(), references })
        });
        let before = self.gateways.set(key.clone(), now.clone());
        if self.host_versions(key) != versions {
            self.update_host_versions(key);
        }
        let [before, now] = [&before, &now].map(|one| one.as_ref().map_or(&[][..], |one| &one.references));
        self.refer(key, before, now, here);
    }

    /// The TLS versions of a Gateway's TLS hosts: those of the listener that they share.
    fn host_versions(&self, gateway: &Key) -> TlsVersions {
        let mut listeners = self.gateways.get(gateway).into_iter().flat_map(|needs| &needs.listeners);
        listeners.find(|listener| listener.name == TlsHost::LISTENER).map(|it| it.versions).unwrap_or_default()
    }

    fn update_host_versions(&mut self, gateway: &Key) {
        let Some(before) = self.hosts.get(gateway).cloned() else { return };
        let (mut hosts, versions) = (before.clone(), self.host_versions(gateway));
        for (end, claims) in before.iter() {
            let claims = claims.iter().map(|(namespace, listener)| {
                (Arc::clone(namespace), Arc::new(Listener { versions, ..Listener::clone(listener) }))
            });
            hosts.set(end.clone(), Some(claims.collect()));
        }
        self.hosts.set(gateway.clone(), Some(hosts));
    }

    /// Adds, replaces or removes a TLS host. It is ignored if its key does not name a host.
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
            let versions = self.host_versions(&gateway);
            let listener = Listener { name, hostname, certificates, versions, ..TlsHost::listener() };
            let at = claims.partition_point(|(namespace, _)| *namespace < key.namespace);
            claims.insert(at, (Arc::clone(&key.namespace), Arc::new(listener)));
        }
        hosts.set(end, (!claims.is_empty()).then(|| claims.into()));
        self.hosts.set(gateway.clone(), (!hosts.is_empty()).then_some(hosts));
        let before = before.first().map_or(&[][..], |(_, listener)| &listener.certificates);
        self.refer(&gateway, before, host.map_or(&[], |host| &host.certificates), here);
    }

    /// Records the client certificates for the backends of a resource. Nothing is copied unless they changed.
    pub(super) fn put_backends(this: &mut Arc<Self>, key: &Key, resource: Option<&Resource>, here: &Certificates) {
        let presented = |tls: Option<&BackendTls>| tls?.client_certificate.clone();
        let now: Vec<Key> = match resource {
            Some(Resource::Service(service)) => {
                service.ports.iter().filter_map(|port| presented(port.tls.as_ref())).collect()
            }
            Some(other) => {
                let outside = other.targets().into_iter().filter_map(|target| match target {
                    BackendTarget::External(target) => presented(target.tls.as_ref()),
                    _ => None,
                });
                let own = if let Resource::Gateway(it) = other { it.client_certificate.clone() } else { None };
                outside.chain(own).collect()
            }
            None => Vec::new(),
        };
        if this.backends.get(key).map_or(&[][..], |before| &before[..]) != now.as_slice() {
            let this = Arc::make_mut(this);
            let before = this.backends.set(key.clone(), (!now.is_empty()).then(|| now.as_slice().into()));
            this.refer(&Gateway::all(), before.as_deref().unwrap_or_default(), &now, here);
        }
    }

    /// Refreshes a certificate or trust bundle after it changed, or after it gained its first or lost its last
    /// reference.
    pub(super) fn refresh(&mut self, key: &Key, here: &Certificates) {
        let now = self.references.get(key).and_then(|_| here.get(key));
        let before = self.referred.set(key.clone(), now.cloned());
        for (resource, by) in [(now, 1), (before.as_ref(), -1)] {
            if let Some(certificate) = resource.and_then(|resource| as_certificate(resource)) {
                for (user, references) in self.references.get(key).into_iter().flatten() {
                    count_user(&mut self.keys, &certificate.key_hash, user, by * *references);
                }
            }
        }
    }

    fn refer(&mut self, user: &Key, before: &[Key], now: &[Key], here: &Certificates) {
        for (key, by) in now.iter().map(|key| (key, 1)).chain(before.iter().map(|key| (key, -1))) {
            if let Some(certificate) = self.referred.get(key).and_then(|resource| as_certificate(resource)) {
                count_user(&mut self.keys, &certificate.key_hash, user, by);
            }
            if count_user(&mut self.references, key, user, by) {
                self.refresh(key, here);
            }
        }
    }
}

/// Adjusts the references of one user. Returns true if there was no user or is none now.
fn count_user<K: Hash + Eq + Clone>(index: &mut SharedMap<K, Users>, key: &K, user: &Key, by: isize) -> bool {
    let Some(users) = index.get_or_default(key) else { return false };
    let was_unused = users.is_empty();
    match users.iter_mut().find(|(known, _)| known == user) {
        Some((_, references)) => *references += by,
        None => users.push((user.clone(), by)),
    }
    users.retain(|(_, references)| *references > 0);
    let is_unused = users.is_empty();
    if is_unused {
        index.remove(key);
    }
    was_unused || is_unused
}

/// Adjusts a reference count. Returns true if the count was zero or is now zero.
pub(super) fn count<K: Hash + Eq + Clone>(counts: &mut SharedMap<K, usize>, key: &K, by: isize) -> bool {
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

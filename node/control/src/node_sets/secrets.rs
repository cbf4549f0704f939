//! Encrypts the secrets in resources for the nodes that use them, because every peer stores every resource on disk.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind, ListenerFilter, NodeSelector, SecretValue};

use super::keys::SealingKeys;
use super::membership::Membership;
use crate::publish::Resources;

/// A Gateway or frontend that needs the secrets of a resource, if that has any.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Use {
    holder: Key,
    gateway: Key,
}

/// A resource that has secrets.
struct Holder {
    plain: Resource,
    /// The sets for which it was last sealed.
    readers: BTreeSet<NodeSelector>,
    /// `None` until this version is sealed.
    generation: Option<String>,
}

#[derive(Default)]
pub(super) struct Secrets {
    holders: HashMap<Key, Holder>,
    /// By the route or Gateway that causes them.
    uses: HashMap<Key, BTreeSet<Use>>,
    /// The number of uses, by holder and then by Gateway.
    gateways: HashMap<Key, BTreeMap<Key, usize>>,
    /// The holders whose readers may have changed.
    stale: BTreeSet<Key>,
    has_sealed: bool,
}

/// False for the numerous kinds that neither have nor use secrets.
pub(super) fn may_concern(kind: Kind) -> bool {
    !matches!(kind, Kind::Service | Kind::Endpoints | Kind::Workload | Kind::Certificate | Kind::TlsHost)
}

impl Secrets {
    /// Takes in a changed resource. One that is retained from the snapshot has sealed secrets, which `open` decrypts.
    pub(super) fn put(&mut self, key: &Key, resource: Option<&mut Resource>, open: impl Fn(&[u8]) -> Option<Vec<u8>>) {
        let readers = self.holders.remove(key).map(|before| before.readers).unwrap_or_default();
        let Some(resource) = resource else { return self.set_uses(key, BTreeSet::new()) };
        let has_secrets = !resource.secrets_mut().is_empty();
        self.set_uses(key, uses(key, resource, has_secrets));
        if !has_secrets {
            return;
        }
        let mut plain = resource.clone();
        for secret in plain.secrets_mut() {
            if let SecretValue::Sealed(sealed) = secret
                && let Some(bytes) = open(sealed)
            {
                *secret = SecretValue::Plain(bytes);
            }
        }
        self.holders.insert(key.clone(), Holder { plain, readers, generation: None });
        self.stale.insert(key.clone());
    }

    fn set_uses(&mut self, user: &Key, now: BTreeSet<Use>) {
        let before = self.uses.remove(user).unwrap_or_default();
        for changed in before.symmetric_difference(&now) {
            let counts = self.gateways.entry(changed.holder.clone()).or_default();
            let count = counts.entry(changed.gateway.clone()).or_default();
            *count = count.saturating_add_signed(if now.contains(changed) { 1 } else { -1 });
            if *count == 0 {
                counts.remove(&changed.gateway);
            }
            if counts.is_empty() {
                self.gateways.remove(&changed.holder);
            }
            self.stale.insert(changed.holder.clone());
        }
        if !now.is_empty() {
            self.uses.insert(user.clone(), now);
        }
    }

    /// Has every holder checked, after a change of the sets or of the generation.
    pub(super) fn invalidate(&mut self) {
        self.stale.extend(self.holders.keys().cloned());
    }

    /// Puts each resource whose content, readers or generation has changed into `pending`, sealed. A secret without a key is
    /// emptied, so that no client is admitted.
    pub(super) fn seal(&mut self, sets: &Membership, keys: &SealingKeys, generation: &str, pending: &mut Resources) {
        let is_first = !std::mem::replace(&mut self.has_sealed, true);
        for key in std::mem::take(&mut self.stale) {
            let Some(holder) = self.holders.get_mut(&key) else { continue };
            let gateways = self.gateways.get(&key).into_iter().flat_map(BTreeMap::keys);
            let mut readers = BTreeSet::from_iter(gateways.clone().filter_map(|it| sets.set_of(it)));
            // A set that drains keeps its secrets, but gains none, such as those of the Gateway's new class.
            let had_it = |set: &&NodeSelector| is_first || holder.readers.iter().any(|it| it.is_all() || it == *set);
            readers.extend(gateways.flat_map(|it| sets.former_sets(it)).filter(had_it).cloned());
            // Once there are sets, no node reads an unused policy, because it may be meant for one of them.
            readers.extend(sets.is_empty().then(NodeSelector::default));
            if holder.readers == readers && holder.generation.as_deref() == Some(generation) {
                continue;
            }
            let mut resource = holder.plain.clone();
            for secret in resource.secrets_mut() {
                if let SecretValue::Plain(bytes) = secret {
                    let sealed = keys.seal(&readers, generation, std::mem::take(bytes));
                    *secret = SecretValue::Sealed(sealed.unwrap_or_default());
                }
            }
            holder.readers = readers;
            holder.generation = Some(generation.to_owned());
            pending.insert(key, Some(resource));
        }
    }
}

fn uses(key: &Key, resource: &Resource, has_secrets: bool) -> BTreeSet<Use> {
    let mut holders = BTreeSet::from_iter(has_secrets.then_some(key));
    let gateways = match resource {
        Resource::Route(route) => {
            holders.extend(route.policies.iter().map(|binding| &binding.policy));
            route.attachments.iter().map(|attachment| &attachment.gateway).collect()
        }
        Resource::Gateway(gateway) => {
            for policies in gateway.listeners.iter().map(|listener| &listener.policies) {
                holders.extend(policies.bindings.iter().map(|binding| &binding.policy));
                holders.extend(policies.filters.iter().filter_map(|filter| match filter {
                    ListenerFilter::Policy(policy) => Some(policy),
                    ListenerFilter::ExternalAuth(_) => None,
                }));
            }
            vec![key]
        }
        _ => Vec::new(),
    };
    let mut all = BTreeSet::new();
    for holder in holders {
        all.extend(gateways.iter().map(|&gateway| Use { holder: holder.clone(), gateway: gateway.clone() }));
    }
    all
}

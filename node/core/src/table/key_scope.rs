//! Which nodes serve a Gateway, and which keys each node may hold.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Table;
use super::node_sets::NodeSets;
use crate::snapshot::{Key, NodeSelector, NodeSet};

impl Table {
    /// The nodes to which a Gateway is limited; `None` if all serve it.
    pub fn node_selector(&self, gateway: &Key) -> Option<&NodeSelector> {
        self.listening.node_sets.selectors.get(gateway)
    }

    /// The set of that selector.
    pub fn node_set(&self, gateway: &Key) -> Option<&Arc<NodeSet>> {
        self.listening.node_sets.sets.get(self.node_selector(gateway)?)
    }

    /// Whether Gateways can differ in their nodes and keys.
    pub fn has_node_sets(&self) -> bool {
        !self.listening.node_sets.selectors.is_empty() || !self.listening.node_sets.sets.is_empty()
    }

    /// Whether a node may act for a Gateway: it is a member of its set, or still drains.
    pub fn is_served_by(&self, gateway: &Key, node: &str) -> bool {
        self.listening.node_sets.is_served_by(gateway, node)
    }

    /// The same for this peer's node.
    pub fn serves(&self, gateway: &Key) -> bool {
        self.listening.node_sets.serves(gateway)
    }

    /// Whether a node may get a private key. No node may get one that this table does not know, and a former member
    /// drains with the listener keys that it has.
    pub fn may_hold_key(&self, node: &str, hash: &[u8; 32]) -> bool {
        self.listening.users_of_key(hash).any(|gateway| self.listening.node_sets.has_member(gateway, node))
            || self.sealing_key() == Some(*hash)
            || self.listening.node_sets.sets.values().any(|set| set.keys.contains(hash) && set.includes(node))
    }

    /// The hashes of all sealing keys that this peer may hold.
    pub fn sealing_keys(&self) -> BTreeSet<[u8; 32]> {
        let index = &self.listening.node_sets;
        let own = index.sets.values().filter(|set| index.is_in(set));
        own.flat_map(|set| set.keys.iter().copied()).chain(self.sealing_key()).collect()
    }

    /// The hashes of the keys for a Gateway's sessions and logins. The first one seals, and all of them open.
    pub fn session_keys(&self, gateway: &Key) -> Vec<[u8; 32]> {
        let index = &self.listening.node_sets;
        let selector = self.node_selector(gateway).cloned().unwrap_or_default();
        let current = index.sets.get(&selector);
        let shared = self.sealing_key().filter(|_| selector.is_all() && current.is_none());
        let own = current.into_iter().chain(index.former_sets(gateway)).filter(|set| index.is_in(set));
        shared.into_iter().chain(own.flat_map(|set| set.keys.iter().copied())).collect()
    }

    /// The hashes of the private keys that this table needs and `before` does not.
    pub fn keys_added_since(&self, before: &Table) -> Vec<[u8; 32]> {
        let mut added = self.listening.keys_unlike(&before.listening);
        added.extend(self.sealing_keys().difference(&before.sealing_keys()));
        added.into_iter().collect()
    }

    pub(super) fn put_node_selector(&mut self, gateway: &Key, selector: Option<&NodeSelector>) {
        if self.node_selector(gateway) != selector {
            let selectors = &mut self.node_sets_mut().selectors;
            selectors.remove(gateway);
            selectors.extend(selector.map(|selector| (gateway.clone(), selector.clone())));
        }
    }

    pub(super) fn node_sets_mut(&mut self) -> &mut NodeSets {
        // A node that leaves a set loses its Gateways' rights on open streams too.
        self.mesh.policies.invalidate();
        Arc::make_mut(&mut Arc::make_mut(&mut self.listening).node_sets)
    }
}

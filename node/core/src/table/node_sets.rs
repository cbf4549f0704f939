//! An index of the node sets, and of the Gateways that are limited to one.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::snapshot::{Key, NodeSelector, NodeSet};

#[derive(Clone, Debug, Default)]
pub(super) struct NodeSets {
    /// This peer's node. A table without one serves everything.
    pub(super) own: Option<Arc<str>>,
    /// By Gateway.
    pub(super) selectors: BTreeMap<Key, NodeSelector>,
    pub(super) sets: BTreeMap<NodeSelector, Arc<NodeSet>>,
    /// The selector of each set's resource.
    resources: BTreeMap<Key, NodeSelector>,
}

impl NodeSets {
    pub(super) fn put_set(&mut self, key: &Key, set: Option<&Arc<NodeSet>>) {
        if let Some(before) = self.resources.remove(key) {
            self.sets.remove(&before);
        }
        if let Some(set) = set {
            self.resources.insert(key.clone(), set.selector.clone());
            self.sets.insert(set.selector.clone(), Arc::clone(set));
        }
    }

    /// The sets that had the Gateway before its selector changed, and still drain.
    pub(super) fn former_sets(&self, gateway: &Key) -> impl Iterator<Item = &Arc<NodeSet>> {
        self.sets.values().filter(move |set| set.leaving_gateways.contains(gateway))
    }

    /// A set that is missing has no node.
    pub(super) fn is_served_by(&self, gateway: &Key, node: &str) -> bool {
        let Some(selector) = self.selectors.get(gateway) else { return true };
        self.sets.get(selector).into_iter().chain(self.former_sets(gateway)).any(|set| set.includes(node))
    }

    /// The same without the nodes that drain.
    pub(super) fn has_member(&self, gateway: &Key, node: &str) -> bool {
        let Some(selector) = self.selectors.get(gateway) else { return true };
        self.sets.get(selector).is_some_and(|set| set.members.contains(node))
    }

    pub(super) fn serves(&self, gateway: &Key) -> bool {
        self.own.as_ref().is_none_or(|node| self.is_served_by(gateway, node))
    }

    pub(super) fn is_in(&self, set: &NodeSet) -> bool {
        self.own.as_ref().is_none_or(|node| set.includes(node))
    }
}

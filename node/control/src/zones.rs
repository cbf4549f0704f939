//! Publishes the zone of each node.

use std::collections::BTreeMap;

use meshgate_api::manifests::node_zone;
use meshgate_core::resource::{Node, Resource};
use meshgate_core::snapshot::{Key, Kind};
use meshgate_wire::{Snapshot, decode_resource};

use crate::node_labels::LabelsByNode;
use crate::publish::Resources;

/// The zone of each node that has a resource, as it is published or pending.
pub(crate) struct Zones(BTreeMap<String, Option<String>>);

impl Zones {
    /// Continues from what the previous leader published.
    pub(crate) fn resume(published: &Snapshot) -> Self {
        let nodes = published.iter().filter(|(key, _)| key.kind == Kind::NODE);
        let zones = nodes.map(|(key, leaf)| match decode_resource(key.kind, &leaf.value) {
            Ok(Resource::Node(node)) => (key.name.to_string(), node.zone.as_deref().map(str::to_owned)),
            _ => (key.name.to_string(), None),
        });
        Zones(zones.collect())
    }

    /// Adds the zones that have changed to `pending`.
    pub(crate) fn update(&mut self, nodes: &LabelsByNode, pending: &mut Resources) {
        let key = |node: &str| Key::new(Kind::NODE, "", node);
        let gone = self.0.extract_if(.., |node, _| nodes.get(node).and_then(node_zone).is_none());
        pending.extend(gone.map(|(node, _)| (key(&node), None)));
        for (node, labels) in nodes {
            let Some(zone) = node_zone(labels) else { continue };
            if self.0.get(node).and_then(Option::as_deref) != Some(zone) {
                let mut zoned = Node::default();
                zoned.zone = Some(zone.into());
                pending.insert(key(node), Some(Resource::Node(zoned)));
                self.0.insert(node.clone(), Some(zone.to_owned()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Labels;

    use super::*;

    fn in_zone(zone: &str) -> Labels {
        Labels::from_iter([("topology.kubernetes.io/zone", zone)])
    }

    #[test]
    fn only_the_nodes_whose_zone_has_changed_are_published() {
        let mut nodes = LabelsByNode::from_iter((0..5000).map(|number| (format!("n{number}"), in_zone("a"))));
        let mut zones = Zones::resume(&Snapshot::default());
        let mut changes = |nodes: &LabelsByNode| {
            let mut pending = Resources::new();
            zones.update(nodes, &mut pending);
            Vec::from_iter(
                pending.iter().map(|(key, now)| format!("{}{}", if now.is_some() { '+' } else { '-' }, key.name)),
            )
        };
        assert_eq!(changes(&nodes).len(), 5000);
        nodes.remove("n1");
        nodes.insert("n2".to_owned(), Labels::default());
        nodes.insert("n3".to_owned(), in_zone("b"));
        nodes.insert("new".to_owned(), in_zone("a"));
        assert_eq!(changes(&nodes), ["-n1", "-n2", "+n3", "+new"]);
        assert!(changes(&nodes).is_empty());
    }
}

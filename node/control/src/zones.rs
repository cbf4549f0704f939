//! Publishes the zone of each node.

use meshgate_api::manifests::node_zone;
use meshgate_core::resource::{Node, Resource};
use meshgate_core::snapshot::{Key, Kind};
use meshgate_wire::{Snapshot, encode_resource};

use crate::node_labels::LabelsByNode;
use crate::publish::Resources;

/// Adds the zones that differ from the published ones to `pending`.
pub(crate) fn update(nodes: &LabelsByNode, published: &Snapshot, pending: &mut Resources) {
    pending.retain(|key, _| key.kind != Kind::NODE);
    pending.extend(published.iter().filter(|(key, _)| key.kind == Kind::NODE).map(|(key, _)| (key.clone(), None)));
    for (node, labels) in nodes {
        let Some(zone) = node_zone(labels) else { continue };
        let mut zoned = Node::default();
        zoned.zone = Some(zone.into());
        let resource = Resource::Node(zoned);
        let key = Key::new(Kind::NODE, "", node);
        if published.get(&key).is_some_and(|leaf| leaf.value == encode_resource(&resource)) {
            pending.remove(&key);
        } else {
            pending.insert(key, Some(resource));
        }
    }
}

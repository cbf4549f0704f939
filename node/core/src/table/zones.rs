//! The zones of this peer and of other nodes.

use super::Table;

impl Table {
    /// This peer's zone: as configured, or else as its Node's label or the endpoints on its node name it.
    pub fn zone(&self) -> Option<&str> {
        self.services.zone()
    }

    /// The zone in a Node's label.
    pub fn zone_of_node(&self, node: &str) -> Option<&str> {
        self.services.node_zones.get(node).map(|zone| &**zone)
    }
}

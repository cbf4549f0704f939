//! The zones of this peer and of other nodes.

use super::{Endpoint, Table};
use crate::snapshot::Transport;

impl Table {
    /// This peer's zone: as configured, or else as its Node's label or the endpoints on its node name it.
    pub fn zone(&self) -> Option<&str> {
        self.services.zone()
    }

    /// The zone of an endpoint: that of its Node, or else the one in its EndpointSlice.
    pub fn zone_of_endpoint(&self, endpoint: &Endpoint, transport: Transport) -> Option<&str> {
        let node = endpoint.node.as_deref();
        let of_node = node.and_then(|node| self.zone_of_node(node));
        of_node.or_else(|| self.services_by(transport).zone_at(node, endpoint.address))
    }

    /// The zone in a Node's label.
    pub fn zone_of_node(&self, node: &str) -> Option<&str> {
        self.services.node_zones.get(node).map(|zone| &**zone)
    }
}

//! Tells the traffic that the mesh captures from what a pod's rules hold only because of an EgressPolicy.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use meshgate_core::snapshot::Transport;

use super::desired::protocol_number;
use crate::network::Exclusion;
use crate::protocol::State;

/// The destinations that a pod's rules capture for the mesh. It repeats `Ruleset::in_scope`.
#[derive(Clone, Debug)]
pub(super) struct MeshScope {
    pub state: Arc<State>,
    /// The pod's own exclusions.
    pub excluded: Vec<Exclusion>,
}

impl MeshScope {
    pub(super) fn contains(&self, to: SocketAddr, transport: Transport) -> bool {
        let holds = |&(first, length): &(IpAddr, u8)| IpNet::new(first, length).is_ok_and(|it| it.contains(&to.ip()));
        let excludes = |exclusion: &Exclusion| {
            exclusion.range.as_ref().is_none_or(holds)
                && exclusion.ports.as_ref().is_none_or(|ports| ports.contains(&to.port()))
                && exclusion.protocol.is_none_or(|protocol| protocol == protocol_number(transport))
        };
        let State { node, excluded, .. } = &*self.state;
        node.ranges.iter().any(holds)
            && !node.bypass.contains(&to.ip())
            && !excluded.iter().chain(&self.excluded).any(excludes)
    }
}

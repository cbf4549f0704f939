//! Gateway addresses: one Service for each Gateway, and its EndpointSlices.
//!
//! The Services have no selector, because selectors do not cross namespaces. Instead, the slices list the nodes on
//! which a Gateway's port is bound. Only the leader writes ([`ServiceWriter`]). The desired state is computed without I/O
//! ([`mod@plan`], [`endpoints`], [`slices`], [`resolve`]).

mod cluster;
mod desired;
mod endpoints;
mod names;
mod ownership;
mod plan;
mod probe;
mod recover;
mod removal;
mod request;
mod resolve;
mod service;
mod slices;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use meshgate_core::compile::Allocations;
use meshgate_core::object::ObjectKind;
use meshgate_core::snapshot::{GatewayAddress, Key, SnapshotId, Transport};

pub use removal::{remove_services, remove_services_in};
pub use resolve::{Address, AddressError, Addresses};
pub use writer::ServiceWriter;

use self::desired::{ExistingObject, ExistingObjects};
use super::view::ObjectsView;
use meshgate_config::{GatewayAddresses, Publish};

/// The published Gateways and the peers that serve them, as this process sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishedState {
    /// The head at which this process's table last changed its epoch or its Gateways.
    pub head: SnapshotId,
    /// The Gateways in that table.
    pub gateways: BTreeMap<Key, PublishedGateway>,
    /// The peers that carry traffic.
    pub peers: Vec<ServingPeer>,
}

/// A published Gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedGateway {
    /// Its address on the nodes.
    pub address: GatewayAddress,
    /// The ports of its listeners, sorted.
    pub ports: Vec<(u16, Transport)>,
    /// The first head with this address and these ports.
    pub since: SnapshotId,
}

/// A peer that carries traffic, described by gossip and by its acknowledgements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServingPeer {
    /// Its node.
    pub node: String,
    /// The node's addresses.
    pub addresses: Vec<IpAddr>,
    /// Gossip considers it alive.
    pub alive: bool,
    /// It reports that it is ready.
    pub ready: bool,
    /// It is shutting down, but still accepts connections for a while.
    pub draining: bool,
    /// The newest head whose listeners it has bound, capped at [`PublishedState::head`]. `None` until it has reported to this
    /// process.
    pub live: Option<SnapshotId>,
    /// Its bind failures: the Gateway, and the socket address if known.
    pub unbound: Vec<(Key, Option<SocketAddr>)>,
}

/// Settings from the configuration file.
#[derive(Clone, Debug)]
pub struct AddressOptions {
    /// How Gateways get addresses.
    pub addresses: GatewayAddresses,
    /// The namespace for the Services of IngressClasses, which are cluster-scoped. The gateway pods run in it.
    pub namespace: String,
    /// The addresses to publish for Gateways that are reached at the nodes.
    pub publish: Publish,
}

/// The Services and EndpointSlices that meshgate created. Those that are unchanged since `before` are not parsed again.
fn present(view: &ObjectsView, before: &ExistingObjects) -> ExistingObjects {
    let objects =
        [ObjectKind::Service, ObjectKind::EndpointSlice].into_iter().flat_map(|kind| view.objects_of_kind(kind));
    let parsed = objects.map(|(name, seen)| {
        let known = before.get(&name).filter(|known| Arc::ptr_eq(&known.seen, &seen)).cloned();
        (name, known.unwrap_or_else(|| Arc::new(ExistingObject::new(seen))))
    });
    parsed.collect()
}

/// The addresses that earlier leaders allocated to Gateways, recovered from the API server.
pub(super) fn allocations(view: &ObjectsView) -> Allocations {
    recover::allocations(&present(view, &ExistingObjects::new()))
}

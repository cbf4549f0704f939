//! Where Gateways are reached: the Service that stands for each of them, and its EndpointSlices.
//!
//! The Services have no selector, because selectors don't cross namespaces: the slices name the nodes
//! on which a Gateway's port is bound. Only the process that leads writes ([`Writer`]); what it wants
//! is decided without the API server ([`plan`], [`nodes`], [`reach`]).

mod endpoints;
mod names;
mod plan;
mod probe;
mod recover;
mod request;
mod resolve;
mod service;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use meshgate_core::compile::Allocations;
use meshgate_core::intent::ObjectKind;
use meshgate_core::snapshot::{GatewayAddress, HeadId, Key, Transport};

pub use resolve::{Address, Addresses, Unreached};
pub use writer::Writer;

use self::plan::Present;
use super::view::ObjectsView;
use meshgate_config::GatewayAddresses;

/// What is published and who serves it, as the process knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scene {
    /// The head at which this process's table came to its epoch, or to its Gateways.
    pub head: HeadId,
    /// Its Gateways.
    pub gateways: BTreeMap<Key, Published>,
    /// The peers that carry traffic.
    pub peers: Vec<Peer>,
}

/// A Gateway that is published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// Its address on the nodes.
    pub address: GatewayAddress,
    /// The ports of its listeners, sorted.
    pub ports: Vec<(u16, Transport)>,
    /// The first head that has them so.
    pub since: HeadId,
}

/// A peer that carries traffic, by what gossip hears of it and what it acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its node.
    pub node: String,
    /// The node's addresses.
    pub addresses: Vec<IpAddr>,
    /// Gossip hears it.
    pub alive: bool,
    /// It says that it serves.
    pub ready: bool,
    /// It is about to end; it accepts connections for a while yet.
    pub draining: bool,
    /// The newest head whose listeners it has bound, at most the scene's; `None` until this process told this one.
    pub live: Option<HeadId>,
    /// What it can't bind: the Gateway, and where, if that is known.
    pub unbound: Vec<(Key, Option<SocketAddr>)>,
}

/// What the operator chose.
#[derive(Clone, Debug)]
pub struct Options {
    /// How Gateways get addresses.
    pub addresses: GatewayAddresses,
    /// Where the Services of IngressClasses stand, which have no namespace.
    pub namespace: String,
}

/// Services and EndpointSlices that this mesh made.
fn present(view: &ObjectsView) -> Present {
    [ObjectKind::Service, ObjectKind::EndpointSlice].into_iter().flat_map(|kind| view.of_kind(kind)).collect()
}

/// Gateways' addresses as earlier leaders gave them, by what the API server shows.
pub(super) fn allocations(view: &ObjectsView) -> Allocations {
    recover::allocations(&present(view))
}

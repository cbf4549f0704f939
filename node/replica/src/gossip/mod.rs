//! Membership and node metadata, spread by gossip with the chitchat library.
//!
//! Gossip is only a hint: a malicious member can delay configuration, but cannot change what is served. Each node signs
//! its metadata, because values are relayed and any member could rewrite another's.

mod admission;
mod announcement;
mod compat;
mod detector;
mod directory;
mod flags;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod members;
mod membership;
mod messages;
mod metadata;
mod metrics;
mod neighbors;
mod pace;
mod reader;
mod rest;
mod round_timer;
mod rounds;
mod runner;
mod sync;
mod transport;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_identity::{NodeIdentity, NodeName};
use tokio::sync::{mpsc, watch};

use announcement::OwnState;
pub use flags::NodeFlags;
pub use members::{MAX_MEMBERS, Member, Members};
pub use metadata::{LeaderClaim, MAX_METADATA_BYTES, NodeMetadata, Roles};
pub use metrics::GossipMetrics;
pub use runner::GossipRunner;

/// How often a node gossips.
pub const INTERVAL: Duration = Duration::from_millis(200);
/// Capacity of the queue of [`GossipHandle::introduce`].
const INTRODUCTIONS: usize = 64;
/// Capacity of the queue of messages about the directory.
const EVENTS: usize = 256;

/// Configuration of gossip.
#[derive(Clone, Debug)]
pub struct GossipConfig {
    /// The node's identity, which names the mesh and signs the metadata.
    pub identity: NodeIdentity,
    /// The address at which peers reach this node, which is that of its tunnel.
    pub gossip_addr: SocketAddr,
    /// The seed addresses.
    pub seeds: Vec<SocketAddr>,
    /// The gossip interval, which is [`INTERVAL`] outside tests.
    pub interval: Duration,
}

/// A handle for publishing this node's metadata and reading the member list. Cheap to clone.
#[derive(Clone)]
pub struct GossipHandle {
    own: Arc<watch::Sender<OwnState>>,
    members: watch::Receiver<Arc<Members>>,
    introduce: mpsc::Sender<SocketAddr>,
    metrics: GossipMetrics,
}

impl GossipHandle {
    /// Creates the handle and the runner that drives it. Messages on `outgoing` and `incoming` carry the other side's
    /// gossip address, and incoming ones also its authenticated node name.
    pub fn start(
        config: GossipConfig,
        outgoing: mpsc::Sender<(SocketAddr, Bytes)>,
        incoming: mpsc::Receiver<(SocketAddr, NodeName, Bytes)>,
        facts: NodeMetadata,
    ) -> (GossipHandle, GossipRunner) {
        let metrics = GossipMetrics::default();
        let (own, published) = watch::channel(OwnState { metadata: facts, zone: 0, flags: NodeFlags::default() });
        let (seen, members) = watch::channel(Arc::default());
        let (introduce, introduced) = mpsc::channel(INTRODUCTIONS);
        let rounds = rounds::Rounds::new(config.gossip_addr, config.interval);
        let (to_runner, events) = mpsc::channel(EVENTS);
        let transport = transport::Channels::new(outgoing, incoming, to_runner, rounds, metrics.clone());
        let runner = GossipRunner::new(config, transport, events, published, seen, introduced, metrics.clone());
        (GossipHandle { own: Arc::new(own), members, introduce, metrics }, runner)
    }

    /// Updates this node's metadata. A change is pushed to peers at once, except a new head in a large mesh.
    pub fn publish(&self, change: impl FnOnce(&mut NodeMetadata)) {
        self.update(|own| change(&mut own.metadata));
    }

    /// Sets this node's zone, in which it has most of its neighbors.
    pub fn set_zone(&self, zone: &str) {
        self.update(|own| own.zone = directory::hash(zone.as_bytes()) as u32);
    }

    /// Like [`GossipHandle::publish`], for this node's flags.
    pub fn set_flags(&self, flags: NodeFlags) {
        self.update(|own| own.flags = flags);
    }

    fn update(&self, change: impl FnOnce(&mut OwnState)) {
        self.own.send_if_modified(|own| {
            let before = own.clone();
            change(own);
            *own != before
        });
    }

    /// Subscribes to the member list, which includes this node and recently dead instances.
    pub fn members(&self) -> watch::Receiver<Arc<Members>> {
        self.members.clone()
    }

    /// The minimum time between an update and the announcement of a new head. Without neighbors, every member verifies
    /// every announcement, so the time grows with the mesh. It is short on a node that is `urgent` because others
    /// compare themselves with it.
    pub fn head_pause(&self, urgent: bool) -> Duration {
        let members = self.members.borrow();
        match urgent {
            true => pace::Pace(1).head_pause(),
            false if members.has_old_heads() => pace::NEIGHBORS_HEAD_PAUSE,
            false => pace::Pace(members.alive().count()).head_pause(),
        }
    }

    /// Starts an exchange with a peer that was discovered some other way. The request is dropped if the queue is full.
    pub fn introduce(&self, address: SocketAddr) {
        let _ = self.introduce.try_send(address);
    }

    /// Gossip's metrics.
    pub fn metrics(&self) -> &GossipMetrics {
        &self.metrics
    }
}

impl fmt::Debug for GossipHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GossipHandle").field("members", &self.members.borrow().all().len()).finish_non_exhaustive()
    }
}

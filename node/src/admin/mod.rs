//! The operator's interfaces: the admin API ([`service`]), and metrics and health ([`http`]).
//!
//! Responses come from this peer's own memory, so that inspection works during an outage. Calls that only the leader
//! can serve ([`leader`]) are forwarded to it over the replication service, and calls about the whole mesh
//! ask every peer in the same way.

pub(crate) mod ambient;
mod backends;
mod certificates;
mod edits;
mod egress;
mod fan_out;
pub(crate) mod heads;
pub mod http;
pub(crate) mod inspect;
pub mod leader;
mod mesh_health;
pub(crate) mod metrics;
mod names;
mod objects;
mod peers;
mod resources;
mod routes;
pub mod service;
pub(crate) mod socket;
mod table_findings;
#[cfg(test)]
mod testing;
pub(crate) mod traffic;
mod unserved;
mod wait_target;

#[doc(hidden)]
pub use crate::compat::admin::*;
pub use peers::short_root;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use meshgate_ambient::peer::CapturedPods;
use meshgate_control::LeaderHandle;
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_core::table::Sender;
use meshgate_dataplane::proxy::Totals;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_replica::gossip::{LeaderClaim, Members};
use meshgate_replica::replicate::{Applied, Followers, MeshRpcClient};
use meshgate_wire::LeaderVerifier;
use tokio::sync::watch;
use tonic::Status;

use self::leader::LeaderService;

/// The `transport` of a tunnel without a connection.
pub(crate) const NO_TRANSPORT: &str = "none";

/// The readiness check of a peer.
pub trait Readiness: Send + Sync {
    /// Why the peer is not ready; `None` when it is.
    fn not_ready(&self) -> Option<String>;
}

/// The data plane state that the admin API shows.
pub trait DataPlaneInfo: Send + Sync {
    /// Sockets of Gateways, bound or failed.
    fn bound(&self) -> Vec<pb::Bound>;
    /// The tunnel to a node, if there is one.
    fn tunnel(&self, node: &NodeName) -> Option<pb::Tunnel>;
    /// Requests since the start.
    fn totals(&self) -> Totals;
    /// This node and its enrolled pods. Empty without the ambient mesh.
    fn enrolled_pods(&self) -> pb::ListPodsResponse {
        pb::ListPodsResponse::default()
    }
    /// The pods that are captured on this node.
    fn captured_pods(&self) -> CapturedPods {
        CapturedPods::default()
    }
    /// What the helper says about this node. Empty without the ambient mesh.
    fn node_status(&self) -> pb::NodeStatus {
        pb::NodeStatus::default()
    }
    /// Whether this peer knows that an endpoint of a Service's port fails its health check.
    fn is_unhealthy(&self, _service: &Key, _port: u16, _endpoint: SocketAddr) -> bool {
        false
    }
    /// The rules that have failed recently on this peer. `wanted` selects by route and generation.
    fn route_failures(&self, _wanted: &dyn Fn(&Key, u64) -> bool) -> pb::ListRouteFailuresResponse {
        pb::ListRouteFailuresResponse::default()
    }
    /// Sends packets of full size through the tunnel to a node. `from` and `to` are left empty. `None` without tunnels.
    fn probe_tunnel<'a>(&'a self, _node: &'a NodeName) -> BoxFuture<'a, Option<pb::TunnelProbe>> {
        Box::pin(std::future::ready(None))
    }
}

/// The data behind the admin API.
pub struct AdminContext {
    /// This node.
    pub node: NodeName,
    /// When the process started.
    pub started: Instant,
    /// The configuration applied on this peer.
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
    /// The peers that replicate from this one. On the leader, that is the whole mesh.
    pub followers: Followers,
    /// The gossip membership.
    pub members: watch::Receiver<Arc<Members>>,
    /// This process's reconciler, if it has that role.
    pub leader: Option<LeaderHandle>,
    /// Calls the leader.
    pub caller: MeshRpcClient,
    /// Verifies leaders' signatures.
    pub verifier: Arc<dyn LeaderVerifier>,
    /// The readiness check.
    pub readiness: Arc<dyn Readiness>,
    /// The data plane's state.
    pub surroundings: Arc<dyn DataPlaneInfo>,
    /// This peer's settings that decide what it trusts in a client's request.
    pub sender: Sender,
}

impl AdminContext {
    /// The leader as far as this peer knows: this process if it has a valid term, otherwise the live peer that claims
    /// the highest epoch.
    fn leader_claim(&self) -> Option<LeaderClaim> {
        if let Some(term) = self.leader.as_ref().and_then(LeaderHandle::term) {
            return Some(LeaderClaim { epoch: term.epoch, node: self.node.clone(), since_ms: term.since_ms });
        }
        self.members.borrow().leader()
    }

    /// The applied configuration, if there is one yet.
    fn current(&self) -> Option<Arc<Applied>> {
        self.applied.borrow().clone()
    }

    /// The applied configuration, for a call that fails without one.
    fn configured(&self) -> Result<Arc<Applied>, Status> {
        self.current().ok_or_else(|| Status::unavailable("this peer has no configuration yet; retry in a moment"))
    }

    /// The handler of leader-only calls, if this process is a reconciler.
    pub(crate) fn reconciler_service(&self) -> Option<LeaderService> {
        let (followers, members) = (self.followers.clone(), self.members.clone());
        Some(LeaderService { leader: self.leader.clone()?, followers, members })
    }

    /// The same, if this process is the leader now.
    fn leader_service(&self) -> Option<LeaderService> {
        self.reconciler_service().filter(|service| service.leader.term().is_some())
    }
}

/// The settings of a peer that `Explain` needs.
pub(crate) fn sender(config: &meshgate_config::Config) -> anyhow::Result<Sender> {
    let trusted_proxies = config.trusted_proxies()?.into();
    let max_header_bytes = Some(config.max_header_bytes as usize);
    Ok(Sender { address: None, trusted_proxies, keep_underscores: config.underscores_in_headers, max_header_bytes })
}

/// Converts a head ID to its protobuf message.
fn head_to_proto(id: SnapshotId) -> pb::HeadId {
    pb::HeadId { epoch: id.epoch, rev: id.rev }
}

/// Converts a number of items to a protobuf field.
fn count(items: usize) -> u32 {
    u32::try_from(items).unwrap_or(u32::MAX)
}

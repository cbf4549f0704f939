//! Asks other peers for their part of an admin response, over the replication service.
//!
//! Concurrency and time are bounded. A node that is dead, slow or older yields a [`NodeError`], and never fails the
//! whole call.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use meshgate_core::snapshot::feature;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::{ForwardError, ForwardHandler};
use prost::Message;
use tokio::sync::watch;
use tonic::{Request, Status};

use super::AdminContext;
use super::mesh_health::PeersUp;

/// The most nodes that one call asks at a time.
const MAX_NODES_AT_ONCE: usize = 64;

/// How long one node may take to respond.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long all nodes may take. It is shorter than [`CALLER_TIMEOUT`].
const TOTAL_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a caller waits that names no deadline, such as most commands of meshctl.
const CALLER_TIMEOUT: Duration = Duration::from_secs(5);

/// The most that a caller's deadline adds to [`TOTAL_TIMEOUT`].
const MAX_EXTRA_TIME: Duration = Duration::from_secs(16);

/// Timeout for calls forwarded to the leader. A `Wait` gets this on top of its own timeout.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a node's data is missing. It is displayed as a clause that follows the node's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeError {
    Unknown,
    Dead,
    Older,
    Timeout,
    NotAsked,
    /// It was asked so late that it had less than [`NODE_TIMEOUT`].
    CutShort,
    TooLarge,
    Failed(String),
}

impl NodeError {
    /// The entry for a response's `missing` list.
    pub(super) fn of(&self, node: &NodeName) -> pb::MissingNode {
        pb::MissingNode { node: node.to_string(), problem: self.to_string() }
    }
}

impl fmt::Display for NodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NodeError::Unknown => "is not in the mesh",
            NodeError::Dead => "is unreachable",
            NodeError::Older => "runs an older version",
            NodeError::Timeout => "did not respond in time",
            NodeError::NotAsked => "was not asked, because other nodes used up the time",
            NodeError::CutShort => "had too little time to respond, because other nodes used it up",
            NodeError::TooLarge => "is left out, fully or in part, to limit the size of the response",
            NodeError::Failed(problem) => problem,
        })
    }
}

impl From<ForwardError> for NodeError {
    fn from(error: ForwardError) -> Self {
        match error {
            ForwardError::UnknownMethod(_) => NodeError::Older,
            ForwardError::Timeout => NodeError::Timeout,
            ForwardError::Unavailable(why) => NodeError::Failed(format!("is unreachable ({why})")),
            ForwardError::Invalid(why) => NodeError::Failed(format!("could not report ({why})")),
        }
    }
}

/// Makes calls that every peer serves about its own node.
#[derive(Clone)]
pub(super) struct FanOut {
    pub context: Arc<AdminContext>,
    /// Serves the calls to this node.
    pub local: Arc<dyn ForwardHandler>,
    /// Tells a dead node that gossip has forgotten from one that was never in the mesh.
    pub peers_up: Option<watch::Receiver<PeersUp>>,
    /// Added to [`TOTAL_TIMEOUT`].
    pub extra_time: Duration,
}

/// How much longer than usual a call may take, according to its gRPC deadline.
pub(super) fn extra_time<T>(request: &Request<T>) -> Duration {
    let timeout = request.metadata().get("grpc-timeout").and_then(|value| parse_timeout(value.to_str().ok()?));
    timeout.unwrap_or_default().saturating_sub(CALLER_TIMEOUT).min(MAX_EXTRA_TIME)
}

fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

impl FanOut {
    /// Asks all `nodes`, and yields their reports as they arrive.
    pub(super) fn ask_each<T: Message + Default + 'static>(
        &self,
        nodes: Vec<NodeName>,
        method: &'static str,
        body: Bytes,
    ) -> BoxStream<'static, (NodeName, Result<T, NodeError>)> {
        let (this, deadline) = (self.clone(), Instant::now() + TOTAL_TIMEOUT + self.extra_time);
        let ask = move |node: NodeName| {
            let (this, body) = (this.clone(), body.clone());
            async move {
                let within = deadline.saturating_duration_since(Instant::now()).min(NODE_TIMEOUT);
                match this.ask(&node, method, body, within).await {
                    Err(NodeError::Timeout) if within < NODE_TIMEOUT => (node, Err(NodeError::CutShort)),
                    report => (node, report),
                }
            }
        };
        futures_util::stream::iter(nodes).map(ask).buffer_unordered(MAX_NODES_AT_ONCE).boxed()
    }

    /// Asks one node, which may be this one.
    pub(super) async fn ask<T: Message + Default>(
        &self,
        node: &NodeName,
        method: &str,
        body: Bytes,
        within: Duration,
    ) -> Result<T, NodeError> {
        let report = if *node == self.context.node {
            let report = tokio::time::timeout(within, self.local.forward(node, method, body)).await;
            report.map_err(|_| NodeError::Timeout)??
        } else {
            let is_remembered = self.peers_up.as_ref().is_some_and(|peers| peers.borrow().contains_key(node));
            let address = address_to_ask(&self.context.members.borrow(), node, is_remembered)?;
            if within.is_zero() {
                return Err(NodeError::NotAsked);
            }
            self.context.caller.forward(node, address, method, body, within).await?
        };
        T::decode(report).map_err(|error| NodeError::Failed(format!("sent a malformed report ({error})")))
    }
}

/// The address of a node's replication service, if gossip says that it can report.
fn address_to_ask(members: &Members, node: &NodeName, is_remembered: bool) -> Result<SocketAddr, NodeError> {
    match members.node(node) {
        None if is_remembered => Err(NodeError::Dead),
        None => Err(NodeError::Unknown),
        Some(member) if !member.alive => Err(NodeError::Dead),
        Some(member) if !members.supports(member, feature::NODE_REPORTS) => Err(NodeError::Older),
        Some(member) => Ok(member.facts.sync),
    }
}

/// Forwards a call to the leader.
pub(super) async fn ask_leader<T: Message + Default>(
    context: &AdminContext,
    method: &str,
    body: Vec<u8>,
    within: Duration,
) -> Result<T, Status> {
    let nobody = || Status::unavailable("this peer knows of no leader; retry in a moment");
    let leader = context.leader_claim().ok_or_else(nobody)?.node;
    let address = context.members.borrow().node(&leader).map(|member| member.facts.sync).ok_or_else(nobody)?;
    let response = context.caller.forward(&leader, address, method, body.into(), within).await;
    let response = response.map_err(|error| match error {
        ForwardError::Invalid(reason) => Status::invalid_argument(reason),
        ForwardError::UnknownMethod(_) => Status::unimplemented(format!("the leader {leader} {}", NodeError::Older)),
        ForwardError::Timeout => Status::deadline_exceeded(format!("the leader {leader} did not respond")),
        ForwardError::Unavailable(reason) => {
            Status::unavailable(format!("the leader {leader} is unavailable: {reason}; retry in a moment"))
        }
    })?;
    T::decode(response).map_err(|error| Status::internal(format!("the leader's response is malformed: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::member;

    #[test]
    fn only_a_long_deadline_adds_time_and_only_so_much() {
        let extra = |seconds| {
            let mut request = Request::new(());
            request.set_timeout(Duration::from_secs(seconds));
            extra_time(&request).as_secs()
        };
        assert_eq!([1, 5, 8, 25, 1_000_000].map(extra), [0, 0, 3, 16, 16]);
        assert_eq!(extra_time(&Request::new(())), Duration::ZERO);
        assert_eq!(["", "S", "-1S", "5x", "5\u{e9}"].map(parse_timeout), [None; 5]);
    }

    #[test]
    fn an_older_peer_is_told_from_an_unreachable_one() {
        let unavailable = |why: &str| NodeError::from(ForwardError::Unavailable(why.to_owned()));
        assert_eq!(NodeError::from(ForwardError::UnknownMethod("node_pods".to_owned())), NodeError::Older);
        let mut older = member("older", true);
        older.facts.peer_calls = false;
        let members = Members::of(vec![older, member("dead", false), member("current", true)]);
        let errors = ["older", "dead", "current"].map(|node| address_to_ask(&members, &node.into(), false).err());
        assert_eq!(errors, [Some(NodeError::Older), Some(NodeError::Dead), None]);
        assert!(unavailable("b can't be reached: Connection refused").to_string().starts_with("is unreachable"));
    }
}

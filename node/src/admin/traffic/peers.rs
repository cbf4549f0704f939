//! Keeps one watch open on every gateway, and knows which of them are missing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, SelectAll};
use futures_util::{Stream, StreamExt, TryStreamExt};
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::{DetailedWatchRequest, DetailedWatchResponse};
use meshgate_replica::gossip::Member;
use meshgate_replica::replicate::{DetailedWatchStream, TrafficSource};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use super::deleted::DeletedNodes;
use super::local::LocalTraffic;
use crate::admin::AdminContext;
use crate::admin::fan_out::NodeError;
use crate::admin::mesh_health::{PeersUp, has_left};

/// A peer that sends nothing for this long is missing. It should send something every second.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(4);

/// How long to wait before asking a peer of an older version again.
const OLDER_RETRY: Duration = Duration::from_secs(10);

/// A response, or the problem that ended the watch.
type Update = Result<DetailedWatchResponse, NodeError>;

/// The watches of one call.
pub(super) struct Peers {
    local: LocalTraffic,
    context: Arc<AdminContext>,
    /// Remembers dead gateways for longer than gossip does.
    peers_up: watch::Receiver<PeersUp>,
    request: DetailedWatchRequest,
    only: Option<NodeName>,
    nodes: BTreeMap<NodeName, Peer>,
    updates: SelectAll<BoxStream<'static, (NodeName, Update)>>,
}

struct Peer {
    /// Whether it has neither responded nor failed yet.
    starting: bool,
    /// `None` while it is watching.
    problem: Option<NodeError>,
    /// When it may be asked again. `None` while it has a stream in `updates`.
    retry_at: Option<Instant>,
}

impl Peers {
    /// Prepares to ask all gateways, or `only` one. [`Peers::refresh`] starts the watches.
    pub(super) fn new(
        local: LocalTraffic,
        context: Arc<AdminContext>,
        peers_up: watch::Receiver<PeersUp>,
        request: DetailedWatchRequest,
        only: Option<NodeName>,
    ) -> Self {
        Peers { local, context, peers_up, request, only, nodes: BTreeMap::new(), updates: SelectAll::new() }
    }

    /// Asks new members, retries missing ones and forgets those that have left or were deleted.
    pub(super) fn refresh(&mut self) {
        let (members, now) = (Arc::clone(&self.context.members.borrow()), Instant::now());
        let only = self.only.clone();
        let is_wanted = |member: &Member| {
            let facts = &member.facts;
            match &only {
                Some(only) => *only == facts.node,
                None => facts.roles.gateway && !has_left(member),
            }
        };
        self.nodes.retain(|node, peer| {
            peer.retry_at.is_none() || only.is_some() || members.node(node).is_some_and(is_wanted)
        });
        let peers_up = self.peers_up.borrow().clone();
        for (node, up) in peers_up {
            if !up && only.is_none() && members.node(&node).is_none() {
                let dead = Peer { starting: false, problem: Some(NodeError::Dead), retry_at: Some(now) };
                self.nodes.entry(node).or_insert(dead);
            }
        }
        for member in members.nodes().filter(|member| is_wanted(member)) {
            let node = &member.facts.node;
            let new = Peer { starting: true, problem: Some(NodeError::Timeout), retry_at: Some(now) };
            let peer = self.nodes.entry(node.clone()).or_insert(new);
            if peer.retry_at.is_none_or(|at| at > now) {
                continue;
            }
            if !member.alive {
                (peer.starting, peer.problem) = (false, Some(NodeError::Dead));
                continue;
            }
            peer.retry_at = None;
            let (node, responses) = (node.clone(), self.open(node, member.facts.sync));
            self.updates.push(updates(responses).map(move |update| (node.clone(), update)).boxed());
        }
        if only.is_none() && self.nodes.values().any(|peer| peer.retry_at.is_some()) {
            let deleted = DeletedNodes::of(&self.context);
            self.nodes.retain(|node, peer| peer.retry_at.is_none() || !deleted.explain(node, members.node(node)));
        }
    }

    fn open(&self, node: &NodeName, address: SocketAddr) -> DetailedWatchStream {
        let request = self.request.clone();
        if *node == self.local.node {
            return stream::iter([self.local.open_detailed(node, request)]).try_flatten().boxed();
        }
        let (caller, node) = (self.context.caller.clone(), node.clone());
        stream::once(async move { caller.watch_detailed(&node, address, request).await }).try_flatten().boxed()
    }

    /// Waits for an update from any peer, and returns it if it is a response. Cancellation is safe.
    pub(super) async fn next(&mut self) -> Option<(NodeName, DetailedWatchResponse)> {
        let Some((node, update)) = self.updates.next().await else { return std::future::pending().await };
        let peer = self.nodes.get_mut(&node)?;
        (peer.starting, peer.problem) = (false, update.as_ref().err().cloned());
        if let Some(problem) = &peer.problem {
            peer.retry_at =
                Some(Instant::now() + if *problem == NodeError::Older { OLDER_RETRY } else { Duration::ZERO });
        }
        Some((node, update.ok()?))
    }

    /// Whether some peer has neither responded nor failed yet.
    pub(super) fn is_starting(&self) -> bool {
        self.nodes.values().any(|peer| peer.starting)
    }

    /// The peers that are not watching, and the number that are.
    pub(super) fn coverage(&self) -> (Vec<pb::MissingNode>, u32) {
        let missing = self.nodes.iter().filter_map(|(node, peer)| Some(peer.problem.as_ref()?.of(node)));
        let missing: Vec<_> = missing.collect();
        let watching = u32::try_from(self.nodes.len() - missing.len()).unwrap_or(u32::MAX);
        (missing, watching)
    }
}

/// Passes on a peer's responses. The last item is always the problem that ended them.
fn updates(responses: DetailedWatchStream) -> impl Stream<Item = Update> + Send + 'static {
    stream::unfold(Some(responses), |responses: Option<DetailedWatchStream>| async move {
        let mut responses = responses?;
        let problem = match timeout(STALL_TIMEOUT, responses.next()).await {
            Ok(Some(Ok(response))) => return Some((Ok(response), Some(responses))),
            Ok(Some(Err(status))) => problem_of(&status),
            Ok(None) => NodeError::Failed("is stopping or restarting".to_owned()),
            Err(_) => NodeError::Timeout,
        };
        Some((Err(problem), None))
    })
}

/// The result never repeats the other peer's text.
fn problem_of(status: &Status) -> NodeError {
    match status.code() {
        Code::Unimplemented => NodeError::Older,
        Code::ResourceExhausted => NodeError::Failed("is watched by too many viewers".to_owned()),
        Code::InvalidArgument => NodeError::Failed("does not accept this filter".to_owned()),
        Code::OutOfRange => NodeError::TooLarge,
        _ => NodeError::Dead,
    }
}

//! Keeps one watch open on every gateway, and knows which of them are missing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, SelectAll};
use futures_util::{Stream, StreamExt, TryStreamExt};
use meshgate_core::snapshot::feature;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::{DetailedWatchRequest, DetailedWatchResponse};
use meshgate_replica::gossip::Member;
use meshgate_replica::replicate::{DetailedWatchStream, TrafficSource};
use tokio::sync::{Semaphore, watch};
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

/// The most watches that wait for their first response. Each needs a TLS handshake.
const MAX_OPENING: usize = 128;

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
    opening: Arc<Semaphore>,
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
        let opening = Arc::new(Semaphore::new(MAX_OPENING));
        Peers { local, context, peers_up, request, only, opening, nodes: BTreeMap::new(), updates: SelectAll::new() }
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
            if needed_feature(&self.request).is_some_and(|feature| !members.supports(member, feature)) {
                (peer.starting, peer.problem) = (false, Some(NodeError::Older));
                continue;
            }
            peer.retry_at = None;
            let (node, responses) = (node.clone(), self.open(node, member.facts.sync));
            self.updates
                .push(updates(responses, Arc::clone(&self.opening)).map(move |update| (node.clone(), update)).boxed());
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

/// The feature without which a peer would ignore a part of the request, and report something else.
fn needed_feature(request: &DetailedWatchRequest) -> Option<u32> {
    if request.calls.as_ref().is_some_and(|calls| calls.egress) {
        return Some(feature::EGRESS_POLICIES);
    }
    (!request.outcome_filter.is_empty()).then_some(feature::TAP_OUTCOME_FILTER)
}

/// Passes on a peer's responses. The last item is always the problem that ended them. It holds a permit of `opening`
/// until the first item, and the peer's time runs only from when it has that permit.
fn updates(responses: DetailedWatchStream, opening: Arc<Semaphore>) -> impl Stream<Item = Update> + Send + 'static {
    let start = Some((responses, Some(opening)));
    stream::unfold(start, |state: Option<(DetailedWatchStream, Option<Arc<Semaphore>>)>| async move {
        let (mut responses, opening) = state?;
        let _permit = match opening {
            Some(opening) => opening.acquire_owned().await.ok(),
            None => None,
        };
        let problem = match timeout(STALL_TIMEOUT, responses.next()).await {
            Ok(Some(Ok(response))) => return Some((Ok(response), Some((responses, None)))),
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    #[test]
    fn only_peers_that_know_egress_policies_are_asked_for_outside_calls() {
        let mut request = DetailedWatchRequest::default();
        request.calls = Some(pb::WatchCallsRequest::default());
        assert_eq!(needed_feature(&request), None);
        request.calls.get_or_insert_default().egress = true;
        assert_eq!(needed_feature(&request), Some(feature::EGRESS_POLICIES));
    }

    #[tokio::test(start_paused = true)]
    async fn the_watches_of_5000_peers_open_in_turns_and_none_times_out_while_it_waits() {
        let opening = Arc::new(Semaphore::new(MAX_OPENING));
        let connecting = Arc::new(AtomicUsize::new(0));
        let watch = |_| {
            let connecting = Arc::clone(&connecting);
            let first = async move {
                assert!(connecting.fetch_add(1, Relaxed) < MAX_OPENING);
                tokio::time::sleep(STALL_TIMEOUT / 2).await;
                connecting.fetch_sub(1, Relaxed);
                Ok(DetailedWatchResponse::default())
            };
            updates(stream::once(first).boxed(), Arc::clone(&opening)).take(1).boxed()
        };
        let first_updates: Vec<Update> = stream::select_all((0..5000).map(watch)).collect().await;
        assert_eq!(first_updates.iter().flatten().count(), 5000);
    }
}

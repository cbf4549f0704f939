//! UDP flows. All datagrams of a flow go to the same endpoint, until it leaves its Service. An enrolled pod's flow
//! also moves when the endpoint changes its mode, and when its peer returns.

mod migration;
mod path;

pub(crate) use migration::return_queued;
pub(crate) use path::OldPath;

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_core::snapshot::{MeshMode, SnapshotId};
use meshgate_http::relay::{Flow, FlowMessage, RelayedBytes, flow_interrupted};
use meshgate_identity::NodeName;
use meshgate_runtime::ip_fields::IpFields;
use tokio::sync::mpsc;

use super::connect::{Candidate, ConnectError, Search, tunnel_error};
use super::session::Layer4Session;
use crate::proxy::policy::authorization::Leg;
use crate::proxy::policy::permits::Permit;
use crate::proxy::reason::{HANDED_OVER, REVOKED};
use crate::proxy::telemetry::metrics::{OK, Via};
use crate::proxy::transport::inside::{dial_udp_from, enter_udp};
use crate::proxy::upstream::attempt::AttemptError;
use crate::proxy::upstream::failure::Failure;
use path::{FlowPath, PathKind};

/// How often a flow that has fallen back to plain text tries the tunnel.
const TUNNEL_RETRY: Duration = Duration::from_secs(2);

/// How long the flow of a pod that is gone stays open, because its end could overtake its last datagrams in the tunnel.
const LINGER: Duration = Duration::from_secs(1);

const BROKEN: &str = "upstream_broken";

/// The client's side of a flow.
pub(crate) trait FlowClient {
    /// The next message, or `None` at the end of the flow. Cancellation is safe.
    fn next(&mut self) -> impl Future<Output = Option<FlowMessage>> + Send;

    /// Takes back the last datagram before [`FlowOutcome::Moved`], for the next session.
    fn put_back(&mut self, _: FlowMessage) {}

    /// Reads a path that the flow has left, beside its next one. By default its late replies are dropped.
    fn keep_reading(&mut self, _: OldPath) {}

    /// Whether the flow is a conversation, which keeps its place when there are too many.
    fn is_established(&self) -> bool {
        false
    }

    /// Sends a datagram by the pod network, with the client's own port. Returns false if that is not possible.
    fn pass(&self, _: &FlowMessage) -> bool {
        false
    }
}

impl FlowClient for mpsc::Receiver<Bytes> {
    async fn next(&mut self) -> Option<FlowMessage> {
        self.recv().await.map(FlowMessage::from)
    }
}

/// How a flow's session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlowOutcome {
    /// The client is done, or nothing would get through.
    Ended,
    /// The port is closed, or the Service has no endpoint.
    Refused,
    /// The path is gone. Further datagrams need a new session.
    Moved,
}

/// What a flow has done so far.
struct Progress {
    moved: RelayedBytes,
    has_reply: bool,
    /// Until the pod replies, the last datagram is kept so that it can be sent to another endpoint.
    last: Option<FlowMessage>,
    outcome: FlowOutcome,
}

impl Progress {
    fn add_reply(&mut self, bytes: u64) {
        self.moved.received += bytes;
        self.has_reply |= bytes > 0;
        self.last = None;
    }
}

/// Why a path is given up.
enum PathEnd {
    /// The client has nothing more to send.
    ClientDone,
    /// Policies deny the flow, or one of its pods is gone.
    Revoked,
    /// The next process of this node has the flow.
    HandedOver,
    /// A new session would take another path.
    Outdated,
    Failed(io::Error),
    /// The endpoint's peer is back.
    Replaced(Box<dyn Flow>),
}

impl Layer4Session {
    /// Forwards a client's datagrams until `incoming` closes, or the pod fails or leaves its Service. `back` is called
    /// with each datagram from the pod.
    pub async fn flow(self, mut incoming: mpsc::Receiver<Bytes>, back: impl Fn(&[u8])) {
        self.serve_flow(&mut incoming, move |payload, _| back(payload)).await;
    }

    /// Like [`Layer4Session::flow`], for any client.
    pub(crate) async fn serve_flow(self, client: &mut impl FlowClient, back: impl Fn(&[u8], IpFields)) -> FlowOutcome {
        self.serve_flow_on(None, client, back).await
    }

    /// `adopted` is the path that the flow had in another process.
    async fn serve_flow_on(
        mut self,
        adopted: Option<Box<(FlowPath, Candidate)>>,
        client: &mut impl FlowClient,
        back: impl Fn(&[u8], IpFields),
    ) -> FlowOutcome {
        let mut progress = Progress {
            moved: RelayedBytes::default(),
            has_reply: adopted.is_some(),
            last: None,
            outcome: FlowOutcome::Ended,
        };
        let reason = self.carry(adopted, client, &back, &mut progress).await.unwrap_or_else(|error| {
            if matches!(error, ConnectError::Failed(Failure::NoEndpoints)) {
                progress.outcome = FlowOutcome::Refused;
            }
            error.reason()
        });
        self.ends(reason, progress.moved);
        progress.outcome
    }

    async fn carry(
        &mut self,
        adopted: Option<Box<(FlowPath, Candidate)>>,
        client: &mut impl FlowClient,
        back: &impl Fn(&[u8], IpFields),
        progress: &mut Progress,
    ) -> Result<&'static str, ConnectError> {
        let mut search = self.begin_search();
        let (mut path, mut next) = match adopted {
            Some(adopted) => *adopted,
            None => self.find(&mut search).await.inspect(|(_, next)| self.record_success(&mut search, next))?,
        };
        loop {
            progress.outcome = FlowOutcome::Ended;
            let permit = self.permit(&next);
            let denial = permit.denial();
            let mut revoked = self.revoked(permit, &path);
            let end = self.follow(&mut path, &next, &mut revoked, client, back, progress).await;
            if let Some(linger) = self.linger(&end, &next) {
                Box::pin(denial.run_until_cancelled(path.pass_last_replies(linger, back, progress))).await;
            }
            let error = match end {
                PathEnd::ClientDone => return Ok(if progress.has_reply { OK } else { "unanswered" }),
                PathEnd::Revoked => return Ok(REVOKED),
                PathEnd::HandedOver => return Ok(HANDED_OVER),
                PathEnd::Outdated => {
                    client.keep_reading(OldPath { path, revoked });
                    progress.outcome = FlowOutcome::Moved;
                    return Ok(OK);
                }
                PathEnd::Replaced(flow) => {
                    client.keep_reading(OldPath { path, revoked });
                    next.via = Via::Tunnel;
                    next.leg = Leg::Any;
                    path = FlowPath::new(PathKind::Indirect(flow), &next);
                    self.record_attempt(&next.endpoint, next.via);
                    continue;
                }
                PathEnd::Failed(error) => error,
            };
            tracing::debug!(endpoint = %next.endpoint.address, %error, "UDP endpoint is unreachable");
            if error.kind() == ErrorKind::ConnectionRefused {
                progress.outcome = FlowOutcome::Refused;
            } else if self.pod.is_some() && progress.moved.sent > 0 {
                // The last datagram may have arrived, and must not be repeated.
                progress.outcome = FlowOutcome::Moved;
                return Ok(BROKEN);
            }
            if progress.has_reply {
                // The client's next datagram starts a new flow, which picks an endpoint again.
                return Ok(BROKEN);
            }
            self.record_failure(&mut search, next, AttemptError::Refused("connect"));
            (path, next) = self.find(&mut search).await?;
            if let Some(datagram) = progress.last.clone()
                && path.send(datagram).await.is_err()
            {
                return Ok(BROKEN);
            }
        }
    }

    /// Relays datagrams on one path.
    async fn follow(
        &self,
        path: &mut FlowPath,
        next: &Candidate,
        revoked: &mut BoxFuture<'static, ()>,
        client: &mut impl FlowClient,
        back: &impl Fn(&[u8], IpFields),
        progress: &mut Progress,
    ) -> PathEnd {
        let mut checked = next.head;
        let may_pass = next.via == Via::Fallback && next.endpoint.address == self.info.dialled;
        let mut tunnel = std::pin::pin!(self.tunnel_returns(next));
        let mut turns = self.movable.as_ref().map(|movable| movable.migration.turns()).unwrap_or_default();
        loop {
            let went = tokio::select! {
                message = client.next() => match message {
                    None => return PathEnd::ClientDone,
                    Some(FlowMessage::PortClosed) => path.send(FlowMessage::PortClosed).await,
                    Some(datagram) if self.is_outdated(next, &mut checked) => {
                        client.put_back(datagram);
                        return PathEnd::Outdated;
                    }
                    Some(datagram) => {
                        progress.moved.sent += datagram.payload().map_or(0, Bytes::len) as u64;
                        if may_pass && client.pass(&datagram) {
                            continue;
                        }
                        // An address has no other endpoint.
                        progress.last = (!progress.has_reply && self.chosen.resolved.is_none()).then(|| datagram.clone());
                        path.send(datagram).await
                    }
                },
                came = path.receive(back) => came.map(|bytes| progress.add_reply(bytes)),
                flow = &mut tunnel => return PathEnd::Replaced(flow),
                turn = turns.next() => {
                    if !Box::pin(self.hand_over(turn, path, next, client.is_established())).await {
                        continue;
                    }
                    Box::pin(path.pass_last_datagrams(client, back, next.via, &mut progress.moved)).await;
                    return PathEnd::HandedOver;
                }
                () = &mut *revoked => return PathEnd::Revoked,
            };
            if let Err(error) = went {
                return PathEnd::Failed(error);
            }
        }
    }

    /// How long to wait for further replies at the end of a path. `None` if even those that wait are not wanted.
    fn linger(&self, end: &PathEnd, next: &Candidate) -> Option<Duration> {
        let is_pod_gone = || self.pod.as_ref().is_some_and(|pod| pod.ended.is_cancelled());
        match end {
            PathEnd::ClientDone => (next.via == Via::Tunnel && is_pod_gone()).then_some(LINGER),
            PathEnd::HandedOver => None,
            PathEnd::Revoked | PathEnd::Outdated | PathEnd::Replaced(_) | PathEnd::Failed(_) => Some(Duration::ZERO),
        }
    }

    /// Resolves when the flow must end.
    fn revoked(&self, permit: Permit, path: &FlowPath) -> BoxFuture<'static, ()> {
        if self.pod.is_none() {
            return Box::pin(async move { permit.revoked().await });
        }
        let mut events = permit.into_interruptions(self.local.context());
        if path.has_socket() {
            events.deny_when_pod_leaves();
        }
        Box::pin(flow_interrupted(events))
    }

    /// Whether the flow must take another path. `checked` is the revision that was looked at last.
    fn is_outdated(&self, next: &Candidate, checked: &mut SnapshotId) -> bool {
        if self.local.context().table.load().head() == *checked {
            return false;
        }
        let table = self.local.table();
        *checked = table.head();
        let address = next.endpoint.address;
        let is_listed = self.port(&table).is_some_and(|port| port.endpoints.iter().any(|it| it.address == address));
        if self.pod.is_none() {
            // As with kube-proxy, a terminating pod keeps its flows for as long as it serves.
            let serving = || table.serving_endpoints(&self.chosen.service, self.chosen.port);
            return !is_listed && !serving().iter().any(|it| !it.ready && it.endpoint.address == address);
        }
        let is_new_service =
            self.chosen.resolved.is_some() && table.service_port_at(address, self.info.protocol.transport()).is_some();
        let is_enrolled = table.mesh_mode(address.ip()) != MeshMode::Off;
        let has_other_way = match next.via {
            Via::Fallback => !is_enrolled,
            via => self.way(&mut next.endpoint.clone(), false, &table).via != via,
        };
        !is_listed || is_new_service || has_other_way
    }

    /// Opens a tunnel flow for an enrolled pod's flow that reaches another enrolled pod in plain text.
    async fn tunnel_returns(&self, next: &Candidate) -> Box<dyn Flow> {
        let Some(node) = next.endpoint.node.as_ref().filter(|_| next.leg == Leg::OutOfPod) else {
            return std::future::pending().await;
        };
        let node = NodeName(Arc::clone(node));
        loop {
            tokio::time::sleep(TUNNEL_RETRY).await;
            if self.way(&mut next.endpoint.clone(), false, &self.local.table()).via == Via::Tunnel
                && let Ok(flow) = self.local.context().remote.flow(&node, self.header(next)).await
            {
                return flow;
            }
        }
    }

    /// Picks an endpoint and opens a path to it.
    async fn find(&mut self, search: &mut Search) -> Result<(FlowPath, Candidate), ConnectError> {
        loop {
            let next = self.next_candidate(search).await?;
            match self.path(&next).await {
                Ok(way) => return Ok((FlowPath::new(way, &next), next)),
                Err(error) => self.record_failure(search, next, error),
            }
        }
    }

    async fn path(&self, next: &Candidate) -> Result<PathKind, AttemptError> {
        let context = self.local.context();
        match (next.via, &next.endpoint.node) {
            (Via::Tunnel, Some(node)) => {
                let node = NodeName(Arc::clone(node));
                let flow = context.remote.flow(&node, self.header(next)).await;
                flow.map(PathKind::Indirect).map_err(|error| tunnel_error(&error))
            }
            _ => {
                if let Some(flow) = enter_udp(next.inside.as_deref(), next.endpoint.address, context.source).await {
                    return Ok(PathKind::Indirect(flow));
                }
                let dialled = dial_udp_from(next.inside.as_deref(), next.endpoint.address, context.source).await;
                let (socket, _permit) = dialled.map_err(|error| AttemptError::of_dial(&error))?;
                Ok(PathKind::Direct { socket, _permit })
            }
        }
    }
}

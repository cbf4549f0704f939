//! UDP flows. All datagrams of a flow go to the same endpoint. An enrolled pod's flow moves when that endpoint
//! leaves its Service or changes its mode, and when its peer returns.

mod migration;

pub(crate) use migration::return_queued;

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::snapshot::{MeshMode, SnapshotId};
use meshgate_http::relay::{Flow, FlowMessage, RelayedBytes, datagrams, flow_interrupted};
use meshgate_identity::NodeName;
use meshgate_runtime::ip_fields::IpFields;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

use super::connect::{Candidate, ConnectError, Search, tunnel_error};
use super::session::Layer4Session;
use crate::proxy::policy::authorization::Leg;
use crate::proxy::reason::{HANDED_OVER, REVOKED};
use crate::proxy::telemetry::metrics::{OK, Via};
use crate::proxy::transport::inside::{dial_udp_from, enter_udp};
use crate::proxy::transport::socket::UdpPermit;
use crate::proxy::upstream::attempt::AttemptError;
use crate::proxy::upstream::failure::Failure;

/// The largest UDP datagram.
const MAX_DATAGRAM: usize = 65_535;

/// The most datagrams from a pod that are forwarded in one batch.
const BATCH: usize = 32;

/// How often a flow that has fallen back to plain text tries the tunnel.
const TUNNEL_RETRY: Duration = Duration::from_secs(2);

/// How long the flow of a pod that is gone stays open, because its end could overtake its last datagrams in the tunnel.
const LINGER: Duration = Duration::from_secs(1);

/// How long a flow that moves to another endpoint still reads the replies of the old one.
const MOVE_DELAY: Duration = Duration::from_millis(50);

const BROKEN: &str = "upstream_broken";

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; MAX_DATAGRAM].into_boxed_slice());
}

/// The path of a flow to a pod.
struct FlowPath {
    way: PathKind,
    /// The PROXY protocol header that is prepended to each datagram, or empty.
    proxy_header: Vec<u8>,
}

enum PathKind {
    /// A UDP socket that is connected to the pod.
    Direct { socket: UdpSocket, _permit: UdpPermit },
    /// A tunnel flow to the pod's peer, or a flow into an enrolled pod of this node.
    Indirect(Box<dyn Flow>),
}

/// The client's side of a flow.
pub(crate) trait FlowClient {
    /// The next message, or `None` at the end of the flow. Cancellation is safe.
    fn next(&mut self) -> impl Future<Output = Option<FlowMessage>> + Send;

    /// Takes back the last datagram before [`FlowOutcome::Moved`], which only an enrolled pod's flow has.
    fn put_back(&mut self, _: FlowMessage) {}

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
    /// The session is over, with this `reason`.
    Done(&'static str),
    Failed(io::Error),
    /// The endpoint's peer is back.
    Replaced(Box<dyn Flow>),
}

impl Layer4Session {
    /// Forwards a client's datagrams until `incoming` closes. `back` is called with each datagram from the pod.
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
            let error = match self.follow(&mut path, &next, client, back, progress).await {
                PathEnd::Done(reason) => return Ok(reason),
                PathEnd::Failed(error) => error,
                PathEnd::Replaced(flow) => {
                    path.way = PathKind::Indirect(flow);
                    next.via = Via::Tunnel;
                    next.leg = Leg::Any;
                    self.record_attempt(&next.endpoint, next.via);
                    continue;
                }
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
        client: &mut impl FlowClient,
        back: &impl Fn(&[u8], IpFields),
        progress: &mut Progress,
    ) -> PathEnd {
        let mut revoked = std::pin::pin!(self.revoked(next, matches!(path.way, PathKind::Direct { .. })));
        let mut checked = next.head;
        let may_pass = next.via == Via::Fallback && next.endpoint.address == self.info.dialled;
        let mut tunnel = std::pin::pin!(self.tunnel_returns(next));
        let mut turns = self.movable.as_ref().map(|movable| movable.migration.turns()).unwrap_or_default();
        loop {
            let went = tokio::select! {
                message = client.next() => match message {
                    None => break,
                    Some(FlowMessage::PortClosed) => path.send(FlowMessage::PortClosed).await,
                    Some(datagram) if self.is_outdated(next, &mut checked) => {
                        client.put_back(datagram);
                        progress.outcome = FlowOutcome::Moved;
                        tokio::select! {
                            biased;
                            () = path.pass_last_replies(self.last_replies_timeout(next), back, progress) => {}
                            () = &mut revoked => {}
                        }
                        return PathEnd::Done(OK);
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
                    return PathEnd::Done(HANDED_OVER);
                }
                () = &mut revoked => return PathEnd::Done(REVOKED),
            };
            if let Err(error) = went {
                // A send can fail while replies wait.
                path.pass_last_replies(Duration::ZERO, back, progress).await;
                return PathEnd::Failed(error);
            }
        }
        if next.via == Via::Tunnel && self.pod.as_ref().is_some_and(|pod| pod.ended.is_cancelled()) {
            path.pass_last_replies(LINGER, back, progress).await;
        }
        PathEnd::Done(if progress.has_reply { OK } else { "unanswered" })
    }

    /// Resolves when the flow must end.
    fn revoked(&self, next: &Candidate, has_socket: bool) -> impl Future<Output = ()> {
        let permit = self.permit(next);
        async move {
            if self.pod.is_none() {
                return permit.revoked().await;
            }
            let mut events = permit.into_interruptions(self.local.context());
            if has_socket {
                events.deny_when_pod_leaves();
            }
            flow_interrupted(events).await;
        }
    }

    /// How long a flow that moves waits for the replies on its old path. The client's datagrams wait meanwhile, which costs
    /// nothing if they are for a pod that is gone.
    fn last_replies_timeout(&self, next: &Candidate) -> Duration {
        let is_gone = self.local.table().workload(next.endpoint.address.ip()).is_none();
        if is_gone && self.chosen.resolved.is_some() { LINGER } else { MOVE_DELAY }
    }

    /// Whether an enrolled pod's flow would now take another path. `checked` is the revision that was looked at last.
    fn is_outdated(&self, next: &Candidate, checked: &mut SnapshotId) -> bool {
        let Some(table) = self.pod.as_ref().map(|_| self.local.table()) else { return false };
        if std::mem::replace(checked, table.head()) == table.head() {
            return false;
        }
        let address = next.endpoint.address;
        let is_listed = self.port(&table).is_some_and(|port| port.endpoints.iter().any(|it| it.address == address));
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
                Ok(way) => return Ok((FlowPath { way, proxy_header: proxy_header(&next) }, next)),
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

/// The PROXY protocol header for each datagram, or empty if the Service wants none.
fn proxy_header(next: &Candidate) -> Vec<u8> {
    next.proxied.and_then(|ends| ends.of_datagram().ok()).unwrap_or_default()
}

impl FlowPath {
    /// Passes replies on until the path ends, or the time is over.
    async fn pass_last_replies(&mut self, timeout: Duration, back: &impl Fn(&[u8], IpFields), progress: &mut Progress) {
        let passing = async {
            while let Ok(bytes) = self.receive(back).await {
                progress.add_reply(bytes);
            }
        };
        let _ = Box::pin(tokio::time::timeout(timeout, passing)).await;
    }

    async fn send(&mut self, mut message: FlowMessage) -> io::Result<()> {
        if let FlowMessage::Datagram { payload, .. } = &mut message
            && !self.proxy_header.is_empty()
        {
            *payload = [self.proxy_header.as_slice(), payload].concat().into();
        }
        match (&mut self.way, message.payload()) {
            (PathKind::Indirect(flow), _) => flow.send_message(message).await,
            (PathKind::Direct { socket, .. }, Some(payload)) => match socket.send(payload).await {
                // A datagram that is too large for the path is dropped, as UDP allows.
                Err(error) if is_too_large(&error) => Ok(()),
                sent => sent.map(drop),
            },
            (PathKind::Direct { .. }, None) => Ok(()),
        }
    }

    /// Forwards datagrams from the pod and returns their total size. Cancellation is safe.
    async fn receive(&mut self, back: &impl Fn(&[u8], IpFields)) -> io::Result<u64> {
        match &mut self.way {
            PathKind::Direct { socket, .. } => {
                datagrams(socket).await?;
                SCRATCH.with(|scratch| {
                    let Ok(mut scratch) = scratch.try_borrow_mut() else { return Ok(0) };
                    let mut bytes = 0;
                    for _ in 0..BATCH {
                        match socket.try_recv(&mut scratch) {
                            Ok(length) => {
                                bytes += length as u64;
                                back(scratch.get(..length).unwrap_or_default(), IpFields::default());
                            }
                            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                            Err(error) => return Err(error),
                        }
                    }
                    Ok(bytes)
                })
            }
            PathKind::Indirect(flow) => {
                let FlowMessage::Datagram { payload, ip } = flow.receive_message().await? else { return Ok(0) };
                back(&payload, ip);
                Ok(payload.len() as u64)
            }
        }
    }
}

/// Whether the error is EMSGSIZE: the datagram is too large for the path.
fn is_too_large(error: &io::Error) -> bool {
    const EMSGSIZE: i32 = 90;
    error.raw_os_error() == Some(EMSGSIZE)
}

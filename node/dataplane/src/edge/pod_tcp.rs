//! Serves the TCP connections that an enrolled pod opens.
//!
//! The pod's rules hold each SYN. It is passed to the pod network if it leaves the mesh, and otherwise released to the
//! pod's listener once the server has accepted.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use meshgate_ambient::network::{Direction, HeldPacket, PacketQueue};
use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::{MeshMode, Protocol, Transport};
use meshgate_http::relay::{ResetOnDrop, until_client_leaves};

use super::bound::{Accepted, BoundSocket, PodEntrance, original_destination};
use super::captured::refuse;
use super::held_syns::HeldSyn;
use super::pod_share::PodShare;
use super::stats::{OpenConnection, Refusal, count};
use super::worker::Worker;
use super::{layer4, serve};
use crate::proxy::{
    ConnectedSession, Destination, Dialled, Egress, Layer4Session, NotConnected, SessionOrigin, allows_plain_text,
};

/// How long a released SYN may take to become a connection. It never does if the client has given up.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(2);

/// A segment that waits for its verdict.
pub(super) struct Held {
    pub queue: Arc<PacketQueue>,
    pub packet: HeldPacket,
}

/// A connection that a pod is opening.
pub(super) struct Opening {
    pub entrance: Arc<PodEntrance>,
    pub held: Box<Held>,
    pub syn: HeldSyn,
    pub open: OpenConnection,
}

/// What serves a connection.
enum Server {
    /// The routes of a Service port, which respond to each request.
    Routes(Arc<BoundSocket>),
    Pod(Box<ConnectedSession>),
}

impl Held {
    /// The pod's end, which is its identity. A guest has that of its pod. A pod with `NET_RAW` can forge the address.
    fn client(&self, pod: &CapturedPod) -> Option<SocketAddr> {
        let HeldPacket { source, destination, direction, .. } = self.packet;
        let local = if direction == Direction::Incoming { destination } else { source };
        let is_guest = direction == Direction::Forwarded;
        let own = pod.addresses.iter().find(|it| **it == local.ip() || is_guest && it.is_ipv4() == local.is_ipv4())?;
        Some(SocketAddr::new(*own, local.port()))
    }

    fn remote(&self) -> SocketAddr {
        if self.packet.direction == Direction::Incoming { self.packet.source } else { self.packet.destination }
    }

    /// Returns whether the verdict was sent. If not, the segment's sender repeats it.
    pub(super) fn send(&self, verdict: impl FnOnce(&PacketQueue, &HeldPacket) -> std::io::Result<()>) -> bool {
        let HeldPacket { source, destination, .. } = self.packet;
        let sent = verdict(&self.queue, &self.packet);
        sent.inspect_err(|error| tracing::debug!(%source, %destination, %error, "cannot send a held packet")).is_ok()
    }

    /// Gives the verdict on a SYN if EgressPolicies decide about it, or are the only reason for which it is held. Returns
    /// false if it is the mesh's to decide.
    async fn settle_egress(&self, worker: &Worker, pod: &CapturedPod, dialled: Dialled) -> bool {
        let local = &worker.local;
        let egress = dialled.check_egress(local, pod).await;
        match egress {
            Egress::Unrestricted if !dialled.is_held_only_for_egress(local.context()) => return false,
            Egress::Unknown => {}
            _ if !egress.permits() => drop(self.send(PacketQueue::refuse)),
            _ if self.send(PacketQueue::pass) => dialled.count_outside(local),
            _ => {}
        }
        dialled.report_egress(local, self.packet.source.port(), egress);
        true
    }

    /// Lets the client's handshake complete, and returns the connection.
    async fn accept(self: Box<Self>, syn: &mut HeldSyn, mode: MeshMode) -> Option<TcpStream> {
        syn.mark_released();
        if !self.send(PacketQueue::release) {
            // The connection has taken the pod network meanwhile. It can complete there only for a permissive client.
            if mode == MeshMode::Strict {
                self.send(PacketQueue::refuse);
            }
            return None;
        }
        syn.accepted(tokio::time::sleep(ACCEPT_TIMEOUT)).await
    }
}

/// Gives the verdict on a held segment, and serves the connection if it is the mesh's.
pub(super) async fn serve_held(worker: Arc<Worker>, opening: Opening) {
    let Opening { entrance, held, mut syn, open } = opening;
    let pod = &entrance.pod;
    let Some(client) = held.client(pod) else {
        held.send(PacketQueue::refuse);
        return count(&worker.stats.not_captured);
    };
    let to = held.remote();
    let frontend = || worker.frontends.find(&worker.local.context().table, to, client.ip());
    let dialled = Dialled { client: client.ip(), to, transport: Transport::Tcp };
    let destination = dialled.classify(&worker.local).await;
    let is_new = held.packet.syn().is_some();
    if is_new && destination != Destination::Unknown && held.settle_egress(&worker, pod, dialled).await {
        return;
    }
    let frontend = is_new.then(frontend).flatten();
    // A guest's SYN cannot be steered, because the pod's own rules would masquerade it for `lo`.
    let may_pass = held.packet.direction == Direction::Outgoing;
    match destination {
        Destination::Unknown => return,
        _ if frontend.is_some() => {}
        Destination::Mesh if is_new => {}
        Destination::Mesh => {
            if !allows_plain_text(worker.local.context(), &worker.local.table(), client.ip(), to.ip()) {
                held.send(PacketQueue::release);
            }
            return;
        }
        Destination::Outside if is_new && dialled.needs_steering(&worker.local.table()) => {}
        Destination::Outside => {
            if held.send(PacketQueue::pass) && is_new {
                dialled.count_outside(&worker.local);
            }
            return;
        }
    }
    // At a limit the client waits, as it does for a server whose backlog is full.
    let Some(share) = PodShare::take(&entrance, &worker) else {
        return worker.stats.refused(Refusal::OverLimit, client);
    };
    if meshgate_runtime::memory::is_shedding() {
        return worker.stats.refused(Refusal::LowMemory, client);
    }
    match pod
        .ended
        .run_until_cancelled(Box::pin(connect(&worker, pod, frontend, (client, to), Some(&syn), may_pass)))
        .await
    {
        Some(Ok(server)) => {
            let mode = worker.local.table().mesh_mode(client.ip());
            let Some(stream) = held.accept(&mut syn, mode).await else { return };
            server.serve(&worker, &entrance, stream, client, open, share).await;
        }
        Some(Err(NotConnected::Refused)) => drop(held.send(PacketQueue::refuse)),
        Some(Err(NotConnected::Passed(steering))) => drop(held.send(|queue, syn| queue.pass_to(syn, steering))),
        Some(Err(NotConnected::NoResponse)) | None => {}
    }
}

/// Serves a connection whose SYN this process has not held: the kernel or the helper cannot hold any, or another
/// process has released it.
pub(super) async fn serve_accepted(worker: Arc<Worker>, entrance: Arc<PodEntrance>, accepted: Accepted) {
    let pod = &entrance.pod;
    let Some(share) = PodShare::take(&entrance, &worker) else {
        return worker.stats.refused(Refusal::OverLimit, accepted.client);
    };
    let is_own = pod.addresses.contains(&accepted.client.ip());
    let Some(to) = original_destination(&accepted.stream, accepted.bound.address).filter(|_| is_own) else {
        return refuse(&worker, accepted);
    };
    let Accepted { stream, client, open, .. } = accepted;
    let dialled = Dialled { client: client.ip(), to, transport: Transport::Tcp };
    if dialled.classify_accepted(&worker.local).await == Destination::Unknown {
        return;
    }
    let egress = dialled.check_egress(&worker.local, pod).await;
    let is_permitted = egress.permits();
    dialled.report_egress(&worker.local, client.port(), egress);
    let frontend = worker.frontends.find(&worker.local.context().table, to, client.ip());
    if is_permitted && let Ok(server) = Box::pin(connect(&worker, pod, frontend, (client, to), None, false)).await {
        server.serve(&worker, &entrance, stream, client, open, share).await;
    }
}

async fn connect(
    worker: &Worker,
    pod: &Arc<CapturedPod>,
    frontend: Option<Arc<BoundSocket>>,
    (client, to): (SocketAddr, SocketAddr),
    syn: Option<&HeldSyn>,
    may_pass: bool,
) -> Result<Server, NotConnected> {
    count(&worker.stats.captured);
    let mut session = match frontend {
        Some(bound) if bound.protocol == Protocol::Tcp => {
            let info = layer4::arrived(&bound, (client, to), Protocol::Tcp, None);
            Layer4Session::begin(&worker.local, info).ok_or(NotConnected::Refused)?
        }
        Some(bound) => return Ok(Server::Routes(bound)),
        None => Layer4Session::captured(&worker.local, pod, Protocol::Tcp, (client, to)).await,
    };
    session.make_movable(&worker.migration, SessionOrigin::PodConnection { pod: SessionOrigin::name_of(pod) });
    let connected = session.connect_first(may_pass, || syn.is_none_or(HeldSyn::mark_denied)).await?;
    Ok(Server::Pod(Box::new(connected)))
}

impl Server {
    async fn serve(
        self,
        worker: &Arc<Worker>,
        entrance: &Arc<PodEntrance>,
        stream: TcpStream,
        client: SocketAddr,
        open: OpenConnection,
        mut share: PodShare,
    ) {
        let pod = &entrance.pod;
        match self {
            Server::Routes(bound) => {
                // Undoes the acceptor's zero linger. HTTP decides for each response whether a close is a reset.
                let _ = socket2::SockRef::from(&stream).set_linger(None);
                let accepted = Accepted { stream, client, bound, open };
                let serving = serve::serve_from(Arc::clone(worker), accepted, Some(Arc::clone(entrance)));
                until_client_leaves(&pod.ended, Box::pin(serving)).await;
            }
            Server::Pod(session) => {
                let Ok(stream) = serve::prepare(stream) else { return };
                if session.is_tunnelled() {
                    share.release_server_socket();
                }
                until_client_leaves(&pod.ended, Box::pin(session.relay(ResetOnDrop::with_zero_linger(stream)))).await;
            }
        }
    }
}

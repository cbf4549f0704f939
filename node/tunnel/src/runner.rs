//! The tunnel's event loop: binds the sockets, dials peers, accepts connections, checks liveness and carries gossip.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use meshgate_identity::{MeshTls, NodeName};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_runtime::timer;
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, Incoming, ServerConfig, VarInt};
use rustls_pki_types::CertificateDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::cid_filter::requested_window;
use super::dialler::Dialler;
use super::endpoint::{CLOSE_NORMAL, CONNECT_TIMEOUT, Underlay};
use super::flow::Flows;
use super::gossip::{self, GossipChannel, GossipEnds};
use super::peers::Peer;
use super::shared::{DialRequest, Shared};
use super::tcp::{self, Carrier};
use super::window::{MAX_STREAMS, Window};
use super::{ConnectionName, InboundConnector, Tunnel, TunnelConfig, TunnelError, endpoint, retire};
use crate::inbound::{InboundConnection, StreamServer};
use crate::liveness::TICK;
use crate::principals::VerifiedPrincipals;

/// Capacity of the queue of dial requests.
const DIAL_QUEUE: usize = 64;
/// Maximum concurrent tasks of one inbound connection: QUIC's stream limit, plus as many for gossip.
const MAX_CONNECTION_TASKS: usize = 2 * MAX_STREAMS as usize;
/// Maximum inbound connections over each transport.
const MAX_CONNECTIONS: usize = 4096;
/// Maximum TCP connections that have not finished their handshake.
const MAX_HANDSHAKES: usize = 64;
/// Pause after a failed accept, which means a lack of file descriptors or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Attempts to find an ephemeral port that is free for both UDP and TCP.
const PORT_ATTEMPTS: usize = 8;
/// How long closing connections get to send their last packets.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Ticks between two updates of gauges.
const GAUGE_TICKS: u32 = 4;
/// Interval of the check for expired workload certificates of peers.
const EXPIRY_CHECK: Duration = Duration::from_secs(5);
const CLOSE_REFUSED: VarInt = VarInt::from_u32(1);

/// A tunnel whose sockets are bound. [`TunnelRunner::run`] drives it.
pub struct TunnelRunner {
    shared: Arc<Shared>,
    config: TunnelConfig,
    listening: UdpSocket,
    listening_tcp: std::net::TcpListener,
    dialling: UdpSocket,
    dials: mpsc::Receiver<DialRequest>,
    gossip: GossipEnds,
    handover: Handover,
}

impl Tunnel {
    /// Binds the sockets. The handle may be used, from any thread and runtime, as soon as the
    /// runner runs.
    pub fn bind(config: TunnelConfig) -> Result<(Tunnel, GossipChannel, TunnelRunner), TunnelError> {
        Tunnel::bind_shared(config, Handover::default())
    }

    /// Like [`Tunnel::bind`], but shares the listening sockets with the other processes of this node.
    pub fn bind_shared(
        mut config: TunnelConfig,
        handover: Handover,
    ) -> Result<(Tunnel, GossipChannel, TunnelRunner), TunnelError> {
        let (listening, listening_tcp) = bind_both(&mut config.listen, &handover)?;
        let address = (config.dial_from, 0).into();
        let dialling = endpoint::bind(address).map_err(|source| TunnelError::Bind { address, source })?;
        let (dial, dials) = mpsc::channel(DIAL_QUEUE);
        let (channel, gossip) = gossip::channel();
        let shared = Arc::new(Shared::new(config.peers.clone(), config.workloads.clone(), dial));
        let runner = TunnelRunner {
            shared: shared.clone(),
            config,
            listening,
            listening_tcp,
            dialling,
            dials,
            gossip,
            handover,
        };
        Ok((Tunnel { shared }, channel, runner))
    }
}

/// Binds the same port for UDP and TCP, and writes it back to `listen`.
fn bind_both(listen: &mut SocketAddr, handover: &Handover) -> Result<(UdpSocket, std::net::TcpListener), TunnelError> {
    let mut attempt = 1;
    loop {
        let fail = |source| TunnelError::Bind { address: *listen, source };
        let udp = handover.permanent_socket(*listen, endpoint::bind).map_err(fail)?;
        let bound = udp.local_addr().map_err(fail)?;
        match handover.permanent_socket(bound, tcp::bind) {
            Ok(tcp) => {
                *listen = bound;
                return Ok((udp, tcp));
            }
            Err(_) if listen.port() == 0 && attempt < PORT_ATTEMPTS => attempt += 1,
            Err(source) => return Err(TunnelError::Bind { address: bound, source }),
        }
    }
}

/// The context of an inbound connection's task.
#[derive(Clone)]
struct ConnectionServer {
    hosting: Arc<StreamServer>,
    gossip: mpsc::Sender<gossip::Received>,
    trust: meshgate_identity::Trust,
}

impl TunnelRunner {
    /// The listening address, with the port that was actually bound.
    pub fn listen(&self) -> SocketAddr {
        self.config.listen
    }

    /// Runs the tunnel until the drain reaches [`Phase::Cut`]. Give it a current-thread runtime of its own: it drives
    /// all QUIC connections, and other tasks would delay them.
    pub async fn run(self, host: Arc<dyn InboundConnector>, drain: Drain) -> Result<(), TunnelError> {
        let TunnelRunner { shared, config, listening, listening_tcp, dialling, mut dials, gossip, handover } = self;
        let identity = config.identity.clone();
        let serving_udp = endpoint::server_config(&identity, Underlay::Udp, Window::Small)?;
        let large = Arc::new(endpoint::server_config(&identity, Underlay::Udp, Window::Large)?);
        let (server, gso) = endpoint::endpoint(listening, &config, Some(serving_udp), &handover)?;
        let (endpoint, _) = endpoint::endpoint(dialling, &config, None, &Handover::default())?;
        let tls = MeshTls::speaking(identity.clone(), tcp::TCP_ALPN);
        let tls = tls.map_err(|error| TunnelError::Config(error.to_string()))?;
        let dialler = Dialler { config: Arc::new(config), endpoint, tls };
        let config = &dialler.config;
        shared.started(gso);
        let sending =
            gossip::GossipSender { dialler: dialler.clone(), me: config.listen, metrics: shared.metrics.clone() };
        let mut sending = std::pin::pin!(sending.run(gossip.outgoing));
        let (metrics, permits) = (shared.metrics.clone(), shared.inbound_permits.clone());
        let serving = ConnectionServer {
            hosting: Arc::new(StreamServer::new(host, drain.clone(), handover, metrics, permits)),
            gossip: gossip.incoming,
            trust: identity.trust().clone(),
        };
        let tcp = TcpListener::from_std(listening_tcp).map_err(|error| TunnelError::Config(error.to_string()))?;
        let mut accepting_tcp = std::pin::pin!(accept_tcp(tcp, &dialler, &serving));
        let mut directory = config.peers.clone();
        directory.mark_changed();
        let mut certificates = config.workloads.changed();
        let mut directory_open = true;
        let mut tasks: JoinSet<()> = JoinSet::new();
        let mut tick = timer::every(TICK);
        let (mut gossiping, mut ticks) = (true, 0u32);
        let mut cut = std::pin::pin!(drain.reached(Phase::Cut));
        loop {
            tokio::select! {
                () = &mut cut => break,
                changed = directory.changed(), if directory_open => {
                    directory_open = changed.is_ok();
                    let peers = directory.borrow_and_update().clone();
                    shared.peers.replace(identity.node(), &peers, &shared.metrics);
                    dial_all(&shared, &dialler, &mut tasks);
                }
                // The configuration owns the sender, so this channel stays open.
                Ok(()) = certificates.changed() => {
                    let shared = Arc::clone(&shared);
                    tasks.spawn(async move { shared.renew_proofs().await });
                }
                Some(DialRequest(peer)) = dials.recv() => dial(&shared, &dialler, &peer, &mut tasks),
                Some(incoming) = server.accept() => accept(incoming, &large, &serving, &mut tasks),
                Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
                () = &mut sending, if gossiping => gossiping = false,
                () = &mut accepting_tcp => {}
                _ = tick.tick() => {
                    ticks = ticks.wrapping_add(1);
                    shared.tick(ticks.is_multiple_of(GAUGE_TICKS));
                    dial_all(&shared, &dialler, &mut tasks);
                }
            }
        }
        for endpoint in [&server, &dialler.endpoint] {
            endpoint.close(CLOSE_NORMAL, b"bye");
        }
        let _ = timeout(CLOSE_TIMEOUT, async { tokio::join!(server.wait_idle(), dialler.endpoint.wait_idle()) }).await;
        Ok(())
    }
}

/// Keeps a connection to every peer, so that requests find one.
fn dial_all(shared: &Shared, dialler: &Dialler, tasks: &mut JoinSet<()>) {
    for peer in shared.peers.all() {
        dial(shared, dialler, &peer, tasks);
    }
}

/// Starts the dials that a peer needs: over UDP, and over TCP if UDP seems blocked.
fn dial(shared: &Shared, dialler: &Dialler, peer: &Arc<Peer>, tasks: &mut JoinSet<()>) {
    for below in [Underlay::Udp, Underlay::Tcp] {
        if let Some((class, window)) = peer.begin_dial(below) {
            let (dialler, peer, metrics) = (dialler.clone(), Arc::clone(peer), shared.metrics.clone());
            tasks.spawn(async move {
                let (connection, carrier) =
                    match dialler.dial(Some(&peer.node), peer.address, endpoint::HTTP_ALPN, below, window).await {
                        Ok((connection, carrier)) => (Ok(connection), carrier),
                        Err(error) => (Err(error), None),
                    };
                metrics.dialled(match (&connection, below) {
                    (Ok(_), Underlay::Udp) => "ok",
                    (Ok(_), Underlay::Tcp) => "tcp",
                    (Err(_), Underlay::Udp) => "failed",
                    (Err(_), Underlay::Tcp) => "tcp_failed",
                });
                if let Err(error) = &connection {
                    tracing::debug!(peer = %peer.node, address = %peer.address, %error, "tunnel dial failed");
                }
                let (flows, dialled) = (Flows::default(), connection.as_ref().ok().cloned());
                let retired =
                    peer.end_dial((class, window), below, connection.map(|connection| (connection, flows.clone())));
                drop(peer);
                let received = async {
                    if let Some(connection) = dialled {
                        tokio::join!(flows.receive(&connection), retire::listen(&connection, &retired));
                    }
                };
                match carrier {
                    Some(carrier) => drop(tokio::join!(received, carrier.carry())),
                    None => received.await,
                }
            });
        }
    }
}

/// Accepts TCP connections forever, and serves the QUIC connection that each one carries.
async fn accept_tcp(listener: TcpListener, dialler: &Dialler, serving: &ConnectionServer) {
    let room = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let mut tasks: JoinSet<()> = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        let Ok((stream, from)) = serving.hosting.handover.accept(&listener).await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if tasks.len() >= MAX_CONNECTIONS {
            continue;
        }
        let (dialler, serving) = (dialler.clone(), serving.clone());
        tasks.spawn(async move {
            match timeout(CONNECT_TIMEOUT, accept_over_tcp(&dialler, stream, from)).await {
                Ok(Ok((connection, mut carrier))) => {
                    drop(permit);
                    carrier.drive(serving.serve(connection)).await;
                    // Let the last packets drain.
                    let _ = timeout(CLOSE_TIMEOUT, carrier.carry()).await;
                }
                Ok(Err(error)) => tracing::debug!(%from, %error, "incoming tunnel over TCP refused"),
                Err(_) => tracing::debug!(%from, "incoming tunnel over TCP: handshake timed out"),
            }
        });
    }
}

/// Performs the TLS handshake, then accepts the one QUIC connection that the TCP connection carries.
async fn accept_over_tcp(
    dialler: &Dialler,
    stream: TcpStream,
    from: SocketAddr,
) -> Result<(Connection, Carrier), TunnelError> {
    let refused = |error: String| TunnelError::Config(error);
    let (stream, _) = dialler.tls.accept(stream).await.map_err(|error| refused(error.to_string()))?;
    let server = endpoint::server_config(&dialler.config.identity, Underlay::Tcp, Window::Small)?;
    let mut carrier = Carrier::over(stream, from, &dialler.config, Some(server))?;
    let endpoint = carrier.endpoint();
    let accepted = async {
        let incoming = endpoint.accept().await.ok_or_else(|| refused("no QUIC connection arrived".to_owned()))?;
        incoming.await.map_err(|error| refused(error.to_string()))
    };
    let connection =
        carrier.drive(accepted).await.unwrap_or_else(|| Err(refused("the connection was closed".to_owned())))?;
    Ok((connection, carrier))
}

/// Accepts a connection over UDP. `large` is the configuration for one that asks for large windows.
fn accept(incoming: Incoming, large: &Arc<ServerConfig>, serving: &ConnectionServer, tasks: &mut JoinSet<()>) {
    if tasks.len() >= MAX_CONNECTIONS {
        incoming.ignore();
        return;
    }
    let accepted = match requested_window(&incoming.orig_dst_cid()) {
        Window::Small => incoming.accept(),
        Window::Large => incoming.accept_with(Arc::clone(large)),
    };
    let Ok(connecting) = accepted else {
        return;
    };
    let serving = serving.clone();
    tasks.spawn(async move {
        match timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(connection)) => serving.serve(connection).await,
            Ok(Err(error)) => tracing::debug!(%error, "incoming tunnel refused"),
            Err(_) => tracing::debug!("incoming tunnel: handshake timed out"),
        }
    });
}

impl ConnectionServer {
    async fn serve(self, connection: Connection) {
        let Some((node, control)) = self.authenticate(&connection) else {
            connection.close(CLOSE_REFUSED, b"identity");
            return;
        };
        if control {
            let handover = self.hosting.handover.clone();
            // Gossip is for the active process. The sender dials again, and reaches that one.
            tokio::select! {
                () = self.serve_gossip(connection.clone(), node) => {}
                () = handover.passive() => connection.close(CLOSE_NORMAL, b"replaced"),
            }
        } else {
            self.serve_streams(connection, node).await;
        }
    }

    /// Receives gossip until the connection ends.
    async fn serve_gossip(self, connection: Connection, node: NodeName) {
        let mut tasks: JoinSet<()> = JoinSet::new();
        while let Ok(stream) = connection.accept_uni().await {
            let metrics = self.hosting.metrics.clone();
            tasks.spawn(gossip::receive(stream, node.clone(), self.gossip.clone(), metrics));
            reap_tasks(&mut tasks).await;
        }
    }

    /// Serves streams and datagrams until the connection ends.
    async fn serve_streams(self, connection: Connection, peer: NodeName) {
        let mut tasks: JoinSet<()> = JoinSet::new();
        let (flows, heard) = (Flows::default(), VerifiedPrincipals::new(self.trust));
        let origin = Arc::new(InboundConnection {
            peer,
            name: ConnectionName::of(&connection),
            connection: connection.clone(),
            flows: flows.clone(),
            principals: heard,
        });
        // A separate task, so that accepting a stream does not also poll for datagrams.
        tasks.spawn({
            let connection = connection.clone();
            async move { flows.receive(&connection).await }
        });
        if self.hosting.handover.is_enabled() {
            tasks.spawn(retire::announce(connection.clone(), self.hosting.handover.clone()));
        }
        let mut expiry = timer::every(EXPIRY_CHECK);
        loop {
            tokio::select! {
                biased;
                stream = connection.accept_bi() => match stream {
                    Ok((send, receive)) => {
                        // Boxed, because tokio copies a task's future several times.
                        tasks.spawn(Box::pin(Arc::clone(&self.hosting).serve(Arc::clone(&origin), send, receive)));
                    }
                    Err(_) => return,
                },
                _ = expiry.tick() => {
                    let ended = origin.principals.expire();
                    if ended > 0 {
                        self.hosting.metrics.heard("ended", ended);
                    }
                }
            }
            reap_tasks(&mut tasks).await;
        }
    }

    /// Returns the peer's authenticated node name, and whether the connection is for gossip.
    fn authenticate(&self, connection: &Connection) -> Option<(NodeName, bool)> {
        let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        let node = self.trust.peer_node(&chain).ok()?;
        let data = connection.handshake_data()?.downcast::<HandshakeData>().ok()?;
        Some((node, data.protocol.as_deref() == Some(endpoint::CONTROL_ALPN)))
    }
}

/// Reaps finished tasks, and waits for one only at the limit. Always waiting would wake the connection's task each time
/// a stream ends.
async fn reap_tasks(tasks: &mut JoinSet<()>) {
    while tasks.try_join_next().is_some() {}
    if tasks.len() >= MAX_CONNECTION_TASKS {
        let _ = tasks.join_next().await;
    }
}

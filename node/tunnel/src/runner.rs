//! The event loop of the tunnel's own thread: binds the sockets, keeps connections to peers, checks liveness,
//! carries gossip and runs the TCP fallback.

use std::net::{SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::Arc;

use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::gossip::{self, GossipChannel, GossipEnds};
use crate::inbound::StreamServer;
use crate::inbound::server::{ConnectionServer, MAX_CONNECTIONS};
use crate::inbound::tcp_server::{self, Handshake};
use crate::pool::dialler::Dialler;
use crate::pool::peers::MAX_SHARDS;
use crate::pool::schedule::Schedule;
use crate::pool::shard::{DialRequest, Shard};
use crate::shared::Shared;
use crate::socket::endpoint::CLOSE_TIMEOUT;
use crate::socket::steering::Group;
use crate::socket::{endpoint, tcp};
use crate::worker::{TunnelWorker, WorkerContext, WorkerQueues};
use crate::{InboundConnector, Tunnel, TunnelConfig, TunnelError};

/// Attempts to find an ephemeral port that is free for both UDP and TCP.
const PORT_ATTEMPTS: usize = 64;

/// A tunnel whose sockets are bound. [`TunnelRunner::run`] drives it.
pub struct TunnelRunner {
    shared: Arc<Shared>,
    config: Arc<TunnelConfig>,
    listening: UdpSocket,
    listening_tcp: std::net::TcpListener,
    dialling: UdpSocket,
    dials: mpsc::Receiver<DialRequest>,
    gossip: GossipEnds,
    handover: Handover,
    /// Set once the port has sockets for worker threads.
    group: Option<Group>,
    /// Tracks the workers that have not closed their connections yet.
    workers: TaskTracker,
    tcp_workers: Vec<mpsc::Sender<Handshake>>,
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
        let dialling = endpoint::bind_for_dialling(&config)?;
        let (main, dials) = Shard::new();
        let (channel, gossip) = gossip::channel();
        let config = Arc::new(config);
        let shared = Arc::new(Shared::new(Arc::clone(&config), main));
        let runner = TunnelRunner {
            shared: shared.clone(),
            config,
            listening,
            listening_tcp,
            dialling,
            dials,
            gossip,
            handover,
            group: None,
            workers: TaskTracker::new(),
            tcp_workers: Vec::new(),
        };
        Ok((Tunnel { shared }, channel, runner))
    }
}

/// Binds the same port for UDP and TCP, and writes it back to `listen`.
fn bind_both(listen: &mut SocketAddr, handover: &Handover) -> Result<(UdpSocket, std::net::TcpListener), TunnelError> {
    let mut attempt = 1;
    loop {
        let fail = |source| TunnelError::Bind { address: *listen, source };
        // TCP chooses an ephemeral port, because connections in TIME_WAIT can hold most of its ports.
        let tcp = handover.permanent_socket(*listen, tcp::bind).map_err(fail)?;
        let bound = tcp.local_addr().map_err(fail)?;
        match handover.permanent_socket(bound, endpoint::bind) {
            Ok(udp) => {
                *listen = bound;
                return Ok((udp, tcp));
            }
            Err(_) if listen.port() == 0 && attempt < PORT_ATTEMPTS => attempt += 1,
            Err(source) => return Err(TunnelError::Bind { address: bound, source }),
        }
    }
}

impl TunnelRunner {
    /// The listening address, with the port that was actually bound.
    pub fn listen(&self) -> SocketAddr {
        self.config.listen
    }

    /// Moves the traffic to `count` worker threads. Each must run one of the returned workers. Only the first call has
    /// an effect; without one, the runner carries everything.
    pub fn workers(&mut self, count: usize) -> Vec<TunnelWorker> {
        let (shards, dials): (Vec<_>, Vec<_>) = (0..count.min(MAX_SHARDS)).map(|_| Shard::new()).unzip();
        let sharded = shards.len();
        if sharded == 0 || self.shared.workers.set(shards).is_err() {
            return Vec::new();
        }
        let context = WorkerContext {
            shared: Arc::clone(&self.shared),
            config: Arc::clone(&self.config),
            gossip: self.gossip.incoming.clone(),
            handover: self.handover.clone(),
            _running: self.workers.token(),
        };
        let mut queues = dials.into_iter().map(|dials| {
            let (sender, tcp) = tcp_server::channel();
            self.tcp_workers.push(sender);
            WorkerQueues { dials, tcp }
        });
        let worker = |index| TunnelWorker::new(context.clone(), index % sharded, queues.next());
        let mut workers: Vec<TunnelWorker> = (0..count).map(worker).collect();
        // `MAX_SHARDS` fits in a `u8`.
        match Group::bind(&self.listening, sharded as u8, &self.handover) {
            Ok((group, sockets)) => {
                self.group = Some(group);
                for (socket, index) in sockets.into_iter().zip((0..sharded).cycle()) {
                    workers[index].listen_on(socket);
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot share the tunnel's port; one thread serves all inbound streams")
            }
        }
        workers
    }

    /// Runs the tunnel until the drain reaches [`Phase::Cut`]. Give it a current-thread runtime of its own, because
    /// other tasks would delay gossip and the detection of dead peers.
    pub async fn run(self, host: Arc<dyn InboundConnector>, drain: Drain) -> Result<(), TunnelError> {
        let TunnelRunner { shared, config, listening, listening_tcp, dialling, dials, gossip, handover, .. } = self;
        let (server, gso) = endpoint::listening((0, listening), &config, &handover)?;
        let dialler = Dialler::new(Arc::clone(&config), dialling, None)?;
        shared.started(gso);
        let streams = StreamServer::new(host, drain.clone(), handover.clone(), &shared);
        let serving = ConnectionServer::new(streams, gossip.incoming, &config.identity)?;
        let sender =
            gossip::GossipSender { dialler: dialler.clone(), me: config.listen, metrics: shared.metrics.clone() };
        let tcp = TcpListener::from_std(listening_tcp).map_err(|error| TunnelError::Config(error.to_string()))?;
        let steering = async {
            if let Some(group) = &self.group {
                group.follow(&handover).await;
            }
        };
        // It outlives the select, so that connections over TCP can send their last packets.
        let mut work = pin!(async {
            tokio::join!(
                keep_connections(&shared, &dialler, dials),
                serving.clone().accept_udp(server.clone(), MAX_CONNECTIONS),
                tcp_server::accept(tcp, &dialler, &serving, self.tcp_workers.into()),
                serving.streams.keep_time(),
                sender.run(gossip.outgoing),
                steering,
            )
        });
        tokio::select! {
            () = drain.reached(Phase::Cut) => {}
            _ = &mut work => {}
        }
        self.workers.close();
        let endpoints = [server.clone(), dialler.endpoint.clone()];
        let _ = tokio::join!(endpoint::close_all(&endpoints), timeout(CLOSE_TIMEOUT, self.workers.wait()));
        Ok(())
    }
}

/// Keeps a connection to every watched peer, so that requests find one, and checks them. Never returns.
async fn keep_connections(shared: &Arc<Shared>, dialler: &Dialler, mut dials: mpsc::Receiver<DialRequest>) {
    let config = &dialler.config;
    let (mut directory, mut directory_open) = (config.peers.clone(), true);
    directory.mark_changed();
    let mut certificates = config.workloads.changed();
    let mut tasks: JoinSet<()> = JoinSet::new();
    let mut schedule = Schedule::new();
    loop {
        tokio::select! {
            changed = directory.changed(), if directory_open => {
                directory_open = changed.is_ok();
                let peers = directory.borrow_and_update().clone();
                shared.peers.replace(config.identity.node(), &peers, &shared.metrics);
                for peer in shared.peers.all().iter().filter(|peer| !schedule.skips(peer)) {
                    dialler.fill(peer, &shared.metrics, &mut tasks);
                }
                schedule.include_all();
            }
            // The configuration owns the sender, so this channel stays open.
            Ok(()) = certificates.changed() => {
                let shared = Arc::clone(shared);
                tasks.spawn(async move { shared.renew_proofs().await });
            }
            Some(DialRequest(peer)) = dials.recv() => {
                dialler.fill(&peer, &shared.metrics, &mut tasks);
                schedule.wake();
            }
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            () = schedule.tick() => {
                let peers = schedule.due_peers(&shared.peers);
                shared.tick(&peers, schedule.updates_gauges());
                peers.iter().for_each(|peer| dialler.fill(peer, &shared.metrics, &mut tasks));
                schedule.end_tick();
            }
        }
    }
}

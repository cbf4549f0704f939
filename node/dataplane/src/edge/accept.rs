//! Accepts connections on a listening socket and hands each to the least loaded worker.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use meshgate_ambient::network::{HeldPacket, Logged, PacketQueue};
use meshgate_ambient::peer::PodListeners;
use meshgate_runtime::handover::Offer;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot};

use super::bound::{Accepted, BoundSocket, DatagramEvent, PodEntrance};
use super::held_syns::{NotHeld, SynId};
use super::http3::Http3Socket;
use super::pod_tcp::{Held, Opening};
use super::pod_udp::{self, PodDatagrams};
use super::pods::Entrances;
use super::stats::{OpenConnection, Refusal, count};
use super::udp::UdpListenerSocket;
use super::worker::Shared;
use super::worker_thread::{Work, WorkerHandle};
use crate::proxy::Adoption;

/// Pause in accepting after file descriptors run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Connections accepted in a row before yielding to other tasks.
const BATCH: usize = 64;

/// Batches accepted from a socket that is closing: enough to empty its accept queue.
const LAST_BATCHES: usize = 16;

/// A packet queue that arrives this soon after a start without a predecessor has waited for a peer.
const COLD_START: Duration = Duration::from_secs(2);

/// More packets than such a queue holds.
const MAX_STALE_PACKETS: usize = 16_384;

/// How far the number of connections may still rise near the memory limit, so that new clients get a 503.
const SHEDDING_ALLOWANCE: usize = 64;

/// Silence on a client's connection before TCP keepalive probes begin. They find vanished clients, and keep the
/// connection in the tables of load balancers and NATs.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(Duration::from_secs(15)).with_retries(4);

/// Hands connections to workers.
pub(super) struct Dispatcher {
    pub shared: Shared,
    workers: Vec<WorkerHandle>,
    pub entrances: Mutex<Entrances>,
    /// They take the flows of an earlier process, by their address.
    pub udp_listeners: Mutex<HashMap<SocketAddr, mpsc::Sender<Box<Adoption>>>>,
    /// The limit of connections while new work is shed, and otherwise the maximum.
    ceiling: AtomicUsize,
    /// The work that was handed out in turn so far.
    turns: AtomicUsize,
    /// When the process started, unless it had another to take over from.
    started_alone: Option<Instant>,
}

impl Dispatcher {
    /// Creates a dispatcher. Once it is dropped, each worker exits when its last connection ends.
    pub(super) fn new(shared: Shared, workers: Vec<WorkerHandle>) -> Self {
        let started_alone = shared.handover.is_active().then(Instant::now);
        Dispatcher {
            started_alone,
            shared,
            workers,
            entrances: Mutex::default(),
            udp_listeners: Mutex::default(),
            ceiling: AtomicUsize::new(usize::MAX),
            turns: AtomicUsize::new(0),
        }
    }

    /// The most connections that the edge holds.
    pub(super) fn max_connections(&self) -> usize {
        self.shared.config.max_connections
    }

    /// Accepts until the socket is told to close. It then empties the accept queue, because closing a socket resets the
    /// connections that are queued on it. A passive process leaves the queue to the active one.
    pub(super) async fn accept(self: Arc<Self>, listener: TcpListener, bound: Arc<BoundSocket>) -> io::Result<()> {
        // Accepted connections inherit it, which saves system calls for each.
        SockRef::from(&listener).set_tcp_keepalive(&KEEPALIVE)?;
        let listener = watched(listener)?;
        let handover = &self.shared.handover;
        loop {
            let active = handover.is_active();
            let mut ready = tokio::select! {
                ready = listener.readable(), if active => ready?,
                () = handover.becomes(!active) => continue,
                () = bound.closing.closed() => break,
            };
            match self.drain_queue(listener.get_ref(), &bound) {
                Ok(()) => tokio::task::yield_now().await,
                Err(error) if error.kind() == ErrorKind::WouldBlock => ready.clear_ready(),
                Err(error) => self.back_off(&error, &bound).await,
            }
        }
        for _ in 0..LAST_BATCHES {
            if !handover.is_active() || self.drain_queue(listener.get_ref(), &bound).is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Accepts one batch. Returns the error that cut the batch short, if any.
    fn drain_queue(&self, listener: &TcpListener, bound: &Arc<BoundSocket>) -> io::Result<()> {
        for _ in 0..BATCH {
            match accept_nonblocking(listener) {
                Ok((stream, client)) => self.hand_over(stream, client, bound),
                Err(error) if transient(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Hands a pod's held packets to workers whenever this process is the active one. It returns only an error.
    pub(super) async fn read_held(&self, entrance: &Arc<PodEntrance>, queue: &Arc<PacketQueue>) -> io::Result<()> {
        let readiness = watched(queue.as_fd().try_clone_to_owned()?)?;
        let count_ignored = |reason| self.shared.proxy.metrics.egress.count_ignored_response(reason);
        let receive = || entrance.pod.lookups().receive(queue, &count_ignored);
        if self.started_alone.is_some_and(|started| started.elapsed() < COLD_START) {
            // Their clients may have given up while no peer ran. The others repeat their packets.
            for logged in (0..MAX_STALE_PACKETS).map_while(|_| receive().ok()) {
                match logged {
                    // The sender of a refused segment has been reset, and repeats nothing.
                    Some(Logged::Refused(packet)) => reset_receiver(queue, &packet),
                    Some(Logged::DnsResponse(_)) => entrance.pod.limit_lookups().await,
                    _ => {}
                }
            }
        }
        loop {
            let mut ready = readiness.readable().await?;
            self.shared.handover.becomes(true).await;
            match receive() {
                Ok(Some(Logged::Held(packet))) if !packet.is_datagram() => {
                    self.hand_over_held(entrance, Box::new(Held { queue: Arc::clone(queue), packet: *packet })).await
                }
                Ok(Some(Logged::Refused(packet))) => reset_receiver(queue, &packet),
                Ok(Some(Logged::DnsResponse(_))) => entrance.pod.limit_lookups().await,
                Ok(Some(logged)) => entrance.notify(DatagramEvent::Logged(logged)).await,
                Ok(None) => count(&self.shared.stats.queue_full),
                Err(error) if error.kind() == ErrorKind::WouldBlock => ready.clear_ready(),
                Err(error) => return Err(error),
            }
            tokio::task::consume_budget().await;
        }
    }

    async fn hand_over_held(&self, entrance: &Arc<PodEntrance>, held: Box<Held>) {
        let stats = &self.shared.stats;
        // The segments of an open connection have only their port in common.
        let sequence = held.packet.syn().unwrap_or(held.packet.source.port().into());
        let syn = match entrance.held.hold(SynId { destination: held.packet.destination, sequence }) {
            Ok(syn) => syn,
            Err(NotHeld::Duplicate) => return,
            // The first may have met the TIME_WAIT of a connection from the same port to another destination.
            Err(NotHeld::Released) => {
                held.send(PacketQueue::release);
                return;
            }
            Err(NotHeld::OverLimit) => return count(&stats.queue_full),
        };
        let Some(worker) = self.least_loaded() else { return };
        let open = OpenConnection::new(stats, &worker.load, &self.shared.proxy.metrics.connections);
        // The queue is closed only at shutdown.
        let _ = worker.queue.send(Work::Held(Opening { entrance: Arc::clone(entrance), held, syn, open })).await;
    }

    /// Hands a UDP socket to the least loaded worker, and waits until the worker has closed it.
    pub(super) async fn serve_datagrams(
        self: Arc<Self>,
        socket: (UdpSocket, Offer),
        bound: Arc<BoundSocket>,
    ) -> io::Result<()> {
        let Some(worker) = self.least_loaded() else { return Ok(()) };
        let (ended, end) = oneshot::channel();
        let (sender, adoptions) = mpsc::channel(BATCH);
        let address = bound.address;
        self.udp_listeners.lock().insert(address, sender);
        let datagrams = UdpListenerSocket { socket, bound, adoptions, drain: self.shared.drain.clone(), ended };
        if worker.queue.send(Work::Datagrams(datagrams)).await.is_ok() {
            // The sender is only ever dropped.
            let _ = end.await;
        }
        self.udp_listeners.lock().remove(&address);
        Ok(())
    }

    /// Hands a pod's UDP listeners to the next worker in turn. Load is no guide, because most pods arrive at the start.
    pub(super) async fn serve_pod_datagrams(&self, entrance: &Arc<PodEntrance>, listeners: &Arc<PodListeners>) {
        let (sender, events) = mpsc::channel(pod_udp::EVENTS);
        let is_first = entrance.datagrams.set(sender).is_ok();
        entrance.notify(DatagramEvent::Listeners(Arc::clone(listeners))).await;
        if is_first && let Some(worker) = self.next_worker() {
            // The queue is closed only at shutdown.
            let _ =
                worker.queue.send(Work::PodDatagrams(PodDatagrams { entrance: Arc::clone(entrance), events })).await;
        }
    }

    /// Hands an HTTP/3 socket to the least loaded worker, and waits until the worker stops accepting on it.
    pub(super) async fn serve_http3(
        self: Arc<Self>,
        socket: (UdpSocket, Offer),
        bound: Arc<BoundSocket>,
    ) -> io::Result<()> {
        let Some(worker) = self.least_loaded() else { return Ok(()) };
        let (ended, end) = oneshot::channel();
        let quic = Http3Socket { socket, bound, load: Arc::clone(&worker.load), ended };
        if worker.queue.send(Work::Http3(quic)).await.is_ok() {
            let _ = end.await;
        }
        Ok(())
    }

    /// Returns each worker in turn.
    pub(super) fn next_worker(&self) -> Option<&WorkerHandle> {
        self.workers.get(self.turns.fetch_add(1, Ordering::Relaxed).checked_rem(self.workers.len())?)
    }

    /// Returns the running worker with the fewest connections.
    pub(super) fn least_loaded(&self) -> Option<&WorkerHandle> {
        let running = self.workers.iter().filter(|worker| !worker.queue.is_closed());
        running.min_by_key(|worker| worker.load.load(Ordering::Relaxed))
    }

    async fn back_off(&self, error: &io::Error, bound: &BoundSocket) {
        count(&self.shared.stats.no_descriptors);
        meshgate_runtime::warn_throttled!(address = %bound.address, %error, "cannot accept connections; check the open file limit");
        tokio::time::sleep(ACCEPT_BACKOFF).await;
    }

    /// Hands a connection to the least loaded worker, or closes it if a limit is reached.
    fn hand_over(&self, stream: TcpStream, client: SocketAddr, bound: &Arc<BoundSocket>) {
        let stats = &self.shared.stats;
        count(&stats.accepted);
        if bound.pod.is_some() {
            // Until a relay has it, a refusal or a crash must not look like the server's clean end. The listener cannot pass
            // this on, because a peer that never clears it may share the listener.
            let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
        }
        let Err(stream) = bound.deliver_held(stream) else { return };
        let active = stats.active.load(Ordering::Relaxed);
        if active >= self.shared.config.max_connections {
            return stats.refused(Refusal::OverLimit, client);
        }
        if !meshgate_runtime::memory::is_shedding() {
            self.ceiling.store(usize::MAX, Ordering::Relaxed);
        } else if active >= self.ceiling.fetch_min(active + SHEDDING_ALLOWANCE, Ordering::Relaxed) {
            return stats.refused(Refusal::LowMemory, client);
        }
        if meshgate_runtime::limits::get().is_reserved(&stream) {
            return stats.refused(Refusal::NoDescriptors, client);
        }
        let Some(worker) = self.least_loaded() else { return };
        let open = OpenConnection::new(stats, &worker.load, &self.shared.proxy.metrics.connections);
        let accepted = Accepted { stream, client, bound: Arc::clone(bound), open };
        if worker.queue.try_send(Work::Connection(accepted)).is_err() {
            stats.refused(Refusal::QueueFull, client);
        }
    }
}

fn accept_nonblocking(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (socket, client) = SockRef::from(listener).accept4(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK)?;
    Ok((socket.into(), client.as_socket().ok_or(ErrorKind::InvalidData)?))
}

/// Watches a socket for readiness. tokio's listener would register every accepted connection with this thread's
/// poller, only for it to be deregistered again.
#[expect(deprecated, reason = "the successor is unsafe; the socket owns its descriptor, as it demands")]
fn watched<S: AsRawFd + Into<OwnedFd>>(socket: S) -> io::Result<AsyncFd<S>> {
    AsyncFd::with_interest(socket, Interest::READABLE)
}

/// Returns whether the error concerns one connection and not the listening socket.
fn transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset | ErrorKind::Interrupted)
}

fn reset_receiver(queue: &PacketQueue, packet: &HeldPacket) {
    if let Err(error) = queue.reset_receiver(packet) {
        tracing::debug!(to = %packet.destination, %error, "cannot reset a plain connection");
    }
}

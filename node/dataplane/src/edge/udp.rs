//! Serves UDP listeners. A flow is the traffic from one client address and port to one listener. An endpoint is picked
//! for each flow, and replies are sent from the listener's address.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::snapshot::Protocol;
use meshgate_runtime::drain::{Drain, Phase};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;

use super::bound::BoundSocket;
use super::flows::{FlowActivity, Flows};
use super::worker::Worker;
use crate::proxy::{Layer4Session, SessionInfo};

/// Datagrams queued per flow. Further ones are dropped.
const QUEUE: usize = 64;

/// Bytes of datagrams queued in all flows of the process.
const MAX_WAITING: usize = 64 * 1024 * 1024;

/// Datagrams read in a row before yielding to other tasks.
const BATCH: usize = 64;

/// Interval at which ended and idle flows are removed.
const SWEEP: Duration = Duration::from_secs(5);

/// The largest UDP datagram.
const MAX_DATAGRAM: usize = 65_535;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; MAX_DATAGRAM].into_boxed_slice());
}

/// A UDP listener's socket that is handed to a worker.
pub struct UdpListenerSocket {
    /// Bound, but not yet registered with a runtime.
    pub socket: std::net::UdpSocket,
    /// The listener that the socket belongs to.
    pub bound: Arc<BoundSocket>,
    /// The shutdown phase.
    pub drain: Drain,
    /// Dropped when the socket is closed.
    pub ended: oneshot::Sender<()>,
}

/// A socket and its flows.
struct Listener {
    worker: Arc<Worker>,
    bound: Arc<BoundSocket>,
    socket: Arc<UdpSocket>,
    running: TaskTracker,
    flows: Flows,
}

/// Serves a socket until its listener closes. During a drain, flows get a short grace period for their replies.
pub async fn serve(worker: Arc<Worker>, datagrams: UdpListenerSocket, running: TaskTracker) {
    let UdpListenerSocket { socket, bound, drain, ended } = datagrams;
    let socket = match socket.set_nonblocking(true).and_then(|()| UdpSocket::from_std(socket)) {
        Ok(socket) => Arc::new(socket),
        Err(error) => return tracing::error!(address = %bound.address, %error, "cannot serve the UDP socket"),
    };
    let flows = Flows::new(Arc::clone(&worker.stats), worker.config.max_flows);
    let mut listener = Listener { worker, bound, socket, running, flows };
    let bound = Arc::clone(&listener.bound);
    let mut sweep = tokio::time::interval(SWEEP);
    loop {
        tokio::select! {
            () = bound.closing.closed() => break,
            ready = listener.socket.readable() => {
                if let Err(error) = ready.and_then(|()| listener.take()) {
                    tracing::debug!(address = %bound.address, %error, "cannot read a datagram");
                }
                tokio::task::yield_now().await;
            }
            _ = sweep.tick() => listener.flows.sweep(listener.now()),
        }
    }
    if drain.phase() >= Phase::Draining {
        tokio::time::sleep(listener.worker.config.last_words).await;
    }
    // Flows hold the socket to send replies, so it closes only when they have all ended.
    let socket = Arc::clone(&listener.socket);
    drop(listener);
    while Arc::strong_count(&socket) > 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    drop(socket);
    drop(ended);
}

impl Listener {
    /// Reads up to one batch of datagrams.
    fn take(&mut self) -> io::Result<()> {
        SCRATCH.with(|scratch| {
            let Ok(mut scratch) = scratch.try_borrow_mut() else { return Ok(()) };
            for _ in 0..BATCH {
                match self.socket.try_recv_from(&mut scratch) {
                    Ok((length, client)) => self.arrived(client, scratch.get(..length).unwrap_or_default()),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    // An ICMP error for a reply that did not reach its client.
                    Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })
    }

    fn now(&self) -> u64 {
        self.worker.local.context().clock.now()
    }

    fn arrived(&mut self, client: SocketAddr, datagram: &[u8]) {
        if self.pass_on(client, datagram).is_none() {
            self.worker.local.context().metrics.streams.dropped();
        }
    }

    /// Queues a datagram on its flow. Returns `None` if the datagram is dropped.
    fn pass_on(&mut self, client: SocketAddr, datagram: &[u8]) -> Option<()> {
        let datagram = self.worker.stats.datagrams.keep(MAX_WAITING, datagram.to_vec())?;
        let now = self.now();
        if let Some(flow) = self.flows.of(client, now) {
            return flow.try_send(datagram).ok();
        }
        self.begin(client, now)?.try_send(datagram).ok()
    }

    /// Starts a flow, if there is a route and the flow limit allows it.
    fn begin(&mut self, client: SocketAddr, now: u64) -> Option<&mpsc::Sender<Bytes>> {
        if !self.flows.ensure_capacity(now) {
            return None;
        }
        let arrived = SessionInfo {
            gateway: self.bound.gateway.clone(),
            port: self.bound.port,
            protocol: Protocol::Udp,
            client,
            dialled: self.bound.dialled(),
            sni: None,
            tls_version: None,
        };
        let session = Layer4Session::begin(&self.worker.local, arrived)?;
        let (sender, incoming) = mpsc::channel(QUEUE);
        let talk = FlowActivity::begin(now);
        let (socket, local, told) = (Arc::clone(&self.socket), Arc::clone(&self.worker.local), Arc::clone(&talk));
        self.running.spawn(async move {
            let back = |datagram: &[u8]| {
                told.answered(local.context().clock.now());
                // If the socket's buffer is full the reply is dropped, which UDP allows.
                let _ = socket.try_send_to(datagram, client);
            };
            session.flow(incoming, back).await;
        });
        Some(self.flows.add(client, sender, talk))
    }
}

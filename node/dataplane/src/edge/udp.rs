//! Serves UDP listeners. A flow is the traffic from one client address and port to one listener. An endpoint is picked
//! for each flow, and replies are sent from the listener's address.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::snapshot::Protocol;
use meshgate_http::relay::{FlowMessage, MAX_FLOW_BYTES, MAX_FLOW_DATAGRAMS, QueuedBytes};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::{Datagrams, Forwarded, Offer};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;

use super::bound::BoundSocket;
use super::flows::{Flow, FlowActivity, Flows};
use super::worker::Worker;
use crate::proxy::{Adoption, FlowClient, FlowOutcome, Layer4Session, SessionInfo, SessionOrigin, return_queued};

/// Bytes of datagrams queued in all flows of the process.
pub(super) const MAX_WAITING: usize = 64 * 1024 * 1024;

/// Datagrams read in a row before yielding to other tasks.
pub(super) const BATCH: usize = 64;

/// Interval at which ended and idle flows are removed.
const SWEEP: Duration = Duration::from_secs(5);

/// The same in a process that has been replaced, and exits after its last flow.
const LAST_SWEEPS: Duration = Duration::from_millis(250);

/// The largest UDP datagram.
const MAX_DATAGRAM: usize = 65_535;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; MAX_DATAGRAM].into_boxed_slice());
}

/// Lends this thread's buffer, which fits any datagram. `read` must not call this function.
pub(super) fn with_scratch<T>(read: impl FnOnce(&mut [u8]) -> T) -> T {
    SCRATCH.with_borrow_mut(|scratch| read(scratch))
}

/// A UDP listener's socket that is handed to a worker.
pub(super) struct UdpListenerSocket {
    /// Bound, but not yet registered with a runtime.
    pub socket: (std::net::UdpSocket, Offer),
    /// The listener that the socket belongs to.
    pub bound: Arc<BoundSocket>,
    /// The flows that an earlier process had on it.
    pub adoptions: mpsc::Receiver<Box<Adoption>>,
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
    /// The forwarding between this node's processes, if they share the socket.
    shared: Option<Arc<Datagrams>>,
    adoptions: mpsc::Receiver<Box<Adoption>>,
}

/// The client's side of a flow.
struct Client {
    incoming: mpsc::Receiver<Bytes>,
    /// The datagram that has found its endpoint gone, and waits for the flow's next session.
    unsent: Option<FlowMessage>,
    activity: Arc<FlowActivity>,
}

impl FlowClient for Client {
    async fn next(&mut self) -> Option<FlowMessage> {
        if self.unsent.is_some() {
            return self.unsent.take();
        }
        self.incoming.next().await
    }

    fn put_back(&mut self, message: FlowMessage) {
        self.unsent = Some(message);
    }

    fn is_established(&self) -> bool {
        self.activity.is_established()
    }
}

/// Where a flow comes from.
enum Start {
    New(Box<Layer4Session>),
    Adopted(Box<Adoption>),
}

/// Serves a socket until its listener closes. During a drain, flows get a short grace period for their replies, or, if
/// another process has taken over, run until they end.
pub(super) async fn serve(worker: Arc<Worker>, datagrams: UdpListenerSocket, running: TaskTracker) {
    let UdpListenerSocket { socket: (socket, offer), bound, adoptions, drain, ended } = datagrams;
    let socket = match socket.set_nonblocking(true).and_then(|()| UdpSocket::from_std(socket)) {
        Ok(socket) => Arc::new(socket),
        Err(error) => return tracing::error!(address = %bound.address, %error, "cannot serve the UDP socket"),
    };
    let flows = Flows::new(Arc::clone(&worker.stats), worker.config.max_flows);
    let shared = worker.handover.datagrams(bound.address).map(Arc::new);
    let mut listener = Listener { worker, bound: Arc::clone(&bound), socket, running, flows, shared, adoptions };
    listener.run(bound.closing.closed(), SWEEP, |_| false).await;
    if drain.phase() >= Phase::Draining {
        if !listener.worker.handover.is_active() {
            drop(ended);
            return listener.run(std::future::pending(), LAST_SWEEPS, Flows::is_empty).await;
        }
        tokio::time::sleep(listener.worker.config.last_words).await;
    }
    // Flows hold the socket to send replies, so it closes only when they have all ended.
    let socket = Arc::clone(&listener.socket);
    drop(listener);
    while Arc::strong_count(&socket) > 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    drop((socket, offer));
    drop(ended);
}

/// Routes a client's flow by the current table. Returns `None` if no route admits it.
fn begin_session(worker: &Worker, bound: &BoundSocket, client: SocketAddr) -> Option<Box<Layer4Session>> {
    let arrived = SessionInfo {
        gateway: bound.gateway.clone(),
        port: bound.port,
        protocol: Protocol::Udp,
        client,
        dialled: bound.dialled(),
        sni: None,
        tls_version: None,
    };
    let mut session = Layer4Session::begin(&worker.local, arrived)?;
    session.make_movable(&worker.migration, SessionOrigin::Listener(bound.address));
    Some(Box::new(session))
}

impl Listener {
    /// Serves datagrams until `done`, which is checked at every sweep, or until `stop` resolves.
    async fn run(&mut self, stop: impl Future<Output = ()>, sweep: Duration, done: impl Fn(&Flows) -> bool) {
        let (mut sweep, mut stop) = (tokio::time::interval(sweep), std::pin::pin!(stop));
        loop {
            let active = self.worker.handover.is_active();
            let forwarded =
                poll_fn(|cx| self.shared.as_ref().map_or(Poll::Pending, |shared| shared.poll_forwarded(cx)));
            tokio::select! {
                () = &mut stop => return,
                ready = self.socket.readable(), if active => {
                    if let Err(error) = ready.and_then(|()| self.take()) {
                        tracing::debug!(address = %self.bound.address, %error, "cannot read a datagram");
                    }
                    tokio::task::yield_now().await;
                }
                Forwarded { client, payload } = forwarded => self.arrived(client, &payload),
                Some(adoption) = self.adoptions.recv() => self.adopt(adoption),
                () = self.worker.handover.becomes(!active) => {}
                _ = sweep.tick() => {
                    self.flows.sweep(self.now());
                    if done(&self.flows) {
                        return;
                    }
                }
            }
        }
    }

    /// Reads up to one batch of datagrams.
    fn take(&mut self) -> io::Result<()> {
        with_scratch(|scratch| {
            for _ in 0..BATCH {
                match self.socket.try_recv_from(scratch) {
                    Ok((length, client)) => {
                        let datagram = scratch.get(..length).unwrap_or_default();
                        if !self.belongs_to_another_process(client, datagram) {
                            self.arrived(client, datagram);
                        }
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    // An ICMP error for a reply that did not reach its client.
                    Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })
    }

    /// Forwards a datagram if an earlier process of this node still serves its flow.
    fn belongs_to_another_process(&self, client: SocketAddr, datagram: &[u8]) -> bool {
        let Some(shared) = &self.shared else { return false };
        self.flows.of(client, self.now()).is_none() && shared.forward_claimed(client, datagram)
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
        let of_process = self.worker.stats.datagrams.up_to(MAX_WAITING);
        let now = self.now();
        let flow = match self.flows.of(client, now) {
            Some(flow) => flow,
            None => self.begin(client, now)?,
        };
        let datagram = QueuedBytes::charge(datagram.to_vec(), [flow.waiting.up_to(MAX_FLOW_BYTES), of_process])?;
        flow.queue.try_send(datagram).ok()
    }

    /// Starts a flow, if there is a route and the limits of flows and memory allow it.
    fn begin(&mut self, client: SocketAddr, now: u64) -> Option<&Flow> {
        if meshgate_runtime::memory::is_shedding() || !self.flows.ensure_capacity(now) {
            return None;
        }
        let session = begin_session(&self.worker, &self.bound, client)?;
        Some(self.spawn(client, FlowActivity::begin(now), Start::New(session)))
    }

    fn adopt(&mut self, adoption: Box<Adoption>) {
        let now = self.now();
        if self.flows.get(adoption.client()).is_none() && self.flows.ensure_capacity(now) {
            self.spawn(
                adoption.client(),
                FlowActivity::adopted(now, adoption.is_established()),
                Start::Adopted(adoption),
            );
        }
    }

    fn spawn(&mut self, client: SocketAddr, activity: Arc<FlowActivity>, mut start: Start) -> &Flow {
        let (sender, incoming) = mpsc::channel(MAX_FLOW_DATAGRAMS);
        let mut incoming = Client { incoming, unsent: None, activity: Arc::clone(&activity) };
        let socket = Arc::clone(&self.socket);
        let worker = Arc::clone(&self.worker);
        let bound = Arc::clone(&self.bound);
        let told = Arc::clone(&activity);
        let shared = self.shared.clone();
        let claim = shared.as_ref().map(|shared| shared.claim(client));
        self.running.spawn(async move {
            let local = &worker.local;
            let back = |datagram: &[u8], _| {
                told.answered(local.context().clock.now());
                // If the socket's buffer is full the reply is dropped, which UDP allows.
                let _ = socket.try_send_to(datagram, client);
            };
            let outcome = loop {
                let outcome = match start {
                    Start::New(session) => Some(session.serve_flow(&mut incoming, back).await),
                    Start::Adopted(adoption) => Box::pin(adoption.serve_flow(local, None, &mut incoming, back)).await,
                };
                if outcome != Some(FlowOutcome::Moved) {
                    break outcome;
                }
                let Some(session) = begin_session(&worker, &bound, client) else {
                    local.context().metrics.streams.dropped();
                    break outcome;
                };
                start = Start::New(session);
            };
            if let (None, Some(shared)) = (outcome, shared) {
                return_queued(local, &mut incoming.incoming, |datagram| shared.forward_claimed(client, &datagram));
            }
            drop(claim);
        });
        self.flows.add(client, sender, activity)
    }
}

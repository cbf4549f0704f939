//! Serves the UDP that an enrolled pod sends.
//!
//! One task reads all of it from the pod's transparent listeners ([`listener`]). A datagram is either a reply in a flow
//! into the pod, or belongs to a [`flow`] of the pod's own. See docs/design/ambient-udp.md.

mod flow;
mod forwarded;
mod listener;
mod plain;

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use meshgate_ambient::network::{FlowEnds, Logged, PacketQueue, is_flush_query};
use meshgate_ambient::peer::PodListeners;
use meshgate_core::snapshot::Transport;
use meshgate_http::relay::{FlowMessage, MAX_FLOW_DATAGRAMS};
use meshgate_runtime::drain::{Drain, Phase};
use socket2::SockRef;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::bound::{DatagramEvent, PodEntrance};
use super::flows::{Flow, FlowActivity, Flows};
use super::udp::{BATCH, with_scratch};
use super::worker::Worker;
use crate::proxy::{Adoption, Delivery, Destination, SessionOrigin};
use flow::{PodFlow, Source};
use forwarded::Message;
use listener::Received;

/// A pod may have one in this many of the process's flows.
const POD_SHARE: usize = 4;

/// Interval at which ended and idle flows are removed.
const SWEEP: Duration = Duration::from_secs(1);

/// Batches that empty a listener.
const LAST_BATCHES: usize = 256;

/// How long the queued datagrams of a pod that is gone may take to leave.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// More frequent flush queries are ignored, because each looks at all flows, and any program in the pod can send them.
const FLUSH_QUERY_INTERVAL: Duration = Duration::from_millis(10);

/// Events that may wait for a pod's task. Further ones wait in the kernel.
pub(super) const EVENTS: usize = 64;

const DNS_PORT: u16 = 53;

/// A pod whose UDP is handed to a worker.
pub(super) struct PodDatagrams {
    pub entrance: Arc<PodEntrance>,
    pub events: mpsc::Receiver<DatagramEvent>,
}

/// The listeners and flows of a pod.
struct PodFlows {
    source: Arc<Source>,
    sockets: Arc<[UdpSocket]>,
    /// Cancelled when the sockets must be given up.
    closed: CancellationToken,
    flows: Flows<FlowEnds, FlowMessage>,
    tasks: JoinSet<()>,
    /// A guest's flow that is moving from the queue to the listeners, which are not read meanwhile.
    moving: Option<FlowEnds>,
    next_flush_query: Instant,
}

/// Serves a pod until it leaves the mesh. During a drain its flows get a short grace period, or, if another process has
/// taken over, run until they end.
pub(super) async fn serve(worker: Arc<Worker>, pod: PodDatagrams, drain: Drain) {
    let PodDatagrams { entrance, mut events } = pod;
    let mut flows = PodFlows {
        source: Arc::new(Source::new(Arc::clone(&worker), Arc::clone(&entrance.pod))),
        sockets: Arc::default(),
        closed: CancellationToken::new(),
        flows: Flows::new(Arc::clone(&worker.stats), worker.config.max_flows).with_share(POD_SHARE),
        tasks: JoinSet::new(),
        moving: None,
        next_flush_query: Instant::now(),
    };
    let shutdown = async {
        drain.reached(Phase::Draining).await;
        worker.handover.becomes(true).await;
        sleep(worker.config.last_words).await;
    };
    tokio::select! {
        biased;
        () = flows.run(&mut events, &drain) => {}
        () = entrance.pod.ended.cancelled() => flows.close_listeners(),
        () = shutdown => flows.tasks.abort_all(),
    }
    let PodFlows { source, flows, mut tasks, .. } = flows;
    // Each flow ends when it has sent what is in its queue.
    drop((flows, events));
    source.ports.close();
    let _ = timeout(FLUSH_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
}

impl PodFlows {
    /// Returns when no flow is left in a drain.
    async fn run(&mut self, events: &mut mpsc::Receiver<DatagramEvent>, drain: &Drain) {
        let source = Arc::clone(&self.source);
        let Source { worker, ports, .. } = &*source;
        let mut table_changed = worker.table_changed.clone();
        let mut sweep = std::pin::pin!(sleep(SWEEP));
        let mut draining = std::pin::pin!(drain.reached(Phase::Draining));
        let mut is_draining = false;
        while !(is_draining && self.tasks.is_empty() && ports.is_empty()) {
            let active = worker.handover.is_active();
            let readable = poll_fn(|cx| {
                let any = self.sockets.iter().any(|socket| socket.poll_recv_ready(cx).is_ready());
                if any { Poll::Ready(()) } else { Poll::Pending }
            });
            let forwarded = poll_fn(|cx| ports.forwarding.as_ref().map_or(Poll::Pending, |it| it.poll_forwarded(cx)));
            tokio::select! {
                () = readable, if active && self.moving.is_none() => {
                    self.take(1);
                    tokio::task::yield_now().await;
                }
                Some(event) = events.recv() => match event {
                    DatagramEvent::Listeners(listeners) => self.replace_listeners(&listeners).await,
                    DatagramEvent::Logged(logged) => self.logged(logged),
                    DatagramEvent::Adopted(adoption) => self.adopt(adoption),
                },
                forwarded = forwarded => Message::decode(&forwarded.payload).into_iter().for_each(|it| self.handle(it)),
                Some(_) = self.tasks.join_next() => {}
                Ok(()) = table_changed.changed() => {
                    let table = worker.local.table();
                    source.plain.lock().retain(|ends| source.review(*ends, &table));
                }
                () = self.closed.cancelled(), if !self.sockets.is_empty() => self.close_listeners(),
                () = worker.handover.becomes(!active) => {}
                () = &mut draining, if !is_draining => is_draining = true,
                () = &mut sweep => {
                    // A full queue loses the confirmation.
                    self.moving = None;
                    self.flows.sweep(source.now());
                    source.plain.lock().sweep();
                    if !ports.is_empty() {
                        source.with_queue(PacketQueue::send_heartbeat);
                    }
                    sweep.as_mut().reset(Instant::now() + SWEEP);
                }
            }
        }
    }

    async fn replace_listeners(&mut self, listeners: &PodListeners) {
        self.close_listeners();
        if !listeners.closed.is_cancelled() {
            self.source.ports.queue.store(listeners.pod.queue());
        }
        self.closed = listeners.closed.clone();
        match listeners.sockets.udp.iter().map(listener::watch).collect::<io::Result<_>>() {
            Ok(sockets) => self.sockets = sockets,
            Err(error) => tracing::error!(pod = %listeners.pod.key, %error, "cannot serve the pod's UDP listeners"),
        }
        if !self.flows.is_empty() {
            self.source.prepare_all_replies().await;
        }
    }

    fn close_listeners(&mut self) {
        self.take(LAST_BATCHES);
        self.sockets = Arc::default();
    }

    /// Reads from each listener, unless that is up to another process.
    fn take(&mut self, batches: usize) {
        if !self.source.worker.handover.is_active() {
            return;
        }
        for socket in Arc::clone(&self.sockets).iter() {
            match with_scratch(|scratch| (0..batches * BATCH).try_for_each(|_| self.take_one(socket, scratch))) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => {
                    tracing::debug!(pod = %self.source.pod.key, %error, "cannot read a datagram");
                }
                _ => {}
            }
        }
    }

    fn take_one(&mut self, socket: &UdpSocket, scratch: &mut [u8]) -> io::Result<()> {
        match listener::receive(socket, scratch)? {
            Some(query) if is_flush_query(query.ends, query.payload) => self.confirm_flush(socket, query),
            Some(datagram) => self.handle(Message::Datagram(datagram)),
            None => self.source.dropped(),
        }
        Ok(())
    }

    /// Tells the CNI plugin if the pod's interface is no longer needed. The plugin repeats its query until then.
    fn confirm_flush(&mut self, listener: &UdpSocket, query: Received<'_>) {
        let now = Instant::now();
        if now < self.next_flush_query {
            return;
        }
        self.next_flush_query = now + FLUSH_QUERY_INTERVAL;
        if self.flows.are_flushed() {
            let _ = SockRef::from(listener).send_to(query.payload, &query.ends.local.into());
        }
    }

    fn logged(&mut self, logged: Logged) {
        let table = self.source.worker.local.table();
        // The replies to a plain client must stay plain. But conntrack only guesses who began an older flow.
        let may_be_client = |ends: FlowEnds| {
            ends.local.port() == ends.remote.port() || table.service_port_at(ends.remote, Transport::Udp).is_some()
        };
        match logged {
            Logged::Held(packet) => {
                let datagram = Received { ends: packet.ends(), ip: packet.ip_fields(), payload: packet.payload() };
                self.handle(Message::Datagram(datagram));
                let ends = datagram.ends;
                let context = self.source.worker.local.context();
                let is_mesh =
                    self.source.dialled(ends).is_some_and(|it| it.classify_in(context, &table) == Destination::Mesh);
                if is_mesh && self.moving.is_none() && self.source.with_queue(|it| it.capture_flow(ends)) == Some(true)
                {
                    self.moving = Some(ends);
                }
            }
            Logged::GuestCaptured(ends) if self.moving == Some(ends) => {
                self.moving = None;
                self.take(LAST_BATCHES);
            }
            Logged::PortClosed(ends) => {
                // The server may have replied before it closed.
                self.take(LAST_BATCHES);
                self.handle(Message::PortClosed(ends));
            }
            Logged::PlainServer(ends) if !may_be_client(ends) => {}
            Logged::PlainClient(ends) | Logged::PlainServer(ends) if self.source.review(ends, &table) => {
                self.source.plain.lock().remember(ends);
            }
            _ => {}
        }
    }

    fn handle(&mut self, message: Message<'_>) {
        match message {
            Message::Datagram(datagram) if self.enqueue(datagram).is_none() => self.source.dropped(),
            Message::Datagram(_) => {}
            Message::PortClosed(ends) => {
                self.source.ports.refuse(ends);
                // These are not charged to the flow, so at most one waits.
                if let Some(flow) = self.flows.get(ends).filter(|it| it.is_queue_empty()) {
                    let _ = flow.queue.try_send(FlowMessage::PortClosed);
                }
                self.source.forward(message);
            }
        }
    }

    /// Queues a datagram on its flow. Returns `None` if the datagram is dropped.
    fn enqueue(&mut self, datagram: Received<'_>) -> Option<()> {
        let ends = datagram.ends;
        let source = Arc::clone(&self.source);
        match source.ports.deliver(ends, |waiting| source.keep(waiting, datagram)) {
            Delivery::Queued => return Some(()),
            Delivery::Dropped => return None,
            Delivery::NoFlow => {}
        }
        let now = source.now();
        let flow = match self.flows.of(ends, now) {
            Some(flow) => flow,
            None if source.forward(Message::Datagram(datagram)) => return Some(()),
            None => self.begin(ends, now, None)?,
        };
        flow.queue.try_send(source.keep(&flow.waiting, datagram)?).ok()
    }

    fn adopt(&mut self, adoption: Box<Adoption>) {
        let SessionOrigin::PodFlow { local, .. } = *adoption.origin() else { return };
        let ends = FlowEnds::new(local, adoption.dialled());
        if self.flows.get(ends).is_none() {
            self.begin(ends, self.source.now(), Some(adoption));
        }
    }

    /// Starts a flow, if the limits of flows and memory allow it.
    fn begin(&mut self, ends: FlowEnds, now: u64, adoption: Option<Box<Adoption>>) -> Option<&Flow<FlowMessage>> {
        let dialled = self.source.dialled(ends)?;
        while self.tasks.try_join_next().is_some() {}
        // An evicted flow's task lives on while it waits for a tunnel, so tasks have a limit too.
        let is_backed_up = self.tasks.len() > 2 * self.flows.own_max();
        if is_backed_up || meshgate_runtime::memory::is_shedding() {
            return None;
        }
        let share = self.flows.make_room(now, || self.source.take_share())?;
        let (sender, incoming) = mpsc::channel(MAX_FLOW_DATAGRAMS);
        let activity = match &adoption {
            _ if ends.remote.port() == DNS_PORT => FlowActivity::begin_dns(now),
            Some(adoption) => FlowActivity::adopted(now, adoption.is_established()),
            None => FlowActivity::begin(now),
        };
        self.tasks.spawn(
            PodFlow::new(Arc::clone(&self.source), ends, dialled, incoming, Arc::clone(&activity)).run(adoption),
        );
        let flow = self.flows.add(ends, sender, activity);
        flow.share = Some(share);
        Some(flow)
    }
}

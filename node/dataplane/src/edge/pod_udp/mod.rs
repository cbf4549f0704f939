//! Serves the UDP that an enrolled pod sends. A flow is the traffic from one port of the pod to one original
//! destination.
//!
//! A flow's first datagram arrives on one of the pod's transparent listeners ([`listener`]). The flow then gets a
//! socket inside the pod that has the destination's address ([`reply`]). Until that socket is connected, further
//! datagrams arrive on the listener too, and wait in the flow's queue.

mod listener;
mod reply;

use std::future::{pending, poll_fn};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use meshgate_ambient::peer::{CapturedPod, PodListeners};
use meshgate_core::snapshot::Protocol;
use meshgate_http::relay::QueuedBytes;
use meshgate_runtime::drain::{Drain, Phase};
use tokio::net::UdpSocket;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::flows::{FlowActivity, Flows};
use super::udp::{BATCH, QUEUE, keep, with_scratch};
use super::worker::Worker;
use crate::proxy::Layer4Session;
use reply::ReplySocket;

/// A pod may have one in this many of the process's flows.
const POD_SHARE: usize = 4;

/// Bytes of datagrams queued in all flows of a pod.
const MAX_POD_WAITING: usize = 8 * 1024 * 1024;

/// Reply sockets that are requested for a pod at once, so that a busy pod does not delay the requests of others.
const MAX_REQUESTS: usize = 16;

/// Interval at which ended and idle flows are removed, while the pod has any.
const SWEEP: Duration = Duration::from_secs(1);

/// Batches read from listeners that are closing.
const LAST_BATCHES: usize = 16;

const DNS_PORT: u16 = 53;

/// The client and the original destination of a flow.
type Ends = (SocketAddr, SocketAddr);

/// What the flows of a pod share. Each flow's task holds one reference.
struct Source {
    worker: Arc<Worker>,
    pod: Arc<CapturedPod>,
    waiting: Arc<QueuedBytes>,
    requests: Semaphore,
}

/// The flows of a pod.
struct PodFlows {
    source: Arc<Source>,
    flows: Flows<Ends>,
    running: TaskTracker,
}

/// Serves a pod's UDP listeners until they close, and then its flows until they end. All flows end when the pod leaves
/// the mesh. During a drain they get a short grace period, unless another process has taken over.
pub(super) async fn serve(worker: Arc<Worker>, listeners: Arc<PodListeners>, drain: Drain, running: TaskTracker) {
    let (pod, closed) = (Arc::clone(&listeners.pod), listeners.closed.clone());
    let sockets = match listeners.sockets.udp.iter().map(listener::watch).collect::<io::Result<Vec<_>>>() {
        Ok(sockets) => sockets,
        Err(error) => return tracing::error!(pod = %pod.key, %error, "cannot serve the pod's UDP listeners"),
    };
    drop(listeners);
    let flows = Flows::new(Arc::clone(&worker.stats), worker.config.max_flows).with_share(POD_SHARE);
    let requests = Semaphore::new(MAX_REQUESTS);
    let source = Source { worker: Arc::clone(&worker), pod: Arc::clone(&pod), waiting: Arc::default(), requests };
    let mut flows = PodFlows { source: Arc::new(source), flows, running };
    let serve_all = async {
        tokio::select! {
            () = flows.listen(&sockets) => {}
            () = closed.cancelled() => {}
            () = drain.reached(Phase::Draining) => {}
        }
        // In a drain the listeners stay open, and what is queued on them is left for the next process.
        if closed.is_cancelled() && worker.handover.is_active() {
            (0..LAST_BATCHES).for_each(|_| flows.take(&sockets));
        }
        drop(sockets);
        flows.finish().await;
    };
    let shutdown = async {
        drain.reached(Phase::Draining).await;
        worker.handover.becomes(true).await;
        tokio::time::sleep(worker.config.last_words).await;
    };
    tokio::select! {
        biased;
        () = pod.ended.cancelled() => {}
        () = serve_all => {}
        () = shutdown => {}
    }
}

impl PodFlows {
    /// Reads the listeners whenever this process is the active one. Never returns.
    async fn listen(&mut self, sockets: &[UdpSocket]) {
        let worker = Arc::clone(&self.source.worker);
        let mut sweep = std::pin::pin!(tokio::time::sleep(SWEEP));
        loop {
            let active = worker.handover.is_active();
            let readable = poll_fn(|cx| {
                let any = sockets.iter().any(|socket| socket.poll_recv_ready(cx).is_ready());
                if any { Poll::Ready(()) } else { Poll::Pending }
            });
            tokio::select! {
                () = readable, if active => {
                    self.take(sockets);
                    tokio::task::yield_now().await;
                }
                () = worker.handover.becomes(!active) => {}
                () = &mut sweep, if !self.flows.is_empty() => {
                    self.flows.sweep(self.source.now());
                    sweep.as_mut().reset(Instant::now() + SWEEP);
                }
            }
        }
    }

    /// Waits until all flows have ended.
    async fn finish(&mut self) {
        while !self.flows.is_empty() {
            tokio::time::sleep(SWEEP).await;
            self.flows.sweep(self.source.now());
        }
    }

    /// Reads up to one batch of datagrams from each listener.
    fn take(&mut self, sockets: &[UdpSocket]) {
        for socket in sockets {
            match with_scratch(|scratch| (0..BATCH).try_for_each(|_| self.take_one(socket, scratch))) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => {
                    tracing::debug!(pod = %self.source.pod.key, %error, "cannot read a datagram");
                }
                _ => {}
            }
        }
    }

    fn take_one(&mut self, socket: &UdpSocket, scratch: &mut [u8]) -> io::Result<()> {
        let (datagram, ends) = listener::receive(socket, scratch)?;
        if ends.and_then(|ends| self.pass_on(ends, datagram)).is_none() {
            self.source.dropped();
        }
        Ok(())
    }

    /// Queues a datagram on its flow. Returns `None` if the datagram is dropped.
    fn pass_on(&mut self, ends: Ends, datagram: &[u8]) -> Option<()> {
        let (datagram, now) = (self.source.keep(datagram)?, self.source.now());
        if let Some(flow) = self.flows.of(ends, now) {
            return flow.try_send(datagram).ok();
        }
        self.begin(ends, now)?.try_send(datagram).ok()
    }

    /// Starts a flow, if it is the pod's own and the limits of flows and memory allow it.
    fn begin(&mut self, ends: Ends, now: u64) -> Option<&mpsc::Sender<Bytes>> {
        // An evicted flow's task lives on while it waits for a socket or a tunnel, so tasks have a limit too.
        let is_backed_up = Arc::strong_count(&self.source) > 2 * self.flows.own_max();
        if !is_captured(&self.source.pod.addresses, ends)
            || is_backed_up
            || meshgate_runtime::memory::is_shedding()
            || !self.flows.ensure_capacity(now)
        {
            return None;
        }
        let (sender, incoming) = mpsc::channel(QUEUE);
        let activity = if ends.1.port() == DNS_PORT { FlowActivity::begin_dns(now) } else { FlowActivity::begin(now) };
        let queue = (sender.downgrade(), incoming);
        self.running.spawn(Arc::clone(&self.source).carry(ends, queue, Arc::clone(&activity)));
        Some(self.flows.add(ends, sender, activity))
    }
}

/// Whether a datagram comes from one of the pod's addresses, and was not sent to the listener itself.
fn is_captured(addresses: &[IpAddr], (client, destination): Ends) -> bool {
    addresses.contains(&client.ip()) && !destination.ip().is_loopback()
}

impl Source {
    /// Runs a flow until [`Flows`] drops the queue's only strong sender, or the destination fails.
    async fn carry(
        self: Arc<Self>,
        ends: Ends,
        (queue, incoming): (mpsc::WeakSender<Bytes>, mpsc::Receiver<Bytes>),
        activity: Arc<FlowActivity>,
    ) {
        let Some(Some(socket)) = self.pod.ended.run_until_cancelled(self.open(ends, &incoming)).await else {
            return (0..incoming.len()).for_each(|_| self.dropped());
        };
        let session = Layer4Session::captured(&self.worker.local, &self.pod, Protocol::Udp, ends).await;
        let back = |datagram: &[u8]| {
            activity.answered(self.now());
            // If a buffer is full the reply is dropped, which UDP allows.
            let _ = socket.send(datagram);
        };
        tokio::select! {
            () = session.flow(incoming, back) => {}
            () = self.pass_on_later(&socket, &queue, &activity) => {}
        }
    }

    /// Gets a flow's reply socket, unless the flow is evicted before its turn.
    async fn open(&self, ends: Ends, incoming: &mpsc::Receiver<Bytes>) -> Option<ReplySocket> {
        let _turn = self.requests.acquire().await.ok().filter(|_| !incoming.is_closed())?;
        let opened = ReplySocket::open(&self.pod, ends).await;
        if let Err(error) = &opened {
            let (pod, destination) = (&self.pod.key, ends.1);
            meshgate_runtime::warn_throttled!(%pod, %destination, %error, "cannot open a socket for a pod's UDP flow");
        }
        opened.ok()
    }

    /// Queues the datagrams that arrive on a flow's own socket. While the queue is full, they wait in the socket's
    /// buffer. Never returns, so that the session forwards all that is queued and records its own end.
    async fn pass_on_later(&self, socket: &ReplySocket, queue: &mpsc::WeakSender<Bytes>, activity: &FlowActivity) {
        loop {
            socket.readable().await;
            let Some(queue) = queue.upgrade() else { break };
            let Ok(place) = queue.reserve().await else { break };
            match with_scratch(|scratch| socket.receive(scratch).map(|datagram| self.keep(datagram))) {
                Some(Some(datagram)) => {
                    activity.asked(self.now());
                    place.send(datagram);
                }
                Some(None) => self.dropped(),
                None => {}
            }
        }
        pending().await
    }

    /// Copies a datagram for a flow's queue. Returns `None` if the queues of the pod or the process are full.
    fn keep(&self, datagram: &[u8]) -> Option<Bytes> {
        self.waiting.keep(MAX_POD_WAITING, keep(&self.worker.stats, datagram)?)
    }

    fn dropped(&self) {
        self.worker.local.context().metrics.streams.dropped();
    }

    fn now(&self) -> u64 {
        self.worker.local.context().clock.now()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pods_own_datagrams_to_others_are_captured() {
        let pod = ["10.0.0.2".parse().unwrap(), "fd00::2".parse().unwrap()];
        for (client, destination, expected) in [
            ("10.0.0.2:4000", "10.96.0.10:53", true),
            ("[fd00::2]:4000", "[fd00::3]:53", true),
            ("10.0.0.3:4000", "10.96.0.10:53", false),
            ("10.0.0.2:4000", "127.0.0.1:15001", false),
            ("[fd00::2]:4000", "[::1]:15001", false),
        ] {
            let ends = (client.parse().unwrap(), destination.parse().unwrap());
            assert_eq!(is_captured(&pod, ends), expected, "{client} to {destination}");
        }
    }
}

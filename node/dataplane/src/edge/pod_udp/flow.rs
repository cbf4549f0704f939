//! One flow that a pod or its guest has begun: it goes through the mesh, or back to the kernel.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meshgate_ambient::network::{FlowEnds, PacketQueue, SocketKind};
use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::{Protocol, Transport};
use meshgate_core::table::Table;
use meshgate_http::relay::{FlowMessage, MAX_FLOW_BYTES, QueuedBytes};
use meshgate_runtime::ip_fields::IpFields;
use meshgate_runtime::shares::{Share, Shares};
use parking_lot::Mutex;
use socket2::Socket;
use tokio::sync::{OnceCell, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::forwarded::Message;
use super::listener::Received;
use super::plain::PlainFlows;
use crate::edge::flows::FlowActivity;
use crate::edge::pod_share::workload_of;
use crate::edge::udp::MAX_WAITING;
use crate::edge::worker::Worker;
use crate::proxy::{
    Adoption, Destination, Dialled, Egress, FlowClient, FlowOutcome, Layer4Session, OldPath, PodPorts, SessionOrigin,
    allows_plain_text, claim_key, return_queued,
};

/// Bytes of datagrams queued in all flows of a pod.
const MAX_POD_WAITING: usize = 8 * 1024 * 1024;

/// A flow is left to the kernel during a pause of this length, so that no datagram overtakes a queued one.
const PAUSE: Duration = Duration::from_millis(2);

/// How long such a pause is waited for.
const MAX_PAUSE_WAIT: Duration = Duration::from_secs(1);

/// How long a flow that leaves the mesh waits for the replies on its old path. A later one would capture it again.
const OLD_PATH_WAIT: Duration = Duration::from_millis(50);

/// A denied flow is reported again after a pause of this length.
const DENIED_FLOW_TIMEOUT: Duration = Duration::from_secs(1);

/// The pods of a workload may hold this many times the flows that are free.
const WORKLOAD_RATIO: usize = 2;

/// The flows of all enrolled pods.
static FLOWS: OnceLock<Arc<Shares>> = OnceLock::new();

/// What the flows of a pod share.
pub(super) struct Source {
    pub worker: Arc<Worker>,
    pub pod: Arc<CapturedPod>,
    pub ports: Arc<PodPorts>,
    pub plain: Mutex<PlainFlows>,
    waiting: Arc<QueuedBytes>,
    /// They send the replies in IPv4 and IPv6 if the pod has no queue.
    reply_sockets: [OnceCell<Socket>; 2],
}

impl Source {
    pub(super) fn new(worker: Arc<Worker>, pod: Arc<CapturedPod>) -> Source {
        let ports = PodPorts::register(&pod, &worker.handover);
        let plain = Mutex::new(PlainFlows::new());
        Source { worker, pod, ports, plain, waiting: Arc::default(), reply_sockets: Default::default() }
    }

    /// Charges a new flow to the pod's workload, unless that has its part already.
    pub(super) fn take_share(&self) -> Option<Share> {
        FLOWS
            .get_or_init(|| Shares::new(self.worker.config.max_flows))
            .take(1, 0, || vec![workload_of(&self.pod, &self.worker, WORKLOAD_RATIO)])
    }

    /// Copies a datagram for a queue. Returns `None` if the flow, the pod or the process has too much queued.
    pub(super) fn keep(&self, of_flow: &Arc<QueuedBytes>, datagram: Received<'_>) -> Option<FlowMessage> {
        let of_process = self.worker.stats.datagrams.up_to(MAX_WAITING);
        let limits = [of_flow.up_to(MAX_FLOW_BYTES), self.waiting.up_to(MAX_POD_WAITING), of_process];
        Some(FlowMessage::Datagram {
            payload: QueuedBytes::charge(datagram.payload.to_vec(), limits)?,
            ip: datagram.ip,
        })
    }

    /// Describes a flow as the mesh sees it, where a guest has its pod's address. Returns `None` if it was sent to the
    /// listener itself, or if its source may be forged: only rules with a queue make sure that it is a guest's.
    pub(super) fn dialled(&self, ends: FlowEnds) -> Option<Dialled> {
        let own = self.pod.addresses.iter().find(|own| **own == ends.local.ip());
        let of_family = self.pod.addresses.iter().find(|own| own.is_ipv4() == ends.local.is_ipv4());
        let client = *own.or_else(|| of_family.filter(|_| self.ports.queue.load().is_some()))?;
        (!ends.remote.ip().is_loopback()).then_some(Dialled { client, to: ends.remote, transport: Transport::Udp })
    }

    /// Captures a plain flow again if it may reach an enrolled pod, or an EgressPolicy denies it. Returns whether it
    /// stays plain.
    pub(super) fn review(&self, ends: FlowEnds, table: &Table) -> bool {
        let stays = self.dialled(ends).is_some_and(|dialled| self.may_stay_plain(dialled, table));
        if !stays {
            self.with_queue(|queue| queue.capture_flow(ends));
        }
        stays
    }

    fn may_stay_plain(&self, dialled: Dialled, table: &Table) -> bool {
        let context = self.worker.local.context();
        let is_outside_mesh = match dialled.classify_in(context, table) {
            Destination::Mesh => false,
            Destination::Outside => true,
            Destination::Unknown => allows_plain_text(context, table, dialled.client, dialled.to.ip()),
        };
        is_outside_mesh && dialled.egress_in(context, table, &self.pod).permits()
    }

    pub(super) fn with_queue<T>(&self, act: impl FnOnce(&PacketQueue) -> T) -> Option<T> {
        self.ports.queue.load().as_deref().map(act)
    }

    /// Returns whether an earlier process of this node still serves the flow.
    pub(super) fn forward(&self, message: Message<'_>) -> bool {
        let forwarding = self.ports.forwarding.as_ref().filter(|forwarding| forwarding.may_read());
        forwarding.is_some_and(|forwarding| forwarding.forward_claimed(claim_key(message.ends()), &message.encode()))
    }

    pub(super) fn dropped(&self) {
        self.worker.local.context().metrics.streams.dropped();
    }

    pub(super) fn now(&self) -> u64 {
        self.worker.local.context().clock.now()
    }

    /// Makes sure that replies can be sent, if the helper responds.
    async fn prepare_replies(&self, ipv6: bool) {
        if self.ports.queue.load().is_some() {
            return;
        }
        let open = || Box::pin(self.pod.socket(SocketKind::UdpRawReply, ipv6));
        if let Err(error) = self.reply_sockets[usize::from(ipv6)].get_or_try_init(open).await {
            let pod = &self.pod.key;
            meshgate_runtime::warn_throttled!(%pod, %error, "cannot open a socket for a pod's UDP replies");
        }
    }

    /// Prepares the replies of open flows when a helper without queues has taken over.
    pub(super) async fn prepare_all_replies(&self) {
        for address in &self.pod.addresses {
            self.prepare_replies(address.is_ipv6()).await;
        }
    }

    fn reply(&self, ends: FlowEnds, ip: IpFields, payload: &[u8]) {
        if self.with_queue(|queue| queue.send_reply(ends, ip, payload)).is_none()
            && let Some(socket) = self.reply_sockets[usize::from(ends.local.is_ipv6())].get()
        {
            // If a buffer is full the reply is dropped, which UDP allows.
            let _ = ends.send_in(socket, ip, payload);
        }
    }
}

/// The task of a flow.
pub(super) struct PodFlow {
    source: Arc<Source>,
    ends: FlowEnds,
    dialled: Dialled,
    incoming: mpsc::Receiver<FlowMessage>,
    /// The datagram that was put back.
    unsent: Option<FlowMessage>,
    activity: Arc<FlowActivity>,
    /// The task that passes on the replies of the path that the flow has left last.
    old_path: Option<JoinHandle<()>>,
    /// What EgressPolicies have said last.
    egress: Egress,
}

impl PodFlow {
    pub(super) fn new(
        source: Arc<Source>,
        ends: FlowEnds,
        dialled: Dialled,
        incoming: mpsc::Receiver<FlowMessage>,
        activity: Arc<FlowActivity>,
    ) -> Self {
        PodFlow {
            source,
            ends,
            dialled,
            incoming,
            unsent: None,
            activity,
            old_path: None,
            egress: Egress::Unrestricted,
        }
    }

    /// Runs until the queue closes, the destination fails, or the kernel has the flow.
    pub(super) async fn run(mut self, mut adoption: Option<Box<Adoption>>) {
        let _claim = self.source.ports.claim(self.ends);
        while self.queued() > 0 || adoption.is_some() {
            if adoption.is_none() {
                let destination = self.dialled.classify(&self.source.worker.local).await;
                if destination == Destination::Unknown || !Box::pin(self.await_permission()).await {
                    break;
                }
                if destination == Destination::Outside && self.leave_to_kernel().await {
                    continue;
                }
            }
            match Box::pin(self.relay(adoption.take())).await {
                FlowOutcome::Moved => continue,
                FlowOutcome::Refused => drop(self.source.with_queue(|queue| queue.refuse_datagram(self.ends))),
                FlowOutcome::Ended => {}
            }
            break;
        }
        let unsent = self.unsent.take().into_iter().chain(std::iter::from_fn(|| self.incoming.try_recv().ok()));
        unsent.filter(|it| it.payload().is_some()).for_each(|_| self.source.dropped());
    }

    fn queued(&self) -> usize {
        self.incoming.len() + usize::from(self.unsent.is_some())
    }

    /// Drops datagrams for as long as EgressPolicies deny them. Returns false if the flow ends meanwhile.
    async fn await_permission(&mut self) -> bool {
        let source = Arc::clone(&self.source);
        let local = &source.worker.local;
        loop {
            let egress = self.dialled.check_egress(local, &source.pod).await;
            if std::mem::replace(&mut self.egress, egress.clone()) != egress {
                self.dialled.report_egress(local, self.ends.local.port(), egress);
            }
            if self.egress.permits() || self.egress == Egress::Unknown {
                return self.egress.permits();
            }
            self.next().await.inspect(|_| source.dropped());
            let Ok(Some(message)) = timeout(DENIED_FLOW_TIMEOUT, self.next()).await else { return false };
            self.put_back(message);
        }
    }

    /// Returns false if the flow must be relayed instead.
    async fn leave_to_kernel(&mut self) -> bool {
        let source = Arc::clone(&self.source);
        let local = &source.worker.local;
        let dialled = self.dialled;
        let revision = local.table().head();
        let is_outdated = || local.table().head() != revision && !source.may_stay_plain(dialled, &dialled.table(local));
        if let Some(mut old_path) = self.old_path.take() {
            let _ = timeout(OLD_PATH_WAIT, &mut old_path).await;
            old_path.abort();
        }
        let until = Instant::now() + MAX_PAUSE_WAIT;
        let mut is_counted = false;
        while let Ok(Some(message)) = timeout(PAUSE, self.next()).await {
            if is_outdated() || !self.pass(&message) {
                self.put_back(message);
                return is_outdated();
            }
            if !std::mem::replace(&mut is_counted, true) {
                dialled.count_outside(local);
            }
            if self.queued() == 0 && Instant::now() >= until {
                break;
            }
        }
        if !is_outdated() {
            source.with_queue(|queue| queue.pass_flow(self.ends));
        }
        true
    }

    async fn relay(&mut self, adoption: Option<Box<Adoption>>) -> FlowOutcome {
        let activity = Arc::clone(&self.activity);
        let source = Arc::clone(&self.source);
        let ends = self.ends;
        let client = SocketAddr::new(self.dialled.client, ends.local.port());
        source.prepare_replies(client.is_ipv6()).await;
        let back = |payload: &[u8], ip| {
            activity.answered(source.now());
            source.reply(ends, ip, payload);
        };
        let Source { worker, pod, .. } = &*source;
        if let Some(adoption) = adoption {
            let outcome = Box::pin(adoption.serve_flow(&worker.local, Some(pod), self, back)).await;
            return outcome.unwrap_or_else(|| {
                return_queued(&worker.local, &mut self.incoming, |message| match &message {
                    FlowMessage::Datagram { payload, ip } => {
                        source.forward(Message::Datagram(Received { ends, ip: *ip, payload }))
                    }
                    // It was forwarded when it came.
                    _ => true,
                });
                FlowOutcome::Ended
            });
        }
        let mut session = Layer4Session::captured(&worker.local, pod, Protocol::Udp, (client, ends.remote)).await;
        session.make_movable(
            &worker.migration,
            SessionOrigin::PodFlow { pod: SessionOrigin::name_of(pod), local: ends.local },
        );
        session.serve_flow(self, back).await
    }
}

impl FlowClient for PodFlow {
    async fn next(&mut self) -> Option<FlowMessage> {
        if self.unsent.is_some() {
            return self.unsent.take();
        }
        self.activity.set_sending(false);
        let message = self.incoming.recv().await;
        self.activity.set_sending(true);
        message
    }

    fn keep_reading(&mut self, old: OldPath) {
        let (source, ends) = (Arc::clone(&self.source), self.ends);
        self.old_path = Some(tokio::spawn(old.pass_replies(move |payload, ip| source.reply(ends, ip, payload))));
    }

    fn is_established(&self) -> bool {
        self.activity.is_established()
    }

    fn put_back(&mut self, message: FlowMessage) {
        self.unsent = Some(message);
    }

    fn pass(&self, message: &FlowMessage) -> bool {
        let FlowMessage::Datagram { payload, ip } = message else { return true };
        let is_passed = self.source.with_queue(|queue| queue.pass_datagram(self.ends, *ip, payload)) == Some(true);
        if is_passed {
            self.source.plain.lock().remember(self.ends);
        }
        is_passed
    }
}

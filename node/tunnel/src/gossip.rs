//! Carries gossip messages, each on a unidirectional stream, over connections that are separate from data traffic.
//!
//! Delivery is best effort: a full queue drops the message and counts it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use meshgate_identity::NodeName;
use meshgate_runtime::{socket_addr, timer};
use quinn::{Connection, RecvStream};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::liveness::{LivenessMonitor, SILENT_TICKS, TICK};
use crate::metrics::TunnelMetrics;
use crate::pool::dialler::Dialler;
use crate::revocation::close_when_revoked;
use crate::socket::endpoint::{CONTROL_ALPN, Underlay};
use crate::socket::tcp::Carrier;
use crate::socket::window::Window;

/// Maximum length of a gossip message, in bytes.
pub const MAX_GOSSIP_MESSAGE: usize = 65_507;
/// Capacity of the queues between the tunnel and gossip, in each direction.
const QUEUE: usize = 256;
/// Capacity of the queue for one address.
const PEER_QUEUE: usize = 16;
/// Maximum addresses with a gossip connection at a time.
const MAX_ADDRESSES: usize = 2048;
/// Idle timeout of a gossip connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before an unreachable address is dialled again.
const RETRY: Duration = Duration::from_millis(200);
/// Head start of UDP before TCP is dialled in parallel.
const UDP_FIRST: Duration = Duration::from_millis(600);
/// Lifetime of a connection over TCP, after which UDP is tried again.
const TCP_LIFETIME: Duration = Duration::from_secs(30);
/// Timeout for sending or receiving one message.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The queues through which gossip uses the tunnel. A peer's gossip address is the address of its tunnel. Senders are
/// authenticated mesh nodes, but their messages may describe other nodes.
#[derive(Debug)]
pub struct GossipChannel {
    /// Messages to send, with their destination. Use `try_send`, and drop the message if the queue is full.
    pub outgoing: Sender<(SocketAddr, Bytes)>,
    /// Received messages.
    pub incoming: Receiver<Received>,
}

/// The tunnel's ends of the channel.
pub(super) struct GossipEnds {
    pub outgoing: Receiver<(SocketAddr, Bytes)>,
    pub incoming: Sender<Received>,
}

/// A received message: the sender's gossip address, its authenticated node name, and the payload.
pub type Received = (SocketAddr, NodeName, Bytes);

pub(super) fn channel() -> (GossipChannel, GossipEnds) {
    let (outgoing, to_send) = mpsc::channel(QUEUE);
    let (received, incoming) = mpsc::channel(QUEUE);
    (GossipChannel { outgoing, incoming }, GossipEnds { outgoing: to_send, incoming: received })
}

/// Sends outgoing gossip until the channel closes, with one task for each address. The tasks end with it.
pub(super) struct GossipSender {
    pub dialler: Dialler,
    pub me: SocketAddr,
    pub metrics: TunnelMetrics,
}

impl GossipSender {
    pub(super) async fn run(self, mut outgoing: Receiver<(SocketAddr, Bytes)>) {
        let mut queues: HashMap<SocketAddr, Sender<Bytes>> = HashMap::new();
        let mut tasks: JoinSet<SocketAddr> = JoinSet::new();
        loop {
            tokio::select! {
                message = outgoing.recv() => match message {
                    Some((to, message)) => self.enqueue(to, message, &mut queues, &mut tasks),
                    None => return,
                },
                Some(ended) = tasks.join_next(), if !tasks.is_empty() => {
                    if let Ok(address) = ended {
                        queues.remove(&address);
                    }
                }
            }
        }
    }

    fn enqueue(
        &self,
        to: SocketAddr,
        message: Bytes,
        queues: &mut HashMap<SocketAddr, Sender<Bytes>>,
        tasks: &mut JoinSet<SocketAddr>,
    ) {
        if message.len() > MAX_GOSSIP_MESSAGE || to == self.me {
            self.metrics.gossip_dropped.inc();
            return;
        }
        if !queues.contains_key(&to) {
            if queues.len() >= MAX_ADDRESSES {
                self.metrics.gossip_dropped.inc();
                return;
            }
            let (sender, receiver) = mpsc::channel(PEER_QUEUE);
            queues.insert(to, sender);
            let (dialler, me, metrics) = (self.dialler.clone(), self.me, self.metrics.clone());
            tasks.spawn(async move {
                connect_and_send(to, me, dialler, receiver, metrics).await;
                to
            });
        }
        if queues.get(&to).is_none_or(|queue| queue.try_send(message).is_err()) {
            self.metrics.gossip_dropped.inc();
        }
    }
}

/// Sends to one address over one connection, until that connection breaks, goes silent or is idle.
async fn connect_and_send(
    to: SocketAddr,
    me: SocketAddr,
    dialler: Dialler,
    messages: Receiver<Bytes>,
    metrics: TunnelMetrics,
) {
    let Some((connection, carrier)) = connect(&dialler, to).await else {
        metrics.dialled("gossip_failed");
        tokio::time::sleep(RETRY).await;
        return;
    };
    metrics.dialled(if carrier.is_none() { "gossip" } else { "gossip_tcp" });
    let sending = async {
        tokio::select! {
            () = send_all(&connection, me, messages, &metrics) => {}
            () = close_when_revoked(connection.clone(), dialler.config.identity.trust().clone()) => {}
        }
    };
    match carrier {
        None => sending.await,
        // On timeout the connection is dropped, and the next message dials again.
        Some(mut carrier) => drop(timeout(TCP_LIFETIME, carrier.drive(sending)).await),
    }
}

async fn send_all(connection: &Connection, me: SocketAddr, mut messages: Receiver<Bytes>, metrics: &TunnelMetrics) {
    let mut hearing = LivenessMonitor::default();
    let mut tick = timer::every(TICK);
    let (mut unused, mut unacknowledged) = (Instant::now() + IDLE_TIMEOUT, false);
    loop {
        let message = tokio::select! {
            message = messages.recv() => message,
            _ = connection.closed() => return,
            () = tokio::time::sleep_until(unused) => return,
            _ = tick.tick(), if unacknowledged => {
                let silent_ticks = hearing.tick(&connection.stats(), false);
                if silent_ticks >= SILENT_TICKS {
                    return;
                }
                unacknowledged = silent_ticks > 0;
                continue;
            }
        };
        let Some(message) = message else { return };
        unused = Instant::now() + IDLE_TIMEOUT;
        if !std::mem::replace(&mut unacknowledged, true) {
            // Start from what has been acknowledged so far, and skip the ticks that were missed.
            hearing.tick(&connection.stats(), false);
            tick = timer::every(TICK);
        }
        if !matches!(timeout(MESSAGE_TIMEOUT, send(connection, me, message)).await, Ok(Some(()))) {
            metrics.gossip_dropped.inc();
            return;
        }
    }
}

/// Connects over UDP, or over TCP if UDP is slow or fails.
async fn connect(dialler: &Dialler, to: SocketAddr) -> Option<(Connection, Option<Carrier>)> {
    let udp = async { dialler.dial(None, to, CONTROL_ALPN, Underlay::Udp, Window::Small).await.ok() };
    let tcp = async {
        tokio::time::sleep(UDP_FIRST).await;
        dialler.dial(None, to, CONTROL_ALPN, Underlay::Tcp, Window::Small).await.ok()
    };
    let (mut udp, mut tcp) = (pin!(udp), pin!(tcp));
    tokio::select! {
        Some(connected) = &mut udp => Some(connected),
        Some(connected) = &mut tcp => Some(connected),
        else => None,
    }
}

/// Sends the sender's gossip address, then the message. The packet's source address will not do, because a pod's traffic
/// may be translated to its node's address.
async fn send(connection: &Connection, me: SocketAddr, message: Bytes) -> Option<()> {
    let mut stream = connection.open_uni().await.ok()?;
    let head = Bytes::copy_from_slice(&socket_addr::encode(me));
    stream.write_all_chunks(&mut [head, message]).await.ok()?;
    stream.finish().ok()
}

/// Reads one message from a peer and queues it for gossip.
pub(super) async fn receive(
    mut stream: RecvStream,
    node: NodeName,
    incoming: Sender<Received>,
    metrics: TunnelMetrics,
) {
    let Ok(Ok(message)) = timeout(MESSAGE_TIMEOUT, stream.read_to_end(MAX_GOSSIP_MESSAGE + socket_addr::LEN)).await
    else {
        metrics.gossip_dropped.inc();
        return;
    };
    let message = Bytes::from(message);
    let Some((from, payload)) = socket_addr::decode(&message) else {
        metrics.gossip_dropped.inc();
        return;
    };
    if incoming.try_send((from, node, message.slice_ref(payload))).is_err() {
        metrics.gossip_dropped.inc();
    }
}

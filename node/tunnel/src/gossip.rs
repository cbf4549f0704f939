//! Carries gossip messages, each on a unidirectional stream, over connections that are separate from data traffic.
//!
//! Delivery is best effort: a full queue drops the message and counts it.

mod destination;
mod silence;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use meshgate_identity::NodeName;
use meshgate_runtime::socket_addr;
use quinn::{Connection, RecvStream};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::metrics::TunnelMetrics;
use crate::pool::dialler::Dialler;
use destination::Destination;

/// Maximum length of a gossip message, in bytes.
pub const MAX_GOSSIP_MESSAGE: usize = 65_507;
/// Capacity of the queues between the tunnel and gossip, in each direction.
const QUEUE: usize = 256;
/// Capacity of the queue for one address.
const PEER_QUEUE: usize = 16;
/// Maximum addresses with a gossip connection at a time.
const MAX_ADDRESSES: usize = 8192;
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
#[derive(Clone)]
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
            let destination = Destination::new(self.clone(), to);
            tasks.spawn(async move {
                destination.run(receiver).await;
                to
            });
        }
        if queues.get(&to).is_none_or(|queue| queue.try_send(message).is_err()) {
            self.metrics.gossip_dropped.inc();
        }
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

//! chitchat's transport: bounded channels to the tunnel, which authenticates the senders.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Deserializable as _, Serializable as _};
use meshgate_identity::NodeName;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::admission::MemberAdmission;
use super::metrics::GossipMetrics;
use super::rounds::Rounds;

/// The largest message that chitchat is designed to send.
const MAX_MESSAGE: usize = 65_507;

/// The channels to and from the tunnel. Each incarnation opens them again.
#[derive(Clone)]
pub(super) struct Channels {
    outgoing: Sender<(SocketAddr, Bytes)>,
    incoming: Arc<Mutex<Receiver<(SocketAddr, NodeName, Bytes)>>>,
    pub(super) admission: MemberAdmission,
    pub(super) rounds: Rounds,
    metrics: GossipMetrics,
}

impl Channels {
    pub(super) fn new(
        outgoing: Sender<(SocketAddr, Bytes)>,
        incoming: Receiver<(SocketAddr, NodeName, Bytes)>,
        rounds: Rounds,
        metrics: GossipMetrics,
    ) -> Self {
        Channels {
            outgoing,
            incoming: Arc::new(Mutex::new(incoming)),
            admission: MemberAdmission::default(),
            rounds,
            metrics,
        }
    }
}

#[async_trait]
impl Transport for Channels {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let incoming = self.incoming.clone().lock_owned().await;
        let (outgoing, metrics) = (self.outgoing.clone(), self.metrics.clone());
        Ok(Box::new(GossipSocket {
            outgoing,
            incoming,
            admission: self.admission.clone(),
            rounds: self.rounds.clone(),
            metrics,
        }))
    }
}

struct GossipSocket {
    outgoing: Sender<(SocketAddr, Bytes)>,
    incoming: OwnedMutexGuard<Receiver<(SocketAddr, NodeName, Bytes)>>,
    admission: MemberAdmission,
    rounds: Rounds,
    metrics: GossipMetrics,
}

#[async_trait]
impl Socket for GossipSocket {
    /// Never waits, because that would block chitchat's loop. The next round makes up for a dropped message.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let Some(to) = self.rounds.destination(to, &message) else { return Ok(()) };
        let bytes = self.admission.filter_outgoing(message.serialize_to_vec());
        if bytes.len() > MAX_MESSAGE {
            self.metrics.dropped("too_long");
            return Ok(());
        }
        self.metrics.message("out", bytes.len());
        if self.outgoing.try_send((to, bytes.into())).is_err() {
            self.metrics.dropped("queue_full");
        }
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let Some((from, node, bytes)) = self.incoming.recv().await else {
                anyhow::bail!("the channel of incoming gossip is closed");
            };
            self.metrics.message("in", bytes.len());
            if bytes.len() > MAX_MESSAGE {
                self.metrics.dropped("too_long");
                continue;
            }
            let admitted = self.admission.admit(&node, &bytes);
            let message = admitted.and_then(|(bytes, dropped)| {
                self.metrics.surplus.inc_by(dropped as u64);
                ChitchatMessage::deserialize(&mut &bytes[..]).ok()
            });
            match message {
                Some(message) => {
                    self.rounds.received(from, &message);
                    return Ok((from, message));
                }
                None => self.metrics.dropped("unreadable"),
            }
        }
    }
}

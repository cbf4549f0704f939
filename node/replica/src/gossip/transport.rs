//! Gossip's transport: bounded channels to the tunnel, which authenticates the senders.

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
use super::messages::SyncMessage;
use super::metrics::GossipMetrics;
use super::rest::Rest;
use super::rounds::Rounds;

/// The largest message that chitchat is designed to send.
const MAX_MESSAGE: usize = 65_507;

/// What the runner gets, rather than chitchat.
pub(super) enum Event {
    Message(SocketAddr, SyncMessage),
    /// A member that is no neighbor has begun an exchange.
    NonNeighbor(SocketAddr),
}

/// The channels to and from the tunnel. Each incarnation opens them again.
#[derive(Clone)]
pub(super) struct Channels {
    outgoing: Sender<(SocketAddr, Bytes)>,
    incoming: Arc<Mutex<Receiver<(SocketAddr, NodeName, Bytes)>>>,
    events: Sender<Event>,
    pub(super) admission: MemberAdmission,
    pub(super) rounds: Rounds,
    pub(super) rest: Rest,
    metrics: GossipMetrics,
}

impl Channels {
    pub(super) fn new(
        outgoing: Sender<(SocketAddr, Bytes)>,
        incoming: Receiver<(SocketAddr, NodeName, Bytes)>,
        events: Sender<Event>,
        rounds: Rounds,
        metrics: GossipMetrics,
    ) -> Self {
        let incoming = Arc::new(Mutex::new(incoming));
        let admission = MemberAdmission::default();
        Channels { outgoing, incoming, events, admission, rounds, rest: Rest::default(), metrics }
    }

    /// Never waits, because that would block chitchat's loop. The next round makes up for a dropped message.
    pub(super) fn send(&self, to: SocketAddr, bytes: Vec<u8>) {
        if bytes.len() > MAX_MESSAGE {
            return self.metrics.dropped("too_long");
        }
        self.metrics.message("out", bytes.len());
        if self.outgoing.try_send((to, bytes.into())).is_err() {
            self.metrics.dropped("queue_full");
        }
    }

    fn tell_runner(&self, event: Event) {
        if self.events.try_send(event).is_err() {
            self.metrics.dropped("queue_full");
        }
    }

    /// Returns the message if it is one for chitchat.
    fn receive(&self, from: SocketAddr, node: &NodeName, bytes: &[u8]) -> Option<ChitchatMessage> {
        self.metrics.message("in", bytes.len());
        if bytes.len() > MAX_MESSAGE {
            self.metrics.dropped("too_long");
            return None;
        }
        if let Some(message) = SyncMessage::from_bytes(bytes) {
            self.tell_runner(Event::Message(from, message));
            return None;
        }
        let admitted = self.admission.admit(node, from, bytes);
        let message = admitted.as_ref().and_then(|it| ChitchatMessage::deserialize(&mut &it.message[..]).ok());
        let Some((admitted, message)) = admitted.zip(message) else {
            self.metrics.dropped("unreadable");
            return None;
        };
        self.metrics.surplus.inc_by(admitted.surplus as u64);
        if admitted.is_from_non_neighbor && matches!(message, ChitchatMessage::Syn { .. }) {
            self.tell_runner(Event::NonNeighbor(from));
        }
        self.rounds.received(from, &message);
        Some(message)
    }
}

#[async_trait]
impl Transport for Channels {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let incoming = self.incoming.clone().lock_owned().await;
        Ok(Box::new(GossipSocket { channels: self.clone(), incoming, received: None }))
    }
}

struct GossipSocket {
    channels: Channels,
    incoming: OwnedMutexGuard<Receiver<(SocketAddr, NodeName, Bytes)>>,
    /// The message that has ended a [rest](super::rest).
    received: Option<(SocketAddr, NodeName, Bytes)>,
}

impl GossipSocket {
    /// Holds chitchat's loop until it has work.
    async fn rest(&mut self) {
        if self.received.is_none() {
            tokio::select! {
                biased;
                () = self.channels.rest.wait(|| self.channels.rounds.has_pushes()) => {}
                message = self.incoming.recv() => self.received = message,
            }
        }
    }

    async fn next_message(&mut self) -> Option<(SocketAddr, NodeName, Bytes)> {
        match self.received.take() {
            None => self.incoming.recv().await,
            received => received,
        }
    }
}

#[async_trait]
impl Socket for GossipSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        if let Some(to) = self.channels.rounds.destination(to, &message) {
            self.channels.send(to, self.channels.admission.filter_outgoing(to, message.serialize_to_vec()));
        }
        self.rest().await;
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        while let Some((from, node, bytes)) = self.next_message().await {
            if let Some(message) = self.channels.receive(from, &node, &bytes) {
                return Ok((from, message));
            }
        }
        anyhow::bail!("the channel of incoming gossip is closed")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use tokio::sync::mpsc::channel;

    use super::*;

    #[tokio::test]
    async fn a_calm_peer_holds_chitchat_until_a_message_comes() {
        let [own, other] = ["127.0.0.1:1", "127.0.0.2:1"].map(|address| address.parse().unwrap());
        let ((outgoing, _sent), (arrivals, incoming), (events, _told)) = (channel(8), channel(8), channel(8));
        let rounds = Rounds::new(own, Duration::from_secs(1));
        let channels = Channels::new(outgoing, incoming, events, rounds, GossipMetrics::default());
        let mut socket = channels.open(own).await.unwrap();
        assert!(socket.send(other, ChitchatMessage::BadCluster).now_or_never().is_some());

        channels.rest.round(true);
        let mut held = socket.send(other, ChitchatMessage::BadCluster);
        assert!(held.as_mut().now_or_never().is_none());
        arrivals.try_send((other, "b".into(), ChitchatMessage::BadCluster.serialize_to_vec().into())).unwrap();
        assert!(held.now_or_never().is_some());
        assert_eq!(socket.recv().now_or_never().unwrap().unwrap(), (other, ChitchatMessage::BadCluster));
    }
}

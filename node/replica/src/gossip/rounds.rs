//! Suppresses redundant gossip messages.
//!
//! One exchange synchronizes both sides, whichever starts it. chitchat still starts one from each side, and ends each
//! with an ACK that is usually empty. In a small mesh these cause two thirds of an idle peer's wake-ups.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chitchat::ChitchatMessage;
use parking_lot::{Mutex, MutexGuard};

/// Tracks which peers have recently started an exchange. The runner and the transport share it.
#[derive(Clone)]
pub(super) struct Rounds {
    own: SocketAddr,
    /// How long after a peer's SYN this node leaves the next exchange to that peer.
    suppress_for: Duration,
    /// The time of each peer's last SYN.
    begun: Arc<Mutex<HashMap<SocketAddr, Instant>>>,
}

impl Rounds {
    /// Creates the tracker for a node with this gossip address and interval.
    pub(super) fn new(own: SocketAddr, interval: Duration) -> Self {
        Rounds { own, suppress_for: interval * 3 / 2, begun: Arc::default() }
    }

    fn begun(&self) -> MutexGuard<'_, HashMap<SocketAddr, Instant>> {
        self.begun.lock()
    }

    /// Records a received message.
    pub(super) fn received(&self, from: SocketAddr, message: &ChitchatMessage) {
        if matches!(message, ChitchatMessage::Syn { .. }) {
            let mut begun = self.begun();
            begun.retain(|_, at| at.elapsed() < self.suppress_for);
            begun.insert(from, Instant::now());
        }
    }

    /// Lifts the suppression, because this node has an update to push.
    pub(super) fn reset(&self) {
        self.begun().clear();
    }

    /// Whether a message can be skipped. Of two peers, the one with the lower address starts the exchanges, as long as
    /// it keeps doing so.
    pub(super) fn is_redundant(&self, to: SocketAddr, message: &ChitchatMessage) -> bool {
        match message {
            ChitchatMessage::Syn { .. } => {
                to < self.own && self.begun().get(&to).is_some_and(|at| at.elapsed() < self.suppress_for)
            }
            ChitchatMessage::Ack { delta } => *delta == Default::default(),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use chitchat::Deserializable as _;

    use super::*;

    /// Builds a message of this type, without IDs, in chitchat's wire format.
    fn message(kind: u8, rest: &[u8]) -> ChitchatMessage {
        ChitchatMessage::deserialize(&mut &[&[0x53, 0xb0, 0, kind], rest].concat()[..]).unwrap()
    }

    #[test]
    fn one_of_two_peers_begins_while_there_is_nothing_new() {
        let [low, high] = ["127.0.0.1:1", "127.0.0.2:1"].map(|address| address.parse().unwrap());
        let begins = message(0, &[0, 0, 0, 0]);
        let hour = Duration::from_secs(3600);
        let (of_low, of_high) = (Rounds::new(low, hour), Rounds::new(high, hour));
        assert!(!of_high.is_redundant(low, &begins), "nothing was heard");
        of_high.received(low, &begins);
        of_low.received(high, &begins);
        assert!(of_high.is_redundant(low, &begins) && !of_low.is_redundant(high, &begins));
        of_high.reset();
        assert!(!of_high.is_redundant(low, &begins));
        let impatient = Rounds::new(high, Duration::ZERO);
        impatient.received(low, &begins);
        assert!(!impatient.is_redundant(low, &begins), "the other one is silent");
    }

    #[test]
    fn what_says_nothing_is_not_sent() {
        let to = "127.0.0.1:1".parse().unwrap();
        let rounds = Rounds::new(to, Duration::ZERO);
        assert!(rounds.is_redundant(to, &message(2, &[0])));
        assert!(!rounds.is_redundant(to, &message(3, &[])));
    }
}

//! Which messages of gossip can be spared. An exchange tells both sides all that the other one knows, whoever began it;
//! the library begins one from each side all the same, and ends each with a message that mostly says nothing. In a small
//! mesh that is two thirds of what wakes an idle peer.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chitchat::ChitchatMessage;
use parking_lot::{Mutex, MutexGuard};

/// Shared by what carries gossip's messages and what publishes. Cheap to clone.
#[derive(Clone)]
pub(super) struct Rounds {
    own: SocketAddr,
    /// How long a peer that has begun an exchange is left to begin the next one.
    patience: Duration,
    /// Who has begun one, and when.
    begun: Arc<Mutex<HashMap<SocketAddr, Instant>>>,
}

impl Rounds {
    /// Of a node that gossips at an address, and so often.
    pub(super) fn new(own: SocketAddr, interval: Duration) -> Self {
        Rounds { own, patience: interval * 3 / 2, begun: Arc::default() }
    }

    fn begun(&self) -> MutexGuard<'_, HashMap<SocketAddr, Instant>> {
        self.begun.lock()
    }

    /// A message has come.
    pub(super) fn came(&self, from: SocketAddr, message: &ChitchatMessage) {
        if matches!(message, ChitchatMessage::Syn { .. }) {
            let mut begun = self.begun();
            begun.retain(|_, at| at.elapsed() < self.patience);
            begun.insert(from, Instant::now());
        }
    }

    /// There is something new to tell: nobody is waited for.
    pub(super) fn news(&self) {
        self.begun().clear();
    }

    /// Whether a message need not be sent. Of two peers the one with the lower address begins, for as long as it does.
    pub(super) fn spares(&self, to: SocketAddr, message: &ChitchatMessage) -> bool {
        match message {
            ChitchatMessage::Syn { .. } => {
                to < self.own && self.begun().get(&to).is_some_and(|at| at.elapsed() < self.patience)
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

    /// A message of a kind that names nobody, as the library writes it.
    fn message(kind: u8, rest: &[u8]) -> ChitchatMessage {
        ChitchatMessage::deserialize(&mut &[&[0x53, 0xb0, 0, kind], rest].concat()[..]).unwrap()
    }

    #[test]
    fn one_of_two_peers_begins_while_there_is_nothing_new() {
        let [low, high] = ["127.0.0.1:1", "127.0.0.2:1"].map(|address| address.parse().unwrap());
        let begins = message(0, &[0, 0, 0, 0]);
        let hour = Duration::from_secs(3600);
        let (of_low, of_high) = (Rounds::new(low, hour), Rounds::new(high, hour));
        assert!(!of_high.spares(low, &begins), "nothing was heard");
        of_high.came(low, &begins);
        of_low.came(high, &begins);
        assert!(of_high.spares(low, &begins) && !of_low.spares(high, &begins));
        of_high.news();
        assert!(!of_high.spares(low, &begins));
        let impatient = Rounds::new(high, Duration::ZERO);
        impatient.came(low, &begins);
        assert!(!impatient.spares(low, &begins), "the other one is silent");
    }

    #[test]
    fn what_says_nothing_is_not_sent() {
        let to = "127.0.0.1:1".parse().unwrap();
        let rounds = Rounds::new(to, Duration::ZERO);
        assert!(rounds.spares(to, &message(2, &[0])));
        assert!(!rounds.spares(to, &message(3, &[])));
    }
}

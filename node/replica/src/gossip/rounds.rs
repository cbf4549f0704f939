//! Suppresses redundant gossip messages.
//!
//! One exchange synchronizes both sides, whichever starts it. chitchat still starts one from each side, and ends each
//! with an ACK that is usually empty. In a small mesh these cause two thirds of an idle peer's wake-ups. In a large
//! mesh, the exchanges of a round are limited too, because chitchat's interval and fan-out are fixed once it runs.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chitchat::ChitchatMessage;
use parking_lot::{Mutex, MutexGuard};

use super::pace::Pace;

/// Tracks which peers have recently started an exchange. The runner and the transport share it.
#[derive(Clone)]
pub(super) struct Rounds {
    own: SocketAddr,
    /// How long after a peer's SYN this node leaves the next exchange to that peer.
    suppress_for: Duration,
    /// The time of each peer's last SYN.
    begun: Arc<Mutex<HashMap<SocketAddr, Instant>>>,
    /// SYNs that are less than this apart belong to one round.
    round_length: Duration,
    budget: Arc<Mutex<Budget>>,
}

/// Counts the exchanges that this node starts in a round.
#[derive(Default)]
struct Budget {
    /// The addresses of the live members. Others are always contacted, so that partitions heal.
    live: HashSet<SocketAddr>,
    /// The peers to which an update is being pushed, outside of the rounds.
    pushes: HashSet<SocketAddr>,
    round_start: Option<Instant>,
    spent: usize,
}

impl Rounds {
    /// Creates the tracker for a node with this gossip address and interval.
    pub(super) fn new(own: SocketAddr, interval: Duration) -> Self {
        Rounds {
            own,
            suppress_for: interval * 3 / 2,
            begun: Arc::default(),
            round_length: interval / 2,
            budget: Arc::default(),
        }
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

    /// Lifts the suppression, because this node has an update to push to `peers`.
    pub(super) fn push(&self, peers: &[SocketAddr]) {
        self.begun().clear();
        self.budget.lock().pushes.extend(peers);
    }

    /// Records the addresses of the live members.
    pub(super) fn set_live(&self, live: impl Iterator<Item = SocketAddr>) {
        let mut budget = self.budget.lock();
        budget.live.clear();
        budget.live.extend(live);
    }

    pub(super) fn pace(&self) -> Pace {
        Pace(self.budget.lock().live.len())
    }

    /// Counts an exchange with `to`. Returns whether the round has room for it.
    fn spend(&self, to: SocketAddr) -> bool {
        let mut budget = self.budget.lock();
        if budget.pushes.remove(&to) || !budget.live.contains(&to) {
            return true;
        }
        if budget.round_start.is_none_or(|at| at.elapsed() >= self.round_length) {
            budget.round_start = Some(Instant::now());
            budget.spent = 0;
        }
        budget.spent += 1;
        budget.spent <= Pace(budget.live.len()).exchanges()
    }

    /// Whether a message can be skipped. Of two peers, the one with the lower address starts the exchanges, as long as
    /// it keeps doing so.
    pub(super) fn is_redundant(&self, to: SocketAddr, message: &ChitchatMessage) -> bool {
        match message {
            ChitchatMessage::Syn { .. } => {
                let theirs = to < self.own && self.begun().get(&to).is_some_and(|at| at.elapsed() < self.suppress_for);
                theirs || !self.spend(to)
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
        of_high.push(&[low]);
        assert!(!of_high.is_redundant(low, &begins));
        let impatient = Rounds::new(high, Duration::ZERO);
        impatient.received(low, &begins);
        assert!(!impatient.is_redundant(low, &begins), "the other one is silent");
    }

    #[test]
    fn a_round_of_a_large_mesh_has_fewer_exchanges() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let begins = message(0, &[0, 0, 0, 0]);
        for (members, interval, exchanges) in [(32, 3600, 4), (33, 3600, 2), (400, 3600, 1), (400, 0, 4)] {
            let rounds = Rounds::new(address(0), Duration::from_secs(interval));
            rounds.set_live((0..members).map(address));
            let sent = |port: &u16| !rounds.is_redundant(address(*port), &begins);
            assert_eq!((1..=4).filter(sent).count(), exchanges, "{members} members");
            assert!(sent(&members), "a dead or unknown peer");
            rounds.push(&[address(5)]);
            assert!(sent(&5), "an update");
        }
    }

    #[test]
    fn what_says_nothing_is_not_sent() {
        let to = "127.0.0.1:1".parse().unwrap();
        let rounds = Rounds::new(to, Duration::ZERO);
        assert!(rounds.is_redundant(to, &message(2, &[0])));
        assert!(!rounds.is_redundant(to, &message(3, &[])));
    }
}

//! Decides which gossip messages are sent, and to whom.
//!
//! One exchange synchronizes both sides, whichever starts it. chitchat still starts one from each side, and ends each
//! with an ACK that is usually empty. In a small mesh these cause two thirds of an idle peer's wake-ups. In a large
//! mesh, a round has at most one exchange. That is enforced here because chitchat's interval and fan-out are fixed once it runs.
//!
//! chitchat also picks among all members, which would take a connection to each. In a large mesh its exchanges go to a
//! few partners instead. Every member has other partners, chosen by a hash, so news still spreads in log N rounds.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat::ChitchatMessage;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::pace::Pace;

/// The number of members with which a member of a large mesh starts exchanges.
const PARTNERS: usize = 6;
/// The rounds after important news of which none is left out.
const HURRIED_ROUNDS: u32 = 15;

/// Tracks which peers have recently started an exchange. The runner and the transport share it.
#[derive(Clone)]
pub(super) struct Rounds {
    own: SocketAddr,
    /// How long after a peer's SYN this node leaves the next exchange to that peer.
    suppress_for: Duration,
    /// The time of each peer's last SYN.
    begun: Arc<Mutex<HashMap<SocketAddr, Instant>>>,
    /// The time between two rounds.
    interval: Duration,
    budget: Arc<Mutex<Budget>>,
}

/// Limits the exchanges that this node starts.
#[derive(Default)]
struct Budget {
    /// The addresses of the live members. Others are always contacted, so that partitions heal.
    live: HashSet<SocketAddr>,
    /// The live members that rank first, in the order of their next turns. Empty in a small mesh.
    partners: VecDeque<SocketAddr>,
    /// Ranks the members. A rank never changes, so that a new or dead member replaces at most one partner.
    ranks: RandomState,
    /// The peers to which an update is being pushed, outside of the rounds.
    pushes: HashSet<SocketAddr>,
    last_exchange: Option<Instant>,
    hurried_at: Option<Instant>,
    /// Only the pushes are sent, because the runner schedules the exchanges with neighbors.
    has_neighbors: bool,
}

impl Rounds {
    /// Creates the tracker for a node with this gossip address and interval.
    pub(super) fn new(own: SocketAddr, interval: Duration) -> Self {
        Rounds { own, suppress_for: interval * 3 / 2, begun: Arc::default(), interval, budget: Arc::default() }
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

    /// Whether chitchat has yet to begin an exchange for a push.
    pub(super) fn has_pushes(&self) -> bool {
        !self.budget.lock().pushes.is_empty()
    }

    /// Records the addresses of the live members.
    pub(super) fn set_live(&self, live: impl Iterator<Item = SocketAddr>) {
        let mut budget = self.budget.lock();
        budget.live.clear();
        budget.live.extend(live);
        let is_large = Pace(budget.live.len()).is_large();
        let mut others: Vec<SocketAddr> =
            budget.live.iter().copied().filter(|it| is_large && *it != self.own).collect();
        others.sort_by_cached_key(|address| budget.ranks.hash_one(address));
        others.truncate(PARTNERS);
        if others.len() != budget.partners.len() || others.iter().any(|partner| !budget.partners.contains(partner)) {
            budget.partners = others.into();
        }
    }

    /// Leaves out all exchanges that chitchat begins by itself, or stops doing so.
    pub(super) fn set_has_neighbors(&self, has_neighbors: bool) {
        self.budget.lock().has_neighbors = has_neighbors;
    }

    /// Leaves out no round for a while, because there is news that others are waiting for.
    pub(super) fn hurry(&self) {
        self.budget.lock().hurried_at = Some(Instant::now());
    }

    /// The members with which this one starts exchanges, or none if it picks among all.
    pub(super) fn partners(&self) -> Vec<SocketAddr> {
        self.budget.lock().partners.iter().copied().collect()
    }

    pub(super) fn pace(&self) -> Pace {
        Pace(self.budget.lock().live.len())
    }

    /// Where to send a message that chitchat has addressed to `to`, or `None` if it can be skipped.
    pub(super) fn destination(&self, to: SocketAddr, message: &ChitchatMessage) -> Option<SocketAddr> {
        match message {
            ChitchatMessage::Syn { .. } => self.start_exchange(to),
            ChitchatMessage::Ack { delta } if *delta == Default::default() => None,
            _ => Some(to),
        }
    }

    fn start_exchange(&self, to: SocketAddr) -> Option<SocketAddr> {
        let mut budget = self.budget.lock();
        if budget.has_neighbors {
            return budget.pushes.remove(&to).then_some(to);
        }
        if budget.pushes.remove(&to) || !budget.live.contains(&to) {
            return (!self.is_left_to(to)).then_some(to);
        }
        let pace = Pace(budget.live.len());
        let is_calm = budget.hurried_at.is_none_or(|at| at.elapsed() >= self.interval * HURRIED_ROUNDS);
        // The half tells the next round from the rest of this one.
        let pause = self.interval / 2 + self.interval * if is_calm { pace.skipped_rounds() } else { 0 };
        if pace.is_large() && budget.last_exchange.is_some_and(|at| at.elapsed() < pause) {
            return None;
        }
        let to = budget.partners.pop_front().inspect(|partner| budget.partners.push_back(*partner)).unwrap_or(to);
        if self.is_left_to(to) {
            return None;
        }
        budget.last_exchange = Some(Instant::now());
        Some(to)
    }

    /// Of two peers, the one with the lower address starts the exchanges, as long as it keeps doing so.
    fn is_left_to(&self, peer: SocketAddr) -> bool {
        peer < self.own && self.begun().get(&peer).is_some_and(|at| at.elapsed() < self.suppress_for)
    }
}

#[cfg(test)]
mod tests {
    use chitchat::Deserializable as _;

    use super::*;

    impl Rounds {
        fn is_redundant(&self, to: SocketAddr, message: &ChitchatMessage) -> bool {
            self.destination(to, message).is_none()
        }
    }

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
        for (members, interval, exchanges) in [(17, 3600, 4), (18, 3600, 1), (400, 3600, 1), (400, 0, 4)] {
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
    fn a_calm_large_mesh_leaves_out_rounds() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let interval = Duration::from_secs(10);
        let starts = |members, rounds_ago: u32, hurried: bool| {
            let rounds = Rounds::new(address(0), interval);
            rounds.set_live((0..members).map(address));
            rounds.budget.lock().last_exchange = Some(Instant::now() - interval * rounds_ago);
            if hurried {
                rounds.hurry();
            }
            !rounds.is_redundant(address(1), &message(0, &[0, 0, 0, 0]))
        };
        assert_eq!([1, 2, 3].map(|ago| starts(30, ago, false)), [true; 3]);
        assert_eq!([1, 2, 3].map(|ago| starts(400, ago, false)), [false, false, true]);
        assert_eq!([0, 1].map(|ago| starts(400, ago, true)), [false, true]);
    }

    #[test]
    fn a_member_of_a_large_mesh_keeps_to_a_few_partners() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let rounds = Rounds::new(address(0), Duration::ZERO);
        let contacted = |live: &[SocketAddr]| -> HashSet<SocketAddr> {
            rounds.set_live(live.iter().copied());
            live[1..].iter().filter_map(|to| rounds.destination(*to, &message(0, &[0, 0, 0, 0]))).collect()
        };
        let mut live: Vec<SocketAddr> = (0..400).map(address).collect();
        let partners = contacted(&live);
        assert!(partners.len() == PARTNERS && !partners.contains(&address(0)), "{partners:?}");
        let dead = rounds.partners()[0];
        live.retain(|member| *member != dead);
        let now = contacted(&live);
        assert_eq!((now.len(), partners.difference(&now).collect::<Vec<_>>()), (PARTNERS, vec![&dead]));
        assert_eq!(contacted(&live[..10]).len(), 9, "a small mesh");
    }

    #[test]
    fn what_says_nothing_is_not_sent() {
        let to = "127.0.0.1:1".parse().unwrap();
        let rounds = Rounds::new(to, Duration::ZERO);
        assert!(rounds.is_redundant(to, &message(2, &[0])));
        assert!(!rounds.is_redundant(to, &message(3, &[])));
    }
}

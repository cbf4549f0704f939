//! Turns gossip into the state of each peer, and logs one warning for a dead peer and one for a lost leader.
//!
//! A peer that announced its shutdown has left on purpose. Short outages, as in a restart or a handover of the lease,
//! are not logged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_identity::NodeName;
use meshgate_replica::gossip::{MAX_MEMBERS, Member, Members};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use tokio::sync::watch;
use tracing::{info, warn};

/// How long gossip must consider a peer dead before the warning.
const DEAD_AFTER: Duration = Duration::from_secs(2);

/// How long the mesh must be without a leader before the warning, unless the last leader is dead.
const LEADERLESS_AFTER: Duration = Duration::from_secs(5);

/// Replaces both times for a peer that was never seen alive, and until the first leader is known.
const DISCOVERY_TIME: Duration = Duration::from_secs(15);

/// How long a dead gateway is remembered. Gossip forgets it sooner, which would end an alert.
const DEAD_GATEWAY_MEMORY: Duration = Duration::from_secs(900);

/// Interval of the check while a warning about a peer or the leader may become due.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Interval of the check for [`DEAD_GATEWAY_MEMORY`]. Each check reads all members, and a large mesh nearly always has
/// a dead one.
const FORGET_INTERVAL: Duration = Duration::from_secs(10);

/// Whether each other node is alive.
pub(super) type PeersUp = BTreeMap<NodeName, bool>;

/// Whether a dead member announced its shutdown.
pub(super) fn has_left(member: &Member) -> bool {
    !member.alive && member.facts.draining
}

/// Publishes [`PeersUp`] and logs changes, until [`Phase::Cut`].
pub(super) async fn follow(
    own: NodeName,
    mut members: watch::Receiver<Arc<Members>>,
    peers_up: &watch::Sender<PeersUp>,
    handover: Handover,
    drain: Drain,
) {
    let following = async {
        let mut health = MeshHealth::new(own.clone());
        loop {
            // A passive process does not gossip.
            if !handover.is_active() {
                handover.active().await;
                health = MeshHealth::new(own.clone());
            }
            let now = Arc::clone(&members.borrow_and_update());
            let events = health.update(&now, Instant::now());
            if drain.phase() == Phase::Serving {
                events.iter().for_each(Event::log);
            }
            peers_up.send_replace(health.peers_up());
            let pause = health.next_check();
            tokio::select! {
                changed = members.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    };
    tokio::select! {
        () = following => {}
        () = drain.reached(Phase::Cut) => {}
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Event {
    PeerDown(NodeName),
    /// The leader died, and another had taken over before gossip noticed.
    LeaderReplaced {
        dead: NodeName,
        successor: NodeName,
    },
    PeerBack(NodeName),
    NoLeader,
    LeaderBack(NodeName),
}

impl Event {
    fn log(&self) {
        match self {
            Event::PeerDown(node) => warn!(%node, "peer is unreachable; check its pod and the network to its node"),
            Event::LeaderReplaced { dead, successor } => {
                warn!(node = %dead, "peer is unreachable; it was the leader, and {successor} has taken over");
            }
            Event::PeerBack(node) => info!(%node, "peer is reachable again"),
            Event::NoLeader => warn!("the mesh has no leader; traffic is still served, but edits have no effect"),
            Event::LeaderBack(node) => info!(%node, "the mesh has a leader again"),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PeerState {
    /// Gossip has named it, but has not seen enough heartbeats yet.
    Discovered,
    Up,
    /// Dead, and not logged yet.
    Suspect,
    Down,
}

struct Peer {
    state: PeerState,
    since: Instant,
    gateway: bool,
    /// The last time that it was known as the leader.
    led_at: Option<Instant>,
}

struct MeshHealth {
    own: NodeName,
    peers: BTreeMap<NodeName, Peer>,
    /// The current leader, or else the last one.
    last_leader: Option<NodeName>,
    leaderless_since: Option<Instant>,
    warned_leaderless: bool,
}

impl MeshHealth {
    fn new(own: NodeName) -> Self {
        MeshHealth { own, peers: BTreeMap::new(), last_leader: None, leaderless_since: None, warned_leaderless: false }
    }

    fn update(&mut self, members: &Members, now: Instant) -> Vec<Event> {
        let leader = members.leader().map(|claim| claim.node);
        let leading = self.last_leader.as_ref().filter(|_| self.leaderless_since.is_none());
        if let Some(peer) = leading.and_then(|node| self.peers.get_mut(node)) {
            peer.led_at = Some(now);
        }
        let mut events = Vec::new();
        for member in members.nodes().filter(|member| member.facts.node != self.own && !has_left(member)) {
            let (node, gateway) = (&member.facts.node, member.facts.roles.gateway);
            let new = Peer { state: PeerState::Discovered, since: now, gateway, led_at: None };
            let peer = self.peers.entry(node.clone()).or_insert(new);
            events.extend(peer.update(member, leader.as_ref().filter(|_| !self.warned_leaderless), now));
        }
        let has_room = self.peers.len() <= MAX_MEMBERS;
        self.peers.retain(|node, peer| match members.node(node) {
            Some(member) => !has_left(member),
            None => has_room && peer.gateway && peer.state == PeerState::Down && now - peer.since < DEAD_GATEWAY_MEMORY,
        });
        events.extend(self.update_leader(leader, now));
        events
    }

    fn update_leader(&mut self, leader: Option<NodeName>, now: Instant) -> Option<Event> {
        if let Some(leader) = leader {
            (self.last_leader, self.leaderless_since) = (Some(leader.clone()), None);
            return std::mem::take(&mut self.warned_leaderless).then_some(Event::LeaderBack(leader));
        }
        let leaderless = now - *self.leaderless_since.get_or_insert(now);
        let is_dead = |node: &NodeName| self.peers.get(node).is_some_and(|peer| peer.state == PeerState::Down);
        let is_lost = match &self.last_leader {
            Some(last) => is_dead(last) || leaderless >= LEADERLESS_AFTER,
            None => leaderless >= DISCOVERY_TIME,
        };
        let is_new = is_lost && !std::mem::replace(&mut self.warned_leaderless, true);
        // If this peer was the leader, its election has logged the loss.
        (is_new && self.last_leader.as_ref() != Some(&self.own)).then_some(Event::NoLeader)
    }

    /// The time until the next update. `None` if only gossip can change anything.
    fn next_check(&self) -> Option<Duration> {
        let any = |state| self.peers.values().any(|peer| peer.state == state);
        let awaits_leader = self.leaderless_since.is_some() && !self.warned_leaderless;
        if awaits_leader || any(PeerState::Discovered) || any(PeerState::Suspect) {
            return Some(CHECK_INTERVAL);
        }
        any(PeerState::Down).then_some(FORGET_INTERVAL)
    }

    fn peers_up(&self) -> PeersUp {
        let known = self.peers.iter().filter(|(_, peer)| peer.state != PeerState::Discovered);
        known.map(|(node, peer)| (node.clone(), peer.state == PeerState::Up)).collect()
    }
}

impl Peer {
    fn update(&mut self, member: &Member, leader: Option<&NodeName>, now: Instant) -> Option<Event> {
        let (node, before, elapsed) = (&member.facts.node, self.state, now - self.since);
        self.state = match before {
            _ if member.alive => PeerState::Up,
            PeerState::Up => PeerState::Suspect,
            PeerState::Suspect if elapsed >= DEAD_AFTER => PeerState::Down,
            PeerState::Discovered if elapsed >= DISCOVERY_TIME => PeerState::Down,
            unchanged => unchanged,
        };
        if self.state == before {
            return None;
        }
        self.since = now;
        let successor = leader.filter(|_| self.led_at.is_some_and(|at| now - at < DISCOVERY_TIME));
        match (before, self.state, successor) {
            (PeerState::Down, ..) => Some(Event::PeerBack(node.clone())),
            (_, PeerState::Down, None) => Some(Event::PeerDown(node.clone())),
            (_, PeerState::Down, Some(successor)) => {
                Some(Event::LeaderReplaced { dead: node.clone(), successor: successor.clone() })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use meshgate_replica::gossip::LeaderClaim;

    use super::*;
    use crate::admin::testing::member;

    /// The view of node `a`, on a clock of whole seconds.
    struct Observer(MeshHealth, Instant);

    impl Observer {
        fn new() -> Self {
            Observer(MeshHealth::new("a".into()), Instant::now())
        }

        fn sees(&mut self, members: &[Member], seconds: u32) -> Vec<Event> {
            let second = |_| {
                self.1 += Duration::from_secs(1);
                self.0.update(&Members::of(members.to_vec()), self.1)
            };
            (0..seconds).flat_map(second).collect()
        }

        fn is_up(&self, node: &str) -> Option<bool> {
            self.0.peers_up().get(&NodeName::from(node)).copied()
        }
    }

    fn leader(node: &str) -> Member {
        let mut member = member(node, true);
        member.facts.leader = Some(LeaderClaim { epoch: 1, node: node.into(), since_ms: 0 });
        member
    }

    #[test]
    fn a_dead_peer_is_reported_once_and_outlasts_gossip() {
        let mut a = Observer::new();
        assert_eq!((a.sees(&[leader("a"), member("b", false)], 3), a.is_up("b")), (vec![], None));
        assert_eq!((a.sees(&[leader("a"), member("b", true)], 3), a.is_up("b")), (vec![], Some(true)));
        assert_eq!(a.sees(&[leader("a"), member("b", false)], 120), [Event::PeerDown("b".into())]);
        assert_eq!((a.sees(&[leader("a")], 300), a.is_up("b")), (vec![], Some(false)));
        assert_eq!(a.sees(&[leader("a"), member("b", true)], 9), [Event::PeerBack("b".into())]);
        a.sees(&[leader("a"), member("b", false)], 120);
        assert_eq!((a.sees(&[leader("a")], 900), a.is_up("b")), (vec![], None));
    }

    #[test]
    fn a_leader_that_shuts_down_and_is_replaced_promptly_is_not_reported() {
        let (mut a, mut left) = (Observer::new(), member("b", false));
        left.facts.draining = true;
        assert_eq!(a.sees(&[member("a", true), leader("b")], 3), []);
        assert_eq!(a.sees(&[member("a", true), left.clone()], 4), []);
        assert_eq!((a.sees(&[leader("a"), left], 60), a.is_up("b")), (vec![], None));
    }

    #[test]
    fn a_dead_peer_is_checked_often_only_until_it_is_reported() {
        let mut a = Observer::new();
        a.sees(&[leader("a"), member("b", true)], 1);
        assert_eq!(a.0.next_check(), None);
        a.sees(&[leader("a"), member("b", false)], 1);
        assert_eq!(a.0.next_check(), Some(CHECK_INTERVAL));
        a.sees(&[leader("a"), member("b", false)], 2);
        assert_eq!(a.0.next_check(), Some(FORGET_INTERVAL));
    }

    #[test]
    fn a_lost_leader_is_reported_once() {
        let mut a = Observer::new();
        a.sees(&[member("a", true), leader("b"), member("c", true)], 3);
        let replaced = Event::LeaderReplaced { dead: "b".into(), successor: "c".into() };
        assert_eq!(a.sees(&[member("a", true), member("b", false), leader("c")], 60), [replaced]);
        let dead = [member("a", true), member("c", false)];
        assert_eq!(a.sees(&dead, 60), [Event::PeerDown("c".into()), Event::NoLeader]);
        assert_eq!(a.sees(&[leader("a")], 9), [Event::LeaderBack("a".into())]);
        assert_eq!(a.sees(&[member("a", true)], 60), [], "the election logs the end of its own term");
        assert_eq!(a.sees(&[leader("d")], 9), [Event::LeaderBack("d".into())]);
        assert_eq!(a.sees(&[member("d", true)], 60), [Event::NoLeader]);
        assert_eq!(Observer::new().sees(&[member("a", true)], 60), [Event::NoLeader]);
    }
}

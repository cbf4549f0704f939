//! The readiness check. A peer is ready when its table is at least as new as the mesh's was when it started, and its
//! listeners are bound and have their keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use meshgate_core::snapshot::SnapshotId;
use meshgate_dataplane::edge::LiveReport;
use meshgate_identity::NodeName;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::Applied;
use meshgate_runtime::drain::{Drain, Phase};
use tokio::sync::watch;

use crate::admin::Readiness;

/// How long a peer that starts with a table waits for others that may have a newer one.
const LISTEN: Duration = Duration::from_millis(500);

/// The longer wait if it knows of other peers, because gossip takes a few rounds to consider them alive.
const LISTEN_AGAIN: Duration = Duration::from_secs(1);

/// How long it waits for an announced newer table, and for private keys.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The inputs and state of the readiness check.
pub(super) struct Ready {
    pub node: NodeName,
    pub started: Instant,
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
    pub live: watch::Receiver<LiveReport>,
    pub members: watch::Receiver<Arc<Members>>,
    pub drain: Drain,
    /// Once it caught up, a peer stays ready with what it has: it never stops serving the last
    /// good table.
    pub caught_up: AtomicBool,
}

impl Readiness for Ready {
    fn not_ready(&self) -> Option<String> {
        if self.drain.phase() != Phase::Serving {
            return Some("draining".to_owned());
        }
        if self.caught_up.load(Ordering::Relaxed) {
            return None;
        }
        let live = self.live.borrow().clone();
        let reason = self.now(&live).not_ready();
        if reason.is_none() {
            self.caught_up.store(true, Ordering::Relaxed);
        }
        reason
    }
}

impl Ready {
    fn now<'a>(&self, live: &'a LiveReport) -> ReadinessInputs<'a> {
        let members = self.members.borrow().clone();
        let others: Vec<_> = members.alive().filter(|member| member.facts.node != self.node).collect();
        let head_of = |node: &NodeName| {
            let of_node = others.iter().filter(|member| member.facts.node == *node);
            of_node.map(|member| member.facts.head).max().unwrap_or_default()
        };
        let leader = members.leader().map(|claim| claim.node);
        ReadinessInputs {
            since: self.started.elapsed(),
            applied: self.applied.borrow().as_ref().map(|applied| applied.id()),
            live,
            newest: others.iter().map(|member| member.facts.head).max(),
            knows_peers: members.all().iter().any(|member| member.facts.node != self.node),
            leader: leader.map(|node| match node == self.node {
                true => Leader::Own,
                false => Leader::Other(head_of(&node), node),
            }),
        }
    }
}

/// The peer that claims leadership.
#[derive(Clone, Debug)]
enum Leader {
    /// This peer.
    Own,
    /// Another peer, with the head that it announces.
    Other(SnapshotId, NodeName),
}

/// Everything that decides whether a peer has caught up.
#[derive(Clone, Debug)]
struct ReadinessInputs<'a> {
    /// Time since the process started.
    since: Duration,
    applied: Option<SnapshotId>,
    live: &'a LiveReport,
    /// The newest head that another live peer announces; `None` if there is no such peer.
    newest: Option<SnapshotId>,
    /// Whether gossip knows of other peers, alive or dead.
    knows_peers: bool,
    leader: Option<Leader>,
}

impl ReadinessInputs<'_> {
    /// Why the peer is not ready. Announcements delay readiness only for a bounded time, so a peer that is isolated or
    /// given false information serves what it has.
    fn not_ready(&self) -> Option<String> {
        let Some(applied) = self.applied else { return Some(self.why_nothing()) };
        let live = self.live.head;
        if live == SnapshotId::default() {
            return Some(format!("head {applied} is applied, its listeners are not bound yet"));
        }
        self.nothing_bound().or_else(|| self.behind(applied)).or_else(|| self.not_live(applied))
    }

    /// Not ready if every bind failed. A Gateway without an address on this node does not count.
    fn nothing_bound(&self) -> Option<String> {
        let error = self.live.errors.iter().find(|error| error.address.is_some())?;
        let address = error.address.map(|address| address.to_string()).unwrap_or_default();
        let nothing = self.live.bound.is_empty();
        nothing.then(|| format!("no listener is bound: {} can't listen on {address}: {}", error.gateway, error.message))
    }

    /// Not ready if the applied head may not be the newest.
    fn behind(&self, applied: SnapshotId) -> Option<String> {
        let newest = self.newest.unwrap_or_default();
        if applied < newest && self.since < CATCH_UP {
            return Some(format!("catching up: head {applied} is applied, others have {newest}"));
        }
        // The leader has the newest head. Until it announces one, wait a while, because the first peers to appear may
        // have just started too.
        let heard = match &self.leader {
            Some(Leader::Own) => true,
            Some(Leader::Other(head, _)) => *head != SnapshotId::default(),
            None => false,
        };
        let listen = if self.newest.is_none() && self.knows_peers { LISTEN_AGAIN } else { LISTEN };
        let listening = !heard && self.since < listen;
        listening.then(|| format!("head {applied} is applied; checking whether other peers have a newer one"))
    }

    /// Not ready if the listeners lag behind the applied head or lack a private key. The wait is bounded, so that the
    /// other listeners get traffic.
    fn not_live(&self, applied: SnapshotId) -> Option<String> {
        if self.since >= CATCH_UP {
            return None;
        }
        if self.live.head < applied {
            return Some(format!("head {applied} is applied, listeners are bound for {}", self.live.head));
        }
        let certificate = self.live.missing_keys.first()?;
        Some(format!("the private key of {certificate} is not available yet"))
    }

    fn why_nothing(&self) -> String {
        match &self.leader {
            Some(Leader::Own) => "this peer is the leader and is reading the source".to_owned(),
            Some(Leader::Other(_, node)) => format!("waiting for configuration from the leader, {node}"),
            None => "no saved configuration and no leader yet".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{Digest, Key, Kind, Protocol, SnapshotHeader};
    use meshgate_dataplane::edge::{BindError, BoundListener};
    use meshgate_replica::replicate::Origin;
    use meshgate_wire::{SignedHeader, encode_head};

    use super::*;

    const EARLY: Duration = Duration::from_millis(100);

    fn id(rev: u64) -> SnapshotId {
        SnapshotId { epoch: 1, rev }
    }

    fn report(rev: u64) -> LiveReport {
        let bound = BoundListener {
            gateway: Key::new(Kind::Gateway, "a", "web"),
            port: 80,
            protocol: Protocol::Http,
            address: "127.0.0.1:80".parse().unwrap(),
        };
        LiveReport { head: id(rev), bound: vec![bound], errors: Vec::new(), missing_keys: Vec::new() }
    }

    fn failed(mut live: LiveReport, address: Option<&str>) -> LiveReport {
        live.errors.push(BindError {
            gateway: Key::new(Kind::Gateway, "a", "web"),
            port: 80,
            address: address.map(|address| address.parse().unwrap()),
            message: "in use".to_owned(),
        });
        live
    }

    /// A peer that has caught up with its leader.
    fn good(live: &LiveReport) -> ReadinessInputs<'_> {
        ReadinessInputs {
            since: EARLY,
            applied: Some(id(5)),
            live,
            newest: Some(id(5)),
            knows_peers: true,
            leader: Some(Leader::Other(id(5), "b".into())),
        }
    }

    fn assert_not_ready(now: &ReadinessInputs<'_>, why: &str) {
        let reason = now.not_ready().unwrap_or_else(|| panic!("ready, though {why}"));
        assert!(reason.contains(why), "{reason:?} does not say {why:?}");
    }

    #[test]
    fn who_has_what_the_leader_has_is_ready_at_once() {
        let live = report(5);
        assert_eq!(good(&live).not_ready(), None);
        assert_eq!(ReadinessInputs { leader: Some(Leader::Own), newest: None, ..good(&live) }.not_ready(), None);
    }

    fn applied(rev: u64) -> Arc<Applied> {
        let root = Digest([0; 32]);
        let header =
            SnapshotHeader { mesh_id: "mesh".to_owned(), id: id(rev), routes_root: root, endpoints_root: root };
        let head = SignedHeader::from_parts(encode_head(&header), vec![0; 64].into(), vec![0].into()).unwrap();
        let (snapshot, table, held, took) = Default::default();
        Arc::new(Applied { head, snapshot, table, held, applied_at: Instant::now(), took, origin: Origin::Own })
    }

    #[test]
    fn a_peer_that_has_caught_up_stays_ready_until_it_drains() {
        let (control, drain) = meshgate_runtime::drain::channel();
        let live = watch::Sender::new(LiveReport::default());
        let ready = Ready {
            node: "a".into(),
            started: Instant::now() - 10 * CATCH_UP,
            applied: watch::channel(Some(applied(5))).1,
            live: live.subscribe(),
            members: watch::channel(Arc::default()).1,
            drain,
            caught_up: AtomicBool::new(false),
        };
        assert!(ready.not_ready().is_some());
        for report in [report(5), LiveReport::default()] {
            live.send_replace(report);
            assert_eq!(ready.not_ready(), None);
        }
        control.advance(Phase::Draining);
        assert_eq!(ready.not_ready().as_deref(), Some("draining"));
    }

    #[test]
    fn nothing_applied_is_never_ready() {
        let live = report(5);
        let nothing = ReadinessInputs { applied: None, since: Duration::from_secs(99), ..good(&live) };
        assert_not_ready(&nothing, "from the leader, b");
        assert_not_ready(&ReadinessInputs { leader: None, ..nothing.clone() }, "no leader yet");
        assert_not_ready(&ReadinessInputs { leader: Some(Leader::Own), ..nothing }, "reading the source");
    }

    #[test]
    fn others_are_listened_to_and_caught_up_with_within_bounds() {
        let live = report(5);
        let alone = ReadinessInputs { leader: None, newest: None, knows_peers: false, ..good(&live) };
        assert_not_ready(&alone, "checking");
        assert_eq!(ReadinessInputs { since: LISTEN, ..alone.clone() }.not_ready(), None);
        let heard_of = ReadinessInputs { knows_peers: true, since: LISTEN, ..alone.clone() };
        assert_not_ready(&heard_of, "checking");
        assert_eq!(ReadinessInputs { since: LISTEN_AGAIN, ..heard_of }.not_ready(), None);
        // Others that have just started say nothing about what the mesh has.
        assert_not_ready(&ReadinessInputs { newest: Some(SnapshotId::default()), ..alone }, "checking");
        let behind = ReadinessInputs { newest: Some(id(6)), ..good(&live) };
        assert_not_ready(&behind, "catching up");
        assert_eq!(ReadinessInputs { since: CATCH_UP, ..behind }.not_ready(), None);
    }

    #[test]
    fn listeners_have_to_be_bound() {
        let late = Duration::from_secs(99);
        assert_not_ready(&ReadinessInputs { since: late, ..good(&LiveReport::default()) }, "not bound yet");
        let none = LiveReport { bound: Vec::new(), ..report(5) };
        assert_eq!(good(&none).not_ready(), None, "no listener is wanted");
        assert_eq!(good(&failed(none.clone(), None)).not_ready(), None, "none is wanted here");
        let all = failed(none, Some("127.0.0.1:80"));
        assert_not_ready(&ReadinessInputs { since: late, ..good(&all) }, "can't listen on 127.0.0.1:80");
        assert_eq!(good(&failed(report(5), Some("127.0.0.1:80"))).not_ready(), None, "one of them serves");
        let older = report(4);
        assert_not_ready(&good(&older), "bound for");
        assert_eq!(ReadinessInputs { since: CATCH_UP, ..good(&older) }.not_ready(), None);
    }

    #[test]
    fn keys_are_waited_for_within_bounds() {
        let mut live = report(5);
        live.missing_keys.push(Key::new(Kind::Certificate, "a", "tls"));
        assert_not_ready(&good(&live), "private key");
        assert_eq!(ReadinessInputs { since: CATCH_UP, ..good(&live) }.not_ready(), None);
    }
}

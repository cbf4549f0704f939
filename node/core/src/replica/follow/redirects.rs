//! The follower's side of relays: it goes where the leader redirects it, and returns if the relay fails or falls behind.

use std::time::{Duration, Instant};

use super::{Sources, SyncEnd};
use crate::replica::backoff;
use crate::snapshot::SnapshotId;

/// A relay is left if it has not delivered a snapshot version this long after the leader has announced it by gossip.
pub(super) const RELAY_LAG: Duration = Duration::from_secs(1);
/// A relay's stream that fails sooner than this counts towards [`MAX_FAILURES`].
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// From this many failed redirects in a row on, the follower stays with the leader for a while.
const MAX_FAILURES: u32 = 2;
/// The first stay, which doubles with each further failure. It is short, because a peer that has just started is
/// redirected before gossip has told it of its relay.
const MIN_STAY: Duration = Duration::from_secs(1);
const MAX_STAY: Duration = Duration::from_secs(60);

/// The leader's request to follow a relay.
#[derive(Clone, Debug)]
pub(super) struct Redirect<N> {
    leader: N,
    relay: N,
    /// A version that the leader has announced and this peer lacks, with the time of the announcement.
    lacking: Option<(SnapshotId, Instant)>,
}

impl<N: PartialEq> Redirect<N> {
    /// Whether its leader still leads, and its relay is alive.
    pub(super) fn is_valid(&self, sources: &Sources<'_, N>) -> bool {
        sources.leader == Some(&self.leader) && sources.peers.iter().any(|(node, _)| **node == self.relay)
    }

    /// The time since which this peer has lacked a version that the leader has announced. Other members' announcements
    /// do not count, so that a liar cannot drive every follower back to the leader.
    pub(super) fn behind_since(&mut self, held: SnapshotId, sources: &Sources<'_, N>, now: Instant) -> Option<Instant> {
        self.lacking.take_if(|(head, _)| *head <= held);
        let announced = sources.peers.iter().find(|(node, head)| **node == self.leader && *head > held);
        self.lacking = self.lacking.or(announced.map(|(_, head)| (*head, now)));
        self.lacking.map(|(_, since)| since)
    }
}

/// The next redirect, and how the last ones went.
#[derive(Clone, Debug)]
pub(super) struct Redirects<N> {
    next: Option<Redirect<N>>,
    failures: u32,
    pub(super) declined_until: Option<Instant>,
}

impl<N> Default for Redirects<N> {
    fn default() -> Self {
        Redirects { next: None, failures: 0, declined_until: None }
    }
}

impl<N: PartialEq> Redirects<N> {
    pub(super) fn set(&mut self, leader: N, relay: N) {
        self.next = Some(Redirect { leader, relay, lacking: None });
    }

    /// The relay to follow next.
    pub(super) fn relay(&self, sources: &Sources<'_, N>) -> Option<&N> {
        self.next.as_ref().filter(|redirect| redirect.is_valid(sources)).map(|redirect| &redirect.relay)
    }

    /// Uses up the redirect. Returns it if the stream that begins goes to its relay.
    pub(super) fn begin(&mut self, source: &N, now: Instant) -> Option<Redirect<N>> {
        let redirect = self.next.take()?;
        // Gossip does not know the relay as alive.
        if redirect.leader == *source {
            self.fail(now);
        }
        (redirect.relay == *source).then_some(redirect)
    }

    /// Records the end of a relay's stream.
    pub(super) fn ended(&mut self, end: SyncEnd, begun: Instant, now: Instant) {
        if now >= begun + STABLE_AFTER {
            self.failures = 0;
        } else if end != SyncEnd::Switched {
            self.fail(now);
        }
    }

    fn fail(&mut self, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        if let Some(doublings) = self.failures.checked_sub(MAX_FAILURES) {
            self.declined_until = Some(now + backoff(MIN_STAY, doublings, MAX_STAY));
        }
    }
}

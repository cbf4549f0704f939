//! The follower's state machine: it chooses a sync source, detects stalls, requests full snapshots, and backs off from
//! sources whose streams failed.

mod redirects;

use std::time::{Duration, Instant};

use self::redirects::{RELAY_LAG, Redirect, Redirects};
use super::source::{BACKOFF_MAX, Source, SourceBackoff, choose_source};
use super::{AppliedState, OfferRejection, Outcome};
use crate::snapshot::SnapshotId;

/// A source that is silent for this long is considered dead. It sends three heartbeats in that time.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// A source that makes no progress for this long is abandoned, if another peer claims to be ahead.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The shorter stall timeout for the leader, which normally delivers an update before gossip announces it. If gossip
/// was first and the leader delivers nothing for this long, it may be unreachable, so a peer that is ahead is used.
pub(super) const LEADER_STALL_TIMEOUT: Duration = Duration::from_millis(150);
/// The interval at which the source is reconsidered while another is ahead, in addition to when gossip changes.
const RECONSIDER_EVERY: Duration = Duration::from_secs(1);
/// The interval at which the source is reconsidered while nothing speaks against it.
const RECONSIDER_WHEN_IDLE: Duration = Duration::from_secs(60);
/// The maximum number of full snapshots requested on one stream.
const MAX_RESENDS: u32 = 3;

/// The reason that a sync stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncEnd {
    /// There is a better source.
    Switched,
    /// The source stalled, and another peer claims to be ahead.
    Useless,
    /// The stream failed or could not be opened.
    Broken,
    /// The source sent invalid data.
    False {
        /// Request a full snapshot from the next source.
        ask_full: bool,
    },
}

/// The possible sync sources according to gossip, excluding this peer.
#[derive(Clone, Debug)]
pub struct Sources<'a, N> {
    /// The leader, if known.
    pub leader: Option<&'a N>,
    /// All live peers, each with the snapshot ID that it announces.
    pub peers: Vec<(&'a N, SnapshotId)>,
}

/// Whether to keep the current source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceDecision {
    /// Keep it; reconsider at this time or when the sources change.
    Until(Instant),
    /// End the stream.
    Leave(SyncEnd),
}

/// The next step after the replica has validated what a source sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncStep {
    /// Continue reading.
    Go,
    /// Request a full snapshot.
    AskFull,
    /// End the stream.
    Leave(SyncEnd),
}

/// The current stream.
#[derive(Clone, Debug)]
struct Stream<N> {
    source: N,
    begun: Instant,
    /// The time of the last progress: an applied update, or a part of a newer leader-signed snapshot. Announcements do
    /// not count.
    last: Instant,
    /// This peer is validating or applying an update.
    applying: bool,
    /// An update from this stream was applied.
    worked: bool,
    /// The source sent the state that is already applied, which confirms that state.
    same: bool,
    /// The source was followed as the leader or as its relay, not because it claimed to be ahead.
    led: bool,
    /// Set if the source is a relay.
    redirect: Option<Redirect<N>>,
    /// The source accepted the stream.
    opened: bool,
    /// This peer is the relay of others, whose streams end with this one.
    has_relayed_followers: bool,
    resends: u32,
    /// The time since which other peers have claimed to be ahead.
    ahead_since: Option<Instant>,
    /// While a newer snapshot is being received: the deadline until which its parts count as progress.
    transfer: Option<Instant>,
}

/// Follows one source at a time.
#[derive(Clone, Debug)]
pub struct Follow<N> {
    backoff: SourceBackoff<N>,
    want_full: bool,
    redirects: Redirects<N>,
    stream: Option<Stream<N>>,
}

impl<N> Default for Follow<N> {
    fn default() -> Self {
        Follow { backoff: SourceBackoff::default(), want_full: false, redirects: Redirects::default(), stream: None }
    }
}

impl<N: Ord + Clone> Follow<N> {
    /// Chooses the next source. Returns `None` if no peer has anything newer, or all that do are in backoff. `entropy`
    /// is random.
    pub fn pick(&self, held: &AppliedState, sources: &Sources<'_, N>, now: Instant, entropy: u64) -> Option<N> {
        self.redirects.relay(sources).cloned().or_else(|| self.choose(held, sources, now, entropy, None))
    }

    /// Records that the current source, which is the leader, has named a relay. The relay is the next source.
    pub fn redirected(&mut self, relay: N) {
        if let Some(stream) = &self.stream {
            self.redirects.set(stream.source.clone(), relay);
        }
    }

    /// Whether the current source is a relay.
    pub fn is_relayed(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.redirect.is_some())
    }

    /// The time before which the leader must not redirect this peer, because relays have failed it.
    pub fn declines_redirects_until(&self) -> Option<Instant> {
        self.redirects.declined_until
    }

    /// The time at which the next backoff ends.
    pub fn next_retry(&self, now: Instant) -> Option<Instant> {
        self.backoff.next_retry(now)
    }

    /// Whether the next hello must request a full snapshot, because the local or the received state is suspect.
    pub fn want_full(&self) -> bool {
        self.want_full
    }

    /// A stream to `source` is being opened.
    pub fn begin(&mut self, source: N, now: Instant) {
        let redirect = self.redirects.begin(&source, now);
        self.stream = Some(Stream {
            source,
            begun: now,
            last: now,
            applying: false,
            worked: false,
            same: false,
            led: redirect.is_some(),
            redirect,
            opened: false,
            has_relayed_followers: false,
            resends: 0,
            ahead_since: None,
            transfer: None,
        });
    }

    /// The source has accepted the stream.
    pub fn opened(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.opened = true;
        }
    }

    /// Records whether this peer is the relay of any follower.
    pub fn set_relaying(&mut self, has_relayed_followers: bool) {
        if let Some(stream) = &mut self.stream {
            stream.has_relayed_followers = has_relayed_followers;
        }
    }

    /// Decides whether to switch to the leader, or to a peer that is ahead while the current source (even the leader)
    /// is stalled. A relay is kept for as long as it keeps up with the leader.
    pub fn reconsider(
        &mut self,
        held: &AppliedState,
        sources: &Sources<'_, N>,
        now: Instant,
        entropy: u64,
    ) -> SourceDecision {
        if let Some(decision) = self.stream.as_mut().and_then(|stream| stream.reconsider_relay(held, sources, now)) {
            return decision;
        }
        let Some(stream) = &self.stream else { return SourceDecision::Leave(SyncEnd::Switched) };
        if sources.peers.iter().all(|(node, _)| **node != stream.source) {
            return SourceDecision::Leave(SyncEnd::Switched);
        }
        let led = stream.led || sources.leader == Some(&stream.source);
        let coming = stream.transfer.is_some_and(|until| now < until) && now < stream.stalled_at(now);
        let better = self.choose(held, sources, now, entropy, Some(&stream.source));
        let Some(stream) = &mut self.stream else { return SourceDecision::Leave(SyncEnd::Switched) };
        stream.led = led;
        let again = now + RECONSIDER_EVERY;
        match better {
            // Do not switch in the middle of a newer snapshot: the leader would have to send it again.
            Some(better) if sources.leader == Some(&better) && !coming => SourceDecision::Leave(SyncEnd::Switched),
            // The followers would all connect to the leader, and slow it down further. They leave by themselves if this
            // peer falls behind, and the leader's silence still ends the stream.
            Some(_) if stream.has_relayed_followers && sources.leader == Some(&stream.source) => {
                SourceDecision::Until(again)
            }
            Some(_) => {
                let since = *stream.ahead_since.get_or_insert(now);
                // An open stream that has delivered nothing may be waiting for a snapshot transfer slot. A leader that
                // has not even accepted the stream may be unreachable.
                let eager = led && (stream.worked || stream.same || !stream.opened);
                let useless_at =
                    stream.switch_deadline(now, if eager { LEADER_STALL_TIMEOUT } else { STALL_TIMEOUT }, since);
                if useless_at <= now {
                    SourceDecision::Leave(SyncEnd::Useless)
                } else {
                    SourceDecision::Until(again.min(useless_at))
                }
            }
            None => {
                stream.ahead_since = None;
                // Besides gossip, only the end of a backoff can make another source better.
                SourceDecision::Until(self.backoff.next_retry(now).unwrap_or(now + RECONSIDER_WHEN_IDLE))
            }
        }
    }

    /// Records the start of a full snapshot whose header signature is valid. `newer` tells whether it is newer than the
    /// applied state; `until` is the transfer's deadline.
    pub fn transfer(&mut self, newer: bool, until: Instant) {
        if let Some(stream) = &mut self.stream {
            stream.transfer = newer.then_some(until);
        }
    }

    /// Records that a part of the snapshot arrived.
    pub fn part(&mut self, now: Instant) {
        if let Some(stream) = &mut self.stream
            && stream.transfer.is_some_and(|until| now < until)
        {
            stream.last = now;
        }
    }

    /// Records that an update was handed to the replica.
    pub fn judging(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.applying = true;
            stream.transfer = None;
        }
    }

    /// Records that the replica will not report an outcome.
    pub fn unjudged(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.applying = false;
        }
    }

    /// Handles the replica's outcome for an update.
    pub fn judged(&mut self, outcome: &Outcome, now: Instant) -> SyncStep {
        let Some(stream) = &mut self.stream else { return SyncStep::Leave(SyncEnd::Switched) };
        stream.applying = false;
        match outcome {
            Outcome::Applied => {
                stream.last = now;
                stream.worked = true;
                SyncStep::Go
            }
            Outcome::Same => {
                stream.same = true;
                SyncStep::Go
            }
            Outcome::NeedFull => {
                stream.resends += 1;
                // The source keeps sending deltas with the wrong base.
                let enough = stream.resends > MAX_RESENDS;
                if enough { SyncStep::Leave(SyncEnd::False { ask_full: true }) } else { SyncStep::AskFull }
            }
            // The delta or its base is corrupt: get a full snapshot from another source.
            Outcome::Refused(OfferRejection::Digest | OfferRejection::Conflict) => {
                SyncStep::Leave(SyncEnd::False { ask_full: true })
            }
            // The source has not seen the new epoch yet. There is no reason to avoid it once it has.
            Outcome::Refused(OfferRejection::Fenced(_)) => SyncStep::Leave(SyncEnd::Broken),
            Outcome::Refused(_) => SyncStep::Leave(SyncEnd::False { ask_full: false }),
        }
    }

    /// Records the end of the stream. `jitter` is random.
    pub fn ended(&mut self, end: SyncEnd, now: Instant, jitter: u64) {
        let Some(stream) = self.stream.take() else { return };
        if stream.redirect.is_some() {
            self.redirects.ended(end, stream.begun, now);
        }
        if stream.worked || stream.same {
            self.want_full = false;
        }
        let lived = stream.opened && now.saturating_duration_since(stream.begun) > BACKOFF_MAX;
        if stream.worked || (end == SyncEnd::Broken && lived) {
            self.backoff.works(&stream.source);
        }
        // The source claimed to be ahead but delivered nothing before the timeout.
        let claimed = !stream.worked && !stream.led && stream.stalled_at(now) <= now;
        match end {
            SyncEnd::Switched if claimed => self.backoff.useless(&stream.source, now),
            SyncEnd::Switched => {}
            // Other peers may be lying about being ahead, so the leader is only ever avoided briefly.
            SyncEnd::Useless if stream.led => self.backoff.avoid(&stream.source, now),
            SyncEnd::Useless => self.backoff.useless(&stream.source, now),
            SyncEnd::Broken => self.backoff.unreachable(&stream.source, now, jitter),
            SyncEnd::False { ask_full } => {
                self.backoff.avoid(&stream.source, now);
                self.want_full |= ask_full;
            }
        }
    }

    fn choose(
        &self,
        held: &AppliedState,
        sources: &Sources<'_, N>,
        now: Instant,
        entropy: u64,
        except: Option<&N>,
    ) -> Option<N> {
        let peers = sources.peers.iter().filter(|(node, _)| Some(*node) != except);
        let judged: Vec<Source<'_, N>> = peers
            .map(|(node, announced)| Source {
                node: *node,
                announced: *announced,
                failed: self.backoff.avoided(node, now),
            })
            .collect();
        choose_source(held, sources.leader, &judged, entropy).cloned()
    }
}

impl<N: PartialEq> Stream<N> {
    /// Decides whether to keep a relay. Returns `None` if the source is none.
    fn reconsider_relay(
        &mut self,
        held: &AppliedState,
        sources: &Sources<'_, N>,
        now: Instant,
    ) -> Option<SourceDecision> {
        let redirect = self.redirect.as_mut()?;
        if !redirect.is_valid(sources) {
            return Some(SourceDecision::Leave(SyncEnd::Switched));
        }
        let deadline = match redirect.behind_since(held.id, sources, now) {
            None => now + RECONSIDER_WHEN_IDLE,
            // The delay may be this peer's own, or that of a full snapshot.
            Some(since) if self.applying || self.transfer.is_some() || !self.worked => {
                self.stalled_at(now).max(since + RELAY_LAG)
            }
            Some(since) => since + RELAY_LAG,
        };
        Some(if deadline <= now { SourceDecision::Leave(SyncEnd::Useless) } else { SourceDecision::Until(deadline) })
    }

    /// The time at which the stream counts as stalled. It is deferred while this peer is applying an update.
    fn stalled_at(&self, now: Instant) -> Instant {
        if self.applying { now + STALL_TIMEOUT } else { self.last + STALL_TIMEOUT }
    }

    /// The time at which to switch to a source that has been ahead since `since`, unless there is progress. A snapshot
    /// transfer gets the full timeout between two parts.
    fn switch_deadline(&self, now: Instant, timeout: Duration, since: Instant) -> Instant {
        match self.transfer {
            Some(_) => self.stalled_at(now).max(since + STALL_TIMEOUT),
            None if self.applying => now + STALL_TIMEOUT,
            None => self.last.max(since) + timeout,
        }
    }
}

#[cfg(test)]
mod tests;

//! The follower's state machine: it chooses a sync source, detects stalls, requests full snapshots, and backs off from
//! sources whose streams failed.

use std::time::{Duration, Instant};

use super::source::{BACKOFF_MAX, Source, SourceBackoff, choose_source};
use super::{AppliedState, OfferRejection, Outcome};
use crate::snapshot::SnapshotId;

/// A source that is silent for this long is considered dead. It sends six heartbeats in that time.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// A source that makes no progress for this long is abandoned, if another peer claims to be ahead.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The shorter stall timeout for the leader, which normally delivers an update before gossip announces it. If gossip
/// was first and the leader delivers nothing for this long, it may be unreachable, so a peer that is ahead is used.
pub(super) const LEADER_STALL_TIMEOUT: Duration = Duration::from_millis(150);
/// The interval at which the source is reconsidered, in addition to when gossip changes.
const RECONSIDER_EVERY: Duration = Duration::from_secs(1);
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
    /// The source was followed as the leader, not because it claimed to be ahead.
    led: bool,
    /// The source accepted the stream.
    opened: bool,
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
    stream: Option<Stream<N>>,
}

impl<N> Default for Follow<N> {
    fn default() -> Self {
        Follow { backoff: SourceBackoff::default(), want_full: false, stream: None }
    }
}

impl<N: Ord + Clone> Follow<N> {
    /// Chooses the next source. Returns `None` if no peer has anything newer, or all that do are in backoff. `entropy`
    /// is random.
    pub fn pick(&self, held: &AppliedState, sources: &Sources<'_, N>, now: Instant, entropy: u64) -> Option<N> {
        self.choose(held, sources, now, entropy, None)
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
        self.stream = Some(Stream {
            source,
            begun: now,
            last: now,
            applying: false,
            worked: false,
            same: false,
            led: false,
            opened: false,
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

    /// Decides whether to switch to the leader, or to a peer that is ahead while the current source (even the leader)
    /// is stalled.
    pub fn reconsider(
        &mut self,
        held: &AppliedState,
        sources: &Sources<'_, N>,
        now: Instant,
        entropy: u64,
    ) -> SourceDecision {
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
                SourceDecision::Until(again)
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

impl<N> Stream<N> {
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
mod tests {
    use super::*;

    fn id(rev: u64) -> SnapshotId {
        SnapshotId { epoch: 1, rev }
    }

    fn own(rev: u64) -> AppliedState {
        AppliedState { id: id(rev), ..AppliedState::default() }
    }

    fn sources(leader: Option<&'static &'static str>, ahead: bool) -> Sources<'static, &'static str> {
        Sources { leader, peers: vec![(&"a", id(5)), (&"b", id(if ahead { 7 } else { 5 }))] }
    }

    #[test]
    fn a_source_that_brings_nothing_is_left_for_one_that_is_ahead() {
        let now = Instant::now();
        let mut follow = Follow::default();
        assert_eq!(follow.pick(&own(5), &sources(Some(&"a"), false), now, 0), Some("a"));
        follow.begin("a", now);
        follow.opened();
        assert!(matches!(
            follow.reconsider(&own(5), &sources(Some(&"a"), false), now + STALL_TIMEOUT, 0),
            SourceDecision::Until(_)
        ));
        let late = now + STALL_TIMEOUT * 2;
        assert!(matches!(follow.reconsider(&own(5), &sources(Some(&"a"), true), late, 0), SourceDecision::Until(_)));
        let stay = follow.reconsider(&own(5), &sources(Some(&"a"), true), late + LEADER_STALL_TIMEOUT, 0);
        assert!(matches!(stay, SourceDecision::Until(_)), "it may wait for its turn");
        let stay = follow.reconsider(&own(5), &sources(Some(&"a"), true), late + STALL_TIMEOUT, 0);
        assert_eq!(stay, SourceDecision::Leave(SyncEnd::Useless));
        follow.ended(SyncEnd::Useless, late, 0);
        assert_eq!(follow.pick(&own(5), &sources(Some(&"a"), true), late, 0), Some("b"));
    }

    #[test]
    fn a_leader_that_falls_silent_is_left_soon() {
        let now = Instant::now();
        let ahead = sources(Some(&"a"), true);
        let mut follow = Follow::default();
        follow.begin("a", now);
        assert_eq!(follow.judged(&Outcome::Applied, now), SyncStep::Go);
        let later = now + STALL_TIMEOUT;
        assert_eq!(follow.reconsider(&own(5), &ahead, later, 0), SourceDecision::Until(later + LEADER_STALL_TIMEOUT));
        assert_eq!(
            follow.reconsider(&own(5), &ahead, later + LEADER_STALL_TIMEOUT, 0),
            SourceDecision::Leave(SyncEnd::Useless)
        );
    }

    /// `a` leads but is unreachable: dials time out after 2 s. `b` has each edit and relays it at once.
    #[test]
    fn a_leader_that_is_cut_off_never_keeps_an_edit_away_for_long() {
        let (begun, step, dial) = (Instant::now(), Duration::from_millis(10), Duration::from_secs(2));
        let edit_every = Duration::from_millis(730);
        let (mut now, mut follow, mut held, mut at) = (begun, Follow::default(), 5, None);
        let (mut edited, mut edits) = (begun, 0);
        while now - begun < Duration::from_secs(60) {
            let rev = 5 + edits;
            let seen = Sources { leader: Some(&"a"), peers: vec![(&"a", id(5)), (&"b", id(rev))] };
            if let Some((source, since)) = at {
                let end = match follow.reconsider(&own(held), &seen, now, 0) {
                    SourceDecision::Leave(end) => Some(end),
                    SourceDecision::Until(_) => (source == "a" && now - since >= dial).then_some(SyncEnd::Broken),
                };
                if let Some(end) = end {
                    follow.ended(end, now, 0);
                    at = None;
                }
            }
            if at.is_none() {
                at = follow.pick(&own(held), &seen, now, 0).map(|source| (source, now));
                at.into_iter().for_each(|(source, _)| follow.begin(source, now));
            }
            if at.is_some_and(|(source, _)| source == "b") && held < rev {
                follow.opened();
                follow.judged(&Outcome::Applied, now);
                held = rev;
            }
            assert!(held == rev || now - edited <= LEADER_STALL_TIMEOUT + step * 2, "{:?} after the cut", now - begun);
            if now - edited >= edit_every {
                (edited, edits) = (now, edits + 1);
            }
            now += step;
        }
        assert!(held > 80);
    }

    #[test]
    fn a_dial_that_takes_long_is_no_stream_that_worked() {
        let mut now = Instant::now();
        let mut follow = Follow::default();
        for _ in 0..8 {
            follow.begin("a", now);
            now += BACKOFF_MAX * 2;
            follow.ended(SyncEnd::Broken, now, 0);
        }
        assert!(follow.next_retry(now).is_some_and(|at| at - now >= BACKOFF_MAX / 2), "it is dialled without a rest");
    }

    #[test]
    fn a_leader_that_brings_something_is_not_left() {
        let now = Instant::now();
        let ahead = sources(Some(&"a"), true);
        let stays = |follow: &mut Follow<_>, now| {
            matches!(follow.reconsider(&own(5), &ahead, now, 0), SourceDecision::Until(_))
        };
        let mut follow = Follow::default();
        follow.begin("a", now);
        follow.opened();
        assert!(stays(&mut follow, now));
        follow.judging();
        assert!(stays(&mut follow, now + LEADER_STALL_TIMEOUT), "this peer is at work on it");
        assert_eq!(follow.judged(&Outcome::Applied, now + LEADER_STALL_TIMEOUT), SyncStep::Go);
        assert!(stays(&mut follow, now + LEADER_STALL_TIMEOUT * 3 / 2), "it applied something just now");
        follow.transfer(true, now + Duration::from_secs(10));
        follow.part(now + LEADER_STALL_TIMEOUT * 2);
        assert!(stays(&mut follow, now + STALL_TIMEOUT - LEADER_STALL_TIMEOUT), "a newer snapshot comes in");
    }

    #[test]
    fn the_leader_interrupts_a_stream_but_no_newer_snapshot_that_comes_in() {
        let now = Instant::now();
        let mut follow = Follow::default();
        follow.begin("b", now);
        let seen = sources(Some(&"a"), true);
        assert_eq!(follow.reconsider(&own(5), &seen, now, 0), SourceDecision::Leave(SyncEnd::Switched));
        follow.transfer(true, now + Duration::from_secs(10));
        follow.part(now);
        assert!(matches!(follow.reconsider(&own(5), &seen, now, 0), SourceDecision::Until(_)));
        // Unless it stalls.
        assert_eq!(follow.reconsider(&own(5), &seen, now + STALL_TIMEOUT, 0), SourceDecision::Leave(SyncEnd::Switched));
        follow.transfer(false, now + Duration::from_secs(10));
        assert_eq!(follow.reconsider(&own(5), &seen, now, 0), SourceDecision::Leave(SyncEnd::Switched));
    }

    #[test]
    fn who_has_not_heard_of_a_new_epoch_is_not_avoided_for_long() {
        let now = Instant::now();
        let mut follow = Follow::default();
        follow.begin("a", now);
        let fenced = Outcome::Refused(OfferRejection::Fenced(own(5)));
        let SyncStep::Leave(end) = follow.judged(&fenced, now) else { panic!("it goes on with what is refused") };
        follow.ended(end, now, 0);
        assert_eq!(follow.pick(&own(4), &sources(Some(&"a"), false), now + BACKOFF_MAX, 0), Some("a"));
    }

    #[test]
    fn who_only_says_that_it_is_ahead_draws_away_from_the_leader_less_and_less() {
        let mut now = Instant::now();
        let begun = now;
        let mut follow = Follow::default();
        let seen = sources(Some(&"a"), true);
        let mut with_leader = Duration::ZERO;
        let step = Duration::from_millis(100);
        let (mut at, mut away) = (None, Duration::ZERO);
        while now - begun < Duration::from_secs(300) {
            if at.is_some()
                && let SourceDecision::Leave(end) = follow.reconsider(&own(5), &seen, now, 0)
            {
                follow.ended(end, now, 0);
                at = None;
            }
            if at.is_none() {
                at = follow.pick(&own(5), &seen, now, 0);
                at.into_iter().for_each(|source| follow.begin(source, now));
            }
            if at == Some("a") {
                (with_leader, away) = (with_leader + step, Duration::ZERO);
            } else {
                away += step;
            }
            assert!(away <= Duration::from_secs(6), "away from the leader for {away:?}");
            now += step;
        }
        assert!(with_leader > Duration::from_secs(240), "{with_leader:?} of 300 s with the leader");
    }

    #[test]
    fn what_is_held_is_not_in_doubt_once_it_came_again() {
        let now = Instant::now();
        let mut follow = Follow::default();
        follow.begin("a", now);
        follow.ended(SyncEnd::False { ask_full: true }, now, 0);
        assert!(follow.want_full());
        follow.begin("b", now);
        assert_eq!(follow.judged(&Outcome::Same, now), SyncStep::Go);
        follow.ended(SyncEnd::Broken, now, 0);
        assert!(!follow.want_full());
    }

    #[test]
    fn deltas_from_elsewhere_are_put_up_with_for_a_while() {
        let now = Instant::now();
        let mut follow = Follow::default();
        follow.begin("a", now);
        for _ in 0..MAX_RESENDS {
            assert_eq!(follow.judged(&Outcome::NeedFull, now), SyncStep::AskFull);
        }
        let SyncStep::Leave(end) = follow.judged(&Outcome::NeedFull, now) else { panic!("for ever") };
        follow.ended(end, now, 0);
        assert!(follow.want_full());
        assert_eq!(follow.pick(&own(4), &sources(None, false), now, 0), Some("b"), "a is avoided");
    }
}

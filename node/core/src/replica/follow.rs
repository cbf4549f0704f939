//! The follower's state machine: it chooses a sync source, detects stalls, requests full snapshots, and backs off from
//! sources whose streams failed.

use std::time::{Duration, Instant};

use super::source::{BACKOFF_MAX, Source, Troubles, choose_source};
use super::{Held, Outcome, Refusal};
use crate::snapshot::HeadId;

/// A source that is silent for this long is considered dead. It sends six heartbeats in that time.
pub const SILENCE: Duration = Duration::from_secs(3);
/// A source that makes no progress for this long is abandoned, if another peer claims to be ahead.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// The shorter stall timeout for the leader, which normally delivers an update before gossip announces it. If gossip
/// was first and the leader delivers nothing for this long, it may be unreachable, so a peer that is ahead is used.
pub const EAGER: Duration = Duration::from_millis(150);
/// The interval at which the source is reconsidered, in addition to when gossip changes.
const RECONSIDER_EVERY: Duration = Duration::from_secs(1);
/// The maximum number of full snapshots requested on one stream.
const MAX_RESENDS: u32 = 3;

/// The reason that a sync stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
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
    pub peers: Vec<(&'a N, HeadId)>,
}

/// Whether to keep the current source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stay {
    /// Keep it; reconsider at this time or when the sources change.
    Until(Instant),
    /// End the stream.
    Leave(End),
}

/// The next step after the replica has validated what a source sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// Continue reading.
    Go,
    /// Request a full snapshot.
    AskFull,
    /// End the stream.
    Leave(End),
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
    judging: bool,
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
    troubles: Troubles<N>,
    want_full: bool,
    stream: Option<Stream<N>>,
}

impl<N> Default for Follow<N> {
    fn default() -> Self {
        Follow { troubles: Troubles::default(), want_full: false, stream: None }
    }
}

impl<N: Ord + Clone> Follow<N> {
    /// Chooses the next source. Returns `None` if no peer has anything newer, or all that do are in backoff. `entropy`
    /// is random.
    pub fn pick(&self, held: &Held, sources: &Sources<'_, N>, now: Instant, entropy: u64) -> Option<N> {
        self.choose(held, sources, now, entropy, None)
    }

    /// The time at which the next backoff ends.
    pub fn next_retry(&self, now: Instant) -> Option<Instant> {
        self.troubles.next_retry(now)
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
            judging: false,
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
    pub fn reconsider(&mut self, held: &Held, sources: &Sources<'_, N>, now: Instant, entropy: u64) -> Stay {
        let Some(stream) = &self.stream else { return Stay::Leave(End::Switched) };
        if sources.peers.iter().all(|(node, _)| **node != stream.source) {
            return Stay::Leave(End::Switched);
        }
        let led = stream.led || sources.leader == Some(&stream.source);
        let coming = stream.transfer.is_some_and(|until| now < until) && now < stream.useless_at(now);
        let better = self.choose(held, sources, now, entropy, Some(&stream.source));
        let Some(stream) = &mut self.stream else { return Stay::Leave(End::Switched) };
        stream.led = led;
        let again = now + RECONSIDER_EVERY;
        match better {
            // Do not switch in the middle of a newer snapshot: the leader would have to send it again.
            Some(better) if sources.leader == Some(&better) && !coming => Stay::Leave(End::Switched),
            Some(_) => {
                let since = *stream.ahead_since.get_or_insert(now);
                // An open stream that has delivered nothing may be waiting for a snapshot transfer slot. A leader that
                // has not even accepted the stream may be unreachable.
                let eager = led && (stream.worked || stream.same || !stream.opened);
                let useless_at = stream.patient_until(now, if eager { EAGER } else { PATIENCE }, since);
                if useless_at <= now { Stay::Leave(End::Useless) } else { Stay::Until(again.min(useless_at)) }
            }
            None => {
                stream.ahead_since = None;
                Stay::Until(again)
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
            stream.judging = true;
            stream.transfer = None;
        }
    }

    /// Records that the replica will not report an outcome.
    pub fn unjudged(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.judging = false;
        }
    }

    /// Handles the replica's outcome for an update.
    pub fn judged(&mut self, outcome: &Outcome, now: Instant) -> After {
        let Some(stream) = &mut self.stream else { return After::Leave(End::Switched) };
        stream.judging = false;
        match outcome {
            Outcome::Applied => {
                stream.last = now;
                stream.worked = true;
                After::Go
            }
            Outcome::Same => {
                stream.same = true;
                After::Go
            }
            Outcome::NeedFull => {
                stream.resends += 1;
                // The source keeps sending deltas with the wrong base.
                let enough = stream.resends > MAX_RESENDS;
                if enough { After::Leave(End::False { ask_full: true }) } else { After::AskFull }
            }
            // The delta or its base is corrupt: get a full snapshot from another source.
            Outcome::Refused(Refusal::Digest | Refusal::Conflict) => After::Leave(End::False { ask_full: true }),
            // The source has not seen the new epoch yet. There is no reason to avoid it once it has.
            Outcome::Refused(Refusal::Fenced(_)) => After::Leave(End::Broken),
            Outcome::Refused(_) => After::Leave(End::False { ask_full: false }),
        }
    }

    /// Records the end of the stream. `jitter` is random.
    pub fn ended(&mut self, end: End, now: Instant, jitter: u64) {
        let Some(stream) = self.stream.take() else { return };
        if stream.worked || stream.same {
            self.want_full = false;
        }
        let lived = stream.opened && now.saturating_duration_since(stream.begun) > BACKOFF_MAX;
        if stream.worked || (end == End::Broken && lived) {
            self.troubles.works(&stream.source);
        }
        // The source claimed to be ahead but delivered nothing before the timeout.
        let claimed = !stream.worked && !stream.led && stream.useless_at(now) <= now;
        match end {
            End::Switched if claimed => self.troubles.useless(&stream.source, now),
            End::Switched => {}
            // Other peers may be lying about being ahead, so the leader is only ever avoided briefly.
            End::Useless if stream.led => self.troubles.avoid(&stream.source, now),
            End::Useless => self.troubles.useless(&stream.source, now),
            End::Broken => self.troubles.unreachable(&stream.source, now, jitter),
            End::False { ask_full } => {
                self.troubles.avoid(&stream.source, now);
                self.want_full |= ask_full;
            }
        }
    }

    fn choose(
        &self,
        held: &Held,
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
                failed: self.troubles.avoided(node, now),
            })
            .collect();
        choose_source(held, sources.leader, &judged, entropy).cloned()
    }
}

impl<N> Stream<N> {
    /// The time at which the stream counts as stalled. It is deferred while this peer is applying an update.
    fn useless_at(&self, now: Instant) -> Instant {
        if self.judging { now + PATIENCE } else { self.last + PATIENCE }
    }

    /// The time at which to switch to a source that has been ahead since `since`, unless there is progress. A snapshot
    /// transfer gets the full timeout between two parts.
    fn patient_until(&self, now: Instant, patience: Duration, since: Instant) -> Instant {
        match self.transfer {
            Some(_) => self.useless_at(now).max(since + PATIENCE),
            None if self.judging => now + PATIENCE,
            None => self.last.max(since) + patience,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(rev: u64) -> HeadId {
        HeadId { epoch: 1, rev }
    }

    fn own(rev: u64) -> Held {
        Held { id: id(rev), ..Held::default() }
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
        assert!(matches!(follow.reconsider(&own(5), &sources(Some(&"a"), false), now + PATIENCE, 0), Stay::Until(_)));
        let late = now + PATIENCE * 2;
        assert!(matches!(follow.reconsider(&own(5), &sources(Some(&"a"), true), late, 0), Stay::Until(_)));
        let stay = follow.reconsider(&own(5), &sources(Some(&"a"), true), late + EAGER, 0);
        assert!(matches!(stay, Stay::Until(_)), "it may wait for its turn");
        let stay = follow.reconsider(&own(5), &sources(Some(&"a"), true), late + PATIENCE, 0);
        assert_eq!(stay, Stay::Leave(End::Useless));
        follow.ended(End::Useless, late, 0);
        assert_eq!(follow.pick(&own(5), &sources(Some(&"a"), true), late, 0), Some("b"));
    }

    #[test]
    fn a_leader_that_falls_silent_is_left_soon() {
        let now = Instant::now();
        let ahead = sources(Some(&"a"), true);
        let mut follow = Follow::default();
        follow.begin("a", now);
        assert_eq!(follow.judged(&Outcome::Applied, now), After::Go);
        let later = now + PATIENCE;
        assert_eq!(follow.reconsider(&own(5), &ahead, later, 0), Stay::Until(later + EAGER));
        assert_eq!(follow.reconsider(&own(5), &ahead, later + EAGER, 0), Stay::Leave(End::Useless));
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
                    Stay::Leave(end) => Some(end),
                    Stay::Until(_) => (source == "a" && now - since >= dial).then_some(End::Broken),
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
            assert!(held == rev || now - edited <= EAGER + step * 2, "{:?} after the cut", now - begun);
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
            follow.ended(End::Broken, now, 0);
        }
        assert!(follow.next_retry(now).is_some_and(|at| at - now >= BACKOFF_MAX / 2), "it is dialled without a rest");
    }

    #[test]
    fn a_leader_that_brings_something_is_not_left() {
        let now = Instant::now();
        let ahead = sources(Some(&"a"), true);
        let stays = |follow: &mut Follow<_>, now| matches!(follow.reconsider(&own(5), &ahead, now, 0), Stay::Until(_));
        let mut follow = Follow::default();
        follow.begin("a", now);
        follow.opened();
        assert!(stays(&mut follow, now));
        follow.judging();
        assert!(stays(&mut follow, now + EAGER), "this peer is at work on it");
        assert_eq!(follow.judged(&Outcome::Applied, now + EAGER), After::Go);
        assert!(stays(&mut follow, now + EAGER * 3 / 2), "it applied something just now");
        follow.transfer(true, now + Duration::from_secs(10));
        follow.part(now + EAGER * 2);
        assert!(stays(&mut follow, now + PATIENCE - EAGER), "a newer snapshot comes in");
    }

    #[test]
    fn the_leader_interrupts_a_stream_but_no_newer_snapshot_that_comes_in() {
        let now = Instant::now();
        let mut follow = Follow::default();
        follow.begin("b", now);
        let seen = sources(Some(&"a"), true);
        assert_eq!(follow.reconsider(&own(5), &seen, now, 0), Stay::Leave(End::Switched));
        follow.transfer(true, now + Duration::from_secs(10));
        follow.part(now);
        assert!(matches!(follow.reconsider(&own(5), &seen, now, 0), Stay::Until(_)));
        // Unless it stalls.
        assert_eq!(follow.reconsider(&own(5), &seen, now + PATIENCE, 0), Stay::Leave(End::Switched));
        follow.transfer(false, now + Duration::from_secs(10));
        assert_eq!(follow.reconsider(&own(5), &seen, now, 0), Stay::Leave(End::Switched));
    }

    #[test]
    fn who_has_not_heard_of_a_new_epoch_is_not_avoided_for_long() {
        let now = Instant::now();
        let mut follow = Follow::default();
        follow.begin("a", now);
        let fenced = Outcome::Refused(Refusal::Fenced(own(5)));
        let After::Leave(end) = follow.judged(&fenced, now) else { panic!("it goes on with what is refused") };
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
                && let Stay::Leave(end) = follow.reconsider(&own(5), &seen, now, 0)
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
        follow.ended(End::False { ask_full: true }, now, 0);
        assert!(follow.want_full());
        follow.begin("b", now);
        assert_eq!(follow.judged(&Outcome::Same, now), After::Go);
        follow.ended(End::Broken, now, 0);
        assert!(!follow.want_full());
    }

    #[test]
    fn deltas_from_elsewhere_are_put_up_with_for_a_while() {
        let now = Instant::now();
        let mut follow = Follow::default();
        follow.begin("a", now);
        for _ in 0..MAX_RESENDS {
            assert_eq!(follow.judged(&Outcome::NeedFull, now), After::AskFull);
        }
        let After::Leave(end) = follow.judged(&Outcome::NeedFull, now) else { panic!("for ever") };
        follow.ended(end, now, 0);
        assert!(follow.want_full());
        assert_eq!(follow.pick(&own(4), &sources(None, false), now, 0), Some("b"), "a is avoided");
    }
}

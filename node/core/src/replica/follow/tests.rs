//! How a follower applies what it receives.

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

#[test]
fn a_relay_leaves_a_late_leader_only_for_a_new_one_or_without_followers() {
    let now = Instant::now();
    let ahead = sources(Some(&"a"), true);
    let mut follow = Follow::default();
    follow.begin("a", now);
    follow.judged(&Outcome::Applied, now);
    follow.set_relaying(true);
    let late = now + 10 * STALL_TIMEOUT;
    for now in [now, late] {
        assert_eq!(follow.reconsider(&own(5), &ahead, now, 0), SourceDecision::Until(now + RECONSIDER_EVERY));
    }
    let new_leader = sources(Some(&"b"), true);
    assert_eq!(follow.reconsider(&own(5), &new_leader, late, 0), SourceDecision::Leave(SyncEnd::Switched));
    follow.set_relaying(false);
    assert_eq!(follow.reconsider(&own(5), &ahead, late, 0), SourceDecision::Until(late + LEADER_STALL_TIMEOUT));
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
    let stays =
        |follow: &mut Follow<_>, now| matches!(follow.reconsider(&own(5), &ahead, now, 0), SourceDecision::Until(_));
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

/// `a` leads and has redirected this peer to `b`, which has delivered an update.
fn relayed(now: Instant) -> Follow<&'static str> {
    let mut follow = Follow::default();
    redirect(&mut follow, now);
    follow.judged(&Outcome::Applied, now);
    follow
}

fn redirect(follow: &mut Follow<&'static str>, now: Instant) {
    follow.begin("a", now);
    follow.redirected("b");
    follow.ended(SyncEnd::Switched, now, 0);
    assert_eq!(follow.pick(&own(5), &announcing(5, 5), now, 0), Some("b"));
    follow.begin("b", now);
    assert!(follow.is_relayed());
}

/// The leader `a` and the member `c` announce these revisions.
fn announcing(leader: u64, other: u64) -> Sources<'static, &'static str> {
    Sources { leader: Some(&"a"), peers: vec![(&"a", own(leader).id), (&"b", own(5).id), (&"c", own(other).id)] }
}

#[test]
fn a_relay_that_makes_progress_but_stays_behind_is_left() {
    let now = Instant::now();
    let mut follow = relayed(now);
    assert_eq!(follow.reconsider(&own(5), &announcing(9, 5), now, 0), SourceDecision::Until(now + RELAY_LAG));
    follow.judged(&Outcome::Applied, now + RELAY_LAG);
    let late = follow.clone().reconsider(&own(8), &announcing(12, 5), now + RELAY_LAG, 0);
    assert_eq!(late, SourceDecision::Leave(SyncEnd::Useless));
    let in_time = follow.reconsider(&own(9), &announcing(12, 5), now + RELAY_LAG, 0);
    assert_eq!(in_time, SourceDecision::Until(now + 2 * RELAY_LAG));
}

#[test]
fn only_the_leader_can_take_a_follower_from_its_relay() {
    let now = Instant::now();
    let mut follow = relayed(now);
    for now in [now, now + 10 * RELAY_LAG] {
        assert!(matches!(follow.reconsider(&own(5), &announcing(5, 999), now, 0), SourceDecision::Until(_)));
    }
    let new_leader = Sources { leader: Some(&"c"), ..announcing(5, 5) };
    assert_eq!(follow.reconsider(&own(5), &new_leader, now, 0), SourceDecision::Leave(SyncEnd::Switched));
}

#[test]
fn a_follower_that_relays_keep_failing_stays_with_the_leader() {
    let now = Instant::now();
    let mut follow = Follow::default();
    for seconds in [0, 1, 2, 4, 8, 16, 32, 60, 60] {
        redirect(&mut follow, now);
        follow.ended(SyncEnd::Broken, now, 0);
        assert_eq!(follow.pick(&own(5), &announcing(5, 5), now, 0), Some("a"));
        assert_eq!(follow.declines_redirects_until(), (seconds > 0).then(|| now + Duration::from_secs(seconds)));
    }
}

#[test]
fn a_follower_that_has_not_heard_of_its_relay_yet_tries_again_soon() {
    let now = Instant::now();
    let only_the_leader = Sources { leader: Some(&"a"), peers: vec![(&"a", own(5).id)] };
    let mut follow = Follow::default();
    follow.begin("a", now);
    for _ in 0..2 {
        follow.redirected("b");
        follow.ended(SyncEnd::Switched, now, 0);
        assert_eq!(follow.pick(&own(5), &only_the_leader, now, 0), Some("a"));
        follow.begin("a", now);
    }
    assert_eq!(follow.declines_redirects_until(), Some(now + Duration::from_secs(1)));
}

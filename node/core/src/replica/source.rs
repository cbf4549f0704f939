//! Sync source selection: the leader if it is reachable, otherwise any peer that is ahead.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{AppliedState, backoff};
use crate::snapshot::SnapshotId;

/// The backoff after a source sent invalid data.
const INVALID_DATA_BACKOFF: Duration = Duration::from_secs(5);
/// The maximum backoff for a source that stalls repeatedly.
const STALL_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The initial backoff for an unreachable source.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The maximum backoff for an unreachable source. A stream that lasted this long resets the backoff.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The maximum number of sources with backoff state.
const MAX_REMEMBERED: usize = 1024;

/// A possible sync source, as reported by gossip. Gossip is only a hint: the data from the source is still verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source<'a, N> {
    /// Its node.
    pub node: &'a N,
    /// The snapshot ID that it claims to have applied.
    pub announced: SnapshotId,
    /// It was recently unreachable or sent data that failed verification.
    pub failed: bool,
}

/// Chooses a sync source. The leader is chosen while it is known and reachable, whatever it announces. Otherwise it is
/// a peer that is ahead of `own` and whose epoch is not below the fence, if there is one. `sources` excludes this peer,
/// and `entropy` is uniform over all of its values.
///
/// All peers that are ahead are equally likely, not only those furthest ahead, so that a member that lies about its
/// revision cannot attract every follower.
pub fn choose_source<'a, N: PartialEq>(
    own: &AppliedState,
    leader: Option<&N>,
    sources: &[Source<'a, N>],
    entropy: u64,
) -> Option<&'a N> {
    let usable = || sources.iter().filter(|source| !source.failed);
    if let Some(leader) = usable().find(|source| Some(source.node) == leader) {
        return Some(leader.node);
    }
    let ahead = |source: &&Source<'_, N>| source.announced > own.id && source.announced.epoch >= own.fence;
    let count = usable().filter(ahead).count();
    let chosen = (u128::from(entropy) * count as u128) >> 64;
    usable().filter(ahead).nth(usize::try_from(chosen).ok()?).map(|source| source.node)
}

#[derive(Clone, Copy, Debug)]
struct BackoffEntry {
    until: Instant,
    failures: u32,
    stalls: u32,
}

/// The backoff state of each failing source.
#[derive(Clone, Debug)]
pub struct SourceBackoff<N>(BTreeMap<N, BackoffEntry>);

impl<N> Default for SourceBackoff<N> {
    fn default() -> Self {
        SourceBackoff(BTreeMap::new())
    }
}

impl<N: Ord + Clone> SourceBackoff<N> {
    /// Records that the source is unreachable or its stream failed. `jitter` is random.
    pub fn unreachable(&mut self, node: &N, now: Instant, jitter: u64) {
        let entry = self.entry(node, now);
        let full = backoff(BACKOFF_MIN, entry.failures, BACKOFF_MAX);
        // Wait half the backoff, plus a random part of the other half.
        let half = full / 2;
        let random = Duration::from_nanos(jitter % (half.as_nanos() as u64 + 1));
        entry.until = now + half + random;
        entry.failures = entry.failures.saturating_add(1);
    }

    /// Records that the source stalled while others claimed to be ahead. The backoff grows until an update from it is
    /// applied, so false claims have less and less effect.
    pub fn useless(&mut self, node: &N, now: Instant) {
        let entry = self.entry(node, now);
        entry.until = now + backoff(INVALID_DATA_BACKOFF, entry.stalls, STALL_BACKOFF_MAX);
        entry.stalls = entry.stalls.saturating_add(1);
    }

    /// Avoids a source for a short, fixed time: it sent invalid data, or it is the leader and others claim to be ahead.
    pub fn avoid(&mut self, node: &N, now: Instant) {
        *self.entry(node, now) = BackoffEntry { until: now + INVALID_DATA_BACKOFF, failures: 0, stalls: 0 };
    }

    /// Clears the backoff of a source.
    pub fn works(&mut self, node: &N) {
        self.0.remove(node);
    }

    /// The time at which the next backoff ends.
    pub fn next_retry(&self, now: Instant) -> Option<Instant> {
        self.0.values().map(|trouble| trouble.until).filter(|until| *until > now).min()
    }

    /// Whether the source is in backoff.
    pub fn avoided(&self, node: &N, now: Instant) -> bool {
        self.0.get(node).is_some_and(|trouble| trouble.until > now)
    }

    fn entry(&mut self, node: &N, now: Instant) -> &mut BackoffEntry {
        if self.0.len() >= MAX_REMEMBERED && !self.0.contains_key(node) {
            self.0.pop_first();
        }
        self.0.entry(node.clone()).or_insert(BackoffEntry { until: now, failures: 0, stalls: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(epoch: u64, rev: u64) -> SnapshotId {
        SnapshotId { epoch, rev }
    }

    fn source(node: &'static &'static str, announced: SnapshotId, failed: bool) -> Source<'static, &'static str> {
        Source { node, announced, failed }
    }

    /// A replica that has applied 1/5.
    fn own(fence: u64) -> AppliedState {
        AppliedState { id: id(1, 5), fence, ..AppliedState::default() }
    }

    #[test]
    fn who_knows_less_of_epochs_is_no_source_unless_it_leads() {
        let sources = [source(&"a", id(1, 9), false), source(&"b", id(2, 9), false)];
        assert_eq!(choose_source(&own(1), None, &sources, 0), Some(&"a"));
        assert_eq!(choose_source(&own(2), None, &sources, 0), Some(&"b"));
        assert_eq!(choose_source(&own(3), None, &sources, 0), None);
        assert_eq!(choose_source(&own(3), Some(&"a"), &sources, 0), Some(&"a"));
    }

    #[test]
    fn the_leader_is_the_first_choice() {
        let sources = [source(&"a", id(1, 9), false), source(&"b", id(1, 1), false)];
        assert_eq!(choose_source(&own(0), Some(&"b"), &sources, 0), Some(&"b"));
        assert_eq!(choose_source(&own(0), None, &sources, 0), Some(&"a"));
        assert_eq!(choose_source(&own(0), Some(&"unknown"), &sources, 0), Some(&"a"));
        let failed = [source(&"a", id(1, 9), false), source(&"b", id(1, 9), true)];
        assert_eq!(choose_source(&own(0), Some(&"b"), &failed, u64::MAX), Some(&"a"));
    }

    #[test]
    fn without_anyone_ahead_there_is_no_source() {
        let sources = [source(&"a", id(1, 5), false), source(&"b", id(1, 4), false), source(&"c", id(1, 9), true)];
        assert_eq!(choose_source(&own(0), None, &sources, 0), None);
        assert_eq!(choose_source::<&str>(&own(0), None, &[], 0), None);
    }

    #[test]
    fn all_who_are_ahead_are_chosen_at_times() {
        let sources = [source(&"a", id(1, 6), false), source(&"b", id(9, 9), false), source(&"c", id(1, 7), false)];
        let chosen = |part: u64| choose_source(&own(0), None, &sources, u64::MAX / 6 * part);
        assert_eq!([chosen(1), chosen(3), chosen(5)], [Some(&"a"), Some(&"b"), Some(&"c")]);
    }

    #[test]
    fn who_delivers_nothing_is_avoided_longer_each_time() {
        let now = Instant::now();
        let mut troubles = SourceBackoff::default();
        let wait = |troubles: &SourceBackoff<&str>| troubles.next_retry(now).unwrap() - now;
        troubles.useless(&"a", now);
        assert_eq!(wait(&troubles), INVALID_DATA_BACKOFF);
        troubles.useless(&"a", now);
        assert_eq!(wait(&troubles), 2 * INVALID_DATA_BACKOFF);
        for _ in 0..50 {
            troubles.useless(&"a", now);
        }
        assert_eq!(wait(&troubles), STALL_BACKOFF_MAX);
        troubles.works(&"a");
        // Failed connections do not count.
        (0..3).for_each(|_| troubles.unreachable(&"a", now, 0));
        troubles.useless(&"a", now);
        assert_eq!(wait(&troubles), INVALID_DATA_BACKOFF);
    }

    #[test]
    fn backoff_grows_and_is_bounded() {
        let now = Instant::now();
        let mut troubles = SourceBackoff::default();
        let mut last = Duration::ZERO;
        for round in 0..20 {
            troubles.unreachable(&"a", now, u64::MAX / 3);
            let wait = troubles.next_retry(now).unwrap() - now;
            assert!(wait >= BACKOFF_MIN / 2 && wait <= BACKOFF_MAX, "round {round}: {wait:?}");
            last = wait;
        }
        assert!(last >= BACKOFF_MAX / 2);
        troubles.works(&"a");
        assert_eq!(troubles.next_retry(now), None);
    }
}

//! Decides when each key set is fetched. It performs no I/O, and the time is an argument.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::Key;

/// The time between two fetches of a key set that no peer asks for.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// A peer's request starts a fetch no sooner than this after the start of the last one.
const REFRESH_PAUSE: Duration = Duration::from_secs(5);

/// The delay after a failed fetch. It doubles with each failure, up to the maximum.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(30);

/// The most concurrent fetches, in total and for one namespace, whose slow providers must not delay others.
const MAX_FETCHES: usize = 256;
const MAX_NAMESPACE_FETCHES: usize = 4;

/// The schedule of all key sets.
#[derive(Default)]
pub(super) struct Schedule {
    entries: BTreeMap<Key, Entry>,
    /// The fetches in progress, including those of key sets that are no longer wanted.
    running: Vec<Key>,
}

struct Entry {
    /// When the next fetch is due.
    due: Instant,
    /// When the last fetch started.
    started: Option<Instant>,
    /// Consecutive failures.
    failures: u32,
}

impl Schedule {
    /// Replaces the set of key sets. New ones are due at once.
    pub(super) fn set_wanted<'k>(&mut self, wanted: impl Iterator<Item = &'k Key>, now: Instant) {
        let mut before = std::mem::take(&mut self.entries);
        let mut entry = |key: &Key| before.remove(key).unwrap_or(Entry { due: now, started: None, failures: 0 });
        self.entries = wanted.map(|key| (key.clone(), entry(key))).collect();
    }

    /// Records a peer's request. One that arrives during a fetch leads to another, because the provider may have
    /// responded before it had the new key.
    pub(super) fn request(&mut self, key: &Key) {
        if let Some(Entry { due, started: Some(started), .. }) = self.entries.get_mut(key) {
            *due = (*due).min(*started + REFRESH_PAUSE);
        }
    }

    /// Marks the key sets that can be fetched now as running, and returns them, the longest overdue first.
    pub(super) fn start_due(&mut self, now: Instant) -> Vec<Key> {
        let mut due: Vec<_> = self.entries.iter_mut().filter(|(_, entry)| entry.due <= now).collect();
        due.sort_by_key(|(_, entry)| entry.due);
        let mut started = Vec::new();
        for (key, entry) in due {
            let of_namespace = self.running.iter().filter(|other| other.namespace == key.namespace).count();
            if self.running.len() < MAX_FETCHES && of_namespace < MAX_NAMESPACE_FETCHES && !self.running.contains(key) {
                (entry.due, entry.started) = (now + REFRESH_INTERVAL, Some(now));
                self.running.push(key.clone());
                started.push(key.clone());
            }
        }
        started
    }

    /// Records the end of a fetch. Returns the number of consecutive failures before it.
    pub(super) fn finish(&mut self, key: &Key, succeeded: bool, now: Instant) -> u32 {
        self.running.retain(|other| other != key);
        let Some(entry) = self.entries.get_mut(key) else { return 0 };
        let before = entry.failures;
        entry.failures = if succeeded { 0 } else { before.saturating_add(1) };
        if !succeeded {
            let delay = FIRST_RETRY.saturating_mul(2_u32.saturating_pow(before)).min(MAX_RETRY);
            entry.due = entry.due.min(now + delay);
        }
        before
    }

    /// The next time after `now` at which a fetch is due. One that is overdue waits for another to end.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        self.entries.values().map(|entry| entry.due).filter(|due| *due > now).min()
    }

    /// The number of key sets, and of those whose last fetch failed.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.entries.len(), self.entries.values().filter(|entry| entry.failures > 0).count())
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Kind;

    use super::*;

    /// The seconds at which one key set is fetched within `seconds`, if each fetch ends at once.
    fn fetch_times(seconds: u64, succeeds: bool, is_requested: impl Fn(u64) -> bool) -> Vec<u64> {
        let (key, start, mut schedule) = (Key::new(Kind::KeySet, "shop", "a"), Instant::now(), Schedule::default());
        schedule.set_wanted([&key].into_iter(), start);
        let is_fetched = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            if is_requested(*second) {
                schedule.request(&key);
            }
            schedule.start_due(now).pop().map(|key| schedule.finish(&key, succeeds, now)).is_some()
        };
        (0..=seconds).filter(is_fetched).collect()
    }

    #[test]
    fn requests_are_served_at_once_or_at_the_end_of_the_pause() {
        assert_eq!(fetch_times(600, true, |_| false), [0, 300, 600]);
        assert_eq!(fetch_times(100, true, |second| [1, 20, 21].contains(&second)), [0, 5, 20, 25]);
        assert_eq!(fetch_times(20, true, |_| true), [0, 5, 10, 15, 20]);
    }

    #[test]
    fn failures_are_retried_with_a_growing_delay() {
        assert_eq!(fetch_times(100, false, |_| false), [0, 1, 3, 7, 15, 31, 61, 91]);
        assert_eq!(fetch_times(20, false, |_| true), [0, 1, 3, 7, 12, 17]);
    }

    #[test]
    fn slow_providers_of_one_namespace_do_not_delay_another() {
        let mut keys: Vec<Key> = (0..1000).map(|name| Key::new(Kind::KeySet, "greedy", &name.to_string())).collect();
        let (now, mut schedule) = (Instant::now(), Schedule::default());
        schedule.set_wanted(keys.iter(), now);
        let running = schedule.start_due(now);
        assert_eq!(running.len(), MAX_NAMESPACE_FETCHES);
        keys.push(Key::new(Kind::KeySet, "shop", "a"));
        schedule.set_wanted(keys.iter(), now);
        assert_eq!(schedule.start_due(now), keys[1000..]);
        schedule.finish(&running[0], true, now);
        assert_eq!(schedule.start_due(now).len(), 1);
    }
}

//! A bounded map from the hashed keys of a limit to their state.

use std::collections::HashMap;

use foldhash::fast::RandomState;

/// The state of one key. After [`Expiring::expires`] it is as good as the default, and can be dropped.
pub(crate) trait Expiring: Default {
    /// That time, in nanoseconds.
    fn expires(&self) -> u64;
}

/// A GCRA bucket: the time at which it is full again.
impl Expiring for u64 {
    fn expires(&self) -> u64 {
        *self
    }
}

/// Holds at most `MAX` keys. If more are active, it drops those that expire first. They have used the least of their
/// budget, so a flood of new keys does not reset a client that is over its limit.
#[derive(Debug, Default)]
pub(crate) struct Keys<T, const MAX: usize> {
    map: HashMap<u64, T, RandomState>,
    evicted: u64,
}

impl<T: Expiring, const MAX: usize> Keys<T, MAX> {
    /// The state of a key, which starts as the default.
    pub(crate) fn entry(&mut self, key: u64, now: u64) -> &mut T {
        if self.map.len() >= self.map.capacity().min(MAX) && !self.map.contains_key(&key) {
            self.make_room(now);
        }
        self.map.entry(key).or_default()
    }

    /// The state of a key, if it has any.
    pub(crate) fn get_mut(&mut self, key: u64) -> Option<&mut T> {
        self.map.get_mut(&key)
    }

    /// The number of keys that were dropped before they expired, since the last call.
    pub(crate) fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.evicted)
    }

    /// Rebuilds the map with at least a quarter of it free, so that the cost for each key is constant.
    fn make_room(&mut self, now: u64) {
        let mut active: Vec<(u64, T)> = self.map.drain().filter(|(_, state)| state.expires() > now).collect();
        let keep = MAX / 4 * 3;
        if active.len() > keep {
            active.select_nth_unstable_by_key(keep, |(_, state)| std::cmp::Reverse(state.expires()));
            self.evicted += (active.len() - keep) as u64;
            active.truncate(keep);
        }
        self.map = HashMap::with_capacity_and_hasher((2 * active.len() + 1).min(MAX), RandomState::default());
        self.map.extend(active);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 448;

    #[test]
    fn a_flood_is_bounded_and_keeps_the_keys_that_spent_the_most() {
        let mut keys = Keys::<u64, MAX>::default();
        *keys.entry(0, 1) = 5_000;
        for key in 1..100_000 {
            *keys.entry(key, 1) = 1_000;
            assert!(keys.map.capacity() <= MAX);
        }
        assert_eq!(keys.get_mut(0).copied(), Some(5_000));
        assert_eq!(keys.take_evicted() + keys.map.len() as u64, 100_000);
    }

    #[test]
    fn expired_keys_make_room_without_evictions() {
        let mut keys = Keys::<u64, MAX>::default();
        for now in 0..100_000 {
            *keys.entry(now, now) = now + 10;
        }
        assert!(keys.map.capacity() < 64, "{}", keys.map.capacity());
        assert_eq!(keys.take_evicted(), 0);
    }
}

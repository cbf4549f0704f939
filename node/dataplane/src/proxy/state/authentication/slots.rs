//! Bounds the requests that wait for something, so that one policy's flood cannot take the room of another.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;

/// All keys together have this many times the slots of one.
const TOTAL_FACTOR: usize = 8;

/// The slots that a key gets even if the total is used up.
const RESERVED: usize = 16;

/// Counts the slots in use, by key.
pub(crate) struct Slots<K> {
    per_key: usize,
    used: Arc<Mutex<Used<K>>>,
}

struct Used<K> {
    by_key: HashMap<K, usize>,
    total: usize,
}

/// Holds a slot until it is dropped.
pub(crate) struct Slot<K: Hash + Eq> {
    used: Arc<Mutex<Used<K>>>,
    key: K,
}

impl<K: Hash + Eq + Clone> Slots<K> {
    pub(super) fn new(per_key: usize) -> Self {
        Slots { per_key, used: Arc::new(Mutex::new(Used { by_key: HashMap::new(), total: 0 })) }
    }

    /// Returns `None` if the key has no free slot.
    pub(crate) fn try_acquire(&self, key: K) -> Option<Slot<K>> {
        let mut used = self.used.lock();
        let limit = if used.total < self.per_key * TOTAL_FACTOR { self.per_key } else { RESERVED };
        let of_key = used.by_key.entry(key.clone()).or_default();
        if *of_key >= limit {
            return None;
        }
        *of_key += 1;
        used.total += 1;
        Some(Slot { used: Arc::clone(&self.used), key })
    }
}

impl<K: Hash + Eq> Drop for Slot<K> {
    fn drop(&mut self) {
        let mut used = self.used.lock();
        used.total -= 1;
        if let Some(of_key) = used.by_key.get_mut(&self.key) {
            *of_key -= 1;
            if *of_key == 0 {
                used.by_key.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_leaves_slots_for_other_keys() {
        let slots = Slots::new(100);
        let fill = |key: usize| std::iter::from_fn(|| slots.try_acquire(key)).collect::<Vec<_>>();
        let taken: Vec<_> = (0..=TOTAL_FACTOR).map(fill).collect();
        assert_eq!((taken[0].len(), taken[TOTAL_FACTOR].len()), (100, RESERVED));
        drop(taken);
        assert!(slots.used.lock().by_key.is_empty());
        assert_eq!(fill(0).len(), 100);
    }
}

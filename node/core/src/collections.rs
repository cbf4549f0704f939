//! Collections for incrementally maintained state.
//!
//! Collections that hold every route are hash maps unless order matters: a lookup in a tree of 10,000 names compares
//! about two dozen of them, each a likely cache miss.

use std::hash::Hash;

use foldhash::quality::RandomState;

/// A hash map with a fast hasher.
pub type HashMap<K, V> = std::collections::HashMap<K, V, RandomState>;

/// A hash set with a fast hasher.
pub type HashSet<T> = std::collections::HashSet<T, RandomState>;

/// A multiset: it contains each value that was added more often than removed.
#[derive(Debug, PartialEq)]
pub struct Counts<T: Hash + Eq>(HashMap<T, usize>);

impl<T: Hash + Eq> Default for Counts<T> {
    fn default() -> Self {
        Counts(HashMap::default())
    }
}

impl<T: Hash + Eq + Clone> Counts<T> {
    /// Increments the count of each value.
    pub fn add<'t>(&mut self, all: impl IntoIterator<Item = &'t T>)
    where
        T: 't,
    {
        all.into_iter().for_each(|one| *self.0.entry(one.clone()).or_default() += 1);
    }

    /// Decrements the count of each value that is present.
    pub fn remove<'t>(&mut self, all: impl IntoIterator<Item = &'t T>)
    where
        T: 't,
    {
        for one in all {
            match self.0.get_mut(one) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = self.0.remove(one),
            }
        }
    }

    /// Whether the value is present.
    pub fn has(&self, one: &T) -> bool {
        self.0.contains_key(one)
    }

    /// The distinct values, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.keys()
    }
}

//! Collections for what is kept up change by change.
//!
//! What holds every route is a hash map where no order is needed: a tree of 10,000 names compares with two dozen of them,
//! each in memory that no cache holds.

use std::hash::Hash;

use foldhash::quality::RandomState;

/// A map in no order.
pub type HashMap<K, V> = std::collections::HashMap<K, V, RandomState>;

/// A set in no order.
pub type HashSet<T> = std::collections::HashSet<T, RandomState>;

/// A set that has what was added more often than it was removed.
#[derive(Debug, PartialEq)]
pub struct Counts<T: Hash + Eq>(HashMap<T, usize>);

impl<T: Hash + Eq> Default for Counts<T> {
    fn default() -> Self {
        Counts(HashMap::default())
    }
}

impl<T: Hash + Eq + Clone> Counts<T> {
    /// Adds each once more.
    pub fn add<'t>(&mut self, all: impl IntoIterator<Item = &'t T>)
    where
        T: 't,
    {
        all.into_iter().for_each(|one| *self.0.entry(one.clone()).or_default() += 1);
    }

    /// Removes each once, if it is there.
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

    /// Is it there?
    pub fn has(&self, one: &T) -> bool {
        self.0.contains_key(one)
    }

    /// Each once, in no order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.keys()
    }
}

//! A persistent hash map whose clones share structure. A change copies a few small nodes however large the map is, so
//! building the next table and dropping the old one both cost time in proportion to the change.

use std::borrow::Borrow;
use std::fmt;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use foldhash::quality::RandomState;

/// Bits of the hash that choose a child.
const BITS: u32 = 4;
/// Children of a branch.
const CHILDREN: usize = 1 << BITS;
/// The depth at which the hash bits run out. Leaves at this depth are never split.
const LEVELS: u32 = u64::BITS / BITS;

/// A persistent hash map. A clone costs one reference count. A change copies one leaf, and a leaf is split when it
/// exceeds `LEAF` entries.
#[derive(Clone)]
pub(super) struct SharedMap<K, V, const LEAF: usize = 16> {
    root: Node<K, V, LEAF>,
    len: usize,
    hasher: RandomState,
}

#[derive(Clone)]
struct Entry<K, V> {
    hash: u64,
    key: K,
    value: V,
}

/// Cloning one costs at most a reference count.
enum Node<K, V, const LEAF: usize> {
    Empty,
    /// Sorted by hash. There is no spare capacity, which would dominate memory use with many endpoints.
    Leaf(Arc<[Entry<K, V>]>),
    Branch(Arc<[Node<K, V, LEAF>; CHILDREN]>),
}

impl<K, V, const LEAF: usize> Clone for Node<K, V, LEAF> {
    fn clone(&self) -> Self {
        match self {
            Node::Empty => Node::Empty,
            Node::Leaf(entries) => Node::Leaf(Arc::clone(entries)),
            Node::Branch(children) => Node::Branch(Arc::clone(children)),
        }
    }
}

impl<K, V, const LEAF: usize> Default for SharedMap<K, V, LEAF> {
    fn default() -> Self {
        SharedMap { root: Node::Empty, len: 0, hasher: RandomState::default() }
    }
}

impl<K: fmt::Debug, V: fmt::Debug, const LEAF: usize> fmt::Debug for SharedMap<K, V, LEAF> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// The child that a hash leads to on a level.
fn slot(hash: u64, level: u32) -> usize {
    (hash >> (level * BITS)) as usize % CHILDREN
}

/// Estimates the position of a hash in a leaf, since hashes are uniformly distributed.
fn guess<K, V>(entries: &[Entry<K, V>], hash: u64) -> usize {
    ((u128::from(hash) * entries.len() as u128) >> u64::BITS) as usize
}

/// The position of the first entry with this hash, or where it would be inserted.
fn first<K, V>(entries: &[Entry<K, V>], hash: u64) -> usize {
    let mut at = guess(entries, hash);
    while at > 0 && entries[at - 1].hash >= hash {
        at -= 1;
    }
    while at < entries.len() && entries[at].hash < hash {
        at += 1;
    }
    at
}

/// The position of a key in a leaf.
fn position<K: Borrow<Q>, V, Q: Eq + ?Sized>(entries: &[Entry<K, V>], hash: u64, key: &Q) -> Option<usize> {
    let first = first(entries, hash);
    let same = entries[first..].iter().take_while(|entry| entry.hash == hash);
    same.enumerate().find(|(_, entry)| entry.key.borrow() == key).map(|(at, _)| first + at)
}

impl<K, V, const LEAF: usize> SharedMap<K, V, LEAF> {
    /// Whether the map has no entries.
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether both maps share one root: neither has changed since one was cloned from the other.
    pub(super) fn same(&self, other: &Self) -> bool {
        self.root.same(&other.root)
    }

    /// All entries, in no order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.root.entries().map(|entry| (&entry.key, &entry.value))
    }

    /// All values, in no order.
    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Hash + Eq, V, const LEAF: usize> SharedMap<K, V, LEAF> {
    /// The entry of a key.
    pub(super) fn get_key_value<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return None;
        }
        let hash = self.hasher.hash_one(key);
        let entries = self.root.leaf(hash);
        let found = &entries[position(entries, hash, key)?];
        Some((&found.key, &found.value))
    }

    /// The entries that are missing from `other` or have a different value there, as compared by `same`. If one map was
    /// derived from the other, the cost is proportional to the changes between them.
    pub(super) fn diff(&self, other: &Self, same: impl Fn(&V, &V) -> bool) -> Vec<(&K, &V)> {
        let mut found = Vec::new();
        self.root.unshared(&other.root, &mut found);
        found.retain(|entry| !other.get(&entry.key).is_some_and(|value| same(value, &entry.value)));
        found.into_iter().map(|entry| (&entry.key, &entry.value)).collect()
    }

    /// The value of a key.
    pub(super) fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }
}

impl<K: Hash + Eq + Clone, V: Clone, const LEAF: usize> SharedMap<K, V, LEAF> {
    /// Inserts a value and returns the previous one.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let hash = self.hasher.hash_one(&key);
        let before = self.root.insert(Entry { hash, key, value }, 0);
        self.len += usize::from(before.is_none());
        before
    }

    /// Inserts a value, or removes the key if `value` is `None`. Returns the previous value.
    pub(super) fn set(&mut self, key: K, value: Option<V>) -> Option<V> {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        }
    }

    /// Removes a key and returns its value.
    pub(super) fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        // Check first, so that a missing key copies no nodes.
        self.get(key)?;
        let before = self.root.remove(self.hasher.hash_one(key), key, 0);
        self.len -= usize::from(before.is_some());
        before
    }

    /// Mutable access to the value of a key.
    pub(super) fn get_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value_mut(key).map(|(_, value)| value)
    }

    /// Mutable access to an entry. The key must keep its hash and equality.
    pub(super) fn get_key_value_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<(&mut K, &mut V)>
    where
        K: Borrow<Q>,
    {
        // Check first, so that a missing key copies no nodes.
        self.get(key)?;
        self.root.get_mut(self.hasher.hash_one(key), key)
    }

    /// Mutable access to the value of a key, which is inserted with its default if missing.
    pub(super) fn get_or_default(&mut self, key: &K) -> Option<&mut V>
    where
        V: Default,
    {
        if self.get(key).is_none() {
            self.insert(key.clone(), V::default());
        }
        self.get_mut(key)
    }
}

impl<K: Hash + Eq + Clone> SharedMap<K, u32> {
    /// Changes the count of a key, and removes the key at zero. Returns whether the key was added or removed.
    pub(super) fn add_count(&mut self, key: K, by: i32) -> bool {
        let before = self.get(&key).copied().unwrap_or(0);
        let now = before.saturating_add_signed(by);
        self.set(key, (now > 0).then_some(now));
        (before > 0) != (now > 0)
    }
}

impl<K, V, const LEAF: usize> Node<K, V, LEAF> {
    fn same(&self, other: &Self) -> bool {
        match (self, other) {
            (Node::Empty, Node::Empty) => true,
            (Node::Leaf(one), Node::Leaf(other)) => Arc::ptr_eq(one, other),
            (Node::Branch(one), Node::Branch(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// The leaf that would contain a hash.
    fn leaf(&self, hash: u64) -> &[Entry<K, V>] {
        let (mut node, mut level) = (self, 0);
        loop {
            match node {
                Node::Empty => return &[],
                Node::Leaf(entries) => return entries,
                Node::Branch(children) => (node, level) = (&children[slot(hash, level)], level + 1),
            }
        }
    }

    fn entries(&self) -> impl Iterator<Item = &Entry<K, V>> {
        let mut nodes = vec![self];
        let mut leaf: std::slice::Iter<'_, Entry<K, V>> = [].iter();
        std::iter::from_fn(move || {
            loop {
                if let Some(entry) = leaf.next() {
                    return Some(entry);
                }
                match nodes.pop()? {
                    Node::Empty => {}
                    Node::Leaf(entries) => leaf = entries.iter(),
                    Node::Branch(children) => nodes.extend(children.iter()),
                }
            }
        })
    }

    /// Adds the entries of the leaves that `other` does not share with it.
    fn unshared<'n>(&'n self, other: &Self, found: &mut Vec<&'n Entry<K, V>>) {
        match (self, other) {
            _ if self.same(other) => {}
            (Node::Branch(own), Node::Branch(others)) => {
                own.iter().zip(others.iter()).for_each(|(own, other)| own.unshared(other, found));
            }
            _ => found.extend(self.entries()),
        }
    }
}

impl<K: Hash + Eq + Clone, V: Clone, const LEAF: usize> Node<K, V, LEAF> {
    fn insert(&mut self, entry: Entry<K, V>, level: u32) -> Option<V> {
        match self {
            Node::Empty => {
                *self = Node::Leaf([entry].into());
                None
            }
            Node::Branch(children) => Arc::make_mut(children)[slot(entry.hash, level)].insert(entry, level + 1),
            Node::Leaf(entries) => {
                match position(entries, entry.hash, &entry.key) {
                    Some(at) => return Some(std::mem::replace(&mut Arc::make_mut(entries)[at].value, entry.value)),
                    None if entries.len() >= LEAF && level < LEVELS => {
                        *self = Node::split(entries, level);
                        return self.insert(entry, level);
                    }
                    None => {
                        let (before, behind) = entries.split_at(first(entries, entry.hash));
                        *entries = before.iter().cloned().chain([entry]).chain(behind.iter().cloned()).collect();
                    }
                }
                None
            }
        }
    }

    fn split(entries: &[Entry<K, V>], level: u32) -> Self {
        let mut children = [const { Node::Empty }; CHILDREN];
        for entry in entries {
            children[slot(entry.hash, level)].insert(entry.clone(), level + 1);
        }
        Node::Branch(Arc::new(children))
    }

    fn remove<Q: Eq + ?Sized>(&mut self, hash: u64, key: &Q, level: u32) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self {
            Node::Empty => None,
            Node::Branch(children) => {
                let children = Arc::make_mut(children);
                let before = children[slot(hash, level)].remove(hash, key, level + 1);
                if children.iter().all(|child| matches!(child, Node::Empty)) {
                    *self = Node::Empty;
                }
                before
            }
            Node::Leaf(entries) => {
                let at = position(entries, hash, key)?;
                let before = entries[at].value.clone();
                *self = match entries.len() {
                    1 => Node::Empty,
                    _ => Node::Leaf(entries[..at].iter().chain(&entries[at + 1..]).cloned().collect()),
                };
                Some(before)
            }
        }
    }

    fn get_mut<Q: Eq + ?Sized>(&mut self, hash: u64, key: &Q) -> Option<(&mut K, &mut V)>
    where
        K: Borrow<Q>,
    {
        let mut node = self;
        let mut level = 0;
        loop {
            match node {
                Node::Empty => return None,
                Node::Leaf(entries) => {
                    let entries = Arc::make_mut(entries);
                    let found = position(entries, hash, key).map(|at| &mut entries[at]);
                    return found.map(|entry| (&mut entry.key, &mut entry.value));
                }
                Node::Branch(children) => node = &mut Arc::make_mut(children)[slot(hash, level)],
            }
            level += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// A key with only three distinct hashes, to exercise the deepest leaves.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    struct Clashing(u16);

    impl Hash for Clashing {
        fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
            state.write_u16(self.0 % 3);
        }
    }

    fn same<K: Hash + Eq + Ord + Clone + fmt::Debug>(map: &SharedMap<K, u32>, model: &BTreeMap<K, u32>) {
        assert_eq!(map.len, model.len());
        assert_eq!(map.is_empty(), model.is_empty());
        assert_eq!(&map.iter().map(|(key, value)| (key.clone(), *value)).collect::<BTreeMap<_, _>>(), model);
        assert!(model.iter().all(|(key, value)| map.get(key) == Some(value)));
    }

    /// After every step, the map and each earlier clone must equal their plain models.
    fn steps<K: Hash + Eq + Ord + Clone + fmt::Debug>(steps: &[(u8, u16)], key: impl Fn(u16) -> K) {
        let (mut map, mut model): (SharedMap<K, u32>, _) = (SharedMap::default(), BTreeMap::new());
        let mut earlier = Vec::new();
        for (number, &(what, of)) in steps.iter().enumerate() {
            let (key, value) = (key(of), u32::try_from(number).unwrap());
            match what {
                0..4 => assert_eq!(map.insert(key.clone(), value), model.insert(key, value)),
                4..6 => assert_eq!(map.remove(&key), model.remove(&key)),
                6 => {
                    assert_eq!(map.get_mut(&key).map(|found| *found += 1), model.get_mut(&key).map(|found| *found += 1))
                }
                _ => {
                    *map.get_or_default(&key).unwrap() += 7;
                    *model.entry(key).or_default() += 7;
                }
            }
            if number % 32 == 0 {
                earlier.push((map.clone(), model.clone()));
            }
        }
        same(&map, &model);
        earlier.iter().for_each(|(map, model)| same(map, model));
        for (before, was) in &earlier {
            let expected: BTreeMap<_, _> = model.iter().filter(|(key, value)| was.get(key) != Some(value)).collect();
            assert_eq!(BTreeMap::from_iter(map.diff(before, u32::eq)), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn is_a_map_and_so_are_its_clones(all in prop::collection::vec((0..8u8, 0..600u16), 0..1500)) {
            steps(&all, |of| of);
            steps(&all[..all.len() / 4], |of| Clashing(of % 60));
        }
    }

    #[test]
    fn a_change_copies_little_of_a_large_map() {
        const LEAF: usize = 16;
        let mut map: SharedMap<u32, Arc<u32>, LEAF> = SharedMap::default();
        for key in 0..10_000u32 {
            map.insert(key, Arc::new(key));
        }
        let before = map.clone();
        map.insert(7, Arc::new(0));
        // Entries in a copied leaf have one more owner; the changed one may have been alone there.
        let copied = before.values().filter(|value| Arc::strong_count(value) > 1).count();
        assert!(copied <= LEAF, "{copied}");
        assert!(map.diff(&before, |_, _| false).len() <= LEAF, "only these are compared");
    }
}

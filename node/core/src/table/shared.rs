//! A hash map whose clones share what they have in common: a change copies a few small nodes, however
//! large the map is. So the next table costs what changed, and dropping the old one does too.

use std::borrow::Borrow;
use std::fmt;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use foldhash::quality::RandomState;

/// Bits of the hash that choose a child.
const BITS: u32 = 4;
/// Children of a branch.
const CHILDREN: usize = 1 << BITS;
/// Levels after which the hash has no more bits: equal hashes stay together.
const LEVELS: u32 = u64::BITS / BITS;

/// A persistent hash map. A clone costs one reference count. Leaves with more than `LEAF` entries are split: a change
/// copies one of them.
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
    /// By hash. One piece of memory without room to spare: with many endpoints, that would be most of what they take.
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

/// About where a leaf has a hash: they are spread evenly.
fn guess<K, V>(entries: &[Entry<K, V>], hash: u64) -> usize {
    ((u128::from(hash) * entries.len() as u128) >> u64::BITS) as usize
}

/// Where a leaf's entries of a hash begin, or would.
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

/// Where a leaf has a key.
fn position<K: Borrow<Q>, V, Q: Eq + ?Sized>(entries: &[Entry<K, V>], hash: u64, key: &Q) -> Option<usize> {
    let first = first(entries, hash);
    let same = entries[first..].iter().take_while(|entry| entry.hash == hash);
    same.enumerate().find(|(_, entry)| entry.key.borrow() == key).map(|(at, _)| first + at)
}

impl<K, V, const LEAF: usize> SharedMap<K, V, LEAF> {
    /// There is none.
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The very same map: neither has changed since one was cloned from the other.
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

    /// The entries that `other` lacks, or has with a value that is not the `same`. Where one map was made from the other,
    /// it costs what changed between them.
    pub(super) fn unlike(&self, other: &Self, same: impl Fn(&V, &V) -> bool) -> Vec<(&K, &V)> {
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
    /// Puts a value under a key; returns what was there.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let hash = self.hasher.hash_one(&key);
        let before = self.root.insert(Entry { hash, key, value }, 0);
        self.len += usize::from(before.is_none());
        before
    }

    /// Puts a value under a key, or takes the key out; returns what was there.
    pub(super) fn set(&mut self, key: K, value: Option<V>) -> Option<V> {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        }
    }

    /// Takes a key out; returns what was there.
    pub(super) fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        // A key that is not there must not copy anything.
        self.get(key)?;
        let before = self.root.remove(self.hasher.hash_one(key), key, 0);
        self.len -= usize::from(before.is_some());
        before
    }

    /// The value of a key, to be changed.
    pub(super) fn get_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value_mut(key).map(|(_, value)| value)
    }

    /// The entry of a key, to be changed; the key must stay equal.
    pub(super) fn get_key_value_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<(&mut K, &mut V)>
    where
        K: Borrow<Q>,
    {
        // A key that is not there must not copy anything.
        self.get(key)?;
        self.root.get_mut(self.hasher.hash_one(key), key)
    }

    /// The value of a key, to be changed; a default one where there was none.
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

impl<K, V, const LEAF: usize> Node<K, V, LEAF> {
    fn same(&self, other: &Self) -> bool {
        match (self, other) {
            (Node::Empty, Node::Empty) => true,
            (Node::Leaf(one), Node::Leaf(other)) => Arc::ptr_eq(one, other),
            (Node::Branch(one), Node::Branch(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// The entries among which a hash is, if anywhere. They are not read.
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

    /// All keys have one of three hashes: the deepest leaves are met too.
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

    /// After every step, the map is what a plain one is, and so is each clone that was made on the way.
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
            assert_eq!(BTreeMap::from_iter(map.unlike(before, u32::eq)), expected);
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
        assert!(map.unlike(&before, |_, _| false).len() <= LEAF, "only these are compared");
    }
}

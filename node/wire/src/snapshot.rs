//! The whole replicated state in encoded form: two persistent hash trees of 256 shards each. A clone is cheap, and a
//! change copies and hashes only the shards that it touches.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use meshgate_core::snapshot::{Digest, Key, Root};

use crate::leaf::{Leaf, LeafChange, hash_key, key_bytes};
use crate::{MAX_LEAVES, MAX_SNAPSHOT_BYTES};

/// Shards per root.
const SHARDS: usize = GROUP * GROUP;
/// Shards per copy-on-write group. A change then updates the reference counts of 16 groups and 16 shards instead of all
/// 256 shards. Groups do not affect digests.
const GROUP: usize = 16;

/// Domain of the hash that assigns keys to shards.
const PLACE_DOMAIN: &str = "meshgate.dev 2026 snapshot place v1";
/// Domain of shard digests.
const SHARD_DOMAIN: &str = "meshgate.dev 2026 snapshot shard v1";
/// Domain of root digests.
const ROOT_DOMAIN: &str = "meshgate.dev 2026 snapshot root v1";

/// A snapshot exceeds a limit. The leader is at fault, and the applied state stays in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// Too many resources.
    #[error("the snapshot has {0} resources, more than the limit of {MAX_LEAVES}")]
    Leaves(usize),
    /// Too many bytes.
    #[error("the snapshot has {0} bytes, more than the limit of {MAX_SNAPSHOT_BYTES}")]
    Bytes(usize),
}

/// All resources by key, as bytes, with both root digests. Cloning costs two reference counts.
#[derive(Clone, Debug)]
pub struct Snapshot {
    routes: Tree,
    endpoints: Tree,
}

impl Default for Snapshot {
    fn default() -> Self {
        Snapshot { routes: Tree::empty(Root::Routes), endpoints: Tree::empty(Root::Endpoints) }
    }
}

impl PartialEq for Snapshot {
    fn eq(&self, other: &Self) -> bool {
        self.roots() == other.roots()
    }
}

impl Snapshot {
    /// The digests of both roots: routes, endpoints.
    pub fn roots(&self) -> (Digest, Digest) {
        (self.routes.digest, self.endpoints.digest)
    }

    /// The next snapshot. Of several changes of one key the last wins.
    #[must_use]
    pub fn apply(&self, changes: &[LeafChange]) -> Snapshot {
        let mut next = self.clone();
        next.routes.apply(changes, Root::Routes);
        next.endpoints.apply(changes, Root::Endpoints);
        next
    }

    /// Builds a snapshot from scratch.
    pub fn from_changes(changes: &[LeafChange]) -> Snapshot {
        Snapshot::default().apply(changes)
    }

    /// The changes that turn `self` into `next`, sorted by key.
    pub fn diff(&self, next: &Snapshot) -> Vec<LeafChange> {
        let mut changes = Vec::new();
        self.routes.diff(&next.routes, &mut changes);
        self.endpoints.diff(&next.endpoints, &mut changes);
        changes.sort_by(|a, b| a.key.cmp(&b.key));
        changes
    }

    /// A resource's leaf.
    pub fn get(&self, key: &Key) -> Option<&Leaf> {
        let place = KeyHash::of(key);
        self.tree(key.kind.root()).groups[place.shard() / GROUP].shards[place.shard() % GROUP].get(place, key)
    }

    /// Every resource, in an arbitrary order that is the same for equal snapshots.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Leaf)> {
        [&self.routes, &self.endpoints]
            .into_iter()
            .flat_map(Tree::shards)
            .flat_map(|(shard, _)| shard.iter())
            .map(|(_, key, leaf)| (key, leaf))
    }

    /// The number of resources.
    pub fn len(&self) -> usize {
        self.routes.len + self.endpoints.len
    }

    /// Whether there are no resources.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> usize {
        self.routes.bytes + self.endpoints.bytes
    }

    /// Checks the limits of a whole snapshot.
    ///
    /// # Errors
    /// It holds too many resources or bytes.
    pub fn check_limits(&self) -> Result<(), LimitError> {
        if self.len() > MAX_LEAVES {
            return Err(LimitError::Leaves(self.len()));
        }
        if self.bytes() > MAX_SNAPSHOT_BYTES {
            return Err(LimitError::Bytes(self.bytes()));
        }
        Ok(())
    }

    fn tree(&self, root: Root) -> &Tree {
        match root {
            Root::Routes => &self.routes,
            Root::Endpoints => &self.endpoints,
        }
    }
}

/// The first eight bytes of a key's hash, which give its shard and its position there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyHash(u64);

impl KeyHash {
    fn of(key: &Key) -> KeyHash {
        let mut hasher = blake3::Hasher::new_derive_key(PLACE_DOMAIN);
        hash_key(&mut hasher, key);
        KeyHash(start(hasher.finalize().as_bytes()))
    }

    /// The first byte selects the shard.
    fn shard(self) -> usize {
        usize::from(self.0.to_be_bytes()[0])
    }
}

/// The first eight bytes of a hash as a number that sorts the same way and compares in one step.
fn start(hash: &[u8; 32]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

#[derive(Clone, Debug)]
struct Tree {
    groups: Arc<[Arc<Group>; GROUP]>,
    digest: Digest,
    len: usize,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct Group {
    shards: [Shard; GROUP],
    digests: [[u8; 32]; GROUP],
}

impl Tree {
    fn empty(root: Root) -> Tree {
        static EMPTY: LazyLock<[Tree; 2]> = LazyLock::new(|| {
            let empty = Arc::new(Group { shards: Default::default(), digests: [Shard::default().digest(); GROUP] });
            let groups = Arc::new(std::array::from_fn(|_| Arc::clone(&empty)));
            [Root::Routes, Root::Endpoints].map(|root| {
                let digest = root_digest(root, &groups);
                Tree { groups: Arc::clone(&groups), digest, len: 0, bytes: 0 }
            })
        });
        match root {
            Root::Routes => EMPTY[0].clone(),
            Root::Endpoints => EMPTY[1].clone(),
        }
    }

    fn apply(&mut self, changes: &[LeafChange], root: Root) {
        let mut touched: BTreeMap<usize, Vec<(KeyHash, &LeafChange)>> = BTreeMap::new();
        for change in changes.iter().filter(|change| change.key.kind.root() == root) {
            let place = KeyHash::of(&change.key);
            touched.entry(place.shard()).or_default().push((place, change));
        }
        if touched.is_empty() {
            return;
        }
        let groups = Arc::make_mut(&mut self.groups);
        for (number, changes) in touched {
            let group = Arc::make_mut(&mut groups[number / GROUP]);
            let shard = &mut group.shards[number % GROUP];
            let next = shard.apply(&changes);
            self.len = self.len + next.leaves.len() - shard.leaves.len();
            self.bytes = self.bytes + next.bytes - shard.bytes;
            group.digests[number % GROUP] = next.digest();
            *shard = next;
        }
        self.digest = root_digest(root, groups);
    }

    /// All shards in order, each with its digest.
    fn shards(&self) -> impl Iterator<Item = (&Shard, &[u8; 32])> {
        self.groups.iter().flat_map(|group| group.shards.iter().zip(&group.digests))
    }

    fn diff(&self, next: &Tree, changes: &mut Vec<LeafChange>) {
        if self.digest == next.digest {
            return;
        }
        for ((old, was), (new, is)) in self.shards().zip(next.shards()) {
            if was != is {
                old.diff(new, changes);
            }
        }
    }
}

fn root_digest(root: Root, groups: &[Arc<Group>; GROUP]) -> Digest {
    // One contiguous input lets BLAKE3 hash eight chunks in parallel.
    let mut all = Vec::with_capacity(1 + 32 * SHARDS);
    all.push(match root {
        Root::Routes => 1,
        Root::Endpoints => 2,
    });
    groups.iter().for_each(|group| all.extend_from_slice(group.digests.as_flattened()));
    Digest(blake3::derive_key(ROOT_DOMAIN, &all))
}

/// Key and leaf share one `Arc`, so copying an entry updates one reference count instead of three.
type ShardEntry = (KeyHash, Arc<(Key, Leaf)>);

#[derive(Clone, Debug, Default)]
struct Shard {
    /// Sorted by hash prefix, then by key, so a search dereferences only the key that it finds.
    leaves: Arc<[ShardEntry]>,
    bytes: usize,
}

/// Binary search for a key among the leaves of a shard.
fn search(leaves: &[ShardEntry], place: KeyHash, key: &Key) -> Result<usize, usize> {
    leaves.binary_search_by(|(known, leaf)| known.cmp(&place).then_with(|| leaf.0.cmp(key)))
}

impl Shard {
    /// Hashes the leaf hashes in sorted order, which is the same in all versions.
    fn digest(&self) -> [u8; 32] {
        let mut hashes: Vec<[u8; 32]> = self.iter().map(|(_, _, leaf)| leaf.hash.0).collect();
        hashes.sort_unstable_by(|a, b| start(a).cmp(&start(b)).then_with(|| a.cmp(b)));
        blake3::derive_key(SHARD_DOMAIN, hashes.as_flattened())
    }

    fn iter(&self) -> impl Iterator<Item = (KeyHash, &Key, &Leaf)> {
        self.leaves.iter().map(|(place, leaf)| (*place, &leaf.0, &leaf.1))
    }

    fn apply(&self, changes: &[(KeyHash, &LeafChange)]) -> Shard {
        let mut leaves = Vec::with_capacity(self.leaves.len() + changes.len());
        leaves.extend_from_slice(&self.leaves);
        for &(place, LeafChange { key, value }) in changes {
            let leaf = value.as_ref().map(|value| (place, Arc::new((key.clone(), Leaf::new(key, value.clone())))));
            match (search(&leaves, place, key), leaf) {
                (Ok(at), Some(leaf)) => leaves[at] = leaf,
                (Ok(at), None) => drop(leaves.remove(at)),
                (Err(at), Some(leaf)) => leaves.insert(at, leaf),
                (Err(_), None) => {}
            }
        }
        let bytes = leaves.iter().map(|(_, leaf)| leaf_bytes(&leaf.0, &leaf.1.value)).sum();
        Shard { leaves: leaves.into(), bytes }
    }

    fn get(&self, place: KeyHash, key: &Key) -> Option<&Leaf> {
        let (_, found) = self.leaves.get(search(&self.leaves, place, key).ok()?)?;
        Some(&found.1)
    }

    fn diff(&self, next: &Shard, changes: &mut Vec<LeafChange>) {
        for (_, key, _) in self.iter().filter(|(place, key, _)| next.get(*place, key).is_none()) {
            changes.push(LeafChange { key: key.clone(), value: None });
        }
        for (place, key, leaf) in next.iter() {
            if self.get(place, key).is_none_or(|old| old.hash != leaf.hash) {
                changes.push(LeafChange { key: key.clone(), value: Some(leaf.value.clone()) });
            }
        }
    }
}

/// A resource's contribution to [`Snapshot::bytes`].
pub fn leaf_bytes(key: &Key, value: &Bytes) -> usize {
    key_bytes(key) + value.len()
}

#[cfg(test)]
mod tests;

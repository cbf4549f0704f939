//! The record of a deleted Node, by which peers refuse its certificates.

use serde::{Deserialize, Serialize};

use super::{Key, Kind};

/// The number of resources among which the records are divided, so that a removal sends only a part of them.
const SHARDS: u8 = 16;

/// A Node that was deleted. Records sort by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RemovedNode {
    /// Its name, which a later Node may have too.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// When the leader found it deleted, in Unix seconds.
    pub removed_at: u64,
}

impl RemovedNode {
    /// A record from its parts.
    pub fn new(name: &str, uid: &str, removed_at: u64) -> Self {
        RemovedNode { name: name.to_owned(), uid: uid.to_owned(), removed_at }
    }

    /// The resource that holds this record.
    pub fn key(&self) -> Key {
        shard_key(self.uid.bytes().fold(0, u8::wrapping_add) % SHARDS)
    }

    /// All resources that can hold records.
    pub fn keys() -> impl Iterator<Item = Key> {
        (0..SHARDS).map(shard_key)
    }
}

fn shard_key(shard: u8) -> Key {
    Key::new(Kind::REMOVED_NODES, "", &shard.to_string())
}

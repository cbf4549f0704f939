//! The wire format of snapshots: resource encoding, digests and signed snapshot headers.
//!
//! This crate does no IO and reads no clock. [`encode_resource`] turns a resource into bytes, a [`Snapshot`] holds the
//! bytes by key and computes both root digests, a [`SignedHeader`] authenticates the roots, and a [`Commit`] leads from
//! one snapshot to the next.
//!
//! Values are hashed, stored and relayed as the bytes that were received and never re-encoded,
//! because an older peer would drop fields that it does not know.

#![deny(unreachable_pub)]

mod ack_seal;
pub mod admin_messages;
pub mod causes;
mod commit;
mod compat;
mod leaf;
mod resource;
mod signed_header;
mod snapshot;
mod stream;

pub use ack_seal::AckSeal;
pub use commit::{Commit, CommitError, head_id_from_proto, head_id_to_proto, key_from_proto, key_to_proto};
#[doc(hidden)]
pub use compat::*;
pub use leaf::{Leaf, LeafChange, LeafError, leaf_hash};
pub use resource::{DecodeError, decode_resource, encode_resource, generation};
pub use signed_header::{
    Ed25519Signer, HeaderSigner, LeaderKey, LeaderVerifier, SignError, SignedHeader, VerifyError, decode_head,
    encode_head, sign, verify,
};
pub use snapshot::{LimitError, Snapshot, leaf_bytes};
pub use stream::{StreamError, read_leaves, write_leaves};

/// The maximum size of one encoded resource: 1.5 MiB, which is etcd's limit for the source object.
pub const MAX_VALUE_BYTES: usize = 3 * 512 * 1024;

/// The maximum size of a key: namespace and name together.
pub const MAX_KEY_BYTES: usize = 1024;

/// The maximum number of resources in a snapshot. Peers up to 0.3.0 refuse more than 200,000.
pub const MAX_LEAVES: usize = 400_000;

/// The maximum size of a snapshot's keys and values, in bytes.
pub const MAX_SNAPSHOT_BYTES: usize = 256 * 1024 * 1024;

#[cfg(test)]
mod examples;
#[cfg(test)]
mod tests;

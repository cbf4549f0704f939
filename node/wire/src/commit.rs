//! Commits, the deltas between two snapshots, and their protobuf form.

use bytes::Bytes;
use meshgate_core::snapshot::{Key, Kind, SnapshotId};
use meshgate_proto::replication::Delta;
use meshgate_proto::snapshot as pb;

use crate::leaf::{LeafChange, LeafError};
use crate::signed_header::{SignedHeader, VerifyError};

/// A signed snapshot header and the changes that lead to it from `base`. The leader creates commits, and replication
/// distributes them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The snapshot header after the changes.
    pub head: SignedHeader,
    /// The snapshot that the changes start from; zero is the empty snapshot.
    pub base: SnapshotId,
    /// The changes.
    pub changes: Vec<LeafChange>,
}

/// An invalid commit message. The sender is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// A part is missing or out of range.
    #[error("the delta is malformed: {0}")]
    Malformed(&'static str),
    /// The snapshot header is invalid.
    #[error(transparent)]
    Head(#[from] VerifyError),
    /// A leaf exceeds a size limit.
    #[error(transparent)]
    Leaf(#[from] LeafError),
}

impl Commit {
    /// The size of its changes in bytes, for memory budgets.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(LeafChange::bytes).sum()
    }

    /// Converts to a protobuf message.
    pub fn to_proto(&self) -> Delta {
        Delta {
            head: Some(self.head.to_proto()),
            base: Some(head_id_to_proto(self.base)),
            leaves: self.changes.iter().map(LeafChange::to_proto).collect(),
        }
    }

    /// Converts from a protobuf message.
    ///
    /// # Errors
    /// The message is malformed or exceeds a limit. The signature is not checked here.
    pub fn from_proto(message: Delta) -> Result<Commit, CommitError> {
        let head = message.head.ok_or(CommitError::Malformed("the snapshot header is missing"))?;
        Ok(Commit {
            head: SignedHeader::from_proto(head)?,
            base: head_id_from_proto(message.base),
            changes: message.leaves.into_iter().map(LeafChange::from_proto).collect::<Result<_, _>>()?,
        })
    }
}

impl LeafChange {
    /// Converts to a protobuf message.
    pub fn to_proto(&self) -> pb::Leaf {
        pb::Leaf {
            key: Some(key_to_proto(&self.key)),
            value: self.value.clone().unwrap_or_default(),
            deleted: self.value.is_none(),
        }
    }

    /// Converts from a protobuf message.
    ///
    /// # Errors
    /// The message is malformed or exceeds a limit.
    pub fn from_proto(message: pb::Leaf) -> Result<LeafChange, CommitError> {
        let key = key_from_proto(message.key.ok_or(CommitError::Malformed("a leaf has no key"))?)
            .ok_or(CommitError::Malformed("a kind is out of range"))?;
        let change = LeafChange { key, value: (!message.deleted).then(|| detach(&message.value)) };
        change.check()?;
        Ok(change)
    }
}

/// Copies bytes into their own allocation. Decoded bytes may be a slice of the receive buffer and keep all of it alive,
/// so thousands of small changes would retain many times their size.
pub(crate) fn detach(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// A key as a message.
pub fn key_to_proto(key: &Key) -> pb::Key {
    pb::Key { kind: u32::from(key.kind.code()), namespace: key.namespace.to_string(), name: key.name.to_string() }
}

/// A key from a message; `None` when the kind is out of range.
pub fn key_from_proto(message: pb::Key) -> Option<Key> {
    let code = u16::try_from(message.kind).ok()?;
    Some(Key { kind: Kind::from_code(code), namespace: message.namespace.into(), name: message.name.into() })
}

/// Converts a snapshot ID to a protobuf message.
pub fn head_id_to_proto(id: SnapshotId) -> pb::HeadId {
    pb::HeadId { epoch: id.epoch, rev: id.rev }
}

/// Converts a snapshot ID from a protobuf message; an absent one is zero.
pub fn head_id_from_proto(message: Option<pb::HeadId>) -> SnapshotId {
    message.map_or_else(SnapshotId::default, |id| SnapshotId { epoch: id.epoch, rev: id.rev })
}

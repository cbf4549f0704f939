//! A full snapshot as a byte stream: length-delimited leaves, sorted by key. The caller compresses it for the disk and
//! the network.

use std::io::{self, Read, Write};

use meshgate_proto::snapshot as pb;
use prost::Message;

use crate::commit::CommitError;
use crate::leaf::{Leaf, LeafChange};
use crate::snapshot::Snapshot;
use crate::{MAX_KEY_BYTES, MAX_LEAVES, MAX_SNAPSHOT_BYTES, MAX_VALUE_BYTES};
use meshgate_core::snapshot::Key;

/// The maximum encoding overhead of one leaf, beyond its key and value.
const LEAF_OVERHEAD: usize = 64;

/// An invalid stream of leaves. The sender or the disk is at fault.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// Reading failed, or the stream ends in the middle of a leaf.
    #[error("cannot read the snapshot: {0}")]
    Io(#[from] io::Error),
    /// A leaf is invalid.
    #[error(transparent)]
    Leaf(#[from] CommitError),
    /// The snapshot exceeds a limit.
    #[error("the snapshot exceeds a limit: {0}")]
    Limit(&'static str),
}

/// Writes every leaf of a snapshot.
///
/// # Errors
/// The writer failed.
pub fn write_leaves(snapshot: &Snapshot, writer: &mut dyn Write) -> io::Result<()> {
    let mut leaves: Vec<(&Key, &Leaf)> = snapshot.iter().collect();
    leaves.sort_unstable_by(|a, b| a.0.cmp(b.0));
    let mut buffer = Vec::new();
    for (key, leaf) in leaves {
        buffer.clear();
        let change = LeafChange { key: key.clone(), value: Some(leaf.value.clone()) };
        let message = change.to_proto();
        buffer.extend_from_slice(&(message.encoded_len() as u32).to_be_bytes());
        message.encode_raw(&mut buffer);
        writer.write_all(&buffer)?;
    }
    Ok(())
}

/// Reads leaves to the end of the stream. The snapshot limits are enforced while reading, so any input is safe.
///
/// # Errors
/// The stream is truncated, malformed or exceeds a limit.
pub fn read_leaves(reader: &mut dyn Read) -> Result<Vec<LeafChange>, StreamError> {
    let mut leaves = Vec::new();
    let mut buffer = Vec::new();
    let mut total = 0;
    while let Some(length) = read_length(reader)? {
        if length > MAX_VALUE_BYTES + MAX_KEY_BYTES + LEAF_OVERHEAD {
            return Err(StreamError::Limit("a leaf is too large"));
        }
        buffer.resize(length, 0);
        reader.read_exact(&mut buffer)?;
        let message = pb::Leaf::decode(buffer.as_slice())
            .map_err(|_| StreamError::Leaf(CommitError::Malformed("a leaf does not decode")))?;
        let change = LeafChange::from_proto(message)?;
        total += change.bytes();
        if leaves.len() >= MAX_LEAVES {
            return Err(StreamError::Limit("too many leaves"));
        }
        if total > MAX_SNAPSHOT_BYTES {
            return Err(StreamError::Limit("too many bytes"));
        }
        leaves.push(change);
    }
    Ok(leaves)
}

/// The next leaf's length; `None` at a clean end.
fn read_length(reader: &mut dyn Read) -> io::Result<Option<usize>> {
    let mut length = [0; 4];
    let mut filled = 0;
    while filled < length.len() {
        match reader.read(length.get_mut(filled..).unwrap_or_default()) {
            Ok(0) if filled == 0 => return Ok(None),
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(u32::from_be_bytes(length) as usize))
}

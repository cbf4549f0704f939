//! The log of a generation: every delta applied after the base, each framed with its length and digest. A machine crash
//! can leave a torn tail, which is skipped and counted.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bytes::Bytes;
use meshgate_core::snapshot::SnapshotId;
use meshgate_proto::replication::Delta;
use meshgate_wire::Commit;
use prost::Message;

use super::base::log_path;

const LENGTH_BYTES: usize = 4;
const DIGEST_BYTES: usize = 16;
const FRAME_HEADER: usize = LENGTH_BYTES + DIGEST_BYTES;

/// Maximum size of a logged delta. A larger one starts a new generation.
pub(super) const MAX_FRAME_BYTES: usize = 4 * 1024 * 1024;

/// Maximum bytes read from a log. [`super::writer`] compacts long before this.
const MAX_LOG_BYTES: u64 = 1024 * 1024 * 1024;

/// Encodes a commit as a frame, or returns `None` if it is too large.
pub(super) fn frame(commit: &Commit) -> Option<Vec<u8>> {
    let delta = commit.to_proto();
    let length = delta.encoded_len();
    if length > MAX_FRAME_BYTES {
        return None;
    }
    let payload = delta.encode_to_vec();
    let mut frame = Vec::with_capacity(FRAME_HEADER + length);
    frame.extend_from_slice(&(length as u32).to_be_bytes());
    frame.extend(blake3::hash(&payload).as_bytes().iter().take(DIGEST_BYTES));
    frame.extend_from_slice(&payload);
    Some(frame)
}

/// A logged commit, and the offset at which its frame ends.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) commit: Commit,
    pub(super) end: u64,
}

/// Reads the consecutive commits that follow `base`, up to the first frame that is torn, corrupt or out of order. Also
/// returns the number of bytes left unread.
pub(super) fn read(dir: &Path, generation: u64, base: SnapshotId) -> io::Result<(Vec<Entry>, u64)> {
    let file = match File::open(log_path(dir, generation)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Vec::new(), 0)),
        Err(error) => return Err(error),
    };
    let mut content = Vec::new();
    file.take(MAX_LOG_BYTES).read_to_end(&mut content)?;
    let length = content.len() as u64;
    let mut rest = Bytes::from(content);
    let mut entries = Vec::new();
    let (mut at, mut end) = (base, 0);
    while let Some((commit, length)) = next(&mut rest) {
        if commit.base != at {
            break;
        }
        at = commit.head.id();
        end += length;
        entries.push(Entry { commit, end });
    }
    Ok((entries, length - end))
}

/// Decodes the next commit, and returns it with the length of its frame.
fn next(rest: &mut Bytes) -> Option<(Commit, u64)> {
    let (length, _) = rest.split_first_chunk::<LENGTH_BYTES>()?;
    let length = u32::from_be_bytes(*length) as usize;
    if length > MAX_FRAME_BYTES || rest.len() < FRAME_HEADER + length {
        return None;
    }
    let frame = rest.split_to(FRAME_HEADER + length);
    let payload = frame.slice(FRAME_HEADER..);
    let digest = frame.slice(LENGTH_BYTES..FRAME_HEADER);
    if !blake3::hash(&payload).as_bytes().starts_with(&digest) {
        return None;
    }
    let commit = Commit::from_proto(Delta::decode(payload).ok()?).ok()?;
    Some((commit, frame.len() as u64))
}

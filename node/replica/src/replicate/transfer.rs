//! Transfer of full snapshots: compression, chunking, and reassembly with size limits.

use std::io::{self, BufReader};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use meshgate_wire::{MAX_SNAPSHOT_BYTES, SignedHeader, Snapshot, StreamError, read_leaves, write_leaves};

/// The largest chunk.
const CHUNK_BYTES: usize = 256 * 1024;
/// The fast level, which gives most of the compression of higher ones.
const ZSTD_LEVEL: i32 = 1;
/// Maximum zstd window (8 MiB), which bounds the memory that a sender can make the decoder allocate.
const WINDOW_LOG_MAX: u32 = 23;

/// The fixed part of a transfer's timeout.
const TRANSFER_BASE: Duration = Duration::from_secs(10);
/// The lowest acceptable transfer rate, in bytes a second.
const TRANSFER_PACE: u64 = 4 * 1024 * 1024;

/// The timeout for transferring a compressed snapshot of this size.
pub(super) fn time_limit(bytes: u64) -> Duration {
    TRANSFER_BASE + Duration::from_secs(bytes.min(MAX_SNAPSHOT_BYTES as u64) / TRANSFER_PACE)
}

/// Compresses a snapshot into chunks. This is slow, so call it on a blocking thread.
pub(super) fn compress(snapshot: &Snapshot) -> io::Result<Vec<Bytes>> {
    let mut encoder = zstd::stream::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
    write_leaves(snapshot, &mut encoder)?;
    let mut body = Bytes::from(encoder.finish()?);
    let mut chunks = Vec::with_capacity(body.len() / CHUNK_BYTES + 1);
    while !body.is_empty() {
        chunks.push(body.split_to(body.len().min(CHUNK_BYTES)));
    }
    Ok(chunks)
}

/// A full snapshot that is being received.
#[derive(Debug)]
pub(super) struct Assembly {
    head: SignedHeader,
    expected: usize,
    body: BytesMut,
}

impl Assembly {
    /// Starts a transfer. Returns `None` if the announced size is over the limit.
    pub(super) fn start(head: SignedHeader, bytes: u64) -> Option<Assembly> {
        let expected = usize::try_from(bytes).ok().filter(|bytes| *bytes <= MAX_SNAPSHOT_BYTES)?;
        Some(Assembly { head, expected, body: BytesMut::new() })
    }

    /// Adds a chunk. Returns false if it is too large or exceeds the announced size.
    #[must_use]
    pub(super) fn add(&mut self, data: &[u8]) -> bool {
        if data.len() > CHUNK_BYTES || self.body.len() + data.len() > self.expected {
            return false;
        }
        self.body.extend_from_slice(data);
        true
    }

    /// Decompresses the snapshot and computes its digests. This is slow, so call it on a blocking thread.
    pub(super) fn finish(self) -> Result<(SignedHeader, Snapshot), StreamError> {
        let mut decoder = zstd::stream::Decoder::with_buffer(&self.body[..])?;
        decoder.window_log_max(WINDOW_LOG_MAX)?;
        let leaves = read_leaves(&mut BufReader::new(decoder))?;
        Ok((self.head, Snapshot::from_changes(&leaves)))
    }
}

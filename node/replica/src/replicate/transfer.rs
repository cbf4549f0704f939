//! Transfer of full snapshots: compression, chunking, and reassembly with size limits.

use std::io::{self, BufReader};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use meshgate_core::snapshot::SnapshotId;
use meshgate_wire::{MAX_SNAPSHOT_BYTES, SignedHeader, Snapshot, StreamError, read_leaves, write_leaves};

use super::delta_log::{DeltaLog, MAX_DELTA_BYTES};
use super::types::Applied;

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

/// How long a compressed snapshot is kept for further followers.
const REUSE_FOR: Duration = Duration::from_secs(5);

/// The timeout for transferring a compressed snapshot of this size.
pub(super) fn time_limit(bytes: u64) -> Duration {
    TRANSFER_BASE + Duration::from_secs(bytes.min(MAX_SNAPSHOT_BYTES as u64) / TRANSFER_PACE)
}

/// A full snapshot that is ready to be sent.
pub(super) struct Compressed {
    pub(super) head: SignedHeader,
    pub(super) leaves: usize,
    pub(super) chunks: Vec<Bytes>,
    made: Instant,
}

impl Compressed {
    pub(super) fn bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    pub(super) fn is_old(&self) -> bool {
        self.made.elapsed() >= REUSE_FOR
    }
}

/// The snapshot that was compressed last, so that followers that come together share the work.
#[derive(Default)]
pub(super) struct CompressedCache(tokio::sync::Mutex<Weak<Compressed>>);

impl CompressedCache {
    /// The state `now`, or a slightly older one that is newer than `held` and from which `log` has a delta.
    pub(super) async fn get(&self, now: Arc<Applied>, held: SnapshotId, log: &DeltaLog) -> Option<Arc<Compressed>> {
        let can_precede = |last: &Compressed| {
            !last.is_old()
                && last.head.id() > held
                && last.head.leader_certificate() == now.head.leader_certificate()
                && log.since(last.head.id(), &now.head, &now.snapshot, MAX_DELTA_BYTES).is_some()
        };
        let mut last = self.0.lock().await;
        if let Some(last) = last.upgrade().filter(|last| last.head.id() == now.id() || can_precede(last)) {
            return Some(last);
        }
        let (head, leaves) = (now.head.clone(), now.snapshot.len());
        let chunks = tokio::task::spawn_blocking(move || compress(&now.snapshot)).await.ok()?.ok()?;
        let compressed = Arc::new(Compressed { head, leaves, chunks, made: Instant::now() });
        *last = Arc::downgrade(&compressed);
        Some(compressed)
    }
}

/// Compresses a snapshot into chunks. This is slow, so call it on a blocking thread.
fn compress(snapshot: &Snapshot) -> io::Result<Vec<Bytes>> {
    let mut encoder = zstd::stream::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
    write_leaves(snapshot, &mut encoder)?;
    let mut body = Bytes::from(encoder.finish()?);
    let mut chunks = Vec::with_capacity(body.len() / CHUNK_BYTES + 1);
    while !body.is_empty() {
        chunks.push(body.split_to(body.len().min(CHUNK_BYTES)));
    }
    Ok(chunks)
}

/// A full snapshot, or the values of a large delta, while they are being received.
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

    /// The values of a delta, given their end.
    pub(super) fn followed_by(mut self, end: &[u8]) -> Bytes {
        self.body.extend_from_slice(end);
        self.body.freeze()
    }

    /// Decompresses the snapshot and computes its digests. This is slow, so call it on a blocking thread.
    pub(super) fn finish(self) -> Result<(SignedHeader, Snapshot), StreamError> {
        let mut decoder = zstd::stream::Decoder::with_buffer(&self.body[..])?;
        decoder.window_log_max(WINDOW_LOG_MAX)?;
        let leaves = read_leaves(&mut BufReader::new(decoder))?;
        Ok((self.head, Snapshot::from_changes(&leaves)))
    }
}

#[cfg(test)]
mod tests {
    use meshgate_wire::Commit;

    use super::super::packing::tests::head;
    use super::super::types::Origin;
    use super::*;

    fn applied(rev: u64, certificate: u8) -> Arc<Applied> {
        let (snapshot, table, held, took) = Default::default();
        let head = head(rev, certificate);
        Arc::new(Applied { head, snapshot, table, held, applied_at: Instant::now(), took, origin: Origin::Own })
    }

    #[tokio::test]
    async fn an_older_snapshot_is_shared_only_if_it_helps_and_a_delta_can_follow() {
        let log = DeltaLog::default();
        log.push(Arc::new(Commit { head: head(6, 1), base: head(5, 1).id(), changes: Vec::new() }), None, 0);
        for (now, held, is_shared) in [
            (applied(5, 1), 5, true),
            (applied(6, 1), 4, true),
            (applied(6, 1), 5, false),
            (applied(6, 2), 4, false),
            (applied(7, 1), 4, false),
        ] {
            let cache = CompressedCache::default();
            let first = cache.get(applied(5, 1), SnapshotId::default(), &log).await.unwrap();
            let second = cache.get(Arc::clone(&now), head(held, 1).id(), &log).await.unwrap();
            assert_eq!(Arc::ptr_eq(&first, &second), is_shared, "from {held} to {}", now.id());
        }
    }
}

//! Holds a body until its length is known: a little in memory, and the rest in a file without a name.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, stream};
use tokio::task::spawn_blocking;

/// The most bytes that a spool keeps in memory between writes, and the size of one read.
const CHUNK_BYTES: usize = 64 * 1024;
/// The most bytes in all files.
const TOTAL_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// A file reserves this much at a time, which also limits the number of files.
const RESERVATION_BYTES: u64 = 4 * 1024 * 1024;

static FOLDER: OnceLock<PathBuf> = OnceLock::new();
static RESERVED: AtomicU64 = AtomicU64::new(0);

/// Sets the folder for the files. Without this call, it is the system's temporary folder.
pub fn set_folder(folder: PathBuf) {
    let _ = FOLDER.set(folder);
}

/// The bytes of one body.
#[derive(Default)]
pub struct Spool {
    file: Option<Arc<File>>,
    written: u64,
    /// The bytes that follow those in the file.
    tail: BytesMut,
    reservation: Reservation,
}

/// A part of [`TOTAL_BYTES`].
#[derive(Default)]
struct Reservation(u64);

impl Reservation {
    fn grow_to(&mut self, bytes: u64) -> io::Result<()> {
        while self.0 < bytes {
            // The last quarter is for new files, so that a few large bodies cannot keep out all others.
            let limit = if self.0 == 0 { TOTAL_BYTES } else { TOTAL_BYTES / 4 * 3 };
            let add = |reserved| Some(reserved + RESERVATION_BYTES).filter(|sum| *sum <= limit);
            if RESERVED.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
                return Err(io::Error::new(io::ErrorKind::QuotaExceeded, "other bodies take all the space"));
            }
            self.0 += RESERVATION_BYTES;
        }
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        RESERVED.fetch_sub(self.0, Ordering::Relaxed);
    }
}

impl Spool {
    /// The number of bytes in it.
    pub fn length(&self) -> u64 {
        self.written + self.tail.len() as u64
    }

    /// Adds bytes at the end.
    ///
    /// # Errors
    /// All spools together are at their limit, or the file cannot be written.
    pub async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.tail.extend_from_slice(bytes);
        if self.tail.len() <= CHUNK_BYTES {
            return Ok(());
        }
        let length = self.length();
        self.reservation.grow_to(length)?;
        let chunk = std::mem::take(&mut self.tail);
        let offset = self.written;
        let file = self.file.take();
        let write = move || -> io::Result<Arc<File>> {
            let create = || tempfile::tempfile_in(FOLDER.get_or_init(std::env::temp_dir)).map(Arc::new);
            let file = file.map_or_else(create, Ok)?;
            file.write_all_at(&chunk, offset)?;
            Ok(file)
        };
        self.file = Some(spawn_blocking(write).await??);
        self.written = length;
        Ok(())
    }

    /// Returns the bytes in order. The file is gone once they are read.
    pub fn into_stream(mut self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        let tail = std::mem::take(&mut self.tail).freeze();
        let from_file = stream::try_unfold((self, 0), |(spool, offset): (Spool, u64)| async move {
            let Some(file) = spool.file.clone().filter(|_| offset < spool.written) else { return Ok(None) };
            let length = usize::try_from(spool.written - offset).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
            let read = move || {
                let mut chunk = vec![0; length];
                file.read_exact_at(&mut chunk, offset).map(|()| Bytes::from(chunk))
            };
            let chunk = spawn_blocking(read).await??;
            io::Result::Ok(Some((chunk, (spool, offset + length as u64))))
        });
        from_file.chain(stream::iter((!tail.is_empty()).then_some(Ok(tail))))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt as _;

    use super::*;

    #[tokio::test]
    async fn bytes_come_back_in_order_and_large_bodies_leave_room_for_others() {
        let sent: Vec<u8> = (0..200_000_u32).flat_map(u32::to_be_bytes).collect();
        let mut large = Reservation::default();
        assert_eq!(large.grow_to(TOTAL_BYTES).unwrap_err().kind(), io::ErrorKind::QuotaExceeded);
        let mut spool = Spool::default();
        for part in sent.chunks(10_007) {
            spool.append(part).await.unwrap();
        }
        assert_eq!(spool.length(), 800_000);
        assert!(spool.tail.len() <= CHUNK_BYTES);
        let chunks: Vec<Bytes> = spool.into_stream().try_collect().await.unwrap();
        assert!(chunks.concat() == sent);
        drop(large);
        assert_eq!(RESERVED.load(Ordering::Relaxed), 0);
    }
}

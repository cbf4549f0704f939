//! Holds a body until its length is known: a little in memory, and the rest in a file without a name.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

/// The most bytes that a spool keeps in memory between writes, and the size of one read.
const CHUNK_BYTES: usize = 64 * 1024;
/// The most bytes that all spools keep in memory. Beyond that, even a short body goes to a file.
const MEMORY_BYTES: usize = 64 * 1024 * 1024;
const MIB: u64 = 1024 * 1024;
/// The most bytes in all files.
const TOTAL_BYTES: u64 = 2048 * MIB;
/// The part of them that any namespace may take. The rest is for those that have less than [`NAMESPACE_BYTES`].
const SHARED_BYTES: u64 = 1536 * MIB;
const NAMESPACE_BYTES: u64 = 32 * MIB;
/// The most for one client address: a little more than the largest body.
const CLIENT_BYTES: u64 = 1056 * MIB;
/// A file reserves this much at a time, which also limits the number of files.
const RESERVATION_BYTES: u64 = MIB;

static FOLDER: OnceLock<PathBuf> = OnceLock::new();
static IN_MEMORY: AtomicUsize = AtomicUsize::new(0);
/// The reserved bytes of each account that has any.
static RESERVED: Mutex<BTreeMap<Account, u64>> = Mutex::new(BTreeMap::new());

/// What reservations are counted for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Account {
    Total,
    Namespace(Arc<str>),
    Client(IpAddr),
}

/// Sets the folder for the files. Without this call, it is the system's temporary folder.
pub fn set_folder(folder: PathBuf) {
    let _ = FOLDER.set(folder);
}

/// The bytes of one body.
pub struct Spool {
    file: Option<Arc<File>>,
    written: u64,
    /// The bytes that follow those in the file.
    tail: BytesMut,
    memory: MemoryShare,
    reservation: Reservation,
}

/// A complete body, which can be read any number of times. Clones share it.
#[derive(Clone)]
pub struct SpooledBody {
    spool: Arc<Spool>,
    tail: Bytes,
}

/// A part of [`MEMORY_BYTES`].
#[derive(Default)]
struct MemoryShare(usize);

impl MemoryShare {
    /// Returns whether there was room.
    fn grow_to(&mut self, bytes: usize) -> bool {
        let take = |used: usize| Some(used - self.0 + bytes).filter(|used| *used <= MEMORY_BYTES);
        let has_room = IN_MEMORY.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok();
        if has_room {
            self.0 = bytes;
        }
        has_room
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        IN_MEMORY.fetch_sub(self.0, Ordering::Relaxed);
    }
}

/// A part of [`TOTAL_BYTES`].
struct Reservation {
    bytes: u64,
    accounts: [Account; 3],
}

impl Reservation {
    fn new(namespace: Arc<str>, client: IpAddr) -> Self {
        Reservation { bytes: 0, accounts: [Account::Total, Account::Namespace(namespace), Account::Client(client)] }
    }

    fn grow_to(&mut self, bytes: u64) -> io::Result<()> {
        while self.bytes < bytes {
            let mut reserved = RESERVED.lock();
            let [total, namespace, client] = self.accounts.each_ref().map(|it| reserved.get(it).copied().unwrap_or(0));
            let limit = if namespace < NAMESPACE_BYTES { TOTAL_BYTES } else { SHARED_BYTES };
            if total >= limit || client >= CLIENT_BYTES {
                return Err(io::Error::new(io::ErrorKind::QuotaExceeded, "other bodies take all the space"));
            }
            self.accounts.iter().for_each(|it| *reserved.entry(it.clone()).or_default() += RESERVATION_BYTES);
            self.bytes += RESERVATION_BYTES;
        }
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        for account in self.accounts.iter().filter(|_| self.bytes > 0) {
            if let Entry::Occupied(mut entry) = RESERVED.lock().entry(account.clone()) {
                *entry.get_mut() -= self.bytes;
                if *entry.get() == 0 {
                    entry.remove();
                }
            }
        }
    }
}

impl Spool {
    /// An empty spool for a body that `client` sends to a route in `namespace`.
    pub fn new(namespace: Arc<str>, client: IpAddr) -> Self {
        let (memory, reservation) = (MemoryShare::default(), Reservation::new(namespace, client));
        Spool { file: None, written: 0, tail: BytesMut::new(), memory, reservation }
    }

    /// The number of bytes in it.
    pub fn length(&self) -> u64 {
        self.written + self.tail.len() as u64
    }

    /// Adds bytes at the end.
    ///
    /// # Errors
    /// The client, the namespace or all spools together are at their limit, or the file cannot be written.
    pub async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.tail.extend_from_slice(bytes);
        if self.tail.len() <= CHUNK_BYTES && self.memory.grow_to(self.tail.len()) {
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
        (self.written, self.memory) = (length, MemoryShare::default());
        Ok(())
    }

    /// Returns the bytes in order. The file is gone once they are read.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        self.finish().into_stream()
    }

    /// Ends the body.
    pub fn finish(mut self) -> SpooledBody {
        SpooledBody { tail: std::mem::take(&mut self.tail).freeze(), spool: Arc::new(self) }
    }
}

impl SpooledBody {
    /// The number of bytes in it.
    pub fn length(&self) -> u64 {
        self.spool.written + self.tail.len() as u64
    }

    /// Returns the bytes in order. The file is gone once the last clone is read or dropped.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        let SpooledBody { spool, tail } = self;
        let from_file = stream::try_unfold((spool, 0), |(spool, offset): (Arc<Spool>, u64)| async move {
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
        let client = |number| IpAddr::from([192, 0, 2, number]);
        let mut large = [1, 2].map(|number| Reservation::new("flooded".into(), client(number)));
        for reservation in &mut large {
            assert_eq!(reservation.grow_to(TOTAL_BYTES).unwrap_err().kind(), io::ErrorKind::QuotaExceeded);
        }
        assert_eq!(large.each_ref().map(|it| it.bytes), [CLIENT_BYTES, SHARED_BYTES - CLIENT_BYTES]);
        assert!(Reservation::new("flooded".into(), client(3)).grow_to(1).is_err());
        assert!(Reservation::new("shop".into(), client(1)).grow_to(1).is_err());
        let mut spool = Spool::new("shop".into(), client(3));
        for part in sent.chunks(10_007) {
            spool.append(part).await.unwrap();
        }
        assert_eq!(spool.length(), 800_000);
        assert!(spool.tail.len() <= CHUNK_BYTES);
        let chunks: Vec<Bytes> = spool.into_stream().try_collect().await.unwrap();
        assert!(chunks.concat() == sent);
        drop(large);

        let mut others = MemoryShare::default();
        assert!(others.grow_to(MEMORY_BYTES - 4));
        let mut short = Spool::new("shop".into(), client(3));
        for (part, is_in_file) in [(b"abc", false), (b"def", true)] {
            short.append(part).await.unwrap();
            assert_eq!(short.file.is_some(), is_in_file, "beyond the budget, a short body goes to a file");
        }
        let short = short.finish();
        for copy in [short.clone(), short] {
            assert_eq!(copy.into_stream().try_collect::<Vec<_>>().await.unwrap().concat(), b"abcdef");
        }
        drop(others);
        assert!(RESERVED.lock().is_empty() && IN_MEMORY.load(Ordering::Relaxed) == 0);
    }
}

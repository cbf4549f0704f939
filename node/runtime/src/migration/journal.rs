//! Shared memory that outlives its process: a table of entries, and a chunk of bytes for each.
//!
//! The file is sparse, so only chunks in use take memory. A later version reads it after a crash, so the layout is fixed.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt as _;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, MemfdFlags, SeekFrom, fallocate, ftruncate, memfd_create, seek};
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, munmap};

pub(super) const CHUNK: usize = 64 * 1024;
const ENTRIES: usize = 1 << 19;
const TABLE: usize = ENTRIES * size_of::<Header>();
const SIZE: usize = TABLE + ENTRIES * CHUNK;

/// What the value of an entry means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Its owner's entries are complete. The value is 0, or one more than the position of the FIN that was sent.
    Open = 1,
    /// The position of the chunk's first byte.
    Bytes = 2,
    /// The position of an urgent byte.
    Urgent = 3,
}

const KIND_BITS: u32 = 2;

#[repr(C)]
struct Header {
    /// The owner above the kind, or 0 for a free entry.
    tag: AtomicU64,
    value: AtomicU64,
}

pub(super) struct Journal {
    file: OwnedFd,
    memory: NonNull<u8>,
    free: Mutex<FreeEntries>,
}

// SAFETY: headers are atomic, and a chunk is reached only through its one `Entry`.
#[expect(unsafe_code, reason = "shared memory")]
unsafe impl Send for Journal {}
// SAFETY: as above.
#[expect(unsafe_code, reason = "shared memory")]
unsafe impl Sync for Journal {}

#[derive(Default)]
struct FreeEntries {
    /// Those whose chunks have memory, the last used on top.
    warm: Vec<usize>,
    /// How many of them have not been needed since the last trim.
    unneeded: usize,
    cold: Vec<usize>,
    /// Those from this one on were never used.
    next: usize,
}

impl FreeEntries {
    fn take(&mut self, kind: Kind) -> Option<usize> {
        let warm = if kind == Kind::Bytes { self.warm.pop() } else { None };
        self.unneeded = self.unneeded.min(self.warm.len());
        warm.or_else(|| self.cold.pop()).or_else(|| {
            let index = Some(self.next).filter(|index| *index < ENTRIES)?;
            self.next += 1;
            Some(index)
        })
    }
}

/// An entry in use. Dropping it frees it.
pub(super) struct Entry {
    journal: Arc<Journal>,
    index: usize,
    kind: Kind,
}

impl Journal {
    #[expect(unsafe_code, reason = "shared memory")]
    pub(super) fn new() -> io::Result<Arc<Journal>> {
        let file = memfd_create("meshgate-journal", MemfdFlags::CLOEXEC)?;
        ftruncate(&file, SIZE as u64)?;
        // SAFETY: it is a new mapping of the whole file, which no other process writes while this one runs.
        let memory = unsafe {
            let memory =
                mmap(std::ptr::null_mut(), SIZE, ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED, &file, 0)?;
            // A core dump would fill all of it.
            let _ = madvise(memory, SIZE, Advice::LinuxDontDump);
            memory
        };
        let memory = NonNull::new(memory.cast()).ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(Arc::new(Journal { file, memory, free: Mutex::default() }))
    }

    /// Returns `None` if the journal is full. `owner` must not be 0.
    pub(super) fn add(self: &Arc<Self>, owner: u64, kind: Kind, value: u64) -> Option<Entry> {
        let index = self.free.lock().take(kind)?;
        let entry = Entry { journal: Arc::clone(self), index, kind };
        entry.set(value);
        entry.header().tag.store(owner << KIND_BITS | kind as u64, Ordering::Release);
        Some(entry)
    }

    /// Returns the memory of the chunks that were not needed since the last call.
    pub(super) fn trim(&self) {
        let mut free = self.free.lock();
        let count = free.unneeded;
        let unneeded: Vec<usize> = free.warm.drain(..count).collect();
        free.unneeded = free.warm.len();
        drop(free);
        for index in &unneeded {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let _ = fallocate(&self.file, flags, offset_of(*index) as u64, CHUNK as u64);
        }
        self.free.lock().cold.extend(unneeded);
    }
}

fn offset_of(chunk: usize) -> usize {
    TABLE + chunk * CHUNK
}

impl AsFd for Journal {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Drop for Journal {
    #[expect(unsafe_code, reason = "shared memory")]
    fn drop(&mut self) {
        // SAFETY: each entry holds the journal, so nothing refers to the mapping any more.
        let _ = unsafe { munmap(self.memory.as_ptr().cast(), SIZE) };
    }
}

impl Entry {
    #[expect(unsafe_code, reason = "shared memory")]
    fn header(&self) -> &Header {
        // SAFETY: the index is below `ENTRIES`, the table is aligned, and any bits are a valid header.
        unsafe { self.journal.memory.cast::<Header>().add(self.index).as_ref() }
    }

    pub(super) fn value(&self) -> u64 {
        self.header().value.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, value: u64) {
        self.header().value.store(value, Ordering::Release);
    }

    #[expect(unsafe_code, reason = "shared memory")]
    pub(super) fn chunk(&mut self) -> &mut [u8] {
        // SAFETY: the chunk is inside the mapping, and no other entry has this index.
        unsafe { std::slice::from_raw_parts_mut(self.journal.memory.add(offset_of(self.index)).as_ptr(), CHUNK) }
    }

    pub(super) fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.header().tag.store(0, Ordering::Release);
        let mut free = self.journal.free.lock();
        if self.kind == Kind::Bytes { free.warm.push(self.index) } else { free.cold.push(self.index) }
    }
}

/// The journal of a process that has died.
pub(super) struct LeftJournal {
    file: File,
    by_owner: HashMap<u64, Vec<LeftEntry>>,
}

#[derive(Clone, Copy)]
pub(super) struct LeftEntry {
    kind: u64,
    pub value: u64,
    index: usize,
}

impl LeftJournal {
    pub(super) fn read(file: OwnedFd) -> io::Result<LeftJournal> {
        let file = File::from(file);
        // Entries are taken in order, so the rest of the table has no memory.
        let used = seek(&file, SeekFrom::Hole(0))?.min(TABLE as u64);
        let mut table = vec![0; used as usize];
        file.read_exact_at(&mut table, 0)?;
        let mut by_owner: HashMap<u64, Vec<LeftEntry>> = HashMap::new();
        for (index, header) in table.as_chunks().0.as_chunks().0.iter().enumerate() {
            let [tag, value]: [u64; 2] = header.map(u64::from_ne_bytes);
            if tag != 0 {
                let entry = LeftEntry { kind: tag % (1 << KIND_BITS), value, index };
                by_owner.entry(tag >> KIND_BITS).or_default().push(entry);
            }
        }
        by_owner.values_mut().for_each(|entries| entries.sort_unstable_by_key(|entry| entry.value));
        Ok(LeftJournal { file, by_owner })
    }

    /// In the order of their values.
    pub(super) fn entries(&self, owner: u64, kind: Kind) -> impl Iterator<Item = LeftEntry> {
        self.by_owner.get(&owner).into_iter().flatten().copied().filter(move |entry| entry.kind == kind as u64)
    }

    /// Marks an owner's entries as outdated, for any process that reads this journal later.
    pub(super) fn close(&self, owner: u64) -> io::Result<()> {
        let offset = |entry: LeftEntry| (entry.index * size_of::<Header>()) as u64;
        self.entries(owner, Kind::Open)
            .try_for_each(|entry| self.file.write_all_at(&0_u64.to_ne_bytes(), offset(entry)))
    }

    /// Appends the first bytes of an entry's chunk.
    pub(super) fn append(&self, entry: LeftEntry, length: usize, to: &mut Vec<u8>) -> Option<()> {
        let start = to.len();
        to.resize(start + Some(length).filter(|length| *length <= CHUNK)?, 0);
        self.file.read_exact_at(&mut to[start..], offset_of(entry.index) as u64).ok()
    }
}

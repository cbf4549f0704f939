//! The lease and the epoch as files in the run folder that all processes of a mesh share.
//!
//! A read-modify-write must not depend on a lock, which a paused process would hold for ever. So files are only replaced
//! from a staging folder of the writer's own, and each writer first removes all other staging folders. The writes of an
//! overtaken process then fail.
//!
//! Versions up to 0.2.0 rely on an exclusive `flock` instead. The election holds a shared one to keep them out.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use meshgate_core::replica::LeaseRecord;
use meshgate_identity::InstanceId;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::older_versions::rollback::{Marker, format_epoch, parse_epoch};

const LEASE: &str = "lease.json";
const EPOCH: &str = "epoch";
const LOCK: &str = "lease.lock";
const STAGING: &str = "lease.staging";

/// How long to wait for the lock at most.
const LOCK_WAIT: Duration = Duration::from_millis(100);
/// Interval between attempts to lock.
const LOCK_POLL: Duration = Duration::from_millis(1);

/// The two files and their lock.
#[derive(Debug)]
pub struct LeaseFile {
    folder: PathBuf,
    lock: File,
}

/// The right to write, until the guard is dropped or another writer overtakes this one.
#[derive(Debug)]
pub struct Locked<'a> {
    file: &'a LeaseFile,
    staging: PathBuf,
}

impl LeaseFile {
    /// Opens the lock file in the run folder, creating it if necessary.
    ///
    /// # Errors
    /// The folder is missing or not writable.
    pub fn open(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(LOCK);
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(&path)
            .with_context(|| format!("cannot open {}", path.display()))?;
        Ok(LeaseFile { folder: folder.to_owned(), lock })
    }

    /// Waits for the lock, which holders keep for one read and one write of a few bytes. It remains for programs that use
    /// this crate: the election does not wait, because a holder may be paused.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] after [`LOCK_WAIT`], which means that the holder is paused and the call should be
    /// retried later, or an operating system error.
    pub fn lock(&self) -> io::Result<Locked<'_>> {
        self.begin_writing(FlockOperation::NonBlockingLockExclusive)
    }

    /// Like [`LeaseFile::lock`], but overtakes other callers of this method instead of waiting for them.
    pub(crate) fn overtake(&self) -> io::Result<Locked<'_>> {
        self.begin_writing(FlockOperation::NonBlockingLockShared)
    }

    fn begin_writing(&self, lock: FlockOperation) -> io::Result<Locked<'_>> {
        let give_up = Instant::now() + LOCK_WAIT;
        while let Err(error) = flock(&self.lock, lock) {
            if error != Errno::WOULDBLOCK || Instant::now() >= give_up {
                return Err(error.into());
            }
            std::thread::sleep(LOCK_POLL);
        }
        let all = self.folder.join(STAGING);
        let locked = Locked { file: self, staging: all.join(InstanceId::random().to_string()) };
        match DirBuilder::new().mode(0o700).create(&all) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => fs::create_dir(&locked.staging)?,
        }
        // Of two writers that overlap, at least one sees the other's folder.
        for entry in fs::read_dir(&all)? {
            let other = entry?.path();
            if other != locked.staging
                && let Err(error) = fs::remove_dir_all(other)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(locked)
    }

    /// See [`Locked::lease`]. Reading needs no lock, because a file is replaced as a whole.
    pub(crate) fn lease(&self) -> io::Result<Option<LeaseRecord>> {
        match fs::read(self.folder.join(LEASE)) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`Locked::epoch`], with the marker that excludes older versions.
    pub(crate) fn marked_epoch(&self) -> anyhow::Result<(u64, Marker)> {
        let path = self.folder.join(EPOCH);
        match fs::read_to_string(&path) {
            Ok(text) => parse_epoch(&text).with_context(|| format!("{} does not contain a number", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok((0, Marker::None)),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }
}

impl Locked<'_> {
    /// The lease; `None` if it is missing or malformed. Treating it as free is safe, because the epoch does the
    /// fencing.
    ///
    /// # Errors
    /// The file exists and can't be read.
    pub fn lease(&self) -> io::Result<Option<LeaseRecord>> {
        self.file.lease()
    }

    /// Replaces the lease.
    ///
    /// # Errors
    /// The file can't be written; the old lease is then still there.
    pub fn put_lease(&self, record: &LeaseRecord) -> io::Result<()> {
        self.replace(LEASE, &serde_json::to_vec(record)?, false)
    }

    /// The highest epoch that any leader of this mesh took; 0 before the first.
    ///
    /// # Errors
    /// The file exists but can't be read or understood. Guessing would break the fence.
    pub fn epoch(&self) -> anyhow::Result<u64> {
        Ok(self.file.marked_epoch()?.0)
    }

    /// Stores a new epoch durably. This must happen before the epoch is used.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn put_epoch(&self, epoch: u64) -> io::Result<()> {
        self.put_marked_epoch(epoch, Marker::None)
    }

    /// Like [`Locked::put_epoch`], with that marker.
    pub(crate) fn put_marked_epoch(&self, epoch: u64, marked: Marker) -> io::Result<()> {
        self.replace(EPOCH, format!("{}\n", format_epoch(epoch, marked)).as_bytes(), true)
    }

    fn replace(&self, name: &str, bytes: &[u8], durable: bool) -> io::Result<()> {
        let temporary = self.staging.join(name);
        let mut file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&temporary)?;
        file.write_all(bytes)?;
        if durable {
            file.sync_all()?;
        }
        fs::rename(&temporary, self.file.folder.join(name))?;
        if durable {
            File::open(&self.file.folder)?.sync_all()?;
        }
        Ok(())
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        // If these fail, the next writer removes the folder, and the kernel releases the lock when the process exits.
        let _ = fs::remove_dir(&self.staging);
        let _ = flock(&self.file.lock, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_put_is_read_and_an_unreadable_epoch_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let file = LeaseFile::open(folder.path()).unwrap();
        let locked = file.lock().unwrap();
        assert_eq!(locked.epoch().unwrap(), 0);
        assert_eq!(locked.lease().unwrap(), None);
        let record = LeaseRecord { node: "a".into(), instance: "1".into(), renewals: 1, transitions: 1 };
        locked.put_lease(&record).unwrap();
        locked.put_epoch(7).unwrap();
        assert_eq!(locked.lease().unwrap(), Some(record));
        assert_eq!(locked.epoch().unwrap(), 7);
        fs::write(folder.path().join(EPOCH), "seven").unwrap();
        assert!(locked.epoch().is_err(), "a damaged epoch is never taken for 0");
    }

    #[test]
    fn an_overtaken_holder_cannot_write() {
        let folder = tempfile::tempdir().unwrap();
        let (one, two) = (LeaseFile::open(folder.path()).unwrap(), LeaseFile::open(folder.path()).unwrap());
        let paused = one.overtake().unwrap();
        assert!(two.lock().is_err(), "released versions wait");
        two.overtake().unwrap().put_epoch(8).unwrap();
        assert!(paused.put_epoch(7).is_err());
        assert_eq!(paused.epoch().unwrap(), 8);
    }

    #[test]
    fn the_lock_excludes() {
        let folder = tempfile::tempdir().unwrap();
        let (one, two) = (LeaseFile::open(folder.path()).unwrap(), LeaseFile::open(folder.path()).unwrap());
        let locked = one.lock().unwrap();
        assert!(flock(&two.lock, FlockOperation::NonBlockingLockExclusive).is_err());
        drop(locked);
        assert!(flock(&two.lock, FlockOperation::NonBlockingLockExclusive).is_ok());
    }
}

//! Watches a directory of manifests with inotify.
//!
//! A file is reported when its writer closes it, renames it into place or deletes it, never after a mere write. The
//! `..data` swap of a mounted ConfigMap is reported too.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use inotify::{Event, EventMask, Inotify, WatchDescriptor, WatchMask};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use super::SourceError;
use super::listing::{self, Identity};

/// A burst of events ends after this long without an event.
const QUIET: Duration = Duration::from_millis(2);

/// Maximum time spent collecting one burst.
const BURST: Duration = Duration::from_millis(50);

/// Poll interval for detecting that the directory has reappeared or been replaced, which inotify does not report.
const ROOT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of times that the directory is listed to find subdirectories to watch.
const MAX_LISTINGS: usize = 8;

/// The files to read again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changes {
    /// Rescan the whole directory.
    Everything,
    /// Only these files, by relative path.
    Files(BTreeSet<PathBuf>),
}

impl Changes {
    fn is_empty(&self) -> bool {
        matches!(self, Changes::Files(paths) if paths.is_empty())
    }

    fn add(&mut self, path: PathBuf) {
        if let Changes::Files(paths) = self {
            paths.insert(path);
        }
    }
}

/// Interrupts [`Watcher::wait`] from another thread.
#[derive(Clone)]
pub struct Waker(Arc<OwnedFd>);

impl Waker {
    /// Makes the current wait, or else the next one, return `false` at once.
    pub fn wake(&self) {
        // It can only fail when the counter is full, and then the wait ends anyway.
        let _ = rustix::io::write(&*self.0, &1_u64.to_ne_bytes());
    }
}

/// Watches a directory and its subdirectories.
pub struct Watcher {
    root: PathBuf,
    inotify: Inotify,
    /// The relative path of each watched directory; empty for the root.
    directories: HashMap<WatchDescriptor, PathBuf>,
    /// The identity of the watched directory; `None` while it does not exist.
    watched: Option<Identity>,
    /// The time of the last identity check.
    checked: Instant,
    changes: Changes,
    /// Subdirectories were added or removed, so the watches must be recreated.
    reshaped: bool,
    waker: Arc<OwnedFd>,
}

impl Watcher {
    pub(super) fn new(root: &Path) -> Result<Self, SourceError> {
        let failed = |source| SourceError::Watch { path: root.to_owned(), source };
        let flags = EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC;
        let waker = eventfd(0, flags).map_err(|error| failed(error.into()))?;
        let mut watcher = Watcher {
            root: root.to_owned(),
            inotify: Inotify::init().map_err(failed)?,
            directories: HashMap::new(),
            watched: None,
            checked: Instant::now(),
            changes: Changes::Files(BTreeSet::new()),
            reshaped: false,
            waker: Arc::new(waker),
        };
        watcher.rewatch().map_err(failed)?;
        Ok(watcher)
    }

    /// Returns a handle that interrupts [`Self::wait`].
    pub fn waker(&self) -> Waker {
        Waker(Arc::clone(&self.waker))
    }

    /// Takes the changes seen since the last call, for [`DirectorySource::read_changes`](super::DirectorySource::read_changes).
    pub fn take(&mut self) -> Changes {
        std::mem::replace(&mut self.changes, Changes::Files(BTreeSet::new()))
    }

    /// Waits for a change and returns `true` once events have paused for 2 ms, or after 50 ms of continuous events.
    /// Returns `false` on timeout or when woken. A directory that disappears is reported once, and again when it
    /// reappears.
    pub fn wait(&mut self, timeout: Duration) -> Result<bool, SourceError> {
        self.wait_io(timeout).map_err(|source| SourceError::Watch { path: self.root.clone(), source })
    }

    fn wait_io(&mut self, timeout: Duration) -> io::Result<bool> {
        let deadline = Instant::now() + timeout;
        loop {
            // Check even if events never pause.
            if self.checked.elapsed() >= ROOT_POLL_INTERVAL {
                self.check_root()?;
            }
            if !self.changes.is_empty() {
                return Ok(true);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let (happened, woken) = self.poll(left.min(ROOT_POLL_INTERVAL))?;
            if woken {
                let _ = rustix::io::read(&*self.waker, &mut [0_u8; 8]);
                return Ok(false);
            }
            if happened {
                self.read_events()?;
                self.settle()?;
            } else {
                self.check_root()?;
            }
            if left.is_zero() {
                return Ok(!self.changes.is_empty());
            }
        }
    }

    /// Collects the rest of a burst.
    fn settle(&mut self) -> io::Result<()> {
        let end = Instant::now() + BURST;
        while !self.changes.is_empty() && Instant::now() < end && self.poll(QUIET)?.0 {
            self.read_events()?;
        }
        if self.reshaped {
            self.rewatch()?;
        }
        Ok(())
    }

    /// Returns whether inotify events are ready, and whether the waker fired.
    fn poll(&self, timeout: Duration) -> io::Result<(bool, bool)> {
        let mut fds =
            [PollFd::from_borrowed_fd(self.inotify.as_fd(), PollFlags::IN), PollFd::new(&*self.waker, PollFlags::IN)];
        let timeout = Timespec::try_from(timeout).unwrap_or(Timespec { tv_sec: 3600, tv_nsec: 0 });
        match poll(&mut fds, Some(&timeout)) {
            Ok(_) => Ok((!fds[0].revents().is_empty(), !fds[1].revents().is_empty())),
            Err(rustix::io::Errno::INTR) => Ok((false, false)),
            Err(error) => Err(error.into()),
        }
    }

    /// Handles the events of one read. The next poll shows whether there are more.
    fn read_events(&mut self) -> io::Result<()> {
        let mut buffer = [0; 2 << 10];
        match self.inotify.read_events(&mut buffer) {
            Ok(events) => events.for_each(|event| self.note(&event)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn everything(&mut self) {
        self.changes = Changes::Everything;
        self.reshaped = true;
    }

    fn note(&mut self, event: &Event<&OsStr>) {
        let ends = EventMask::DELETE_SELF | EventMask::MOVE_SELF | EventMask::IGNORED | EventMask::UNMOUNT;
        if event.mask.intersects(EventMask::Q_OVERFLOW) {
            return self.everything();
        }
        let Some(place) = self.directories.get(&event.wd) else { return };
        if event.mask.intersects(ends) {
            return self.everything();
        }
        let Some(name) = event.name else { return };
        let path = place.join(name);
        let name = name.to_string_lossy();
        if name == "..data" {
            // All files linked through `..data` have changed, but the watches stay valid.
            self.changes = Changes::Everything;
        } else if name.starts_with('.') {
            // Ignore the internal files of editors and mounted volumes.
        } else if listing::is_manifest(&name) && !event.mask.contains(EventMask::ISDIR) {
            // A new file is complete once it is closed. A link is complete on creation and gets no close event.
            let whole =
                || fs::symlink_metadata(self.root.join(&path)).is_ok_and(|meta| !meta.is_file() || meta.nlink() > 1);
            if !event.mask.contains(EventMask::CREATE) || whole() {
                self.changes.add(path);
            }
        } else {
            let known = self.directories.values().any(|known| *known == path);
            if known || fs::metadata(self.root.join(&path)).is_ok_and(|meta| meta.is_dir()) {
                self.everything();
            }
        }
    }

    /// Detects that the directory has disappeared, reappeared or been replaced.
    fn check_root(&mut self) -> io::Result<()> {
        self.checked = Instant::now();
        let now = self.directory();
        if now != self.watched {
            self.rewatch()?;
            self.changes = Changes::Everything;
        }
        Ok(())
    }

    /// The identity of the directory now at the root path; `None` if there is none, or a file.
    fn directory(&self) -> Option<Identity> {
        let meta = fs::metadata(&self.root).ok().filter(fs::Metadata::is_dir)?;
        Some(listing::identity(&meta))
    }

    /// Recreates the watches. Changes during this call may be missed, so rescan everything afterwards.
    fn rewatch(&mut self) -> io::Result<()> {
        let mask = WatchMask::CLOSE_WRITE
            | WatchMask::MOVED_TO
            | WatchMask::MOVED_FROM
            | WatchMask::DELETE
            | WatchMask::CREATE
            | WatchMask::DELETE_SELF
            | WatchMask::MOVE_SELF
            | WatchMask::ONLYDIR;
        self.inotify = Inotify::init()?;
        self.directories.clear();
        self.reshaped = false;
        let identity = self.directory();
        self.watched = None;
        match self.inotify.watches().add(&self.root, mask) {
            Ok(place) => self.directories.insert(place, PathBuf::new()),
            // The directory is missing; `check_root` keeps polling for it.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        // A directory that is created before its parent is watched causes no event, so list until none is new.
        let mut tried = BTreeSet::new();
        for _ in 0..MAX_LISTINGS {
            // The next read reports a failure to list.
            let mut new = listing::list(&self.root).map(|listing| listing.directories).unwrap_or_default();
            new.retain(|name| tried.insert(name.clone()));
            if new.is_empty() {
                break;
            }
            for name in new {
                match self.inotify.watches().add(self.root.join(&name), mask) {
                    Ok(place) => {
                        self.directories.insert(place, name.into());
                    }
                    // The subdirectory is gone or unreadable, which the next read reports.
                    Err(error) if error.kind() != io::ErrorKind::StorageFull => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.watched = identity;
        Ok(())
    }
}

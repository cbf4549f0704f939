//! The state folder, which persists the last known good state across restarts.
//!
//! It holds three generations, each a base file with a log of later deltas, and the fence (the highest epoch ever
//! accepted). One thread does all writing, behind a bounded queue. Disk failures raise an alarm and never stop an
//! apply.

mod base;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod load;
mod log;
mod marker;
mod small_files;
mod writer;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use meshgate_core::snapshot::Key;
use meshgate_runtime::handover::Handover;
use meshgate_wire::{Commit, LeaderVerifier, SignedHeader, Snapshot};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot, watch};

pub(super) use marker::CrashMarker;
pub(super) use meshgate_core::replica::ResourceFingerprint;
use writer::Writer;

/// Capacity of the writer's queue. If it overflows, the writer later starts a new generation instead.
const QUEUE: usize = 256;

/// How long the first apply of a new epoch waits for the fence to be on disk.
const FENCE_WAIT: Duration = Duration::from_secs(2);

/// A write that takes longer than this raises the alarm, because a machine crash would lose that much.
const LATE: Duration = Duration::from_secs(2);

/// The interval at which a write that is in progress is compared with [`LATE`].
const WRITE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long shutdown waits for the last writes.
const CLOSE_WAIT: Duration = Duration::from_secs(2);

/// The last known good version of each held-back resource.
pub(super) type LastGoodVersions = BTreeMap<Key, Bytes>;

/// The contents of the state folder at startup.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    /// The highest epoch ever accepted.
    pub(super) fence: u64,
    /// The newest state that verifies.
    pub(super) state: Option<(SignedHeader, Snapshot)>,
    /// The last known good versions of held-back resources.
    pub(super) last_good: LastGoodVersions,
    /// The number of corrupt files and log tails.
    pub(super) damaged: usize,
}

/// A command to the writer thread.
enum Command {
    /// A commit, and when it was applied.
    Append(Arc<Commit>, Instant),
    Fence(oneshot::Sender<bool>),
    Close(oneshot::Sender<()>),
    /// This process has become active or passive.
    RoleChanged,
}

/// State shared by the handle and the writer thread.
#[derive(Debug)]
struct Shared {
    /// The latest applied state. The lock is held only to copy it in or out.
    latest: Mutex<Option<(SignedHeader, Snapshot)>>,
    /// Set when a commit did not fit in the queue, which leaves a gap in the log.
    gap: AtomicBool,
    /// The fence that must be persisted.
    fence: AtomicU64,
    /// Last known good versions that have not been written yet.
    last_good: Mutex<Option<LastGoodVersions>>,
    /// The alarm: the reason why the state cannot be persisted, if any.
    failed: watch::Sender<Option<String>>,
    work: Mutex<WriterProgress>,
    write_began: Notify,
    handover: Handover,
}

/// The progress of the writer thread.
#[derive(Debug, Default)]
struct WriterProgress {
    /// The time since which the current write has been pending. `None` while the thread is idle.
    since: Option<Instant>,
    /// Whether the alarm was raised for a slow write. A write that finishes in time clears it.
    late: bool,
}

impl Shared {
    fn work(&self) -> MutexGuard<'_, WriterProgress> {
        self.work.lock()
    }

    /// Records the start of a write that has been pending since `since`.
    fn begins(&self, since: Instant) {
        self.work().since = Some(since);
        self.write_began.notify_one();
    }

    /// Records the end of a write. Returns true if it is the first timely one after a slow-write alarm.
    fn done(&self) -> bool {
        let mut work = self.work();
        let in_time = work.since.take().is_none_or(|since| since.elapsed() <= LATE);
        in_time && std::mem::take(&mut work.late)
    }

    /// Raises the alarm if a write hangs, which the blocked thread cannot do itself.
    fn check_stall(&self, now: Instant) {
        let mut work = self.work();
        if !work.late && work.since.is_some_and(|since| now.saturating_duration_since(since) > LATE) {
            work.late = true;
            self.report(Some(format!("writes take longer than {LATE:?}: the disk is slow or hangs")));
        }
    }

    fn latest(&self) -> Option<(SignedHeader, Snapshot)> {
        self.latest.lock().clone()
    }

    fn set_latest(&self, state: (SignedHeader, Snapshot)) {
        *self.latest.lock() = Some(state);
    }

    /// Raises or clears the alarm; logs each change of it once.
    fn report(&self, failure: Option<String>) {
        self.failed.send_if_modified(|now| {
            if now.is_some() == failure.is_some() {
                return false;
            }
            match &failure {
                Some(reason) => {
                    tracing::error!(
                        reason,
                        "cannot persist the configuration; serving continues, check the state folder"
                    );
                }
                None => tracing::info!("the configuration is persisted again"),
            }
            *now = failure;
            true
        });
    }
}

/// The alarm's reason when the writer thread has died.
const DEAD: &str = "the state writer thread has died; restart this process";

/// Raises the alarm when the thread panics.
struct AlarmOnPanic(Arc<Shared>);

impl Drop for AlarmOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.report(Some(DEAD.to_owned()));
        }
    }
}

/// The handle of the state folder, owned by the replica.
pub(super) struct Store {
    queue: SyncSender<Command>,
    shared: Arc<Shared>,
}

impl Store {
    /// Loads the folder and starts the thread that writes it, which ends with the handle.
    pub(super) fn open(
        dir: &Path,
        mesh_id: &str,
        verifier: &dyn LeaderVerifier,
        handover: &Handover,
    ) -> (Store, Loaded) {
        let shared = Arc::new(Shared {
            latest: Mutex::new(None),
            gap: AtomicBool::new(false),
            fence: AtomicU64::new(0),
            last_good: Mutex::new(None),
            failed: watch::Sender::new(None),
            work: Mutex::default(),
            write_began: Notify::new(),
            handover: handover.clone(),
        });
        let found = match std::fs::create_dir_all(dir) {
            Ok(()) => load::load(dir, mesh_id, verifier),
            // The folder is missing or out of reach, so reading its files could only repeat the error.
            Err(error) => {
                shared.report(Some(format!("{}: {error}", dir.display())));
                load::LoadOutcome::default()
            }
        };
        if let Some(state) = &found.loaded.state {
            shared.set_latest(state.clone());
        }
        let (queue, commands) = sync_channel(QUEUE);
        let writer = Writer::new(PathBuf::from(dir), Arc::clone(&shared), found.resume, found.newest);
        let alarm = AlarmOnPanic(Arc::clone(&shared));
        let spawned = std::thread::Builder::new().name("meshgate-store".to_owned()).spawn(move || {
            let _alarm = alarm;
            writer.run(&commands);
        });
        if let Err(error) = spawned {
            shared.report(Some(format!("cannot start the state writer thread: {error}")));
        }
        (Store { queue, shared }, found.loaded)
    }

    /// Subscribes to the alarm: the reason why the state cannot be persisted, if any.
    pub(super) fn failed(&self) -> watch::Receiver<Option<String>> {
        self.shared.failed.subscribe()
    }

    /// Whether this process is the one that writes the node's files.
    pub(super) fn is_active(&self) -> bool {
        self.shared.handover.is_active()
    }

    /// Wakes the writer thread whenever this process becomes active or passive. Never returns.
    pub(super) fn follow_role(&self) -> impl Future<Output = ()> + use<> {
        let (handover, queue) = (self.shared.handover.clone(), self.queue.clone());
        async move {
            loop {
                let active = handover.is_active();
                // A full queue wakes the thread anyway.
                let _ = queue.try_send(Command::RoleChanged);
                handover.becomes(!active).await;
            }
        }
    }

    /// Raises the alarm whenever a write hangs. Never returns.
    pub(super) fn watch_writes(&self) -> impl Future<Output = ()> + use<> {
        let shared = Arc::clone(&self.shared);
        async move {
            loop {
                shared.write_began.notified().await;
                while shared.work().since.is_some() {
                    tokio::time::sleep(WRITE_CHECK_INTERVAL).await;
                    shared.check_stall(Instant::now());
                }
            }
        }
    }

    /// Sets the last known good versions of held-back resources. They are written before the next commit.
    pub(super) fn set_last_good(&self, serving: LastGoodVersions) {
        *self.shared.last_good.lock() = Some(serving);
    }

    /// Stores an applied commit. Never waits.
    pub(super) fn append(&self, commit: Arc<Commit>, snapshot: Snapshot) {
        self.shared.set_latest((commit.head.clone(), snapshot));
        match self.queue.try_send(Command::Append(commit, Instant::now())) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => self.shared.gap.store(true, Ordering::Release),
            Err(TrySendError::Disconnected(_)) => self.shared.report(Some(DEAD.to_owned())),
        }
    }

    /// Raises the fence to `epoch`, and waits up to [`FENCE_WAIT`] for it to be on disk.
    pub(super) async fn fence(&self, epoch: u64) {
        let (done, wait) = oneshot::channel();
        // Set it first, so that the thread writes it later even if the queue is full or the wait times out.
        self.shared.fence.fetch_max(epoch, Ordering::AcqRel);
        let queued = self.queue.try_send(Command::Fence(done)).is_ok();
        let kept = queued && matches!(tokio::time::timeout(FENCE_WAIT, wait).await, Ok(Ok(true)));
        if !kept {
            self.shared.report(Some(format!("epoch {epoch} is not on disk: a restart may accept an older leader")));
        }
    }

    /// Waits up to [`CLOSE_WAIT`] for all pending writes to be on disk.
    pub(super) async fn close(&self) {
        let (done, wait) = oneshot::channel();
        if self.queue.try_send(Command::Close(done)).is_ok() {
            let _ = tokio::time::timeout(CLOSE_WAIT, wait).await;
        }
    }
}

#[cfg(test)]
mod tests;

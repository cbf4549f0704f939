//! The thread that writes the state folder.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use meshgate_wire::Commit;

use super::load::Resume;
use super::{Command, Shared, base, log, small_files};

/// The log is synced at most this often.
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// Delay after an error before a new generation is tried.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// A log is compacted when it is longer than this and than its base.
const COMPACT_BYTES: u64 = 4 * 1024 * 1024;
/// A log is compacted when it has more entries than this, because a start replays them.
const COMPACT_ENTRIES: usize = 4096;
/// Wake-up interval during a slow-write alarm, so that the alarm clears soon after the disk recovers.
const LATE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Wake-up interval when nothing is due.
const IDLE: Duration = Duration::from_secs(60);

/// The generation that is being written.
struct OpenGeneration {
    log: File,
    state: Resume,
    /// The time of the oldest unsynced write.
    dirty: Option<Instant>,
}

/// The thread's state.
pub(super) struct Writer {
    dir: PathBuf,
    shared: Arc<Shared>,
    open: Option<OpenGeneration>,
    newest: u64,
    /// The highest fence that this thread has written.
    fence: u64,
    /// The time of the next retry after an error.
    retry: Option<Instant>,
    access: Access,
}

/// Whether this process may write the folder.
enum Access {
    /// No other process uses it.
    Sole,
    /// This is the node's active process. The lock keeps its writes apart from the last ones of its predecessor.
    Shared { _lock: Option<File> },
    /// Another process of this node writes it.
    None,
}

impl Writer {
    pub(super) fn new(dir: PathBuf, shared: Arc<Shared>, resume: Option<Resume>, newest: u64) -> Writer {
        let sole = !shared.handover.is_enabled();
        let access = if sole { Access::Sole } else { Access::None };
        let mut writer = Writer { dir, shared, open: None, newest, fence: 0, retry: None, access };
        if let Some(resume) = resume.filter(|_| sole) {
            match writer.reopen(resume) {
                Ok(open) => writer.open = Some(open),
                Err(error) => writer.failed("cannot open the log", &error),
            }
        }
        writer
    }

    /// Runs until the handle is gone.
    pub(super) fn run(mut self, commands: &Receiver<Command>) {
        self.shared.begins(Instant::now());
        self.follow_role();
        self.maintain();
        self.shared.done();
        loop {
            let command = match commands.recv_timeout(self.due()) {
                Ok(command) => Some(command),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            self.shared.begins(match &command {
                Some(Command::Append(_, since)) => *since,
                _ => Instant::now(),
            });
            self.follow_role();
            if let Some(command) = command {
                self.handle(command);
            }
            self.maintain();
            if self.shared.done() {
                self.clear_alarm();
            }
        }
        self.sync();
    }

    /// Starts or stops writing if this process has become active or passive. It starts with a new generation, because
    /// another process has written the folder.
    fn follow_role(&mut self) {
        match (&self.access, self.shared.handover.is_active()) {
            (Access::None, true) => {
                // If the folder cannot be opened, the next write fails too and raises the alarm.
                let lock = File::open(&self.dir).and_then(|folder| folder.lock().map(|()| folder));
                self.access = Access::Shared { _lock: lock.ok() };
                self.newest = base::generations(&self.dir).unwrap_or_default().first().copied().unwrap_or(self.newest);
                self.fence = small_files::read_fence(&self.dir);
            }
            (Access::Shared { .. }, false) => {
                self.sync();
                (self.access, self.open, self.retry) = (Access::None, None, None);
            }
            _ => {}
        }
    }

    /// The time until the next sync or retry is due.
    fn due(&self) -> Duration {
        if self.shared.work().late {
            return LATE_CHECK_INTERVAL;
        }
        let sync = self.open.as_ref().and_then(|open| open.dirty).map(|since| since + SYNC_EVERY);
        let next = sync.into_iter().chain(self.retry).min();
        next.map_or(IDLE, |at| at.saturating_duration_since(Instant::now()))
    }

    fn handle(&mut self, command: Command) {
        match command {
            Command::RoleChanged => {}
            // A passive process gets its updates from the active one, which has stored their epoch.
            Command::Fence(done) if matches!(self.access, Access::None) => drop(done.send(true)),
            Command::Append(commit, _) => self.append(&commit),
            Command::Fence(done) => {
                let written = self.write_fence();
                match &written {
                    Ok(()) => self.clear_alarm(),
                    Err(error) => self.failed("cannot write the fence", error),
                }
                let _ = done.send(written.is_ok());
            }
            Command::Close(done) => {
                self.maintain();
                self.sync();
                let _ = done.send(());
            }
        }
    }

    /// Writes the fence if it has been raised.
    fn write_fence(&mut self) -> io::Result<()> {
        let wanted = self.shared.fence.load(Ordering::Acquire);
        if wanted > self.fence {
            small_files::write_fence(&self.dir, wanted)?;
            self.fence = wanted;
        }
        Ok(())
    }

    /// Writes the last known good versions if they have changed.
    fn write_serving(&self) -> io::Result<()> {
        let waiting = || self.shared.last_good.lock();
        let Some(serving) = waiting().take() else { return Ok(()) };
        let written = small_files::write_serving(&self.dir, &serving);
        if written.is_err() {
            waiting().get_or_insert(serving);
        }
        written
    }

    /// Called after a successful write. Clears an alarm for a slow write. An alarm for a failed write stays until a new
    /// generation has been written.
    fn clear_alarm(&mut self) {
        let in_time = !self.shared.work().late;
        if in_time && self.retry.is_none() && self.fence >= self.shared.fence.load(Ordering::Acquire) {
            self.shared.report(None);
        }
    }

    fn append(&mut self, commit: &Commit) {
        let Some(open) = &mut self.open else { return };
        if commit.head.id() <= open.state.head {
            return;
        }
        let frame = if commit.base == open.state.head { log::frame(commit) } else { None };
        let Some(frame) = frame else {
            // A gap, or too large for a frame: maintain() writes a new base.
            self.open = None;
            return;
        };
        // Write these before the log entry. Otherwise a restart in between would find no usable version of a held-back
        // resource.
        if let Err(error) = self.write_serving() {
            return self.failed("cannot write the last known good versions", &error);
        }
        let Some(open) = &mut self.open else { return };
        match open.log.write_all(&frame) {
            Ok(()) => {
                open.state.log_bytes += frame.len() as u64;
                open.state.log_entries += 1;
                open.state.head = commit.head.id();
                open.dirty.get_or_insert_with(Instant::now);
            }
            Err(error) => return self.failed("cannot write the log", &error),
        }
        match self.write_fence() {
            Ok(()) => self.clear_alarm(),
            Err(error) => self.failed("cannot write the fence", &error),
        }
    }

    /// Performs the compaction, retry and sync that are due.
    fn maintain(&mut self) {
        let now = Instant::now();
        if matches!(self.access, Access::None) || self.retry.is_some_and(|at| at > now) {
            return;
        }
        let gap = self.shared.gap.swap(false, Ordering::AcqRel);
        if gap || self.open.as_ref().is_none_or(|open| wants_compaction(&open.state)) {
            self.rebase();
        }
        let due = self.open.as_ref().and_then(|open| open.dirty).is_some_and(|since| since + SYNC_EVERY <= now);
        if due {
            self.sync();
        }
    }

    /// Starts a new generation from the latest state.
    fn rebase(&mut self) {
        let Some((head, snapshot)) = self.shared.latest() else { return self.recover() };
        let generation = self.newest + 1;
        let prepared = std::fs::create_dir_all(&self.dir).and_then(|()| self.write_fence());
        let prepared = prepared.and_then(|()| self.write_serving());
        let written =
            prepared.and_then(|()| base::write(&self.dir, generation, &head, &snapshot)).and_then(|base_bytes| {
                self.newest = generation;
                let resume = Resume { generation, base_bytes, log_bytes: 0, log_entries: 0, head: head.id() };
                let open = self.reopen(resume)?;
                base::prune(&self.dir)?;
                Ok(open)
            });
        match written {
            Ok(open) => {
                self.open = Some(open);
                self.retry = None;
                self.shared.report(None);
            }
            Err(error) => self.failed("cannot write a base file", &error),
        }
    }

    /// Retries after an error when no snapshot has been applied yet, so only the fence needs writing.
    fn recover(&mut self) {
        if self.retry.take().is_none() {
            return;
        }
        match std::fs::create_dir_all(&self.dir).and_then(|()| self.write_fence()) {
            Ok(()) => self.clear_alarm(),
            Err(error) => self.failed("cannot write the fence", &error),
        }
    }

    /// Opens the log of a generation, and truncates any torn tail.
    fn reopen(&self, state: Resume) -> io::Result<OpenGeneration> {
        let path = base::log_path(&self.dir, state.generation);
        let log = OpenOptions::new().create(true).append(true).open(path)?;
        log.set_len(state.log_bytes)?;
        small_files::sync_dir(&self.dir)?;
        Ok(OpenGeneration { log, state, dirty: None })
    }

    fn sync(&mut self) {
        let Some(open) = &mut self.open else { return };
        // Writes to a deleted file still succeed, so check that it exists.
        let is_there = |()| std::fs::metadata(base::log_path(&self.dir, open.state.generation));
        if open.dirty.take().is_some()
            && let Err(error) = open.log.sync_data().and_then(is_there)
        {
            self.failed("cannot sync the log", &error);
        }
    }

    /// Raises the alarm and schedules a new generation, which clears the alarm if it succeeds.
    fn failed(&mut self, what: &str, error: &io::Error) {
        self.open = None;
        self.retry = Some(Instant::now() + RETRY_AFTER);
        self.shared.report(Some(format!("{}: {what}: {error}", self.dir.display())));
    }
}

fn wants_compaction(state: &Resume) -> bool {
    state.log_bytes > COMPACT_BYTES.max(state.base_bytes) || state.log_entries > COMPACT_ENTRIES
}

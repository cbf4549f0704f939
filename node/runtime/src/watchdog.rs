//! Exits the process when one of its runtimes stalls. Restarting from the state on disk is faster than any diagnosis.
//!
//! One thread asks every runtime for a heartbeat, which one of its tasks sends, so an idle runtime needs no timer. A
//! runtime that is parked, because it has no work, is seldom asked.
//!
//! The watchdog counts missed heartbeats, not elapsed time, so it does not kill a process that resumes after SIGSTOP or
//! a paused VM. A thread that waits for a busy node gets more time, because a new process would wait too.

mod thread;

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::Notify;

use thread::ThreadStatus;

/// Interval between the watchdog's checks while a heartbeat is missing.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// While no heartbeat is missing, one check stands for this many.
const CALM_CHECKS: u32 = 4;
/// How many checks in a row leave a parked runtime asleep. A runtime also counts as parked while it calls the wakers of
/// timers and sockets, which could hang.
const MAX_UNASKED_CHECKS: u32 = 9;
/// Consecutive checks without a heartbeat after which a runtime counts as stalled: 5 s.
const STALLED_CHECKS: u32 = 20;
/// The same while its thread waits for a CPU or for the kernel: 30 s.
const STARVED_CHECKS: u32 = 120;
/// A thread that has had this much CPU time since its last heartbeat does not merely wait.
const STARVED_CPU_TIME: Duration = Duration::from_secs(2);
/// Exit code after a stall: EX_SOFTWARE of sysexits.h.
pub const EXIT_STALLED: i32 = 70;
/// Time allowed for the last log line. The stalled thread may hold a lock that logging needs.
const LOG_GRACE: Duration = Duration::from_millis(200);
/// In debug builds, this environment variable names a runtime that stalls on purpose, for tests.
#[cfg(debug_assertions)]
const STALL: &str = "MESHGATE_STALL";
/// That runtime stalls after this many heartbeats, so that the process has finished starting.
#[cfg(debug_assertions)]
const STALL_AT: u64 = 4;

type Runtimes = Mutex<Vec<Arc<Runtime>>>;

/// Registers runtimes to be watched. Cheap to clone. The default value is not connected to a [`Watch`].
#[derive(Clone, Debug, Default)]
pub struct Watchdog(Arc<Runtimes>);

/// The loop that checks the registered runtimes.
#[derive(Debug)]
pub struct Watch(Weak<Runtimes>);

/// Sends a runtime's heartbeats. Dropping it ends the watch on that runtime.
#[derive(Debug)]
pub struct Heartbeat(Arc<Runtime>);

/// Checks that a set of runtimes is running, for callers that must react sooner than the watchdog does.
#[derive(Clone, Debug, Default)]
pub struct LivenessCheck(Vec<(Arc<Runtime>, u64)>);

#[derive(Debug)]
struct Runtime {
    name: String,
    beats: AtomicU64,
    asked: Notify,
    /// The thread of its last heartbeat.
    thread: AtomicI32,
    ended: AtomicBool,
    /// Set by [`Heartbeat::respond`].
    metrics: OnceLock<RuntimeMetrics>,
    #[cfg(debug_assertions)]
    stalls: bool,
}

impl Runtime {
    /// Whether all of its threads wait for work.
    fn is_parked(&self) -> bool {
        #[cfg(debug_assertions)]
        if self.stalls {
            return false;
        }
        self.metrics.get().is_some_and(|metrics| {
            (0..metrics.num_workers()).all(|worker| metrics.worker_park_unpark_count(worker) % 2 == 1)
        })
    }
}

impl Watchdog {
    /// Creates a watchdog. Nothing is checked until the returned [`Watch`] runs on its own thread.
    pub fn new() -> (Watchdog, Watch) {
        let watchdog = Watchdog::default();
        let watch = Watch(Arc::downgrade(&watchdog.0));
        (watchdog, watch)
    }

    /// Watches a runtime from now on.
    pub fn watch(&self, name: &str) -> Heartbeat {
        let runtime = Arc::new(Runtime {
            name: name.to_owned(),
            beats: AtomicU64::new(0),
            asked: Notify::new(),
            thread: AtomicI32::new(0),
            ended: AtomicBool::new(false),
            metrics: OnceLock::new(),
            #[cfg(debug_assertions)]
            stalls: std::env::var_os(STALL).is_some_and(|stalls| stalls == name),
        });
        self.0.lock().push(Arc::clone(&runtime));
        Heartbeat(runtime)
    }
}

impl Heartbeat {
    /// Sends a heartbeat. Call it whenever [`Heartbeat::asked`] returns, or at least every [`CHECK_INTERVAL`].
    pub fn beat(&self) {
        self.0.thread.store(thread::current(), Ordering::Relaxed);
        let beats = self.0.beats.fetch_add(1, Ordering::Relaxed);
        #[cfg(debug_assertions)]
        if self.0.stalls && beats >= STALL_AT {
            tracing::warn!("{} is stalling on purpose", self.0.name);
            std::thread::sleep(Duration::from_secs(60));
        }
        let _ = beats;
    }

    /// Waits until a heartbeat is wanted.
    pub async fn asked(&self) {
        self.0.asked.notified().await;
    }

    /// Sends each wanted heartbeat, for as long as it is polled. Few are wanted while the runtime is parked.
    pub async fn respond(self) -> Infallible {
        if let Ok(runtime) = Handle::try_current() {
            self.0.metrics.get_or_init(|| runtime.metrics());
        }
        loop {
            self.beat();
            self.asked().await;
        }
    }
}

impl LivenessCheck {
    /// Adds a runtime to the set.
    pub fn add(&mut self, pulse: &Heartbeat) {
        self.0.push((Arc::clone(&pulse.0), 0));
    }

    /// Returns whether every runtime has sent a heartbeat since the last call, and asks for the next one. Leave at least
    /// twice [`CHECK_INTERVAL`] between calls.
    pub fn ran(&mut self) -> bool {
        let mut all = true;
        for (runtime, seen) in &mut self.0 {
            let beats = runtime.beats.load(Ordering::Relaxed);
            all &= std::mem::replace(seen, beats) != beats && !runtime.ended.load(Ordering::Relaxed);
            runtime.asked.notify_one();
        }
        all
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        self.0.ended.store(true, Ordering::Relaxed);
    }
}

impl Watch {
    /// Checks until every [`Watchdog`] is dropped. Exits the process if a runtime stalls.
    pub fn run(self) {
        let mut seen: Vec<RuntimeRecord> = Vec::new();
        loop {
            let checks = if seen.iter().all(|record| record.without == 0) { CALM_CHECKS } else { 1 };
            std::thread::sleep(CHECK_INTERVAL * checks);
            let Some(runtimes) = self.0.upgrade() else { return };
            if let Some(stalled) = check(&runtimes, &mut seen, checks, &ThreadStatus::read) {
                exit_stalled(&stalled);
            }
        }
    }
}

/// The watchdog's record of one runtime.
struct RuntimeRecord {
    runtime: Arc<Runtime>,
    beats: u64,
    /// Checks since the last new heartbeat.
    without: u32,
    /// The checks in a row that have found it parked, and have not asked for a heartbeat.
    unasked: u32,
    /// The CPU time of its thread at the first check that missed a heartbeat.
    cpu_time_before: Option<Duration>,
}

impl RuntimeRecord {
    fn new(runtime: Arc<Runtime>) -> Self {
        RuntimeRecord { runtime, beats: 0, without: 0, unasked: 0, cpu_time_before: None }
    }

    /// Counts a number of checks, and asks for the next heartbeat. Describes the stall, if there is one.
    fn check(&mut self, checks: u32, read_thread: ReadThread<'_>) -> Option<String> {
        let beats = self.runtime.beats.load(Ordering::Relaxed);
        let is_well = std::mem::replace(&mut self.beats, beats) != beats || self.unasked > 0;
        if is_well && self.unasked < MAX_UNASKED_CHECKS && self.runtime.is_parked() {
            self.unasked += 1;
        } else {
            self.unasked = 0;
            self.runtime.asked.notify_one();
        }
        if is_well {
            self.without = 0;
            self.cpu_time_before = None;
            return None;
        }
        // The last sign of life came at the beginning of the pause before the one that has just ended.
        self.without += if self.without == 0 { 2 * checks - 1 } else { checks };
        let mut limit = STALLED_CHECKS;
        let mut detail = String::new();
        if let Some(thread) = read_thread(self.runtime.thread.load(Ordering::Relaxed)) {
            let used = thread.cpu_time.saturating_sub(*self.cpu_time_before.get_or_insert(thread.cpu_time));
            if thread.is_awake() && used < STARVED_CPU_TIME {
                limit = STARVED_CHECKS;
            }
            detail = format!(" (thread state {}, {} ms of CPU time)", thread.state, used.as_millis());
        }
        let seconds = (CHECK_INTERVAL * self.without).as_secs();
        (self.without >= limit).then(|| format!("runtime {} has stalled for {seconds} s{detail}", self.runtime.name))
    }
}

type ReadThread<'a> = &'a dyn Fn(i32) -> Option<ThreadStatus>;

/// Checks all runtimes once. Describes one that has stalled.
fn check(
    runtimes: &Runtimes,
    seen: &mut Vec<RuntimeRecord>,
    checks: u32,
    read_thread: ReadThread<'_>,
) -> Option<String> {
    let new = std::mem::take(&mut *runtimes.lock());
    seen.extend(new.into_iter().map(RuntimeRecord::new));
    seen.retain(|seen| !seen.runtime.ended.load(Ordering::Relaxed));
    seen.iter_mut().find_map(|seen| seen.check(checks, read_thread))
}

/// Logs the stall and exits, without anything that could hang: no destructors and no core dump.
fn exit_stalled(stall: &str) -> ! {
    let words = format!("{stall}; exiting to restart from the state on disk");
    // Log from another thread, which is never joined, because logging may block.
    let _ = std::thread::Builder::new().spawn(move || tracing::error!("{words}"));
    std::thread::sleep(LOG_GRACE);
    std::process::exit(EXIT_STALLED)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_runtime_without_beats_has_stalled_after_enough_looks() {
        let watchdog = Watchdog::default();
        let (well, stalls) = (watchdog.watch("well"), watchdog.watch("stalls"));
        let mut seen = Vec::new();
        for _ in 0..3 {
            // One late heartbeat resets the count.
            stalls.beat();
            for _ in 0..STALLED_CHECKS {
                well.beat();
                assert_eq!(check(&watchdog.0, &mut seen, 1, &|_| None), None);
            }
        }
        well.beat();
        assert_eq!(check(&watchdog.0, &mut seen, 1, &|_| None).as_deref(), Some("runtime stalls has stalled for 5 s"));
    }

    #[test]
    fn only_a_thread_that_waits_for_the_node_gets_more_time() {
        let checks = |state, millis_each| {
            let mut record = RuntimeRecord::new(Arc::clone(&Watchdog::default().watch("tunnel").0));
            let status = |count| ThreadStatus { state, cpu_time: Duration::from_millis(millis_each) * count };
            (1..1000).find(|count| record.check(1, &|_| Some(status(*count))).is_some()).unwrap()
        };
        assert_eq!([checks('S', 0), checks('R', 250)], [STALLED_CHECKS; 2], "a deadlock and an endless loop");
        assert_eq!([checks('R', 5), checks('D', 0)], [STARVED_CHECKS; 2]);
    }

    #[test]
    fn who_looks_at_vitals_sees_each_runtime_that_stands_still() {
        let watchdog = Watchdog::default();
        let (one, other) = (watchdog.watch("one"), watchdog.watch("other"));
        let mut vitals = LivenessCheck::default();
        [&one, &other].into_iter().for_each(|pulse| vitals.add(pulse));
        assert!(!vitals.ran(), "neither has begun");
        [&one, &other].into_iter().for_each(Heartbeat::beat);
        assert!(vitals.ran());
        other.beat();
        assert!(!vitals.ran(), "one stands still");
        [&one, &other].into_iter().for_each(Heartbeat::beat);
        assert!(vitals.ran(), "it goes on");
        one.beat();
        drop(other);
        assert!(!vitals.ran(), "one has ended");
    }

    #[test]
    fn a_runtime_sends_a_heartbeat_only_when_it_is_asked() {
        let watchdog = Watchdog::default();
        let (pulse, mut vitals) = (watchdog.watch("idle"), LivenessCheck::default());
        vitals.add(&pulse);
        let runtime = Arc::clone(&pulse.0);
        let mut responding = std::pin::pin!(pulse.respond());
        let mut beats = || {
            assert!(responding.as_mut().now_or_never().is_none());
            runtime.beats.load(Ordering::Relaxed)
        };
        assert_eq!([beats(), beats()], [1, 1]);
        assert_eq!(check(&watchdog.0, &mut Vec::new(), CALM_CHECKS, &|_| None), None);
        assert_eq!([beats(), beats()], [2, 2]);
        assert!(vitals.ran());
        assert_eq!([beats(), beats()], [3, 3]);
    }

    #[test]
    fn a_parked_runtime_is_seldom_woken_and_its_stall_is_found_as_soon_as_any() {
        let watchdog = Watchdog::default();
        let pulse = watchdog.watch("idle");
        let mut record = RuntimeRecord::new(Arc::clone(&pulse.0));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        runtime.spawn(pulse.respond());
        let watched = Arc::clone(&record.runtime);
        let wait_for_beats = |count| {
            let begun = std::time::Instant::now();
            while watched.beats.load(Ordering::Relaxed) != count || !watched.is_parked() {
                assert!(begun.elapsed() < Duration::from_secs(30), "no heartbeat {count}");
                std::thread::yield_now();
            }
        };
        wait_for_beats(1);
        for expected in 1..=MAX_UNASKED_CHECKS {
            assert_eq!((record.check(1, &|_| None), record.unasked), (None, expected));
        }
        assert_eq!(record.check(1, &|_| None), None);
        wait_for_beats(2);
        assert_eq!((record.check(1, &|_| None), record.unasked), (None, 1));

        let (begin, begun) = std::sync::mpsc::sync_channel(1);
        let (_end, ended) = std::sync::mpsc::sync_channel::<()>(1);
        runtime.spawn(async move { begin.send(()).map(|()| ended.recv()) });
        begun.recv().unwrap();
        assert_eq!(record.check(1, &|_| None), None, "this check asks for a heartbeat");
        assert_eq!((1..1000).find(|_| record.check(1, &|_| None).is_some()), Some(STALLED_CHECKS));
    }

    #[test]
    fn what_has_ended_is_not_watched() {
        let watchdog = Watchdog::default();
        let (pulse, mut seen) = (watchdog.watch("ends"), Vec::new());
        assert_eq!(check(&watchdog.0, &mut seen, 1, &|_| None), None);
        drop(pulse);
        for _ in 0..=STALLED_CHECKS {
            assert_eq!(check(&watchdog.0, &mut seen, 1, &|_| None), None);
        }
        assert!(seen.is_empty());
    }
}

//! Ends a process one of whose runtimes stands still: it starts again from disk, which is quicker than anybody
//! could find out what went wrong.
//!
//! Every runtime beats from a task of its own, and one thread looks at all of them at fixed intervals. Looks are
//! counted, not time: a process that was stopped (SIGSTOP, a paused machine) has not looked either, and goes on.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Interval;

/// How often a runtime beats, and how often the watchdog looks.
pub const LOOK: Duration = Duration::from_millis(250);
/// Looks without a beat after which a runtime has stalled: 5 s.
const STALLED_LOOKS: u32 = 20;
/// Exit code of a process that was ended for it: EX_SOFTWARE of sysexits.h.
pub const EXIT_STALLED: i32 = 70;
/// How long the last words may take: who has stalled may hold what logging needs.
const LAST_WORDS: Duration = Duration::from_millis(200);
/// In debug builds: the runtime of this name shall stall, for tests.
#[cfg(debug_assertions)]
const STALL: &str = "MESHGATE_STALL";
/// When: after so many beats, so that the process has started.
#[cfg(debug_assertions)]
const STALL_AT: u64 = 4;

type Runtimes = Mutex<Vec<Arc<Runtime>>>;

/// Where runtimes are announced. Cheap to clone; by default nobody watches.
#[derive(Clone, Debug, Default)]
pub struct Watchdog(Arc<Runtimes>);

/// The watching side.
#[derive(Debug)]
pub struct Watch(Weak<Runtimes>);

/// A runtime's sign of life. It is no longer watched once this is dropped.
#[derive(Debug)]
pub struct Pulse(Arc<Runtime>);

/// Tells whether runtimes run, to who must not wait until the process is ended.
#[derive(Debug, Default)]
pub struct Vitals(Vec<(Arc<Runtime>, u64)>);

#[derive(Debug)]
struct Runtime {
    name: String,
    beats: AtomicU64,
    ended: AtomicBool,
    #[cfg(debug_assertions)]
    stalls: bool,
}

impl Watchdog {
    /// Nothing happens until the other half runs, on a thread of its own.
    pub fn new() -> (Watchdog, Watch) {
        let watchdog = Watchdog::default();
        let watch = Watch(Arc::downgrade(&watchdog.0));
        (watchdog, watch)
    }

    /// Watches a runtime from now on.
    pub fn watch(&self, name: &str) -> Pulse {
        let runtime = Arc::new(Runtime {
            name: name.to_owned(),
            beats: AtomicU64::new(0),
            ended: AtomicBool::new(false),
            #[cfg(debug_assertions)]
            stalls: std::env::var_os(STALL).is_some_and(|stalls| stalls == name),
        });
        self.0.lock().push(Arc::clone(&runtime));
        Pulse(runtime)
    }
}

impl Pulse {
    /// The runtime runs. To be called every [`LOOK`] or more often.
    pub fn beat(&self) {
        let beats = self.0.beats.fetch_add(1, Ordering::Relaxed);
        #[cfg(debug_assertions)]
        if self.0.stalls && beats >= STALL_AT {
            tracing::warn!("{} stands still on purpose", self.0.name);
            std::thread::sleep(Duration::from_secs(60));
        }
        let _ = beats;
    }

    /// Beats for as long as it is polled; `ticks` come every [`LOOK`].
    pub async fn keep(self, mut ticks: Interval) -> Infallible {
        loop {
            self.beat();
            ticks.tick().await;
        }
    }
}

impl Vitals {
    /// One more.
    pub fn add(&mut self, pulse: &Pulse) {
        self.0.push((Arc::clone(&pulse.0), 0));
    }

    /// Each of them ran since the last look. To be asked every two [`LOOK`]s or more seldom.
    pub fn ran(&mut self) -> bool {
        let mut all = true;
        for (runtime, seen) in &mut self.0 {
            let beats = runtime.beats.load(Ordering::Relaxed);
            all &= std::mem::replace(seen, beats) != beats && !runtime.ended.load(Ordering::Relaxed);
        }
        all
    }
}

impl Drop for Pulse {
    fn drop(&mut self) {
        self.0.ended.store(true, Ordering::Relaxed);
    }
}

impl Watch {
    /// Looks until no [`Watchdog`] is left, or ends the process.
    pub fn run(self) {
        let mut seen = Vec::new();
        loop {
            std::thread::sleep(LOOK);
            let Some(runtimes) = self.0.upgrade() else { return };
            if let Some(stalled) = look(&runtimes, &mut seen) {
                end(&stalled);
            }
        }
    }
}

/// What was seen of a runtime.
struct Seen {
    runtime: Arc<Runtime>,
    beats: u64,
    /// Looks since the last new beat.
    without: u32,
}

/// Looks once; the name of a runtime that has stalled.
fn look(runtimes: &Runtimes, seen: &mut Vec<Seen>) -> Option<String> {
    let new = std::mem::take(&mut *runtimes.lock());
    seen.extend(new.into_iter().map(|runtime| Seen { runtime, beats: 0, without: 0 }));
    seen.retain(|seen| !seen.runtime.ended.load(Ordering::Relaxed));
    for seen in seen.iter_mut() {
        let beats = seen.runtime.beats.load(Ordering::Relaxed);
        seen.without = if beats == seen.beats { seen.without + 1 } else { 0 };
        seen.beats = beats;
    }
    seen.iter().find(|seen| seen.without >= STALLED_LOOKS).map(|seen| seen.runtime.name.clone())
}

/// Says why and ends the process, without waiting for anything that may hang: no destructors, no core dump.
fn end(name: &str) -> ! {
    let words = format!(
        "the runtime {name} has stood still for {} s: the process ends and starts again from disk",
        (LOOK * STALLED_LOOKS).as_secs()
    );
    // Never joined.
    let _ = std::thread::Builder::new().spawn(move || tracing::error!("{words}"));
    std::thread::sleep(LAST_WORDS);
    std::process::exit(EXIT_STALLED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runtime_without_beats_has_stalled_after_enough_looks() {
        let watchdog = Watchdog::default();
        let (well, stalls) = (watchdog.watch("well"), watchdog.watch("stalls"));
        let mut seen = Vec::new();
        for _ in 0..3 {
            // One late beat is enough to go on.
            stalls.beat();
            for _ in 0..STALLED_LOOKS {
                well.beat();
                assert_eq!(look(&watchdog.0, &mut seen), None);
            }
        }
        well.beat();
        assert_eq!(look(&watchdog.0, &mut seen).as_deref(), Some("stalls"));
    }

    #[test]
    fn who_looks_at_vitals_sees_each_runtime_that_stands_still() {
        let watchdog = Watchdog::default();
        let (one, other) = (watchdog.watch("one"), watchdog.watch("other"));
        let mut vitals = Vitals::default();
        [&one, &other].into_iter().for_each(|pulse| vitals.add(pulse));
        assert!(!vitals.ran(), "neither has begun");
        [&one, &other].into_iter().for_each(Pulse::beat);
        assert!(vitals.ran());
        other.beat();
        assert!(!vitals.ran(), "one stands still");
        [&one, &other].into_iter().for_each(Pulse::beat);
        assert!(vitals.ran(), "it goes on");
        one.beat();
        drop(other);
        assert!(!vitals.ran(), "one has ended");
    }

    #[test]
    fn what_has_ended_is_not_watched() {
        let watchdog = Watchdog::default();
        let (pulse, mut seen) = (watchdog.watch("ends"), Vec::new());
        assert_eq!(look(&watchdog.0, &mut seen), None);
        drop(pulse);
        for _ in 0..=STALLED_LOOKS {
            assert_eq!(look(&watchdog.0, &mut seen), None);
        }
        assert!(seen.is_empty());
    }
}

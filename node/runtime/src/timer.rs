//! Coarse timers: one periodic tick serves all of a thread's deadlines, in place of a runtime timer for each.
//!
//! Most deadlines (header, request, response head) never fire, so they must be cheap to set. Ticking pauses until the
//! earliest deadline, or until one is used, so that a process with only idle connections sleeps.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Interval, MissedTickBehavior, interval_at, timeout};

/// The timer's resolution: a deadline fires up to about this much late.
pub const TICK: Duration = Duration::from_millis(50);

/// The ticks that follow a pause before the next can begin, so that a busy connection ends only one a second.
const TICKS_AFTER_PAUSE: u32 = 20;

/// The value of [`Wheel::now`] during a pause.
const PAUSED: u64 = u64::MAX;

/// The slots that share an entry of [`Slots::earliest`].
const GROUP: usize = 64;

/// Returns an interval that ticks at multiples of `period` from a process-wide origin, so that a runtime's periodic
/// tasks wake together. Missed ticks are skipped.
pub fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(next_multiple(period).into(), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Sleeps until the next tick of [`every`], which is at most `period` away.
pub async fn next_tick(period: Duration) {
    tokio::time::sleep(next_multiple(period).saturating_duration_since(Instant::now())).await;
}

fn next_multiple(period: Duration) -> Instant {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    let origin = *ORIGIN.get_or_init(Instant::now);
    let whole = origin.elapsed().as_nanos() / period.as_nanos().max(1) + 1;
    origin + period * u32::try_from(whole).unwrap_or(u32::MAX)
}

/// Returns the output of `future`, or `None` after `limit`. A future that is ready at once, as most are, needs no
/// timer.
pub async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    match poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await {
        Poll::Ready(output) => Some(output),
        Poll::Pending => timeout(limit, future).await.ok(),
    }
}

/// The timers of one thread. The owner must call [`CoarseTimer::tick`] each time [`CoarseTimer::due`] returns.
#[derive(Clone, Debug)]
pub struct CoarseTimer(Arc<Wheel>);

#[derive(Debug)]
struct Wheel {
    origin: Instant,
    /// Milliseconds since `origin` at the last tick, or [`PAUSED`].
    now: AtomicU64,
    slots: Mutex<Slots>,
    /// Notified when the use of a deadline ends a pause.
    begun: Notify,
}

#[derive(Debug, Default)]
struct Slots {
    all: Vec<Slot>,
    /// For each group of slots, a time before which none is due. A tick skips such groups, so that idle connections
    /// cost it next to nothing.
    earliest: Vec<u64>,
    free: Vec<usize>,
    /// The ticks that are left before ticking may pause, unless there is no deadline.
    ticks_left: u32,
}

#[derive(Debug, Default)]
struct Slot {
    at: u64,
    waker: Option<Waker>,
}

/// A future that resolves at the first tick after its deadline.
#[derive(Debug)]
pub struct Deadline {
    wheel: Arc<Wheel>,
    slot: usize,
    at: u64,
    /// The wake-up time and waker registered with the wheel. A deadline that is postponed need not register again until
    /// that time, so a connection's successive deadlines cost one registration.
    registered: Option<(u64, Waker)>,
}

impl Default for CoarseTimer {
    fn default() -> Self {
        CoarseTimer(Arc::new(Wheel {
            origin: Instant::now(),
            now: AtomicU64::new(0),
            slots: Mutex::new(Slots::default()),
            begun: Notify::new(),
        }))
    }
}

impl CoarseTimer {
    /// Creates a deadline at `instant`.
    pub fn at(&self, instant: Instant) -> Deadline {
        self.deadline(self.0.millis(instant))
    }

    /// Creates a deadline `duration` after the next tick, which avoids reading the clock.
    pub fn after(&self, duration: Duration) -> Deadline {
        self.deadline(self.0.later(duration))
    }

    fn deadline(&self, at: u64) -> Deadline {
        let slot = self.0.lock().insert(at);
        Deadline { wheel: Arc::clone(&self.0), slot, at, registered: None }
    }

    /// Wakes the tasks whose deadlines have passed.
    pub fn tick(&self) {
        let now = self.0.elapsed();
        // A pause goes on, because the caller of `due` may still be asleep.
        let _ = self.0.now.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| (last != PAUSED).then_some(now));
        let due = self.0.lock().due(now);
        due.into_iter().for_each(Waker::wake);
    }

    /// Whether any deadline exists.
    pub fn has_deadlines(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Returns when the next tick is due, normally [`TICK`] after the last. If no deadline is near, returns after
    /// `idle` or as soon as one is used.
    pub async fn due(&self, idle: Duration) {
        let last = match self.0.now.load(Ordering::Relaxed) {
            PAUSED => self.0.read_clock(),
            last => last,
        };
        match self.0.pause() {
            Some(longest) => drop(timeout(idle.min(longest), self.0.begun.notified()).await),
            None => tokio::time::sleep_until((self.0.origin + Duration::from_millis(last) + TICK).into()).await,
        }
    }
}

impl Wheel {
    /// The time of the last tick. It ends a pause.
    #[inline]
    fn now(&self) -> u64 {
        match self.now.load(Ordering::Relaxed) {
            PAUSED => self.resume(),
            now => now,
        }
    }

    #[cold]
    fn resume(&self) -> u64 {
        let mut slots = self.lock();
        slots.ticks_left = TICKS_AFTER_PAUSE;
        let now = self.read_clock();
        drop(slots);
        self.begun.notify_one();
        now
    }

    /// Pauses ticking, unless a deadline is near or was used recently. Returns the time until the earliest deadline.
    fn pause(&self) -> Option<Duration> {
        let mut slots = self.lock();
        slots.ticks_left = slots.ticks_left.saturating_sub(1);
        let earliest = match slots.ticks_left {
            _ if slots.is_empty() => u64::MAX,
            0 => slots.earliest.iter().copied().min().unwrap_or(u64::MAX),
            _ => return None,
        };
        let longest = Some(Duration::from_millis(earliest.saturating_sub(self.elapsed()))).filter(|it| *it > TICK)?;
        self.now.store(PAUSED, Ordering::Relaxed);
        Some(longest)
    }

    fn elapsed(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(PAUSED - 1)
    }

    /// Reads the clock and updates `now`.
    fn read_clock(&self) -> u64 {
        let now = self.elapsed();
        self.now.store(now, Ordering::Relaxed);
        now
    }

    /// Rounded up, so that no deadline fires early.
    fn millis(&self, instant: Instant) -> u64 {
        let since = instant.saturating_duration_since(self.origin);
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX - 1).saturating_add(1)
    }

    /// Counted from the next tick, so that no deadline fires early.
    fn later(&self, duration: Duration) -> u64 {
        let duration = u64::try_from((duration + TICK).as_millis()).unwrap_or(u64::MAX - 1);
        self.now().saturating_add(duration).saturating_add(1)
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }
}

impl Slots {
    fn insert(&mut self, at: u64) -> usize {
        let slot = Slot { at, waker: None };
        if let Some(index) = self.free.pop()
            && let Some(place) = self.all.get_mut(index)
        {
            *place = slot;
            return index;
        }
        self.all.push(slot);
        self.earliest.resize(self.all.len().div_ceil(GROUP), u64::MAX);
        self.all.len() - 1
    }

    fn register(&mut self, index: usize, at: u64, waker: Waker) {
        if let (Some(slot), Some(earliest)) = (self.all.get_mut(index), self.earliest.get_mut(index / GROUP)) {
            *slot = Slot { at, waker: Some(waker) };
            *earliest = at.min(*earliest);
        }
    }

    fn is_empty(&self) -> bool {
        self.all.len() == self.free.len()
    }

    fn due(&mut self, now: u64) -> Vec<Waker> {
        let mut due = Vec::new();
        let groups = self.all.chunks_mut(GROUP).zip(&mut self.earliest);
        for (slots, earliest) in groups.filter(|(_, earliest)| **earliest <= now) {
            due.extend(slots.iter_mut().filter(|slot| slot.at <= now).filter_map(|slot| slot.waker.take()));
            *earliest = slots.iter().filter(|slot| slot.waker.is_some()).map(|slot| slot.at).min().unwrap_or(u64::MAX);
        }
        due
    }
}

impl Deadline {
    /// Returns whether the deadline has passed. Costs one atomic load.
    pub fn is_over(&self) -> bool {
        self.wheel.now() >= self.at
    }

    /// Moves the deadline. Poll it afterwards to be woken at the new time.
    pub fn reset(&mut self, instant: Instant) {
        self.at = self.wheel.millis(instant);
    }

    /// Moves the deadline to `duration` after the next tick, without a lock or a clock read. Poll it afterwards to be
    /// woken at the new time.
    pub fn push(&mut self, duration: Duration) {
        self.at = self.wheel.later(duration);
    }
}

impl Future for Deadline {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let now = self.wheel.now();
        if now >= self.at {
            return Poll::Ready(());
        }
        let wakes = |(at, waker): &(u64, Waker)| now < *at && *at <= self.at && waker.will_wake(cx.waker());
        if !self.registered.as_ref().is_some_and(wakes) {
            self.wheel.lock().register(self.slot, self.at, cx.waker().clone());
            self.registered = Some((self.at, cx.waker().clone()));
            // Another thread may have begun a pause meanwhile, without knowing of this deadline.
            self.wheel.now();
        }
        Poll::Pending
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        let mut slots = self.wheel.lock();
        if let Some(slot) = slots.all.get_mut(self.slot) {
            *slot = Slot { at: u64::MAX, waker: None };
            slots.free.push(self.slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn fires_at_a_tick_after_its_time_and_not_before() {
        let timer = CoarseTimer::default();
        let start = Instant::now();
        let mut soon = timer.at(start + Duration::from_secs(1));
        let mut later = timer.at(start + Duration::from_secs(3600));
        timer.tick();
        assert!((&mut soon).now_or_never().is_none());
        while start.elapsed() < Duration::from_millis(1005) {
            std::thread::park_timeout(Duration::from_millis(100));
        }
        assert!((&mut soon).now_or_never().is_none(), "time passes by ticks only");
        timer.tick();
        assert!((&mut soon).now_or_never().is_some());
        assert!((&mut later).now_or_never().is_none());
        later.reset(start);
        assert!((&mut later).now_or_never().is_some());
    }

    #[test]
    fn a_deadline_that_moves_wakes_when_it_is_due() {
        let (waker, count) = counting_waker();
        let mut cx = Context::from_waker(&waker);
        let timer = CoarseTimer::default();
        let mut deadline = timer.after(Duration::from_secs(60));
        assert!(Pin::new(&mut deadline).poll(&mut cx).is_pending());
        // An earlier deadline must register again. A later one keeps the registered wake-up, and registers then.
        deadline.push(Duration::ZERO);
        assert!(Pin::new(&mut deadline).poll(&mut cx).is_pending());
        deadline.push(Duration::from_millis(1));
        assert!(Pin::new(&mut deadline).poll(&mut cx).is_pending());
        let start = Instant::now();
        while Pin::new(&mut deadline).poll(&mut cx).is_pending() {
            let before = count.load(Ordering::Relaxed);
            while count.load(Ordering::Relaxed) == before {
                assert!(start.elapsed() < Duration::from_secs(20), "never woken");
                timer.tick();
                std::thread::yield_now();
            }
        }
        assert!(start.elapsed() >= Duration::from_millis(1));
    }

    /// Returns a waker and the count of its wake-ups.
    fn counting_waker() -> (Waker, Arc<AtomicU64>) {
        struct Count(Arc<AtomicU64>);
        impl std::task::Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let count = Arc::new(AtomicU64::new(0));
        (Arc::new(Count(Arc::clone(&count))).into(), count)
    }

    #[tokio::test]
    async fn ticks_rest_while_nobody_waits() {
        let (timer, idle) = (CoarseTimer::default(), Duration::from_secs(3600));
        let mut due = std::pin::pin!(timer.due(idle));
        assert!((&mut due).now_or_never().is_none());
        // The test would hang if the new deadline did not end the pause.
        let deadline = timer.after(idle);
        due.await;
        timer.due(idle).await;
        assert!(!is_paused(&timer));
        drop(deadline);
        assert!(timer.due(idle).now_or_never().is_none() && is_paused(&timer));
    }

    fn is_paused(timer: &CoarseTimer) -> bool {
        timer.0.now.load(Ordering::Relaxed) == PAUSED
    }

    #[tokio::test]
    async fn a_waiting_deadline_needs_no_ticks_and_fires_on_time() {
        let (timer, start, wait) = (CoarseTimer::default(), Instant::now(), Duration::from_millis(800));
        let (waker, woken) = counting_waker();
        let mut deadline = timer.at(start + wait);
        assert!(Pin::new(&mut deadline).poll(&mut Context::from_waker(&waker)).is_pending());
        let mut ticks = 0;
        while woken.load(Ordering::Relaxed) == 0 {
            timer.due(Duration::from_secs(3600)).await;
            timer.tick();
            ticks += 1;
        }
        assert!(ticks <= 2 && start.elapsed() >= wait && deadline.is_over(), "{ticks} ticks");
    }

    #[test]
    fn any_use_of_a_deadline_ends_a_pause_for_a_second() {
        let uses: [fn(&mut Deadline); 3] =
            [|it| it.push(TICK), |it| assert!(!it.is_over()), |it| assert!(it.now_or_never().is_none())];
        for using in uses {
            let timer = CoarseTimer::default();
            let mut deadline = timer.after(Duration::from_secs(3600));
            assert!(timer.0.pause().is_some());
            using(&mut deadline);
            assert!(!is_paused(&timer) && timer.0.begun.notified().now_or_never().is_some());
            assert!((1..TICKS_AFTER_PAUSE).all(|_| timer.0.pause().is_none()));
        }
    }

    #[test]
    fn a_deadline_after_a_rest_counts_from_now() {
        let timer = CoarseTimer::default();
        assert!(timer.0.pause().is_some());
        let start = Instant::now();
        while start.elapsed() < Duration::from_millis(3) {
            std::thread::yield_now();
        }
        let deadline = timer.after(Duration::ZERO);
        assert!(timer.0.now.load(Ordering::Relaxed) >= 3, "no tick has told the time since");
        assert!(!deadline.is_over());
    }

    #[tokio::test(start_paused = true)]
    async fn what_takes_longer_than_its_limit_has_no_output() {
        let limit = Duration::from_millis(1);
        assert_eq!(within(limit, std::future::ready(1)).await, Some(1));
        assert_eq!(within(Duration::from_secs(3600), tokio::task::yield_now()).await, Some(()));
        assert_eq!(within(limit, std::future::pending::<()>()).await, None);
    }

    #[test]
    fn each_of_many_slots_is_due_once_at_its_time() {
        let mut slots = Slots::default();
        for number in 0..1_000 {
            let index = slots.insert(u64::MAX);
            slots.register(index, number * 7 % 100, Waker::noop().clone());
        }
        assert!((0..100).all(|now| slots.due(now).len() == 10));
        assert!(slots.earliest.iter().all(|earliest| *earliest == u64::MAX), "no group is scanned again");
    }

    #[test]
    fn slots_are_used_again() {
        let timer = CoarseTimer::default();
        for _ in 0..100 {
            drop(timer.at(Instant::now()));
        }
        assert_eq!(timer.0.lock().all.len(), 1);
    }
}

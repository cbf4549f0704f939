//! Waits for conditions that nothing announces. The async functions also work on Tokio's paused clock.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The default timeout. It is long, because on a busy machine a pod may be ejected for a while first.
pub const TIMEOUT: Duration = Duration::from_secs(60);

const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// Paces and bounds a polling loop. Use it where the condition is async, or a failure should show the last state.
pub struct Poller {
    started: Instant,
    timeout: Duration,
}

impl Poller {
    /// Starts the timeout.
    pub fn new(timeout: Duration) -> Self {
        Poller { started: Instant::now(), timeout }
    }

    /// The time since the start.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Sleeps until the next check. After the timeout, panics with the text of `what`.
    pub async fn pause(&self, what: impl FnOnce() -> String) {
        sleep(self.next_pause(what)).await;
    }

    /// Like [`Poller::pause`], but blocks the thread.
    pub fn pause_blocking(&self, what: impl FnOnce() -> String) {
        std::thread::sleep(self.next_pause(what));
    }

    /// Pauses grow, so that a short wait ends promptly and a long one costs little.
    fn next_pause(&self, what: impl FnOnce() -> String) -> Duration {
        assert!(self.elapsed() < self.timeout, "not within {:?}: {}", self.timeout, what());
        (self.elapsed() / 10).clamp(MIN_PAUSE, MAX_PAUSE)
    }
}

/// Waits until `condition` is true, and returns how long that took. Use it where the timeout is part of the test.
pub async fn within(what: &str, timeout: Duration, mut condition: impl FnMut() -> bool) -> Duration {
    let poller = Poller::new(timeout);
    while !condition() {
        poller.pause(|| what.to_owned()).await;
    }
    poller.elapsed()
}

/// Waits until `condition` is true.
pub async fn eventually(what: &str, condition: impl FnMut() -> bool) {
    within(what, TIMEOUT, condition).await;
}

/// Waits until `find` returns a value.
pub async fn eventually_some<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let poller = Poller::new(TIMEOUT);
    loop {
        if let Some(value) = find() {
            return value;
        }
        poller.pause(|| what.to_owned()).await;
    }
}

/// Like [`eventually`], but blocks the thread.
pub fn eventually_blocking(what: &str, mut condition: impl FnMut() -> bool) {
    let poller = Poller::new(TIMEOUT);
    while !condition() {
        poller.pause_blocking(|| what.to_owned());
    }
}

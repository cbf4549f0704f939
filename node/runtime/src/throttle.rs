//! Limits how often a recurring failure is logged.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time between two log lines about the same failure.
const INTERVAL: Duration = Duration::from_secs(30);

/// Allows one log line every 30 seconds.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    /// Creates a throttle that allows the first line at once.
    pub const fn new() -> Self {
        LogThrottle(Mutex::new(None))
    }

    /// Returns whether to log now.
    pub fn allow(&self) -> bool {
        let mut last = self.0.lock();
        let due = last.is_none_or(|last| last.elapsed() >= INTERVAL);
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}

/// Logs a warning like `tracing::warn!`, with a [`LogThrottle`] for this place in the code.
#[macro_export]
macro_rules! warn_throttled {
    ($($event:tt)*) => {{
        static THROTTLE: $crate::throttle::LogThrottle = $crate::throttle::LogThrottle::new();
        if THROTTLE.allow() {
            ::tracing::warn!($($event)*);
        }
    }};
}

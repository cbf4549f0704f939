//! Limits how often a recurring failure is logged.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time between two log lines about the same failure.
const INTERVAL: Duration = Duration::from_secs(30);

/// Allows one log line every 30 seconds, and counts the others.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<Option<LastLine>>);

#[derive(Debug)]
struct LastLine {
    at: Instant,
    suppressed_since: usize,
}

impl LogThrottle {
    /// Creates a throttle that allows the first line at once.
    pub const fn new() -> Self {
        LogThrottle(Mutex::new(None))
    }

    /// Records one occurrence. If it is to be logged, returns how many were not since the last line.
    pub fn allow(&self) -> Option<usize> {
        self.allow_at(Instant::now())
    }

    fn allow_at(&self, now: Instant) -> Option<usize> {
        match &mut *self.0.lock() {
            Some(last) if now.duration_since(last.at) < INTERVAL => {
                last.suppressed_since += 1;
                None
            }
            last => Some(last.replace(LastLine { at: now, suppressed_since: 0 }).map_or(0, |old| old.suppressed_since)),
        }
    }
}

/// Logs a warning like `tracing::warn!`, with a [`LogThrottle`] for this place in the code.
#[macro_export]
macro_rules! warn_throttled {
    ($($event:tt)*) => {{
        static THROTTLE: $crate::throttle::LogThrottle = $crate::throttle::LogThrottle::new();
        if let Some(suppressed) = THROTTLE.allow() {
            ::tracing::warn!(suppressed, $($event)*);
        }
    }};
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_fault_is_counted_for_the_next_line() {
        let (throttle, start) = (LogThrottle::new(), Instant::now());
        assert_eq!(throttle.allow_at(start), Some(0));
        assert!((0..1000).all(|_| throttle.allow_at(start + INTERVAL / 2).is_none()));
        assert_eq!(
            [INTERVAL, INTERVAL, 2 * INTERVAL].map(|time| throttle.allow_at(start + time)),
            [Some(1000), None, Some(1)]
        );
    }
}

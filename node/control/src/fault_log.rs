//! Keeps faults that persist, or that affect many objects, from flooding the log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use meshgate_core::intent::Finding;
use meshgate_runtime::throttle::LogThrottle;
use tracing::warn;

/// How many objects with the same fault are named in the log at once. The others are counted.
pub(crate) const MAX_LOGGED: usize = 10;

/// Allows a fault's first log line, and then lines at the rate of a [`LogThrottle`].
#[derive(Debug, Default)]
pub(crate) struct FaultLog {
    throttle: LogThrottle,
    suppressed: AtomicUsize,
}

impl FaultLog {
    pub(crate) const fn new() -> Self {
        FaultLog { throttle: LogThrottle::new(), suppressed: AtomicUsize::new(0) }
    }

    /// Records one occurrence. If it is to be logged, returns how many were not since the last line.
    pub(crate) fn allow(&self) -> Option<usize> {
        if self.throttle.allow() {
            return Some(self.suppressed.swap(0, Ordering::Relaxed));
        }
        self.suppressed.fetch_add(1, Ordering::Relaxed);
        None
    }
}

/// Logs the findings that one pass brought.
pub(crate) fn log_findings(findings: &[Finding]) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for finding in findings {
        let count = counts.entry(finding.code).or_default();
        *count += 1;
        if *count <= MAX_LOGGED {
            let object = finding.object.as_ref().map(ToString::to_string).unwrap_or_default();
            warn!(code = finding.code, origin = finding.origin, "{object} {}: {}", finding.field, finding.message);
        }
    }
    for (code, count) in counts.into_iter().filter(|(_, count)| *count > MAX_LOGGED) {
        warn!(code, "and {} more findings with this code; `meshctl analyze` shows all", count - MAX_LOGGED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_fault_is_counted_for_the_next_line() {
        let mut log = FaultLog::new();
        assert_eq!(log.allow(), Some(0));
        assert!((0..1000).all(|_| log.allow().is_none()));
        log.throttle = LogThrottle::new();
        assert_eq!([log.allow(), log.allow()], [Some(1000), None]);
    }
}

//! Asks the kernel what a thread of this process is doing.

use std::time::Duration;

/// The unit of CPU time in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// The fields of `stat` between the state and the user time.
const FIELDS_BEFORE_TIMES: usize = 10;

/// A thread at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ThreadStatus {
    /// The letter that `ps` shows.
    pub state: char,
    pub cpu_time: Duration,
}

impl ThreadStatus {
    pub(super) fn read(thread: i32) -> Option<ThreadStatus> {
        let stat = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")).ok()?;
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?.chars().next()?;
        let times = fields.skip(FIELDS_BEFORE_TIMES).take(2).map(|ticks| ticks.parse::<u32>().ok());
        Some(ThreadStatus { state, cpu_time: times.map(|ticks| Some(CLOCK_TICK * ticks?)).sum::<Option<_>>()? })
    }

    /// Whether it can run, or is held up in the kernel. One that waits for a lock of this process sleeps instead.
    pub(super) fn is_awake(self) -> bool {
        matches!(self.state, 'R' | 'D')
    }
}

/// The ID of the calling thread.
pub(super) fn current() -> i32 {
    rustix::thread::gettid().as_raw_nonzero().get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_thread_is_awake_and_uses_cpu_time() {
        let mut readings = (0..1_000_000).map(|_| ThreadStatus::read(current()).unwrap());
        let first = readings.next().unwrap();
        assert!(first.is_awake());
        assert!(readings.any(|later| later.cpu_time > first.cpu_time));
    }
}

//! Makes CPU-heavy tests take turns.
//!
//! `.cargo/config.toml` runs more tests at once than a small machine has cores. A test that computes for several seconds
//! reserves cores in its first line, so that such tests cannot pile up and make others miss their timeouts.

use std::sync::{Condvar, Mutex};

static RESERVED_CORES: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// Releases its cores on drop.
#[must_use]
pub struct Reservation {
    cores: usize,
}

/// Blocks until `cores` cores, or all that the machine has, are free of other reservations in this process.
pub fn reserve_cores(cores: usize) -> Reservation {
    let available = std::thread::available_parallelism().map_or(1, usize::from);
    let cores = cores.min(available);
    let reserved = RESERVED_CORES.lock().unwrap();
    *RELEASED.wait_while(reserved, |reserved| *reserved + cores > available).unwrap() += cores;
    Reservation { cores }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *RESERVED_CORES.lock().unwrap() -= self.cores;
        RELEASED.notify_all();
    }
}

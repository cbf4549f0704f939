//! Keeps programs that were written for 0.1.0 compiling. `.ci/api` fails without this.

use std::convert::Infallible;
use std::panic::{RefUnwindSafe, UnwindSafe};

use tokio::time::Interval;

use crate::telemetry::Telemetry;
use crate::timer::{CoarseTimer, Deadline};
use crate::watchdog::{Heartbeat, Watch, Watchdog};

impl Heartbeat {
    /// Sends heartbeats for as long as it is polled. `ticks` must have the period
    /// [`CHECK_INTERVAL`](crate::watchdog::CHECK_INTERVAL).
    pub async fn keep(self, mut ticks: Interval) -> Infallible {
        loop {
            self.beat();
            ticks.tick().await;
        }
    }
}

// These types were unwind safe in 0.1.0. Their locks no longer poison, so the compiler does not infer it.
impl RefUnwindSafe for CoarseTimer {}
impl UnwindSafe for CoarseTimer {}
impl RefUnwindSafe for Deadline {}
impl UnwindSafe for Deadline {}
impl RefUnwindSafe for Telemetry {}
impl UnwindSafe for Telemetry {}
impl RefUnwindSafe for Watch {}
impl UnwindSafe for Watch {}
impl RefUnwindSafe for Watchdog {}
impl UnwindSafe for Watchdog {}

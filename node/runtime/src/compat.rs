//! Keeps programs that were written for 0.1.0 compiling. `.ci/api` fails without this.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::telemetry::Telemetry;
use crate::timer::{CoarseTimer, Deadline};
use crate::watchdog::{Watch, Watchdog};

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

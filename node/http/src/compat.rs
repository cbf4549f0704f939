//! Keeps programs that were written for 0.1.0 compiling. `.ci/api` fails without this.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::h1::{Interim, Upgraded};
use crate::replay::{AttemptBody, Replay};

// These types were unwind safe in 0.1.0. Their locks no longer poison, so the compiler does not infer it.
impl RefUnwindSafe for AttemptBody {}
impl UnwindSafe for AttemptBody {}
impl RefUnwindSafe for Interim {}
impl UnwindSafe for Interim {}
impl RefUnwindSafe for Replay {}
impl UnwindSafe for Replay {}
impl RefUnwindSafe for Upgraded {}
impl UnwindSafe for Upgraded {}

//! Keeps programs that were written for earlier releases compiling. `.ci/api` fails without this.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::BodyFailure;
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

impl Replay {
    /// Returns whether the body failed because it exceeded its maximum size.
    pub fn is_too_large(&self) -> bool {
        self.failure() == Some(BodyFailure::TooLarge)
    }

    /// Returns whether the client's body failed, in which case the backend is not at fault.
    pub fn broke(&self) -> bool {
        self.failure().is_some()
    }
}

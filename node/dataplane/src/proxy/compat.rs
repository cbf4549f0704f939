//! Keeps programs that were written for 0.1.0 compiling. `.ci/api` fails without this.

use std::panic::{RefUnwindSafe, UnwindSafe};

use super::policy::authorization::VerdictCache;
use super::pool::Pool;
use super::state::limits::ConcurrencyPermit;
use super::{Caller, ClientLimiter, ConnectionInfo};

// These types were unwind safe in 0.1.0. Their locks no longer poison, so the compiler does not infer it.
impl RefUnwindSafe for Caller {}
impl RefUnwindSafe for ClientLimiter {}
impl UnwindSafe for ClientLimiter {}
impl RefUnwindSafe for ConcurrencyPermit {}
impl UnwindSafe for ConcurrencyPermit {}
impl RefUnwindSafe for ConnectionInfo {}
impl UnwindSafe for ConnectionInfo {}
impl RefUnwindSafe for Pool {}
impl UnwindSafe for Pool {}
impl<K> RefUnwindSafe for VerdictCache<K> {}

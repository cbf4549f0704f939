//! Keeps programs that were written for 0.1.0 compiling. `.ci/api` fails without this.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::capture::Capture;
use crate::edge::SocketStore;

// These types were unwind safe in 0.1.0. Their locks no longer poison, so the compiler does not infer it.
impl RefUnwindSafe for Capture {}
impl UnwindSafe for Capture {}
impl RefUnwindSafe for SocketStore {}
impl UnwindSafe for SocketStore {}

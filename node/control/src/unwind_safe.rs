//! Keeps programs that were written for 0.1.0 compiling. `.ci/api` fails without this.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::kubernetes::{ObjectsView, OpenedSource};
use crate::status_store::{StatusReader, StatusStore};

// These types were unwind safe in 0.1.0. Their locks no longer poison, so the compiler does not infer it.
impl RefUnwindSafe for ObjectsView {}
impl UnwindSafe for ObjectsView {}
impl RefUnwindSafe for OpenedSource {}
impl UnwindSafe for OpenedSource {}
impl RefUnwindSafe for StatusReader {}
impl UnwindSafe for StatusReader {}
impl RefUnwindSafe for StatusStore {}
impl UnwindSafe for StatusStore {}

//! Released items that are no longer used, retained so that code which names them still compiles.

use http::request;

use crate::snapshot::Key;
use crate::table::{Beside, Table};

/// Memory prefetch hints. They have no effect.
pub mod prefetch {
    use std::sync::Arc;

    /// Does nothing.
    pub fn counts<T: ?Sized>(_shared: &Arc<T>) {}

    /// Does nothing.
    pub fn whole<T>(_shared: &Arc<T>) {}
}

impl Table {
    /// Does nothing: [`Table::decide`] needs no prefetch hint.
    #[doc(hidden)]
    pub fn foresee(&self, _gateway: &Key, _port: u16, _request: &request::Parts) {}
}

impl Beside {
    /// Does nothing: the slot needs no prefetch hint.
    #[doc(hidden)]
    pub fn prefetch(&self) {}
}

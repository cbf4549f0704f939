//! The findings of the routing table. They take a look at all routes, so they are kept until the table changes.

use std::sync::{Arc, Weak};

use meshgate_core::object::Finding;
use meshgate_core::table::Table;
use parking_lot::Mutex;

#[derive(Default)]
pub(super) struct TableFindings(Mutex<(Weak<Table>, Arc<[Finding]>)>);

impl TableFindings {
    pub(super) fn of(&self, table: &Arc<Table>) -> Arc<[Finding]> {
        let (known, findings) = &mut *self.0.lock();
        if !std::ptr::eq(known.as_ptr(), Arc::as_ptr(table)) {
            *findings = table.analyze().into();
            *known = Arc::downgrade(table);
        }
        Arc::clone(findings)
    }
}

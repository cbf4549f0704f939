//! The findings about standbys that gateways report as in use.

use std::time::{Duration, Instant};

use meshgate_core::intent::Severity;
use meshgate_core::object::Finding;
use meshgate_core::snapshot::Key;

use crate::LeaderHandle;
use crate::status_store::object_of;

/// Code of the finding about a route whose requests go to a standby.
pub(crate) const STANDBY_IN_USE: &str = "MG0515";

/// The most such findings at a time.
const MAX_FINDINGS: usize = 1000;

impl LeaderHandle {
    /// Records that requests of a route's rule go to a standby. The finding lasts for `validity`.
    pub fn report_standby(&self, route: &Key, rule: usize, standby: &str, validity: Duration) {
        let message = format!("requests go to the standby {standby}, because their own backend cannot serve");
        let mut finding = Finding::new(STANDBY_IN_USE, Severity::Warning, message);
        finding.object = object_of(route).filter(|object| self.book.has_object(object));
        finding.field = format!("spec.rules[{rule}].backendRefs");
        if finding.object.is_some() {
            self.book.set_passing_finding(finding, Instant::now() + validity, MAX_FINDINGS);
        }
    }
}

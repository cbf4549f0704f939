//! The findings that come from nodes and from the leader's other tasks, not from a pass over the source.

use std::time::Instant;

use meshgate_core::intent::Severity;
use meshgate_core::object::Finding;

use super::StatusReader;

impl StatusReader {
    /// The findings about pods that their nodes fail to capture.
    pub(crate) fn capture_findings(&self) -> Vec<Finding> {
        self.read(|pages| pages.uncaptured.clone())
    }

    /// Replaces the findings about pods that their nodes fail to capture.
    pub fn set_capture_findings(&self, findings: Vec<Finding>) {
        self.contents.write().uncaptured = findings;
    }

    /// Sets or clears a finding about the mesh's trust or capacity, which belongs to no object of the source.
    pub fn set_trust_finding(&self, code: &'static str, severity: Severity, message: Option<String>) {
        let mut contents = self.contents.write();
        contents.trust.remove(code);
        contents.trust.extend(message.map(|message| (code, Finding::new(code, severity, message))));
    }

    /// Replaces the findings about workloads that cannot sleep.
    pub(crate) fn set_workload_findings(&self, findings: Vec<Finding>) {
        self.contents.write().of_workloads = findings;
    }

    /// Adds or renews a finding that ends by itself, unless there are `most` others.
    pub(crate) fn set_passing_finding(&self, finding: Finding, until: Instant, most: usize) {
        let (passing, now) = (&mut self.contents.write().passing, Instant::now());
        passing.retain(|_, until| now < *until);
        if passing.len() < most || passing.contains_key(&finding) {
            passing.insert(finding, until);
        }
    }

    /// The findings from [`Self::set_passing_finding`] that have not ended.
    pub(crate) fn passing_findings(&self) -> Vec<Finding> {
        self.read(|pages| pages.current_passing().cloned().collect())
    }
}

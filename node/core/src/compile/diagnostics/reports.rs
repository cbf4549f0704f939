//! Stores the findings and status of every object, and tracks which of them changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::collections::HashMap;
use crate::object::{Finding, ObjectRef, ObjectStatus};

/// Findings and statuses by object. Objects with neither have no entry.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    findings: BTreeMap<ObjectRef, Vec<Finding>>,
    statuses: HashMap<ObjectRef, Arc<ObjectStatus>>,
    /// The values at the last [`Reports::take_changes`] of the entries touched since, so that a change that is undone again is
    /// not reported.
    before: ReportChanges,
}

/// The findings and statuses of the objects that changed.
#[derive(Debug, Default)]
pub(crate) struct ReportChanges {
    pub(crate) findings: BTreeMap<ObjectRef, Vec<Finding>>,
    pub(crate) statuses: BTreeMap<ObjectRef, Option<Arc<ObjectStatus>>>,
}

impl Reports {
    /// Replaces all findings of an object. They may be in any order.
    pub(crate) fn set_findings(&mut self, object: &ObjectRef, mut findings: Vec<Finding>) {
        findings.sort();
        findings.dedup();
        if self.findings.get(object).map(Vec::as_slice).unwrap_or_default() == findings {
            return;
        }
        let before = match findings.is_empty() {
            true => self.findings.remove(object),
            false => self.findings.insert(object.clone(), findings),
        };
        self.before.findings.entry(object.clone()).or_insert(before.unwrap_or_default());
    }

    /// Replaces the status of an object.
    pub(crate) fn set_status(&mut self, object: &ObjectRef, status: Option<ObjectStatus>) {
        if self.statuses.get(object).map(|known| &**known) == status.as_ref() {
            return;
        }
        let before = match status {
            Some(status) => self.statuses.insert(object.clone(), Arc::new(status)),
            None => self.statuses.remove(object),
        };
        self.before.statuses.entry(object.clone()).or_insert(before);
    }

    /// Returns the current status of an object.
    pub(crate) fn status(&self, object: &ObjectRef) -> Option<&ObjectStatus> {
        self.statuses.get(object).map(|status| &**status)
    }

    /// Returns the objects that have findings or a status.
    pub(crate) fn objects(&self) -> impl Iterator<Item = &ObjectRef> {
        self.findings.keys().chain(self.statuses.keys())
    }

    /// Returns the current values of the entries that changed since the last call.
    pub(crate) fn take_changes(&mut self) -> ReportChanges {
        let before = std::mem::take(&mut self.before);
        let found = before.findings.into_iter().filter_map(|(object, before)| {
            let now = self.findings.get(&object).cloned().unwrap_or_default();
            (now != before).then_some((object, now))
        });
        let said = before.statuses.into_iter().filter_map(|(object, before)| {
            let now = self.statuses.get(&object).cloned();
            (now != before).then_some((object, now))
        });
        ReportChanges { findings: found.collect(), statuses: said.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::super::status::status;
    use super::*;
    use crate::object::{Meta, ObjectKind};

    #[test]
    fn what_is_as_it_was_is_no_news() {
        let object = ObjectRef::new(ObjectKind::HttpRoute, "a", "r");
        let status = |generation| {
            let meta = Meta { generation, ..Meta::new(object.clone()) };
            Some(status(&meta, None, Vec::new()))
        };
        let mut verdicts = Reports::default();
        verdicts.set_status(&object, status(1));
        assert_eq!(verdicts.take_changes().statuses.len(), 1);
        verdicts.set_status(&object, status(2));
        verdicts.set_status(&object, status(1));
        assert!(verdicts.take_changes().statuses.is_empty());
        verdicts.set_status(&object, None);
        assert_eq!(verdicts.take_changes().statuses.get(&object), Some(&None));
    }
}

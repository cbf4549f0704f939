//! The released input and queries of the status store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use meshgate_core::compile::ObjectStatus;
use meshgate_core::intent::{Finding, ObjectRef};
use meshgate_core::object as model;
use meshgate_core::snapshot::{Key, SnapshotId};

use crate::status_store::{ChangeStamp, PassResult, StatusReader, StatusStore, key_of, object_of};

/// The result of one pass over the source.
#[derive(Debug)]
pub struct PassRecord {
    pub head: SnapshotId,
    pub read_at: Instant,
    pub unpublished: Option<String>,
    pub keys: Vec<Key>,
    pub appeared: Vec<ObjectRef>,
    pub gone: Vec<ObjectRef>,
    pub compiled: Vec<(ObjectRef, Vec<Finding>)>,
    pub source: Arc<Vec<Finding>>,
    pub refused: Vec<Finding>,
    pub statuses: Vec<(ObjectRef, Option<Arc<ObjectStatus>>)>,
}

#[doc(hidden)]
impl StatusStore {
    pub fn enter(&self, entry: PassRecord) -> Vec<Finding> {
        let statuses = entry.statuses.into_iter();
        released(self.record_pass(PassResult {
            head: entry.head,
            read_at: entry.read_at,
            unpublished: entry.unpublished,
            keys: entry.keys,
            appeared: entry.appeared.iter().map(ObjectRef::to_current).collect(),
            gone: entry.gone.iter().map(ObjectRef::to_current).collect(),
            compiled: entry.compiled.iter().map(|(name, findings)| (name.to_current(), current(findings))).collect(),
            source: Arc::new(current(&entry.source)),
            refused: current(&entry.refused),
            statuses: statuses.map(|(name, now)| (name.to_current(), now.map(|it| it.to_current().into()))).collect(),
        }))
    }
}

#[doc(hidden)]
impl StatusReader {
    pub fn knows(&self, object: &ObjectRef) -> bool {
        self.has_object(&object.to_current())
    }

    pub fn findings(&self) -> Vec<Finding> {
        released(self.all_findings())
    }

    pub fn findings_of(&self, object: &ObjectRef) -> Vec<Finding> {
        released(self.findings_about(&object.to_current()))
    }

    pub fn compiled(&self, object: &ObjectRef) -> Option<Vec<Finding>> {
        self.compiler_findings(&object.to_current()).map(released)
    }

    pub fn compiled_with(&self, codes: &[&str]) -> Vec<Finding> {
        released(self.compiler_findings_with(codes))
    }

    pub fn uncaptured_pods(&self) -> Vec<Finding> {
        released(self.capture_findings())
    }

    pub fn set_uncaptured_pods(&self, findings: Vec<Finding>) {
        self.set_capture_findings(current(&findings));
    }

    pub fn status(&self, object: &ObjectRef) -> Option<Arc<ObjectStatus>> {
        self.status_of(&object.to_current())?.to_released().map(Arc::new)
    }

    pub fn statuses(&self) -> Vec<(ObjectRef, Arc<ObjectStatus>)> {
        let all = self.all_statuses().into_iter();
        all.filter_map(|(name, status)| Some((name.to_released()?, Arc::new(status.to_released()?)))).collect()
    }

    pub fn take_status_news(&self) -> BTreeSet<ObjectRef> {
        self.take_changed_statuses().iter().filter_map(model::ObjectRef::to_released).collect()
    }

    pub fn changed(&self, object: &ObjectRef) -> Option<ChangeStamp> {
        self.last_change_of(&object.to_current())
    }
}

pub fn resource_key(object: &ObjectRef) -> Option<Key> {
    key_of(&object.to_current())
}

pub fn object(key: &Key) -> Option<ObjectRef> {
    object_of(key)?.to_released()
}

fn current(findings: &[Finding]) -> Vec<model::Finding> {
    findings.iter().map(Finding::to_current).collect()
}

fn released(findings: Vec<model::Finding>) -> Vec<Finding> {
    findings.iter().map(model::Finding::to_released).collect()
}

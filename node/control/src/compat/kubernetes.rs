//! The released view of a cluster's objects, and the released patch of a status.

use std::collections::HashSet;
use std::sync::Arc;

use meshgate_core::compile::ObjectStatus;
use meshgate_core::intent::{ObjectKind, ObjectRef};
use meshgate_core::object;
use serde_json::Value;

use crate::kubernetes::status::{StatusInputs, status_patch};
use crate::kubernetes::{ObjectsView, ObservedObject};

#[doc(hidden)]
impl ObjectsView {
    pub fn get(&self, object: &ObjectRef) -> Option<Arc<ObservedObject>> {
        self.observed(&object.to_current())
    }

    pub fn of_kind(&self, kind: ObjectKind) -> Vec<(ObjectRef, Arc<ObservedObject>)> {
        released_entries(self.objects_of_kind(kind.to_current()))
    }

    pub fn all(&self) -> Vec<(ObjectRef, Arc<ObservedObject>)> {
        released_entries(self.objects())
    }

    pub fn take_news(&self) -> HashSet<ObjectRef> {
        self.take_changed().iter().filter_map(object::ObjectRef::to_released).collect()
    }
}

/// Leaves out the objects of kinds that 0.3.0 does not read.
fn released_entries<T>(entries: Vec<(object::ObjectRef, T)>) -> Vec<(ObjectRef, T)> {
    entries.into_iter().filter_map(|(name, value)| Some((name.to_released()?, value))).collect()
}

pub fn patch(
    kind: ObjectKind,
    status: Option<&ObjectStatus>,
    present: &Value,
    facts: StatusInputs<'_>,
) -> Option<Value> {
    status_patch(kind.to_current(), status.map(ObjectStatus::to_current).as_ref(), present, facts)
}

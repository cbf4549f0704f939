//! A reverse index of references, so that a change to an object recompiles only the objects that refer to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::object::{Object, ObjectKind, ObjectRef, REFERENCED_KINDS};

/// Referring objects by target. The target need not exist.
#[derive(Debug, Default)]
pub(crate) struct Referrers {
    to: BTreeMap<ObjectRef, BTreeSet<ObjectRef>>,
}

impl Referrers {
    /// Records that an object changed from the first to the second of `versions`. `references` lists its targets.
    pub(crate) fn change(
        &mut self,
        object: &ObjectRef,
        versions: [Option<&Object>; 2],
        references: fn(&Object) -> Vec<ObjectRef>,
    ) {
        let targets = versions.map(|object| object.map(references).unwrap_or_default());
        // Most edits do not change references.
        if targets[0] == targets[1] {
            return;
        }
        let [old, new] = targets.map(BTreeSet::from_iter);
        for target in old.difference(&new) {
            let Some(referrers) = self.to.get_mut(target) else { continue };
            referrers.remove(object);
            if referrers.is_empty() {
                self.to.remove(target);
            }
        }
        for target in new.difference(&old) {
            self.to.entry(target.clone()).or_default().insert(object.clone());
        }
    }

    /// Returns the objects that refer to `target`.
    pub(crate) fn of(&self, target: &ObjectRef) -> impl Iterator<Item = &ObjectRef> + use<'_> {
        self.to.get(target).into_iter().flatten()
    }

    /// Returns the objects in other namespaces that refer into `namespace`. A ReferenceGrant there affects only these.
    pub(crate) fn cross_namespace(&self, namespace: &Arc<str>) -> impl Iterator<Item = &ObjectRef> {
        let all = REFERENCED_KINDS.into_iter().flat_map(move |kind| self.of_any(kind, namespace));
        all.filter(move |referrer| referrer.namespace != *namespace)
    }

    /// Returns the objects that refer to any object of a kind in `namespace`.
    pub(crate) fn of_any(&self, kind: ObjectKind, namespace: &Arc<str>) -> impl Iterator<Item = &ObjectRef> {
        let first = ObjectRef { kind, namespace: Arc::clone(namespace), name: Arc::default() };
        let targets = self.to.range(first..).take_while(move |(to, _)| to.kind == kind && to.namespace == *namespace);
        targets.flat_map(|(_, referrers)| referrers)
    }
}

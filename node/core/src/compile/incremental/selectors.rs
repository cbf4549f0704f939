//! Turns the `targetSelectors` of RoutePolicies into targets, so that the rest of the compiler sees only names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::compile::objects::store::Objects;
use crate::intent::PolicyTarget;
use crate::object::{Object, ObjectChange, ObjectKind, ObjectRef, Spec, TargetSelector};

/// The selectors of all RoutePolicies.
#[derive(Debug, Default)]
pub(super) struct Selectors {
    by_namespace: BTreeMap<Arc<str>, BTreeMap<ObjectRef, Vec<TargetSelector>>>,
    /// The policies whose selected objects may have changed.
    stale: BTreeSet<ObjectRef>,
}

impl Selectors {
    /// Records that an object changed from `old`.
    pub(super) fn note(&mut self, objects: &Objects, name: &ObjectRef, old: Option<&Object>) {
        let new = objects.named(name);
        if name.kind == ObjectKind::RoutePolicy {
            let selectors = match new.map(|object| &object.spec) {
                Some(Spec::RoutePolicy(policy)) => policy.selectors.clone(),
                _ => Vec::new(),
            };
            return self.put(name, selectors);
        }
        for (policy, selectors) in self.by_namespace.get(&name.namespace).into_iter().flatten() {
            let selects = |object: Option<&Object>| {
                object.is_some_and(|object| selectors.iter().any(|selector| selector.selects(&object.meta)))
            };
            if selects(old) != selects(new) {
                self.stale.insert(policy.clone());
            }
        }
    }

    fn put(&mut self, policy: &ObjectRef, selectors: Vec<TargetSelector>) {
        let of_namespace = self.by_namespace.entry(Arc::clone(&policy.namespace)).or_default();
        if selectors.is_empty() {
            of_namespace.remove(policy);
        } else {
            of_namespace.insert(policy.clone(), selectors);
            self.stale.insert(policy.clone());
        }
        if of_namespace.is_empty() {
            self.by_namespace.remove(&policy.namespace);
        }
    }

    /// The policies whose selected objects may have changed, with their current targets.
    pub(super) fn take_changes(&mut self, objects: &Objects) -> Vec<ObjectChange> {
        let stale = std::mem::take(&mut self.stale).into_iter();
        let policies = stale.filter_map(|name| objects.named(&name));
        policies.map(|policy| (policy.meta.object.clone(), Some(with_selected(objects, policy.clone())))).collect()
    }
}

fn with_selected(objects: &Objects, mut object: Object) -> Object {
    let Spec::RoutePolicy(policy) = &mut object.spec else { return object };
    let mut selected = BTreeSet::new();
    for selector in &policy.selectors {
        let of_kind = objects.in_namespace(selector.kind, &object.meta.object.namespace);
        selected.extend(of_kind.filter(|other| selector.selects(&other.meta)).map(|other| &other.meta.object));
    }
    policy.selected_targets = Vec::from_iter(selected.iter().map(|name| PolicyTarget {
        group: name.kind.group().to_owned(),
        kind: name.kind.name().to_owned(),
        name: name.name.to_string(),
        section: None,
    }));
    object
}

//! Translates ListenerSet.

use meshgate_core::intent::{Frontend, ListenerSet};

use super::check::Checker;
use super::gateway::{check_unique, listener};
use super::route::parent;
use crate::types;

pub(super) fn listener_set(set: types::ListenerSet, check: &mut Checker) -> ListenerSet {
    let spec = set.spec;
    let parent = parent("spec.parentRef", spec.parent_ref, check);
    check.count("spec.listeners", spec.listeners.len(), 1, 64);
    check_unique(&spec.listeners, check);
    let none = Frontend::default();
    let listeners = spec.listeners.into_iter().enumerate();
    let listeners = listeners.map(|(i, item)| listener(&format!("spec.listeners[{i}]"), item, &none, check)).collect();
    ListenerSet { parent, listeners }
}

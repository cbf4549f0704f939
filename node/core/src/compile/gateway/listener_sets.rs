//! ListenerSets, which add listeners to a Gateway (GEP-1713).
//!
//! Sets are merged after the Gateway's own listeners, oldest first, and the later listener loses a conflict. Only sets
//! that the Gateway allows are merged.

use super::addresses::Allocation;
use super::gateways::Parent;
use super::listeners::{self, ListenerBindings, ValidatedListeners};
use crate::compile::diagnostics::status::{
    ACCEPTED, PROGRAMMED, condition_false, condition_true, condition_true_with, status,
};
use crate::compile::objects::grants::selected;
use crate::compile::objects::store::Objects;
use crate::compile::{Condition, codes};
use crate::intent::{AllowedNamespaces, ListenerSet};
use crate::object::{Finding, Gateway, Meta, ObjectKind, ObjectRef, ObjectStatus};
use crate::snapshot::Key;

/// A ListenerSet with its validated listeners.
pub(crate) struct ValidatedListenerSet<'a> {
    meta: &'a Meta,
    spec: &'a ListenerSet,
    /// The validated listeners. Empty if the set is not allowed.
    pub(crate) checked: ValidatedListeners,
    allowed: bool,
}

/// All sets that name a Gateway, in order of precedence.
fn naming<'a>(objects: &'a Objects, gateway: &ObjectRef) -> Vec<(&'a Meta, &'a ListenerSet)> {
    let names = |(meta, set): &(&Meta, &ListenerSet)| {
        let parent = &set.parent;
        parent.group == ObjectKind::Gateway.group()
            && parent.kind == ObjectKind::Gateway.name()
            && parent.name == *gateway.name
            && parent.namespace.as_deref().unwrap_or(&meta.object.namespace) == &*gateway.namespace
    };
    let mut sets: Vec<_> = objects.listener_sets().filter(names).collect();
    sets.sort_by_key(|(meta, _)| (meta.created.unwrap_or(0), &meta.object.namespace, &meta.object.name));
    sets
}

/// Returns whether the Gateway allows ListenerSets from a namespace.
fn allows(objects: &Objects, meta: &Meta, gateway: &Gateway, namespace: &str) -> bool {
    match &gateway.allowed_listeners {
        AllowedNamespaces::Same => *meta.object.namespace == *namespace,
        AllowedNamespaces::All => true,
        AllowedNamespaces::None => false,
        AllowedNamespaces::Selector(selector) => selected(selector, objects.namespace_labels(namespace)),
    }
}

/// Returns the sets that a Gateway allows, for port allocation.
pub(crate) fn taken<'a>(
    objects: &'a Objects,
    meta: &'a Meta,
    gateway: &'a Gateway,
) -> impl Iterator<Item = &'a ListenerSet> {
    let sets = naming(objects, &meta.object).into_iter();
    sets.filter(|(set, _)| allows(objects, meta, gateway, &set.object.namespace)).map(|(_, set)| set)
}

/// Returns a finding for each set whose Gateway does not exist.
pub(crate) fn without_gateway(objects: &Objects) -> impl Iterator<Item = Finding> {
    objects.listener_sets().filter_map(|(meta, set)| {
        let namespace = set.parent.namespace.as_deref().unwrap_or(&meta.object.namespace);
        if objects.get(ObjectKind::Gateway, namespace, &set.parent.name).is_some() {
            return None;
        }
        let message = format!("Gateway {namespace}/{} does not exist; create it or correct the name", set.parent.name);
        Some(codes::LISTENER_SET_WITHOUT_GATEWAY.at(&meta.object, "spec.parentRef.name", message))
    })
}

/// Validates the sets of a Gateway. `places` holds the ports and hostnames of its own listeners.
pub(crate) fn check<'a>(
    objects: &'a Objects,
    meta: &Meta,
    gateway: &Gateway,
    mut places: ListenerBindings,
    allotment: &Allocation,
) -> Vec<ValidatedListenerSet<'a>> {
    let check = |(set, spec): (&'a Meta, &'a ListenerSet)| {
        let allowed = allows(objects, meta, gateway, &set.object.namespace);
        let mut checked = ValidatedListeners::default();
        if allowed {
            let mut declared = spec.listeners.clone();
            for listener in declared.iter_mut().filter(|listener| listener.protocol == "HTTPS") {
                // The Gateway's client certificate validation applies to all of its listeners.
                listener.clients = gateway.frontend.of(listener.port).cloned();
            }
            checked = listeners::check_list(objects, (set, &meta.object), &declared, &mut places);
            checked.remove_unavailable(set, &declared, allotment);
        } else {
            let message = format!("{} does not allow ListenerSets from this namespace (allowedListeners)", meta.object);
            checked.findings.push(codes::LISTENER_SET_NOT_ALLOWED.at(&set.object, "spec.parentRef", message));
        }
        ValidatedListenerSet { meta: set, spec, checked, allowed }
    };
    naming(objects, &meta.object).into_iter().map(check).collect()
}

impl ValidatedListenerSet<'_> {
    /// Returns whether any of its listeners is served, provided that the Gateway is.
    pub(crate) fn is_accepted(&self) -> bool {
        self.allowed && !self.checked.listeners.is_empty()
    }

    /// Returns the set's status, and the set as a parent of routes. `served` is true if the Gateway is in the snapshot.
    pub(crate) fn finish(self, gateway: &Key, served: bool) -> (ObjectStatus, Parent) {
        let mut conditions = self.conditions(served);
        let ValidatedListenerSet { meta, mut checked, .. } = self;
        if !served {
            checked.sections.iter_mut().for_each(|section| section.served = false);
        }
        conditions.append(&mut checked.conditions);
        let key = (served && !checked.listeners.is_empty()).then(|| gateway.clone());
        let status = ObjectStatus { listeners: checked.statuses, ..status(meta, key, conditions) };
        (status, Parent { key: gateway.clone(), object: meta.object.clone(), sections: checked.sections })
    }

    fn conditions(&self, served: bool) -> Vec<Condition> {
        let refused = |reason, message: &str| {
            vec![condition_false("", ACCEPTED, reason, message), condition_false("", PROGRAMMED, reason, message)]
        };
        let (declared, valid) = (self.spec.listeners.len(), self.checked.listeners.len());
        if !self.allowed {
            return refused("NotAllowed", "the Gateway does not allow ListenerSets from this namespace");
        }
        if valid == 0 {
            return refused("ListenersNotValid", "no listener is valid");
        }
        if !served {
            return refused("ParentNotAccepted", "the Gateway is not served");
        }
        match declared - valid {
            0 => vec![condition_true("", ACCEPTED, "Accepted")],
            bad => vec![condition_true_with(
                "",
                ACCEPTED,
                "ListenersNotValid",
                format!("{bad} of {declared} listeners are not valid"),
            )],
        }
    }
}

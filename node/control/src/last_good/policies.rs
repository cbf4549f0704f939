//! Binds restricting RoutePolicies to retained routes and Gateways, which the compiler does not produce.
//!
//! Without this, a policy for a rejected object would be accepted while the object's retained version stayed open.

use meshgate_core::object::{Meta, ObjectChange, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind, PolicyBinding, PolicyScope, feature};
use meshgate_wire::Snapshot;

use super::{LastGood, resource};
use crate::older_versions::rollback::restricts;
use crate::publish::PendingChange;
use crate::status_store::key_of;

/// A policy's claim on a retained resource.
pub(crate) struct RetainedTarget {
    policy: Key,
    target: Key,
    section: Option<String>,
}

impl LastGood {
    /// The retained targets of the restricting policies among `changes`.
    pub(crate) fn policy_targets(&self, changes: &[ObjectChange]) -> Vec<RetainedTarget> {
        let mut found = Vec::new();
        for (object, now) in changes.iter().filter(|_| !self.resources.is_empty()) {
            let Some(Spec::RoutePolicy(policy)) = now.as_ref().map(|now| &now.spec) else { continue };
            if !restricts(policy) {
                continue;
            }
            let key_of_policy = Key::new(Kind::RoutePolicy, &object.namespace, &object.name);
            for selector in &policy.selectors {
                // An object whose labels cannot be read may be meant.
                let is_selected = |(name, meta): &(&ObjectRef, &Option<Meta>)| {
                    name.namespace == object.namespace
                        && meta.as_ref().map_or(selector.kind == name.kind, |meta| selector.selects(meta))
                };
                let selected = self.rejected.iter().filter(is_selected).filter_map(|(name, _)| key_of(name));
                let target = |target| RetainedTarget { policy: key_of_policy.clone(), target, section: None };
                found.extend(selected.filter(|key| self.has(key)).map(target));
            }
            for target in &policy.targets {
                let kind =
                    ObjectKind::ALL.iter().find(|kind| kind.name() == target.kind && kind.group() == target.group);
                let key = kind.and_then(|kind| key_of(&ObjectRef::new(*kind, &object.namespace, &target.name)));
                found.extend(key.filter(|key| self.has(key)).map(|key| RetainedTarget {
                    policy: key_of_policy.clone(),
                    target: key,
                    section: target.section.clone(),
                }));
            }
        }
        found
    }
}

impl RetainedTarget {
    /// Adds the binding to the target's version in `resources`, or else to its published one. It is never removed, so
    /// if the policy is deleted, the target responds with 500 until its own object is valid again.
    pub(crate) fn bind(self, resources: &mut Vec<PendingChange>, published: &Snapshot) {
        if !resources.iter().any(|(key, _)| *key == self.target) {
            resources.extend(resource(published, &self.target).map(|before| (self.target.clone(), Some(before))));
        }
        let section = self.section.as_deref().filter(|_| self.target.kind != Kind::Ingress);
        let add = |bindings: &mut Vec<PolicyBinding>, scope| {
            let binding = PolicyBinding { policy: self.policy.clone(), scope };
            if !bindings.contains(&binding) {
                bindings.insert(bindings.partition_point(|other| other.scope < scope), binding);
            }
        };
        let target = resources.iter_mut().find(|(key, _)| *key == self.target).and_then(|(_, now)| now.as_mut());
        match target {
            Some(Resource::Gateway(gateway)) => {
                // A listener that only the rejected version names may be any of the retained ones.
                let section = section.filter(|name| gateway.listeners.iter().any(|listener| listener.name == *name));
                let scope = if section.is_some() { PolicyScope::Listener } else { PolicyScope::Gateway };
                let listeners = gateway.listeners.iter_mut().filter(|it| section.is_none_or(|name| it.name == name));
                listeners.for_each(|listener| add(&mut listener.policies.bindings, scope));
            }
            Some(Resource::Route(route)) => {
                // A rule that only the rejected version names may be any of the retained ones.
                let rule =
                    (0..).zip(&route.rules).find(|(_, rule)| section.is_some() && rule.name.as_deref() == section);
                add(&mut route.policies, rule.map_or(PolicyScope::Route, |(index, _)| PolicyScope::Rule(index)));
                if !route.needs.contains(&feature::ROUTE_POLICIES) {
                    route.needs.push(feature::ROUTE_POLICIES);
                }
            }
            _ => {}
        }
    }
}

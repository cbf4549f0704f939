//! Keeps the `defaultPolicy` of a class in force while its GatewayParameters are deleted or invalid.
//!
//! Such a class is still served, so losing the policy would open every route that it protects. The compiler gets
//! placeholder parameters that carry only the policy's name, until they exist again or no class names them.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::Batch;
use meshgate_core::compile::ObjectChange;
use meshgate_core::intent::{GatewayParameters, Meta, Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::snapshot::{Key, Kind, PolicyScope, Resource};
use meshgate_wire::Snapshot;

use super::resource;
use crate::status_store::resource_key;

/// The default policies of GatewayParameters, and the placeholders that the compiler has for them.
#[derive(Debug, Default)]
pub(super) struct DefaultPolicies {
    /// The GatewayParameters that each class names.
    classes: BTreeMap<ObjectRef, ObjectRef>,
    /// The default policy of each GatewayParameters that exists.
    current: BTreeMap<ObjectRef, String>,
    /// The last default policy of each GatewayParameters that is gone.
    lost: BTreeMap<ObjectRef, String>,
    /// Those of `lost` that the compiler has as placeholders.
    substituted: BTreeSet<ObjectRef>,
}

fn parameters_of_class(object: &Object) -> Option<ObjectRef> {
    match &object.spec {
        Spec::GatewayClass(class) => class.parameters.as_ref()?.gateway_parameters(""),
        Spec::IngressClass(class) => class.parameters.as_ref()?.gateway_parameters(""),
        _ => None,
    }
}

/// The keys of the Gateways that a class has among `objects`.
fn gateways_of<'a>(class: &ObjectRef, objects: impl Iterator<Item = &'a Object>) -> Vec<Key> {
    if class.kind == ObjectKind::IngressClass {
        return vec![Key::new(Kind::Gateway, "", &class.name)];
    }
    let of_class = objects.filter(|it| matches!(&it.spec, Spec::Gateway(gateway) if *gateway.class == *class.name));
    of_class.filter_map(|gateway| resource_key(&gateway.meta.object)).collect()
}

/// The default policy of the class of `gateways`, as published. It is the first binding of every listener, unless a
/// more specific binding of the same policy replaced it. A Gateway's own default policy is not on the other Gateways.
fn published_policy(gateways: &[Key], published: &Snapshot) -> Option<Key> {
    let listeners = gateways.iter().flat_map(|key| match resource(published, key) {
        Some(Resource::Gateway(gateway)) => gateway.listeners,
        _ => Vec::new(),
    });
    let all: Vec<_> = listeners.map(|listener| listener.policies.bindings).collect();
    let firsts = all.iter().filter_map(|bindings| bindings.first());
    let mut defaults = firsts.filter(|it| it.scope == PolicyScope::Default).map(|it| &it.policy);
    defaults.find(|policy| all.iter().all(|bindings| bindings.iter().any(|it| it.policy == **policy))).cloned()
}

impl DefaultPolicies {
    /// Recovers from `published` the policies of the classes whose parameters are not in the first read of a term.
    pub(super) fn published(first_read: &Batch, published: &Snapshot) -> DefaultPolicies {
        let objects = || first_read.changes.iter().filter_map(|(_, now)| now.as_ref());
        let rejected =
            || first_read.refused.iter().filter(|it| it.kind == ObjectKind::Gateway).filter_map(resource_key);
        let lost = objects().filter_map(|class| {
            let parameters = parameters_of_class(class).filter(|name| objects().all(|it| it.meta.object != *name))?;
            let gateways = gateways_of(&class.meta.object, objects());
            let policy_of =
                |keys: &[Key]| published_policy(keys, published).filter(|it| it.namespace == parameters.namespace);
            let has_published = gateways.iter().any(|key| published.get(key).is_some());
            let policy = if has_published || class.meta.object.kind == ObjectKind::IngressClass {
                policy_of(&gateways)
            } else {
                // The class of a rejected Gateway is unknown, so any of them may be this one's.
                rejected().find_map(|key| policy_of(&[key]))
            }?;
            Some((parameters, policy.name.to_string()))
        });
        DefaultPolicies { lost: lost.collect(), ..DefaultPolicies::default() }
    }

    /// Takes in the changes of one pass, and adds the placeholders that appear or disappear.
    pub(super) fn follow(&mut self, changes: &mut Vec<ObjectChange>) {
        for (name, now) in changes.iter() {
            self.classes.remove(name);
            self.classes.extend(now.as_ref().and_then(parameters_of_class).map(|named| (name.clone(), named)));
            if name.kind != ObjectKind::GatewayParameters {
                continue;
            }
            self.substituted.remove(name);
            let before = self.current.remove(name);
            if let Some(Spec::GatewayParameters(parameters)) = now.as_ref().map(|now| &now.spec) {
                self.lost.remove(name);
                self.current.extend(parameters.default_policy.clone().map(|policy| (name.clone(), policy)));
            } else {
                self.lost.extend(before.map(|policy| (name.clone(), policy)));
            }
        }
        self.lost.retain(|name, policy| {
            let is_named = self.classes.values().any(|named| named == name);
            if is_named && self.substituted.insert(name.clone()) {
                changes.retain(|(changed, _)| changed != name);
                changes.push((name.clone(), Some(placeholder(name, policy))));
            } else if !is_named && self.substituted.remove(name) {
                changes.push((name.clone(), None));
            }
            is_named
        });
    }

    /// Whether the compiler's copy came from here instead of the source.
    pub(super) fn is_substituted(&self, name: &ObjectRef) -> bool {
        self.substituted.contains(name)
    }
}

fn placeholder(name: &ObjectRef, policy: &str) -> Object {
    let default_policy = Some(policy.to_owned());
    let parameters = GatewayParameters { default_policy, is_placeholder: true, ..GatewayParameters::default() };
    let meta = Meta { object: name.clone(), generation: 0, created: None, labels: BTreeMap::new() };
    Object { meta, spec: Spec::GatewayParameters(parameters) }
}

//! Keeps the `defaultPolicy` of a class in force while its GatewayParameters are deleted or invalid.
//!
//! Such a class is still served, so losing the policy would open every route that it protects. The compiler gets
//! placeholder parameters that carry only the policy's name, until they exist again or no class names them. The
//! names are published, so that the next leader can do the same.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::Batch;
use meshgate_core::compile::ObjectChange;
use meshgate_core::intent::{GatewayParameters, Meta, Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::snapshot::{ClassDefault, ExtendedChange, ExtendedResource, Extensions, Key, Kind, Resource};
use meshgate_wire::Snapshot;

use super::extended;
use crate::compat::class_defaults;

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
    /// The content of the published record, if there is one.
    record: Option<Vec<ClassDefault>>,
}

fn parameters_of_class(object: &Object) -> Option<ObjectRef> {
    match &object.spec {
        Spec::GatewayClass(class) => class.parameters.as_ref()?.gateway_parameters(""),
        Spec::IngressClass(class) => class.parameters.as_ref()?.gateway_parameters(""),
        _ => None,
    }
}

/// The key of the resource that records the default policies of all classes.
fn record_key() -> Key {
    Key::new(Kind::CLASS_DEFAULTS, "", "")
}

fn name_in_record(class: &ObjectRef) -> String {
    format!("{}/{}", class.kind.name(), class.name)
}

/// The recorded policy of these parameters or, if the class has named others since, that of the class.
fn recorded_policy(record: &[ClassDefault], class: &ObjectRef, parameters: &ObjectRef) -> Option<Key> {
    let entries = || record.iter().filter(|entry| entry.policy.namespace == parameters.namespace);
    let entry = entries().find(|entry| *entry.parameters == *parameters.name);
    entry.or_else(|| entries().find(|entry| entry.class == name_in_record(class))).map(|entry| entry.policy.clone())
}

impl DefaultPolicies {
    /// Recovers from `published` the policies of the classes whose parameters are not in the first read of a term.
    pub(super) fn published(first_read: &Batch, published: &Snapshot) -> DefaultPolicies {
        let objects = || first_read.changes.iter().filter_map(|(_, now)| now.as_ref());
        let record = extended(published, &record_key())
            .map(|resource| resource.extensions().map(|it| it.class_defaults.clone()).unwrap_or_default());
        let lost = objects().filter_map(|class| {
            let parameters = parameters_of_class(class).filter(|name| objects().all(|it| it.meta.object != *name))?;
            let policy = match &record {
                Some(record) => recorded_policy(record, &class.meta.object, &parameters),
                None => class_defaults::infer(&class.meta.object, &parameters.namespace, first_read, published),
            }?;
            Some((parameters, policy.name.to_string()))
        });
        DefaultPolicies { lost: lost.collect(), record, ..DefaultPolicies::default() }
    }

    /// The record to publish, if it has changed. A mesh has one from its first default policy on, even if that is a
    /// Gateway's own: an empty record says that no class has one.
    pub(super) fn take_record(&mut self) -> Option<ExtendedChange> {
        if self.record.is_none() && self.current.is_empty() && self.lost.is_empty() {
            return None;
        }
        let mut extensions = Extensions::default();
        for (class, parameters) in &self.classes {
            let Some(policy) = self.current.get(parameters).or_else(|| self.lost.get(parameters)) else { continue };
            let policy = Key::new(Kind::RoutePolicy, &parameters.namespace, policy);
            extensions.class_defaults.push(ClassDefault::new(
                name_in_record(class),
                parameters.name.to_string(),
                policy,
            ));
        }
        if self.record.as_ref() == Some(&extensions.class_defaults) {
            return None;
        }
        self.record = Some(extensions.class_defaults.clone());
        Some((record_key(), Some(ExtendedResource::new(Resource::Unknown, extensions))))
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

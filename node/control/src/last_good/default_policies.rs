//! Keeps the `defaultPolicy` of a class in force while its GatewayParameters are deleted or invalid.
//!
//! Such a class is still served, so losing the policy would open every route that it protects. The compiler gets
//! placeholder parameters that carry only the policy's name, until they exist again or no class names them. The
//! names are published, so that the next leader can do the same. A new class whose parameters were never read is closed,
//! and so is one whose parameters had a `nodeSelector` or a `networkPolicy`.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::manifests::Batch;
use meshgate_core::object::{GatewayParameters, Meta, Object, ObjectChange, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{ClassDefault, Key, Kind};
use meshgate_wire::Snapshot;

use super::resource;
use crate::older_versions::class_defaults;
use crate::publish::PendingChange;

/// The default policies of GatewayParameters, and the placeholders that the compiler has for them.
#[derive(Debug, Default)]
pub(super) struct DefaultPolicies {
    /// The GatewayParameters that each class names.
    classes: BTreeMap<ObjectRef, ObjectRef>,
    /// The classes that have been served, each with its last default policy if it had one.
    served: BTreeMap<ObjectRef, Option<Key>>,
    /// The GatewayParameters that exist, each with its default policy if it has one.
    current: BTreeMap<ObjectRef, Option<String>>,
    /// The last default policy of each GatewayParameters that is gone.
    lost: BTreeMap<ObjectRef, String>,
    /// Those of `lost` that the compiler has as placeholders.
    substituted: BTreeSet<ObjectRef>,
    /// The content of the published record, if there is one.
    record: Option<Vec<ClassDefault>>,
}

fn is_class(name: &ObjectRef) -> bool {
    matches!(name.kind, ObjectKind::GatewayClass | ObjectKind::IngressClass)
}

/// The name by which parameters refer to a policy. They cannot name one of another namespace, so that closes the class.
fn name_in(parameters: &ObjectRef, policy: &Key) -> String {
    if policy.namespace == parameters.namespace { &*policy.name } else { GatewayParameters::UNKNOWN_POLICY }.to_owned()
}

/// The GatewayParameters that an object names, if it is a class.
pub(crate) fn parameters_of_class(object: &Object) -> Option<ObjectRef> {
    match &object.spec {
        Spec::GatewayClass(class) => class.parameters.as_ref()?.intended_parameters_object(""),
        Spec::IngressClass(class) => class.parameters.as_ref()?.intended_parameters_object(""),
        _ => None,
    }
}

/// The class of a Gateway, or an IngressClass itself, if that has been published.
fn published_class(object: &Object, published: &Snapshot) -> Option<ObjectRef> {
    let name = &object.meta.object;
    let class = match &object.spec {
        Spec::Gateway(gateway) => ObjectRef::new(ObjectKind::GatewayClass, "", &gateway.class),
        Spec::IngressClass(_) => name.clone(),
        _ => return None,
    };
    published.get(&Key::new(Kind::Gateway, &name.namespace, &name.name)).map(|_| class)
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
    let is_theirs =
        |entry: &&ClassDefault| entry.policy.namespace == parameters.namespace && *entry.parameters == *parameters.name;
    record
        .iter()
        .find(is_theirs)
        .or_else(|| record.iter().find(|entry| entry.class == name_in_record(class)))
        .map(|entry| entry.policy.clone())
}

impl DefaultPolicies {
    /// Recovers from `published` the policies of the classes whose parameters are not in the first read of a term.
    pub(super) fn published(first_read: &Batch, published: &Snapshot) -> DefaultPolicies {
        let objects = || first_read.changes.iter().filter_map(|(_, now)| now.as_ref());
        let record = resource(published, &record_key()).map(|record| match record {
            Resource::ClassDefaults(defaults) => defaults,
            _ => Vec::new(),
        });
        let lost = objects().filter_map(|class| {
            let parameters = parameters_of_class(class).filter(|name| objects().all(|it| it.meta.object != *name))?;
            let policy = match &record {
                Some(record) => recorded_policy(record, &class.meta.object, &parameters),
                None => class_defaults::infer(&class.meta.object, &parameters.namespace, first_read, published),
            }?;
            let name = name_in(&parameters, &policy);
            Some((parameters, name))
        });
        // An earlier leader has served them, and `lost` has all that it knew.
        let served = objects().filter_map(|object| published_class(object, published)).map(|it| (it, None)).collect();
        DefaultPolicies { lost: lost.collect(), served, record, ..DefaultPolicies::default() }
    }

    /// The record to publish, if it has changed. A mesh has one from its first default policy on, even if that is a
    /// Gateway's own: an empty record says that no class has one.
    pub(super) fn take_record(&mut self) -> Option<PendingChange> {
        if self.record.is_none() && self.current.values().all(Option::is_none) && self.lost.is_empty() {
            return None;
        }
        let mut defaults = Vec::new();
        for (class, parameters) in &self.classes {
            let Some(policy) = self.policy_of(parameters) else { continue };
            defaults.push(ClassDefault::new(name_in_record(class), parameters.name.to_string(), policy));
        }
        if self.record.as_ref() == Some(&defaults) {
            return None;
        }
        self.record = Some(defaults.clone());
        Some((record_key(), Some(Resource::ClassDefaults(defaults))))
    }

    fn policy_of(&self, parameters: &ObjectRef) -> Option<Key> {
        let name = self.current.get(parameters).map_or_else(|| self.lost.get(parameters), Option::as_ref)?;
        Some(Key::new(Kind::RoutePolicy, &parameters.namespace, name))
    }

    /// Gives the parameters that a class names in vain the last policy of that class. If it is new, that is unknown.
    fn keep_policies_of_classes(&mut self, changes: &[ObjectChange]) {
        for (class, parameters) in self.classes.iter().filter(|(_, named)| !self.current.contains_key(*named)) {
            let kept = match self.served.get(class) {
                Some(Some(policy)) => name_in(parameters, policy),
                Some(None) => continue,
                None => GatewayParameters::UNKNOWN_POLICY.to_owned(),
            };
            self.lost.entry(parameters.clone()).or_insert(kept);
        }
        for (class, now) in changes.iter().filter(|(name, _)| is_class(name)) {
            match now {
                Some(_) => self.served.insert(class.clone(), None),
                None => self.served.remove(class),
            };
        }
        for (class, parameters) in &self.classes {
            self.served.insert(class.clone(), self.policy_of(parameters));
        }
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
            let before = self.current.remove(name).flatten();
            if let Some(Object { spec: Spec::GatewayParameters(parameters), .. }) = now {
                self.lost.remove(name);
                let closed = parameters.confines_gateways().then(|| GatewayParameters::UNKNOWN_POLICY.to_owned());
                self.current.insert(name.clone(), closed.or_else(|| parameters.default_policy.clone()));
            } else {
                self.lost.extend(before.map(|policy| (name.clone(), policy)));
            }
        }
        self.keep_policies_of_classes(changes);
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
    let mut parameters = GatewayParameters::default();
    parameters.default_policy = Some(policy.to_owned());
    parameters.is_placeholder = true;
    Object::new(Meta::new(name.clone()), Spec::GatewayParameters(Box::new(parameters)))
}

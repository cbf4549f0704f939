//! The released input, output and queries of the compiler.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::object_kind::ObjectKind;
use super::objects::{Finding, Object, ObjectRef, ObjectRejection};
use super::resource_conversion::current_route;
use super::resource_extensions::{ExtendedChange, Extensions};
use super::resources::{Resource, Route};
use crate::collections::HashMap;
use crate::compile::codes::Code;
use crate::compile::{
    self, Compiler, Condition, ObjectDetail, ParentStatus, PolicySummary, RouteSocket, ServiceRequirements,
};
use crate::snapshot::Key;
use crate::{object, resource};

pub type ObjectChange = (ObjectRef, Option<Object>);
pub type RejectionChange = (ObjectRef, Option<ObjectRejection>);

/// The status of an object that meshgate manages, in Gateway API terms.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectStatus {
    pub object: ObjectRef,
    pub generation: u64,
    pub key: Option<Key>,
    pub gateway: Option<Key>,
    pub asks: Option<ServiceRequirements>,
    pub conditions: Vec<Condition>,
    pub listeners: Vec<ListenerStatus>,
    pub attached_sets: u32,
    pub parents: Vec<ParentStatus>,
    pub features: &'static [&'static str],
}

/// The status of a listener, without its conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerStatus {
    pub name: String,
    pub port: u16,
    pub kinds: Vec<ObjectKind>,
    pub attached: u32,
}

/// The differences that one call of [`Compiler::apply`] made. The first call returns the complete state; a caller that
/// needs it later must accumulate the differences.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Compiled {
    pub resources: Vec<(Key, Option<Resource>)>,
    pub findings: Vec<(ObjectRef, Vec<Finding>)>,
    pub statuses: Vec<(ObjectRef, Option<Arc<ObjectStatus>>)>,
}

impl ObjectStatus {
    pub fn to_current(&self) -> object::ObjectStatus {
        let listener = |old: ListenerStatus| object::ListenerStatus {
            name: old.name,
            port: old.port,
            attached: old.attached,
            kinds: old.kinds.into_iter().map(ObjectKind::to_current).collect(),
            ..Default::default()
        };
        let old = self.clone();
        object::ObjectStatus {
            key: old.key,
            gateway: old.gateway,
            conditions: old.conditions,
            attached_sets: old.attached_sets,
            parents: old.parents,
            features: old.features,
            service_requirements: old.asks,
            listeners: old.listeners.into_iter().map(listener).collect(),
            ..object::ObjectStatus::new(old.object.to_current(), old.generation)
        }
    }
}

#[doc(hidden)]
impl object::ObjectStatus {
    /// `None` for a kind that 0.3.0 does not read.
    pub fn to_released(&self) -> Option<ObjectStatus> {
        let listener = |new: object::ListenerStatus| ListenerStatus {
            name: new.name,
            port: new.port,
            attached: new.attached,
            kinds: new.kinds.into_iter().filter_map(object::ObjectKind::to_released).collect(),
        };
        let new = self.clone();
        Some(ObjectStatus {
            object: new.object.to_released()?,
            generation: new.generation,
            key: new.key,
            gateway: new.gateway,
            conditions: new.conditions,
            attached_sets: new.attached_sets,
            parents: new.parents,
            features: new.features,
            asks: new.service_requirements,
            listeners: new.listeners.into_iter().map(listener).collect(),
        })
    }
}

#[doc(hidden)]
impl Compiler {
    pub fn apply(&mut self, changes: Vec<ObjectChange>) -> Compiled {
        self.apply_all(changes, Vec::new())
    }

    pub fn apply_all(&mut self, changes: Vec<ObjectChange>, refused: Vec<RejectionChange>) -> Compiled {
        let output = self.compile(
            current_changes(&changes, Object::to_current),
            current_changes(&refused, ObjectRejection::to_current),
        );
        Compiled {
            resources: output.resources.into_iter().map(|(key, resource)| (key, resource.as_ref().map(bare))).collect(),
            findings: released_entries(output.findings, |all| all.iter().map(object::Finding::to_released).collect()),
            statuses: released_entries(output.statuses, |status| status?.to_released().map(Arc::new)),
        }
    }

    pub fn resources(&self) -> &HashMap<Key, Resource> {
        let convert =
            || self.compiled_resources().iter().map(|(key, resource)| (key.clone(), bare(resource))).collect();
        self.released.resources.get_or_init(convert)
    }

    /// Adds their extensions to resources that this compiler has just returned.
    pub fn with_extensions(&self, resources: impl IntoIterator<Item = (Key, Option<Resource>)>) -> Vec<ExtendedChange> {
        let extended = resources.into_iter().map(|(key, resource)| {
            let complete = self.compiled_resources().get(&key).map(resource::Resource::to_released);
            let complete = complete.filter(|complete| complete.extensions().is_some());
            (key, resource.map(|resource| complete.unwrap_or_else(|| resource.into())))
        });
        extended.collect()
    }

    pub fn into_objects(self) -> (Vec<ObjectChange>, Vec<RejectionChange>) {
        let (objects, rejections) = self.into_input();
        (released_entries(objects, |it| it?.to_released()), released_entries(rejections, |it| Some(it?.to_released())))
    }

    pub fn may_enroll(&self, changes: &[ObjectChange]) -> bool {
        self.may_enroll_namespace(&current_changes(changes, Object::to_current))
    }

    pub fn declared_names(&self, kind: ObjectKind) -> BTreeSet<&ObjectRef> {
        self.released_names(self.names_of(kind.to_current()))
    }

    pub fn users_of(&self, name: &ObjectRef) -> BTreeSet<&ObjectRef> {
        self.released_names(self.referrers_of(&name.to_current()))
    }

    fn released_names(&self, names: BTreeSet<&object::ObjectRef>) -> BTreeSet<&ObjectRef> {
        let known = self.released.names.get_or_init(|| {
            let all = ObjectKind::ALL.iter().flat_map(|kind| self.names_of(kind.to_current()));
            all.filter_map(object::ObjectRef::to_released).collect()
        });
        names.into_iter().filter_map(|name| known.get(&name.to_released()?)).collect()
    }

    pub fn policies_for(&self, name: &ObjectRef) -> BTreeSet<ObjectRef> {
        self.policies_of(&name.to_current()).iter().filter_map(object::ObjectRef::to_released).collect()
    }

    pub fn is_declared(&self, name: &ObjectRef) -> bool {
        self.declares(&name.to_current())
    }

    pub fn details_of(&self, name: &ObjectRef) -> Vec<ObjectDetail> {
        self.details(&name.to_current())
    }

    pub fn policy_summary(&self, name: &ObjectRef) -> PolicySummary {
        self.summarize_policy(&name.to_current())
    }

    pub fn accepting_ancestors(&self, name: &ObjectRef) -> Vec<String> {
        self.ancestors_that_accept(&name.to_current())
    }

    pub fn why_not_served(&self, name: &ObjectRef) -> Option<String> {
        self.reason_not_served(&name.to_current())
    }

    pub fn sockets_of(&self, name: &ObjectRef) -> Vec<RouteSocket> {
        self.sockets(&name.to_current())
    }

    pub fn route_problems(&self, name: &ObjectRef) -> Vec<String> {
        self.problems_of_route(&name.to_current())
    }
}

/// The released resource alone. It is closed if its extensions have a restriction.
fn bare(resource: &resource::Resource) -> Resource {
    resource.to_released().without_extensions()
}

fn current_changes<T, U>(
    changes: &[(ObjectRef, Option<T>)],
    convert: fn(&T) -> U,
) -> Vec<(object::ObjectRef, Option<U>)> {
    changes.iter().map(|(name, value)| (name.to_current(), value.as_ref().map(convert))).collect()
}

/// Leaves out the objects of kinds that 0.3.0 does not read.
fn released_entries<T, U>(entries: Vec<(object::ObjectRef, T)>, convert: fn(T) -> U) -> Vec<(ObjectRef, U)> {
    entries.into_iter().filter_map(|(name, value)| Some((name.to_released()?, convert(value)))).collect()
}

#[doc(hidden)]
impl PolicySummary {
    pub fn kinds() -> impl Iterator<Item = ObjectKind> {
        ObjectKind::ALL.iter().copied().filter(|kind| kind.to_current().is_policy())
    }
}

#[doc(hidden)]
impl Code {
    pub fn finding(&self, message: impl Into<String>) -> Finding {
        self.to_finding(message).to_released()
    }
}

pub fn served_name(object: &ObjectRef, name: &str) -> String {
    compile::served_listener_name(&object.to_current(), name)
}

pub fn is_for_older_peers(route: &Route) -> bool {
    current_route(route.clone(), Extensions::default()).is_for_older_peers()
}

pub fn restore_certificates(object: &ObjectRef, published: impl Fn(&Key) -> Option<Resource>) -> Option<Object> {
    compile::restore_certificate_object(&object.to_current(), |key| Some(published(key)?.to_current()))?.to_released()
}

//! Infers the default policy of a class from a snapshot of 0.2.0, which does not record it.
//!
//! A default policy that all Gateways of the class have as their own looks the same. It is then applied to the class,
//! because the alternative could drop a restriction.

use meshgate_api::manifests::Batch;
use meshgate_core::object::{Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind, PolicyScope};
use meshgate_wire::{Snapshot, decode_resource};

use crate::status_store::key_of;

/// The default policy of a class whose parameters were in `namespace`, as its published listeners show it.
pub(crate) fn infer(class: &ObjectRef, namespace: &str, first_read: &Batch, published: &Snapshot) -> Option<Key> {
    let gateways = gateways_of(class, first_read.changes.iter().filter_map(|(_, now)| now.as_ref()));
    let policy_of = |keys: &[Key]| published_policy(keys, published).filter(|policy| *policy.namespace == *namespace);
    if class.kind == ObjectKind::IngressClass || gateways.iter().any(|key| published.get(key).is_some()) {
        return policy_of(&gateways);
    }
    // The class of a rejected Gateway is unknown, so any of them may be this one's.
    let rejected = first_read.refused.iter().filter(|object| object.kind == ObjectKind::Gateway);
    rejected.filter_map(key_of).find_map(|key| policy_of(&[key]))
}

/// The keys of the Gateways that a class has among `objects`.
fn gateways_of<'a>(class: &ObjectRef, objects: impl Iterator<Item = &'a Object>) -> Vec<Key> {
    if class.kind == ObjectKind::IngressClass {
        return vec![Key::new(Kind::Gateway, "", &class.name)];
    }
    let of_class = objects.filter(|it| matches!(&it.spec, Spec::Gateway(gateway) if *gateway.class == *class.name));
    of_class.filter_map(|gateway| key_of(&gateway.meta.object)).collect()
}

/// The default policy of the class of `gateways`, as published. It is the first binding of every listener, unless a
/// more specific binding of the same policy replaced it. A Gateway's own default policy is not on the other Gateways.
fn published_policy(gateways: &[Key], published: &Snapshot) -> Option<Key> {
    let listeners =
        gateways.iter().flat_map(|key| match published.get(key).map(|leaf| decode_resource(key.kind, &leaf.value)) {
            Some(Ok(Resource::Gateway(gateway))) => gateway.listeners,
            _ => Vec::new(),
        });
    let all: Vec<_> = listeners.map(|listener| listener.policies.bindings).collect();
    let firsts = all.iter().filter_map(|bindings| bindings.first());
    let mut defaults = firsts.filter(|it| it.scope == PolicyScope::Default).map(|it| &it.policy);
    defaults.find(|policy| all.iter().all(|bindings| bindings.iter().any(|it| it.policy == **policy))).cloned()
}

//! What an earlier leader published of objects that are refused when this one first reads them, and of what depends on
//! them: it stays until they are good again, or gone.

mod ingress;

use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::Batch;
use meshgate_core::compile::{Change, is_for_older_peers, recall};
use meshgate_core::intent::{Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::snapshot::{Key, Kind, Resource};
use meshgate_wire::{Snapshot, decode};

use crate::status_store::resource_key;
use ingress::Secrets;

/// Resources as they were published.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// Each with the refused object that is the reason.
    resources: BTreeMap<Key, ObjectRef>,
    /// Objects that the compiler has as they were published.
    recalled: BTreeSet<ObjectRef>,
    /// The Secrets of Ingresses among them.
    secrets: Secrets,
    /// Ingresses that were kept as they were made for older peers.
    older: Vec<Key>,
}

fn resource(published: &Snapshot, key: &Key) -> Option<Resource> {
    decode(key.kind, &published.get(key)?.value).ok()
}

/// The refused parameters that a Gateway refers to itself, if any: without them it would not be served.
fn refused_parameters(refused: &BTreeSet<ObjectRef>, gateway: &Object) -> Option<ObjectRef> {
    let Spec::Gateway(spec) = &gateway.spec else { return None };
    let name = &spec.parameters.as_ref()?.name;
    let parameters = ObjectRef::new(ObjectKind::GatewayParameters, &gateway.meta.object.namespace, name);
    refused.contains(&parameters).then_some(parameters)
}

impl Kept {
    /// Looks at the first read of a term, and recalls what was published of refused Secrets and ConfigMaps, and of the
    /// TLS of refused Ingresses.
    pub(super) fn first(batch: &mut Batch, published: &Snapshot) -> Kept {
        let mut kept = Kept::default();
        let mut gateways: BTreeMap<Key, ObjectRef> = BTreeMap::new();
        for (object, now) in &batch.changes {
            let because = now.as_ref().and_then(|gateway| refused_parameters(&batch.refused, gateway));
            gateways.extend(resource_key(object).zip(because));
        }
        for object in &batch.refused {
            if let Some(was) = recall(object, |key| resource(published, key)) {
                batch.changes.push((object.clone(), Some(was)));
                kept.recalled.insert(object.clone());
            }
            let Some(key) = resource_key(object) else { continue };
            if key.kind == Kind::Gateway {
                gateways.insert(key.clone(), object.clone());
            }
            if key.kind == Kind::Ingress
                && matches!(resource(published, &key), Some(Resource::Route(route)) if is_for_older_peers(&route))
            {
                kept.older.push(key.clone());
            }
            kept.resources.insert(key, object.clone());
        }
        for stand_in in ingress::stand_ins(batch, published) {
            kept.secrets.keep_for(&stand_in, published);
            kept.recalled.insert(stand_in.meta.object.clone());
            batch.changes.push((stand_in.meta.object.clone(), Some(stand_in)));
        }
        if !gateways.is_empty() {
            kept.depend(&gateways, published);
        }
        kept
    }

    /// Keeps Gateways, what their listeners refer to, and their routes.
    fn depend(&mut self, gateways: &BTreeMap<Key, ObjectRef>, published: &Snapshot) {
        let mut keep = |key: &Key, because: &ObjectRef| {
            self.resources.entry(key.clone()).or_insert_with(|| because.clone());
        };
        for (key, _) in published.iter() {
            match resource(published, key) {
                Some(Resource::Gateway(gateway)) => {
                    let Some(because) = gateways.get(key) else { continue };
                    keep(key, because);
                    gateway.references().for_each(|key| keep(key, because));
                }
                Some(Resource::Route(route)) => {
                    let because = route.attachments.iter().find_map(|one| gateways.get(&one.gateway));
                    because.into_iter().for_each(|because| keep(key, because));
                }
                _ => {}
            }
        }
    }

    /// Lets go, and returns, what there is no reason any more to keep; adds to `changes` the recalled objects that come and go.
    pub(super) fn free(&mut self, refused: &BTreeSet<ObjectRef>, changes: &mut Vec<Change>) -> Vec<Key> {
        for object in self.recalled.extract_if(.., |object| !refused.contains(object)) {
            // Else it is good again.
            if !changes.iter().any(|(changed, _)| *changed == object) {
                changes.push((object, None));
            }
        }
        self.secrets.follow(refused, changes);
        if self.resources.is_empty() {
            return Vec::new();
        }
        let gone = changes.iter().filter(|(_, object)| object.is_none());
        let gone: BTreeSet<Key> = gone.filter_map(|(object, _)| resource_key(object)).collect();
        let free = |key: &Key, because: &mut ObjectRef| gone.contains(key) || !refused.contains(because);
        self.resources.extract_if(.., free).map(|(key, _)| key).collect()
    }

    /// Gives compiled routes their places on kept Gateways back, and lets stay what only those need.
    pub(super) fn complete(&self, resources: &mut Vec<(Key, Option<Resource>)>, published: &Snapshot) {
        resources.retain_mut(|(key, now)| {
            if !self.has(key) || key.kind == Kind::Gateway {
                return true;
            }
            let Some(Resource::Route(mut before)) = resource(published, key) else { return now.is_some() };
            let elsewhere: Vec<Key> = match now {
                Some(Resource::Route(route)) => route.attachments.iter().map(|one| one.gateway.clone()).collect(),
                _ => Vec::new(),
            };
            before.attachments.retain(|one| self.has(&one.gateway) && !elsewhere.contains(&one.gateway));
            match now {
                Some(Resource::Route(route)) => route.attachments.append(&mut before.attachments),
                _ if before.attachments.is_empty() => {}
                _ => *now = Some(Resource::Route(before)),
            }
            true
        });
    }

    /// Is it kept as it was published?
    pub(super) fn has(&self, key: &Key) -> bool {
        self.resources.contains_key(key)
    }

    /// Does a kept Ingress need the listeners that are made for older peers?
    pub(super) fn is_for_older_peers(&self) -> bool {
        self.older.iter().any(|key| self.has(key))
    }

    /// Is it in the compiler as it was published, and not as it was read?
    pub(super) fn is_recalled(&self, object: &ObjectRef) -> bool {
        self.recalled.contains(object) || self.secrets.stands_in(object)
    }
}

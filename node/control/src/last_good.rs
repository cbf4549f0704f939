//! Last known good resources across a change of leader.
//!
//! A new leader has no earlier version of an object that is already invalid when it first reads it. It therefore
//! retains what the previous leader published for that object and its dependents, until the object is fixed or deleted.

mod default_policies;
mod ingress;
mod needs;
mod policies;

use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::manifests::Batch;
use meshgate_core::compile::{Compiler, restore_certificate_object};
use meshgate_core::object::{Meta, Object, ObjectChange, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind};
use meshgate_wire::{Snapshot, decode_resource};

use crate::publish::PendingChange;
use crate::status_store::key_of;
use default_policies::DefaultPolicies;
pub(crate) use default_policies::parameters_of_class;
use ingress::RetainedSecrets;

/// Resources that stay as the previous leader published them.
#[derive(Debug, Default)]
pub(super) struct LastGood {
    /// Each retained resource, with the rejected object that causes its retention.
    resources: BTreeMap<Key, ObjectRef>,
    /// The objects that were rejected at first, with their metadata if that could be read.
    rejected: BTreeMap<ObjectRef, Option<Meta>>,
    /// Objects that the compiler received as reconstructed from the published snapshot.
    recalled: BTreeSet<ObjectRef>,
    /// The Secrets of the reconstructed Ingresses.
    secrets: RetainedSecrets,
    /// Retained Ingresses that were compiled for older peers.
    older: Vec<Key>,
    /// The CA bundles by which each retained Gateway verifies clients.
    client_bundles: BTreeMap<Key, BTreeSet<Key>>,
    /// Whether any of the `client_bundles` had revocation lists when they were last read.
    has_revocation_lists: bool,
    /// The default policies of classes, which outlive their GatewayParameters.
    default_policies: DefaultPolicies,
}

/// A published resource in the form in which it can be published again.
pub(crate) fn resource(published: &Snapshot, key: &Key) -> Option<Resource> {
    decode_resource(key.kind, &published.get(key)?.value).ok()
}

/// Whether the resource is a CA bundle with revocation lists.
fn has_revocations(resource: Option<&Resource>) -> bool {
    matches!(resource, Some(Resource::TrustBundle(bundle)) if !bundle.revocations.is_empty())
}

/// The rejected GatewayParameters that a Gateway references directly, if any. The Gateway cannot be served without
/// them.
fn refused_parameters(refused: &BTreeSet<ObjectRef>, gateway: &Object) -> Option<ObjectRef> {
    let Spec::Gateway(spec) = &gateway.spec else { return None };
    let name = &spec.parameters.as_ref()?.name;
    let parameters = ObjectRef::new(ObjectKind::GatewayParameters, &gateway.meta.object.namespace, name);
    refused.contains(&parameters).then_some(parameters)
}

impl LastGood {
    /// Inspects the first read of a term. Adds to `batch` the published versions of rejected Secrets and ConfigMaps,
    /// and the published TLS settings of rejected Ingresses.
    pub(super) fn from_first_read(batch: &mut Batch, published: &Snapshot) -> LastGood {
        let mut kept = LastGood::default();
        let mut gateways: BTreeMap<Key, ObjectRef> = BTreeMap::new();
        for (object, now) in &batch.changes {
            let because = now.as_ref().and_then(|gateway| refused_parameters(&batch.refused, gateway));
            gateways.extend(key_of(object).zip(because));
        }
        let drafts = batch.refusals.iter().filter_map(|(name, refusal)| Some((name, refusal.as_ref()?.draft.as_ref())));
        kept.rejected = drafts.map(|(name, draft)| (name.clone(), draft.map(|draft| draft.meta.clone()))).collect();
        for object in &batch.refused {
            if let Some(was) = restore_certificate_object(object, |key| resource(published, key)) {
                batch.changes.push((object.clone(), Some(was)));
                kept.recalled.insert(object.clone());
            }
            let Some(key) = key_of(object) else { continue };
            if key.kind == Kind::Gateway {
                gateways.insert(key.clone(), object.clone());
            }
            if key.kind == Kind::Ingress
                && matches!(resource(published, &key), Some(Resource::Route(route)) if route.is_for_older_peers())
            {
                kept.older.push(key.clone());
            }
            kept.resources.insert(key, object.clone());
        }
        for stand_in in ingress::placeholders(batch, published) {
            kept.secrets.keep_for(&stand_in, published);
            kept.recalled.insert(stand_in.meta.object.clone());
            batch.changes.push((stand_in.meta.object.clone(), Some(stand_in)));
        }
        kept.default_policies = DefaultPolicies::published(batch, published);
        if !gateways.is_empty() {
            kept.retain_dependents(&gateways, published);
        }
        kept
    }

    /// Retains `gateways`, their routes, and the resources that their listeners reference.
    fn retain_dependents(&mut self, gateways: &BTreeMap<Key, ObjectRef>, published: &Snapshot) {
        let mut keep = |key: &Key, because: &ObjectRef| {
            self.resources.entry(key.clone()).or_insert_with(|| because.clone());
        };
        for (key, _) in published.iter() {
            match resource(published, key) {
                Some(Resource::Gateway(gateway)) => {
                    let Some(because) = gateways.get(key) else { continue };
                    keep(key, because);
                    gateway.references().for_each(|key| keep(key, because));
                    let clients = gateway.listeners.iter().filter_map(|listener| listener.clients.as_ref());
                    self.client_bundles.insert(key.clone(), clients.flat_map(|it| &it.trust).cloned().collect());
                }
                Some(Resource::Route(route)) => {
                    let because = route.attachments.iter().find_map(|one| gateways.get(&one.gateway));
                    because.into_iter().for_each(|because| keep(key, because));
                }
                _ => {}
            }
        }
    }

    /// Releases and returns the resources that no longer need to be retained. Adds to `changes` the reconstructed
    /// objects that appear or disappear.
    pub(super) fn release(&mut self, refused: &BTreeSet<ObjectRef>, changes: &mut Vec<ObjectChange>) -> Vec<Key> {
        for object in self.recalled.extract_if(.., |object| !refused.contains(object)) {
            // If it is among the changes, it has been fixed.
            if !changes.iter().any(|(changed, _)| *changed == object) {
                changes.push((object, None));
            }
        }
        self.rejected.retain(|object, _| refused.contains(object));
        self.secrets.follow(refused, changes);
        self.default_policies.follow(changes);
        if self.resources.is_empty() {
            return Vec::new();
        }
        let gone = changes.iter().filter(|(_, object)| object.is_none());
        let gone: BTreeSet<Key> = gone.filter_map(|(object, _)| key_of(object)).collect();
        let free = |key: &Key, because: &mut ObjectRef| gone.contains(key) || !refused.contains(because);
        self.resources.extract_if(.., free).map(|(key, _)| key).collect()
    }

    /// Restores the attachments of compiled routes to retained Gateways, and cancels the deletion of resources that
    /// only those Gateways need.
    pub(super) fn restore_attachments(&self, resources: &mut Vec<PendingChange>, published: &Snapshot) {
        resources.retain_mut(|(key, now)| {
            if !self.has(key) || key.kind == Kind::Gateway {
                return true;
            }
            let Some(mut retained) = resource(published, key) else { return now.is_some() };
            let Resource::Route(before) = &mut retained else { return now.is_some() };
            let elsewhere: Vec<Key> = match now.as_mut() {
                Some(Resource::Route(route)) => route.attachments.iter().map(|one| one.gateway.clone()).collect(),
                _ => Vec::new(),
            };
            before.attachments.retain(|one| self.has(&one.gateway) && !elsewhere.contains(&one.gateway));
            match now.as_mut() {
                _ if before.attachments.is_empty() => {}
                Some(Resource::Route(route)) => route.attachments.append(&mut before.attachments),
                _ => *now = Some(retained),
            }
            true
        });
    }

    /// The resource that tells the next leader the default policies of the classes, if it has changed.
    pub(super) fn take_class_defaults(&mut self) -> Option<PendingChange> {
        self.default_policies.take_record()
    }

    /// Whether the resource is retained in its published version.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.resources.contains_key(key)
    }

    /// The current CA bundles by which retained Gateways verify clients. They are not retained, because a revocation must
    /// apply at once. A bundle that is no longer read is `None`, which closes its listeners.
    pub(super) fn read_client_bundles(&mut self, compiler: &Compiler) -> Vec<PendingChange> {
        let retained = self.client_bundles.iter().filter(|(gateway, _)| self.has(gateway));
        let keys = retained.flat_map(|(_, bundles)| bundles);
        let bundles: Vec<PendingChange> = keys.map(|key| (key.clone(), compiler.trust_bundle(key))).collect();
        self.has_revocation_lists = bundles.iter().any(|(_, bundle)| has_revocations(bundle.as_ref()));
        bundles
    }

    /// Whether a retained Gateway checks client certificates against revocation lists.
    pub(super) fn has_revocation_lists(&self) -> bool {
        self.has_revocation_lists
    }

    /// Whether a retained Ingress needs the listeners that are generated for older peers.
    pub(super) fn is_for_older_peers(&self) -> bool {
        self.older.iter().any(|key| self.has(key))
    }

    /// Whether the compiler has the reconstructed version of the object instead of the source's.
    pub(super) fn is_recalled(&self, object: &ObjectRef) -> bool {
        self.recalled.contains(object)
            || self.secrets.is_substituted(object)
            || self.default_policies.is_substituted(object)
    }
}

//! The compiled resources together with their extensions.

use super::{Compiler, Delta, Key, Resource};
use crate::compile::AmbientMode;
use crate::compile::gateway::parameters;
use crate::intent::ObjectKind;
use crate::snapshot::{ExtendedChange, ExtendedResource, Extensions, Kind};

impl Compiler {
    /// Adds their extensions to resources that this compiler has just returned. Without this step, a resource whose
    /// extensions have a restriction is [closed](ExtendedResource::without_extensions).
    pub fn with_extensions(&self, resources: impl IntoIterator<Item = (Key, Option<Resource>)>) -> Vec<ExtendedChange> {
        let extended = resources.into_iter().map(|(key, resource)| {
            let resource = resource.map(|resource| self.extended.get(&key).cloned().unwrap_or_else(|| resource.into()));
            (key, resource)
        });
        extended.collect()
    }

    /// Updates the extensions of the Gateways that changed or, with `all`, of every Gateway.
    pub(super) fn extend_gateways(&mut self, all: bool, delta: &mut Delta) {
        let mut keys: Vec<Key> = delta.before.keys().filter(|key| key.kind == Kind::Gateway).cloned().collect();
        if all {
            let gateways = self.world.objects.of(ObjectKind::Gateway).map(|gateway| &gateway.meta.object);
            keys.extend(gateways.map(|name| Key::new(Kind::Gateway, &name.namespace, &name.name)));
            keys.extend(self.world.classes.keys().cloned());
        }
        for key in keys {
            let trusted_hops = parameters::trusted_hops(&self.world.objects, &key);
            let replaces_nginx = self.world.classes.get(&key).is_some_and(|class| class.is_migrated);
            let log_fields = parameters::log_fields(&self.world.objects, &key);
            let moved_hosts = parameters::moved_hosts(&self.world.objects, &key);
            let network_identity = self.update_network_identity(&key);
            let node_selector = parameters::node_selector(&self.world.objects, &key);
            let extensions = Extensions {
                trusted_hops,
                log_fields,
                replaces_nginx,
                moved_hosts,
                network_identity,
                node_selector,
                ..Extensions::default()
            };
            self.extend(delta, &key, extensions);
        }
    }

    /// Updates the extensions of an Ingress whose route has just been stored. Does nothing for another route.
    pub(super) fn extend_ingress(&mut self, key: &Key, delta: &mut Delta) {
        if let Some(unit) = self.units.get(key).filter(|_| key.kind == Kind::Ingress) {
            self.extend(delta, key, Extensions { ingress: unit.behavior.clone(), ..Extensions::default() });
        }
    }

    /// Replaces the extensions of a resource that is stored already.
    fn extend(&mut self, delta: &mut Delta, key: &Key, extensions: Extensions) {
        let is_extended = extensions != Extensions::default() || self.extended.contains_key(key);
        if let Some(resource) = self.resources.get(key).filter(|_| is_extended).cloned() {
            self.put_extensions(delta, key, resource, extensions);
        }
    }

    /// Like [`Self::put`], with extensions that are published only if there can be an ambient mesh.
    pub(super) fn put_for_ambient(&mut self, delta: &mut Delta, key: Key, compiled: Option<(Resource, Extensions)>) {
        let resource = compiled.map(|(resource, extensions)| match self.settings.ambient {
            AmbientMode::Disabled => resource,
            _ => self.put_extensions(delta, &key, resource, extensions),
        });
        self.put(delta, key, resource);
    }

    /// Records the extensions of a resource. Returns the resource without them, for [`Self::put`].
    pub(super) fn put_extensions(
        &mut self,
        delta: &mut Delta,
        key: &Key,
        resource: Resource,
        extensions: Extensions,
    ) -> Resource {
        let now = ExtendedResource::new(resource, extensions);
        let before = match now.extensions() {
            Some(_) => self.extended.insert(key.clone(), now.clone()),
            None => self.extended.remove(key),
        };
        if before.as_ref() != self.extended.get(key) {
            delta.extended.insert(key.clone());
        }
        now.without_extensions()
    }
}

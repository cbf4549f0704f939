//! Applies the effects of a changed Ingress on shared state: the TLS hosts of its class (`spec.tls`) and the protocol
//! of its Services (`backend-protocol`). This runs first, because it decides which other routes and Ingresses must be
//! recompiled.

use std::collections::BTreeSet;

use super::{Compiler, Delta, Dirty, Key, ObjectKind, ObjectRef, World, certificates, made_from, routes};
use crate::compile::incremental::dirty::{past_aliases, uses_backends};
use crate::compile::ingress_class::members::{self, gateway_key, member};
use crate::compile::ingress_class::tls_hosts;
use crate::snapshot::HostPattern;

impl Compiler {
    /// Updates the shared state from the dirty Ingresses, and marks the objects that this affects as dirty.
    pub(super) fn update_ingress_state(&mut self, dirty: &mut Dirty, delta: &mut Delta) {
        let is_ingress = |name: &&ObjectRef| name.kind == ObjectKind::Ingress;
        let changed: Vec<Key> = dirty.units.iter().filter(is_ingress).map(routes::key).collect();
        if dirty.all || changed.is_empty() {
            return;
        }
        let World { objects, classes, policies, .. } = &mut self.world;
        let mut secrets = BTreeSet::new();
        for key in changed {
            let ingress = member(objects, &key);
            let of = ingress.and_then(|ingress| members::class_of(objects, ingress).ok()).map(gateway_key);
            let ingress = ingress.filter(|_| of.as_ref().is_some_and(|of| classes.contains_key(of)));
            for (gateway, class) in classes.iter_mut() {
                let here = ingress.filter(|_| of.as_ref() == Some(gateway));
                class.tls.set(&key, here.map(|ingress| tls_hosts::claims(objects, ingress)).unwrap_or_default());
            }
            let (services, bundles) = policies.update_ingress(objects, &key, ingress);
            secrets.extend(bundles);
            for Key { namespace, name, .. } in services {
                let service = ObjectRef { kind: ObjectKind::Service, namespace, name };
                dirty.mark(past_aliases(objects, objects.referrers.of(&service)).filter(|name| uses_backends(name)));
                dirty.standalone.insert(service);
            }
        }
        secrets.extend(self.resolve_tls_hosts(dirty, delta));
        self.publish_secrets(secrets, delta);
    }

    /// Resolves the TLS hosts whose claims changed. Returns their old and new certificates.
    fn resolve_tls_hosts(&mut self, dirty: &mut Dirty, delta: &mut Delta) -> Vec<Key> {
        let mut hosts = Vec::new();
        for (key, class) in &mut self.world.classes {
            let was_empty = class.tls.is_empty();
            let outcome = class.tls.resolve(key);
            // The class gains or loses its HTTPS port, which can change the ports of other Gateways.
            // For older peers, its TLS hosts are listeners.
            if class.tls.is_empty() != was_empty || (self.world.older_peers && !outcome.resources.is_empty()) {
                dirty.classes.insert(key.clone());
            }
            // Rules that match every host do not depend on which specific TLS hosts exist.
            let near = outcome.hosts.iter().flat_map(|host| match host {
                HostPattern::Any => self.ingresses_by_host.overlapping(host),
                _ => self.ingresses_by_host.overlapping_named(host),
            });
            dirty.units.extend(near.flatten().chain(&outcome.claimants).filter_map(made_from));
            if class.serves_tls() && !self.world.older_peers {
                hosts.extend(outcome.resources);
            }
        }
        let mut certificates = Vec::new();
        for (key, host) in hosts {
            let both = self.resources.get(&key).into_iter().chain(&host);
            certificates.extend(both.flat_map(certificates::referred_by).cloned());
            self.put(delta, key, host);
        }
        certificates
    }

    /// Publishes those of the given certificates and CA bundles that are referenced, and removes the others.
    pub(super) fn publish_secrets(&mut self, keys: BTreeSet<Key>, delta: &mut Delta) {
        for key in keys {
            let used = self.referred.has(&key) || self.world.policies.bundles.has(&key);
            // One that stays published is refreshed when its Secret changes.
            if used != self.resources.contains_key(&key) {
                let resource = certificates::resource(&self.world.objects, &key).filter(|_| used);
                self.put(delta, key, resource);
            }
        }
    }
}

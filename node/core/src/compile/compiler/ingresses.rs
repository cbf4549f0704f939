//! What a changed Ingress says of more than its own rules: the listeners of its class (`tls`), and how its Services are
//! spoken to (`backend-protocol`). That is settled first, and says whose rules must be compiled with its own.

use std::collections::BTreeSet;

use super::{
    Compiler, Delta, Dirty, Key, Kind, ObjectKind, ObjectRef, Resource, World, listener_refs, made_from, routes,
};
use crate::compile::dirty::is_unit;
use crate::compile::ingress_class::{self, gateway_key, member};
use crate::compile::ingress_tls;

impl Compiler {
    /// Settles what the dirty Ingresses say, and adds whom it concerns.
    pub(super) fn hear_ingresses(&mut self, dirty: &mut Dirty, delta: &mut Delta) {
        let is_ingress = |name: &&ObjectRef| name.kind == ObjectKind::Ingress;
        let changed: Vec<Key> = dirty.units.iter().filter(is_ingress).map(routes::key).collect();
        if dirty.all || changed.is_empty() {
            return;
        }
        let World { objects, classes, policies, .. } = &mut self.world;
        let mut secrets = BTreeSet::new();
        for key in changed {
            let ingress = member(objects, &key);
            let of = ingress.and_then(|ingress| ingress_class::of(objects, ingress).ok()).map(gateway_key);
            let ingress = ingress.filter(|_| of.as_ref().is_some_and(|of| classes.contains_key(of)));
            for (gateway, class) in classes.iter_mut() {
                let here = ingress.filter(|_| of.as_ref() == Some(gateway));
                class.tls.set(&key, here.map(|ingress| ingress_tls::claims(objects, ingress)).unwrap_or_default());
            }
            let (services, bundles) = policies.hear_again(objects, &key, ingress);
            secrets.extend(bundles);
            for Key { namespace, name, .. } in services {
                let service = ObjectRef { kind: ObjectKind::Service, namespace, name };
                dirty.units.extend(objects.referrers.of(&service).filter(|name| is_unit(name)).cloned());
                dirty.alone.insert(service);
            }
        }
        secrets.extend(self.settle_listeners(dirty, delta));
        self.publish_secrets(secrets, delta);
    }

    /// Returns the certificates of the listeners that changed.
    fn settle_listeners(&mut self, dirty: &mut Dirty, delta: &mut Delta) -> BTreeSet<Key> {
        let (mut certificates, mut gateways) = (BTreeSet::new(), Vec::new());
        for (key, class) in &mut self.world.classes {
            let had_tls = class.tls.listeners().next().is_some();
            let outcome = class.tls.settle();
            // A port more or less, which may be others' to have.
            dirty.all |= class.tls.listeners().next().is_some() != had_tls;
            let near = outcome.hosts.iter().flat_map(|host| self.ingresses_by_host.meeting(host)).flatten();
            dirty.units.extend(near.chain(&outcome.claimants).filter_map(made_from));
            if !outcome.certificates.is_empty()
                && let Some(Resource::Gateway(before)) = self.resources.get(key)
            {
                let gateway = class.gateway(before.address.clone(), before.parameters.clone());
                gateways.push((key.clone(), gateway));
            }
            certificates.extend(outcome.certificates);
        }
        for (key, gateway) in gateways {
            self.put(delta, key, Some(Resource::Gateway(gateway)));
        }
        certificates
    }

    /// Of these certificates and bundles, those that something refers to are resources, and the others are not.
    fn publish_secrets(&mut self, mut unused: BTreeSet<Key>, delta: &mut Delta) {
        if unused.is_empty() {
            return;
        }
        let gateways = self.resources.range(Key::new(Kind::Gateway, "", "")..);
        let gateways = gateways.map_while(|(_, resource)| match resource {
            Resource::Gateway(gateway) => Some(gateway),
            _ => None,
        });
        let referred = gateways.flat_map(listener_refs::referred_by).chain(self.world.policies.bundles());
        let used: Vec<Key> = referred.filter_map(|key| unused.take(key)).collect();
        for key in used {
            let resource = listener_refs::resource(&self.world.objects, &key);
            self.put(delta, key, resource);
        }
        unused.into_iter().for_each(|key| self.put(delta, key, None));
    }
}

//! Which Secrets and ConfigMaps others refer to, and may: on a cluster only those are read, by name, and what nobody
//! refers to any more is forgotten; of a directory private keys are.

use std::collections::BTreeSet;

use meshgate_core::collections::HashMap;
use meshgate_core::intent::{Object, ObjectKind, ObjectRef, ReferenceGrant, Spec};

/// The kinds whose objects are read for others only.
pub(super) const TARGETS: [ObjectKind; 2] = [ObjectKind::Secret, ObjectKind::ConfigMap];

#[derive(Debug, Default)]
pub(super) struct References {
    /// What each object refers to, and may.
    of: HashMap<ObjectRef, Vec<ObjectRef>>,
    /// The same of objects that refer to other namespaces, whether they may or not.
    abroad: HashMap<ObjectRef, Vec<ObjectRef>>,
    grants: HashMap<ObjectRef, ReferenceGrant>,
    /// How many refer to each.
    to: HashMap<ObjectRef, usize>,
    /// To be got by name.
    waiting: BTreeSet<ObjectRef>,
    /// Being got, or waiting for another try.
    underway: BTreeSet<ObjectRef>,
    /// Nobody refers to them any more.
    unused: BTreeSet<ObjectRef>,
    /// Said to be deleted, until one is found again.
    lost: BTreeSet<ObjectRef>,
}

impl References {
    /// How many are got at a time.
    const AT_ONCE: usize = 16;

    /// An object is now this; or gone.
    pub(super) fn refer(&mut self, object: &ObjectRef, now: Option<&Object>) {
        if object.kind == ObjectKind::ReferenceGrant {
            return self.grant(object, now);
        }
        let by_name = |target: &ObjectRef| TARGETS.contains(&target.kind);
        let now: Vec<ObjectRef> = now.into_iter().flat_map(Object::refers_to).filter(by_name).collect();
        match now.iter().any(|target| target.namespace != object.namespace) {
            true => drop(self.abroad.insert(object.clone(), now.clone())),
            false => drop(self.abroad.remove(object)),
        }
        self.count(object, now);
    }

    /// A grant is now this; or gone.
    fn grant(&mut self, grant: &ObjectRef, now: Option<&Object>) {
        match now.map(|object| &object.spec) {
            Some(Spec::ReferenceGrant(spec)) => drop(self.grants.insert(grant.clone(), spec.clone())),
            _ => drop(self.grants.remove(grant)),
        }
        let concerned = |targets: &[ObjectRef]| targets.iter().any(|target| target.namespace == grant.namespace);
        let concerned = self.abroad.iter().filter(|(_, targets)| concerned(targets));
        let concerned: Vec<_> = concerned.map(|(object, targets)| (object.clone(), targets.clone())).collect();
        concerned.into_iter().for_each(|(object, targets)| self.count(&object, targets));
    }

    fn permitted(&self, object: &ObjectRef, target: &ObjectRef) -> bool {
        let from = (object.kind, &*object.namespace);
        let mut there = self.grants.iter().filter(|(grant, _)| grant.namespace == target.namespace);
        object.namespace == target.namespace || there.any(|(_, grant)| grant.allows(from, (target.kind, &target.name)))
    }

    /// Counts what an object refers to, as far as it may, in place of what it did before.
    fn count(&mut self, object: &ObjectRef, mut now: Vec<ObjectRef>) {
        now.retain(|target| self.permitted(object, target));
        for target in &now {
            let count = self.to.entry(target.clone()).or_default();
            *count += 1;
            if *count == 1 && !self.unused.remove(target) {
                self.waiting.insert(target.clone());
            }
        }
        let before = match now.is_empty() {
            true => self.of.remove(object),
            false => self.of.insert(object.clone(), now),
        };
        for target in before.unwrap_or_default() {
            let Some(count) = self.to.get_mut(&target) else { continue };
            *count -= 1;
            if *count == 0 {
                self.to.remove(&target);
                self.waiting.remove(&target);
                self.lost.remove(&target);
                self.unused.insert(target);
            }
        }
    }

    /// Does anybody refer to it?
    pub(super) fn has(&self, target: &ObjectRef) -> bool {
        self.to.contains_key(target)
    }

    /// It may be other than it was: get it again, if anybody refers to it.
    pub(super) fn look(&mut self, target: &ObjectRef) {
        if self.has(target) {
            self.waiting.insert(target.clone());
        }
    }

    /// It was deleted. There may be a new one by now, which takes its place without a gap.
    pub(super) fn lose(&mut self, target: &ObjectRef) {
        if self.has(target) {
            self.lost.insert(target.clone());
            self.look(target);
        }
    }

    /// It is there.
    pub(super) fn find(&mut self, target: &ObjectRef) {
        self.lost.remove(target);
    }

    /// Was it deleted, for all that is known?
    pub(super) fn is_lost(&self, target: &ObjectRef) -> bool {
        self.lost.contains(target)
    }

    /// Something to get, with [`References::got`] or [`References::failed`] to follow; nothing twice at a time, or an old
    /// answer could come after a new one.
    pub(super) fn next(&mut self) -> Option<ObjectRef> {
        let next = self.due()?.clone();
        self.waiting.remove(&next);
        self.underway.insert(next.clone());
        Some(next)
    }

    fn due(&self) -> Option<&ObjectRef> {
        self.waiting.difference(&self.underway).next().filter(|_| self.underway.len() < Self::AT_ONCE)
    }

    /// Everything that is to be got, by somebody who gets it at once.
    pub(super) fn take_waiting(&mut self) -> BTreeSet<ObjectRef> {
        std::mem::take(&mut self.waiting)
    }

    /// It was got, or is not there.
    pub(super) fn got(&mut self, target: &ObjectRef) {
        self.underway.remove(target);
    }

    /// It could not be got: later again.
    pub(super) fn failed(&mut self, target: &ObjectRef) {
        self.got(target);
        self.look(target);
    }

    /// What may be forgotten.
    pub(super) fn take_unused(&mut self) -> BTreeSet<ObjectRef> {
        std::mem::take(&mut self.unused)
    }

    /// Can something be got or forgotten right now? Who is woken for what has to wait would wake itself with each look,
    /// and never let the answers come that it waits for.
    pub(super) fn is_waiting(&self) -> bool {
        self.due().is_some() || !self.unused.is_empty()
    }

    /// Everything that is referred to was got, or is not there.
    pub(super) fn is_complete(&self) -> bool {
        self.waiting.is_empty() && self.underway.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use meshgate_api::translate;
    use serde_json::{Value, json};

    use super::*;

    fn object(kind: &str, namespace: &str, name: &str, spec: Value) -> (ObjectRef, Object) {
        let version = if kind == "ReferenceGrant" { "v1beta1" } else { "v1" };
        let (version, metadata) =
            (format!("gateway.networking.k8s.io/{version}"), json!({"namespace": namespace, "name": name}));
        let read = translate(json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}), "");
        (read.name.unwrap(), read.object.unwrap())
    }

    #[test]
    fn a_secret_of_another_namespace_is_read_while_a_grant_allows_it() {
        let tls = json!({"certificateRefs": [{"name": "shown", "namespace": "vault"}, {"name": "own"}]});
        let listener = json!({"name": "tls", "port": 443, "protocol": "HTTPS", "tls": tls});
        let (web, gateway) =
            object("Gateway", "shop", "web", json!({"gatewayClassName": "m", "listeners": [listener]}));
        let from = json!([{"group": "gateway.networking.k8s.io", "kind": "Gateway", "namespace": "shop"}]);
        let (allowed, grant) =
            object("ReferenceGrant", "vault", "shop", json!({"from": from, "to": [{"group": "", "kind": "Secret"}]}));
        let secret = |namespace: &str, name: &str| ObjectRef::new(ObjectKind::Secret, namespace, name);
        let (shown, own) = (secret("vault", "shown"), secret("shop", "own"));
        let mut references = References::default();
        references.refer(&web, Some(&gateway));
        assert_eq!((references.next(), references.next()), (Some(own.clone()), None));
        references.refer(&allowed, Some(&grant));
        assert_eq!((references.next(), references.next()), (Some(shown.clone()), None));
        references.refer(&allowed, None);
        assert_eq!((references.take_unused(), references.has(&shown)), (BTreeSet::from([shown.clone()]), false));
        assert!(references.has(&own));
        // The grant may come first, too.
        references.refer(&web, None);
        references.refer(&allowed, Some(&grant));
        references.refer(&web, Some(&gateway));
        assert!(references.has(&shown));
    }

    #[test]
    fn what_changes_while_it_is_got_is_got_once_more_afterwards() {
        let tls = json!({"certificateRefs": [{"name": "own"}]});
        let listener = json!({"name": "tls", "port": 443, "protocol": "HTTPS", "tls": tls});
        let (web, gateway) =
            object("Gateway", "shop", "web", json!({"gatewayClassName": "m", "listeners": [listener]}));
        let mut references = References::default();
        references.refer(&web, Some(&gateway));
        let own = references.next().unwrap();
        references.look(&own);
        assert_eq!((references.next(), references.is_complete()), (None, false));
        references.got(&own);
        assert_eq!((references.next(), references.next()), (Some(own.clone()), None));
        references.got(&own);
        assert!(references.is_complete());
    }

    #[test]
    fn nobody_is_woken_for_what_has_to_wait() {
        let secret = |n: usize| ObjectRef::new(ObjectKind::Secret, "shop", &format!("s{n:02}"));
        let gateway = ObjectRef::new(ObjectKind::Gateway, "shop", "web");
        let mut references = References::default();
        references.count(&gateway, vec![secret(0)]);
        assert_eq!(references.next(), Some(secret(0)));
        references.look(&secret(0));
        assert!(!references.is_waiting() && !references.is_complete(), "it is being got");
        references.got(&secret(0));
        assert!(references.is_waiting());

        references.count(&gateway, (0..=References::AT_ONCE).map(secret).collect());
        assert_eq!(std::iter::from_fn(|| references.next()).count(), References::AT_ONCE);
        assert!(!references.is_waiting(), "there is no room");
        references.got(&secret(3));
        assert!(references.is_waiting());
    }
}

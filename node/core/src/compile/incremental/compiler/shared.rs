//! Applies changes to Gateways, ListenerSets and BackendTLSPolicies. All objects of these kinds are validated again,
//! because they compete for ports, hostnames and targets. Only the routes that see a difference are recompiled.

use std::collections::{BTreeMap, BTreeSet};

use super::{Compiler, Delta, Dirty, Finding, Key, ObjectKind, ObjectRef, ObjectStatus, Resource, certificates};
use crate::collections::HashMap;
use crate::compile::gateway::addresses::{self, Allocation, AllocationRequest};
use crate::compile::gateway::gateways;
use crate::compile::incremental::dirty::{OF_GATEWAYS, past_aliases};
use crate::compile::route::policies::listeners;
use crate::snapshot::Kind;

/// The addresses that the Gateways of IngressClasses asked for and got when they were last compiled.
#[derive(Debug)]
pub(super) struct ClassAddresses {
    pub(super) wanted: Vec<AllocationRequest<'static>>,
    pub(super) given: BTreeMap<Key, Allocation>,
}

impl Compiler {
    /// Resolves the BackendTLSPolicies again, and marks the Services whose settings changed and their users as dirty.
    pub(super) fn update_policies(&mut self, dirty: &mut Dirty, delta: &mut Delta) {
        if dirty.all || dirty.policies.is_empty() {
            return;
        }
        let (services, bundles) = self.world.policies.update_policies(&self.world.objects);
        let objects = &self.world.objects;
        for Key { namespace, name, .. } in services {
            let service = ObjectRef { kind: ObjectKind::Service, namespace, name };
            dirty.mark(past_aliases(objects, objects.referrers.of(&service)));
            dirty.standalone.insert(service);
        }
        self.publish_secrets(bundles, delta);
        let statuses = self.world.policies.statuses(&self.ancestors).collect();
        let findings = self.world.policies.findings.clone();
        self.report_kinds(&[ObjectKind::BackendTlsPolicy], &dirty.policies, findings, statuses);
    }

    /// Compiles the IngressClasses, the policies and the Gateways again, each if needed, and marks the routes that the
    /// differences affect as dirty.
    pub(super) fn update_gateways(&mut self, dirty: &mut Dirty, delta: &mut Delta) {
        if dirty.all {
            return;
        }
        let allotments = self.update_addresses(dirty, delta);
        self.update_policies_and_backends(dirty, delta);
        // A policy can make a Gateway dirty, but cannot change its address.
        let Some(allotments) = allotments.or_else(|| self.update_addresses(dirty, delta)) else { return };
        let mut output = gateways::compile(&self.world.objects, &self.settings.controller_name, allotments);
        listeners::apply(&self.world, &mut output);
        let before = std::mem::replace(&mut self.world.gateways, output.gateways);
        dirty.units.extend(self.children.affected(&self.world.objects, &before, &self.world.gateways));

        self.replace_resources(before.keys().cloned(), output.resources, delta);
        output.statuses.iter_mut().for_each(|status| self.attached.fill(status));
        self.report_kinds(&OF_GATEWAYS, &dirty.gateways, output.findings, output.statuses);
    }

    /// Returns the addresses of the Gateways, unless neither they nor the IngressClasses are dirty.
    fn update_addresses(&mut self, dirty: &mut Dirty, delta: &mut Delta) -> Option<BTreeMap<Key, Allocation>> {
        if dirty.gateways.is_empty() && !dirty.concerns_classes() {
            return None;
        }
        let is_successor = |name: &ObjectRef| {
            let gateway = Key::new(Kind::Gateway, &name.namespace, &name.name);
            self.world.classes.values().any(|class| class.successor.as_ref() == Some(&gateway))
        };
        let concerns_classes = dirty.concerns_classes() || dirty.gateways.iter().any(is_successor);
        let allotments = if concerns_classes { None } else { self.reallocate() };
        Some(allotments.unwrap_or_else(|| self.update_classes(dirty, delta)))
    }

    /// Replaces the resources `old` with `new`, together with the certificates that they use.
    pub(super) fn replace_resources(
        &mut self,
        old: impl IntoIterator<Item = Key>,
        new: impl IntoIterator<Item = (Key, Resource)>,
        delta: &mut Delta,
    ) {
        let mut resources: BTreeMap<Key, Option<Resource>> = old.into_iter().map(|key| (key, None)).collect();
        resources.extend(new.into_iter().map(|(key, resource)| (key, Some(resource))));
        let mut secrets = BTreeSet::new();
        for (key, resource) in resources {
            let both = self.resources.get(&key).into_iter().chain(&resource);
            secrets.extend(both.flat_map(certificates::referred_by).cloned());
            self.put(delta, key, resource);
        }
        self.publish_secrets(secrets, delta);
    }

    /// Allocates addresses again. Returns `None`, and changes nothing, if that affects an IngressClass.
    fn reallocate(&mut self) -> Option<BTreeMap<Key, Allocation>> {
        let classes = self.class_addresses.as_ref()?;
        let mut wanted = gateways::wanted(&self.world.objects, &self.settings);
        wanted.extend(classes.wanted.iter().cloned());
        let allotments = addresses::allocate(&self.settings.addresses, wanted, &self.allocations);
        if classes.given.iter().any(|(key, given)| allotments.get(key) != Some(given)) {
            return None;
        }
        self.allocations = addresses::given(&allotments);
        Some(allotments)
    }

    /// Replaces the findings and statuses of all objects of some kinds. `changed` includes those that were deleted.
    pub(super) fn report_kinds(
        &mut self,
        kinds: &[ObjectKind],
        changed: &BTreeSet<ObjectRef>,
        findings: Vec<Finding>,
        statuses: Vec<ObjectStatus>,
    ) {
        let mut reports: HashMap<ObjectRef, (Vec<Finding>, Option<ObjectStatus>)> = HashMap::default();
        let existing = kinds.iter().flat_map(|kind| self.world.objects.of(*kind)).map(|object| &object.meta.object);
        let names = existing.chain(changed.iter().filter(|name| kinds.contains(&name.kind)));
        reports.extend(names.map(|name| (name.clone(), Default::default())));
        for finding in findings {
            let Some(object) = finding.object.clone() else { continue };
            reports.entry(object).or_default().0.push(finding);
        }
        for status in statuses {
            let report = reports.entry(status.object.clone()).or_default();
            report.1 = Some(status);
        }
        for (name, (findings, status)) in reports {
            self.effort += 1;
            self.reports.set_findings(&name, findings);
            self.set_status(&name, status);
        }
    }
}

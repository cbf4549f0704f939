//! Full compilation, which runs at the start and when older peers come or go. It skips the objects that map directly to
//! a resource, such as Services and EndpointSlices.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{
    Compiler, Delta, Dirty, Finding, Key, Kind, ObjectKind, ObjectRef, Resource, World, made_from, make, routes,
};
use crate::compile::gateway::gateways;
use crate::compile::matching::conflicts::HostConflicts;
use crate::compile::matching::hosts::HostSets;
use crate::compile::objects::certificates;
use crate::compile::policy::authorization;
use crate::compile::policy::backend_tls::BackendPolicies;
use crate::compile::route::policies::{self, listeners};
use crate::object::ObjectStatus;
use crate::session;
use crate::snapshot::Certificate;

/// The resources that a full compilation produces.
type CompiledResources = BTreeMap<Key, Resource>;

impl Compiler {
    pub(super) fn compile_all(&mut self, dirty: &mut Dirty, delta: &mut Delta) {
        self.regexes.begin_full_compile();
        self.units.clear();
        self.ingresses_by_host = HostSets::default();
        self.findings.clear();
        self.compile_policies(delta);
        self.update_policies_and_backends(dirty, delta);
        let mut next = CompiledResources::new();
        let mut statuses = self.compile_gateways(&mut next);
        self.compile_units(&mut next);
        self.attached.clear();
        self.units.values().for_each(|unit| self.attached.change(&[], &unit.attached));
        let stale = self.attached.stale();
        statuses
            .iter_mut()
            .filter(|status| stale.contains(&status.object))
            .for_each(|status| self.attached.fill(status));
        statuses.extend(self.units.values_mut().filter_map(|unit| unit.status.take()));
        self.add_certificates(&mut next);
        let made_here = |kind| {
            let alone =
                matches!(kind, Kind::Service | Kind::Endpoints | Kind::Frontend | Kind::Workload | Kind::RoutePolicy);
            !alone
                && !matches!(
                    kind,
                    Kind::Namespace
                        | Kind::NamespaceMesh
                        | Kind::NetworkPolicy
                        | Kind::CLUSTER_NETWORK_POLICY
                        | Kind::EGRESS_POLICY
                        | Kind::AuthorizationPolicy
                )
        };
        let gone: Vec<Key> =
            self.resources.keys().filter(|key| made_here(key.kind) && !next.contains_key(*key)).cloned().collect();
        for (key, resource) in next {
            self.put(delta, key, Some(resource));
        }
        for key in gone {
            self.put(delta, key, None);
        }
        self.ancestors.take_changes();
        statuses.extend(self.world.policies.statuses(&self.ancestors));
        statuses.extend(self.report_policies());
        self.report_all(statuses);
        self.regexes.end_full_compile();
    }

    /// Records the findings of all AuthorizationPolicies and returns their statuses. Nothing else depends on them.
    fn report_policies(&mut self) -> Vec<ObjectStatus> {
        let all = self.world.objects.of(ObjectKind::AuthorizationPolicy);
        let said = all.filter_map(|object| authorization::evaluate(&self.world.objects, object, self.coverage()));
        let (statuses, findings): (Vec<_>, Vec<_>) = said.unzip();
        self.add_findings(findings.into_iter().flatten());
        statuses
    }

    /// Compiles BackendTLSPolicies, and the Services whose settings changed.
    fn compile_policies(&mut self, delta: &mut Delta) {
        let policies = BackendPolicies::compile(&self.world.objects, &self.settings.ingress_controller);
        let before = std::mem::replace(&mut self.world.policies, policies);
        let findings = self.world.policies.findings.clone();
        self.add_findings(findings);
        let services: Vec<Key> = self.world.policies.differing(&before).cloned().collect();
        for Key { namespace, name, .. } in services {
            self.compile_alone(&ObjectRef { kind: ObjectKind::Service, namespace, name }, delta);
        }
    }

    fn add_findings(&mut self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            // Every finding of the compiler names an object.
            let Some(object) = finding.object.clone() else { continue };
            self.findings.entry(object).or_default().push(finding);
        }
    }

    /// Compiles all routes and Ingresses.
    fn compile_units(&mut self, next: &mut CompiledResources) {
        let World { objects, conflicts: rivals, .. } = &mut self.world;
        *rivals = objects.of(ObjectKind::GrpcRoute).next().map(|_| HostConflicts::default());
        let world = &self.world;
        let all = routes::KINDS.into_iter().chain([ObjectKind::Ingress]).flat_map(|kind| world.objects.of(kind));
        let mut claims = Vec::new();
        for object in all {
            let (resource, mut unit) = make(world, &mut self.regexes, object);
            let key = routes::key(&object.meta.object);
            unit.hosts.iter().for_each(|host| self.ingresses_by_host.insert(host, &key));
            if !unit.claims.is_empty() {
                claims.push((key.clone(), object.meta.created, std::mem::take(&mut unit.claims)));
            }
            next.extend(resource.map(|resource| (key.clone(), resource)));
            self.units.insert(key, unit);
        }
        let Some(rivals) = &mut self.world.conflicts else { return };
        let losers: BTreeSet<Key> =
            claims.iter().flat_map(|(key, created, wanted)| rivals.claim(key, *created, wanted).0).collect();
        for key in losers {
            let Some((resource, unit)) = made_from(&key).and_then(|name| self.make(&name)) else { continue };
            match resource {
                Some(resource) => next.insert(key.clone(), resource),
                None => next.remove(&key),
            };
            self.units.insert(key, unit);
        }
    }

    /// Compiles all Gateways, including the implicit Gateway of each IngressClass.
    fn compile_gateways(&mut self, next: &mut CompiledResources) -> Vec<ObjectStatus> {
        let (mut classes, allotments) = self.compile_classes();
        self.compile_config_maps(&mut classes);
        let mut output = gateways::compile(&self.world.objects, &self.settings.controller_name, allotments);
        listeners::apply(&self.world, &mut output);
        next.extend(classes.resources.into_iter().chain(output.resources));
        self.world.gateways = output.gateways;
        self.add_findings(classes.findings.into_iter().chain(output.findings));
        classes.statuses.into_iter().chain(output.statuses).collect()
    }

    /// Adds the referenced certificates and CA bundles, and the hash of the key that seals session tokens.
    fn add_certificates(&self, next: &mut CompiledResources) {
        let of_policies =
            self.world.policies.bundles.iter().chain(self.policy_certificates.values().flatten()).cloned();
        let referenced: BTreeSet<Key> =
            next.values().flat_map(certificates::referred_by).cloned().chain(of_policies).collect();
        for key in referenced {
            let resource = certificates::resource(&self.world.objects, &key);
            next.extend(resource.map(|resource| (key, resource)));
        }
        next.extend(self.settings.sealing_key.map(|key_hash| {
            let names = Certificate { chain: Vec::new(), key_hash, dns_names: Vec::new(), not_after: i64::MAX };
            (session::sealing_key(), Resource::Certificate(names))
        }));
    }

    /// Records the findings and status of every object, and clears those that no longer apply.
    fn report_all(&mut self, statuses: Vec<ObjectStatus>) {
        let units: BTreeSet<Key> = self.units.keys().cloned().collect();
        let of_units: BTreeSet<ObjectRef> = units.iter().filter_map(made_from).collect();
        let known = self.reports.objects().chain(self.findings.keys());
        // These kinds are not part of a full compilation.
        let apart = [ObjectKind::Pod, ObjectKind::Namespace, ObjectKind::Service, ObjectKind::ClusterNetworkPolicy];
        let known = known.filter(|object| !apart.contains(&object.kind));
        let is_reported =
            |object: &ObjectRef| policies::KINDS.contains(&object.kind) || object.kind == ObjectKind::EgressPolicy;
        let known = known.filter(|object| !is_reported(object));
        let others: BTreeSet<ObjectRef> = known.filter(|object| !of_units.contains(*object)).cloned().collect();
        units.iter().for_each(|key| self.report_route(key));
        for object in &others {
            self.reports.set_findings(object, self.findings.get(object).cloned().unwrap_or_default());
        }
        let mut statuses: HashMap<ObjectRef, ObjectStatus> =
            statuses.into_iter().map(|status| (status.object.clone(), status)).collect();
        let known =
            self.reports.objects().chain(self.world.objects.rejections.keys()).filter(|object| !is_reported(object));
        let without: BTreeSet<ObjectRef> = known.filter(|object| !statuses.contains_key(*object)).cloned().collect();
        without.iter().for_each(|object| self.set_status(object, None));
        statuses.drain().for_each(|(object, status)| self.set_status(&object, Some(status)));
    }
}

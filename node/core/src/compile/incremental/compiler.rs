//! The [`Compiler`]: stores all objects and their compiled resources, and recompiles only what a change affects.

mod authorization;
mod cluster_policies;
pub(crate) mod details;
mod egress;
mod endpoints;
mod full;
mod ingress_classes;
mod ingresses;
mod mesh;
mod network_policies;
mod policies;
pub(crate) mod policy_summary;
pub(crate) mod serving;
mod shared;

use std::collections::{BTreeMap, BTreeSet};

use self::mesh::{MeshFeatures, OF_MESH};
use self::shared::ClassAddresses;
use super::children::Children;
use super::dirty::Dirty;
use super::rejections;
use super::selectors::Selectors;
use crate::collections::{Counts, HashMap};
use crate::compat::copies::CompilerCopies;
use crate::compile::diagnostics::reports::Reports;
use crate::compile::gateway::attached_routes::AttachedRoutes;
use crate::compile::ingress::rules;
use crate::compile::ingress_class::members;
use crate::compile::matching::conflicts::HostConflicts;
use crate::compile::matching::hosts::HostSets;
use crate::compile::matching::regexes::RegexValidator;
use crate::compile::objects::{certificates, convert};
use crate::compile::policy::ancestors::ServiceAncestors;
use crate::compile::policy::enrollment::Enrollments;
use crate::compile::policy::xbackend;
use crate::compile::route::frontends::Frontends;
use crate::compile::route::implicit;
use crate::compile::route::policies::Inputs;
use crate::compile::route::routes::{self, RouteOutput};
use crate::compile::route::shadowing::ShadowIndex;
use crate::compile::world::World;
use crate::compile::{Allocations, AmbientMode, Compilation, Settings};
use crate::intent::ServicePort;
use crate::object::{Finding, Object, ObjectChange, ObjectKind, ObjectRef, ObjectStatus, RejectionChange, Spec};
use crate::resource::{Resource, Route};
use crate::snapshot::{Key, Kind};

/// Compiles objects into resources, findings and statuses, incrementally.
#[derive(Debug)]
pub struct Compiler {
    settings: Settings,
    allocations: Allocations,
    /// `None` until the first full compilation.
    class_addresses: Option<ClassAddresses>,
    /// The resources of the IngressClasses themselves, without their TLS hosts.
    class_resources: BTreeSet<Key>,
    world: World,
    children: Children,
    selectors: Selectors,
    resources: HashMap<Key, Resource>,
    /// Reference counts of the certificates and CA bundles that Gateways, TLS hosts, routes and policies use.
    referred: Counts<Key>,
    /// The certificates and CA bundles that each RoutePolicy and XBackend uses.
    policy_certificates: HashMap<ObjectRef, Vec<Key>>,
    /// See [`Compiler::set_key_problems`].
    key_problems: BTreeMap<Key, String>,
    /// The key sets whose problem changed since the last compilation.
    changed_key_sets: BTreeSet<Key>,
    /// The side results of compiling each route and Ingress.
    units: HashMap<Key, RouteOutput>,
    /// Ingresses, indexed by their [`RouteOutput::hosts`].
    ingresses_by_host: HostSets<Key>,
    /// Findings about Gateways, classes and policies.
    findings: HashMap<ObjectRef, Vec<Finding>>,
    /// Tracks identical matches across routes.
    shadows: ShadowIndex,
    ancestors: ServiceAncestors,
    frontends: Frontends,
    /// The features in use that need pod information.
    mesh_features: MeshFeatures,
    network_identities: network_policies::NetworkIdentities,
    cluster_bypasses: cluster_policies::ClusterBypasses,
    enrollments: Enrollments,
    egress_gaps: egress::EgressGaps,
    reports: Reports,
    attached: AttachedRoutes,
    regexes: RegexValidator,
    /// See [`Compiler::serve_older_peers`].
    older_peers: bool,
    effort: usize,
    pub(crate) released: CompilerCopies,
}

/// The changes that one call of [`Compiler::compile`] has made so far.
#[derive(Debug, Default)]
struct Delta {
    resources: BTreeMap<Key, Option<Resource>>,
    /// The original value of each touched resource, so that a change that is undone again is not reported. It is
    /// boxed, because the first compilation has an empty entry for every resource.
    before: BTreeMap<Key, Option<Box<Resource>>>,
    /// Routes whose findings may have changed.
    affected: BTreeSet<Key>,
}

/// A compiled route or Ingress.
type CompiledUnit = (Option<Resource>, RouteOutput);

impl Compiler {
    /// Creates an empty compiler. `allocations` come from the last snapshot.
    pub fn new(settings: Settings, allocations: Allocations) -> Self {
        let mut world = World::default();
        world.objects.mesh = settings.mesh;
        Compiler {
            enrollments: Enrollments::new(settings.ambient),
            settings,
            allocations,
            class_addresses: None,
            class_resources: BTreeSet::new(),
            world,
            children: Children::default(),
            selectors: Selectors::default(),
            resources: HashMap::default(),
            released: CompilerCopies::default(),
            referred: Counts::default(),
            policy_certificates: HashMap::default(),
            key_problems: BTreeMap::new(),
            changed_key_sets: BTreeSet::new(),
            units: HashMap::default(),
            ingresses_by_host: HostSets::default(),
            findings: HashMap::default(),
            shadows: ShadowIndex::default(),
            ancestors: ServiceAncestors::default(),
            frontends: Frontends::default(),
            network_identities: Default::default(),
            cluster_bypasses: Default::default(),
            egress_gaps: Default::default(),
            mesh_features: MeshFeatures::default(),
            reports: Reports::default(),
            attached: AttachedRoutes::default(),
            regexes: RegexValidator::default(),
            older_peers: false,
            effort: 0,
        }
    }

    /// Lets an ExternalName name a Service in this domain, besides `cluster.local`. Call it before the first change.
    pub fn set_cluster_domain(&mut self, domain: Option<String>) {
        self.world.cluster_domain = domain;
    }

    /// Sets whether any peer is too old to understand TLS host resources. Returns true if this is a change, which takes
    /// effect at the next [`Self::compile`].
    pub fn serve_older_peers(&mut self, any: bool) -> bool {
        self.older_peers = any;
        self.world.older_peers != any
    }

    /// Applies changes and rejections of objects, and returns the resulting differences. The last known good version of
    /// a rejected object stays in use. Its status, and the statuses of the objects that refer to it, report the error.
    pub fn compile(&mut self, changes: Vec<ObjectChange>, rejections: Vec<RejectionChange>) -> Compilation {
        self.released = CompilerCopies::default();
        let all = std::mem::replace(&mut self.world.older_peers, self.older_peers) != self.older_peers;
        let mut dirty = Dirty { all, ..Dirty::default() };
        for (name, refusal) in rejections {
            let refusals = &mut self.world.objects.rejections;
            let before = match refusal.clone() {
                Some(refusal) => refusals.insert(name.clone(), refusal),
                None => refusals.remove(&name),
            };
            if before != refusal {
                dirty.note_rejection(&self.world.objects, &name);
            }
        }
        self.store(changes, &mut dirty);
        self.note_key_problems(&mut dirty);
        let backends = dirty.backends.clone();
        dirty.follow_backends(&self.world.objects);
        // The first full compilation also publishes the sealing key.
        let shared = [&dirty.gateways, &dirty.policies, &dirty.policies_and_backends];
        let is_shared = dirty.concerns_classes() || !shared.into_iter().all(BTreeSet::is_empty);
        dirty.all |= self.class_addresses.is_none() && is_shared;
        let mut delta = Delta::default();
        self.update_policies(&mut dirty, &mut delta);
        dirty.follow_settings(&self.world.objects);
        self.update_ingress_state(&mut dirty, &mut delta);
        self.update_gateways(&mut dirty, &mut delta);
        dirty.spread(&self.world);
        // Whether pod information is needed is known only after the routes are compiled.
        let (last, alone): (BTreeSet<ObjectRef>, BTreeSet<_>) =
            std::mem::take(&mut dirty.standalone).into_iter().partition(|name| OF_MESH.contains(&name.kind));
        for name in &alone {
            self.compile_alone(name, &mut delta);
        }
        if dirty.all {
            self.compile_all(&mut dirty, &mut delta);
        } else {
            self.compile_dirty_units(&dirty.units, &mut delta);
            for key in std::mem::take(&mut delta.affected) {
                self.report_route(&key);
            }
            let services = self.ancestors.take_changes();
            let of_policies: Vec<_> = self.world.policies.statuses_of(&services, &self.ancestors).collect();
            for status in of_policies {
                self.effort += 1;
                self.set_status(&status.object.clone(), Some(status));
            }
            if !(services.is_empty() && dirty.gateways.is_empty()) || dirty.concerns_classes() {
                self.report_drafts();
            }
            self.count_routes();
        }
        self.report_network_policies(last.iter().chain(&alone).chain(&backends), dirty.all, &delta);
        self.compile_mesh(last, &mut delta);
        let news = self.reports.take_changes();
        Compilation {
            resources: delta.resources.into_iter().collect(),
            findings: news.findings.into_iter().collect(),
            statuses: news.statuses.into_iter().collect(),
        }
    }

    /// Stores changed objects, and the policies whose selectors they affect.
    fn store(&mut self, changes: Vec<ObjectChange>, dirty: &mut Dirty) {
        for (name, object) in changes {
            let served = (name.kind == ObjectKind::IngressClass).then(|| members::serving(&self.world.objects));
            let old = self.world.objects.set(&name, object);
            if let Some(before) = served {
                dirty.note_moves(&self.world.objects, before);
            }
            self.selectors.note(&self.world.objects, &name, old.as_ref());
            self.note(dirty, name, old.as_ref());
        }
        for (name, policy) in self.selectors.take_changes(&self.world.objects) {
            let old = self.world.objects.set(&name, policy);
            self.note(dirty, name, old.as_ref());
        }
    }

    /// Records that an object changed from `old`.
    fn note(&mut self, dirty: &mut Dirty, name: ObjectRef, old: Option<&Object>) {
        let new = self.world.objects.get(name.kind, &name.namespace, &name.name);
        if routes::KINDS.contains(&name.kind) {
            self.children.change(&name, old, new);
        } else if matches!(name.kind, ObjectKind::Gateway | ObjectKind::ListenerSet) && old.is_some() != new.is_some() {
            // A route reports a missing parent, whichever controller that belongs to.
            dirty.units.extend(self.children.of(&name));
        }
        dirty.note(&mut self.world, name, old);
    }

    /// Updates the statuses of objects that never had a valid version. These depend on their parents or ancestors.
    fn report_drafts(&mut self) {
        let objects = &self.world.objects;
        let never_good = |name: &&ObjectRef| objects.get(name.kind, &name.namespace, &name.name).is_none();
        let drafts: Vec<ObjectRef> = objects.rejections.keys().filter(never_good).cloned().collect();
        drafts.iter().for_each(|name| self.set_status(name, None));
    }

    /// Returns the total number of objects and matches visited so far. Tests use it to check that a change to one
    /// object does not visit all the others.
    pub fn effort(&self) -> usize {
        self.effort
    }

    /// Returns all compiled resources.
    pub fn compiled_resources(&self) -> &HashMap<Key, Resource> {
        &self.resources
    }

    /// Returns the CA bundle with this key, even if nothing that is compiled refers to it.
    pub fn trust_bundle(&self, key: &Key) -> Option<Resource> {
        certificates::resource(&self.world.objects, key)
    }

    /// Returns whether a Gateway checks client certificates against revocation lists.
    pub fn gateways_have_revocation_lists(&self) -> bool {
        self.world.gateways.have_revocation_lists
    }

    /// Returns the current Gateway addresses, to be passed to the next compiler.
    pub fn allocations(&self) -> &Allocations {
        &self.allocations
    }

    /// Compiles a Service, ServiceImport or EndpointSlice, or refreshes the published certificates of an object.
    fn compile_alone(&mut self, name: &ObjectRef, delta: &mut Delta) {
        if name.kind.is_referenced_data() {
            for key in certificates::keys(name) {
                if self.resources.contains_key(&key) {
                    let resource = certificates::resource(&self.world.objects, &key);
                    self.put(delta, key, resource);
                }
            }
            return;
        }
        match name.kind {
            ObjectKind::Service => self.compile_service(name, delta),
            ObjectKind::ServiceImport => self.compile_import(name, delta),
            _ => self.compile_slice(name, delta),
        }
    }

    fn compile_service(&mut self, name: &ObjectRef, delta: &mut Delta) {
        let key = mesh::key(Kind::Service, name);
        let policies = &self.world.policies;
        let spoken = |port: &ServicePort| (policies.app(&key, port), policies.of(&key, port));
        let object = self.world.objects.get(name.kind, &name.namespace, &name.name);
        let resource = object.and_then(|object| match &object.spec {
            Spec::Service(service) => {
                let mut compiled = convert::service(service, xbackend::retry(&self.world.objects, name), spoken);
                if self.settings.ambient != AmbientMode::Disabled {
                    compiled.exposure = convert::exposure(&object.meta, service);
                    compiled.selector = service.selector.clone().map(Box::new);
                    compiled.http_ports = implicit::ports(&self.world, object);
                }
                Some(Resource::Service(compiled.into()))
            }
            _ => None,
        });
        let finding = object.and_then(|object| implicit::finding(&self.world, self.settings.ambient, object));
        self.reports.set_findings(name, Vec::from_iter(finding));
        self.put(delta, key, resource);
    }

    /// Compiles routes and Ingresses. Hostname conflicts are tracked only while a GRPCRoute exists.
    fn compile_dirty_units(&mut self, units: &BTreeSet<ObjectRef>, delta: &mut Delta) {
        let has_grpc = self.world.objects.of(ObjectKind::GrpcRoute).next().is_some();
        if has_grpc && self.world.conflicts.is_none() {
            let routes = self.resources.iter().filter(|(key, _)| key.kind == Kind::HttpRoute);
            let routes = routes.filter_map(|(key, resource)| Some((key, route(resource)?)));
            self.world.conflicts = Some(HostConflicts::of_unopposed(routes));
        }
        units.iter().for_each(|name| self.compile_unit(name, delta));
        self.world.conflicts.take_if(|_| !has_grpc);
    }

    /// Compiles a route or Ingress, and any route that wins or loses a hostname conflict as a result.
    fn compile_unit(&mut self, name: &ObjectRef, delta: &mut Delta) {
        let key = routes::key(name);
        let mut made = self.make(name);
        if let Some(rivals) = self.world.conflicts.as_mut().filter(|_| name.kind != ObjectKind::Ingress) {
            let object = self.world.objects.get(name.kind, &name.namespace, &name.name);
            let claims = made.as_ref().map(|(_, unit)| unit.claims.as_slice()).unwrap_or_default();
            let (mut changed, looked) = rivals.claim(&key, object.and_then(|object| object.meta.created), claims);
            self.effort += looked;
            if changed.remove(&key) {
                made = self.make(name);
            }
            for key in changed {
                let Some(name) = made_from(&key) else { continue };
                let made = self.make(&name);
                self.replace(&name, &key, made, delta);
            }
        }
        self.replace(name, &key, made, delta);
    }

    /// Compiles a route or Ingress without storing the result. Returns `None` if it was deleted.
    fn make(&mut self, name: &ObjectRef) -> Option<CompiledUnit> {
        let object = self.world.objects.get(name.kind, &name.namespace, &name.name)?;
        Some(make(&self.world, &mut self.regexes, object))
    }

    fn replace(&mut self, name: &ObjectRef, key: &Key, made: Option<CompiledUnit>, delta: &mut Delta) {
        let (resource, mut unit) = made.map_or((None, None), |(resource, unit)| (resource, Some(unit)));
        self.set_status(name, unit.as_mut().and_then(|unit| unit.status.take()));
        let none = RouteOutput::default();
        let [before, now] = [self.units.get(key), unit.as_ref()].map(|unit| unit.unwrap_or(&none));
        self.attached.change(&before.attached, &now.attached);
        if before.hosts != now.hosts {
            before.hosts.iter().for_each(|host| self.ingresses_by_host.remove(host, key));
            now.hosts.iter().for_each(|host| self.ingresses_by_host.insert(host, key));
        }
        match unit {
            Some(unit) => self.units.insert(key.clone(), RouteOutput { claims: Vec::new(), ..unit }),
            None => self.units.remove(key),
        };
        delta.affected.insert(key.clone());
        let both = self.resources.get(key).into_iter().chain(&resource);
        let bundles = both.flat_map(certificates::referred_by).cloned().collect();
        self.put(delta, key.clone(), resource);
        self.publish_secrets(bundles, delta);
    }

    /// Records an object's status. If the object's current version is rejected, the status reports that.
    fn set_status(&mut self, object: &ObjectRef, status: Option<ObjectStatus>) {
        let status = match self.world.objects.rejections.get(object) {
            None => status,
            Some(refusal) => {
                let is_stand_in = |known: &Object| known.spec.as_route().is_some_and(|route| route.is_stand_in);
                let in_use = self.world.objects.named(object).is_some_and(|known| !is_stand_in(known));
                let said = status.or_else(|| {
                    let draft = refusal.draft.as_deref().filter(|_| !in_use)?;
                    let made = |draft: &Object| make(&self.world, &mut self.regexes, draft).1.status;
                    let (world, settings, key_problems) = (&self.world, &self.settings, &self.key_problems);
                    rejections::draft(Inputs { world, settings, key_problems }, &self.ancestors, draft, made)
                });
                said.map(|said| rejections::refused(refusal, said, in_use))
            }
        };
        self.reports.set_status(object, status);
    }

    /// Inserts or removes a resource, and records it in `delta` if it differs.
    fn put(&mut self, delta: &mut Delta, key: Key, resource: Option<Resource>) {
        self.effort += 1;
        if self.resources.get(&key) == resource.as_ref() {
            return;
        }
        let old = match &resource {
            Some(resource) => self.resources.insert(key.clone(), resource.clone()),
            None => self.resources.remove(&key),
        };
        self.network_identities.change(&key, resource.as_ref());
        self.referred.add(resource.iter().flat_map(certificates::referred_by));
        self.referred.remove(old.iter().flat_map(certificates::referred_by));
        let (before, after) = (old.as_ref().and_then(route), resource.as_ref().and_then(route));
        self.effort += self.shadows.change(&key, before, after, &mut delta.affected);
        self.effort += self.ancestors.update(before, after);
        self.frontends.change(before, after);
        match delta.before.entry(key.clone()).or_insert_with(|| old.map(Box::new)).as_deref() == resource.as_ref() {
            true => delta.resources.remove(&key),
            false => delta.resources.insert(key, resource),
        };
    }

    /// Records all findings of a route or Ingress, including its shadowed matches.
    fn report_route(&mut self, key: &Key) {
        self.effort += 1;
        let Some(object) = made_from(key) else { return };
        let unit = self.units.get(key);
        let mut findings = unit.map(|unit| unit.findings.clone()).unwrap_or_default();
        self.children.note_findings(&object, &findings);
        if let Some(route) = unit.and(self.resources.get(key)).and_then(route) {
            findings.extend(self.shadows.findings(key, route, unit));
        }
        self.reports.set_findings(&object, findings);
    }

    /// Returns the current objects and rejections, to be passed to a new compiler.
    pub fn into_input(self) -> (Vec<ObjectChange>, Vec<RejectionChange>) {
        let (objects, refusals) = self.world.objects.into_all();
        let objects = objects.map(|object| (object.meta.object.clone(), Some(object)));
        (objects.collect(), refusals.into_iter().map(|(name, refusal)| (name, Some(refusal))).collect())
    }

    /// Updates `attachedRoutes` in the statuses of Gateways and ListenerSets.
    fn count_routes(&mut self) {
        for owner in self.attached.stale() {
            let Some(mut status) = self.reports.status(&owner).cloned() else { continue };
            self.effort += 1;
            self.attached.fill(&mut status);
            self.set_status(&owner, Some(status));
        }
    }
}

fn make(world: &World, regexes: &mut RegexValidator, object: &Object) -> CompiledUnit {
    match (&object.spec, object.spec.as_route()) {
        (Spec::Ingress(declared), _) => rules::compile(world, regexes, &object.meta, declared),
        (_, Some(route)) => routes::compile(world, regexes, &object.meta, route),
        _ => Default::default(),
    }
}

fn route(resource: &Resource) -> Option<&Route> {
    match resource {
        Resource::Route(route) => Some(route),
        _ => None,
    }
}

/// Returns the object that a route resource was compiled from.
fn made_from(key: &Key) -> Option<ObjectRef> {
    let kind = match key.kind {
        Kind::HttpRoute => ObjectKind::HttpRoute,
        Kind::GrpcRoute => ObjectKind::GrpcRoute,
        Kind::TlsRoute => ObjectKind::TlsRoute,
        Kind::TcpRoute => ObjectKind::TcpRoute,
        Kind::UdpRoute => ObjectKind::UdpRoute,
        Kind::Ingress => ObjectKind::Ingress,
        _ => return None,
    };
    Some(ObjectRef { kind, namespace: key.namespace.clone(), name: key.name.clone() })
}

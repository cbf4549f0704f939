//! Compiles pods, namespaces and policies. They come last, because they are published only while a feature needs them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Compiler, Delta};
use crate::compile::objects::convert;
use crate::compile::policy::authorization::Coverage;
use crate::compile::route::implicit;
use crate::compile::{AmbientMode, ForeignPolicies};
use crate::object::{Object, ObjectChange, ObjectKind, ObjectRef, Spec};
use crate::resource::{Pod, Resource, Route};
use crate::snapshot::{BackendTarget, Key, Kind, feature};

/// The kinds whose resources or statuses depend on [`MeshFeatures`].
pub(super) const OF_MESH: [ObjectKind; 6] = [
    ObjectKind::Pod,
    ObjectKind::Namespace,
    ObjectKind::NetworkPolicy,
    ObjectKind::ClusterNetworkPolicy,
    ObjectKind::AuthorizationPolicy,
    ObjectKind::EgressPolicy,
];

/// The features in use that need information about pods, their labels and their namespaces' labels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MeshFeatures {
    /// The traffic between pods that peers see, and for which they evaluate NetworkPolicies.
    coverage: Coverage,
    /// There are AuthorizationPolicies.
    authorizes: bool,
    /// NetworkPolicies apply to the traffic of some Gateway.
    has_network_identities: bool,
    /// There are ClusterNetworkPolicies.
    has_cluster_policies: bool,
}

impl MeshFeatures {
    fn captures(self) -> bool {
        self.coverage != Coverage::Gateways
    }

    fn network_policies(self) -> bool {
        self.captures() || self.has_network_identities
    }

    /// Whether ClusterNetworkPolicies are published.
    fn cluster_policies(self) -> bool {
        self.has_cluster_policies && self.network_policies()
    }

    fn namespaces(self) -> bool {
        self.captures() || self.cluster_policies()
    }

    fn pods(self) -> bool {
        self.network_policies() || self.authorizes
    }
}

impl Compiler {
    /// Continues with the namespaces for which the previous leader published a [`Kind::NamespaceMesh`]. They stay
    /// enrolled if there are [bypassed policies](Self::set_bypassed_policies). Call it before the first change.
    pub fn resume_enrollment(&mut self, namespaces: impl IntoIterator<Item = Arc<str>>) {
        self.enrollments.resume(namespaces);
    }

    /// The namespaces that have a [`Kind::NamespaceMesh`].
    pub fn enrolled_namespaces(&self) -> &BTreeSet<Arc<str>> {
        self.enrollments.admitted()
    }

    /// Reports policies of the pod network that the ambient mesh would bypass, as a clause such as "the cluster has
    /// CiliumNetworkPolicies". While there are any, no further namespace is enrolled. Returns true if this is a change,
    /// which takes effect at the next [`Self::compile`].
    pub fn set_bypassed_policies(&mut self, policies: Option<String>) -> bool {
        self.set_foreign_policies(ForeignPolicies { unknown: policies, ..ForeignPolicies::default() })
    }

    /// Like [`Self::set_bypassed_policies`], but a known policy counts only where it applies. It also has a namespace
    /// refused that was enrolled just before, because a policy that is applied with its namespace comes after it.
    pub fn set_foreign_policies(&mut self, policies: ForeignPolicies) -> bool {
        self.enrollments.set_foreign(policies)
    }

    /// Whether the peers get any ClusterNetworkPolicy.
    pub fn publishes_cluster_policies(&self) -> bool {
        self.mesh_features.cluster_policies()
    }

    /// Whether these changes may enroll a further namespace, so that the policies should be checked first.
    pub fn may_enroll_namespace(&self, changes: &[ObjectChange]) -> bool {
        changes.iter().filter_map(|(_, object)| object.as_ref()).any(|object| self.enrollments.may_admit(object))
    }

    /// The traffic that peers see.
    pub(super) fn coverage(&self) -> Coverage {
        match (self.enrollments.is_in_use(), self.frontends.is_empty()) {
            (true, _) => Coverage::EnrolledPods,
            (false, false) => Coverage::Services,
            (false, true) => Coverage::Gateways,
        }
    }

    /// Compiles the Service frontends that changed, and the `changed` pods, namespaces and policies. If the need for
    /// one of these kinds has changed, all of its objects are compiled.
    pub(super) fn compile_mesh(&mut self, mut changed: BTreeSet<ObjectRef>, delta: &mut Delta) {
        for (key, resource) in self.frontends.take_changes() {
            self.put(delta, key, resource);
        }
        let objects = &self.world.objects;
        for object in changed.iter().filter_map(|name| objects.get(name.kind, &name.namespace, &name.name)) {
            self.enrollments.note_labels(&object.meta);
        }
        let authorizes = objects.of(ObjectKind::AuthorizationPolicy).next().is_some();
        let has_network_identities = !self.network_identities.gateways.is_empty();
        let has_cluster_policies = objects.of(ObjectKind::ClusterNetworkPolicy).next().is_some();
        let now = MeshFeatures { coverage: self.coverage(), authorizes, has_network_identities, has_cluster_policies };
        let before = std::mem::replace(&mut self.mesh_features, now);
        let is_outdated = self.enrollments.take_outdated();
        let differs = |kind: &ObjectKind| match kind {
            ObjectKind::Pod => is_outdated || before.pods() != now.pods(),
            ObjectKind::Namespace => {
                is_outdated || before.namespaces() != now.namespaces() || before.captures() != now.captures()
            }
            ObjectKind::ClusterNetworkPolicy => is_outdated || before.cluster_policies() != now.cluster_policies(),
            ObjectKind::NetworkPolicy => before.network_policies() != now.network_policies(),
            _ => before.coverage != now.coverage,
        };
        for kind in OF_MESH.into_iter().filter(differs) {
            changed.extend(objects.of(kind).map(|object| object.meta.object.clone()));
        }
        let namespaces: Vec<ObjectRef> = changed.extract_if(.., |name| name.kind == ObjectKind::Namespace).collect();
        for name in &namespaces {
            self.compile_namespace(name, &mut changed, delta);
        }
        for name in &changed {
            match name.kind {
                ObjectKind::Pod => self.compile_pod(name, delta),
                ObjectKind::NetworkPolicy => self.compile_network_policy(name, delta),
                ObjectKind::ClusterNetworkPolicy => self.compile_cluster_policy(name, delta),
                _ => {}
            }
        }
        self.compile_authorization(&changed, delta);
        self.compile_egress(&changed, delta);
        for (name, mesh) in self.enrollments.take_changes() {
            self.put(delta, Key::new(Kind::NamespaceMesh, "", &name), mesh.map(Resource::NamespaceMesh));
        }
        self.update_route_needs(delta);
    }

    /// Closes a route on peers that would take its clients past a policy of the pod network, or past a NetworkPolicy.
    fn update_route_needs(&mut self, delta: &mut Delta) {
        let is_outdated =
            self.enrollments.take_routes_outdated() | std::mem::take(&mut self.network_identities.has_changed);
        let keys: Vec<&Key> = if is_outdated { self.resources.keys().collect() } else { delta.before.keys().collect() };
        let updates = keys.into_iter().filter_map(|key| {
            let route = super::route(self.resources.get(key)?)?;
            let has_identity =
                route.attachments.iter().any(|to| self.network_identities.gateways.contains(&to.gateway));
            let mut needs = route.needs.clone();
            needs.retain(|need| ![feature::FOREIGN_POLICIES, feature::NETWORK_IDENTITY].contains(need));
            needs.extend(self.may_bypass_policy(route).then_some(feature::FOREIGN_POLICIES));
            needs.extend(has_identity.then_some(feature::NETWORK_IDENTITY));
            (needs != route.needs).then(|| (key.clone(), Resource::Route(Route { needs, ..route.clone() })))
        });
        for (key, route) in updates.collect::<Vec<_>>() {
            self.put(delta, key, Some(route));
        }
    }

    fn may_bypass_policy(&self, route: &Route) -> bool {
        let is_guarded = |target: &BackendTarget| match target {
            BackendTarget::Service { service, .. } => self.enrollments.must_dial_from_client(&service.namespace),
            _ => false,
        };
        route.attachments.iter().any(|attachment| attachment.gateway.kind == Kind::Frontend)
            && route.rules.iter().flat_map(|rule| &rule.backends).any(|backend| is_guarded(&backend.target))
    }

    /// Compiles a namespace, and adds its pods to `changed` if its mode or its policies changed.
    fn compile_namespace(&mut self, name: &ObjectRef, changed: &mut BTreeSet<ObjectRef>, delta: &mut Delta) {
        let objects = &self.world.objects;
        let object = objects.get(name.kind, &name.namespace, &name.name);
        let (mut findings, affects_pods) = self.enrollments.put_namespace(&name.name, object);
        findings.extend(object.and_then(|object| implicit::finding(&self.world, self.settings.ambient, object)));
        if affects_pods {
            changed.extend(objects.in_namespace(ObjectKind::Pod, &name.name).map(|pod| pod.meta.object.clone()));
        }
        let object = object.filter(|_| self.mesh_features.namespaces());
        let resource = object.map(|object| Resource::Namespace(object.meta.labels.iter().collect()));
        self.reports.set_findings(name, findings);
        self.put(delta, key(Kind::Namespace, name), resource);
    }

    fn compile_pod(&mut self, name: &ObjectRef, delta: &mut Delta) {
        let pod = match self.world.objects.get(name.kind, &name.namespace, &name.name) {
            Some(Object { meta, spec: Spec::Pod(pod) }) => Some((meta, pod)),
            _ => None,
        };
        let (mesh, findings) = self.enrollments.put_pod(name, pod);
        let foreign_policy = self.enrollments.foreign_policy(&name.namespace, mesh.mode);
        let pod = pod.filter(|_| self.mesh_features.pods());
        let resource = pod.and_then(|(meta, pod)| {
            let mut compiled = Pod::from(convert::workload(meta, pod, mesh)?);
            if self.settings.ambient != AmbientMode::Disabled {
                compiled.exclusions = pod.exclusions.as_slice().into();
                compiled.foreign_policy = foreign_policy;
                if pod.host_network {
                    compiled.host_addresses = pod.addresses.as_slice().into();
                }
            }
            Some(Resource::Pod(Arc::new(compiled)))
        });
        self.reports.set_findings(name, findings);
        self.put(delta, key(Kind::Workload, name), resource);
    }

    fn compile_network_policy(&mut self, name: &ObjectRef, delta: &mut Delta) {
        let resource = match self.world.objects.named(name).map(|object| &object.spec) {
            Some(Spec::NetworkPolicy(policy)) if self.mesh_features.network_policies() => {
                Some(Resource::NetworkPolicy(policy.clone()))
            }
            _ => None,
        };
        self.put(delta, key(Kind::NetworkPolicy, name), resource);
    }

    fn compile_cluster_policy(&mut self, name: &ObjectRef, delta: &mut Delta) {
        let resource = match self.world.objects.named(name).map(|object| &object.spec) {
            Some(Spec::ClusterNetworkPolicy(policy)) if self.mesh_features.cluster_policies() => {
                Some(Resource::ClusterNetworkPolicy(Arc::clone(policy)))
            }
            _ => None,
        };
        self.put(delta, key(Kind::CLUSTER_NETWORK_POLICY, name), resource);
        self.report_cluster_policy(name);
    }
}

pub(super) fn key(kind: Kind, name: &ObjectRef) -> Key {
    Key { kind, namespace: Arc::clone(&name.namespace), name: Arc::clone(&name.name) }
}

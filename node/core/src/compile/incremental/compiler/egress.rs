//! Compiles EgressPolicies, and reports where they are not enforced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::mesh::key;
use super::{Compiler, Delta};
use crate::compile::codes;
use crate::compile::diagnostics::status::{ACCEPTED, condition_false, condition_true, condition_true_with, status};
use crate::compile::policy::authorization::{AUDITED, Coverage};
use crate::object::{EgressPolicy, Object, ObjectKind, ObjectRef, Spec};
use crate::resource::Resource;
use crate::snapshot::{Kind, MeshMode};

/// The most pods or nodes that a message names.
const MAX_NAMED: usize = 5;

const SELECTOR: &str = "spec.podSelector";

const WITHOUT_MESH: &str = "is not enforced, because no pod is in the ambient mesh; install it, and label the namespace \
    meshgate.dev/mesh=strict";

/// Why the traffic of a selected pod can leave unchecked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gap {
    NotStrict,
    Capabilities,
}

/// What keeps EgressPolicies from being enforced.
#[derive(Debug, Default)]
pub(super) struct EgressGaps {
    /// For each published policy, the names of the pods that it selects and cannot confine.
    open_pods: BTreeMap<ObjectRef, BTreeMap<Arc<str>, Gap>>,
    /// The nodes whose peers do not know the kind.
    older_peers: BTreeSet<String>,
    have_peers_changed: bool,
}

impl Compiler {
    /// Whether the peers get any EgressPolicy.
    pub fn publishes_egress_policies(&self) -> bool {
        !self.egress_gaps.open_pods.is_empty()
    }

    /// Names the nodes whose peers ignore EgressPolicies. Returns true if this is a change, which takes effect at the next
    /// [`Self::compile`].
    pub fn set_peers_without_egress(&mut self, nodes: BTreeSet<String>) -> bool {
        let gaps = &mut self.egress_gaps;
        gaps.have_peers_changed |= gaps.older_peers != nodes;
        gaps.older_peers = nodes;
        gaps.have_peers_changed
    }

    /// Compiles the policies among the `changed` objects, and reports those that a changed pod concerns. The pods must
    /// be compiled already.
    pub(super) fn compile_egress(&mut self, changed: &BTreeSet<ObjectRef>, delta: &mut Delta) {
        let mut outdated = BTreeSet::new();
        if std::mem::take(&mut self.egress_gaps.have_peers_changed) {
            outdated.extend(self.egress_gaps.open_pods.keys().cloned());
        }
        for name in changed {
            match name.kind {
                ObjectKind::EgressPolicy => {
                    self.compile_egress_policy(name, delta);
                    outdated.insert(name.clone());
                }
                ObjectKind::Pod if self.publishes_egress_policies() => self.note_egress_pod(name, &mut outdated),
                _ => {}
            }
        }
        outdated.iter().for_each(|name| self.report_egress_policy(name));
    }

    fn compile_egress_policy(&mut self, name: &ObjectRef, delta: &mut Delta) {
        let objects = &self.world.objects;
        let policy = objects.named(name).and_then(declared).filter(|_| self.coverage() == Coverage::EnrolledPods);
        self.egress_gaps.open_pods.remove(name);
        if let Some(policy) = policy {
            let pods = objects.in_namespace(ObjectKind::Pod, &name.namespace).map(|pod| &pod.meta.object);
            let open = pods.filter_map(|pod| Some((Arc::clone(&pod.name), self.gap_of(policy, pod)?))).collect();
            self.egress_gaps.open_pods.insert(name.clone(), open);
        }
        let resource = policy.map(|declared| Resource::EgressPolicy(Arc::clone(&declared.policy)));
        self.put(delta, key(Kind::EGRESS_POLICY, name), resource);
    }

    /// Adds the policies whose open pods change to `outdated`.
    fn note_egress_pod(&mut self, pod: &ObjectRef, outdated: &mut BTreeSet<ObjectRef>) {
        for policy in self.world.objects.in_namespace(ObjectKind::EgressPolicy, &pod.namespace) {
            let gap = declared(policy).and_then(|policy| self.gap_of(policy, pod));
            let Some(open) = self.egress_gaps.open_pods.get_mut(&policy.meta.object) else { continue };
            let before = match gap {
                Some(gap) => open.insert(Arc::clone(&pod.name), gap),
                None => open.remove(&pod.name),
            };
            outdated.extend((before != gap).then(|| policy.meta.object.clone()));
        }
    }

    /// Returns `None` unless the policy selects the pod, and the pod runs.
    fn gap_of(&self, declared: &EgressPolicy, name: &ObjectRef) -> Option<Gap> {
        let Some(Resource::Pod(pod)) = self.resources.get(&key(Kind::Workload, name)) else { return None };
        if !declared.policy.pods.selects(&pod.workload.labels) {
            return None;
        }
        if pod.workload.mesh.mode != MeshMode::Strict {
            return Some(Gap::NotStrict);
        }
        let spec = &self.world.objects.named(name)?.spec;
        matches!(spec, Spec::Pod(pod) if pod.may_bypass_rules).then_some(Gap::Capabilities)
    }

    /// Records the status and findings of a policy.
    fn report_egress_policy(&mut self, name: &ObjectRef) {
        let Some((object, policy)) = self.world.objects.named(name).and_then(|it| Some((it, declared(it)?))) else {
            self.reports.set_findings(name, Vec::new());
            return self.set_status(name, None);
        };
        let EgressGaps { open_pods, older_peers, .. } = &self.egress_gaps;
        let open_pods = open_pods.get(name);
        let ignored = match open_pods {
            None => Some(codes::EGRESS_PODS_OPEN.at(name, "", WITHOUT_MESH)),
            Some(_) if older_peers.is_empty() => None,
            Some(_) => Some(codes::EGRESS_POLICY_IGNORED.at(name, "", about_older_peers(older_peers))),
        };
        let with = |gap| listed(open_pods?.iter().filter(|(_, it)| **it == gap).map(|(pod, _)| pod));
        let partial =
            with(Gap::NotStrict).map(|pods| codes::EGRESS_PODS_OPEN.at(name, SELECTOR, about_open_pods(&pods)));
        let privileged = with(Gap::Capabilities)
            .map(|pods| codes::EGRESS_PODS_PRIVILEGED.at(name, SELECTOR, about_privileged_pods(&pods)));
        let accepted = match (&policy.broken, &ignored, &partial) {
            (Some(why), ..) => {
                condition_false("", ACCEPTED, "Invalid", format!("{why}; it allows nothing until this is fixed"))
            }
            (_, Some(finding), _) => condition_false("", ACCEPTED, "NotEnforced", finding.message.clone()),
            (.., Some(finding)) => condition_true_with("", ACCEPTED, "PartiallyEnforced", &finding.message),
            _ if policy.policy.audit => condition_true_with("", ACCEPTED, "Accepted", AUDITED),
            _ => condition_true("", ACCEPTED, "Accepted"),
        };
        let status = status(&object.meta, open_pods.map(|_| key(Kind::EGRESS_POLICY, name)), vec![accepted]);
        self.reports.set_findings(name, ignored.into_iter().chain(partial).chain(privileged).collect());
        self.set_status(name, Some(status));
    }
}

fn declared(object: &Object) -> Option<&EgressPolicy> {
    if let Spec::EgressPolicy(policy) = &object.spec { Some(policy) } else { None }
}

fn about_older_peers(nodes: &BTreeSet<String>) -> String {
    format!(
        "is not enforced on the nodes whose peers have version 0.3.0 or earlier: {}; upgrade them",
        listed(nodes.iter()).unwrap_or_default()
    )
}

fn about_open_pods(pods: &str) -> String {
    format!(
        "selects pods that are not strict, whose traffic can leave unchecked: {pods}; label the namespace \
         meshgate.dev/mesh=strict, or narrow the selector"
    )
}

fn about_privileged_pods(pods: &str) -> String {
    format!(
        "selects pods that may have NET_RAW or NET_ADMIN, and so can send packets past it: {pods}; in each container, \
         set securityContext.capabilities.drop to [ALL] or [NET_RAW], and add neither capability"
    )
}

/// Returns `None` if there are no names.
fn listed<'n>(mut names: impl Iterator<Item = &'n (impl AsRef<str> + 'n)>) -> Option<String> {
    let first = Vec::from_iter(names.by_ref().take(MAX_NAMED).map(AsRef::as_ref)).join(", ");
    let others = if names.next().is_some() { " and others" } else { "" };
    (!first.is_empty()).then(|| format!("{first}{others}"))
}

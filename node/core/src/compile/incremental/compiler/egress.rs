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

const WITHOUT_MESH: &str = "is not enforced, because no pod is in the ambient mesh; install it, and label the namespace \
    meshgate.dev/mesh=strict";

/// What keeps EgressPolicies from being enforced.
#[derive(Debug, Default)]
pub(super) struct EgressGaps {
    /// For each published policy, the names of the pods that it selects and that are not strict.
    open_pods: BTreeMap<ObjectRef, BTreeSet<Arc<str>>>,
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
            let open = pods.filter(|pod| self.is_open(policy, pod)).map(|pod| Arc::clone(&pod.name)).collect();
            self.egress_gaps.open_pods.insert(name.clone(), open);
        }
        let resource = policy.map(|declared| Resource::EgressPolicy(Arc::clone(&declared.policy)));
        self.put(delta, key(Kind::EGRESS_POLICY, name), resource);
    }

    /// Adds the policies whose open pods change to `outdated`.
    fn note_egress_pod(&mut self, pod: &ObjectRef, outdated: &mut BTreeSet<ObjectRef>) {
        for policy in self.world.objects.in_namespace(ObjectKind::EgressPolicy, &pod.namespace) {
            let is_open = declared(policy).is_some_and(|policy| self.is_open(policy, pod));
            let Some(open) = self.egress_gaps.open_pods.get_mut(&policy.meta.object) else { continue };
            let has_changed = if is_open { open.insert(Arc::clone(&pod.name)) } else { open.remove(&pod.name) };
            outdated.extend(has_changed.then(|| policy.meta.object.clone()));
        }
    }

    /// Whether the policy selects a running pod that is not strict.
    fn is_open(&self, declared: &EgressPolicy, pod: &ObjectRef) -> bool {
        let Some(Resource::Pod(pod)) = self.resources.get(&key(Kind::Workload, pod)) else { return false };
        pod.workload.mesh.mode != MeshMode::Strict && declared.policy.pods.selects(&pod.workload.labels)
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
        let partial = open_pods.filter(|pods| !pods.is_empty());
        let partial = partial.map(|pods| codes::EGRESS_PODS_OPEN.at(name, "spec.podSelector", about_open_pods(pods)));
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
        self.reports.set_findings(name, ignored.into_iter().chain(partial).collect());
        self.set_status(name, Some(status));
    }
}

fn declared(object: &Object) -> Option<&EgressPolicy> {
    if let Spec::EgressPolicy(policy) = &object.spec { Some(policy) } else { None }
}

fn about_older_peers(nodes: &BTreeSet<String>) -> String {
    format!("is not enforced on the nodes whose peers have version 0.3.0 or earlier: {}; upgrade them", listed(nodes))
}

fn about_open_pods(pods: &BTreeSet<Arc<str>>) -> String {
    format!(
        "selects pods that are not strict, whose traffic can leave unchecked: {}; label the namespace \
         meshgate.dev/mesh=strict, or narrow the selector",
        listed(pods)
    )
}

fn listed(names: &BTreeSet<impl AsRef<str>>) -> String {
    let first = Vec::from_iter(names.iter().take(MAX_NAMED).map(AsRef::as_ref)).join(", ");
    if names.len() > MAX_NAMED { format!("{first} and others") } else { first }
}

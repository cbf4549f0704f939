//! Decides which pods are enrolled in the ambient mesh.
//!
//! The pod network cannot apply its own kinds of policies to meshed traffic. Where such a policy applies, a namespace
//! with enrollment keeps it, also for new pods, and any other is refused. So no pod loses protection, and no further
//! namespace starts to bypass a policy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::foreign::ForeignPolicies;
use crate::collections::HashMap;
use crate::compile::{AmbientMode, codes};
use crate::object::{Finding, Meta, Object, ObjectRef, Pod, Spec};
use crate::snapshot::{ForeignPolicy, MeshMode, NamespaceMesh, PodMesh};

/// Maximum pods in [`NamespaceMesh::starting`], which keeps the resource within the size limit.
const MAX_STARTING: usize = 1000;

/// Parts of the names of RuntimeClasses whose pods have a network stack of their own.
const SANDBOXES: [&str; 3] = ["gvisor", "runsc", "kata"];

/// For this long after a namespace's enrollment, a new policy still has it refused, because the two were probably
/// applied together.
const TRIAL: Duration = Duration::from_secs(30);

/// The field that findings name.
const FIELD: &str = "metadata.labels[\"meshgate.dev/mesh\"]";

const HOW_TO_ACCEPT: &str = "to accept that, name the policy in the reconcilers' --accepted-policies, or set kubernetes.acceptBypassedPolicies for all";

/// The enrollment of all namespaces and pods.
#[derive(Debug)]
pub(crate) struct Enrollments {
    setting: AmbientMode,
    /// Whether a label was ever seen. It stays set, because a node removes its rules only from pods that are published.
    was_labeled: bool,
    /// The policies that meshed traffic would bypass.
    foreign: ForeignPolicies,
    /// The namespaces that have a [`NamespaceMesh`].
    admitted: BTreeSet<Arc<str>>,
    /// Those of them that were admitted lately, with the time of the last check before that.
    on_trial: BTreeMap<Arc<str>, Instant>,
    namespaces: HashMap<Arc<str>, Members>,
    /// The namespaces whose [`NamespaceMesh`] may have changed.
    stale: BTreeSet<Arc<str>>,
    /// Whether all pods and namespaces must be decided again.
    is_outdated: bool,
    /// Whether [`Enrollments::must_dial_from_client`] may have changed for a namespace.
    are_routes_outdated: bool,
}

/// What is known about one namespace.
#[derive(Debug, Default, PartialEq)]
struct Members {
    /// Whether its object has been read.
    exists: bool,
    /// A known policy of the pod network that applies to that object.
    policy: Option<String>,
    /// The mode that its label asks for.
    declared: MeshMode,
    /// The names of its enrolled pods.
    enrolled: BTreeSet<Arc<str>>,
    /// The names of its other pods, while a known policy of the pod network applies.
    guarded: BTreeSet<Arc<str>>,
    /// The pods for [`NamespaceMesh::starting`], by name: whether each is scheduled, and its mode.
    starting: BTreeMap<Arc<str>, (bool, MeshMode)>,
}

impl Enrollments {
    pub(crate) fn new(setting: AmbientMode) -> Self {
        Enrollments {
            setting,
            was_labeled: false,
            foreign: ForeignPolicies::default(),
            admitted: BTreeSet::new(),
            on_trial: BTreeMap::new(),
            namespaces: HashMap::default(),
            stale: BTreeSet::new(),
            is_outdated: false,
            are_routes_outdated: false,
        }
    }

    /// Whether pods, namespaces and NetworkPolicies must be published for the ambient mesh.
    pub(crate) fn is_in_use(&self) -> bool {
        match self.setting {
            AmbientMode::Disabled => false,
            AmbientMode::WhenLabeled => self.was_labeled,
            AmbientMode::Enabled => true,
        }
    }

    /// Continues with the namespaces that an earlier leader admitted.
    pub(crate) fn resume(&mut self, namespaces: impl IntoIterator<Item = Arc<str>>) {
        if self.setting != AmbientMode::Disabled {
            self.admitted.extend(namespaces);
            self.stale.extend(self.admitted.iter().cloned());
            self.was_labeled |= !self.admitted.is_empty();
        }
    }

    /// The namespaces with which a later leader must [`resume`](Self::resume).
    pub(crate) fn admitted(&self) -> &BTreeSet<Arc<str>> {
        &self.admitted
    }

    /// Sets the policies that would be bypassed. Returns whether everything must now be decided again.
    pub(crate) fn set_foreign(&mut self, mut policies: ForeignPolicies) -> bool {
        if policies.has_older_peers {
            policies.known = policies.known_with_older_peers.take().or(policies.known);
        }
        self.is_outdated |= !self.foreign.has_policies_of(&policies);
        // A trial does not end before the namespace has been compared with what this check has found.
        if let Some(checked) = policies.checked.filter(|_| !self.is_outdated) {
            self.on_trial.retain(|_, since| checked.saturating_duration_since(*since) < TRIAL);
        }
        self.foreign = policies;
        self.is_outdated
    }

    /// Whether some peer does not enforce ClusterNetworkPolicies.
    pub(crate) fn has_older_peers(&self) -> bool {
        self.foreign.has_older_peers
    }

    /// Whether the object's label may bring a further namespace into the mesh.
    pub(crate) fn may_admit(&self, object: &Object) -> bool {
        let name = &object.meta.object;
        let is_new = match &object.spec {
            Spec::Namespace => !self.admitted.contains(&name.name),
            Spec::Pod(pod) => {
                let is_refused = self.namespaces.get(&name.namespace).is_some_and(|members| members.policy.is_some());
                !self.admitted.contains(&name.namespace) && !is_refused && !pod.ended && unsupported(pod).is_none()
            }
            _ => false,
        };
        is_new && self.label(&object.meta, &mut Vec::new()).is_some_and(MeshMode::is_enrolled)
    }

    /// Whether a namespace stays enrolled despite bypassed policies.
    fn is_settled(&self, namespace: &str) -> bool {
        let has_failed_trial = self.on_trial.contains_key(namespace) && self.known_policy(namespace).is_some();
        self.admitted.contains(namespace) && !has_failed_trial
    }

    fn known_policy(&self, namespace: &str) -> Option<&str> {
        let known = self.foreign.known.as_ref();
        match self.namespaces.get(namespace).filter(|members| members.exists) {
            Some(members) => members.policy.as_deref(),
            // A pod can arrive before its namespace.
            None => known?.policy_in(namespace, None),
        }
    }

    /// A clause about the policies of the pod network that may apply to a namespace.
    pub(crate) fn bypassed_in(&self, namespace: &str) -> Option<&str> {
        self.known_policy(namespace).or(self.foreign.unknown.as_deref())
    }

    /// What peers must know about those policies, for a pod in this mode.
    pub(crate) fn foreign_policy(&self, namespace: &str, mode: MeshMode) -> ForeignPolicy {
        if mode.is_enrolled() {
            return ForeignPolicy::Absent;
        }
        match (self.known_policy(namespace), &self.foreign.unknown) {
            (Some(_), _) => ForeignPolicy::Present,
            (None, Some(_)) => ForeignPolicy::Unknown,
            (None, None) => ForeignPolicy::Absent,
        }
    }

    /// Whether a route to this namespace could take an enrolled client past a known policy of the pod network.
    pub(crate) fn must_dial_from_client(&self, namespace: &str) -> bool {
        !self.admitted.is_empty() && self.namespaces.get(namespace).is_some_and(|members| !members.guarded.is_empty())
    }

    /// Returns whether that may have changed since the last call.
    pub(crate) fn take_routes_outdated(&mut self) -> bool {
        std::mem::take(&mut self.are_routes_outdated)
    }

    /// Returns whether everything must be decided again, which the caller then does.
    pub(crate) fn take_outdated(&mut self) -> bool {
        std::mem::take(&mut self.is_outdated)
    }

    /// Records that a pod or namespace exists with these labels.
    pub(crate) fn note_labels(&mut self, meta: &Meta) {
        self.was_labeled |= meta.labels.get(MeshMode::LABEL).is_some();
    }

    /// Records a namespace. Returns its findings, and whether its pods must be decided again.
    pub(crate) fn put_namespace(&mut self, name: &Arc<str>, object: Option<&Object>) -> (Vec<Finding>, bool) {
        let mut findings = Vec::new();
        let declared = object.and_then(|object| self.label(&object.meta, &mut findings)).unwrap_or_default();
        let known = self.foreign.known.as_ref().zip(object);
        let policy = known.and_then(|(known, object)| known.policy_in(name, Some(&object.meta.labels.to_map())));
        let policy = policy.map(str::to_owned);
        let has_changed = declared != self.declared(name) || policy.as_deref() != self.known_policy(name);
        let members = self.members(name);
        members.exists = object.is_some();
        members.policy = policy;
        members.declared = declared;
        if let (Some(object), Some(policies)) = (object, self.bypassed_in(name)) {
            let object = &object.meta.object;
            if self.is_settled(name) {
                let message = format!(
                    "was enrolled before and stays enrolled, although {policies}; such policies do not apply to \
                     traffic between enrolled pods; {HOW_TO_ACCEPT}"
                );
                findings.push(codes::POLICIES_BYPASSED.at(object, FIELD, message));
            } else if declared.is_enrolled() {
                findings.push(not_enrolled(&codes::ENROLLMENT_BLOCKED, object, &would_bypass(policies)));
            }
        }
        (findings, has_changed)
    }

    /// Decides and records the enrollment of a pod, after its namespace was recorded. `pod` is `None` if it is gone.
    pub(crate) fn put_pod(&mut self, name: &ObjectRef, pod: Option<(&Meta, &Pod)>) -> (PodMesh, Vec<Finding>) {
        let mut findings = Vec::new();
        let pod = pod.filter(|(_, pod)| !pod.ended);
        let mesh = pod.map(|(meta, pod)| self.decide(meta, pod, &mut findings)).unwrap_or_default();
        let differs = mesh.mode != self.mode_of(&name.namespace);
        let is_guarded = pod.is_some_and(|(_, pod)| !pod.host_network)
            && self.foreign_policy(&name.namespace, mesh.mode) == ForeignPolicy::Present;
        let had_guarded = self.must_dial_from_client(&name.namespace);
        let members = self.members(&name.namespace);
        match is_guarded {
            true => members.guarded.insert(Arc::clone(&name.name)),
            false => members.guarded.remove(&name.name),
        };
        match mesh.mode.is_enrolled() {
            true => members.enrolled.insert(Arc::clone(&name.name)),
            false => members.enrolled.remove(&name.name),
        };
        match pod.filter(|(_, pod)| differs && !pod.host_network && pod.addresses.is_empty()) {
            Some((_, pod)) => members.starting.insert(Arc::clone(&name.name), (!pod.node.is_empty(), mesh.mode)),
            None => members.starting.remove(&name.name),
        };
        self.are_routes_outdated |= had_guarded != self.must_dial_from_client(&name.namespace);
        (mesh, findings)
    }

    /// Returns the namespaces whose resource may have changed.
    pub(crate) fn take_changes(&mut self) -> Vec<(Arc<str>, Option<NamespaceMesh>)> {
        let mut changes = Vec::new();
        let was_unused = self.admitted.is_empty();
        for name in std::mem::take(&mut self.stale) {
            let mode = self.mode_of(&name);
            let is_frozen = self.bypassed_in(&name).is_some() && self.is_settled(&name);
            let members = self.namespaces.remove(&name).unwrap_or_default();
            let is_admitted = is_frozen && members.exists || mode.is_enrolled() || !members.enrolled.is_empty();
            let mesh = is_admitted.then(|| NamespaceMesh { mode, starting: members.starting() });
            if members != Members::default() {
                self.namespaces.insert(Arc::clone(&name), members);
            }
            let was_admitted = match is_admitted {
                true => !self.admitted.insert(Arc::clone(&name)),
                false => self.admitted.remove(&name),
            };
            if !is_admitted {
                self.on_trial.remove(&name);
            } else if !was_admitted {
                self.on_trial.extend(self.foreign.checked.map(|checked| (Arc::clone(&name), checked)));
            }
            if is_admitted || was_admitted {
                changes.push((name, mesh));
            }
        }
        self.are_routes_outdated |= was_unused != self.admitted.is_empty();
        changes
    }

    fn members(&mut self, namespace: &Arc<str>) -> &mut Members {
        self.stale.insert(Arc::clone(namespace));
        self.namespaces.entry(Arc::clone(namespace)).or_default()
    }

    fn declared(&self, namespace: &str) -> MeshMode {
        self.namespaces.get(namespace).map_or(MeshMode::Off, |members| members.declared)
    }

    /// The policies because of which a namespace is refused.
    fn blocked_by(&self, namespace: &str) -> Option<&str> {
        self.bypassed_in(namespace).filter(|_| !self.is_settled(namespace))
    }

    /// The effective mode of a namespace.
    fn mode_of(&self, namespace: &str) -> MeshMode {
        if self.blocked_by(namespace).is_some() { MeshMode::Off } else { self.declared(namespace) }
    }

    /// The mode that an object's own label asks for.
    fn label(&self, meta: &Meta, findings: &mut Vec<Finding>) -> Option<MeshMode> {
        let value = meta.labels.get(MeshMode::LABEL)?;
        let mode = MeshMode::named(value);
        if self.setting == AmbientMode::Disabled {
            let message = "has no effect, because the ambient mesh is not enabled; install it, which sets \
                kubernetes.ambient on the reconcilers";
            findings.extend((mode != Some(MeshMode::Off)).then(|| codes::AMBIENT_OFF.at(&meta.object, FIELD, message)));
            return None;
        }
        if mode.is_none() {
            let shown: String = value.chars().take(63).collect();
            // YAML 1.1 reads an unquoted `off` as a boolean.
            let message = format!("{shown:?} is not a mode, so strict applies; use permissive, strict or \"off\"");
            findings.push(codes::MESH_MODE_UNKNOWN.at(&meta.object, FIELD, message));
        }
        Some(mode.unwrap_or(MeshMode::Strict))
    }

    fn decide(&self, meta: &Meta, pod: &Pod, findings: &mut Vec<Finding>) -> PodMesh {
        let namespace = &*meta.object.namespace;
        let mode = self.label(meta, findings).unwrap_or_else(|| self.declared(namespace));
        if !mode.is_enrolled() {
            return PodMesh::default();
        }
        let unsupported = unsupported(pod).map(|why| (codes::POD_NOT_ENROLLABLE, why));
        let blocked = || self.blocked_by(namespace).map(|policies| (codes::ENROLLMENT_BLOCKED, would_bypass(policies)));
        if let Some((code, why)) = unsupported.or_else(blocked) {
            findings.push(not_enrolled(&code, &meta.object, &why));
            return PodMesh { refused: Some(why), ..PodMesh::default() };
        }
        PodMesh { mode, plain_ports: pod.plain_ports.clone(), probe_ports: pod.probe_ports.clone(), refused: None }
    }
}

impl Members {
    /// The starting pods, by name. Of too many, scheduled ones are preferred, and then stricter ones.
    fn starting(&self) -> Vec<(String, MeshMode)> {
        let mut pods: Vec<_> = self.starting.iter().collect();
        if pods.len() > MAX_STARTING {
            pods.sort_by_key(|(_, rank)| std::cmp::Reverse(**rank));
            pods.truncate(MAX_STARTING);
            pods.sort_unstable();
        }
        pods.into_iter().map(|(name, (_, mode))| (name.to_string(), *mode)).collect()
    }
}

/// Why a pod's traffic cannot be captured in its network namespace.
fn unsupported(pod: &Pod) -> Option<String> {
    if pod.host_network {
        return Some("it uses the host network".to_owned());
    }
    let class = pod.runtime_class.as_deref().filter(|class| SANDBOXES.iter().any(|part| class.contains(part)))?;
    Some(format!("its runtime class {class:?} is a sandbox with its own network stack"))
}

fn would_bypass(policies: &str) -> String {
    format!("{policies}, and such policies would not apply to traffic between enrolled pods; {HOW_TO_ACCEPT}")
}

fn not_enrolled(code: &codes::Code, object: &ObjectRef, why: &str) -> Finding {
    code.at(object, FIELD, format!("is not enrolled in the mesh, so its traffic is not protected: {why}"))
}

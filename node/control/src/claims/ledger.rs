//! Decides the nodes' claims, and writes the accepted addresses into the pods on their way to the compiler.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::object::{Object, ObjectChange, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind, MeshMode, Sandbox};
use meshgate_runtime::warn_throttled;
use meshgate_wire::{Snapshot, decode_resource};

use super::inbox::REPORT_LIFE;
use super::owners::{Availability, Owners};
use super::plan::{ClusterRanges, Plan};
use crate::publish::PendingChange;
use crate::source::Enrolled;

/// How long a pod without an address counts as starting on a node that shows no sign of the mesh.
const STARTING_FOR: Duration = Duration::from_secs(30);

/// The label of the helper's pods.
const HELPER_LABEL: (&str, &str) = ("app.kubernetes.io/name", "meshgate-helper");

/// With more nodes than this, those without pods are forgotten.
const MAX_REPORTERS: usize = 8192;

/// A scheduled pod without a published address.
struct Pending {
    object: Object,
    uid: Option<String>,
    since: Instant,
}

#[derive(Default)]
struct Decisions {
    accepted: BTreeMap<ObjectRef, Vec<IpAddr>>,
    /// With the node that claims each.
    contested: BTreeMap<IpAddr, String>,
    /// The nodes with a strict pod whose address can be neither published nor contested.
    refused_on: BTreeSet<String>,
}

impl Decisions {
    fn refuse(&mut self, node: &str, sandbox: &Sandbox) {
        self.refused_on.extend((sandbox.mode == MeshMode::Strict).then(|| node.to_owned()));
    }
}

/// The addresses that the previous leader had contested for nodes that have not reported to this one.
#[derive(Default)]
struct Inherited {
    contested: BTreeMap<IpAddr, String>,
    expires: Option<Instant>,
}

impl Inherited {
    fn has_expired(&self) -> bool {
        !self.contested.is_empty() && self.expires.is_some_and(|at| at <= Instant::now())
    }
}

#[derive(Default)]
pub(crate) struct Ledger {
    owners: Owners,
    pending: BTreeMap<ObjectRef, Pending>,
    /// By node and pod.
    sandboxes: HashMap<String, BTreeMap<ObjectRef, Sandbox>>,
    /// The nodes that have reported in this term.
    reporters: HashSet<String>,
    /// The helper's pods, each with its node.
    helpers: HashMap<ObjectRef, String>,
    /// The pods whose sandbox may differ from what is published.
    open: BTreeSet<ObjectRef>,
    /// The nodes that have reported an enrolled sandbox before the source had its pod there, each with that pod.
    early: BTreeSet<(String, ObjectRef)>,
    inherited: Inherited,
    decisions: Decisions,
    plan: Plan,
    /// The ranges in `plan`. `None` if that is outdated.
    planned: Option<ClusterRanges>,
    is_outdated: bool,
}

impl Ledger {
    /// Continues with the claims that the previous leader accepted, until their nodes report. They are the published
    /// pods that have no address in the source. Contested addresses also stay until then.
    pub(crate) fn resume(first_read: &[ObjectChange], published: &Snapshot) -> Ledger {
        let mut ledger = Ledger { plan: Plan::published(published), ..Ledger::default() };
        ledger.owners.set_ranges(ledger.plan.ranges());
        ledger.inherited =
            Inherited { contested: ledger.plan.contested(), expires: Some(Instant::now() + REPORT_LIFE) };
        for object in first_read.iter().filter_map(|(_, object)| object.as_ref()).filter(|it| is_pending(it)) {
            let name = &object.meta.object;
            let key = Key::new(Kind::Workload, &name.namespace, &name.name);
            if let Some(Ok(Resource::Pod(pod))) = published.get(&key).map(|leaf| decode_resource(key.kind, &leaf.value))
                && pod.workload.created == object.meta.created
            {
                let pod = Arc::unwrap_or_clone(pod).workload;
                ledger.decisions.accepted.insert(name.clone(), pod.addresses.clone());
                let sandbox = Sandbox::new(key, None, pod.addresses, pod.mesh.mode);
                ledger.sandboxes.entry(pod.node).or_default().insert(name.clone(), sandbox);
            }
        }
        ledger
    }

    /// Replaces the sandboxes of a node.
    pub(crate) fn set_sandboxes(&mut self, node: String, sandboxes: &[Sandbox]) {
        let name = |pod: &Key| ObjectRef::new(ObjectKind::Pod, &pod.namespace, &pod.name);
        let by_pod = BTreeMap::from_iter(sandboxes.iter().map(|sandbox| (name(&sandbox.pod), sandbox.clone())));
        self.open.extend(by_pod.keys().cloned());
        let before = self.sandboxes.get(&node);
        let new = by_pod.iter().filter(|(pod, sandbox)| before.and_then(|all| all.get(*pod)) != Some(*sandbox));
        self.early.extend(new.map(|(pod, _)| (node.clone(), pod.clone())));
        if self.reporters.len() >= MAX_REPORTERS {
            let occupied = self.owners.nodes();
            self.reporters.retain(|other| occupied.contains(other.as_str()));
        }
        self.reporters.insert(node.clone());
        self.is_outdated |= self.inherited.contested.extract_if(.., |_, other| *other == node).count() > 0;
        if by_pod.is_empty() {
            self.sandboxes.remove(&node);
        } else {
            self.sandboxes.insert(node, by_pod);
        }
        self.is_outdated |= !(self.open.is_empty() && self.early.is_empty());
    }

    pub(crate) fn set_ranges(&mut self, ranges: ClusterRanges) {
        self.is_outdated |= self.owners.set_ranges(ranges);
    }

    /// See [`Progress::refused_on`](super::Progress::refused_on).
    pub(crate) fn refused_nodes(&self) -> BTreeSet<String> {
        self.decisions.refused_on.clone()
    }

    /// Whether [`Ledger::apply`] is due even if no object has changed.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated || self.inherited.has_expired()
    }

    /// Follows the source's changes, and appends the pods whose claimed addresses the compiler lacks. Returns the
    /// changes of the address plan.
    pub(crate) fn apply(&mut self, changes: &mut Vec<ObjectChange>) -> Vec<PendingChange> {
        self.is_outdated = false;
        if self.inherited.has_expired() {
            self.inherited = Inherited::default();
        }
        let mut rewritten = BTreeSet::new();
        for (name, object) in changes.iter().filter(|it| matches!(it.0.kind, ObjectKind::Pod | ObjectKind::Service)) {
            self.put(name, object.as_ref());
            rewritten.extend(self.decisions.accepted.contains_key(name).then(|| name.clone()));
        }
        self.open = std::mem::take(&mut self.open).into_iter().filter(|pod| self.claim(pod).is_some()).collect();
        self.early =
            std::mem::take(&mut self.early).into_iter().filter(|it| self.early_sandbox(it).is_some()).collect();
        let now = self.decide();
        let before = &self.decisions;
        let all = before.accepted.keys().chain(now.accepted.keys());
        rewritten.extend(all.filter(|pod| before.accepted.get(*pod) != now.accepted.get(*pod)).cloned());
        for name in rewritten {
            let Some(mut object) = self.pending.get(&name).map(|pending| pending.object.clone()) else { continue };
            if let (Spec::Pod(pod), Some(addresses)) = (&mut object.spec, now.accepted.get(&name)) {
                pod.addresses.clone_from(addresses);
            }
            changes.push((name, Some(object)));
        }
        self.planned.take_if(|_| now.contested != before.contested);
        self.decisions = now;
        let ranges = self.owners.ranges();
        if self.planned.replace(ranges.clone()).as_ref() == Some(&ranges) {
            return Vec::new();
        }
        self.plan.replace(Plan::new(&ranges, &self.decisions.contested))
    }

    /// Takes the claimed addresses out of the compiler's objects, so that no later term takes them for published.
    pub(crate) fn restore(mut self, objects: &mut [ObjectChange]) {
        for (name, object) in objects {
            if let Some(pending) = self.pending.remove(name) {
                *object = Some(pending.object);
            }
        }
    }

    /// See [`Progress::starting_on`](super::Progress::starting_on).
    pub(crate) fn starting_on(&self, enrolled: &Enrolled, now: Instant) -> BTreeSet<String> {
        let ranges = self.owners.ranges().pods.unwrap_or_default();
        let with_helper = LazyCell::new(|| self.helpers.values().collect::<HashSet<_>>());
        // Kubernetes deletes the pods of a node that is lost, which ends the wait.
        let is_due_to_be_reported = |pod: &ObjectRef| {
            let node = self.owners.get(pod).filter(|owner| !owner.is_terminating).and_then(|owner| owner.node.as_ref());
            node.is_some_and(|node| self.reporters.contains(node) || with_helper.contains(node))
        };
        let starting = self.pending.iter().filter(|(pod, pending)| {
            enrolled.contains(&pod.namespace)
                && (now - pending.since < STARTING_FOR || is_due_to_be_reported(pod))
                && !self.decisions.accepted.contains_key(*pod)
        });
        let nodes = starting.filter_map(|(pod, _)| self.owners.node_of(pod));
        nodes.filter(|node| !ranges.contains_key(*node)).map(str::to_owned).collect()
    }

    fn put(&mut self, name: &ObjectRef, object: Option<&Object>) {
        self.owners.put(name, object);
        self.open.insert(name.clone());
        self.helpers.remove(name);
        self.helpers.extend(object.and_then(node_of_helper).map(|node| (name.clone(), node.to_owned())));
        let before = self.pending.remove(name);
        if let Some(object) = object.filter(|object| is_pending(object))
            && let Spec::Pod(pod) = &object.spec
        {
            let uid = pod.sandbox_uid.clone();
            let since = before.filter(|before| before.uid == uid).map_or_else(Instant::now, |before| before.since);
            self.pending.insert(name.clone(), Pending { object: object.clone(), uid, since });
        }
    }

    /// The pod's sandbox, if the node on which it is scheduled reports one that is not published.
    fn claim(&self, pod: &ObjectRef) -> Option<&Sandbox> {
        let owner = self.owners.get(pod)?;
        let sandbox = self.sandboxes.get(owner.node.as_ref()?)?.get(pod)?;
        let is_published = sandbox.addresses.iter().any(|address| owner.addresses.contains(address));
        (!is_published && self.has_uid_of(pod, sandbox)).then_some(sandbox)
    }

    fn has_uid_of(&self, pod: &ObjectRef, sandbox: &Sandbox) -> bool {
        let uids = self.pending.get(pod).and_then(|pending| pending.uid.as_ref()).zip(sandbox.uid.as_ref());
        uids.is_none_or(|(own, claimed)| own == claimed)
    }

    /// A node's enrolled sandbox, if the source does not have its pod on that node.
    fn early_sandbox(&self, (node, pod): &(String, ObjectRef)) -> Option<&Sandbox> {
        let sandbox = self.sandboxes.get(node)?.get(pod)?;
        (sandbox.mode.is_enrolled() && !self.is_known(node, pod, sandbox)).then_some(sandbox)
    }

    /// Whether the source has the pod of a node's sandbox on that node.
    fn is_known(&self, node: &str, pod: &ObjectRef, sandbox: &Sandbox) -> bool {
        self.owners.node_of(pod) == Some(node) && self.has_uid_of(pod, sandbox)
    }

    /// Contests the addresses of the early sandboxes. A pod waits for the other gateways only right after its node's
    /// report, so the commit for that report must already make them hold back plain text.
    fn decide_early(&self, decisions: &mut Decisions) {
        for early @ (node, pod) in &self.early {
            let Some(sandbox) = self.early_sandbox(early) else { continue };
            // A sandbox that outlives its pod must not hold up the enrolled pod that has its address now.
            let is_passed_on = |address: &IpAddr| {
                self.sandboxes.get(node).into_iter().flatten().any(|(other, it)| {
                    other != pod
                        && it.addresses.contains(address)
                        && it.mode.is_enrolled()
                        && self.is_known(node, other, it)
                })
            };
            for address in sandbox.addresses.iter().filter(|address| !is_passed_on(address)) {
                if self.owners.availability(node, *address) == Availability::Forbidden {
                    warn_throttled!(%pod, node, %address, "the node may not claim this address of a pod that is not read yet");
                    decisions.refuse(node, sandbox);
                } else {
                    decisions.contested.insert(*address, node.clone());
                }
            }
        }
    }

    fn decide(&self) -> Decisions {
        let mut claims = Vec::from_iter(self.open.iter().filter_map(|pod| Some((pod, self.claim(pod)?))));
        // Of two claims to one address, the accepted one stays.
        claims.sort_by_key(|(pod, sandbox)| self.decisions.accepted.get(*pod) != Some(&sandbox.addresses));
        let mut decisions = Decisions::default();
        decisions.contested.extend(self.inherited.contested.iter().map(|(address, node)| (*address, node.clone())));
        decisions.contested.retain(|address, node| !self.owners.is_held_against(node, *address));
        self.decide_early(&mut decisions);
        let mut taken = BTreeSet::new();
        for (pod, sandbox @ Sandbox { addresses, .. }) in claims {
            let node = self.owners.node_of(pod).unwrap_or_default();
            let found = Vec::from_iter(addresses.iter().map(|address| self.owners.availability(node, *address)));
            let is_held = addresses.iter().any(|it| taken.contains(it) || self.owners.is_held_against(node, *it));
            if is_held || found.contains(&Availability::Forbidden) {
                warn_throttled!(%pod, node, ?addresses, "the node may not claim these addresses; waiting for the kubelet");
            }
            if is_held {
                decisions.refuse(node, sandbox);
            } else if self.pending.contains_key(pod) && found.iter().all(|it| *it == Availability::Free) {
                taken.extend(addresses.iter().copied());
                decisions.accepted.insert(pod.clone(), addresses.clone());
            } else if sandbox.mode.is_enrolled() {
                decisions.contested.extend(addresses.iter().map(|address| (*address, node.to_owned())));
            }
        }
        decisions.contested.retain(|address, _| !taken.contains(address));
        decisions
    }
}

fn node_of_helper(object: &Object) -> Option<&str> {
    let Spec::Pod(pod) = &object.spec else { return None };
    let (name, value) = HELPER_LABEL;
    // Any team can set a label, but not run a pod in the host's network.
    (pod.host_network && object.meta.labels.get(name) == Some(value)).then_some(&pod.node)
}

fn is_pending(object: &Object) -> bool {
    let Spec::Pod(pod) = &object.spec else { return false };
    pod.addresses.is_empty() && !pod.node.is_empty() && !pod.ended && !pod.host_network
}

//! The thread that brings the node's network namespaces in line with the peer's state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::{Duration, Instant, SystemTime};

use tracing::warn;

use super::capture::{Capture, Round};
use super::claims::{Claim, Claims};
use super::namespace::Namespaces;
use super::placement::{Evidence, Owner, place};
use super::shared::{Command, Enrolled, NewSandbox, Prepared, Shared};
use crate::enrollment::Enrollment;
use crate::network::{self, PodRules};
use crate::protocol::{
    CniDetails, DesiredPod, NamespaceId, PodReport, Report, SandboxReport, State, mode_of, pod_name,
};

/// The time between two looks for new and deleted namespaces.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// The time between renewals of permissive pods. Rules are checked, and failures retried, as often.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// How often the node's own rules are written again, in case a firewall has flushed them.
const GUARD_INTERVAL: Duration = Duration::from_secs(15);
/// How long a pod whose namespace was deleted gets no other by its address alone.
const REUSE_DELAY: Duration = Duration::from_secs(3);
/// How long the connections of a new permissive pod wait for the peer to learn of the pod.
const NEW_POD_WAIT: Duration = Duration::from_secs(10);
/// Time for peers to reset their connections before the helper uninstalls.
const RELEASE_DELAY: Duration = Duration::from_millis(200);

/// The pod of each namespace that has one in the state.
type Placed<'s> = BTreeMap<NamespaceId, (&'s String, &'s DesiredPod)>;

struct Sandbox {
    evidence: Evidence,
    capture: Capture,
    claim: Option<Claim>,
    /// The rules that it should have. They stay if the state stops mentioning its pod.
    rules: Option<PodRules>,
    /// If it was prepared and the peer does not know its pod yet, until when its connections wait for that.
    awaited_until: Option<Instant>,
}

impl Sandbox {
    /// Notes that the table has the pod. A claim to other addresses than the table's was mistaken.
    fn confirm(&mut self, pod: &DesiredPod, claims: &Claims) {
        self.awaited_until = None;
        let Some(claim) = &mut self.claim else { return };
        let differs = !claim.addresses.iter().any(|address| pod.addresses.contains(address));
        if differs {
            claim.addresses.clear();
        }
        if claim.starting.take().is_some() {
            claims.record_claim(&self.capture.namespace, claim);
        }
    }
}

pub(super) struct Manager {
    shared: Arc<Shared>,
    namespaces: Namespaces,
    claims: Claims,
    sandboxes: BTreeMap<NamespaceId, Sandbox>,
    /// The last state, from a peer or from the file. `None` if the file is unreadable.
    enrollment: Option<Enrollment>,
    /// Asks for the state to be saved.
    save: SyncSender<()>,
    bereft: Vec<(Owner, Instant)>,
    scan_problem: Option<String>,
    guard: Option<Guard>,
    instance: u64,
    fallbacks: u64,
    /// Set by [`Command::Stop`].
    stop: Option<bool>,
    /// Whether a command arrived during a pass, so that another must follow at once.
    again: bool,
}

/// The last attempt to write the node's rules.
struct Guard {
    ports: Vec<(IpAddr, u16)>,
    at: Instant,
    problem: Option<String>,
}

impl Manager {
    pub(super) fn new(
        shared: Arc<Shared>,
        namespaces: Namespaces,
        claims: Claims,
        enrollment: Option<Enrollment>,
        save: SyncSender<()>,
    ) -> Manager {
        Manager {
            shared,
            namespaces,
            claims,
            sandboxes: BTreeMap::new(),
            enrollment,
            save,
            bereft: Vec::new(),
            scan_problem: None,
            guard: None,
            instance: SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64),
            fallbacks: 0,
            stop: None,
            again: false,
        }
    }

    pub(super) fn run(mut self, commands: &Receiver<Command>) {
        let mut renewed = Instant::now();
        while self.stop.is_none() {
            let periodic = renewed.elapsed() >= RENEW_INTERVAL;
            if periodic {
                renewed = Instant::now();
            }
            let next = self.pass(periodic, commands);
            if !std::mem::take(&mut self.again)
                && let Ok(command) = commands.recv_timeout(next.saturating_duration_since(Instant::now()))
            {
                self.obey(command);
            }
        }
        if self.stop == Some(true) {
            self.shared.set_enrolled(BTreeMap::new());
            self.shared.set_report(Report { instance: self.instance, fallbacks: self.fallbacks, ..Report::default() });
            std::thread::sleep(RELEASE_DELAY);
        }
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Wake => {}
            Command::Stop { release } => self.stop = Some(release),
            Command::Prepare { namespace, name, netns, details, reply } => {
                // The plugin may have given up.
                let _ = reply.send(self.prepare(&namespace, &name, netns, details));
            }
        }
    }

    /// Brings all namespaces up to date. Returns when to do that again.
    fn pass(&mut self, periodic: bool, commands: &Receiver<Command>) -> Instant {
        let mut next = Instant::now() + SCAN_INTERVAL;
        self.scan();
        if periodic && self.scan_problem.is_none() {
            self.claims.keep_only(self.namespaces.all().map(Arc::as_ref));
        }
        let received = self.shared.state();
        if let Some(state) = received.as_ref().filter(|new| self.enrollment.as_ref().is_none_or(|old| old.0 != **new)) {
            self.enrollment = Some(Enrollment(Arc::clone(state)));
            // If the queue is full, a write is due anyway.
            let _ = self.save.try_send(());
        }
        let Some(Enrollment(state)) = self.enrollment.clone() else { return next };
        // The addresses in a stored state may have passed to other pods.
        let placed = if received.is_some() { self.place(&state, periodic) } else { Placed::new() };
        if received.is_some() {
            self.shared.set_enrolled(self.enrolled(&placed));
            self.guard_probe_ports();
        }
        for id in self.sandboxes.keys().copied().collect::<Vec<_>>() {
            // A starting pod does not wait for a change to all pods.
            while let Ok(command) = commands.try_recv() {
                self.again = true;
                self.obey(command);
            }
            let Some(sandbox) = self.sandboxes.get_mut(&id) else { continue };
            let known = placed.get(&id).is_some_and(|(_, pod)| !pod.provisional);
            let awaited = sandbox.awaited_until.is_some_and(|until| Instant::now() < until);
            let round = Round { state: &state, alive: (known || awaited) && self.shared.is_alive(), periodic };
            match &sandbox.rules {
                Some(rules) => sandbox.capture.enroll(rules, &sandbox.evidence.addresses, round),
                None if sandbox.evidence.owner.is_some() => {
                    next = sandbox.capture.release(round).map_or(next, |at| at.min(next));
                }
                None => {}
            }
            self.fallbacks += std::mem::take(&mut sandbox.capture.fallbacks);
        }
        if received.is_some() {
            self.shared.set_enrolled(self.enrolled(&placed));
            self.shared.set_report(self.report(&state, &placed));
        }
        next
    }

    fn scan(&mut self) {
        let problem = self.namespaces.scan().err().map(|error| error.to_string());
        if let Some(problem) = problem.as_ref().filter(|_| problem != self.scan_problem) {
            warn!("--netns-dir: {problem}");
        }
        self.scan_problem = problem;
        self.bereft.retain(|(_, since)| since.elapsed() < REUSE_DELAY);
        self.sandboxes.retain(|id, sandbox| {
            let exists = self.namespaces.contains(*id);
            self.bereft.extend(sandbox.evidence.owner.take_if(|_| !exists).map(|owner| (owner, Instant::now())));
            exists
        });
        for namespace in self.namespaces.all() {
            self.sandboxes.entry(namespace.id).or_insert_with(|| Sandbox {
                evidence: Evidence {
                    created: namespace.created,
                    addresses: Vec::new(),
                    prepared_for: self.claims.pod(namespace),
                    owner: None,
                },
                capture: Capture::new(Arc::clone(namespace)),
                claim: self.claims.claim(namespace),
                rules: None,
                awaited_until: None,
            });
        }
    }

    /// Finds the namespaces of the state's pods, and notes the rules that each should have.
    fn place<'s>(&mut self, state: &'s State, periodic: bool) -> Placed<'s> {
        for Sandbox { evidence, capture, .. } in self.sandboxes.values_mut() {
            // A namespace gets its addresses some time after its file appears.
            let owner = evidence.owner.as_ref().and_then(|owner| state.pods.get(&owner.name));
            let settled = owner.is_some_and(|pod| pod.addresses.iter().all(|has| evidence.addresses.contains(has)));
            if (periodic || !settled)
                && let Ok(addresses) = capture.namespace.enter(network::addresses)
            {
                evidence.addresses = addresses;
            }
        }
        let evidence: Vec<_> = self.sandboxes.iter().map(|(id, sandbox)| (*id, &sandbox.evidence)).collect();
        let placed = place(&state.pods, &evidence, &self.bereft.iter().map(|(owner, _)| owner).collect::<Vec<_>>());
        for (id, sandbox) in &mut self.sandboxes {
            if let Some((name, pod)) = placed.get(id) {
                sandbox.evidence.owner = Some(Owner { name: (*name).clone(), created: pod.created });
                sandbox.rules.clone_from(&pod.rules);
                sandbox.capture.describe(pod);
                if !pod.provisional {
                    sandbox.confirm(pod, &self.claims);
                }
            }
        }
        placed
    }

    fn guard_probe_ports(&mut self) {
        let mut ports = Vec::new();
        for Sandbox { evidence, rules, .. } in self.sandboxes.values() {
            for port in rules.iter().flat_map(guarded_ports) {
                ports.extend(evidence.addresses.iter().map(|address| (*address, port)));
            }
        }
        ports.sort_unstable();
        ports.dedup();
        let current = self.guard.as_ref().is_some_and(|guard| {
            let interval = if guard.problem.is_some() { RENEW_INTERVAL } else { GUARD_INTERVAL };
            guard.ports == ports && (guard.at.elapsed() < interval || ports.is_empty() && guard.problem.is_none())
        });
        if !current {
            let failure = network::guard_probe_ports(&ports).err();
            let problem = failure.map(|error| format!("cannot write the node's rules for probe ports: {error}"));
            self.guard = Some(Guard { ports, at: Instant::now(), problem });
        }
    }

    fn enrolled(&self, placed: &Placed<'_>) -> BTreeMap<String, Enrolled> {
        let enrolled = placed.iter().filter(|(_, (_, pod))| pod.rules.is_some()).filter_map(|(id, (name, _))| {
            let Capture { namespace, listeners, queue, .. } = &self.sandboxes.get(id)?.capture;
            Some((
                (*name).clone(),
                Enrolled { namespace: Arc::clone(namespace), listeners: listeners.clone(), queue: queue.clone() },
            ))
        });
        enrolled.collect()
    }

    fn report(&self, state: &State, placed: &Placed<'_>) -> Report {
        let captures: BTreeMap<&String, &Capture> =
            placed.iter().filter_map(|(id, (name, _))| Some((*name, &self.sandboxes.get(id)?.capture))).collect();
        let mut pods = BTreeMap::new();
        for (name, pod) in &state.pods {
            let Some(rules) = &pod.rules else { continue };
            let unguarded = || self.guard.as_ref()?.problem.clone().filter(|_| guarded_ports(rules).next().is_some());
            let desired = pod.clone();
            let report = match captures.get(name) {
                Some(capture) => PodReport {
                    desired,
                    netns: Some(capture.namespace.id),
                    listeners: capture.listeners_version,
                    problem: capture.problem.clone().or_else(unguarded),
                    is_refused: capture.is_refused,
                    has_queue: capture.queue.is_some(),
                    limitation: capture.limitation(),
                },
                None => PodReport {
                    desired,
                    problem: Some(self.not_found("has the pod's address")),
                    ..PodReport::default()
                },
            };
            pods.insert(name.clone(), report);
        }
        let (sandboxes, node) = (Some(self.sandbox_reports()), Some(self.shared.node_status()));
        Report { instance: self.instance, pods, fallbacks: self.fallbacks, sandboxes, node, knows_egress: true }
    }

    fn not_found(&self, which: &str) -> String {
        let advice = self.scan_problem.as_deref().unwrap_or(
            "set the helper's --netns-dir to the container runtime's folder; pods in a sandboxed runtime such as gVisor \
             or Kata cannot be enrolled",
        );
        format!("no network namespace in {} {which}; {advice}", self.namespaces.folders())
    }

    /// Returns the sandbox's ID, if its containers should wait for the peer.
    fn prepare(&mut self, namespace: &str, name: &str, netns: NamespaceId, details: CniDetails) -> Prepared {
        self.scan();
        if let Some(Sandbox { evidence, capture, .. }) = self.sandboxes.get_mut(&netns) {
            self.claims.record(&capture.namespace, evidence.prepared_for.insert(pod_name(namespace, name)));
        }
        let enrollment = self.shared.state().map(Enrollment).or_else(|| self.enrollment.clone());
        let enrollment = enrollment.ok_or("the helper does not know yet which pods are enrolled")?;
        let rules = enrollment.rules(namespace, name);
        let Some(sandbox) = self.sandboxes.get_mut(&netns) else {
            return if rules.is_some() { Err(self.not_found("is the pod's")) } else { Ok(None) };
        };
        let Sandbox { evidence, capture, claim, .. } = sandbox;
        evidence.addresses = (capture.namespace.enter(network::addresses))
            .map_err(|error| format!("cannot read the pod's addresses: {error}"))?;
        // A further call is for a second network.
        let claim =
            claim.get_or_insert_with(|| Claim::new(&capture.namespace, details, &evidence.addresses, rules.clone()));
        self.claims.record_claim(&capture.namespace, claim);
        let Some(rules) = rules else { return Ok(None) };
        let known = enrollment.0.pods.get(&pod_name(namespace, name)).cloned().unwrap_or_default();
        let egress = enrollment.0.starting_egress(&pod_name(namespace, name));
        capture.describe(&DesiredPod { addresses: claim.addresses.clone(), egress, ..known });
        let round = Round { state: &enrollment.0, alive: self.shared.is_alive(), periodic: true };
        capture.enroll(&rules, &evidence.addresses, round);
        let needs_report = rules.strict && enrollment.0.holds_packets;
        sandbox.rules = Some(rules);
        sandbox.awaited_until = Some(Instant::now() + NEW_POD_WAIT);
        let new =
            (!claim.addresses.is_empty()).then(|| NewSandbox { id: capture.namespace.unique_name(), needs_report });
        capture.problem.clone().map_or(Ok(new), Err)
    }

    /// A namespace can linger after its name or its addresses have passed to a newer one.
    fn sandbox_reports(&self) -> BTreeMap<String, SandboxReport> {
        let mut newest_first = Vec::from_iter(self.sandboxes.values());
        newest_first.sort_by_key(|sandbox| Reverse(sandbox.evidence.created));
        let mut taken = BTreeSet::new();
        let mut reports = BTreeMap::new();
        for Sandbox { evidence, capture, claim, rules, .. } in newest_first {
            let (Some(pod), Some(claim)) = (&evidence.prepared_for, claim) else { continue };
            let has = |address: &IpAddr| evidence.addresses.contains(address) && taken.insert(*address);
            if !claim.addresses.is_empty() && claim.addresses.iter().all(has) {
                reports.entry(pod.clone()).or_insert_with(|| SandboxReport {
                    id: capture.namespace.unique_name(),
                    netns: capture.namespace.id,
                    uid: claim.uid.clone(),
                    addresses: claim.addresses.clone(),
                    all_addresses: evidence.addresses.clone(),
                    mode: mode_of(rules.as_ref().or(claim.starting.as_ref())).into(),
                    starting: claim.starting.clone(),
                });
            }
        }
        reports
    }
}

/// The ports of a pod that only the node itself may reach in plain text.
fn guarded_ports(rules: &PodRules) -> impl Iterator<Item = u16> {
    rules.probe_ports.iter().copied().filter(|port| rules.strict && !rules.plain_tcp.contains(port))
}

//! The pods that are captured on this node, as the data path sees them.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use std::{fmt, io};

use arc_swap::{ArcSwap, ArcSwapOption};
use meshgate_core::snapshot::{Key, MeshMode, Sandbox, Transport};
use meshgate_core::table::{EgressMode, HeldResource, OutsideDestination, Table};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::affinity::Affinities;
use super::connection::Opener;
use super::desired::local_pods;
use super::mesh_scope::MeshScope;
use crate::lookups::Lookups;
use crate::network::{Listeners, PacketQueue, SocketKind};
use crate::node_status::NodeStatus;
use crate::protocol::{NamespaceId, Startable};

/// How long traffic waits for a pod's capture to be set up.
const CAPTURE_WAIT: Duration = Duration::from_secs(2);

/// The node's captured pods. Cheap to clone. The default never has any.
#[derive(Clone, Debug, Default)]
pub struct CapturedPods(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    enabled: bool,
    affinities: Affinities,
    view: ArcSwap<View>,
    sandboxes: watch::Sender<Option<Vec<Sandbox>>>,
    startable: watch::Sender<Option<Startable>>,
    uncertified: ArcSwap<BTreeSet<Key>>,
    view_changed: watch::Sender<()>,
    listeners: watch::Sender<Arc<Vec<Arc<PodListeners>>>>,
    failures: watch::Sender<Vec<(Key, String)>>,
    limitations: watch::Sender<Vec<(Key, String)>>,
}

/// The pods at one moment.
#[derive(Debug, Default)]
pub(super) struct View {
    pub by_address: HashMap<IpAddr, Arc<CapturedPod>>,
    /// The addresses of enrolled pods that are not worth waiting for.
    pub failed: HashSet<IpAddr>,
    pub status: Vec<PodStatus>,
    pub fallbacks: u64,
    /// The addresses of the pods that are served provisionally. They are not in `by_address`.
    pub provisional: HashMap<IpAddr, MeshMode>,
    pub sandboxes: HashMap<Key, LocalSandbox>,
    /// By the addresses of the pods whose rules hold all traffic, because of an EgressPolicy.
    pub mesh_scopes: HashMap<IpAddr, MeshScope>,
    /// See [`CapturedPods::lacks_queues`].
    pub lacks_queues: bool,
    /// The mode of the pods whose rules have an EgressPolicy.
    pub applied_egress: HashMap<Key, EgressMode>,
    pub node: NodeStatus,
}

#[derive(Debug)]
pub(super) struct LocalSandbox {
    pub id: String,
    pub sandbox: Sandbox,
    pub is_served: bool,
}

/// The state of an enrolled pod of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodStatus {
    /// The pod.
    pub pod: Key,
    /// The mode that it should have.
    pub mode: MeshMode,
    /// Why capture is not in place, and what to do about it.
    pub problem: Option<String>,
}

/// A pod whose traffic is captured. It outlasts restarts of the helper.
#[derive(Debug)]
pub struct CapturedPod {
    /// The pod.
    pub key: Key,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// Canceled when the pod has left the mesh or is gone. Its rules stay a little longer, so resets still reach it.
    pub ended: CancellationToken,
    /// Canceled when the helper has let go of the pod, and is about to remove its rules. Until then, the sockets inside
    /// an ended pod still work.
    pub released: CancellationToken,
    pub(super) netns: NamespaceId,
    pub(super) opener: Opener,
    pub(super) queue: ArcSwapOption<PacketQueue>,
    pub(super) lookups: Lookups,
    /// Whether [`CapturedPod::limit_lookups`] is waiting for the helper.
    pub(super) is_evicting: AtomicBool,
}

/// The sockets that get a pod's outgoing traffic.
pub struct PodListeners {
    /// The pod.
    pub pod: Arc<CapturedPod>,
    /// The sockets, which are nonblocking.
    pub sockets: Listeners,
    /// Canceled when the pod has ended or others take over. Accept what is queued, then drop the sockets.
    pub closed: CancellationToken,
}

impl CapturedPods {
    pub(super) fn enabled(startable: watch::Sender<Option<Startable>>) -> CapturedPods {
        CapturedPods(Arc::new(Shared { enabled: true, startable, ..Shared::default() }))
    }

    /// Whether this peer is configured to capture pods.
    pub fn is_enabled(&self) -> bool {
        self.0.enabled
    }

    /// The endpoints to which session affinity ties the pods.
    pub fn affinities(&self) -> &Affinities {
        &self.0.affinities
    }

    /// The captured pod with this address. Takes no lock.
    pub fn get(&self, address: IpAddr) -> Option<Arc<CapturedPod>> {
        self.0.view.load().by_address.get(&address).cloned()
    }

    /// Like [`CapturedPods::get`], but waits briefly for the pod, unless its capture has failed.
    pub async fn wait_for(&self, address: IpAddr) -> Option<Arc<CapturedPod>> {
        if let Some(pod) = self.get(address) {
            return Some(pod);
        }
        let mut changed = self.0.view_changed.subscribe();
        let settled = changed.wait_for(|()| {
            let view = self.0.view.load();
            !self.0.enabled || view.by_address.contains_key(&address) || view.failed.contains(&address)
        });
        // After a timeout the pod is still missing.
        let _ = tokio::time::timeout(CAPTURE_WAIT, settled).await;
        self.get(address)
    }

    /// The listeners that this process should accept from. A passive process has none.
    pub fn listeners(&self) -> watch::Receiver<Arc<Vec<Arc<PodListeners>>>> {
        self.0.listeners.subscribe()
    }

    /// The node's enrolled pods.
    pub fn status(&self) -> Vec<PodStatus> {
        self.0.view.load().status.clone()
    }

    /// What the helper says about the node.
    pub fn node_status(&self) -> NodeStatus {
        self.0.view.load().node.clone()
    }

    /// The pods whose capture has been failing for a while, with the reasons. A passive process has none.
    pub fn failures(&self) -> watch::Receiver<Vec<(Key, String)>> {
        self.0.failures.subscribe()
    }

    /// The captured pods that differ from those on the plain network because their kernel lacks something, with the reasons.
    pub fn limitations(&self) -> watch::Receiver<Vec<(Key, String)>> {
        self.0.limitations.subscribe()
    }

    /// Counts the connections of permissive pods that went plain because capture had expired.
    pub fn fallbacks(&self) -> u64 {
        self.0.view.load().fallbacks
    }

    /// The mode of the pod at this address, if it runs on this node and has no identity yet. The table may still have an
    /// earlier pod there.
    pub fn provisional_mode(&self, address: IpAddr) -> Option<MeshMode> {
        self.0.view.load().provisional.get(&address).copied()
    }

    /// Whether a pod's rules hold its traffic to a destination only because of an EgressPolicy. The mesh does not carry it.
    pub fn holds_only_for_egress(&self, client: IpAddr, to: SocketAddr, transport: Transport) -> bool {
        self.0.view.load().mesh_scopes.get(&client).is_some_and(|scope| !scope.contains(to, transport))
    }

    /// Whether this process is passive, and still needs the queues that have the DNS responses of pods with an EgressPolicy.
    pub fn lacks_queues(&self) -> bool {
        self.0.view.load().lacks_queues
    }

    /// Whether the helper has reported rules that enforce a pod's EgressPolicies.
    pub fn enforces_egress(&self, pod: &Key) -> bool {
        self.0.view.load().applied_egress.get(pod) == Some(&EgressMode::Enforce)
    }

    /// The table's EgressPolicies that select an enrolled pod of `node`, unless the helper has reported rules with them.
    pub fn unapplied_egress_policies(&self, table: &Table, node: &str) -> Vec<HeldResource> {
        if !self.0.enabled || !table.has_egress_policies() {
            return Vec::new();
        }
        let mut policies = BTreeMap::new();
        let (view, pods) = (self.0.view.load(), table.population());
        for (key, pod) in local_pods(table, &pods, node).filter(|(_, pod)| pod.mesh.mode != MeshMode::Off) {
            let wanted = table.egress_of(&key.namespace, &pod.labels).map(|egress| egress.mode());
            if wanted.is_some_and(|wanted| view.applied_egress.get(key).is_none_or(|applied| *applied < wanted)) {
                let anywhere = OutsideDestination::on_port(Transport::Tcp, 0);
                let selecting = table.explain_egress(&key.namespace, &pod.labels, &anywhere).policies;
                policies.extend(selecting.into_iter().map(|policy| (policy, key)));
            }
        }
        let held = |(key, pod): (&Key, &Key)| {
            let problem = view.status.iter().find(|it| it.pod == *pod).and_then(|it| it.problem.as_ref());
            let cause = problem.map(|problem| format!(": {problem}")).unwrap_or_default();
            let reason = format!("the helper has not applied it to pod {} yet{cause}", pod.name);
            HeldResource { key: key.clone(), reason }
        };
        policies.into_iter().map(held).collect()
    }

    /// The node's sandboxes. `None` while the helper does not report them.
    pub fn sandboxes(&self) -> watch::Receiver<Option<Vec<Sandbox>>> {
        self.0.sandboxes.subscribe()
    }

    /// Signals that the pods may have changed.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.view_changed.subscribe()
    }

    /// Whether a sandbox has the rules that the table asks for, and this process has its listeners.
    pub fn serves(&self, sandbox: &Sandbox) -> bool {
        self.0.view.load().sandboxes.get(&sandbox.pod).is_some_and(|local| local.is_served)
    }

    /// Sets the sandboxes that the rest of the mesh knows of, and ends the CNI plugin's wait for the ready ones.
    pub fn let_start(&self, reported: &[Sandbox], is_ready: impl Fn(&Sandbox) -> bool) {
        let view = self.0.view.load();
        let known =
            || reported.iter().filter_map(|it| view.sandboxes.get(&it.pod).filter(|local| local.sandbox == *it));
        let startable = Startable {
            reported: known().map(|local| local.id.clone()).collect(),
            ready: known().filter(|local| is_ready(&local.sandbox)).map(|local| local.id.clone()).collect(),
        };
        send_if_changed(&self.0.startable, Some(startable));
    }

    /// Sets the pods whose workload certificate has not arrived.
    pub fn set_uncertified(&self, pods: BTreeSet<Key>) {
        self.0.uncertified.store(Arc::new(pods));
    }

    /// Whether a pod's workload certificate has not arrived.
    pub fn is_uncertified(&self, pod: &Key) -> bool {
        self.0.uncertified.load().contains(pod)
    }

    pub(super) fn publish_sandboxes(&self, sandboxes: Option<Vec<Sandbox>>) {
        send_if_changed(&self.0.sandboxes, sandboxes);
    }

    pub(super) fn publish_failures(&self, failures: Vec<(Key, String)>) {
        send_if_changed(&self.0.failures, failures);
    }

    pub(super) fn publish_limitations(&self, limitations: Vec<(Key, String)>) {
        send_if_changed(&self.0.limitations, limitations);
    }

    pub(super) fn publish(&self, view: View, listeners: Vec<Arc<PodListeners>>) {
        self.0.view.store(Arc::new(view));
        self.0.listeners.send_if_modified(|now| {
            let changed = !now.iter().map(Arc::as_ptr).eq(listeners.iter().map(Arc::as_ptr));
            if changed {
                *now = Arc::new(listeners);
            }
            changed
        });
        self.0.view_changed.send_replace(());
    }
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|now| std::mem::replace(now, value) != *now);
}

impl CapturedPod {
    /// The queue of the pod's held packets, while this process has its listeners. It keeps the pod's namespace alive.
    pub fn queue(&self) -> Option<Arc<PacketQueue>> {
        self.queue.load_full()
    }

    /// The DNS lookups of the pod, which are recorded while an EgressPolicy selects it.
    pub fn lookups(&self) -> &Lookups {
        &self.lookups
    }

    /// Gets a new socket in the pod's network namespace from the helper. Any thread may call it.
    ///
    /// # Errors
    /// The pod has ended, the helper does not respond in time, or this process is short of descriptors.
    pub async fn socket(&self, kind: SocketKind, ipv6: bool) -> io::Result<socket2::Socket> {
        let socket = self.opener.socket(&self.key, self.netns, kind, ipv6).await?;
        let socket = socket.filter(|socket| !meshgate_runtime::limits::get().is_reserved(socket));
        socket.ok_or_else(|| rustix::io::Errno::MFILE.into())
    }
}

impl fmt::Debug for PodListeners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PodListeners").field("pod", &self.pod.key).finish_non_exhaustive()
    }
}

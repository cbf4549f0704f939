//! The messages between the helper and its clients: the peer and the CNI plugin.
//!
//! The three are upgraded separately. Each ignores fields and messages that it does not know, so a new field needs a
//! default.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use meshgate_core::snapshot::MeshMode;
use meshgate_core::table::{ClusterServers, EgressMode};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::network::{Exclusion, NodeRules, PlaintextCallers, PodRules, SocketKind};
use crate::node_status::NodeStatus;

/// The inode number of a network namespace. It is unique while the namespace exists.
pub(crate) type NamespaceId = u64;

/// A message to the helper. One with an `id` gets one [`Response::Done`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub(crate) enum Request {
    /// Replaces the desired state, unless a later one has overtaken it on another connection. `sent` is from [`now`].
    State { sent: u64, state: State },
    /// The sender accepts captured connections.
    Heartbeat,
    /// The sender has stopped accepting for good.
    Leaving,
    /// Asks for [`Response::Report`], now, after each change and every few seconds.
    Watch,
    /// Asks for something from an enrolled pod's namespace.
    Open { id: u64, pod: String, netns: NamespaceId, what: Wanted },
    /// Sets up the namespace of a pod that is starting. Only root may send it.
    Prepare {
        id: u64,
        namespace: String,
        name: String,
        netns: NamespaceId,
        #[serde(default)]
        details: CniDetails,
    },
    /// Asks who calls a permissive pod in plain text. On success, [`Response::Callers`] takes the place of `Done`.
    Callers { id: u64, pod: String, netns: NamespaceId },
    /// Ends the TCP connections that a pod or its guests have opened to the destinations in `ended`. On success,
    /// [`Response::Connections`] takes the place of `Done`.
    EndConnections { id: u64, pod: String, netns: NamespaceId, ended: BTreeSet<SocketAddr> },
    /// Lets sandboxes start.
    Start(Startable),
    #[serde(other)]
    Unknown,
}

/// How far the peer is with the node's sandboxes. They are named by [`SandboxReport::id`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Startable {
    /// Those of which the leader or the other peers have been told.
    pub reported: BTreeSet<String>,
    /// Those whose containers need not wait any longer.
    #[serde(rename = "sandboxes")]
    pub ready: BTreeSet<String>,
}

/// What the container runtime has told the plugin besides the pod's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CniDetails {
    pub uid: Option<String>,
    /// The interface of the pod network.
    pub interface: Option<String>,
    /// The addresses that the earlier plugins have assigned.
    pub addresses: Vec<IpAddr>,
}

/// A namespace that the CNI plugin has announced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SandboxReport {
    /// Never reused on a node.
    pub id: String,
    pub netns: NamespaceId,
    pub uid: Option<String>,
    /// In the pod network, at most one per IP family.
    pub addresses: Vec<IpAddr>,
    /// Those of all interfaces.
    pub all_addresses: Vec<IpAddr>,
    /// The mode of its rules.
    pub mode: Mode,
    /// The rules that an enrolled pod has started with, until a table has had the pod.
    pub starting: Option<PodRules>,
}

/// The subject of [`Request::Open`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Wanted {
    /// The TCP listeners and UDP sockets that get captured traffic.
    Listeners,
    /// The sockets of the pod's packet queue.
    Queue,
    /// A new socket, and up to `spares` more. A helper that does not know that field sends one.
    Socket {
        kind: SocketKind,
        ipv6: bool,
        #[serde(default)]
        spares: u8,
    },
}

/// A message from the helper.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub(crate) enum Response {
    /// The outcome of a request. Sockets come as the message's descriptors.
    Done {
        id: u64,
        problem: Option<String>,
    },
    Report(Report),
    Callers(PlaintextCallers),
    /// Where the connections go that a pod still has open, without [`State::servers`].
    Connections {
        destinations: BTreeSet<SocketAddr>,
    },
    /// Takes the place of a report until the helper has applied a state.
    NoState,
    #[serde(other)]
    Unknown,
}

/// What the peer wants on its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    pub node: NodeRules,
    /// The node's pods that have an address, by [`pod_name`].
    pub pods: BTreeMap<String, DesiredPod>,
    /// The modes of pods that are yet to start, by Kubernetes namespace.
    pub namespaces: BTreeMap<String, NamespaceModes>,
    /// Whether the peer reads packet queues and sends [`Request::Start`]. One of 0.2.0 does neither.
    pub holds_packets: bool,
    /// An enrolled pod of another node in each family. The route to it shows whether a pod uses the pod network.
    pub remote_pods: Vec<IpAddr>,
    /// What no pod captures.
    pub excluded: Vec<Exclusion>,
    /// What the pods with an [`EgressMode`] reach without the peer.
    pub servers: ClusterServers,
}

impl State {
    /// The mode of a pod, given by its [`pod_name`], whose labels are not known yet.
    pub(crate) fn starting_egress(&self, pod: &str) -> Option<EgressMode> {
        self.namespaces.get(pod.split_once('/')?.0)?.egress
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DesiredPod {
    pub addresses: Vec<IpAddr>,
    /// Tells a pod from an earlier one of the same name.
    pub created: Option<i64>,
    /// `None` if the pod is not enrolled.
    pub rules: Option<PodRules>,
    /// The table lacks the pod, so this entry is from its [`SandboxReport`].
    pub provisional: bool,
    /// What this pod does not capture.
    pub excluded: Vec<Exclusion>,
    /// Set if an EgressPolicy selects the pod, or may select a provisional one. A helper of 0.3.0 drops it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub egress: Option<EgressMode>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NamespaceModes {
    pub mode: Mode,
    /// Pods without an address whose mode differs, by name.
    pub starting: BTreeMap<String, Mode>,
    /// The mode of a pod whose labels are not known yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub egress: Option<EgressMode>,
}

/// A [`MeshMode`]. One from a later version counts as strict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Mode {
    #[default]
    Off,
    Permissive,
    #[serde(other)]
    Strict,
}

impl From<MeshMode> for Mode {
    fn from(mode: MeshMode) -> Mode {
        match mode {
            MeshMode::Off => Mode::Off,
            MeshMode::Permissive => Mode::Permissive,
            MeshMode::Strict => Mode::Strict,
        }
    }
}

impl From<Mode> for MeshMode {
    fn from(mode: Mode) -> MeshMode {
        match mode {
            Mode::Off => MeshMode::Off,
            Mode::Permissive => MeshMode::Permissive,
            Mode::Strict => MeshMode::Strict,
        }
    }
}

/// What the helper has made of the last state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// Differs for each start of the helper.
    pub instance: u64,
    /// The enrolled pods, by [`pod_name`].
    pub pods: BTreeMap<String, PodReport>,
    /// Connections that went plain because capture had expired, as counted by this instance.
    pub fallbacks: u64,
    /// The newest sandbox of each pod, by [`pod_name`]. `None` from a helper that does not report them.
    pub sandboxes: Option<BTreeMap<String, SandboxReport>>,
    /// `None` from a helper of 0.2.0.
    pub node: Option<NodeStatus>,
    /// False from a helper of 0.3.0 or earlier, which ignores [`DesiredPod::egress`].
    pub knows_egress: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PodReport {
    /// The part of the state that this report is about.
    pub desired: DesiredPod,
    pub netns: Option<NamespaceId>,
    /// Changes when this instance replaces the pod's listeners.
    pub listeners: u64,
    /// Why capture is not in place.
    pub problem: Option<String>,
    /// The problem is that the mesh cannot carry this pod, so no part of its traffic may be captured.
    pub is_refused: bool,
    /// Whether a packet queue comes with the listeners.
    pub has_queue: bool,
    /// How the captured pod differs from one on the plain network, and why.
    pub limitation: Option<String>,
}

/// Microseconds on the node's monotonic clock, which all its processes share.
pub(crate) fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    (time.tv_sec * 1_000_000 + time.tv_nsec / 1000) as u64
}

/// A pod's name in messages.
pub(crate) fn pod_name(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// The mode of a pod with these rules.
pub(crate) fn mode_of(rules: Option<&PodRules>) -> MeshMode {
    match rules {
        None => MeshMode::Off,
        Some(rules) if rules.strict => MeshMode::Strict,
        Some(_) => MeshMode::Permissive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_a_later_version_are_understood() {
        let parse = |json| serde_json::from_str::<Request>(json).unwrap();
        assert!(matches!(parse(r#"{"type": "later", "id": 1}"#), Request::Unknown));
        assert!(matches!(parse(r#"{"type": "heartbeat", "later": 1}"#), Request::Heartbeat));
        let json = r#"{"type": "state", "sent": 1, "state": {"later": 1, "namespaces": {"shop": {"mode": "later"}},
                       "pods": {"shop/a": {"addresses": ["10.0.0.1"], "later": 1}}}}"#;
        let Request::State { state, .. } = parse(json) else { panic!("not a state") };
        assert_eq!(state.namespaces["shop"].mode, Mode::Strict);
        assert_eq!(state.pods["shop/a"].addresses, [IpAddr::from([10, 0, 0, 1])]);
    }
}

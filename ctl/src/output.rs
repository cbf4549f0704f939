//! The documents that `-o json` and `-o yaml` print, one type per subcommand. The schema is stable: fields are added,
//! but never renamed, removed or given another meaning. Names are snake_case, absent values are `null`, times are RFC
//! 3339, and durations carry their unit in the name.
//!
//! | subcommand | document |
//! |---|---|
//! | `routes` | [`Routes`] |
//! | `gateways` | [`Gateways`] |
//! | `endpoints` | [`Endpoints`] |
//! | `certs` | [`Certificates`] |
//! | `tap` | one [`TapEvent`] after another |
//! | `top` | one [`Top`] after another |
//! | `explain` | [`Explanation`] |
//! | `diff` | [`diff::Diff`] |
//! | `peers` | [`Peers`] |
//! | `mesh` | [`MeshPods`] |
//! | `verify` | [`Verification`] |
//! | `leader` | [`Leader`] |
//! | `wait` | [`WaitReport`] |
//! | `analyze` | [`Findings`] |
//! | `migrate` | [`migrate::Migration`], or for `gateway-api` [`conversion::Conversion`] |
//! | `status` | [`Status`] |
//! | `version` | [`Version`] |

mod check;
pub mod conversion;
pub mod diff;
mod explain;
mod inventory;
mod mesh;
pub mod migrate;
mod plugin;
mod status;
mod traffic;

use std::fmt;

use jiff::Timestamp;
use meshgate_proto::admin as proto;
use serde::Serialize;

use crate::missing::Missing;
use crate::route_failures::RouteFailure;

pub use check::{Finding, Findings, Leader, ObjectRef, PeerDigest, Verification, WaitReport};
pub use explain::{Explained, Explanation, PossibleReply, Tried};
pub use inventory::{Certificate, Certificates, Endpoint, Endpoints, Gateway, Gateways, Listener, Load};
pub use mesh::{MeshPod, MeshPods, Plaintext, PlaintextCaller, UnprotectedNode};
pub use plugin::PluginState;
pub use status::{Bound, Build, PeerVersion, Status, Version};
pub use traffic::{Stats, TapEvent, Top, TopRow};

/// Identifies a configuration snapshot. Snapshots are ordered by epoch, then by revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Head {
    /// Increases with each change of leader.
    pub epoch: u64,
    /// Increases with each change of the configuration.
    pub rev: u64,
}

impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.epoch, self.rev)
    }
}

impl From<proto::HeadId> for Head {
    fn from(head: proto::HeadId) -> Self {
        Self { epoch: head.epoch, rev: head.rev }
    }
}

/// Formats `epoch/rev`; empty for `None`.
pub fn head_text(head: Option<Head>) -> String {
    head.map(|head| head.to_string()).unwrap_or_default()
}

/// Maps an empty string to `None`.
fn some(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}

/// Output of `routes`: the queried peer's routes, in order of precedence.
#[derive(Debug, PartialEq, Serialize)]
pub struct Routes {
    /// The snapshot that the routes come from.
    pub head: Option<Head>,
    /// Number of peers that serve this snapshot.
    pub live: u32,
    /// Number of peers that should serve it.
    pub expected: u32,
    /// One entry per host, match and listener.
    pub routes: Vec<ListedRoute>,
    /// With `--stats`, what the figures lack.
    pub missing: Vec<Missing>,
    /// Whether `--stats` was given.
    #[serde(skip)]
    pub wants_stats: bool,
    /// Whether a flag excludes some routes.
    #[serde(skip)]
    pub is_filtered: bool,
    /// The listed rules whose requests keep failing. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<RouteFailure>,
}

/// An entry of [`Routes`].
#[derive(Debug, PartialEq, Serialize)]
pub struct ListedRoute {
    /// The route.
    #[serde(flatten)]
    pub route: Route,
    /// With `--stats`, the traffic of the whole rule on all listeners and nodes; `null` if that is unknown.
    pub stats: Option<Stats>,
}

/// One match of one rule on one listener.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct Route {
    /// `shop.example`, `*.shop.example`, `*`.
    pub host: String,
    /// `/cart/*`
    pub path: String,
    /// The method, header and query matches as one string; `null` if there are none.
    pub matches: Option<String>,
    /// Kind of the user's object, as in its manifest.
    pub kind: String,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Index of the rule, from 0.
    pub rule: u32,
    /// That rule's name.
    pub rule_name: Option<String>,
    /// The backends and their shares of traffic, as one string.
    pub backends: Option<String>,
    /// The filters and policies, as one string.
    pub policies: Option<String>,
    /// The object's generation.
    pub generation: u64,
    /// The parent: a Gateway, or a Service for a mesh route.
    pub gateway: ObjectName,
    /// Its listener.
    pub listener: String,
    /// The listener's port, as configured.
    pub port: u32,
    /// `HTTP`, `HTTPS`, ...
    pub protocol: String,
    /// The `ip:port` addresses that the queried peer has bound for the listener.
    pub addresses: Vec<String>,
    /// The kind of the parent: `Gateway` or `Service`.
    pub gateway_kind: String,
    /// If set, the route applies only to clients in this namespace. An implicit route has `enrolled pods`.
    pub clients: Option<String>,
    /// `backends` as tables show it, with namespaces unless the peer is too old to send them.
    #[serde(skip)]
    pub backends_text: String,
    /// `policies` in the same way.
    #[serde(skip)]
    pub policies_text: String,
}

/// Namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct ObjectName {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl From<proto::ListRoutesResponse> for Routes {
    fn from(answer: proto::ListRoutesResponse) -> Self {
        Self {
            head: answer.head.map(Head::from),
            live: answer.live,
            expected: answer.expected,
            routes: answer.routes.into_iter().map(|route| ListedRoute { route: route.into(), stats: None }).collect(),
            missing: Vec::new(),
            wants_stats: false,
            is_filtered: false,
            failures: Vec::new(),
        }
    }
}

impl From<proto::Route> for Route {
    fn from(route: proto::Route) -> Self {
        Self {
            host: if route.host.is_empty() { "*".to_owned() } else { route.host },
            path: route.path,
            matches: some(route.matches),
            kind: route.kind,
            namespace: route.namespace,
            name: route.name,
            rule: route.rule,
            rule_name: some(route.rule_name),
            backends_text: some(route.qualified_backends).unwrap_or_else(|| route.backends.clone()),
            policies_text: some(route.qualified_policies).unwrap_or_else(|| route.policies.clone()),
            backends: some(route.backends),
            policies: some(route.policies),
            generation: route.generation,
            gateway: ObjectName { namespace: route.gateway_namespace, name: route.gateway_name },
            listener: route.listener,
            port: route.port,
            protocol: route.protocol,
            addresses: route.addresses,
            gateway_kind: some(route.gateway_kind).unwrap_or_else(|| "Gateway".to_owned()),
            clients: some(route.clients),
        }
    }
}

/// Output of `peers`.
#[derive(Debug, PartialEq, Serialize)]
pub struct Peers {
    /// All known peers, starting with the queried one.
    pub peers: Vec<Peer>,
}

/// One peer, as the queried peer sees it.
#[derive(Debug, PartialEq, Serialize)]
pub struct Peer {
    /// The node's name.
    pub node: String,
    /// Identifies the process, and changes on restart.
    pub instance: String,
    /// Whether this is the queried peer.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// Whether it accepts traffic.
    pub ready: bool,
    /// `serving`, `draining`, `unreachable`, `starting`
    pub state: String,
    /// Its version, commit and profile.
    #[serde(flatten)]
    pub build: Build,
    /// The snapshot that it serves.
    pub head: Option<Head>,
    /// The digest of that snapshot, in hex.
    pub root: Option<String>,
    /// Number of revisions behind the newest snapshot known to the queried peer.
    pub lag: u64,
    /// Whether it is the leader.
    pub leader: bool,
    /// `gateway`, `reconciler`
    pub roles: Vec<String>,
    /// The tunnel to it; `null` for the queried peer and for a peer without a connection.
    pub tunnel: Option<Tunnel>,
    /// Expiry time of its certificate.
    pub certificate_not_after: Option<Timestamp>,
    /// Its address.
    pub address: String,
    /// Short digests of the mesh CAs that it trusts, starting with the signing CA.
    pub authorities: Vec<String>,
    /// Whether everything that it holds was signed by the first CA.
    pub settled: bool,
}

/// The tunnel from the queried peer to another.
#[derive(Debug, PartialEq, Serialize)]
pub struct Tunnel {
    /// `quic`, `tcp` (the fallback), `none`
    pub transport: String,
    /// Round-trip time.
    pub rtt_ms: f64,
    /// Packet loss.
    pub loss_percent: f64,
    /// Path MTU; 0 if unknown.
    pub mtu: u32,
    /// Number of connections over this transport.
    pub connections: u32,
    /// Whether generic segmentation offload is in use.
    pub gso: bool,
}

impl From<proto::ListPeersResponse> for Peers {
    fn from(answer: proto::ListPeersResponse) -> Self {
        Self { peers: answer.peers.into_iter().map(Peer::from).collect() }
    }
}

impl From<proto::Peer> for Peer {
    fn from(peer: proto::Peer) -> Self {
        let certificate_not_after = match peer.certificate_not_after {
            0 => None,
            seconds => Timestamp::from_second(seconds).ok(),
        };
        Self {
            is_self: peer.self_,
            tunnel: if peer.self_ { None } else { peer.tunnel.map(Tunnel::from) },
            node: peer.node,
            instance: peer.instance,
            ready: peer.ready,
            state: peer.state,
            build: Build::parse(&peer.version),
            head: peer.head.map(Head::from),
            root: some(peer.root),
            lag: peer.lag,
            leader: peer.leader,
            roles: peer.roles,
            certificate_not_after,
            address: peer.address,
            authorities: peer.authorities,
            settled: peer.settled,
        }
    }
}

impl From<proto::Tunnel> for Tunnel {
    fn from(tunnel: proto::Tunnel) -> Self {
        Self {
            transport: if tunnel.transport.is_empty() { "none".to_owned() } else { tunnel.transport },
            rtt_ms: tunnel.rtt_ms,
            loss_percent: tunnel.loss_percent,
            mtu: tunnel.mtu,
            connections: tunnel.connections,
            gso: tunnel.gso,
        }
    }
}

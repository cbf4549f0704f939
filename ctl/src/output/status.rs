//! Output documents of `status` and `version`.

use meshgate_proto::admin as proto;
use serde::Serialize;

use super::{Head, some};

/// Output of `status`: a summary of the queried peer.
#[derive(Debug, PartialEq, Serialize)]
pub struct Status {
    /// The node's name.
    pub node: String,
    /// Its version, commit and profile.
    #[serde(flatten)]
    pub build: Build,
    /// Time since the process started.
    pub uptime_ms: u64,
    /// Whether it accepts traffic.
    pub ready: bool,
    /// The reason why it is not ready.
    pub not_ready_reason: Option<String>,
    /// The snapshot that it serves.
    pub head: Option<Head>,
    /// The digest of that snapshot, in hex.
    pub root: Option<String>,
    /// The leader's node, if known.
    pub leader: Option<String>,
    /// Whether this peer is the leader.
    pub is_leader: bool,
    /// Number of routes that it serves.
    pub routes: u32,
    /// Number of peers that it considers alive.
    pub peers_alive: u32,
    /// Number of findings known to it. Only the leader knows any.
    pub findings: u32,
    /// Requests since its start.
    pub requests: Requests,
    /// Its listening sockets.
    pub bound: Vec<Bound>,
}

/// Requests since the peer's start.
#[derive(Debug, PartialEq, Serialize)]
pub struct Requests {
    /// All requests.
    pub total: u64,
    /// Served by a pod on this node.
    pub local: u64,
    /// Sent through the tunnel to a pod on another node.
    pub tunnel: u64,
    /// Not served by any pod.
    pub failed: u64,
}

/// A listening socket.
#[derive(Debug, PartialEq, Serialize)]
pub struct Bound {
    /// The Gateway.
    pub gateway: String,
    /// The port, as configured.
    pub port: u32,
    /// `HTTP`, `HTTPS`, ...
    pub protocol: String,
    /// `ip:port` as bound.
    pub address: String,
    /// The bind error, if any.
    pub error: Option<String>,
}

impl From<proto::GetStatusResponse> for Status {
    fn from(answer: proto::GetStatusResponse) -> Self {
        Self {
            node: answer.node,
            build: Build::parse(&answer.version),
            uptime_ms: answer.uptime_ms,
            ready: answer.ready,
            not_ready_reason: some(answer.not_ready_reason),
            head: answer.head.map(Head::from),
            root: some(answer.root),
            leader: some(answer.leader),
            is_leader: answer.is_leader,
            routes: answer.routes,
            peers_alive: answer.peers_alive,
            findings: answer.findings,
            requests: Requests {
                total: answer.requests_total,
                local: answer.requests_local,
                tunnel: answer.requests_tunnel,
                failed: answer.requests_failed,
            },
            bound: answer.bound.into_iter().map(Bound::from).collect(),
        }
    }
}

impl From<proto::Bound> for Bound {
    fn from(bound: proto::Bound) -> Self {
        Self {
            gateway: bound.gateway,
            port: bound.port,
            protocol: bound.protocol,
            address: bound.address,
            error: some(bound.error),
        }
    }
}

/// Output of `version`.
#[derive(Debug, PartialEq, Serialize)]
pub struct Version {
    /// The version of meshctl.
    pub client: &'static str,
    /// The commit of meshctl.
    pub client_commit: &'static str,
    /// The Cargo profile of meshctl.
    pub client_profile: &'static str,
    /// The peers' versions; `null` with `--client` or if no peer responded.
    pub peers: Option<Vec<PeerVersion>>,
}

/// The version of one peer.
#[derive(Debug, PartialEq, Serialize)]
pub struct PeerVersion {
    /// The node's name.
    pub node: String,
    /// Its version, commit and profile.
    #[serde(flatten)]
    pub build: Build,
}

/// The build of a peer. Versions before 0.3.0 report neither a commit nor a profile.
#[derive(Debug, PartialEq, Serialize)]
pub struct Build {
    /// The version.
    pub version: String,
    /// The start of the commit's hash, or `unknown`.
    pub commit: Option<String>,
    /// The Cargo profile.
    pub profile: Option<String>,
}

impl Build {
    /// Reads the `version` field of the admin API.
    pub fn parse(full_version: &str) -> Self {
        let build = meshgate_version::Build::parse(full_version);
        Self {
            version: build.version.to_owned(),
            commit: build.commit.map(str::to_owned),
            profile: build.profile.map(str::to_owned),
        }
    }
}

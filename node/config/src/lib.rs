//! The configuration of a peer: one YAML file, and flags that override it.
//!
//! The doc comments of the keys are written for users, because `docs/reference/configuration.md` is generated from
//! them.

#![deny(unreachable_pub)]

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use meshgate_core::compile::{AddressMode, AmbientMode, Settings};
use meshgate_core::sanitize::Cidr;
use serde::{Deserialize, Serialize};

mod addresses;
mod ambient;
mod capture;
mod extended;
mod kubernetes;
mod lease;
mod listen;
mod paths;
mod traces;
mod validation;

pub use addresses::{GatewayAddresses, NodeAddresses, Publish, ServiceType};
pub use ambient::Ambient;
pub use capture::Capture;
pub use extended::ExtendedConfig;
pub use kubernetes::Kubernetes;
pub use lease::Lease;
pub use listen::Listen;
pub use paths::AccessLogOutput;
pub use traces::Traces;

/// A role of a peer. One process can have one role or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Serves traffic.
    Gateway,
    /// Reads the source, and compiles and signs the configuration while it is the leader.
    Reconciler,
}

impl Role {
    /// The name used in the configuration file and in `meshctl peers`.
    pub fn name(self) -> &'static str {
        match self {
            Role::Gateway => "gateway",
            Role::Reconciler => "reconciler",
        }
    }
}

/// A peer's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Config {
    /// Name of the node, as it appears in the `nodeName` of EndpointSlices. It has 1 to 63 lowercase letters, digits,
    /// `-` or `.`, and must be set here or with `--node`.
    #[serde(default)]
    pub node: String,
    /// Roles of this process: `gateway`, `reconciler` or both.
    #[serde(default = "both_roles")]
    pub roles: Vec<Role>,
    /// Number of the node, from 1 to 254 and different on each node. Required in directory mode, except for a single
    /// peer with `listen`, and not allowed on a cluster. Node n has the base address 127.n.0.1, and its Gateway g listens on 127.n.g.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u8>,
    /// Base address on a cluster, at which other peers reach this one: the node's address for a gateway, the pod's for
    /// a reconciler. Required on a cluster, and not allowed in directory mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// Further addresses of the node, such as that of the other IP family on a dual-stack cluster. Gateways that listen
    /// on the node's address listen on these too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_addresses: Vec<IpAddr>,
    /// Addresses that Gateways in the modes `host` and `service` listen on besides the node's own, such as public or
    /// keepalived addresses. They are bound even while the node does not have them, so all nodes can share one list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_addresses: Vec<IpAddr>,
    /// Zone of the node, used for Services that prefer nearby endpoints. If unset, it is taken from the Node's label
    /// `topology.kubernetes.io/zone`, or else from the endpoints on this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Directory of Kubernetes manifests to serve. Selects directory mode. Only reconcilers read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<PathBuf>,
    /// In directory mode, where Gateways listen if not on their loopback addresses and declared ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<Listen>,
    /// Settings for running on a cluster. Set either this or `source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Kubernetes>,
    /// Directory for secrets and runtime state, on tmpfs with mode 0700. In directory mode all peers share it, and it
    /// holds the mesh ID, CA, lease, epoch and listener keys. On a cluster it holds this node's certificate and
    /// listener keys, so that the peer can restart without a reconciler. It also records the resources being applied,
    /// for quarantine after a crash.
    pub run: PathBuf,
    /// Directory for stored snapshots. A peer writes under `<state>/<mesh ID>/<node>/`.
    pub state: PathBuf,
    /// In directory mode, the numbers of the nodes to contact at startup. Gossip discovers the others.
    #[serde(default)]
    pub seeds: Vec<u8>,
    /// Ports that the peer itself listens on.
    #[serde(default)]
    pub ports: Ports,
    /// Address of the admin API, which shows routes and peers without authentication. If unset, it is 127.0.0.1 on a
    /// cluster, which `kubectl port-forward` can reach, and the base address in directory mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<IpAddr>,
    /// Number of worker threads for client traffic. `0` starts one for each CPU core.
    #[serde(default)]
    pub threads: usize,
    /// If the process may not bind a listener port below 1024, it binds that port plus this offset instead. `0` reports
    /// a bind error.
    #[serde(default)]
    pub low_port_offset: u16,
    /// CIDR ranges of the proxies in front of this peer, such as `10.0.0.0/8`. Their `X-Forwarded-*` headers are
    /// trusted and extended. Those of all other clients are removed.
    #[serde(default)]
    pub trusted_proxies: Vec<String>,
    /// CIDR ranges of the load balancers that start every TCP connection with a PROXY protocol header (version 1 or 2).
    /// A connection from these ranges without the header is closed. The header is not recognized from any other
    /// address.
    #[serde(default)]
    pub proxy_protocol_from: Vec<String>,
    /// Captures connections from this node's pods to Services that have routes, and applies those routes. `capture: {}`
    /// enables it with the defaults. If unset, Service routes apply on this node only to pods of the ambient mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capture: Option<Capture>,
    /// Carries the traffic of this node's pods that are enrolled in the ambient mesh. `ambient: {}` enables it with the
    /// defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ambient: Option<Ambient>,
    /// Destination of the access log: `off`, `stdout`, `stderr` or the path of a file to append to.
    #[serde(default = "access_log_off")]
    pub access_log: String,
    /// Exports request spans to an OpenTelemetry collector. If unset, no spans are exported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traces: Option<Traces>,
    /// Maximum concurrent requests from this peer to one endpoint. Full endpoints are skipped; if all are full, the
    /// client gets 503. `0` disables the limit.
    #[serde(default = "max_requests_per_endpoint")]
    pub max_requests_per_endpoint: u32,
    /// How long an idle connection to a pod is kept for reuse. Set it below the idle timeout of backends that do not
    /// announce theirs in a `Keep-Alive` header. `0` disables the reuse of HTTP/1.1 connections.
    #[serde(default = "upstream_idle_seconds")]
    pub upstream_idle_seconds: u32,
    /// Maximum size of a request or response head in bytes, from 1024 to 131072. It includes the request target, and
    /// holds for every HTTP version. Use the same value on all peers.
    #[serde(default = "max_header_bytes")]
    pub max_header_bytes: u32,
    /// Memory in bytes near which a gateway sheds new work, at least 16777216. If unset, it is the limit of the process's
    /// cgroup, such as the container's. `0` disables shedding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_limit_bytes: Option<u64>,
    /// Adds the response headers `x-meshgate-via` (how the request reached its endpoint) and `x-meshgate-attempts` (the
    /// number of attempts).
    #[serde(default)]
    pub debug_headers: bool,
    /// Serves HTTP/3 on the UDP port with the same number as each HTTPS port, and advertises it with `Alt-Svc`. It is
    /// off by default because the HTTP/3 library is not yet mature. Use the same value on all peers.
    #[serde(default)]
    pub http3: bool,
    /// Forwards request headers whose names contain `_`, except those that a backend could mistake for a header that
    /// meshgate sets, such as `x_forwarded_for`. For gRPC calls this is always on.
    #[serde(default)]
    pub underscores_in_headers: bool,
    /// At shutdown, the seconds for which the peer keeps accepting connections after it reports that it is not ready.
    #[serde(default)]
    pub drain_lead_seconds: u32,
    /// At shutdown, the seconds for which open connections may go on before they are closed. It can be hours. The
    /// process exits as soon as the last one has ended.
    #[serde(default = "drain_seconds")]
    pub drain_seconds: u32,
}

/// Values from flags and environment variables that override the file, so that all pods of a workload can share one
/// file.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// Overrides `node`.
    pub node: Option<String>,
    /// If not empty, the first overrides `address` and the rest override `moreAddresses`.
    pub addresses: Vec<IpAddr>,
    /// Enables `capture` with its defaults if the file does not set it.
    pub capture: bool,
    /// Enables `capture` and sets `capture.failClosed`.
    pub fail_closed: bool,
    /// Enables `capture` and sets `capture.hostNetwork`.
    pub host_network: bool,
    /// Enables `ambient` with its defaults if the file does not set it.
    pub ambient: bool,
    /// Sets `kubernetes.ambient`, on a cluster.
    pub enrollment: bool,
    /// Sets `kubernetes.acceptBypassedPolicies`, on a cluster.
    pub accept_bypassed_policies: bool,
}

/// The ports that a peer listens on, apart from those of Gateways.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Ports {
    /// Tunnel and gossip, over UDP. Peers fall back to TCP on the same port where UDP is blocked.
    pub tunnel: u16,
    /// Replication of the configuration (TCP, gRPC).
    pub sync: u16,
    /// Admin API, used by `meshctl` (TCP, gRPC).
    pub admin: u16,
    /// The paths `/metrics`, `/healthz` and `/readyz` (TCP, HTTP).
    pub metrics: u16,
    /// Join server of a reconciler on a cluster, which issues node certificates (TCP, gRPC).
    pub join: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Ports { tunnel: 15443, sync: 15444, admin: 15000, metrics: 15020, join: 15445 }
    }
}

/// Parses YAML. An error shows the lines around the mistake, in words for users and not for Rust programmers.
fn from_yaml<T: serde::de::DeserializeOwned>(text: &str) -> anyhow::Result<T> {
    serde_saphyr::from_str(text)
        .map_err(|error| anyhow!(error.render_with_formatter(&serde_saphyr::UserMessageFormatter)))
}

fn ranges(field: &str, ranges: &[String]) -> anyhow::Result<Vec<Cidr>> {
    let ranges = ranges.iter().enumerate();
    ranges.map(|(i, range)| range.parse().map_err(|e| anyhow!("{field}[{i}]: {e}"))).collect()
}

fn both_roles() -> Vec<Role> {
    vec![Role::Gateway, Role::Reconciler]
}

fn access_log_off() -> String {
    "off".to_owned()
}

fn max_requests_per_endpoint() -> u32 {
    1_024
}

fn upstream_idle_seconds() -> u32 {
    30
}

fn max_header_bytes() -> u32 {
    meshgate_core::sanitize::HEADER_BYTES as u32
}

fn drain_seconds() -> u32 {
    240
}

/// Maximum length of a node name. It must fit into a gossip digest entry and a DNS label.
pub const MAX_NODE_NAME: usize = 63;

impl Config {
    /// Reads a configuration file, applies `overrides` and validates the result.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The message names the file and the key.
    pub fn load(path: &Path, overrides: Overrides) -> anyhow::Result<Self> {
        let ExtendedConfig {
            config,
            exclude_outbound,
            issuer_secret,
            watch_namespaces,
            startup_taint_key,
            full_metrics_max_nodes,
            scales_to_zero,
        } = ExtendedConfig::load(path, overrides)?;
        let path = path.display();
        ensure!(
            exclude_outbound.is_empty(),
            "configuration {path}: ambient.excludeOutbound: needs `ExtendedConfig::load`"
        );
        ensure!(
            watch_namespaces.is_none(),
            "configuration {path}: kubernetes.watchNamespaces: needs `ExtendedConfig::load`"
        );
        ensure!(
            startup_taint_key.is_none(),
            "configuration {path}: kubernetes.startupTaintKey: needs `ExtendedConfig::load`"
        );
        ensure!(
            full_metrics_max_nodes.is_none(),
            "configuration {path}: kubernetes.fullMetricsMaxNodes: needs `ExtendedConfig::load`"
        );
        ensure!(!scales_to_zero, "configuration {path}: kubernetes.scaleToZero: needs `ExtendedConfig::load`");
        ensure!(issuer_secret.is_none(), "configuration {path}: kubernetes.issuerSecret: needs `ExtendedConfig::load`");
        Ok(config)
    }

    fn parse(text: &str, overrides: Overrides) -> anyhow::Result<Self> {
        let mut config: Config = from_yaml(text)?;
        config.node = overrides.node.unwrap_or(config.node);
        if config.listen.is_some() && config.source.is_some() && config.seeds.is_empty() {
            config.number.get_or_insert(1);
        }
        if let [first, more @ ..] = overrides.addresses.as_slice() {
            (config.address, config.more_addresses) = (Some(*first), more.to_vec());
        }
        let Overrides { capture, fail_closed, host_network, .. } = overrides;
        if capture || fail_closed || host_network {
            let capture = config.capture.get_or_insert_default();
            capture.fail_closed |= fail_closed;
            capture.host_network |= host_network;
        }
        if overrides.ambient {
            config.ambient.get_or_insert_default();
        }
        if let Some(kubernetes) = &mut config.kubernetes {
            kubernetes.ambient |= overrides.enrollment;
            kubernetes.accept_bypassed_policies |= overrides.accept_bypassed_policies;
        }
        config.check()?;
        Ok(config)
    }

    /// The ranges of `trustedProxies`.
    ///
    /// # Errors
    /// A range is malformed. The message names it.
    pub fn trusted_proxies(&self) -> anyhow::Result<Vec<Cidr>> {
        ranges("trustedProxies", &self.trusted_proxies)
    }

    /// The ranges of `proxyProtocolFrom`.
    ///
    /// # Errors
    /// A range is malformed. The message names it.
    pub fn proxy_protocol_from(&self) -> anyhow::Result<Vec<Cidr>> {
        ranges("proxyProtocolFrom", &self.proxy_protocol_from)
    }

    /// Whether this process has the role.
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// The base address: `address` on a cluster, 127.n.0.1 in directory mode.
    pub fn base(&self) -> IpAddr {
        // `check` ensures that one of the two is set.
        self.address.unwrap_or_else(|| base_address(self.number.unwrap_or_default()))
    }

    /// All addresses of the node on a cluster.
    pub fn node_addresses(&self) -> Vec<IpAddr> {
        self.address.into_iter().chain(self.more_addresses.iter().copied()).collect()
    }

    /// The socket address of the admin API.
    pub fn admin(&self) -> SocketAddr {
        let default = if self.kubernetes.is_some() { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { self.base() };
        SocketAddr::new(self.admin_address.unwrap_or(default), self.ports.admin)
    }

    /// The settings that the compiler needs in addition to the objects.
    ///
    /// # Errors
    /// See [`GatewayAddresses::mode`].
    pub fn compile_settings(&self) -> anyhow::Result<Settings> {
        let addresses = match &self.kubernetes {
            Some(kubernetes) => kubernetes.gateway_addresses.mode()?,
            None => AddressMode::Loopback,
        };
        let mesh = self.kubernetes.as_ref().is_none_or(|kubernetes| kubernetes.mesh);
        let ambient = match &self.kubernetes {
            Some(kubernetes) if kubernetes.ambient => AmbientMode::Enabled,
            Some(_) => AmbientMode::Disabled,
            None => AmbientMode::WhenLabeled,
        };
        Ok(Settings { addresses, mesh, ambient, http3: self.http3, ..Settings::default() })
    }

    /// The configuration as YAML, without credentials. `traces.endpoint` is the only key that can hold any.
    ///
    /// # Errors
    /// A path is not UTF-8.
    pub fn to_redacted_yaml(&self) -> anyhow::Result<String> {
        let redacted = Config { traces: self.traces.as_ref().map(Traces::redacted), ..self.clone() };
        serde_saphyr::to_string(&redacted).context("cannot write the configuration as YAML")
    }

    /// A socket address on the base address.
    pub fn at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.base(), port)
    }
}

/// The base address of node n in directory mode: 127.n.0.1.
pub fn base_address(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, number, 0, 1))
}

#[cfg(test)]
mod tests;

//! Configuration of a peer: one YAML file, and flags that override it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use meshgate_core::compile::{AddressMode, Settings};
use meshgate_core::sanitize::Cidr;
use serde::{Deserialize, Serialize};

mod addresses;
mod capture;
mod traces;

pub use addresses::{GatewayAddresses, ServiceType};
pub use capture::Capture;
pub use traces::Traces;

/// What a process does. One binary, one or both roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Serves traffic.
    Gateway,
    /// May lead: reads the source, compiles, signs.
    Reconciler,
}

impl Role {
    /// As written in configuration and shown by `meshctl peers`.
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
    /// Name of the node, as EndpointSlices write it in `nodeName`.
    #[serde(default)]
    pub node: String,
    /// What this process does.
    #[serde(default = "both_roles")]
    pub roles: Vec<Role>,
    /// Directory mode: number of the node, 1 to 254. Its base address is 127.n.0.1, and Gateway g
    /// listens on 127.n.g.1 (mode `loopback`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u8>,
    /// On a cluster: the address of the node (of the pod, for a reconciler), at which others reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// The node's other addresses, for instance of the other family on a cluster with two. Gateways that have
    /// ports of the node listen on them too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_addresses: Vec<IpAddr>,
    /// The node's zone; where it is not given, the one that endpoints on this node have. Services
    /// that prefer near endpoints are served from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Directory mode: the directory with the Kubernetes YAML; only reconcilers read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<PathBuf>,
    /// On a cluster: where everything is. Takes the place of `source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Kubernetes>,
    /// Folder on tmpfs, mode 0700. Directory mode: shared by all processes of the mesh (mesh id, CA,
    /// lease, epoch, listener keys). On a cluster: this node's certificate and listener keys, so that
    /// a restarted process needs nobody. In both: what the process is applying, should it die of it.
    pub run: PathBuf,
    /// Folder for snapshots; a node writes below `<state>/<mesh id>/<node>/`.
    pub state: PathBuf,
    /// Numbers of nodes to greet at start; nodes found by gossip need not be here.
    #[serde(default)]
    pub seeds: Vec<u8>,
    /// Ports on the base address.
    #[serde(default)]
    pub ports: Ports,
    /// Where the admin API listens. It shows routes and peers to whoever asks, so on a cluster it is
    /// loopback, where `kubectl port-forward` comes in; in directory mode the base address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<IpAddr>,
    /// Edge threads; 0 is one a core.
    #[serde(default)]
    pub threads: usize,
    /// Listener ports below 1024 are bound at port + this when the process may not bind them; 0
    /// reports them as bind errors instead.
    #[serde(default)]
    pub low_port_offset: u16,
    /// Proxies in front of this one, as ranges of addresses (`10.0.0.0/8`): their `X-Forwarded-*`
    /// headers are believed and continued, everybody else's are removed.
    #[serde(default)]
    pub trusted_proxies: Vec<String>,
    /// Load balancers in front of this peer that begin every TCP connection with a header of the PROXY
    /// protocol (version 1 or 2), as ranges of addresses. Their connections without one are closed; from
    /// everybody else a header is none.
    #[serde(default)]
    pub proxy_protocol_from: Vec<String>,
    /// The mesh: connections of this node's pods to Services that have routes end here and are served by
    /// these. Without it (the default) such routes do nothing on this node; `capture: {}` turns it on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capture: Option<Capture>,
    /// Access log: `off`, `stderr` or a file's path.
    #[serde(default = "access_log_off")]
    pub access_log: String,
    /// Spans of requests for an OpenTelemetry collector; none without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traces: Option<Traces>,
    /// Requests that an endpoint may have at a time from this peer; others are picked above it, and
    /// where all are full the answer is 503. 0 is no limit.
    #[serde(default = "max_requests_per_endpoint")]
    pub max_requests_per_endpoint: u32,
    /// Adds `x-meshgate-via` and `x-meshgate-attempts` to responses: which way the request took, and
    /// how often it was tried.
    #[serde(default)]
    pub debug_headers: bool,
    /// Speaks HTTP/3 on the UDP port beside each HTTPS port, and tells clients so (`Alt-Svc`). Off, because the
    /// codec is young: a request may meet an error in it. The same for all processes of a mesh.
    #[serde(default)]
    pub http3: bool,
    /// Keeps headers of requests whose names have `_`, but for those that a backend could take for one
    /// that is ours to set (`x_forwarded_for`). gRPC metadata keeps them always.
    #[serde(default)]
    pub underscores_in_headers: bool,
    /// Seconds between "not ready" and "not accepting" at the end.
    #[serde(default)]
    pub drain_lead_seconds: u32,
    /// Seconds that running requests may take at the end.
    #[serde(default = "drain_seconds")]
    pub drain_seconds: u32,
}

/// What flags and environment say in place of the file: one file serves all pods of a kind.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// In place of `node`.
    pub node: Option<String>,
    /// In place of `address` (the first) and `moreAddresses`, if there is any.
    pub addresses: Vec<IpAddr>,
    /// `capture`, if the file does not have it.
    pub capture: bool,
    /// `capture.failClosed`.
    pub fail_closed: bool,
    /// `capture.hostNetwork`.
    pub host_network: bool,
}

/// What a process on a cluster must know. Of these only reconcilers speak with the API server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Kubernetes {
    /// The namespace that meshgate runs in: Lease, epoch, CA and trust are there.
    #[serde(default = "system_namespace")]
    pub namespace: String,
    /// How a reconciler reaches the API server; without it, as a pod does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubeconfig: Option<PathBuf>,
    /// The trust ConfigMap as the kubelet mounts it: a folder with the mesh's id and roots. Only for
    /// those that are no reconcilers.
    #[serde(default = "trust_folder")]
    pub trust: PathBuf,
    /// The projected service account token with which a node joins.
    #[serde(default = "join_token")]
    pub token: PathBuf,
    /// Where reconcilers answer those who join, `address:port`; without it, the Service
    /// `meshgate-reconciler` as the kubelet tells it in the environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<SocketAddr>,
    /// How Gateways get addresses.
    #[serde(default)]
    pub gateway_addresses: GatewayAddresses,
    /// Routes whose parent is a Service are this mesh's. `false` leaves them, and pods, to another one.
    #[serde(default = "our_mesh")]
    pub mesh: bool,
}

/// Ports on a node's base address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Ports {
    /// Tunnel and gossip (UDP; TCP where that is blocked).
    pub tunnel: u16,
    /// Replication (TCP).
    pub sync: u16,
    /// Admin API (TCP, gRPC).
    pub admin: u16,
    /// `/metrics`, `/healthz`, `/readyz` (TCP, HTTP).
    pub metrics: u16,
    /// On a cluster, where reconcilers let nodes join (TCP, gRPC).
    pub join: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Ports { tunnel: 15443, sync: 15444, admin: 15000, metrics: 15020, join: 15445 }
    }
}

fn ranges(field: &str, ranges: &[String]) -> anyhow::Result<Vec<Cidr>> {
    let ranges = ranges.iter().enumerate();
    ranges.map(|(i, range)| range.parse().map_err(|e| anyhow!("{field}[{i}]: {e}"))).collect()
}

fn both_roles() -> Vec<Role> {
    vec![Role::Gateway, Role::Reconciler]
}

fn our_mesh() -> bool {
    true
}

fn system_namespace() -> String {
    "meshgate-system".to_owned()
}

fn trust_folder() -> PathBuf {
    "/etc/meshgate/trust".into()
}

fn join_token() -> PathBuf {
    "/var/run/secrets/meshgate/token".into()
}

fn access_log_off() -> String {
    "off".to_owned()
}

fn max_requests_per_endpoint() -> u32 {
    1_024
}

fn drain_seconds() -> u32 {
    30
}

/// The longest node name: it must fit into a gossip digest entry and a DNS label.
pub const MAX_NODE_NAME: usize = 63;

impl Config {
    /// Reads and checks a file, with `overrides` in place of what it says.
    ///
    /// # Errors
    /// The operator's fault; the message names the file and the field.
    pub fn load(path: &Path, overrides: Overrides) -> anyhow::Result<Self> {
        let text =
            std::fs::read_to_string(path).with_context(|| format!("cannot read configuration {}", path.display()))?;
        let mut config: Config =
            serde_saphyr::from_str(&text).with_context(|| format!("configuration {}", path.display()))?;
        config.node = overrides.node.unwrap_or(config.node);
        if let [first, more @ ..] = overrides.addresses.as_slice() {
            (config.address, config.more_addresses) = (Some(*first), more.to_vec());
        }
        let Overrides { capture, fail_closed, host_network, .. } = overrides;
        if capture || fail_closed || host_network {
            let capture = config.capture.get_or_insert_default();
            capture.fail_closed |= fail_closed;
            capture.host_network |= host_network;
        }
        config.check().with_context(|| format!("configuration {}", path.display()))?;
        Ok(config)
    }

    fn check(&self) -> anyhow::Result<()> {
        ensure!(
            !self.node.is_empty() && self.node.len() <= MAX_NODE_NAME,
            "node: must have 1 to {MAX_NODE_NAME} characters, has {}",
            self.node.len()
        );
        if let Some(bad) =
            self.node.chars().find(|c| !(c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(*c)))
        {
            bail!("node: {bad:?} is not allowed; lower-case letters, digits, '-' and '.' are");
        }
        match (&self.source, &self.kubernetes) {
            (Some(_), None) => {
                let number = self.number.context("number: needed with `source`; 1 to 254, another on each node")?;
                ensure!((1..=254).contains(&number), "number: must be 1 to 254, is {number}");
                ensure!(self.address.is_none(), "address: is that of a cluster's node; with `source` give `number`");
            }
            (None, Some(kubernetes)) => {
                ensure!(self.number.is_none(), "number: belongs to `source`; with `kubernetes` give `address`");
                let address = self.address.context("address: needed with `kubernetes`; the node's own address")?;
                ensure!(!address.is_unspecified(), "address: {address} is none that others could reach");
                for (i, more) in self.more_addresses.iter().enumerate() {
                    let other = !more.is_unspecified() && *more != address;
                    ensure!(other, "moreAddresses[{i}]: {more} is `address`, or none that others could reach");
                }
                kubernetes.check()?;
            }
            (Some(_), Some(_)) => bail!("source: give either `source` or `kubernetes`"),
            (None, None) => bail!("source: give a directory here, or `kubernetes`"),
        }
        self.trusted_proxies()?;
        self.proxy_protocol_from()?;
        if let Some(capture) = &self.capture {
            capture.check()?;
            ensure!(self.has(Role::Gateway), "capture: needs the role gateway");
        }
        self.traces.as_ref().map_or(Ok(()), Traces::check)?;
        ensure!(!self.roles.is_empty(), "roles: at least one of gateway, reconciler");
        Ok(())
    }

    /// The ranges of `trustedProxies`.
    ///
    /// # Errors
    /// One is none; the message names it.
    pub fn trusted_proxies(&self) -> anyhow::Result<Vec<Cidr>> {
        ranges("trustedProxies", &self.trusted_proxies)
    }

    /// The ranges of `proxyProtocolFrom`.
    ///
    /// # Errors
    /// One is none; the message names it.
    pub fn proxy_protocol_from(&self) -> anyhow::Result<Vec<Cidr>> {
        ranges("proxyProtocolFrom", &self.proxy_protocol_from)
    }

    /// Does this process have the role?
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// The node's own address: 127.n.0.1 in directory mode.
    pub fn base(&self) -> IpAddr {
        // `check` has seen to it that one of the two is there.
        self.address.unwrap_or_else(|| base_address(self.number.unwrap_or_default()))
    }

    /// All addresses of a cluster's node.
    pub fn node_addresses(&self) -> Vec<IpAddr> {
        self.address.into_iter().chain(self.more_addresses.iter().copied()).collect()
    }

    /// Where the admin API listens.
    pub fn admin(&self) -> SocketAddr {
        let usual = if self.kubernetes.is_some() { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { self.base() };
        SocketAddr::new(self.admin_address.unwrap_or(usual), self.ports.admin)
    }

    /// What the compiler must know besides the objects.
    ///
    /// # Errors
    /// As of [`GatewayAddresses::mode`].
    pub fn compile_settings(&self) -> anyhow::Result<Settings> {
        let addresses = match &self.kubernetes {
            Some(kubernetes) => kubernetes.gateway_addresses.mode()?,
            None => AddressMode::Loopback,
        };
        let mesh = self.kubernetes.as_ref().is_none_or(|kubernetes| kubernetes.mesh);
        Ok(Settings { addresses, mesh, http3: self.http3, ..Settings::default() })
    }

    /// A socket address on the base address.
    pub fn at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.base(), port)
    }
}

impl Kubernetes {
    fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.namespace.is_empty(), "kubernetes.namespace: must not be empty");
        self.gateway_addresses.mode().map_err(|error| anyhow!("kubernetes.gatewayAddresses.{error}"))?;
        Ok(())
    }
}

/// The base address of node n in mode `loopback`: 127.n.0.1.
pub fn base_address(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, number, 0, 1))
}

#[cfg(test)]
mod tests {
    use meshgate_core::compile::TARGET_PORTS;

    use super::*;

    const GOOD: &str = "node: node-a\nnumber: 1\nsource: /s\nrun: /r\nstate: /t\nseeds: [2, 3]\n";

    fn parse(text: &str) -> anyhow::Result<Config> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.yaml");
        std::fs::write(&path, text).unwrap();
        Config::load(&path, Overrides::default())
    }

    #[test]
    fn defaults_fill_what_is_not_written() {
        let config = parse(GOOD).unwrap();
        assert!(config.has(Role::Gateway) && config.has(Role::Reconciler));
        assert_eq!(config.at(config.ports.tunnel).to_string(), "127.1.0.1:15443");
        assert_eq!((config.drain_seconds, config.max_requests_per_endpoint), (30, 1_024));
        assert_eq!(config.zone, None);
    }

    const ON_A_CLUSTER: &str = "node: node-a\naddress: 10.88.0.11\nkubernetes: {}\nrun: /r\nstate: /t\n";

    fn config_of(addresses: &str) -> GatewayAddresses {
        let addresses = format!("kubernetes: {{gatewayAddresses: {addresses}}}");
        parse(&ON_A_CLUSTER.replace("kubernetes: {}", &addresses)).unwrap().kubernetes.unwrap().gateway_addresses
    }

    #[test]
    fn on_a_cluster_the_address_is_given() {
        let config = parse(ON_A_CLUSTER).unwrap();
        assert_eq!(config.at(config.ports.tunnel).to_string(), "10.88.0.11:15443");
        assert!(config.compile_settings().unwrap().mesh);
        let other = parse(&ON_A_CLUSTER.replace("kubernetes: {}", "kubernetes: {mesh: false}")).unwrap();
        assert!(!other.compile_settings().unwrap().mesh);
        let kubernetes = config.kubernetes.unwrap();
        assert_eq!(kubernetes.namespace, "meshgate-system");
        assert_eq!(kubernetes.gateway_addresses, GatewayAddresses::default());
        let expected = AddressMode::Service { ports: TARGET_PORTS };
        assert_eq!(config_of("{mode: service, serviceType: ClusterIP}").mode().unwrap(), expected);
        let config = config_of("{mode: service, externalIPs: true}");
        assert!(matches!(config, GatewayAddresses::Service { external_ips: true, .. }));
        let pool = "kubernetes: {gatewayAddresses: {mode: pool, ranges: [10.97.1.0/24]}}";
        let config = parse(&ON_A_CLUSTER.replace("kubernetes: {}", pool)).unwrap();
        let expected = GatewayAddresses::Pool { ranges: vec!["10.97.1.0/24".to_owned()], announced: false };
        assert_eq!(config.kubernetes.unwrap().gateway_addresses, expected);
    }

    #[test]
    fn flags_say_what_differs_from_pod_to_pod() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.yaml");
        std::fs::write(&path, "kubernetes: {}\nrun: /r\nstate: /t\n").unwrap();
        assert!(Config::load(&path, Overrides::default()).is_err());
        let addresses: Vec<IpAddr> = ["10.0.0.7", "fd00::7"].map(|ip| ip.parse().unwrap()).into();
        let overrides = Overrides {
            node: Some("n7".to_owned()),
            addresses: addresses.clone(),
            capture: true,
            ..Overrides::default()
        };
        let config = Config::load(&path, overrides).unwrap();
        assert_eq!((config.node.as_str(), config.base().to_string().as_str()), ("n7", "10.0.0.7"));
        assert_eq!(config.node_addresses(), addresses);
        assert_eq!(config.capture, Some(Capture::default()));
    }

    #[test]
    fn errors_name_the_field() {
        for (text, field) in [
            (GOOD.replace("node: node-a", "node: Node_A"), "node"),
            (GOOD.replace("number: 1", "number: 0"), "number"),
            (format!("{GOOD}roles: []\n"), "roles"),
            (format!("{GOOD}trustedProxies: [10.0.0.0/8, 10.0.0.0/40]\n"), "trustedProxies[1]"),
            (format!("{GOOD}proxyProtocolFrom: [everybody]\n"), "proxyProtocolFrom[0]"),
            (format!("{GOOD}colour: red\n"), "colour"),
            (format!("{GOOD}capture: {{port: 0}}\n"), "capture.port"),
            (format!("{GOOD}capture: {{}}\nroles: [reconciler]\n"), "capture"),
            (format!("{GOOD}capture: {{addresses: [0.0.0.0]}}\n"), "capture.addresses[0]"),
            (GOOD.replace("number: 1\n", ""), "number"),
            (GOOD.replace("source: /s\n", ""), "source"),
            (format!("{GOOD}kubernetes: {{}}\n"), "source"),
            (ON_A_CLUSTER.replace("address: 10.88.0.11\n", ""), "address"),
            (ON_A_CLUSTER.replace("{}", "{gatewayAddresses: {mode: pool, ranges: [10.0.0.0/33]}}"), "ranges[0]"),
            (ON_A_CLUSTER.replace("{}", "{gatewayAddresses: {mode: moon}}"), "moon"),
            (ON_A_CLUSTER.replace("{}", "{gatewayAddresses: {mode: service, targetPorts: 9-1}}"), "targetPorts"),
        ] {
            let message = format!("{:#}", parse(&text).unwrap_err());
            assert!(message.contains(field), "{message}");
        }
    }
}

//! Sizes the limits of a process by its limits of open files and memory, and by the node's range of ephemeral ports.
//!
//! The shares alone do not bound the number of files: one HTTP/2 client can need a hundred upstream connections. So the
//! highest descriptor numbers are reserved for probes, replication and stored state. The kernel always hands out the
//! lowest free number, and the data plane closes a socket that gets a reserved one ([`Limits::is_reserved`]).

use std::os::fd::AsRawFd;
use std::sync::OnceLock;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The concurrent client connections that any memory limit allows. More memory allows more, and few open files fewer.
pub const MAX_CONNECTIONS: usize = 16_384;

/// The share of the memory limit for each client connection: an idle one with TLS, and what the kernel needs for it.
/// It is generous, so that idle connections alone do not make the peer shed requests.
const CONNECTION_BYTES: u64 = 40 * 1024;

/// The most concurrent UDP flows of listeners. Each flow uses a socket.
pub const MAX_FLOWS: usize = 8_192;

/// The most inbound tunnel streams served at once, over all connections.
const MAX_INBOUND_STREAMS: usize = 16_384;

/// The reserve is a quarter of the open files, up to this many.
const MAX_RESERVED_FILES: usize = 4_096;

/// The kernel's default for `net.ipv4.ip_local_port_range`, which also applies to IPv6.
const DEFAULT_PORTS: (u16, u16) = (32_768, 60_999);

/// The kernel's default for `fs.nr_open`.
const DEFAULT_MAX_FILES: usize = 1 << 20;

static LIMITS: OnceLock<Limits> = OnceLock::new();

/// The limits of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    open_files: usize,
    reserved_files: usize,
    /// Concurrent client connections.
    pub connections: usize,
    /// Concurrent UDP flows of listeners.
    pub udp_flows: usize,
    /// Concurrent streams from other peers.
    pub inbound_streams: usize,
    /// Idle connections to pods, in all pools together.
    pub idle_upstream_connections: usize,
    /// UDP sockets to pods, for the flows of listeners and of other peers. Each takes a port from the whole node.
    pub udp_sockets: usize,
    /// The highest source port of a TCP connection to a pod. Those above it are left to the node's other programs.
    pub last_source_port: u16,
}

/// Raises the soft limit of open files to the hard limit, sizes the limits and logs them. `memory` is the memory
/// limit in bytes. Call it before [`get`].
pub fn init(memory: Option<u64>) {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
    let limits = Limits::sized(files.unwrap_or(DEFAULT_MAX_FILES), ephemeral_ports().unwrap_or(DEFAULT_PORTS));
    let limits = LIMITS.get_or_init(|| memory.map_or(limits, |bytes| limits.within_memory(bytes)));
    let listed = limits.by_name().map(|(name, value)| format!("{name}={value}")).join(" ");
    match raised {
        Err(error) => tracing::warn!("limits: {listed}; cannot raise the soft limit of open files: {error}"),
        Ok(()) if limits.connections < MAX_CONNECTIONS => {
            tracing::warn!("limits: {listed}; to serve more connections, raise the hard limit of open files");
        }
        Ok(()) => tracing::info!("limits: {listed}"),
    }
}

/// Returns the limits, which never change. Without [`init`], they assume that files are plentiful.
pub fn get() -> &'static Limits {
    LIMITS.get_or_init(|| Limits::sized(DEFAULT_MAX_FILES, DEFAULT_PORTS))
}

fn ephemeral_ports() -> Option<(u16, u16)> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let mut bounds = text.split_whitespace().map(str::parse);
    Some((bounds.next()?.ok()?, bounds.next()?.ok()?))
}

impl Limits {
    fn sized(open_files: usize, (first_port, last_port): (u16, u16)) -> Limits {
        let reserved_files = (open_files / 4).min(MAX_RESERVED_FILES);
        let files = open_files - reserved_files;
        let ports = last_port.saturating_sub(first_port).saturating_add(1);
        Limits {
            open_files,
            reserved_files,
            // An idle connection needs one file. The last quarter is left for upstream connections.
            connections: files - files / 4,
            // Below `udp_sockets`, so that listeners evict old flows before new ones get no socket.
            udp_flows: (files / 8).min(usize::from(ports / 3)).min(MAX_FLOWS),
            inbound_streams: (files / 4).min(MAX_INBOUND_STREAMS),
            idle_upstream_connections: files / 8,
            udp_sockets: (files / 2).min(usize::from(ports / 2)),
            last_source_port: last_port - ports / 8,
        }
    }

    fn within_memory(self, bytes: u64) -> Limits {
        let fitting = usize::try_from(bytes / CONNECTION_BYTES).unwrap_or(usize::MAX);
        Limits { connections: self.connections.min(fitting.max(MAX_CONNECTIONS)), ..self }
    }

    /// Returns whether a new socket took its descriptor from the reserve. If so, the data plane must close it.
    pub fn is_reserved(&self, socket: &impl AsRawFd) -> bool {
        usize::try_from(socket.as_raw_fd()).is_ok_and(|number| number >= self.open_files - self.reserved_files)
    }

    /// Registers the limits as a metric.
    pub fn register(&self, registry: &mut Registry) {
        let family = Family::<[(&str, &str); 1], Gauge>::default();
        for (name, value) in self.by_name() {
            family.get_or_create(&[("resource", name)]).set(i64::try_from(value).unwrap_or(i64::MAX));
        }
        // metrics.md#process: gauge by resource
        let help = "The limits that the process chose at its start";
        registry.register("meshgate_limit", help, family);
    }

    fn by_name(&self) -> [(&'static str, usize); 7] {
        [
            ("open_files", self.open_files),
            ("reserved_files", self.reserved_files),
            ("connections", self.connections),
            ("udp_flows", self.udp_flows),
            ("inbound_streams", self.inbound_streams),
            ("idle_upstream_connections", self.idle_upstream_connections),
            ("udp_sockets", self.udp_sockets),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hard_limit_of_systemd_allows_the_maximums() {
        let limits = Limits::sized(524_288, DEFAULT_PORTS);
        let sized = (limits.connections, limits.udp_flows, limits.inbound_streams);
        assert_eq!(sized, (390_144, MAX_FLOWS, MAX_INBOUND_STREAMS));
    }

    #[test]
    fn connections_are_limited_by_files_or_memory_whichever_is_scarcer() {
        let connections = |files, mib: u64| Limits::sized(files, DEFAULT_PORTS).within_memory(mib << 20).connections;
        assert_eq!([128, 1_024, 4_096].map(|mib| connections(524_288, mib)), [MAX_CONNECTIONS, 26_214, 104_857]);
        assert_eq!(connections(1_024, 4_096), 576);
    }

    #[test]
    fn idle_clients_and_idle_upstream_connections_fit_beside_the_reserve() {
        for files in [256, 1_024, 4_096, 65_536] {
            let limits = Limits::sized(files, DEFAULT_PORTS);
            assert!(limits.connections + limits.idle_upstream_connections + limits.reserved_files < files);
        }
        let limits = Limits::sized(1_024, DEFAULT_PORTS);
        assert!(!limits.is_reserved(&767) && limits.is_reserved(&768));
    }

    #[test]
    fn a_part_of_the_ports_is_left_to_other_programs() {
        let limits = Limits::sized(524_288, (40_000, 40_239));
        assert_eq!((limits.udp_flows, limits.udp_sockets, limits.last_source_port), (80, 120, 40_209));
    }
}

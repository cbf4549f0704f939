//! The edge's limits, timeouts and listening options.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::Protocol;
use meshgate_runtime::limits;
pub use meshgate_runtime::limits::{MAX_CONNECTIONS, MAX_FLOWS};

use super::bound::BoundSocket;

/// The default of [`EdgeConfig::header_timeout`].
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The edge's settings, fixed at startup.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    /// The node's number n in loopback mode, where Gateway g listens on 127.n.g.1. `None` disables loopback Gateways.
    pub node_number: Option<u8>,
    /// Replaces the address of every loopback Gateway.
    pub listen_address: Option<IpAddr>,
    /// The ports to bind in place of those that listeners declare.
    pub listen_ports: BTreeMap<u16, u16>,
    /// The node's own addresses, for Gateways that listen on node ports.
    pub node_addresses: Vec<IpAddr>,
    /// Further addresses for those Gateways, which are bound even while the node does not have them.
    pub extra_addresses: Vec<IpAddr>,
    /// Number of worker threads; 0 means one per core.
    pub threads: usize,
    /// Added to a port below 1024 if binding it is denied; 0 reports an error instead.
    pub port_offset_below_1024: u16,
    /// Maximum concurrent connections. Further ones are closed at once.
    pub max_connections: usize,
    /// Maximum concurrent UDP flows. At the limit, flows that are not established are evicted.
    pub max_flows: usize,
    /// Timeout from the first byte of a request head to its last.
    pub header_timeout: Duration,
    /// How long a connection may be idle between requests.
    pub idle_timeout: Duration,
    /// Timeout from accept to the end of the TLS handshake.
    pub handshake_timeout: Duration,
    /// Grace period for a connection to begin its first request after its listener closed. Such a connection came from
    /// the accept queue, or its client has only just connected.
    pub last_words: Duration,
    /// How long an HTTP/1 client that has half-closed its connection is served while nothing is written to it.
    pub half_closed: Duration,
    /// Serve HTTP/3 on the same UDP port as each HTTPS port, unless a UDP listener uses that port.
    pub http3: bool,
    /// Proxies in front of this one, whose forwarding headers are trusted and appended to.
    pub trusted_proxies: Arc<[Cidr]>,
    /// Load balancers that begin every connection with a PROXY protocol header.
    pub proxy_protocol_from: Arc<[Cidr]>,
}

impl EdgeConfig {
    /// The number of worker threads that are started.
    pub fn worker_threads(&self) -> usize {
        match self.threads {
            0 => std::thread::available_parallelism().map_or(1, NonZeroUsize::get),
            threads => threads,
        }
    }

    /// Returns the trusted proxy ranges if the client is in one. The Gateway's `ranges` override the global ones.
    pub(super) fn trusts(&self, ranges: Option<&Arc<[Cidr]>>, client: IpAddr) -> Option<Arc<[Cidr]>> {
        meshgate_core::table::trusted_ranges(ranges, &self.trusted_proxies, client)
    }

    /// Returns the `Alt-Svc` value that advertises HTTP/3 to clients of an HTTPS port (RFC 7838).
    pub(super) fn alt_svc(&self, bound: &BoundSocket) -> Option<HeaderValue> {
        if !self.http3 || bound.protocol != Protocol::Https {
            return None;
        }
        // If the port was replaced, or bound at an offset, clients connect to the port that is bound.
        let moved = self.listen_ports.contains_key(&bound.port)
            || bound.port.checked_add(self.port_offset_below_1024) == Some(bound.address.port());
        let port = if moved { bound.address.port() } else { bound.port };
        HeaderValue::try_from(format!("h3=\":{port}\"; ma=86400")).ok()
    }
}

impl Default for EdgeConfig {
    fn default() -> Self {
        EdgeConfig {
            node_number: None,
            listen_address: None,
            listen_ports: BTreeMap::new(),
            node_addresses: Vec::new(),
            extra_addresses: Vec::new(),
            threads: 0,
            port_offset_below_1024: 0,
            max_connections: limits::get().connections,
            max_flows: limits::get().udp_flows,
            header_timeout: HEADER_TIMEOUT,
            idle_timeout: Duration::from_secs(75),
            handshake_timeout: Duration::from_secs(10),
            last_words: Duration::from_secs(1),
            half_closed: Duration::from_secs(5),
            http3: false,
            trusted_proxies: Arc::default(),
            proxy_protocol_from: Arc::default(),
        }
    }
}

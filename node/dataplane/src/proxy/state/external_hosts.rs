//! The endpoints of hosts outside the cluster: the addresses that DNS gave last, without those that are refused.
//!
//! An expired answer is refreshed in the background while it stays in use, and it is kept for as long as DNS fails.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::session::endpoint_id;
use meshgate_core::snapshot::{ExternalTarget, SessionAffinity, SnapshotId};
use meshgate_core::table::{Endpoint, ServicePort, Table};
use meshgate_runtime::throttle::LogThrottle;
use meshgate_tunnel::PeerDirectory;
use parking_lot::Mutex;

use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::transport::dns::{LOOKUP_TIMEOUT, NameServers};
use crate::proxy::transport::socket::may_be_local_address;

/// The most hosts that are remembered. The one that was used least recently makes room.
const MAX_HOSTS: usize = 4096;

/// The bounds of the time between two lookups of a host. A failed or empty lookup is repeated after the shorter one.
const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(300);

/// An answer that expired this long ago may be far out of date, so a request waits briefly for a new one.
const STALE_AFTER: Duration = Duration::from_secs(30);
const STALE_WAIT: Duration = Duration::from_secs(1);

static LOOKUP_LOG: LogThrottle = LogThrottle::new();
static REFUSAL_LOG: LogThrottle = LogThrottle::new();

/// The hosts outside the cluster that this peer has used.
pub struct ExternalHosts {
    servers: Arc<NameServers>,
    /// The other peers, whose addresses are those of their nodes.
    peers: PeerDirectory,
    hosts: Mutex<HashMap<Arc<ExternalTarget>, UsedHost>>,
}

/// A host with the time of its last use.
type UsedHost = (Arc<Host>, Instant);

struct Host {
    /// Held while a lookup runs.
    lookup: Arc<tokio::sync::Mutex<()>>,
    state: Mutex<HostState>,
}

struct HostState {
    /// The last good IPv4 and IPv6 addresses.
    addresses: [Vec<IpAddr>; 2],
    /// When the next lookup is due.
    due: Instant,
    /// The addresses that passed the checks, with their live state.
    port: Arc<ServicePort>,
    /// The table against which they were checked; `None` after a lookup.
    checked: Option<SnapshotId>,
}

impl ExternalHosts {
    /// Creates an empty cache.
    pub fn new(servers: NameServers, peers: PeerDirectory) -> Self {
        ExternalHosts { servers: Arc::new(servers), peers, hosts: Mutex::default() }
    }

    /// The endpoints of a host. There is at least one.
    pub(crate) async fn port(
        &self,
        target: &Arc<ExternalTarget>,
        table: &Table,
    ) -> Result<Arc<ServicePort>, LocalReply> {
        let now = Instant::now();
        let host = self.host(target, now);
        let (overdue, is_unknown) = {
            let state = host.state.lock();
            (now.checked_duration_since(state.due), state.is_unknown())
        };
        if let Some(overdue) = overdue {
            if let Ok(running) = Arc::clone(&host.lookup).try_lock_owned() {
                let (host, target, servers) = (Arc::clone(&host), Arc::clone(target), Arc::clone(&self.servers));
                tokio::spawn(async move {
                    host.refresh(&target, &servers).await;
                    drop(running);
                });
            }
            if is_unknown || overdue > STALE_AFTER {
                let wait = if is_unknown { LOOKUP_TIMEOUT + STALE_WAIT } else { STALE_WAIT };
                drop(tokio::time::timeout(wait, host.lookup.lock()).await);
            }
        }
        let mut state = host.state.lock();
        // A refusal is not kept, because a shortage of sockets can cause one.
        if state.checked != Some(table.head()) || state.port.endpoints.is_empty() {
            state.port = Arc::new(self.check(&state, target, table));
            state.checked = Some(table.head());
        }
        match state.port.endpoints.is_empty() {
            false => Ok(Arc::clone(&state.port)),
            true if state.is_unknown() => Err(local_reply::UNRESOLVED),
            true => Err(local_reply::ADDRESS_REFUSED),
        }
    }

    /// Looks a host up now, for a caller outside the proxy. Returns the addresses that pass the checks, IPv4 first.
    ///
    /// # Errors
    /// There is no such address. The message says why.
    pub async fn addresses(&self, target: &ExternalTarget, table: &Table) -> Result<Vec<SocketAddr>, String> {
        let mut found = Vec::from_iter(target.address());
        if found.is_empty() {
            let answers = self.servers.lookup(&target.host).await;
            found.extend(answers.into_iter().flatten().flat_map(|answer| answer.addresses));
        }
        let (mut allowed, mut problem) = (Vec::new(), format!("DNS gave no address for {}", target.host));
        for ip in found.iter().map(IpAddr::to_canonical) {
            match self.refusal(ip, target, table) {
                Some(why) => problem = format!("the address {ip} {why}"),
                None => allowed.push(SocketAddr::new(ip, target.port)),
            }
        }
        if allowed.is_empty() { Err(problem) } else { Ok(allowed) }
    }

    fn host(&self, target: &Arc<ExternalTarget>, now: Instant) -> Arc<Host> {
        let mut hosts = self.hosts.lock();
        if let Some((host, used)) = hosts.get_mut(target) {
            *used = now;
            return Arc::clone(host);
        }
        if hosts.len() >= MAX_HOSTS {
            let oldest = hosts.iter().min_by_key(|(_, (_, used))| *used).map(|(target, _)| Arc::clone(target));
            hosts.retain(|known, _| Some(known) != oldest.as_ref());
        }
        let host = Arc::new(Host::new(target, now));
        hosts.insert(Arc::clone(target), (Arc::clone(&host), now));
        host
    }

    /// Builds the endpoints anew. IPv6 addresses are used when there is no usable IPv4 address.
    fn check(&self, state: &HostState, target: &ExternalTarget, table: &Table) -> ServicePort {
        let mut endpoints = Vec::new();
        for address in state.addresses.iter().flatten() {
            let address = SocketAddr::new(address.to_canonical(), target.port);
            if let Some(why) = self.refusal(address.ip(), target, table) {
                if let Some(suppressed) = REFUSAL_LOG.allow() {
                    tracing::warn!(host = %target, %address, suppressed, "an outside host has an address that {why}");
                }
                continue;
            }
            let known = state.port.endpoints.iter().find(|known| known.address == address);
            let live = known.map(|known| Arc::clone(&known.state)).unwrap_or_default();
            let id = endpoint_id(None, address);
            endpoints.push(Endpoint { address, node: None, pod: None, id, state: live, ready_since: None });
        }
        endpoints.sort_unstable_by_key(|endpoint| endpoint.address);
        endpoints.dedup_by_key(|endpoint| endpoint.address);
        let preferred = match endpoints.partition_point(|endpoint| endpoint.address.is_ipv4()) {
            0 => endpoints.len(),
            count => count,
        };
        // An XBackend's retry budget is in the Service that stands for it.
        let retry = target.service.as_ref().and_then(|service| table.service(service, target.port)?.retry);
        ServicePort { endpoints, preferred, retry, ..ServicePort::clone(&state.port) }
    }

    fn refusal(&self, ip: IpAddr, target: &ExternalTarget, table: &Table) -> Option<&'static str> {
        if let Some(why) = target.access.refusal(ip) {
            return Some(why);
        }
        if table.is_in_cluster(ip) || !target.access.lists(ip) && table.is_endpoint(ip) {
            return Some("belongs to a Service or a pod; refer to the Service instead");
        }
        let is_peer = || self.peers.borrow().values().any(|peer| peer.ip().to_canonical() == ip);
        (!target.access.lists(ip) && (is_peer() || may_be_local_address(ip)))
            .then_some("belongs to a node, which must be in spec.externalBackends.allowedRanges")
    }
}

impl HostState {
    fn is_unknown(&self) -> bool {
        self.addresses.iter().all(Vec::is_empty)
    }
}

impl Host {
    fn new(target: &ExternalTarget, now: Instant) -> Self {
        let port = Arc::new(ServicePort {
            app: target.app,
            tls: target.tls.clone().map(Arc::new),
            proxy_protocol: target.proxy_protocol,
            affinity: SessionAffinity::None,
            endpoints: Vec::new(),
            preferred: 0,
            retries: Arc::default(),
            retry: None,
        });
        let addresses = [Vec::from_iter(target.address()), Vec::new()];
        Host { lookup: Arc::default(), state: Mutex::new(HostState { addresses, due: now, port, checked: None }) }
    }

    /// Looks the host up. An IP address is only checked again, because nodes come and go.
    async fn refresh(&self, target: &ExternalTarget, servers: &NameServers) {
        let results = if target.address().is_none() { Some(servers.lookup(&target.host).await) } else { None };
        let (mut state, now) = (self.state.lock(), Instant::now());
        let mut due = now + MAX_TTL;
        for (known, result) in state.addresses.iter_mut().zip(results.into_iter().flatten()) {
            match result {
                Ok(answer) => (*known, due) = (answer.addresses, answer.expires.map_or(due, |end| end.min(due))),
                Err(error) => {
                    due = now;
                    if let Some(suppressed) = LOOKUP_LOG.allow() {
                        tracing::warn!(host = %target, ?error, suppressed, "DNS lookup failed; keeping the last answer");
                    }
                }
            }
        }
        state.due = if state.is_unknown() { now + MIN_TTL } else { due.max(now + MIN_TTL) };
        state.checked = None;
    }
}

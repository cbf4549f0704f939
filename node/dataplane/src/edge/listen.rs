//! Opens and closes listening sockets to match the table, and reports which ones are live.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use meshgate_core::snapshot::{GatewayAddress, Protocol, SnapshotId, Transport};
use meshgate_core::table::{Bind, ListenerRequirements, Table};
use meshgate_http::h1::Closing;
use meshgate_runtime::drain::Phase;
use meshgate_runtime::handover::{Offer, SharedSocket};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::accept::Dispatcher;
use super::bound::BoundSocket;
use super::sockets::bind_udp;
use super::worker::Shared;
use super::{BindError, BoundListener, CaptureSockets, LiveReport, SocketStore, captured, pods};

/// The lowest port that needs no privilege to bind.
const UNPRIVILEGED: u16 = 1024;

/// Retry interval after a failed bind or a missing key.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Owns the listening sockets.
pub(super) struct Listeners {
    shared: Shared,
    sockets: SocketStore,
    entrance: CaptureSockets,
    dispatcher: Arc<Dispatcher>,
    open: BTreeMap<SocketKey, OpenSocket>,
    report: watch::Sender<LiveReport>,
    /// The table's listener configuration, if it was last applied without errors.
    served: Option<Arc<ListenerRequirements>>,
}

/// Identifies a socket by its bind, transport and configured address. HTTPS over UDP is HTTP/3.
///
/// Every socket for TLS has the protocol HTTPS, so that it stays open while TLS listeners come and go.
type SocketKey = (Bind, Transport, SocketAddr);

/// A listening socket and the task that accepts on it.
struct OpenSocket {
    bound: Arc<BoundSocket>,
    accepting: JoinHandle<io::Result<()>>,
}

impl Listeners {
    /// Creates the owner with no sockets open.
    pub(super) fn new(
        shared: Shared,
        sockets: SocketStore,
        entrance: CaptureSockets,
        dispatcher: Dispatcher,
        report: watch::Sender<LiveReport>,
    ) -> Self {
        let (dispatcher, open) = (Arc::new(dispatcher), BTreeMap::new());
        Listeners { shared, sockets, entrance, dispatcher, open, report, served: None }
    }

    /// Applies each new table until the drain, then closes all sockets. No connection is accepted after it returns.
    pub(super) async fn run(mut self, mut changed: watch::Receiver<SnapshotId>) {
        let (drain, abandoned) = (self.shared.drain.clone(), self.shared.abandoned.clone());
        let (entrances, handover) = (self.open_entrances(), self.shared.handover.clone());
        let (stop, pods) = (CancellationToken::new(), self.shared.proxy.pods.clone());
        let in_pods = tokio::spawn(pods::accept_in_pods(Arc::clone(&self.dispatcher), pods, stop.clone()));
        let adopting = tokio::spawn(Arc::clone(&self.dispatcher).adopt_all());
        loop {
            changed.mark_unchanged();
            let active = handover.is_active();
            let complete = self.follow(active).await;
            tokio::select! {
                () = drain.reached(Phase::Draining) => break,
                () = abandoned.cancelled() => break,
                () = next(&mut changed) => {}
                () = handover.becomes(!active) => self.served = None,
                () = tokio::time::sleep(RETRY_INTERVAL), if !complete => {}
            }
        }
        stop.cancel();
        adopting.abort();
        self.close(|_| true).await;
        if let Err(error) = in_pods.await {
            tracing::error!(%error, "accepting in pods failed");
        }
        if !entrances.is_empty() {
            tokio::select! {
                () = self.entrance.released.cancelled() => {}
                () = drain.reached(Phase::Cut) => {}
                () = abandoned.cancelled() => {}
            }
        }
        for entrance in entrances {
            entrance.close().await;
        }
        self.shared.frontends.close();
    }

    /// Starts accepting captured connections.
    fn open_entrances(&mut self) -> Vec<OpenSocket> {
        let accept = |listener: TcpListener| {
            let bound = Arc::new(captured::capture_socket(listener.local_addr()?));
            let accepting = tokio::spawn(Arc::clone(&self.dispatcher).accept(listener, Arc::clone(&bound)));
            io::Result::Ok(OpenSocket { bound, accepting })
        };
        std::mem::take(&mut self.entrance.listeners).into_iter().filter_map(|listener| accept(listener).ok()).collect()
    }

    /// Applies the current table. Returns false if a socket or a private key is missing. A process that is not
    /// `active` only closes sockets: it gets new ones when it takes over.
    async fn follow(&mut self, active: bool) -> bool {
        let table = self.shared.proxy.table.load_full();
        self.shared.frontends.follow(&table);
        if self.served.as_ref().is_some_and(|served| Arc::ptr_eq(served, table.listening())) {
            self.report.send_if_modified(|now| std::mem::replace(&mut now.head, table.head()) != table.head());
            return true;
        }
        let missing_keys = self.shared.certificates.refresh(&table);
        let mut errors = Vec::new();
        let wanted = self.wanted(&table, &mut errors);
        self.close(|place| !wanted.contains(place)).await;
        for place in wanted {
            if active
                && !self.open.contains_key(&place)
                && let Err(error) = self.bind(&place)
            {
                errors.push(bind_error(&place, &error));
            }
        }
        if active && table.head() != SnapshotId::default() {
            self.shared.handover.close_unused();
        }
        self.log_new(&errors);
        let complete = errors.is_empty() && missing_keys.is_empty();
        self.served = (complete && active).then(|| Arc::clone(table.listening()));
        let report = LiveReport { head: table.head(), bound: self.bound(&table), errors, missing_keys };
        self.report.send_if_modified(|now| {
            let new = *now != report;
            if new {
                *now = report;
            }
            new
        });
        complete
    }

    /// Logs each failed bind once, and not on every retry.
    fn log_new(&self, errors: &[BindError]) {
        let before = self.report.borrow();
        for error in errors.iter().filter(|error| error.address.is_some() && !before.errors.contains(error)) {
            let place = error.address.map(|address| format!(" on {address}")).unwrap_or_default();
            tracing::error!(gateway = %error.gateway, port = error.port, "cannot listen{place}: {}", error.message);
        }
    }

    fn wanted(&self, table: &Table, errors: &mut Vec<BindError>) -> Vec<SocketKey> {
        let mut wanted = Vec::new();
        let binds = table.binds();
        for bind in binds.iter().filter(|bind| table.serves(&bind.gateway)) {
            let protocol = if bind.protocol.is_tls() { Protocol::Https } else { bind.protocol };
            let bind = &Bind { protocol, ..bind.clone() };
            let transport = protocol.transport();
            let addresses = self.addresses(table, bind, transport);
            if addresses.is_empty() {
                let (gateway, port) = (bind.gateway.clone(), bind.port);
                let message = "the Gateway has no address on this node".to_owned();
                errors.push(BindError { gateway, port, address: None, message });
            }
            wanted.extend(addresses.into_iter().map(|address| (bind.clone(), transport, address)));
            if self.serves_http3(table, bind, &binds) {
                let beside = self.addresses(table, bind, Transport::Udp);
                wanted.extend(beside.into_iter().map(|address| (bind.clone(), Transport::Udp, address)));
            }
        }
        wanted
    }

    /// Returns whether to serve HTTP/3 for a bind: it is enabled, and the port has an HTTPS listener but no UDP listener.
    fn serves_http3(&self, table: &Table, bind: &Bind, binds: &[Bind]) -> bool {
        let taken = |other: &Bind| {
            other.protocol == Protocol::Udp && (&other.gateway, other.port) == (&bind.gateway, bind.port)
        };
        self.shared.config.http3 && table.has_https_listener(&bind.gateway, bind.port) && !binds.iter().any(taken)
    }

    /// Returns the addresses at which a Gateway's port is bound on this node.
    fn addresses(&self, table: &Table, bind: &Bind, transport: Transport) -> Vec<SocketAddr> {
        let config = &self.shared.config;
        let Some(address) = table.gateway_address(&bind.gateway) else { return Vec::new() };
        let Some(port) = address.target(bind.port, transport) else { return Vec::new() };
        let port = config.listen_ports.get(&port).copied().unwrap_or(port);
        let ips = match address {
            GatewayAddress::Loopback(gateway) => {
                let ip = |node| IpAddr::V4(Ipv4Addr::new(127, node, *gateway, 1));
                config.listen_address.or(config.node_number.map(ip)).into_iter().collect()
            }
            GatewayAddress::Fixed(addresses) => addresses.clone(),
            GatewayAddress::Node(_) => [&config.node_addresses[..], &config.extra_addresses].concat(),
            GatewayAddress::Captured => Vec::new(),
        };
        ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()
    }

    fn bind(&mut self, place: &SocketKey) -> io::Result<()> {
        let (bind, transport, address) = place;
        let bound = |address: SocketAddr| {
            let (gateway, port, protocol) = (bind.gateway.clone(), bind.port, bind.protocol);
            tracing::info!(%gateway, port, %address, "listening");
            Arc::new(BoundSocket {
                gateway,
                port,
                protocol,
                address,
                captures: false,
                pod: None,
                closing: Closing::default(),
            })
        };
        let dispatcher = Arc::clone(&self.dispatcher);
        let extra = self.shared.config.extra_addresses.contains(&address.ip());
        // The task is owned by `self.open`, and `close` waits for it.
        let (bound, accepting) = match transport {
            Transport::Tcp => {
                let (listener, offer) = self.socket(*address, |address| self.sockets.listen(address, extra))?;
                let bound = bound(listener.local_addr()?);
                let accepting = dispatcher.accept(listener, Arc::clone(&bound));
                (bound, tokio::spawn(accepting.inspect(|_| drop(offer))))
            }
            Transport::Udp => {
                let socket = self.socket(*address, |address| bind_udp(address, extra))?;
                let bound = bound(socket.0.local_addr()?);
                let accepting = match bind.protocol {
                    Protocol::Udp => tokio::spawn(dispatcher.serve_datagrams(socket, Arc::clone(&bound))),
                    _ => tokio::spawn(dispatcher.serve_http3(socket, Arc::clone(&bound))),
                };
                (bound, accepting)
            }
        };
        self.open.insert(place.clone(), OpenSocket { bound, accepting });
        Ok(())
    }

    /// Inherits or binds a socket. If a privileged port is denied, binds the port plus the configured offset.
    fn socket<T: SharedSocket>(
        &self,
        address: SocketAddr,
        bind: impl Fn(SocketAddr) -> io::Result<T>,
    ) -> io::Result<(T, Offer)> {
        let bind = |address| self.shared.handover.socket(address, &bind);
        let offset = self.shared.config.port_offset_below_1024;
        match bind(address) {
            Err(error)
                if error.kind() == ErrorKind::PermissionDenied && address.port() < UNPRIVILEGED && offset > 0 =>
            {
                bind(SocketAddr::new(address.ip(), address.port().saturating_add(offset)))
            }
            result => result,
        }
    }

    /// Closes the sockets for which `gone` is true. Their connections finish the requests in flight.
    async fn close(&mut self, gone: impl Fn(&SocketKey) -> bool) {
        for (_, open) in self.open.extract_if(.., |place, _| gone(place)).collect::<Vec<_>>() {
            open.close().await;
        }
    }

    fn bound(&self, table: &Table) -> Vec<BoundListener> {
        let bound = |open: &OpenSocket| BoundListener {
            gateway: open.bound.gateway.clone(),
            port: open.bound.port,
            protocol: match open.bound.protocol {
                Protocol::Https if table.has_tls_listener(&open.bound.gateway, open.bound.port) => Protocol::Tls,
                other => other,
            },
            address: open.bound.address,
        };
        // An HTTP/3 socket is not reported as a separate listener.
        let own = self.open.iter().filter(|((bind, transport, _), _)| bind.protocol.transport() == *transport);
        own.map(|(_, open)| bound(open)).collect()
    }
}

impl OpenSocket {
    /// Accepts the connections that are already queued, then closes the socket.
    async fn close(self) {
        self.bound.closing.close();
        let address = self.bound.address;
        match self.accepting.await {
            Ok(Ok(())) => tracing::info!(%address, "stopped listening"),
            Ok(Err(error)) => tracing::warn!(%address, %error, "accept loop failed"),
            Err(error) => tracing::error!(%address, %error, "accept loop panicked"),
        }
    }
}

/// Waits for the next table change. Never returns once the sender is gone.
async fn next(changed: &mut watch::Receiver<SnapshotId>) {
    if changed.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

fn bind_error(place: &SocketKey, error: &io::Error) -> BindError {
    let (bind, _, address) = place;
    let hint = match error.kind() {
        ErrorKind::AddrInUse => "another socket is already listening on it",
        ErrorKind::AddrNotAvailable => {
            "this node has no such address; a pool address needs a local route (`ip route add local RANGE dev lo`)"
        }
        ErrorKind::PermissionDenied if address.port() < UNPRIVILEGED => {
            "ports below 1024 need the capability NET_BIND_SERVICE"
        }
        _ => "see the error",
    };
    let message = format!("{error}; {hint}");
    BindError { gateway: bind.gateway.clone(), port: bind.port, address: Some(*address), message }
}

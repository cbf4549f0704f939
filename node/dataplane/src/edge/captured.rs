//! Serves captured connections from pods to Services. The original destination selects a frontend, and the connection
//! is then served as if that frontend had accepted it.

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::{Frontend, Key, Protocol};
use meshgate_core::table::Table;
use meshgate_http::h1::Closing;
use parking_lot::{Mutex, MutexGuard};
use rustix::net::sockopt::{ip_original_dst, ipv6_original_dst};
use socket2::SockRef;
use tokio_util::sync::CancellationToken;

use super::accept::{Accepted, Bound};
use super::stats::count;
use super::worker::Worker;
use super::{layer4, serve};
use crate::proxy::INTRODUCTION;

/// Maximum number of client addresses remembered as belonging to no pod.
const MAX_STRANGERS: usize = 1024;

/// The sockets that captured connections are redirected to.
#[derive(Debug, Default)]
pub struct Entrance {
    /// The sockets, already listening.
    pub listeners: Vec<TcpListener>,
    /// Cancelled once the capture rules no longer redirect here. The sockets stay open until then, because redirected
    /// connections would otherwise be refused.
    pub released: CancellationToken,
}

/// The frontends that have connections. A connection is closed when a different frontend applies to its client.
#[derive(Debug, Default)]
pub struct Frontends(Mutex<Open>);

#[derive(Debug, Default)]
struct Open {
    by_way: HashMap<Way, Arc<Bound>>,
    /// Clients whose pod did not appear in the table in time. Their later connections do not wait again.
    strangers: HashSet<IpAddr>,
    /// The edge is shutting down.
    ended: bool,
}

/// A connection's original destination, and the client's namespace if the client is a pod.
type Way = (SocketAddr, Option<Arc<str>>);

impl Frontends {
    /// Returns the frontend for a connection according to the current table, or `None` if no routes apply to it.
    fn find(&self, worker: &Worker, to: SocketAddr, client: IpAddr) -> Option<Arc<Bound>> {
        let mut open = self.lock();
        // Load the table under the lock, so that it is at least as new as the last one that `follow` saw.
        let table = worker.local.context().table.load();
        let clients = table.workload(client).map(|(pod, _)| Arc::clone(&pod.namespace));
        let bind = table.frontend_of(to, clients.as_deref())?;
        let way = (to, clients);
        if let Some(bound) = open.by_way.get(&way).filter(|bound| bound.gateway == bind.gateway) {
            return Some(Arc::clone(bound));
        }
        let bound = Bound {
            gateway: bind.gateway,
            port: bind.port,
            protocol: bind.protocol,
            address: to,
            captures: false,
            closing: Closing::default(),
        };
        let bound = Arc::new(bound);
        if open.ended {
            bound.closing.close();
        }
        if let Some(before) = open.by_way.insert(way, Arc::clone(&bound)) {
            before.closing.close();
        }
        Some(bound)
    }

    /// Gracefully closes connections whose clients now get a different frontend, or none.
    pub fn follow(&self, table: &Table) {
        self.lock().by_way.retain(|(to, clients), bound| {
            let bind = table.frontend_of(*to, clients.as_deref());
            let same = bind.is_some_and(|bind| bind.gateway == bound.gateway);
            if !same {
                bound.closing.close();
            }
            // Forget frontends without connections, so that they are not checked on every table change.
            same && Arc::strong_count(bound) > 1
        });
    }

    /// Gracefully closes all connections. Those that arrive later are closed after their first request.
    pub fn close(&self) {
        let mut open = self.lock();
        open.ended = true;
        open.by_way.drain().for_each(|(_, bound)| bound.closing.close());
    }

    /// Waits briefly for the client's pod to appear in the table. Routes, policies and other peers need its identity.
    async fn introduce(&self, worker: &Worker, client: IpAddr) {
        let table = &worker.local.context().table;
        if worker.config.node_addresses.contains(&client) {
            return;
        }
        if table.load().workload(client).is_some() {
            // The address may later be reused by a new pod, which must be waited for again.
            self.lock().strangers.remove(&client);
            return;
        }
        if self.lock().strangers.contains(&client) {
            return;
        }
        let mut changed = worker.table_changed.clone();
        let known = changed.wait_for(|_| table.load().workload(client).is_some());
        if tokio::time::timeout(INTRODUCTION, known).await.is_err() {
            let mut open = self.lock();
            if open.strangers.len() >= MAX_STRANGERS {
                open.strangers.clear();
            }
            open.strangers.insert(client);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.0.lock()
    }
}

/// Serves a captured connection until it ends.
pub async fn serve_captured(worker: Arc<Worker>, accepted: Accepted) {
    let Some(to) = meant_for(&accepted.stream, accepted.bound.address) else {
        // The client dialled the capture socket directly, and no Service is behind that address.
        return refuse(&worker, accepted);
    };
    count(&worker.stats.captured);
    worker.frontends.introduce(&worker, accepted.client.ip()).await;
    if let Some(bound) = worker.frontends.find(&worker, to, accepted.client.ip()) {
        return serve::serve(worker, Accepted { bound, ..accepted }).await;
    }
    let service = worker.local.table().service_at(to);
    match service {
        Some(service) => unrouted(&worker, accepted, service, to).await,
        None => refuse(&worker, accepted),
    }
}

/// Relays a connection to which no routes apply. As without a mesh, nothing is read first, so the pod may speak first.
async fn unrouted(worker: &Arc<Worker>, accepted: Accepted, service: (Key, u16), to: SocketAddr) {
    let Accepted { stream, client, open, .. } = accepted;
    let ended = match serve::prepare(stream) {
        Ok(stream) => layer4::unrouted(worker, service, (client, to), stream).await,
        Err(error) => Err(error),
    };
    if let Err(error) = ended {
        tracing::debug!(%client, %error, "captured connection failed");
    }
    drop(open);
}

fn refuse(worker: &Worker, accepted: Accepted) {
    count(&worker.stats.not_captured);
    tracing::debug!(client = %accepted.client, "connection to the capture port is not for a Service");
    // Reset the connection, as a closed port would.
    let _ = SockRef::from(&accepted.stream).set_linger(Some(Duration::ZERO));
}

/// Returns the address that the client dialled, from the kernel's connection tracking.
fn meant_for(stream: &TcpStream, entrance: SocketAddr) -> Option<SocketAddr> {
    let to: io::Result<SocketAddr> = match entrance {
        SocketAddr::V4(_) => ip_original_dst(stream).map(Into::into).map_err(Into::into),
        SocketAddr::V6(_) => ipv6_original_dst(stream).map(Into::into).map_err(Into::into),
    };
    let to = to.ok().map(|to| SocketAddr::new(to.ip(), to.port()))?;
    (to != entrance).then_some(to)
}

/// Describes a capture socket. It stands in until a connection's frontend has been looked up.
pub fn entrance(address: SocketAddr) -> Bound {
    Bound {
        gateway: Frontend::all(),
        port: address.port(),
        protocol: Protocol::Tcp,
        address,
        captures: true,
        closing: Closing::default(),
    }
}

//! Connections of pods to Services that were captured on their way. Where one was meant to go says who
//! serves it, and each is then served as if it had come in there.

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

/// Clients that are remembered as nobody's pod: they are not waited for again.
const MAX_STRANGERS: usize = 1024;

/// Where captured connections come in.
#[derive(Debug, Default)]
pub struct Entrance {
    /// The sockets, which listen already.
    pub listeners: Vec<TcpListener>,
    /// Cancelled once nothing is led here any more: until then they are not closed, or connections that are
    /// led here would be refused.
    pub released: CancellationToken,
}

/// The frontends that have connections. Theirs end when other routes hold for their clients.
#[derive(Debug, Default)]
pub struct Frontends(Mutex<Open>);

#[derive(Debug, Default)]
struct Open {
    by_way: HashMap<Way, Arc<Bound>>,
    /// Clients that were waited for in vain.
    strangers: HashSet<IpAddr>,
    /// The edge ends.
    ended: bool,
}

/// Where a connection was meant to go, and the namespace of the client, if it is a pod.
type Way = (SocketAddr, Option<Arc<str>>);

impl Frontends {
    /// What serves a connection by the table of now; `None` if no routes hold for it.
    fn find(&self, worker: &Worker, to: SocketAddr, client: IpAddr) -> Option<Arc<Bound>> {
        let mut open = self.lock();
        // Loaded behind the lock: what `follow` has looked at since is no newer.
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

    /// Lets connections end for whose clients other routes hold now, or none.
    pub fn follow(&self, table: &Table) {
        self.lock().by_way.retain(|(to, clients), bound| {
            let bind = table.frontend_of(*to, clients.as_deref());
            let same = bind.is_some_and(|bind| bind.gateway == bound.gateway);
            if !same {
                bound.closing.close();
            }
            // Without a connection it is not worth a look at each change.
            same && Arc::strong_count(bound) > 1
        });
    }

    /// Lets all connections end, and those that still come after what they ask first.
    pub fn close(&self) {
        let mut open = self.lock();
        open.ended = true;
        open.by_way.drain().for_each(|(_, bound)| bound.closing.close());
    }

    /// Waits until it is known whose pod a client is: routes, policies and other peers ask for it.
    async fn introduce(&self, worker: &Worker, client: IpAddr) {
        let table = &worker.local.context().table;
        if worker.config.node_addresses.contains(&client) {
            return;
        }
        if table.load().workload(client).is_some() {
            // Who comes with the same address later is another one.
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

/// Serves a captured connection to its end.
pub async fn serve_captured(worker: Arc<Worker>, accepted: Accepted) {
    let Some(to) = meant_for(&accepted.stream, accepted.bound.address) else {
        // Somebody dials the entrance itself, behind which is nothing.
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

/// A connection for whose client no routes hold: as without a mesh, so nothing is read before the pod may speak.
async fn unrouted(worker: &Arc<Worker>, accepted: Accepted, service: (Key, u16), to: SocketAddr) {
    let Accepted { stream, client, open, .. } = accepted;
    let ended = match serve::prepare(stream) {
        Ok(stream) => layer4::unrouted(worker, service, (client, to), stream).await,
        Err(error) => Err(error),
    };
    if let Err(error) = ended {
        tracing::debug!(%client, %error, "a captured connection ended");
    }
    drop(open);
}

fn refuse(worker: &Worker, accepted: Accepted) {
    count(&worker.stats.not_captured);
    tracing::debug!(client = %accepted.client, "a connection to the mesh's entrance was meant for no Service");
    // A reset, as of a port where nobody listens.
    let _ = SockRef::from(&accepted.stream).set_linger(Some(Duration::ZERO));
}

/// What the client dialled, as the kernel's connection tracking remembers it.
fn meant_for(stream: &TcpStream, entrance: SocketAddr) -> Option<SocketAddr> {
    let to: io::Result<SocketAddr> = match entrance {
        SocketAddr::V4(_) => ip_original_dst(stream).map(Into::into).map_err(Into::into),
        SocketAddr::V6(_) => ipv6_original_dst(stream).map(Into::into).map_err(Into::into),
    };
    let to = to.ok().map(|to| SocketAddr::new(to.ip(), to.port()))?;
    (to != entrance).then_some(to)
}

/// What the entrance itself is known as, before anybody knows who serves a connection.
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

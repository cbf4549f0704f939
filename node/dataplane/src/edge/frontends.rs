//! Maps captured connections to the frontends that serve them, and closes those whose frontend changes.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::{Bind, Table};
use meshgate_http::h1::Closing;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::bound::BoundSocket;
use crate::proxy::UNKNOWN_POD_GRACE;

/// Maximum number of client addresses remembered as belonging to no pod.
const MAX_UNKNOWN_CLIENTS: usize = 1024;

/// The frontends that have connections. A connection is closed when a different frontend applies to its client.
#[derive(Debug, Default)]
pub(super) struct Frontends(Mutex<FrontendState>);

#[derive(Debug, Default)]
struct FrontendState {
    by_key: HashMap<FrontendKey, Arc<BoundSocket>>,
    /// Clients whose pod did not appear in the table in time. Their later connections do not wait again.
    unknown_clients: HashSet<IpAddr>,
    /// The edge is shutting down.
    closed: bool,
}

/// What decides the frontend of a connection.
#[derive(Debug, PartialEq, Eq, Hash)]
struct FrontendKey {
    /// The original destination.
    to: SocketAddr,
    /// The client's namespace, if it is a pod.
    namespace: Option<Arc<str>>,
    is_enrolled: bool,
}

impl FrontendKey {
    fn frontend_in(&self, table: &Table) -> Option<Bind> {
        let declared = table.frontend_of(self.to, self.namespace.as_deref());
        declared.or_else(|| table.implicit_frontend(self.to).filter(|_| self.is_enrolled))
    }
}

impl Frontends {
    /// Returns the frontend for a connection according to the current table, or `None` if no routes apply to it.
    pub(super) fn find(&self, table: &ArcSwap<Table>, to: SocketAddr, client: IpAddr) -> Option<Arc<BoundSocket>> {
        let mut open = self.lock();
        // Load the table under the lock, so that it is at least as new as the last one that `follow` saw.
        let table = table.load();
        let namespace = table.workload(client).map(|(pod, _)| Arc::clone(&pod.namespace));
        let key = FrontendKey { to, namespace, is_enrolled: table.mesh_mode(client).is_enrolled() };
        let bind = key.frontend_in(&table)?;
        if let Some(bound) = open.by_key.get(&key).filter(|bound| bound.gateway == bind.gateway) {
            return Some(Arc::clone(bound));
        }
        let bound = BoundSocket {
            gateway: bind.gateway,
            port: bind.port,
            protocol: bind.protocol,
            address: to,
            captures: false,
            pod: None,
            closing: Closing::default(),
        };
        let bound = Arc::new(bound);
        if open.closed {
            bound.closing.close();
        }
        if let Some(before) = open.by_key.insert(key, Arc::clone(&bound)) {
            before.closing.close();
        }
        Some(bound)
    }

    /// Gracefully closes connections whose clients now get a different frontend, or none.
    pub(super) fn follow(&self, table: &Table) {
        self.lock().by_key.retain(|key, bound| {
            let bind = key.frontend_in(table);
            let same = bind.is_some_and(|bind| bind.gateway == bound.gateway);
            if !same {
                bound.closing.close();
            }
            // Forget frontends without connections, so that they are not checked on every table change.
            same && Arc::strong_count(bound) > 1
        });
    }

    /// Gracefully closes all connections. Those that arrive later are closed after their first request.
    pub(super) fn close(&self) {
        let mut open = self.lock();
        open.closed = true;
        open.by_key.drain().for_each(|(_, bound)| bound.closing.close());
    }

    /// Waits briefly for the client's pod to appear in the table. Routes, policies and other peers need its identity.
    pub(super) async fn wait_for_pod(
        &self,
        table: &ArcSwap<Table>,
        changed: &watch::Receiver<SnapshotId>,
        client: IpAddr,
    ) {
        if table.load().workload(client).is_some() {
            // The address may later be reused by a new pod, which must be waited for again.
            self.lock().unknown_clients.remove(&client);
            return;
        }
        if self.lock().unknown_clients.contains(&client) {
            return;
        }
        let mut changed = changed.clone();
        let known = changed.wait_for(|_| table.load().workload(client).is_some());
        if tokio::time::timeout(UNKNOWN_POD_GRACE, known).await.is_err() {
            let mut open = self.lock();
            if open.unknown_clients.len() >= MAX_UNKNOWN_CLIENTS {
                open.unknown_clients.clear();
            }
            open.unknown_clients.insert(client);
        }
    }

    fn lock(&self) -> MutexGuard<'_, FrontendState> {
        self.0.lock()
    }
}

//! Finds a worker for each connection or flow that another process has left to this one. Dropping one refuses it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meshgate_http::relay::until_client_leaves;
use meshgate_runtime::migration::Arrival;

use super::accept::Dispatcher;
use super::bound::{DatagramEvent, PodEntrance};
use super::pod_share::PodShare;
use super::stats::OpenConnection;
use super::worker::Worker;
use super::worker_thread::Work;
use crate::proxy::{Adoption, ConnectedSession, SessionOrigin};

/// A TCP connection whose client is on this node.
pub(super) struct AdoptedConnection {
    adoption: Box<Adoption>,
    /// Set if the client is an enrolled pod.
    entrance: Option<Arc<PodEntrance>>,
    open: OpenConnection,
}

impl Dispatcher {
    /// Runs until it is aborted.
    pub(super) async fn adopt_all(self: Arc<Self>) {
        let Some(mut arrivals) = self.shared.migration.arrivals() else { return };
        while let Some(arrival) = arrivals.recv().await {
            self.adopt(arrival).await;
        }
    }

    async fn adopt(&self, arrival: Arrival) -> Option<()> {
        let shared = &self.shared;
        if arrival.sockets.iter().any(|socket| meshgate_runtime::limits::get().is_reserved(socket)) {
            return None;
        }
        if arrival.saved.session.is_none() {
            return self.next_worker()?.queue.send(Work::AdoptedInbound(Box::new(arrival))).await.ok();
        }
        let adoption = Adoption::new(arrival, shared.migration.clone(), shared.proxy.table.load().head())?;
        let entrance = match adoption.origin() {
            SessionOrigin::Listener(address) => {
                let listener = self.udp_listeners.lock().get(address).cloned()?;
                return listener.try_send(adoption).ok();
            }
            SessionOrigin::PodFlow { pod, .. } => {
                let entrance = self.entrances.lock().named(pod)?;
                entrance.notify(DatagramEvent::Adopted(adoption)).await;
                return Some(());
            }
            SessionOrigin::PodConnection { pod } => Some(self.entrances.lock().named(pod)?),
            SessionOrigin::Connection => None,
        };
        let worker =
            self.least_loaded().filter(|_| shared.stats.active.load(Ordering::Relaxed) < self.max_connections())?;
        let open = OpenConnection::new(&shared.stats, &worker.load, &shared.proxy.metrics.connections);
        worker.queue.send(Work::Adopted(AdoptedConnection { adoption, entrance, open })).await.ok()
    }
}

/// Relays the connection until it ends.
pub(super) async fn serve(worker: Arc<Worker>, adopted: AdoptedConnection) -> Option<()> {
    let AdoptedConnection { adoption, entrance, open: _open } = adopted;
    let Some(entrance) = entrance else {
        let (session, client) = Box::pin(ConnectedSession::adopt(&worker.local, adoption, None)).await?;
        Box::pin(session.relay(client)).await;
        return Some(());
    };
    let mut share = PodShare::take(&entrance, &worker)?;
    let (session, client) = Box::pin(ConnectedSession::adopt(&worker.local, adoption, Some(&entrance.pod))).await?;
    if session.is_tunnelled() {
        share.release_server_socket();
    }
    until_client_leaves(&entrance.pod.ended, Box::pin(session.relay(client))).await;
    Some(())
}

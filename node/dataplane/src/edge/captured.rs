//! Serves captured connections from pods to Services. The original destination selects a frontend, and the connection
//! is then served as if that frontend had accepted it.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::{Frontend, Key, Protocol};
use meshgate_http::h1::Closing;
use socket2::SockRef;
use tokio_util::sync::CancellationToken;

use super::bound::{Accepted, BoundSocket, original_destination};
use super::stats::count;
use super::worker::Worker;
use super::{layer4, serve};

/// The sockets that captured connections are redirected to.
#[derive(Debug, Default)]
pub struct CaptureSockets {
    /// The sockets, already listening.
    pub listeners: Vec<TcpListener>,
    /// Cancelled once the capture rules no longer redirect here. The sockets stay open until then, because redirected
    /// connections would otherwise be refused.
    pub released: CancellationToken,
}

/// Serves a captured connection until it ends.
pub(super) async fn serve_captured(worker: Arc<Worker>, accepted: Accepted) {
    let Some(to) = original_destination(&accepted.stream, accepted.bound.address) else {
        // The client dialled the capture socket directly, and no Service is behind that address.
        return refuse(&worker, accepted);
    };
    count(&worker.stats.captured);
    let (table, client) = (&worker.local.context().table, accepted.client.ip());
    if !worker.config.node_addresses.contains(&client) {
        worker.frontends.wait_for_pod(table, &worker.table_changed, client).await;
    }
    if let Some(bound) = worker.frontends.find(table, to, client) {
        return serve::serve(worker, Accepted { bound, ..accepted }).await;
    }
    let service = worker.local.table().service_at(to);
    match service {
        Some(service) => Box::pin(unrouted(&worker, accepted, service, to)).await,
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

pub(super) fn refuse(worker: &Worker, accepted: Accepted) {
    count(&worker.stats.not_captured);
    tracing::debug!(client = %accepted.client, "connection to the capture port is not for a Service");
    // Reset the connection, as a closed port would.
    let _ = SockRef::from(&accepted.stream).set_linger(Some(Duration::ZERO));
}

/// Describes a capture socket. It stands in until a connection's frontend has been looked up.
pub(super) fn capture_socket(address: SocketAddr) -> BoundSocket {
    BoundSocket {
        gateway: Frontend::all(),
        port: address.port(),
        protocol: Protocol::Tcp,
        address,
        captures: true,
        pod: None,
        closing: Closing::default(),
    }
}

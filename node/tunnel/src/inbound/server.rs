//! Accepts connections from peers over UDP, authenticates those of both transports, and hands their streams on.

use std::sync::Arc;
use std::time::Duration;

use meshgate_identity::{NodeIdentity, NodeName, Trust};
use meshgate_runtime::future::boxed;
use meshgate_runtime::timer;
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, Endpoint, Incoming, ServerConfig};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::inbound::{InboundConnection, StreamServer};
use crate::pool::retire;
use crate::principals::VerifiedPrincipals;
use crate::protocol::flow::Flows;
use crate::revocation::{CLOSE_REFUSED, close_when_revoked, peer_chain};
use crate::socket::cid_filter::{is_for_gossip, requested_window};
use crate::socket::congestion::backlog_of;
use crate::socket::endpoint;
use crate::socket::endpoint::{CLOSE_NORMAL, CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT, Underlay};
use crate::socket::window::{MAX_LARGE_INBOUND, MAX_STREAMS, Window};
use crate::{ConnectionName, TunnelError, gossip};

const LOG: &str = "meshgate_tunnel::server";

/// Maximum concurrent tasks of one inbound connection: QUIC's stream limit, plus as many for gossip.
const MAX_CONNECTION_TASKS: usize = 2 * MAX_STREAMS as usize;
/// Maximum inbound connections over each transport: on the tunnel's thread, and on all worker threads together.
pub(crate) const MAX_CONNECTIONS: usize = 8192;
/// Interval of the check for expired workload certificates of peers.
const EXPIRY_CHECK: Duration = Duration::from_secs(5);

/// The context of an inbound connection's task.
#[derive(Clone)]
pub(crate) struct ConnectionServer {
    pub streams: Arc<StreamServer>,
    gossip: mpsc::Sender<gossip::Received>,
    trust: Trust,
    /// The configuration for a connection that asks for large windows.
    large: Arc<ServerConfig>,
    large_connections: Arc<Semaphore>,
    /// The configuration for a connection that says that it is for gossip.
    for_gossip: Arc<ServerConfig>,
}

impl ConnectionServer {
    pub(crate) fn new(
        streams: StreamServer,
        gossip: mpsc::Sender<gossip::Received>,
        identity: &NodeIdentity,
    ) -> Result<Self, TunnelError> {
        let large = Arc::new(endpoint::server_config(identity, Underlay::Udp, Window::Large)?);
        let large_connections = Arc::new(Semaphore::new(MAX_LARGE_INBOUND));
        Ok(ConnectionServer {
            streams: Arc::new(streams),
            gossip,
            trust: identity.trust().clone(),
            large,
            large_connections,
            for_gossip: Arc::new(endpoint::gossip_server_config(identity)?),
        })
    }

    /// Accepts and serves connections over UDP, at most `limit` at once, until the endpoint is closed.
    pub(crate) async fn accept_udp(self, endpoint: Endpoint, limit: usize) {
        let slow_handshakes = Arc::new(Semaphore::new(limit / 2));
        let acceptor = self.streams.metrics.acceptors.add(limit);
        let mut tasks: JoinSet<()> = JoinSet::new();
        loop {
            tokio::select! {
                incoming = endpoint.accept() => match incoming {
                    Some(incoming) if tasks.len() >= limit => incoming.ignore(),
                    Some(incoming) => {
                        tasks.spawn(acceptor.count(self.clone().accept(incoming, Arc::clone(&slow_handshakes))));
                    }
                    None => return,
                },
                Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            }
        }
    }

    async fn accept(self, incoming: Incoming, slow_handshakes: Arc<Semaphore>) {
        let wants_large = requested_window(&incoming.orig_dst_cid()) == Window::Large;
        let large = wants_large.then(|| Arc::clone(&self.large_connections).try_acquire_owned().ok()).flatten();
        let accepted = match large {
            Some(_) => incoming.accept_with(Arc::clone(&self.large)),
            None if is_for_gossip(&incoming.orig_dst_cid()) => incoming.accept_with(Arc::clone(&self.for_gossip)),
            None => incoming.accept(),
        };
        let Ok(connecting) = accepted else { return };
        match finish_handshake(connecting, &slow_handshakes).await {
            Ok(Ok(connection)) => self.serve(connection, large.as_ref().map_or(Window::Small, |_| Window::Large)).await,
            Ok(Err(error)) => tracing::debug!(target: LOG, %error, "incoming tunnel refused"),
            Err(_) => tracing::debug!(target: LOG, "incoming tunnel: handshake timed out"),
        }
    }

    pub(super) async fn serve(self, connection: Connection, window: Window) {
        let Some((node, control)) = self.authenticate(&connection) else {
            connection.close(CLOSE_REFUSED, b"identity");
            return;
        };
        // A separate task, so that accepting a stream does not poll it. It ends with this one.
        let mut revocation = JoinSet::new();
        revocation.spawn(close_when_revoked(connection.clone(), self.trust.clone()));
        if control {
            let handover = self.streams.handover.clone();
            // Gossip is for the active process. The sender dials again, and reaches that one.
            tokio::select! {
                () = self.serve_gossip(connection.clone(), node) => {}
                () = handover.passive() => connection.close(CLOSE_NORMAL, b"replaced"),
            }
        } else {
            self.serve_streams(connection, node, window).await;
        }
    }

    /// Receives gossip until the connection ends.
    async fn serve_gossip(self, connection: Connection, node: NodeName) {
        let mut tasks: JoinSet<()> = JoinSet::new();
        while let Ok(stream) = connection.accept_uni().await {
            let metrics = self.streams.metrics.clone();
            tasks.spawn(gossip::receive(stream, node.clone(), self.gossip.clone(), metrics));
            reap_tasks(&mut tasks).await;
        }
    }

    /// Serves streams and datagrams until the connection ends.
    async fn serve_streams(self, connection: Connection, peer: NodeName, window: Window) {
        let mut tasks: JoinSet<()> = JoinSet::new();
        self.streams.tunnel.shared.peers.get(&peer).iter().for_each(|peer| peer.has_dialled());
        let (flows, heard) = (Flows::default(), VerifiedPrincipals::new(self.trust));
        let origin = Arc::new(InboundConnection {
            peer,
            name: ConnectionName::of(&connection),
            connection: connection.clone(),
            backlog: backlog_of(&connection),
            window,
            flows: flows.clone(),
            principals: heard,
        });
        // A separate task, so that accepting a stream does not also poll for datagrams.
        tasks.spawn({
            let connection = connection.clone();
            async move { flows.receive(&connection).await }
        });
        if self.streams.handover.is_enabled() {
            tasks.spawn(retire::announce(connection.clone(), self.streams.handover.clone()));
        }
        let mut expiry = timer::every(EXPIRY_CHECK);
        loop {
            tokio::select! {
                biased;
                stream = connection.accept_bi() => match stream {
                    Ok((send, receive)) => {
                        let (streams, origin) = (Arc::clone(&self.streams), Arc::clone(&origin));
                        // Boxed, because tokio copies a task's future several times.
                        tasks.spawn(boxed(|| streams.serve(origin, send, receive)));
                    }
                    Err(_) => return,
                },
                _ = expiry.tick() => {
                    let ended = origin.principals.expire();
                    if ended > 0 {
                        self.streams.metrics.heard("ended", ended);
                    }
                }
            }
            reap_tasks(&mut tasks).await;
        }
    }

    /// Returns the peer's authenticated node name, and whether the connection is for gossip.
    fn authenticate(&self, connection: &Connection) -> Option<(NodeName, bool)> {
        let chain = peer_chain(connection)?;
        let node = self.trust.peer_node(&chain).ok()?;
        let data = connection.handshake_data()?.downcast::<HandshakeData>().ok()?;
        Some((node, data.protocol.as_deref() == Some(endpoint::CONTROL_ALPN)))
    }
}

/// Anyone can start a handshake, so only those that get a permit of `slow` have the longer timeout.
async fn finish_handshake<F: Future>(handshake: F, slow: &Semaphore) -> Result<F::Output, Elapsed> {
    let permit = slow.try_acquire();
    timeout(if permit.is_ok() { HANDSHAKE_TIMEOUT } else { CONNECT_TIMEOUT }, handshake).await
}

/// Reaps finished tasks, and waits for one only at the limit. Always waiting would wake the connection's task each time
/// a stream ends.
async fn reap_tasks(tasks: &mut JoinSet<()>) {
    while tasks.try_join_next().is_some() {}
    if tasks.len() >= MAX_CONNECTION_TASKS {
        let _ = tasks.join_next().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_unfinished_handshakes_shorten_the_timeout_of_others() {
        let slow = Semaphore::new(1);
        let handshake = || finish_handshake(tokio::time::sleep(2 * CONNECT_TIMEOUT), &slow);
        let (first, beside_it) = tokio::join!(handshake(), handshake());
        assert!(first.is_ok() && beside_it.is_err());
        assert!(handshake().await.is_ok());
    }
}

//! Opens a stream to a peer: picks a shard and one of its connections, and has one dialled if there is none.
//!
//! quinn's streams are not tied to a runtime, so a stream works even if another thread drives its connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use meshgate_identity::{NodeName, WorkloadCertificate};
use quinn::{ConnectionError, RecvStream, SendStream};
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::timeout;

use crate::liveness::TICK;
use crate::pool::class::Class;
use crate::pool::peers::{Peer, Slot};
use crate::pool::shard::{self, DialRequest, Shard};
use crate::socket::endpoint::CONNECT_TIMEOUT;
use crate::{StreamHeader, StreamName, StreamPrincipal, StreamRefusal, Tunnel, TunnelFailureKind};

/// How long a request waits for a free stream when all connections are full. It allows for several dials, because a burst
/// can need many connections and they are dialled one after another.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum attempts to open a stream. An attempt is repeated when there is no connection or it closes.
const OPEN_ATTEMPTS: usize = 8;

/// A new stream.
pub(crate) struct Opened<'t> {
    /// The shard of its connection.
    pub shard: &'t Shard,
    pub slot: Slot,
    /// The principal's number on the connection.
    pub speaker: u32,
    pub send: SendStream,
    pub receive: RecvStream,
}

impl Tunnel {
    /// Opens a stream on a live connection. One without a header is the node's own, and carries no client's traffic.
    pub(crate) fn open(
        &self,
        node: &NodeName,
        class: Class,
        header: Option<&StreamHeader>,
    ) -> impl Future<Output = Result<Opened<'_>, TunnelFailureKind>> {
        self.reopen(node, class, header, None)
    }

    /// Like [`Tunnel::open`]. `earlier` proves the client's identity if this node has no certificate for it.
    pub(crate) async fn reopen(
        &self,
        node: &NodeName,
        class: Class,
        header: Option<&StreamHeader>,
        earlier: Option<&Arc<WorkloadCertificate>>,
    ) -> Result<Opened<'_>, TunnelFailureKind> {
        let unreachable = |reason: &str| TunnelFailureKind::Unreachable(reason.to_owned());
        let started = Instant::now();
        let peer = self.peer(node).await.ok_or_else(|| unreachable("the node is not a known peer"))?;
        let principal = header.map_or(&StreamPrincipal::Node, |header| &header.speaker);
        let login = header.and_then(|header| header.connection).is_some_and(|connection| connection.login);
        let mut attempts = 0;
        while attempts < OPEN_ATTEMPTS {
            let Some((shard, pool, slot)) = self.slot(&peer, class, login).await else {
                attempts += 1;
                Box::pin(self.connected(&peer, class)).await?;
                continue;
            };
            let links = pool.connections(class);
            if pool.wants_more(class) {
                shard.request(&pool);
            }
            let speaker = self.shared.principal_number(slot.link(), principal, earlier).await?;
            let opened = match slot.link().connection.open_bi().now_or_never() {
                None => Box::pin(wait_for_stream(&slot, pool.grows_beyond(class, links))).await,
                opened => opened,
            };
            match opened {
                Some(Ok((send, receive))) => {
                    if let Some(carriage) = header.and_then(|header| header.carriage.as_ref()) {
                        carriage.record(StreamName { connection: slot.link().name, number: send.id().index() });
                    }
                    self.shared.metrics.streams_opened.inc();
                    self.shared.metrics.stream_open_wait.observe(started.elapsed().as_secs_f64());
                    return Ok(Opened { shard, slot, speaker, send, receive });
                }
                Some(Err(_)) => {
                    attempts += 1;
                    slot.link().close();
                }
                None if started.elapsed() < OPEN_TIMEOUT => {}
                None => return Err(TunnelFailureKind::Refused(StreamRefusal::Overloaded)),
            }
        }
        Err(unreachable("connections to it close as soon as they open"))
    }

    /// Takes a slot in a worker's pool if possible, and otherwise in the main one.
    async fn slot(&self, peer: &Arc<Peer>, class: Class, login: bool) -> Option<(&Shard, Arc<Peer>, Slot)> {
        let workers = self.shared.workers.get().filter(|_| !login);
        if let Some((shard, pool)) = workers.and_then(|workers| shard::choose(workers, peer)) {
            let slot = match pool.slot(class) {
                // Boxed: a dial is rare, and should not enlarge the future of every request.
                None => Box::pin(shard.first_slot(&pool, class)).await,
                slot => slot,
            };
            if let Some(slot) = slot {
                return Some((shard, pool, slot));
            }
        }
        Some((&self.shared.main, Arc::clone(peer), peer.slot(class)?))
    }

    /// Looks up a peer. If the directory has only just listed it, waits for the runner to pick it up.
    pub(crate) async fn peer(&self, node: &NodeName) -> Option<Arc<Peer>> {
        if let Some(peer) = self.shared.peers.get(node) {
            return Some(peer);
        }
        let mut replaced = self.shared.peers.replaced();
        if !self.shared.config.peers.borrow().contains_key(node) {
            return None;
        }
        // The runner may have added it since the first lookup.
        if self.shared.peers.get(node).is_none() {
            let _ = timeout(CONNECT_TIMEOUT, replaced.changed()).await;
        }
        self.shared.peers.get(node)
    }

    /// Waits until the peer has a usable connection of this class, and asks the runner to dial one if needed.
    pub(crate) async fn connected(&self, peer: &Arc<Peer>, class: Class) -> Result<(), TunnelFailureKind> {
        let mut dialled = peer.dialled.subscribe();
        if peer.has_usable(class) {
            return Ok(());
        }
        if let Some(error) = peer.unreachable() {
            return Err(TunnelFailureKind::Unreachable(error));
        }
        // A full queue is harmless: after any request, the runner checks all peers on its next tick.
        if let Err(TrySendError::Closed(_)) = self.shared.main.dial.try_send(DialRequest(peer.clone())) {
            return Err(TunnelFailureKind::Unreachable("the tunnel is closed".into()));
        }
        let reached = async {
            // `peer` owns the sender, so the channel stays open. UDP may fail before TCP is tried.
            while dialled.changed().await.is_ok() && !peer.has_usable(class) && peer.unreachable().is_none() {
                // That dial may have been for another class.
                self.shared.main.request(peer);
            }
        };
        match timeout(CONNECT_TIMEOUT, reached).await {
            Ok(()) if peer.has_usable(class) => Ok(()),
            Ok(()) => Err(TunnelFailureKind::Unreachable(peer.unreachable().unwrap_or_default())),
            Err(_) => Err(TunnelFailureKind::Unreachable(format!("no connection within {CONNECT_TIMEOUT:?}"))),
        }
    }
}

/// Waits for a stream on a full connection. Returns `None` when it is time to choose a connection again.
async fn wait_for_stream(
    slot: &Slot,
    pool_grows: impl Future<Output = ()>,
) -> Option<Result<(SendStream, RecvStream), ConnectionError>> {
    tokio::select! {
        biased;
        // This connection may stay full as long as its streams last, so the choice is made again on each tick.
        opened = timeout(TICK, slot.link().connection.open_bi()) => opened.ok(),
        // Another connection may have a free stream already.
        true = async { slot.link().mark_exhausted() } => None,
        () = pool_grows => None,
    }
}

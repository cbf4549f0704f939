//! Accepts the TCP fallback's connections. One that a worker thread has dialled is passed on to a worker thread here.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::server::{ConnectionServer, MAX_CONNECTIONS};
use crate::TunnelConfig;
use crate::pool::dialler::Dialler;
use crate::socket::endpoint::{CLOSE_TIMEOUT, CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT};
use crate::socket::tcp::Incoming;
use crate::socket::window::Window;

const LOG: &str = "meshgate_tunnel::server";

/// Maximum TCP connections that have not finished their handshakes.
const MAX_HANDSHAKES: usize = 64;
/// Pause after a failed accept, which means a lack of file descriptors or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A connection on its way to the thread that will serve it.
pub(crate) struct Handshake {
    incoming: Incoming,
    permit: OwnedSemaphorePermit,
}

/// The queue of one worker thread.
pub(crate) fn channel() -> (mpsc::Sender<Handshake>, mpsc::Receiver<Handshake>) {
    mpsc::channel(MAX_HANDSHAKES)
}

/// Accepts connections forever.
pub(crate) async fn accept(
    listener: TcpListener,
    dialler: &Dialler,
    serving: &ConnectionServer,
    workers: Arc<[mpsc::Sender<Handshake>]>,
) {
    let room = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let acceptor = serving.streams.metrics.acceptors.add(MAX_CONNECTIONS);
    let mut tasks: JoinSet<()> = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        let Ok((stream, from)) = serving.streams.handover.accept(&listener).await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if tasks.len() >= MAX_CONNECTIONS {
            continue;
        }
        let (dialler, serving, workers) = (dialler.clone(), serving.clone(), Arc::clone(&workers));
        tasks.spawn(acceptor.count(async move {
            let accepted = timeout(CONNECT_TIMEOUT, Incoming::accept(&dialler.tls, stream, from)).await;
            match accepted.unwrap_or_else(|late| Err(late.into())) {
                Ok(incoming) => {
                    if let Some(handshake) = pass_on(Handshake { incoming, permit }, &workers) {
                        serve(handshake, dialler.config, serving).await;
                    }
                }
                Err(error) => tracing::debug!(target: LOG, %from, %error, "incoming tunnel over TCP refused"),
            }
        }));
    }
}

/// Returns the connection if it stays on this thread.
fn pass_on(handshake: Handshake, workers: &[mpsc::Sender<Handshake>]) -> Option<Handshake> {
    match handshake.incoming.worker().and_then(|number| usize::from(number).checked_rem(workers.len())) {
        Some(index) => workers[index].try_send(handshake).err().map(|error| error.into_inner()),
        None => Some(handshake),
    }
}

/// Serves the connections that are passed on to this worker thread, at most `limit` at once.
pub(crate) async fn serve_passed(
    mut passed: mpsc::Receiver<Handshake>,
    config: Arc<TunnelConfig>,
    serving: ConnectionServer,
    limit: usize,
) {
    let acceptor = serving.streams.metrics.acceptors.add(limit);
    let mut tasks: JoinSet<()> = JoinSet::new();
    while let Some(handshake) = passed.recv().await {
        while tasks.try_join_next().is_some() {}
        if tasks.len() < limit {
            tasks.spawn(acceptor.count(serve(handshake, Arc::clone(&config), serving.clone())));
        }
    }
    while tasks.join_next().await.is_some() {}
}

async fn serve(Handshake { incoming, permit }: Handshake, config: Arc<TunnelConfig>, serving: ConnectionServer) {
    let from = incoming.from;
    let accepted = timeout(HANDSHAKE_TIMEOUT, incoming.connection(&config)).await;
    drop(permit);
    match accepted.unwrap_or_else(|late| Err(late.into())) {
        Ok((connection, mut carrier)) => {
            carrier.drive(serving.serve(connection, Window::Small)).await;
            // Let the last packets drain.
            let _ = timeout(CLOSE_TIMEOUT, carrier.carry()).await;
        }
        Err(error) => tracing::debug!(target: LOG, %from, %error, "incoming tunnel over TCP refused"),
    }
}

//! Accepts the connections that are captured inside enrolled pods, and serves them.

use std::collections::HashMap;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use meshgate_ambient::peer::{CapturedPods, PodListeners};
use meshgate_core::snapshot::Protocol;
use meshgate_http::relay::ResetOnDrop;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::accept::Dispatcher;
use super::bound::{Accepted, BoundSocket, PodEntrance, original_destination};
use super::captured::{capture_socket, refuse};
use super::serve;
use super::stats::count;
use super::worker::Worker;
use crate::proxy::Layer4Session;

/// A pod may have one in this many of the process's connections.
const POD_SHARE: usize = 2;

/// Accepts in every enrolled pod of this node, until `stop` is cancelled.
pub(super) async fn accept_in_pods(dispatcher: Arc<Dispatcher>, pods: CapturedPods, stop: CancellationToken) {
    let mut listeners = pods.listeners();
    listeners.mark_changed();
    // Holding the listeners keeps their address, which is the key, from being reused.
    let (mut served, mut accepting) = (HashMap::new(), FuturesUnordered::new());
    let key = |listeners: &Arc<PodListeners>| Arc::as_ptr(listeners).addr();
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some(ended) = accepting.next() => drop(served.remove(&ended)),
            Ok(()) = listeners.changed() => {
                let all = Arc::clone(&listeners.borrow_and_update());
                for listeners in all.iter().filter(|listeners| !listeners.closed.is_cancelled()) {
                    let key = key(listeners);
                    if served.insert(key, Arc::clone(listeners)).is_none() {
                        let serving = serve_pod(Arc::clone(&dispatcher), Arc::clone(listeners), stop.clone());
                        accepting.push(async move {
                            serving.await;
                            key
                        });
                    }
                }
            }
        }
    }
    while accepting.next().await.is_some() {}
}

/// Accepts on one pod's listeners, until they are closed or `stop` is cancelled.
async fn serve_pod(dispatcher: Arc<Dispatcher>, listeners: Arc<PodListeners>, stop: CancellationToken) {
    dispatcher.serve_pod_datagrams(&listeners).await;
    let ended = || async {
        tokio::select! {
            () = listeners.closed.cancelled() => {}
            () = stop.cancelled() => {}
        }
    };
    let room = Semaphore::new((dispatcher.max_connections() / POD_SHARE).min(Semaphore::MAX_PERMITS));
    let entrance = Arc::new(PodEntrance { pod: Arc::clone(&listeners.pod), room });
    let mut accepting = Vec::new();
    for listener in &listeners.sockets.tcp {
        accepting.push(accept_tcp(&dispatcher, &entrance, listener, ended()));
    }
    for error in join_all(accepting).await.into_iter().filter_map(Result::err) {
        tracing::error!(pod = %listeners.pod.key, %error, "cannot accept the pod's connections");
    }
}

async fn accept_tcp(
    dispatcher: &Arc<Dispatcher>,
    pod: &Arc<PodEntrance>,
    listener: &TcpListener,
    ended: impl Future<Output = ()>,
) -> io::Result<()> {
    let bound = Arc::new(BoundSocket { pod: Some(Arc::clone(pod)), ..capture_socket(listener.local_addr()?) });
    let close = async {
        ended.await;
        bound.closing.close();
        Ok(())
    };
    tokio::try_join!(Arc::clone(dispatcher).accept(listener.try_clone()?, Arc::clone(&bound)), close).map(drop)
}

/// Serves a connection that was captured in a pod, until it ends or the pod leaves the mesh.
pub(super) async fn serve_from_pod(worker: Arc<Worker>, entrance: Arc<PodEntrance>, accepted: Accepted) {
    let pod = &entrance.pod;
    let Ok(_permit) = entrance.room.try_acquire() else { return count(&worker.stats.over_limit) };
    // The address is the client's identity from here on, and a pod with NET_RAW can forge it.
    let is_own = pod.addresses.contains(&accepted.client.ip());
    let Some(to) = original_destination(&accepted.stream, accepted.bound.address).filter(|_| is_own) else {
        return refuse(&worker, accepted);
    };
    count(&worker.stats.captured);
    let serving = async {
        if let Some(bound) = worker.frontends.find(&worker.local.context().table, to, accepted.client.ip()) {
            return Box::pin(serve::serve(Arc::clone(&worker), Accepted { bound, ..accepted })).await;
        }
        let Accepted { stream, client, open: _open, .. } = accepted;
        let Ok(mut stream) = serve::prepare(stream).map(ResetOnDrop::new) else { return };
        // Nothing is read first, so the server may speak first.
        let session = Layer4Session::captured(&worker.local, pod, Protocol::Tcp, (client, to)).await;
        if Box::pin(session.splice(&mut stream, |it| Some(it.socket()))).await {
            stream.ended();
        }
    };
    pod.ended.run_until_cancelled(serving).await;
}

//! Accepts the connections that are captured inside enrolled pods, and reads their held packets.

use std::collections::HashMap;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Weak};

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use meshgate_ambient::peer::{CapturedPod, CapturedPods, PodListeners};
use meshgate_runtime::shares::Shares;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::accept::Dispatcher;
use super::bound::{BoundSocket, PodEntrance};
use super::captured::capture_socket;
use super::pod_revocation;

/// A pod may have one in this many of the process's connections.
const POD_SHARE: usize = 2;

/// The entrances that are in use. A pod keeps its own when a new helper replaces its listeners.
#[derive(Default)]
pub(super) struct Entrances(Vec<Weak<PodEntrance>>);

impl Entrances {
    /// The entrance of the pod that a [`SessionOrigin`](crate::proxy::SessionOrigin) names.
    pub(super) fn named(&self, pod: &str) -> Option<Arc<PodEntrance>> {
        let name = pod.split_once('/')?;
        let is_it = |pod: &CapturedPod| (&*pod.key.namespace, &*pod.key.name) == name && !pod.ended.is_cancelled();
        self.0.iter().filter_map(Weak::upgrade).find(|entrance| is_it(&entrance.pod))
    }

    fn of(&mut self, pod: &Arc<CapturedPod>, dispatcher: &Dispatcher, shares: &Arc<Shares>) -> Arc<PodEntrance> {
        self.0.retain(|entrance| entrance.strong_count() > 0);
        if let Some(known) = self.0.iter().filter_map(Weak::upgrade).find(|known| Arc::ptr_eq(&known.pod, pod)) {
            return known;
        }
        let room = Semaphore::new((dispatcher.max_connections() / POD_SHARE).min(Semaphore::MAX_PERMITS));
        let entrance = Arc::new(PodEntrance {
            pod: Arc::clone(pod),
            room: Arc::new(room),
            shares: Arc::clone(shares),
            held: Arc::default(),
            datagrams: Default::default(),
        });
        self.0.push(Arc::downgrade(&entrance));
        entrance
    }
}

/// Accepts in every enrolled pod of this node, until `stop` is cancelled.
pub(super) async fn accept_in_pods(dispatcher: Arc<Dispatcher>, pods: CapturedPods, stop: CancellationToken) {
    let mut listeners = pods.listeners();
    listeners.mark_changed();
    // Holding the listeners keeps their address, which is the key, from being reused.
    let (mut served, mut accepting) = (HashMap::new(), FuturesUnordered::new());
    let key = |listeners: &Arc<PodListeners>| Arc::as_ptr(listeners).addr();
    let shares = Shares::new(dispatcher.max_connections());
    let shared = &dispatcher.shared;
    let mut revoking = std::pin::pin!(pod_revocation::run(Arc::clone(&shared.proxy), shared.table_changed.clone()));
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            never = &mut revoking, if pods.is_enabled() => match never {},
            Some(ended) = accepting.next() => drop(served.remove(&ended)),
            Ok(()) = listeners.changed() => {
                let all = Arc::clone(&listeners.borrow_and_update());
                for listeners in all.iter().filter(|listeners| !listeners.closed.is_cancelled()) {
                    let key = key(listeners);
                    if served.insert(key, Arc::clone(listeners)).is_none() {
                        let entrance = dispatcher.entrances.lock().of(&listeners.pod, &dispatcher, &shares);
                        let serving = serve_pod(Arc::clone(&dispatcher), entrance, Arc::clone(listeners), stop.clone());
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
async fn serve_pod(
    dispatcher: Arc<Dispatcher>,
    entrance: Arc<PodEntrance>,
    listeners: Arc<PodListeners>,
    stop: CancellationToken,
) {
    dispatcher.serve_pod_datagrams(&entrance, &listeners).await;
    let ended = || async {
        tokio::select! {
            () = listeners.closed.cancelled() => {}
            () = stop.cancelled() => {}
        }
    };
    let holding = async {
        let Some(queue) = listeners.pod.queue() else { return Ok(()) };
        tokio::select! {
            biased;
            failed = dispatcher.read_held(&entrance, &queue) => failed,
            () = ended() => Ok(()),
        }
    };
    let mut accepting = Vec::new();
    for listener in &listeners.sockets.tcp {
        accepting.push(accept_tcp(&dispatcher, &entrance, listener, ended()));
    }
    let (accepted, held) = tokio::join!(join_all(accepting), holding);
    for error in accepted.into_iter().chain([held]).filter_map(Result::err) {
        tracing::error!(pod = %listeners.pod.key, %error, "cannot accept the pod's connections");
    }
}

async fn accept_tcp(
    dispatcher: &Arc<Dispatcher>,
    pod: &Arc<PodEntrance>,
    listener: &TcpListener,
    ended: impl Future<Output = ()>,
) -> io::Result<()> {
    meshgate_runtime::memory::sockets::bound_local_listener(listener);
    let bound = Arc::new(BoundSocket { pod: Some(Arc::clone(pod)), ..capture_socket(listener.local_addr()?) });
    let close = async {
        ended.await;
        bound.closing.close();
        Ok(())
    };
    tokio::try_join!(Arc::clone(dispatcher).accept(listener.try_clone()?, Arc::clone(&bound)), close).map(drop)
}

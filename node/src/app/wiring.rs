//! The channels between components, and the threads and small tasks that feed them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream};
use meshgate_config::{Config, base_address};
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{KeyStore, MeshTls, NodeName};
use meshgate_replica::gossip::{GossipHandle, GossipRunner, Members};
use meshgate_replica::replicate::{Applied, BoxedIo, ForwardError, ForwardHandler};
use meshgate_runtime::conn_limit::ConnectionLimiter;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_tunnel::{InboundConnector, TunnelRunner};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{debug, error};

use super::{Tasks, views};
use crate::admin;
use crate::admin::http::Health;
use crate::admin::service::AdminApi;

/// Limits on concurrent replication handshakes, in total and for each source IP. The total also bounds the accept
/// queue, and is large because all peers connect to a new leader at once.
const MAX_HANDSHAKES: usize = 256;
const MAX_HANDSHAKES_EACH: usize = 8;

/// A listener key that no table has needed for this long is forgotten.
const KEY_GRACE: Duration = Duration::from_secs(2);
/// The interval of the search for such keys while no table is applied and the last search found none.
const KEY_IDLE_CHECK: Duration = Duration::from_secs(30);

/// How often, and for how long, a starting peer contacts its seeds.
const INTRODUCE_EVERY: Duration = Duration::from_millis(100);
const INTRODUCE_FOR: Duration = Duration::from_secs(5);

/// How long admin calls may continue after [`Phase::Cut`].
const ADMIN_END: Duration = Duration::from_secs(1);

/// The gossip seeds in directory mode.
pub(super) fn seeds(config: &Config) -> Vec<SocketAddr> {
    let others = config.seeds.iter().filter(|number| Some(**number) != config.number);
    others.map(|number| SocketAddr::new(base_address(*number), config.ports.tunnel)).collect()
}

/// Contacts the seeds repeatedly until another peer is alive. Regular gossip rounds are slower, and a starting peer
/// cannot catch up until it knows whom to follow.
pub(super) async fn introduce(
    cluster: GossipHandle,
    own: NodeName,
    seeds: Vec<SocketAddr>,
    handover: Handover,
    drain: Drain,
) {
    let mut members = cluster.members();
    let heard = async {
        let heard = |members: &Arc<Members>| members.alive().any(|member| member.facts.node != own);
        // Err: gossip is gone.
        let _ = members.wait_for(heard).await;
    };
    let introducing = async {
        handover.active().await;
        let (mut tick, since) = (tokio::time::interval(INTRODUCE_EVERY), tokio::time::Instant::now());
        while since.elapsed() < INTRODUCE_FOR {
            tick.tick().await;
            seeds.iter().for_each(|seed| cluster.introduce(*seed));
        }
    };
    tokio::select! {
        () = heard => {}
        () = introducing => {}
        () = drain.reached(Phase::Cut) => {}
    }
}

/// Forwards admin calls to a handler that is known only after replication was built.
#[derive(Clone, Default)]
pub(super) struct LateForward(Arc<OnceLock<Arc<dyn ForwardHandler>>>);

impl LateForward {
    pub(super) fn set(&self, handler: Arc<dyn ForwardHandler>) {
        // Set once, in `build`; a second handler would be a bug without effect.
        let _ = self.0.set(handler);
    }
}

impl ForwardHandler for LateForward {
    fn forward(&self, peer: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        match self.0.get() {
            Some(handler) => handler.forward(peer, method, body),
            None => Box::pin(async { Err(ForwardError::Unavailable("this peer is starting".to_owned())) }),
        }
    }
}

/// Passes the applied head to the edge, the tunnel and the handover.
pub(super) fn follow_applied(
    tasks: &mut Tasks,
    mut applied: watch::Receiver<Option<Arc<Applied>>>,
    head: watch::Sender<SnapshotId>,
    handover: Handover,
) {
    tasks.spawn_ok("applied head", async move {
        loop {
            let now = applied.borrow_and_update().as_ref().map(|applied| applied.id());
            if let Some(now) = now {
                head.send_replace(now);
                handover.set_version(u128::from(now.epoch) << 64 | u128::from(now.rev));
            }
            if applied.changed().await.is_err() {
                return;
            }
        }
    });
}

/// Accepts replication connections and runs their handshakes concurrently.
pub(super) fn accept(
    tasks: &mut Tasks,
    listener: TcpListener,
    tls: MeshTls,
    handover: Handover,
) -> impl Stream<Item = (BoxedIo, NodeName)> + Send + Unpin + 'static {
    let (ready, connections) = mpsc::channel(MAX_HANDSHAKES);
    // Ends when the server drops the stream.
    tasks.spawn_ok("sync accept", async move {
        let mut handshakes = JoinSet::new();
        let mut seats = ConnectionLimiter::new(MAX_HANDSHAKES_EACH);
        loop {
            let accepted = tokio::select! {
                accepted = handover.accept(&listener), if handshakes.len() < MAX_HANDSHAKES => accepted,
                Some(_) = handshakes.join_next(), if !handshakes.is_empty() => continue,
                () = ready.closed() => return,
            };
            let Ok((stream, from)) = accepted else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let Some(seat) = seats.take(from.ip()) else {
                debug!(%from, "refused: {MAX_HANDSHAKES_EACH} handshakes from this address are in progress");
                continue;
            };
            let (tls, ready) = (tls.clone(), ready.clone());
            handshakes.spawn(async move {
                let _seat = seat;
                match tls.accept(stream).await {
                    // Err: the server is gone.
                    Ok((stream, node)) => drop(ready.send((Box::new(tls.revocable(stream)) as BoxedIo, node)).await),
                    Err(error) => debug!(%from, "a replication connection was refused: {error}"),
                }
            });
        }
    });
    ReceiverStream::new(connections)
}

/// How long a starting reconciler listens for peers before it runs for election.
const LISTEN: Duration = Duration::from_secs(1);

/// Waits until this peer has found another and caught up with it, for at most [`LISTEN`]. A leader continues from its
/// own replica, so that should not be behind the others.
pub(super) async fn informed(
    own: NodeName,
    mut members: watch::Receiver<Arc<Members>>,
    mut applied: watch::Receiver<Option<Arc<Applied>>>,
) {
    let informed = async {
        loop {
            let held = applied.borrow_and_update().as_ref().map_or_else(SnapshotId::default, |applied| applied.id());
            let (heard, newest) = {
                let members = members.borrow_and_update();
                (members.alive().any(|member| member.facts.node != own), views::newest(&members))
            };
            if heard && held >= newest {
                return;
            }
            tokio::select! {
                changed = members.changed() => if changed.is_err() { return },
                changed = applied.changed() => if changed.is_err() { return },
            }
        }
    };
    // A timeout means that no peer supplied a newer head in time.
    let _ = tokio::time::timeout(LISTEN, informed).await;
}

/// Periodically drops listener keys that were fetched for a table that was never applied. Keys that a table used are
/// dropped with that table. If a new head needs a key just as it is dropped, the replica fetches it again.
pub(super) async fn drop_unused_keys(
    keys: Arc<KeyStore>,
    mut applied: watch::Receiver<Option<Arc<Applied>>>,
    drain: Drain,
) {
    let mut unused_before: BTreeSet<[u8; 32]> = BTreeSet::new();
    applied.mark_changed();
    loop {
        let due = async {
            if unused_before.is_empty() {
                let _ = tokio::time::timeout(KEY_IDLE_CHECK, applied.changed()).await;
            }
            tokio::time::sleep(KEY_GRACE).await;
        };
        tokio::select! {
            () = due => {}
            () = drain.reached(Phase::Cut) => return,
        }
        let Some(now) = applied.borrow_and_update().clone() else { continue };
        let needed: BTreeSet<[u8; 32]> = now.table.needed_keys().collect();
        let held: BTreeSet<[u8; 32]> = keys.hashes().into_iter().collect();
        let unused: BTreeSet<[u8; 32]> = held.difference(&needed).copied().collect();
        let dropped: BTreeSet<[u8; 32]> = unused.intersection(&unused_before).copied().collect();
        if !dropped.is_empty() {
            keys.forget(&dropped);
        }
        unused_before = unused;
    }
}

/// Spawns a named thread.
pub(super) fn thread(name: &str, run: impl FnOnce() + Send + 'static) -> anyhow::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(run).with_context(|| format!("cannot start thread {name}"))
}

/// Spawns a thread with its own runtime. If it fails, or ends before the drain, a task in `tasks` fails.
fn with_runtime(
    tasks: &mut Tasks,
    drain: Drain,
    name: &'static str,
    future: impl FnOnce() -> BoxFuture<'static, anyhow::Result<()>> + Send + 'static,
) -> anyhow::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .with_context(|| format!("cannot create the runtime of {name}"))?;
    let (end, ended) = oneshot::channel();
    let pulse = tasks.watchdog.watch(name);
    let handle = thread(name, move || {
        pulse.beat();
        let result = runtime.block_on(async {
            tokio::select! {
                result = future() => result,
                never = pulse.respond() => match never {},
            }
        });
        if let Err(error) = &result {
            error!("{name}: {error:#}");
        }
        // Err: the process is ending.
        let _ = end.send(result);
    })?;
    tasks.spawn(name, async move {
        ended.await.unwrap_or_else(|_| Err(anyhow::anyhow!("its thread panicked")))?;
        anyhow::ensure!(drain.phase() >= Phase::Draining, "its thread ended");
        Ok(())
    });
    Ok(handle)
}

/// Runs the tunnel and the maintenance of its inbound side on their own runtime.
pub(super) fn tunnel_thread(
    tasks: &mut Tasks,
    runner: TunnelRunner,
    host: Arc<dyn InboundConnector>,
    maintenance: impl Future<Output = ()> + Send + 'static,
    drain: Drain,
) -> anyhow::Result<JoinHandle<()>> {
    with_runtime(tasks, drain.clone(), "tunnel", move || {
        Box::pin(async move {
            tokio::select! {
                ended = runner.run(host, drain) => ended.context("the tunnel failed"),
                () = maintenance => Ok(()),
            }
        })
    })
}

/// Runs gossip on its own runtime. A large apply then delays no heartbeat, and a message wakes only one thread.
pub(super) fn gossip_thread(tasks: &mut Tasks, runner: GossipRunner, drain: Drain) -> anyhow::Result<()> {
    // The thread has nothing to finish after the drain, so nobody joins it.
    with_runtime(tasks, drain.clone(), "gossip", move || Box::pin(runner.run(drain).map(Ok))).map(drop)
}

/// Inherits or binds a listener that stays open as long as the process.
pub(super) fn listen(handover: &Handover, address: SocketAddr, what: &str) -> anyhow::Result<std::net::TcpListener> {
    let listener = handover.permanent_socket(address, std::net::TcpListener::bind);
    let listener = listener.with_context(|| format!("cannot listen on {address} ({what})"))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// The listeners of the admin API, and of metrics and health.
pub(super) struct AdminSockets {
    api: std::net::TcpListener,
    metrics: std::net::TcpListener,
    handover: Handover,
}

impl AdminSockets {
    pub(super) fn open(config: &Config, handover: &Handover) -> anyhow::Result<Self> {
        let api = listen(handover, config.admin(), "admin API")?;
        let metrics = listen(handover, config.at(config.ports.metrics), "metrics and health")?;
        Ok(AdminSockets { api, metrics, handover: handover.clone() })
    }
}

/// Admin API, metrics and health have a runtime of their own: they must not disturb the data path.
pub(super) fn admin_thread(
    tasks: &mut Tasks,
    AdminSockets { api, metrics, handover }: AdminSockets,
    services: AdminApi,
    health: Health,
    drain: Drain,
) -> anyhow::Result<JoinHandle<()>> {
    with_runtime(tasks, drain.clone(), "admin", move || {
        Box::pin(async move {
            let (api, metrics) = (TcpListener::from_std(api)?, TcpListener::from_std(metrics)?);
            let health = admin::http::serve_shared(metrics, health, drain.clone(), handover.clone());
            let serving = async {
                let api = services.serve(api, drain.clone(), handover);
                let (served, ()) = tokio::join!(api, health);
                served
            };
            let cut = async {
                drain.reached(Phase::Cut).await;
                tokio::time::sleep(ADMIN_END).await;
            };
            tokio::select! {
                served = serving => served,
                // A call that waits for long must not hold up the end of the process.
                () = cut => Ok(()),
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use meshgate_runtime::drain;
    use meshgate_runtime::watchdog::Watchdog;

    async fn broken(phase: Phase, future: impl Future<Output = anyhow::Result<()>> + Send + 'static) -> Option<String> {
        let (control, drain) = drain::channel();
        control.advance(phase);
        let mut tasks = Tasks { set: JoinSet::new(), watchdog: Watchdog::default() };
        let handle = with_runtime(&mut tasks, drain, "part", move || Box::pin(future)).unwrap();
        let _ = tokio::task::spawn_blocking(move || handle.join()).await.unwrap();
        let error = tokio::time::timeout(Duration::from_millis(200), tasks.first_failure()).await.ok()?;
        Some(format!("{error:#}"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_thread_that_ends_early_breaks_the_process() {
        let failing = async { anyhow::bail!("it failed") };
        assert_eq!(broken(Phase::Serving, failing).await.as_deref(), Some("part: it failed"));
        assert_eq!(broken(Phase::Serving, async { Ok(()) }).await.as_deref(), Some("part: its thread ended"));
        let panicking = async { panic!("on purpose") };
        assert_eq!(broken(Phase::Lead, panicking).await.as_deref(), Some("part: its thread panicked"));
        assert_eq!(broken(Phase::Cut, async { Ok(()) }).await, None);
    }
}

//! Tests of the connection pool, with real connections and manual ticks.

mod large_windows;
mod retired;

use meshgate_identity::{InstanceId, NodeIdentity, RunDir, Workloads};

use super::*;
use crate::liveness::SUSPECT_TICKS;
use crate::pool::class::IDLE_TICKS;
use crate::{Connected, InboundConnector, PodConnection, StreamHeader, StreamRefusal, Tunnel, TunnelConfig};

struct Nobody;

impl InboundConnector for Nobody {
    fn connect(&self, _: &NodeName, _: StreamHeader) -> Connected<Box<dyn PodConnection>> {
        Box::pin(async { Err(StreamRefusal::NotHere) })
    }
}

fn tick(tunnel: &Tunnel) {
    tunnel.shared.tick(&tunnel.shared.peers.all(), false);
}

/// Runs `test` with a tunnel that knows this many peers, and the one of them that runs.
async fn with_peers(peers: usize, test: impl AsyncFnOnce(&Tunnel, Arc<Peer>)) {
    let folder = tempfile::tempdir().unwrap();
    let run = RunDir::open(folder.path().join("run")).unwrap();
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    let directory = watch::channel(Arc::default()).0;
    let [(tunnel, _, near), (_, _, far)] = ["a", "b"].map(|name| {
        let identity = NodeIdentity::issue(&run, name.into(), InstanceId::random()).unwrap();
        let (workloads, reset_secret) = (Workloads::new(run.trust(), None), run.reset_secret(&name.into()));
        let (dial_from, peers) = (listen.ip(), directory.subscribe());
        Tunnel::bind(TunnelConfig { listen, dial_from, identity, workloads, peers, reset_secret }).unwrap()
    });
    let node = NodeName::from("b");
    // The others have the same address, where a handshake would fail for the wrong name.
    let names = (1..peers).map(|number| NodeName::from(format!("other-{number}").as_str())).chain([node.clone()]);
    directory.send_replace(Arc::new(names.map(|name| (name, far.listen())).collect()));
    let asks = async { test(&tunnel, tunnel.peer(&node).await.unwrap()).await };
    let (_control, drain) = meshgate_runtime::drain::channel();
    tokio::select! {
        () = asks => {}
        ended = near.run(Arc::new(Nobody), drain.clone()) => panic!("{ended:?}"),
        ended = far.run(Arc::new(Nobody), drain) => panic!("{ended:?}"),
    }
}

#[tokio::test]
async fn connections_that_nobody_uses_are_closed_but_the_one_for_http() {
    with_peers(1, async |tunnel, peer| {
        let mut slots = Vec::new();
        for class in [Class::Http, Class::Udp, Class::Tcp] {
            drop(peer.slot(class));
            tunnel.connected(&peer, class).await.unwrap();
            slots.extend(peer.slot(class));
        }
        let connections: Vec<Connection> = slots.iter().map(|slot| slot.link().connection.clone()).collect();
        let _in_use = slots.pop();
        drop(slots);
        (0..IDLE_TICKS).for_each(|_| tick(tunnel));
        let open: Vec<bool> = connections.iter().map(|connection| connection.close_reason().is_none()).collect();
        assert_eq!(open, [true, false, true]);
        assert_eq!(peer.demand.classes().collect::<Vec<_>>(), [Class::Http], "it would be dialled again");
    })
    .await;
}

#[tokio::test]
async fn a_large_mesh_has_connections_only_to_the_peers_in_use() {
    with_peers(WATCH_ALL + 1, async |tunnel, peer| {
        let wanted = || tunnel.shared.peers.all().iter().filter(|peer| peer.demand.classes().count() > 0).count();
        assert_eq!(wanted(), 0);
        drop(peer.slot(Class::Http));
        tunnel.connected(&peer, Class::Http).await.unwrap();
        let slot = peer.slot(Class::Http).unwrap();
        let connection = slot.link().connection.clone();
        tick(tunnel);
        (0..IDLE_TICKS).for_each(|_| peer.demand.tick());
        tick(tunnel);
        assert_eq!((wanted(), peer.is_watched()), (1, true), "a stream is still open");
        drop(slot);
        (0..=IDLE_TICKS).for_each(|_| tick(tunnel));
        assert!(connection.close_reason().is_some());
        assert_eq!(wanted(), 0);

        [&peer.udp, &peer.tcp].iter().for_each(|dialling| dialling.failed("it was down".to_owned()));
        tick(tunnel);
        drop(peer.slot(Class::Http));
        tunnel.connected(&peer, Class::Http).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_mesh_that_becomes_large_closes_the_connections_that_never_had_a_stream() {
    with_peers(1, async |tunnel, peer| {
        tunnel.connected(&peer, Class::Http).await.unwrap();
        let connection = peer.links()[0].connection.clone();
        let others = (0..WATCH_ALL).map(|number| NodeName::from(format!("other-{number}").as_str()));
        let directory = others.chain([peer.node.clone()]).map(|node| (node, peer.address)).collect();
        tunnel.shared.peers.replace(&"a".into(), &directory, &tunnel.shared.metrics);
        tick(tunnel);
        assert!(connection.close_reason().is_some());
        assert!(!tunnel.shared.peers.all().iter().any(|peer| peer.needs_ticks()));
    })
    .await;
}

#[tokio::test]
async fn a_connection_that_has_come_back_is_replaced_only_after_a_longer_silence() {
    with_peers(1, async |tunnel, peer| {
        tunnel.connected(&peer, Class::Http).await.unwrap();
        let link = Arc::clone(&peer.links()[0]);
        let dials_after = |ticks| {
            link.set_silent_ticks(ticks);
            peer.udp.in_progress.store(false, Ordering::Relaxed);
            peer.begin_dial(Underlay::Udp).is_some()
        };
        assert_eq!(
            [SILENT_TICKS, 8, 0, SILENT_TICKS, 15, 16].map(dials_after),
            [true, true, false, false, false, true]
        );
    })
    .await;
}

#[tokio::test]
async fn a_worker_does_not_return_to_a_connection_from_before_udp_was_blocked() {
    with_peers(1, async |tunnel, peer| {
        tunnel.connected(&peer, Class::Http).await.unwrap();
        let main = Arc::clone(peer.slot(Class::Http).unwrap().link());
        let add_link = |pool: &Peer, underlay| {
            pool.end_dial((Class::Http, Window::Small), underlay, Ok((main.connection.clone(), Reader::default())));
        };
        let worker = peer.on_worker(0).unwrap();
        add_link(&worker, Underlay::Udp);
        assert!(worker.slot(Class::Http).is_some());

        peer.links.load().iter().for_each(|link| link.silent_ticks.store(SUSPECT_TICKS, Ordering::Relaxed));
        add_link(&peer, Underlay::Tcp);
        add_link(&peer, Underlay::Udp);
        assert_eq!(peer.working_underlay(), Some(Underlay::Udp));
        assert!(worker.slot(Class::Http).is_none(), "the other end may have closed it meanwhile");
    })
    .await;
}

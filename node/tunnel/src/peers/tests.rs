//! Tests of the connection pool, with real connections and manual ticks.

mod retired;

use meshgate_identity::{InstanceId, NodeIdentity, RunDir, Workloads};

use super::*;
use crate::class::IDLE_TICKS;
use crate::{Connected, InboundConnector, PodConnection, StreamHeader, StreamRefusal, Tunnel, TunnelConfig};

struct Nobody;

impl InboundConnector for Nobody {
    fn connect(&self, _: &NodeName, _: StreamHeader) -> Connected<Box<dyn PodConnection>> {
        Box::pin(async { Err(StreamRefusal::NotHere) })
    }
}

#[tokio::test]
async fn connections_that_nobody_uses_are_closed_but_the_one_for_http() {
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
    directory.send_replace(Arc::new(HashMap::from([(node.clone(), far.listen())])));
    let asks = async {
        let peer = tunnel.peer(&node).await.unwrap();
        let mut slots = Vec::new();
        for class in [Class::Http, Class::Udp, Class::Tcp] {
            drop(peer.slot(class));
            tunnel.connected(&peer, class).await.unwrap();
            slots.extend(peer.slot(class));
        }
        let connections: Vec<Connection> = slots.iter().map(|slot| slot.link().connection.clone()).collect();
        let _in_use = slots.pop();
        drop(slots);
        (0..IDLE_TICKS).for_each(|_| tunnel.shared.tick(false));
        let open: Vec<bool> = connections.iter().map(|connection| connection.close_reason().is_none()).collect();
        assert_eq!(open, [true, false, true]);
        assert_eq!(peer.demand.classes().collect::<Vec<_>>(), [Class::Http], "it would be dialled again");
    };
    let (_control, drain) = meshgate_runtime::drain::channel();
    tokio::select! {
        () = asks => {}
        ended = near.run(Arc::new(Nobody), drain.clone()) => panic!("{ended:?}"),
        ended = far.run(Arc::new(Nobody), drain) => panic!("{ended:?}"),
    }
}

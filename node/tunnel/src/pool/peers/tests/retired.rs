//! Tests of connections to a process that hands its sockets to a successor.

use meshgate_runtime::handover::Handover;
use meshgate_testkit::poll::eventually_some;

use super::*;

#[tokio::test]
async fn a_retired_connection_with_only_an_old_tcp_stream_is_replaced_before_the_next_stream() {
    let folder = tempfile::tempdir().unwrap();
    let run = RunDir::open(folder.path().join("run")).unwrap();
    let (any_port, directory) = (SocketAddr::from(([127, 0, 0, 1], 0)), watch::channel(Arc::default()).0);
    let (_control, drain) = meshgate_runtime::drain::channel();
    let start = |name: &str, listen: SocketAddr, handover: Handover| {
        let identity = NodeIdentity::issue(&run, name.into(), InstanceId::random()).unwrap();
        let (workloads, reset_secret) = (Workloads::new(run.trust(), None), run.reset_secret(&name.into()));
        let (dial_from, peers) = (listen.ip(), directory.subscribe());
        let config = TunnelConfig { listen, dial_from, identity, workloads, peers, reset_secret };
        let (tunnel, _, runner) = Tunnel::bind_shared(config, handover).unwrap();
        let address = runner.listen();
        tokio::spawn(runner.run(Arc::new(Nobody), drain.clone()));
        (tunnel, address)
    };
    let start_process_of_b = async |listen| {
        let (handover, coordinator) = Handover::join(&folder.path().join("handover"), 0).await.unwrap();
        let (_, address) = start("b", listen, handover);
        tokio::spawn(coordinator.run(async {}, drain.clone()));
        address
    };
    let (tunnel, _) = start("a", any_port, Handover::default());
    let (node, address) = (NodeName::from("b"), start_process_of_b(any_port).await);
    directory.send_replace(Arc::new(HashMap::from([(node.clone(), address)])));
    let peer = eventually_some("the peer is known", || tunnel.shared.peers.get(&node)).await;
    let stream = eventually_some("a connection for TCP streams is dialled", || peer.slot(Class::Tcp)).await;
    (0..IDLE_TICKS).for_each(|_| peer.demand.tick());
    assert_eq!(peer.demand.classes().collect::<Vec<_>>(), [Class::Http], "the stream has outlived its demand");

    start_process_of_b(address).await;
    eventually_some("the connection is retired", || stream.link().is_retired().then_some(())).await;
    // Taking a slot would cause a dial by itself.
    let current = || peer.links().into_iter().find(|link| link.takes(Class::Tcp) && !link.is_retired());
    eventually_some("the successor is dialled", current).await;
    assert!(!peer.slot(Class::Tcp).unwrap().link().is_retired(), "the next stream goes to the successor");
    assert_eq!(stream.link().connection.close_reason(), None, "the old stream goes on");
}

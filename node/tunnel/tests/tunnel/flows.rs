//! UDP flows that move to another stream.

use bytes::Bytes;
use meshgate_http::relay::Flow;
use meshgate_runtime::migration::Saved;
use meshgate_tunnel::StreamHeader;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::nodes::Mesh;
use crate::{LONG, header};

async fn has_round_trip(flow: &mut dyn Flow, pod: &UdpSocket) -> bool {
    let exchange = async {
        flow.send(Bytes::from_static(b"ping")).await.ok()?;
        let (_, client) = pod.recv_from(&mut [0; 4]).await.ok()?;
        pod.send_to(b"pong", client).await.ok()?;
        flow.receive().await.ok()
    };
    timeout(LONG, exchange).await.ok().flatten().is_some_and(|reply| reply == "pong")
}

#[tokio::test]
async fn a_flow_moves_to_the_stream_that_is_used_and_only_then() {
    let mesh = Mesh::of(&["a", "b"]).await;
    ["a", "b"].iter().for_each(|node| mesh.tunnel(node).set_resume_timeout(LONG));
    let (tunnel, pod) = (mesh.tunnel("a"), UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let header = StreamHeader { endpoint: pod.local_addr().unwrap(), ..header() };
    let mut old = tunnel.flow(&"b".into(), header).await.unwrap();
    let mut saved = Saved::default();
    old.save(&mut saved).unwrap();
    let mut new = tunnel.adopt_flow(&saved).await.unwrap();
    let _delayed_attempt = tunnel.adopt_flow(&saved).await.unwrap();
    assert!(has_round_trip(&mut *old, &pod).await, "replies stay on the old stream");
    assert!(has_round_trip(&mut *new, &pod).await, "the delayed attempt displaces nothing");
}

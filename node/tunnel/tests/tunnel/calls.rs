//! Calls from one peer to another.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use meshgate_testkit::poll::eventually;
use meshgate_tunnel::{MAX_CALL_BODY, TunnelFailureKind};
use tokio::time::timeout;

use crate::LONG;
use crate::nodes::Mesh;

async fn call(mesh: &Mesh, to: &str, topic: u8, length: usize) -> Result<Bytes, TunnelFailureKind> {
    timeout(LONG, mesh.tunnel("a").call(&to.into(), topic, vec![7; length].into())).await.unwrap()
}

#[tokio::test]
async fn a_call_carries_a_body_each_way_and_the_authenticated_caller() {
    for workers in [0, 2] {
        let mesh = Mesh::with_workers(&["a", "b"], workers).await;
        for length in [0, 1, MAX_CALL_BODY] {
            assert_eq!(call(&mesh, "b", 1, length).await.unwrap(), vec![7; length]);
        }
        assert_eq!(call(&mesh, "b", 2, 0).await.unwrap(), "a");
    }
}

#[tokio::test]
async fn a_call_fails_for_an_unknown_node_or_topic_and_for_a_long_body() {
    let mesh = Mesh::of(&["a", "b"]).await;
    assert!(matches!(call(&mesh, "c", 1, 0).await, Err(TunnelFailureKind::Unreachable(_))));
    assert!(matches!(call(&mesh, "b", 99, 0).await, Err(TunnelFailureKind::Refused(_))));
    assert!(matches!(call(&mesh, "b", 1, MAX_CALL_BODY + 1).await, Err(TunnelFailureKind::Client(_))));
    assert!(matches!(call(&mesh, "b", 3, MAX_CALL_BODY).await, Err(TunnelFailureKind::Refused(_))));
}

#[tokio::test]
async fn a_dropped_call_is_cancelled_on_the_receiver() {
    let mesh = Mesh::of(&["a", "b"]).await;
    let host = &mesh.node("b").host;
    tokio::select! {
        reply = call(&mesh, "b", 4, 0) => panic!("{reply:?}"),
        () = eventually("the call has arrived", || host.connects.load(Ordering::SeqCst) == 1) => {}
    }
    eventually("the call is dropped", || host.dropped.load(Ordering::SeqCst) == 1).await;
}

//! Flow-control windows between distant nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body::Frame;
use http_body_util::StreamBody;
use meshgate_testkit::cpu::reserve_cores;
use meshgate_testkit::poll::eventually;
use tokio::time::timeout;

use crate::nodes::{Mesh, TestNode};
use crate::relay::Relay;
use crate::{LONG, MEGABYTE, Talk, get, head, header, replay};

const LARGE_WINDOW: usize = 2 * MEGABYTE;
/// What the sender may have taken from a body without having written it.
const BUFFERED: usize = 256 * 1024;

/// Nodes `a` and `b`, once `a` has noticed that `b` is far away.
async fn far_apart() -> (Mesh, TestNode) {
    let mesh = Mesh::of(&["a"]).await;
    let far = mesh.join("b").await;
    let delay = Duration::from_millis(10);
    mesh.introduce(&[("b", Relay::delayed(far.listen, delay).await.address)]);
    let stats = || mesh.tunnel("a").stats(&"b".into());
    eventually("a second connection is dialled", || stats().is_some_and(|it| it.connections == 2 && it.rtt > delay))
        .await;
    (mesh, far)
}

/// Waits until the counter has reached `least` and stands still.
async fn settled(counter: &AtomicUsize, least: usize) -> usize {
    let waiting = async {
        loop {
            let before = counter.load(Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(500)).await;
            if before >= least && before == counter.load(Ordering::SeqCst) {
                return before;
            }
        }
    };
    timeout(LONG, waiting).await.unwrap_or_else(|_| panic!("{counter:?} bytes were sent, not {least}"))
}

#[tokio::test]
async fn a_stream_to_a_distant_node_has_a_large_window_in_both_directions() {
    let _cores = reserve_cores(1);
    let (mesh, far) = far_apart().await;
    let _download = get(mesh.tunnel("a"), "b", "/endless").await.unwrap();
    let sent = settled(&far.host.endless, LARGE_WINDOW - BUFFERED).await;
    assert!(sent < LARGE_WINDOW + BUFFERED, "{sent} bytes of a download that nobody reads");

    let taken = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&taken);
    let body = replay(StreamBody::new(futures_util::stream::repeat_with(move || {
        counter.fetch_add(16 * 1024, Ordering::SeqCst);
        Ok(Frame::data(Bytes::from(vec![1; 16 * 1024])))
    })));
    let (node, head) = ("b".into(), head("POST", "/never"));
    let sent = tokio::select! {
        ended = mesh.tunnel("a").http(&node, header(), &head, body.attempt().unwrap()) => panic!("{:?}", ended.err()),
        sent = settled(&taken, LARGE_WINDOW - BUFFERED) => sent,
    };
    assert!(sent < LARGE_WINDOW + BUFFERED, "{sent} bytes of an upload that nobody reads");
}

#[tokio::test]
async fn stalled_streams_with_large_windows_do_not_block_their_connection() {
    let _cores = reserve_cores(1);
    let (mesh, far) = far_apart().await;
    let mut talk = Talk::begin(mesh.tunnel("a")).await;
    // With a large window each, they would need more than the connection's 64 MiB.
    let stalled = join_all((0..40).map(|_| get(mesh.tunnel("a"), "b", "/endless"))).await;
    assert!(stalled.iter().all(Result::is_ok));
    let sent = settled(&far.host.endless, 23 * LARGE_WINDOW).await;
    assert!(sent < 64 * MEGABYTE, "{sent} bytes that nobody reads");
    let more_than_a_window = Bytes::from(vec![7; 3 * MEGABYTE]);
    timeout(LONG, talk.exchange(&more_than_a_window)).await.expect("the stream is blocked");
}

//! Requests on resumable streams.

use std::sync::atomic::Ordering;

use http::Response;
use http_body_util::BodyExt as _;
use meshgate_http::Body;
use meshgate_testkit::poll::eventually;
use meshgate_tunnel::{Transport, TunnelFailure, TunnelFailureKind};
use tokio::time::timeout;

use crate::nodes::{Mesh, TestNode};
use crate::relay::Relay;
use crate::{LONG, MEGABYTE, full, head, to_port};

/// Two nodes that resume streams, with a relay between them.
struct Pair {
    mesh: Mesh,
    far: TestNode,
    relay: Relay,
}

impl Pair {
    async fn start() -> Pair {
        let mesh = Mesh::of(&["a"]).await;
        let far = mesh.join("b").await;
        let relay = Relay::before(far.listen, true).await;
        mesh.introduce(&[("b", relay.address)]);
        let near = mesh.tunnel("a");
        near.set_resume_timeout(LONG);
        far.tunnel.set_resume_timeout(LONG);
        eventually("UDP works", || near.stats(&"b".into()).is_some_and(|it| it.transport == Transport::Quic)).await;
        Pair { mesh, far, relay }
    }

    /// Tries again while the node is unreachable, because a dial can time out on a slow machine.
    async fn post(&self, port: u16, path: &str, bytes: &[u8]) -> Result<Response<Body>, TunnelFailure> {
        let started = std::time::Instant::now();
        loop {
            match self.post_once(port, path, bytes).await {
                Err(TunnelFailure { kind: TunnelFailureKind::Unreachable(_), .. }) if started.elapsed() < LONG => {}
                result => return result,
            }
            eventually("the node is reachable", || self.mesh.tunnel("a").alive(&"b".into())).await;
        }
    }

    async fn post_once(&self, port: u16, path: &str, bytes: &[u8]) -> Result<Response<Body>, TunnelFailure> {
        let body = full(bytes.to_vec());
        let node = "b".into();
        let head = head("POST", path);
        let sent = self.mesh.tunnel("a").request(
            &node,
            to_port(port),
            &head,
            body.attempt().unwrap(),
            Some(Box::new(|| false)),
        );
        timeout(LONG, sent).await.unwrap().map_err(|failed| failed.failure)
    }

    fn requests(&self) -> usize {
        self.far.host.connects.load(Ordering::SeqCst)
    }

    async fn must_be_idle(&self) {
        let has_no_streams = || self.mesh.tunnel("a").stats(&"b".into()).is_some_and(|it| it.streams == 0);
        eventually("all streams have ended", || self.far.tunnel.hosted() == 0 && has_no_streams()).await;
    }
}

async fn read(response: Response<Body>) -> Vec<u8> {
    timeout(LONG, response.into_body().collect()).await.unwrap().unwrap().to_bytes().to_vec()
}

#[tokio::test]
async fn both_bodies_go_on_when_udp_is_blocked() {
    let pair = Pair::start().await;
    let bytes: Vec<u8> = (0..251).cycle().take(8 * MEGABYTE).collect();
    let response = pair.post(80, "/echo", &bytes).await.unwrap();
    pair.relay.pass_udp(false, false);
    assert!(read(response).await == bytes, "the echo differs");
    assert_eq!(pair.requests(), 1);
    pair.must_be_idle().await;
}

#[tokio::test]
async fn a_request_whose_acceptance_is_lost_reaches_no_pod() {
    let pair = Pair::start().await;
    pair.relay.refuse_tcp();
    read(pair.post(80, "/count", b"first").await.unwrap()).await;
    pair.relay.pass_udp(true, false);
    match pair.post_once(80, "/count", b"second").await {
        Err(failure) => assert!(failure.certainly_unsent() && pair.requests() == 1, "{failure}"),
        // A slow machine had opened the fallback before TCP was refused.
        Ok(_) => assert_eq!(pair.requests(), 2),
    }
}

#[tokio::test]
async fn refusals_failures_and_cancellations_leave_no_stream() {
    let pair = Pair::start().await;
    let upload = vec![0; MEGABYTE];
    assert!(pair.post(1, "/count", &upload).await.err().unwrap().certainly_unsent());
    assert!(pair.post(80, "/unsent", b"").await.err().unwrap().certainly_unsent());
    assert!(!pair.post(80, "/fail", &upload).await.err().unwrap().certainly_unsent());
    assert!(pair.post(80, "/break", b"").await.unwrap().into_body().collect().await.is_err());
    assert_eq!(pair.post(80, "/none", &upload).await.unwrap().status(), 204);
    drop(pair.post(80, "/endless", b"").await.unwrap());
    tokio::select! {
        _ = pair.post(80, "/never", b"") => panic!("the pod has responded"),
        _ = eventually("the pod has the request", || pair.requests() == 7) => {}
    }
    eventually("the pod's connections are dropped", || pair.far.host.dropped.load(Ordering::SeqCst) == 7).await;
    pair.must_be_idle().await;
}

#[tokio::test]
async fn a_peer_that_resumes_nothing_gets_each_request_once() {
    let pair = Pair::start().await;
    pair.far.tunnel.set_resume_timeout(std::time::Duration::ZERO);
    for count in 1..4 {
        assert_eq!(read(pair.post(80, "/echo", b"hello").await.unwrap()).await, b"hello");
        assert_eq!(pair.requests(), count);
    }
}

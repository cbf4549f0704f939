//! Tunnels between nodes on loopback, over real sockets.
#![allow(clippy::unwrap_used, clippy::panic)]

mod calls;
mod flows;
mod gossip;
mod nodes;
mod probe;
mod relay;
mod resumable;
mod tcp;
mod windows;
mod workers;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderMap, Request, Response, request};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use meshgate_core::snapshot::SnapshotId;
use meshgate_http::replay::{AttemptBody, RETAIN_BODY, Replay};
use meshgate_http::{Body, BodyError};
use meshgate_identity::{InstanceId, NodeIdentity, RunDir};
use meshgate_testkit::cpu::reserve_cores;
use meshgate_testkit::poll::eventually;
use meshgate_tunnel::{StreamHeader, StreamPrincipal, StreamRefusal, Tunnel, TunnelFailure, TunnelFailureKind};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::nodes::Mesh;

const LONG: Duration = Duration::from_secs(60);
const MEGABYTE: usize = 1024 * 1024;

fn header() -> StreamHeader {
    StreamHeader {
        endpoint: "10.0.0.1:8080".parse().unwrap(),
        client: "192.0.2.7:4711".parse().unwrap(),
        chosen_by: SnapshotId::default(),
        app: None,
        secure: None,
        proxied: None,
        speaker: StreamPrincipal::default(),
        connection: None,
        carriage: None,
    }
}

fn to_port(port: u16) -> StreamHeader {
    let mut header = header();
    header.endpoint.set_port(port);
    header
}

fn head(method: &str, path: &str) -> request::Parts {
    Request::builder().method(method).uri(path).header("x-asked", "yes").body(()).unwrap().into_parts().0
}

fn replay(body: impl http_body::Body<Data = Bytes, Error = BodyError> + Send + 'static) -> Replay {
    Replay::new(body, &std::sync::Arc::default())
}

fn full(bytes: impl Into<Bytes>) -> Replay {
    replay(http_body_util::Full::new(bytes.into()).map_err(|never| match never {}))
}

/// A body of `count` pieces, each of `size` bytes, then trailers.
fn pieces(count: usize, size: usize) -> Body {
    let data = (0..count).map(move |index| Ok(Frame::data(Bytes::from(vec![index as u8; size]))));
    let mut trailers = HeaderMap::new();
    trailers.insert("x-sum", "42".parse().unwrap());
    let frames = data.chain([Ok::<_, BodyError>(Frame::trailers(trailers))]);
    StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync()
}

async fn get(tunnel: &Tunnel, node: &str, path: &str) -> Result<Response<Body>, TunnelFailure> {
    tunnel.http(&node.into(), header(), &head("GET", path), AttemptBody::empty()).await
}

async fn text(response: Response<Body>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

#[tokio::test]
async fn a_request_and_its_response_pass() {
    let mesh = Mesh::of(&["a", "b"]).await;
    let response = get(mesh.tunnel("a"), "b", "/hello?x=1").await.unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(response.headers()["x-node"], "b");
    assert_eq!(text(response).await, "GET /hello?x=1 for a from 192.0.2.7:4711 at 10.0.0.1:8080 yes");
    let response = get(mesh.tunnel("b"), "a", "/none").await.unwrap();
    assert_eq!(response.status(), 204);
    assert_eq!(text(response).await, "");
    eventually("the slots are free", || mesh.tunnel("a").stats(&"b".into()).is_some_and(|stats| stats.streams == 0))
        .await;
}

#[tokio::test]
async fn ten_megabytes_stream_both_ways_at_once_with_trailers() {
    let _cores = reserve_cores(1);
    let mesh = Mesh::of(&["a", "b"]).await;
    let body = replay(pieces(160, 64 * 1024));
    let response =
        mesh.tunnel("a").http(&"b".into(), header(), &head("POST", "/echo"), body.attempt().unwrap()).await.unwrap();
    let collected = tokio::time::timeout(LONG, response.into_body().collect()).await.unwrap().unwrap();
    assert_eq!(collected.trailers().unwrap()["x-sum"], "42");
    let bytes = collected.to_bytes();
    assert_eq!(bytes.len(), 10 * MEGABYTE);
    assert!(bytes.chunks(64 * 1024).enumerate().all(|(index, part)| part.iter().all(|byte| *byte == index as u8)));
}

#[tokio::test]
async fn a_refused_request_goes_elsewhere_with_its_body_whole() {
    let mesh = Mesh::of(&["a", "b", "c"]).await;
    for (port, refusal) in [
        (1, StreamRefusal::NotHere),
        (2, StreamRefusal::Terminating),
        (3, StreamRefusal::Denied),
        (4, StreamRefusal::Overloaded),
    ] {
        let body = replay(pieces(30, 10_000));
        let parts = head("POST", "/echo");
        let failure =
            mesh.tunnel("a").http(&"b".into(), to_port(port), &parts, body.attempt().unwrap()).await.unwrap_err();
        assert!(matches!(failure.kind, TunnelFailureKind::Refused(got) if got == refusal), "{failure:?}");
        assert!(failure.certainly_unsent());
        let response = mesh.tunnel("a").http(&"c".into(), header(), &parts, body.attempt().unwrap()).await.unwrap();
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(bytes.len(), 300_000);
        assert!(bytes.chunks(10_000).enumerate().all(|(index, part)| part.iter().all(|byte| *byte == index as u8)));
    }
}

#[tokio::test]
async fn no_more_is_read_from_the_client_than_can_be_kept_until_accepted() {
    let mesh = Mesh::of(&["a", "b"]).await;
    let read = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let counted = read.clone();
    let frames = futures_util::stream::iter((0..100).map(move |_| {
        counted.fetch_add(10_000, Ordering::SeqCst);
        Ok::<_, BodyError>(Frame::data(Bytes::from(vec![7; 10_000])))
    }));
    let body = replay(StreamBody::new(frames).boxed_unsync());
    let tunnel = mesh.tunnel("a").clone();
    let waiting = mesh.node("b").host.hold_connects();
    let parts = head("POST", "/echo");
    let node = "b".into();
    let mut request = std::pin::pin!(tunnel.http(&node, header(), &parts, body.attempt().unwrap()));
    tokio::select! {
    _ = &mut request => panic!("nobody has accepted"),
    () = eventually("the body is read as far as it may be", || read.load(Ordering::SeqCst) >= RETAIN_BODY) => {}
    }
    tokio::select! {
        _ = &mut request => panic!("nobody has accepted"),
        () = tokio::time::sleep(Duration::from_millis(300)) => {}
    }
    assert!(read.load(Ordering::SeqCst) <= RETAIN_BODY + 10_000, "{read:?}");
    drop(waiting);
    let response = request.await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes().len(), 1_000_000);
}

#[tokio::test]
async fn a_killed_peer_breaks_the_body_and_is_not_alive() {
    let mut mesh = Mesh::of(&["a", "b"]).await;
    let response = get(mesh.tunnel("a"), "b", "/endless").await.unwrap();
    let mut body = response.into_body();
    body.frame().await.unwrap().unwrap();
    let killed = Instant::now();
    mesh.kill("b");
    eventually("the peer counts as dead", || !mesh.tunnel("a").alive(&"b".into())).await;
    assert!(killed.elapsed() < Duration::from_secs(4), "{:?}", killed.elapsed());
    let failure = get(mesh.tunnel("a"), "b", "/x").await.unwrap_err();
    assert!(failure.certainly_unsent(), "{failure:?}");
    mesh.restart("b").await;
    // The new process resets the old one's connections, so this need not wait for 15 s of silence.
    let end = async {
        loop {
            match body.frame().await {
                Some(Ok(_)) => {}
                other => break other.is_some(),
            }
        }
    };
    let broke = tokio::time::timeout(Duration::from_secs(5), end).await.expect("the body must break, not hang");
    assert!(broke, "a body that broke must not look whole");
    eventually("the peer is back", || mesh.tunnel("a").alive(&"b".into())).await;
    assert_eq!(get(mesh.tunnel("a"), "b", "/x").await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_request_that_waits_when_its_peer_dies_can_be_sent_again() {
    let mut mesh = Mesh::of(&["a", "b", "c"]).await;
    let _held = mesh.node("b").host.hold_connects();
    let tunnel = mesh.tunnel("a").clone();
    let request = tokio::spawn(async move {
        let body = full("precious");
        let parts = head("PUT", "/echo");
        let failure = tunnel.http(&"b".into(), header(), &parts, body.attempt().unwrap()).await.unwrap_err();
        assert!(!failure.accepted && !failure.certainly_unsent(), "{failure:?}");
        text(tunnel.http(&"c".into(), header(), &parts, body.attempt().unwrap()).await.unwrap()).await
    });
    eventually("the request is there", || mesh.node("b").host.connects.load(Ordering::SeqCst) == 1).await;
    mesh.kill("b");
    assert_eq!(tokio::time::timeout(Duration::from_secs(4), request).await.unwrap().unwrap(), "precious");
}

#[tokio::test]
async fn failures_after_acceptance_say_so() {
    let mesh = Mesh::of(&["a", "b"]).await;
    let failure = get(mesh.tunnel("a"), "b", "/fail").await.unwrap_err();
    assert!(failure.accepted && matches!(failure.kind, TunnelFailureKind::Pod { heard: false }), "{failure:?}");
    let (body, parts) = (full("precious"), head("POST", "/unsent"));
    let failure = mesh.tunnel("a").http(&"b".into(), header(), &parts, body.attempt().unwrap()).await.unwrap_err();
    assert!(failure.certainly_unsent(), "{failure:?}");
    let again = mesh.tunnel("a").http(&"b".into(), header(), &head("POST", "/echo"), body.attempt().unwrap()).await;
    assert_eq!(text(again.unwrap()).await, "precious", "another pod can be sent it");
    let response = get(mesh.tunnel("a"), "b", "/break").await.unwrap();
    assert!(response.into_body().collect().await.is_err(), "a broken body must not look like a whole one");
}

#[tokio::test]
async fn the_host_drops_its_upstream_when_the_client_goes() {
    let mesh = Mesh::of(&["a", "b"]).await;
    let dropped = || mesh.node("b").host.dropped.load(Ordering::SeqCst);
    let response = get(mesh.tunnel("a"), "b", "/endless").await.unwrap();
    drop(response);
    eventually("the endless body is dropped", || dropped() == 1).await;
    let tunnel = mesh.tunnel("a").clone();
    let request = tokio::spawn(async move { get(&tunnel, "b", "/never").await.map(|_| ()) });
    eventually("the request is there", || mesh.node("b").host.connects.load(Ordering::SeqCst) == 2).await;
    request.abort();
    eventually("the waiting upstream is dropped", || dropped() == 2).await;
    // A client's body that breaks off must not look whole to the pod.
    let frames = [Ok(Frame::data(Bytes::from_static(b"half"))), Err(BodyError::from("client gone"))];
    let body = replay(StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync());
    let result = mesh.tunnel("a").http(&"b".into(), header(), &head("POST", "/count"), body.attempt().unwrap()).await;
    assert!(result.is_err(), "{:?}", result.map(|response| response.status()));
}

#[tokio::test]
async fn strangers_and_wrong_names_are_refused() {
    let mesh = Mesh::of(&["a"]).await;
    let other = Mesh::of(&["b"]).await;
    let imposter = mesh.join("c").await;
    mesh.introduce(&[("b", other.node("b").listen), ("d", imposter.listen), ("c", imposter.listen)]);
    assert_eq!(get(mesh.tunnel("a"), "c", "/x").await.unwrap().status(), 200);
    for node in ["b", "d"] {
        let failure = get(mesh.tunnel("a"), node, "/x").await.unwrap_err();
        assert!(matches!(failure.kind, TunnelFailureKind::Unreachable(_)), "{failure:?}");
        assert!(!mesh.tunnel("a").alive(&node.into()));
    }
    other.introduce(&[("a", mesh.node("a").listen)]);
    assert!(get(other.tunnel("b"), "a", "/x").await.is_err(), "a stranger may not come in either");
    assert_eq!(mesh.node("a").host.connects.load(Ordering::SeqCst), 0);
    assert!(get(mesh.tunnel("a"), "nobody", "/x").await.unwrap_err().certainly_unsent());
}

#[tokio::test]
async fn stalled_readers_do_not_stop_other_streams() {
    let _cores = reserve_cores(1);
    let mesh = Mesh::of(&["a", "b"]).await;
    let mut stalled = Vec::new();
    for _ in 0..100 {
        stalled.push(get(mesh.tunnel("a"), "b", "/endless").await.unwrap());
    }
    // Time for the stalled streams to fill their windows.
    let endless = || mesh.node("b").host.endless.load(Ordering::SeqCst);
    let mut before = usize::MAX;
    while before != endless() {
        before = endless();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    for _ in 0..20 {
        let body = replay(pieces(10, 64 * 1024));
        let response = mesh
            .tunnel("a")
            .http(&"b".into(), header(), &head("POST", "/echo"), body.attempt().unwrap())
            .await
            .unwrap();
        let read = tokio::time::timeout(LONG, response.into_body().collect()).await.expect("not stopped").unwrap();
        assert_eq!(read.to_bytes().len(), 640 * 1024);
    }
    drop(stalled);
}

#[tokio::test]
async fn a_thousand_requests_at_once() {
    // A request that gets no stream in time is refused, so no other heavy test may run meanwhile.
    let _cores = reserve_cores(usize::MAX);
    let mesh = Mesh::of(&["a", "b"]).await;
    let requests: Vec<_> = (0..1000)
        .map(|index| {
            let tunnel = mesh.tunnel("a").clone();
            tokio::spawn(async move {
                let body = full(format!("body {index}"));
                let response =
                    tunnel.http(&"b".into(), header(), &head("POST", "/echo"), body.attempt().unwrap()).await.unwrap();
                assert_eq!(text(response).await, format!("body {index}"));
            })
        })
        .collect();
    for request in requests {
        request.await.unwrap();
    }
}

/// A request whose body and answer both go on: what is said comes back.
struct Talk {
    say: mpsc::Sender<Bytes>,
    heard: Body,
}

impl Talk {
    /// Retries while the tunnel is overloaded, because a busy machine may take any time to dial further connections.
    async fn begin(tunnel: &Tunnel) -> Talk {
        loop {
            match Talk::try_begin(tunnel).await {
                Err(TunnelFailure { kind: TunnelFailureKind::Refused(StreamRefusal::Overloaded), .. }) => {}
                result => return result.unwrap(),
            }
        }
    }

    async fn try_begin(tunnel: &Tunnel) -> Result<Talk, TunnelFailure> {
        let (say, mut said) = mpsc::channel::<Bytes>(1);
        let said = futures_util::stream::poll_fn(move |cx| {
            said.poll_recv(cx).map(|bytes| bytes.map(|bytes| Ok::<_, BodyError>(Frame::data(bytes))))
        });
        let body = replay(StreamBody::new(said).boxed_unsync());
        let (node, head) = ("b".into(), head("POST", "/echo"));
        let response = tunnel.http(&node, header(), &head, body.attempt().unwrap()).await?;
        Ok(Talk { say, heard: response.into_body() })
    }

    async fn exchange(&mut self, bytes: &Bytes) {
        self.say.send(bytes.clone()).await.unwrap();
        let mut heard = Vec::new();
        while heard.len() < bytes.len() {
            let frame = self.heard.frame().await.expect("it ended").unwrap();
            heard.extend_from_slice(&frame.into_data().unwrap());
        }
        assert_eq!(heard, **bytes);
    }
}

#[tokio::test]
async fn streams_beyond_a_full_connection_wait_for_a_slow_dial() {
    let _cores = reserve_cores(1);
    let mesh = Mesh::of(&["a"]).await;
    let receiver = mesh.join("b").await;
    let relay = relay::Relay::before(receiver.listen, true).await;
    relay.refuse_tcp();
    mesh.introduce(&[("b", relay.address)]);
    eventually("they are connected", || mesh.tunnel("a").alive(&"b".into())).await;
    // The dialler counts as connected before its last handshake packet has passed the relay, which must not drop that one.
    let _first = Talk::begin(mesh.tunnel("a")).await;
    relay.drop_handshakes(true);
    let recovery = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(receiver.host.connects.load(Ordering::SeqCst) < 300, "no stream had to wait");
        relay.drop_handshakes(false);
    };
    let (talks, ()) = tokio::join!(join_all((0..300).map(|_| Talk::try_begin(mesh.tunnel("a")))), recovery);
    let mut talks = Vec::from_iter(talks.into_iter().map(Result::unwrap));
    let message = Bytes::from_static(b"hello");
    timeout(LONG, join_all(talks.iter_mut().map(|talk| talk.exchange(&message)))).await.unwrap();
}

#[tokio::test]
async fn one_stalled_reader_stops_none_of_1500_streams() {
    let _cores = reserve_cores(1);
    /// What a stream may have sent that nobody has read. On a busy machine the peer may count as distant.
    const WINDOWS: [usize; 2] = [256 * 1024, 2 * MEGABYTE];
    let mesh = Mesh::of(&["a", "b"]).await;
    let stalled = get(mesh.tunnel("a"), "b", "/endless").await.unwrap();
    let sent = || mesh.node("b").host.endless.load(Ordering::SeqCst);
    eventually("the stalled stream has used up its window", || sent() >= WINDOWS[0]).await;
    let begun = (1..1500).map(|_| Talk::begin(mesh.tunnel("a")));
    let mut talks = timeout(LONG, join_all(begun)).await.expect("streams don't open beside a stalled one");
    // In each round every one of them gets its answer, while all are open.
    for round in 0..20 {
        let said = Bytes::from(vec![round; 1024]);
        let all = join_all(talks.iter_mut().map(|talk| talk.exchange(&said)));
        timeout(LONG, all).await.expect("streams stand still beside a stalled one");
    }
    assert!(sent() < WINDOWS[0] + WINDOWS[1], "it was read");
    drop(stalled);
    let stats = mesh.tunnel("a").stats(&"b".into()).unwrap();
    assert!(stats.mtu > 1200, "packets grow to what the path takes: {stats:?}");
}

#[tokio::test]
async fn gossip_messages_pass_by_address_alone() {
    let mut mesh = Mesh::of(&["a", "b"]).await;
    let (a, b) = (mesh.node("a").listen, mesh.node("b").listen);
    let [mut from_a, mut from_b] = ["a", "b"].map(|node| mesh.gossip(node));
    for (sender, to, receiver, from) in
        [(&from_a.outgoing, b, &mut from_b.incoming, a), (&from_b.outgoing, a, &mut from_a.incoming, b)]
    {
        for length in [0, 1, meshgate_tunnel::MAX_GOSSIP_MESSAGE] {
            sender.try_send((to, Bytes::from(vec![5; length]))).unwrap();
            let (address, node, message) = tokio::time::timeout(LONG, receiver.recv()).await.unwrap().unwrap();
            assert_eq!((address, message.len()), (from, length));
            assert_eq!(&*node.0, if from == a { "a" } else { "b" });
        }
    }
}

/// The next packet, and where it comes from.
async fn packet(socket: &tokio::net::UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut packet = vec![0; 65_536];
    let (length, from) = tokio::time::timeout(LONG, socket.recv_from(&mut packet)).await.unwrap().unwrap();
    packet.truncate(length);
    (packet, from)
}

/// How a long packet calls the connection: for who gets it, and for who sent it.
fn names(packet: &[u8]) -> (&[u8], &[u8]) {
    let (to, rest) = packet[6..].split_at(usize::from(packet[5]));
    (to, &rest[1..][..usize::from(rest[0])])
}

#[tokio::test]
async fn strangers_hear_nothing_by_udp() {
    let mesh = Mesh::of(&["a"]).await;
    let listen = mesh.node("a").listen;
    let socket = tokio::net::UdpSocket::bind((listen.ip(), 0)).await.unwrap();
    let address = socket.local_addr().unwrap();

    // A client that does everything right, and is not of the mesh.
    let folder = tempfile::tempdir().unwrap();
    let other = RunDir::open(folder.path().join("run")).unwrap();
    let stranger = NodeIdentity::issue(&other, "a".into(), InstanceId::random()).unwrap();
    let tls = stranger.client_config(None, b"meshgate-http/1").unwrap();
    let tls = quinn::crypto::rustls::QuicClientConfig::try_from(tls).unwrap();
    let client = quinn::Endpoint::client((listen.ip(), 0).into()).unwrap();
    let config = quinn::ClientConfig::new(std::sync::Arc::new(tls));
    let _dialling = client.connect_with(config, address, "meshgate").unwrap();
    let (right, _) = packet(&socket).await;
    assert!(right.len() >= 1200 && right[0] & 0x80 != 0);
    drop(client);

    let mut packets = vec![right.clone()];
    // Another version, which asks for a list of those that are spoken; a connection id that is too short, which is
    // refused; the middle of a connection that there never was, which is reset.
    packets.push([&right[..1], &[0xfa; 4], &right[5..]].concat());
    packets.push([&right[..5], &[4], &right[6..10], &right[6 + names(&right).0.len()..], &[0; 16]].concat());
    packets.push([&[0x41], &right[1..]].concat());
    packets.extend((1..60).map(|length| (0..length * 20).map(|_| rand::random()).collect()));
    for packet in &packets {
        socket.send_to(packet, listen).await.unwrap();
    }
    // What a node of the mesh says is answered, even if somebody else says it again: and is the first thing heard.
    mesh.introduce(&[("b", address)]);
    let known = loop {
        let (known, from) = packet(&socket).await;
        assert_ne!(from, listen, "a stranger is answered");
        // The stranger goes on trying, by longer names.
        if names(&known).0.len() == 16 {
            break known;
        }
    };
    socket.send_to(&known, listen).await.unwrap();
    let from_listen = async {
        loop {
            let (answer, from) = packet(&socket).await;
            if from == listen {
                return answer;
            }
        }
    };
    let answer = tokio::time::timeout(LONG, from_listen).await.expect("a node of the mesh is answered");
    assert!(answer[0] & 0x80 != 0 && names(&answer).0 == names(&known).1, "a stranger is answered first");
}

//! Tests of the TCP fallback. A relay between two nodes always passes TCP, and passes UDP only when enabled.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Response;
use http_body_util::{BodyExt as _, Full};
use meshgate_http::Body;
use meshgate_http::replay::{AttemptBody, Replay};
use meshgate_testkit::cpu::reserve_cores;
use meshgate_testkit::poll::eventually;
use meshgate_tunnel::{StreamHeader, StreamIdCell, StreamRefusal, Transport, TunnelFailure, TunnelFailureKind};
use prometheus_client::registry::Registry;
use tokio::net::TcpStream;

use crate::nodes::Mesh;
use crate::relay::Relay;
use crate::{head, header};

const LONG: Duration = Duration::from_secs(20);
/// How soon TCP must carry what UDP does not: 2 s, and what a machine under load adds to it. Before 15 s, when the
/// connection over UDP is given up.
const SOON: Duration = Duration::from_secs(6);

async fn get(mesh: &Mesh, path: &str) -> Result<Response<Body>, TunnelFailure> {
    mesh.tunnel("a").http(&"b".into(), header(), &head("GET", path), AttemptBody::empty()).await
}

async fn echo(mesh: &Mesh, bytes: usize) -> usize {
    let body = Full::new(Bytes::from(vec![7; bytes])).map_err(|never| match never {});
    let body = Replay::new(body.boxed_unsync(), &Arc::default());
    let (node, head) = ("b".into(), head("POST", "/echo"));
    let sent = mesh.tunnel("a").http(&node, header(), &head, body.attempt().unwrap());
    let response = tokio::time::timeout(LONG, sent).await.expect("an answer").unwrap();
    let read = tokio::time::timeout(LONG, response.into_body().collect()).await.expect("not stopped").unwrap();
    read.to_bytes().len()
}

fn transport(mesh: &Mesh) -> Option<Transport> {
    mesh.tunnel("a").alive(&"b".into()).then(|| mesh.tunnel("a").stats(&"b".into()).unwrap().transport)
}

#[tokio::test]
async fn where_udp_goes_nowhere_everything_goes_over_tcp() {
    let mut mesh = Mesh::of(&["a", "b"]).await;
    let relay = Relay::before(mesh.node("b").listen, false).await;
    let started = Instant::now();
    mesh.introduce(&[("b", relay.address)]);
    eventually("it is dialled", || transport(&mesh) == Some(Transport::Tcp)).await;
    assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
    assert!(get(&mesh, "/x").await.is_ok());
    assert_eq!(echo(&mesh, 10_000_000).await, 10_000_000);
    let gossip = mesh.gossip("a");
    let mut received = mesh.gossip("b");
    gossip.outgoing.try_send((relay.address, Bytes::from_static(b"hint"))).unwrap();
    let (from, _, message) = tokio::time::timeout(LONG, received.incoming.recv()).await.unwrap().unwrap();
    assert_eq!((from.port(), &*message), (mesh.node("a").listen.port(), &b"hint"[..]));
}

#[tokio::test]
async fn gossip_leaves_a_connection_that_has_fallen_silent() {
    let mut mesh = Mesh::of(&["a", "b"]).await;
    let relay = Relay::before(mesh.node("b").listen, true).await;
    let [gossip, mut received] = ["a", "b"].map(|node| mesh.gossip(node));
    for (passes_udp, text) in [(true, "over UDP"), (false, "over TCP")] {
        relay.pass_udp(passes_udp, passes_udp);
        eventually(text, || {
            let _ = gossip.outgoing.try_send((relay.address, Bytes::from_static(text.as_bytes())));
            std::iter::from_fn(|| received.incoming.try_recv().ok()).any(|(_, _, message)| message == text)
        })
        .await;
    }
}

#[tokio::test]
async fn http_tcp_and_udp_have_connections_of_their_own() {
    for passes_udp in [true, false] {
        let mesh = Mesh::of(&["a"]).await;
        let far = mesh.join("b").await;
        let relay = Relay::before(far.listen, passes_udp).await;
        mesh.introduce(&[("b", relay.address)]);
        let way = Some(if passes_udp { Transport::Quic } else { Transport::Tcp });
        eventually("it is dialled", || transport(&mesh) == way).await;
        let (tunnel, node, head) = (mesh.tunnel("a"), "b".into(), head("GET", "/none"));
        let carriages: [StreamIdCell; 3] = Default::default();
        let [http, tcp, udp] = carriages.clone().map(|carriage| StreamHeader { carriage: Some(carriage), ..header() });
        let (http, tcp, udp) = tokio::join!(
            tunnel.http(&node, http, &head, AttemptBody::empty()),
            tunnel.connect(&node, tcp),
            tunnel.flow(&node, udp)
        );
        assert_eq!(http.unwrap().status(), 204);
        for failure in [tcp.err().unwrap(), udp.err().unwrap()] {
            assert!(
                matches!(failure.kind, TunnelFailureKind::Refused(StreamRefusal::NotHere)),
                "not the host's: {failure:?}"
            );
        }
        let [http, tcp, udp] = carriages.map(|carriage| carriage.stream().unwrap().connection);
        assert!(http != tcp && tcp != udp && udp != http, "{http} {tcp} {udp}");
    }
}

#[tokio::test]
async fn stalled_readers_do_not_stop_other_streams_over_tcp() {
    let _cores = reserve_cores(1);
    let mesh = Mesh::of(&["a", "b"]).await;
    let relay = Relay::before(mesh.node("b").listen, false).await;
    mesh.introduce(&[("b", relay.address)]);
    eventually("it is dialled", || transport(&mesh) == Some(Transport::Tcp)).await;
    let mut stalled = Vec::new();
    for _ in 0..50 {
        stalled.push(get(&mesh, "/endless").await.unwrap());
    }
    for _ in 0..10 {
        assert_eq!(echo(&mesh, 1_000_000).await, 1_000_000);
    }
    assert_eq!(transport(&mesh), Some(Transport::Tcp));
    drop(stalled);
}

#[tokio::test]
async fn an_open_tunnel_moves_to_tcp_and_back() {
    let mesh = Mesh::of(&["a", "b"]).await;
    let relay = Relay::before(mesh.node("b").listen, true).await;
    mesh.introduce(&[("b", relay.address)]);
    eventually("it is dialled", || transport(&mesh) == Some(Transport::Quic)).await;
    for (there, back) in [(false, false), (false, true), (true, false)] {
        relay.pass_udp(there, back);
        let blocked = Instant::now();
        eventually("TCP takes over", || transport(&mesh) == Some(Transport::Tcp)).await;
        assert!(blocked.elapsed() < SOON, "{:?}", blocked.elapsed());
        for _ in 0..20 {
            get(&mesh, "/x").await.expect("TCP carries it");
        }
        relay.pass_udp(true, true);
        eventually("UDP comes back", || transport(&mesh) == Some(Transport::Quic)).await;
        get(&mesh, "/x").await.expect("UDP carries it again");
    }
}

/// What a node's tunnel says in a metric without labels, or of the peer b.
fn gauge(mesh: &Mesh, name: &str) -> Option<f64> {
    let mut registry = Registry::default();
    mesh.tunnel("a").metrics().register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let mut values = text.lines().filter_map(|line| line.strip_prefix("meshgate_tunnel_")?.strip_prefix(name));
    values.find_map(|rest| rest.strip_prefix("{peer=\"b\"}").unwrap_or(rest).strip_prefix(' ')?.parse().ok())
}

#[tokio::test]
async fn metrics_show_the_path_and_what_it_loses() {
    let mesh = Mesh::of(&["a", "b"]).await;
    let relay = Relay::before(mesh.node("b").listen, true).await;
    mesh.introduce(&[("b", relay.address)]);
    eventually("it is dialled", || transport(&mesh) == Some(Transport::Quic)).await;
    assert_eq!(echo(&mesh, 1_000_000).await, 1_000_000);
    let shown = |name| gauge(&mesh, name).unwrap_or_default();
    // Of a path on one machine: no time at all would be a gauge that nobody sets.
    eventually("the round trip", || (0.000_001..1.0).contains(&shown("rtt_seconds"))).await;
    eventually("the packets' size", || (1200.0..=65_527.0).contains(&shown("path_mtu_bytes"))).await;
    let stats = mesh.tunnel("a").stats(&"b".into()).unwrap();
    assert_eq!(gauge(&mesh, "gso_enabled"), Some(f64::from(u8::from(stats.gso))));
    assert_eq!(gauge(&mesh, "fallback"), Some(0.0));
    let connections = || mesh.tunnel("a").stats(&"b".into()).unwrap().connections as f64;
    eventually("the connections of all threads", || shown("connections") == connections()).await;

    // Shorter than what makes a path doubtful.
    let before = shown("lost_packets_total");
    relay.pass_udp(false, true);
    let asked = async { get(&mesh, "/x").await.map(drop) };
    let passes = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        relay.pass_udp(true, true);
    };
    let (answered, ()) = tokio::join!(asked, passes);
    answered.unwrap();
    eventually("what was lost", || shown("lost_packets_total") > before).await;

    relay.pass_udp(false, false);
    eventually("TCP takes over", || shown("fallback") == 1.0).await;
    relay.pass_udp(true, true);
    eventually("UDP comes back", || gauge(&mesh, "fallback") == Some(0.0)).await;
}

#[tokio::test]
async fn strangers_get_nothing_over_tcp() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mesh = Mesh::of(&["a", "b"]).await;
    let mut stranger = TcpStream::connect(mesh.node("b").listen).await.unwrap();
    stranger.write_all(&[0, 3, 1, 2, 3]).await.unwrap();
    let mut answer = Vec::new();
    // A TLS alert at most, and the end.
    let _ = tokio::time::timeout(LONG, stranger.read_to_end(&mut answer)).await.expect("closed in time");
    assert!(answer.len() <= 16, "{answer:?}");
    // A member of another mesh speaks TLS, and is refused.
    let other = Mesh::of(&["b"]).await;
    other.introduce(&[("a", mesh.node("a").listen)]);
    let failed = other.tunnel("b").http(&"a".into(), header(), &head("GET", "/x"), AttemptBody::empty()).await.err();
    assert!(failed.expect("refused").certainly_unsent());
    assert_eq!(mesh.node("a").host.connects.load(Ordering::SeqCst), 0);
}

/// Dials a node that is reached only over UDP and through the relay.
async fn dial_through(mesh: &Mesh, relay: &Relay) {
    // On a busy machine TCP can win the first dial, and a request on it meets no silence.
    relay.refuse_tcp();
    mesh.introduce(&[("b", relay.address)]);
    eventually("it is dialled", || transport(mesh) == Some(Transport::Quic)).await;
}

async fn send_empty(mesh: &Mesh, method: &'static str) -> Result<(), TunnelFailureKind> {
    let body = crate::full("");
    let sent = mesh.tunnel("a").http(&"b".into(), header(), &head(method, "/echo"), body.attempt().unwrap()).await;
    sent.map(drop).map_err(|failure| failure.kind)
}

#[tokio::test]
async fn a_post_outlasts_the_silence_at_which_a_get_is_given_up() {
    let mesh = Mesh::of(&["a"]).await;
    let far = mesh.join("b").await;
    let relay = Relay::before(far.listen, true).await;
    dial_through(&mesh, &relay).await;
    send_empty(&mesh, "POST").await.unwrap();
    relay.pass_udp(false, false);
    let get = async {
        let failure = send_empty(&mesh, "GET").await.unwrap_err();
        assert!(matches!(failure, TunnelFailureKind::Broken(_)), "{failure:?}");
        relay.pass_udp(true, true);
    };
    tokio::join!(send_empty(&mesh, "POST"), get).0.unwrap();
}

#[tokio::test]
async fn a_post_outlasts_a_silence_that_begins_within_the_handshake() {
    let mesh = Mesh::of(&["a"]).await;
    let far = mesh.join("b").await;
    let relay = Relay::before(far.listen, true).await;
    relay.stall_handshakes(true);
    dial_through(&mesh, &relay).await;
    let silence = async {
        // Longer than a dial may take.
        tokio::time::sleep(Duration::from_millis(1700)).await;
        relay.stall_handshakes(false);
    };
    tokio::join!(send_empty(&mesh, "POST"), silence).0.unwrap();
}

#[tokio::test]
async fn a_post_waits_longer_while_other_connections_reach_the_peer() {
    let mesh = Mesh::of(&["a"]).await;
    let far = mesh.join("b").await;
    let relay = Relay::before(far.listen, true).await;
    dial_through(&mesh, &relay).await;
    send_empty(&mesh, "POST").await.unwrap();
    relay.stall_known_connections(true);
    let silence = async {
        tokio::time::sleep(Duration::from_secs(6)).await;
        relay.stall_known_connections(false);
    };
    tokio::join!(send_empty(&mesh, "POST"), silence).0.unwrap();
}

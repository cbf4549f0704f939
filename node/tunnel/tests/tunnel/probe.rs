//! Probes of the path to a peer, and the metrics of a peer that fails.

use meshgate_http::replay::AttemptBody;
use meshgate_testkit::poll::eventually;
use meshgate_tunnel::{Transport, TunnelProbe};
use prometheus_client::registry::Registry;

use crate::header;
use crate::nodes::Mesh;
use crate::relay::Relay;

/// The largest packet of the tunnel, which loopback allows.
const FULL: u16 = 6500;

async fn probe_through(largest: u16) -> TunnelProbe {
    let mesh = Mesh::of(&["a", "b"]).await;
    let relay = Relay::before(mesh.node("b").listen, true).await;
    relay.limit_packets(largest.into());
    mesh.introduce(&[("b", relay.address)]);
    mesh.tunnel("a").probe(&"b".into()).await
}

/// The value of one of node a's series.
fn metric(mesh: &Mesh, series: &str) -> Option<u64> {
    let (mut registry, mut text) = (Registry::default(), String::new());
    mesh.tunnel("a").metrics().register(&mut registry);
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    text.lines().find_map(|line| line.strip_prefix("meshgate_tunnel_")?.strip_prefix(series)?.trim().parse().ok())
}

#[tokio::test]
async fn a_healthy_path_carries_packets_of_full_size() {
    let mesh = Mesh::of(&["a", "b"]).await;
    let probe = mesh.tunnel("a").probe(&"b".into()).await;
    assert!(!probe.rtt.is_zero());
    let transport = Some(Transport::Quic);
    assert_eq!(
        probe,
        TunnelProbe {
            problem: None,
            transport,
            packet_bytes: FULL,
            cut_short: false,
            full_bytes: FULL,
            rtt: probe.rtt
        }
    );
}

#[tokio::test]
async fn a_black_hole_shows_as_the_largest_size_that_passes() {
    for largest in [1200, 1372, FULL - 1] {
        let TunnelProbe { problem, transport, packet_bytes, cut_short, full_bytes, .. } = probe_through(largest).await;
        assert_eq!((problem, transport, full_bytes), (None, Some(Transport::Quic), FULL));
        let least = if cut_short { 1200 } else { largest };
        assert!((least..=largest).contains(&packet_bytes), "{packet_bytes} of {largest}");
    }
}

#[tokio::test]
async fn blocked_udp_shows_as_tcp() {
    let TunnelProbe { problem, transport, packet_bytes, full_bytes, rtt, .. } = probe_through(0).await;
    assert_eq!((problem, transport, packet_bytes, full_bytes), (None, Some(Transport::Tcp), 0, FULL));
    assert!(!rtt.is_zero());
}

#[tokio::test]
async fn a_dead_an_unknown_and_a_wrong_peer_are_problems() {
    let mut mesh = Mesh::of(&["a", "b", "c"]).await;
    mesh.kill("b");
    mesh.introduce(&[("not-c", mesh.node("c").listen)]);
    for (node, problem) in [("b", "UDP: no response from"), ("d", "not a known peer"), ("not-c", "; TCP: ")] {
        let probe = mesh.tunnel("a").probe(&node.into()).await;
        assert!(probe.transport.is_none() && probe.problem.as_ref().unwrap().contains(problem), "{probe:?}");
    }
}

#[tokio::test]
async fn a_peers_failures_start_at_zero_and_its_packets_continue_after_a_restart() {
    let mut mesh = Mesh::of(&["a", "b"]).await;
    let failures = |mesh: &Mesh, reason| metric(mesh, &format!(r#"peer_failures_total{{peer="b",reason="{reason}"}}"#));
    let sent = |mesh: &Mesh| metric(mesh, r#"sent_packets_total{peer="b"}"#);
    assert_eq!(["unreachable", "broken", "overloaded"].map(|reason| failures(&mesh, reason)), [Some(0); 3]);
    eventually("packets are counted", || sent(&mesh) > Some(20)).await;

    mesh.kill("b");
    eventually("dials fail", || !mesh.tunnel("a").alive(&"b".into()) && failures(&mesh, "dial") > Some(0)).await;
    let head = http::Request::new(()).into_parts().0;
    assert!(mesh.tunnel("a").http(&"b".into(), header(), &head, AttemptBody::empty()).await.is_err());
    assert_eq!(failures(&mesh, "unreachable"), Some(1));

    let before = sent(&mesh);
    mesh.restart("b").await;
    eventually("the count goes on", || {
        assert!(sent(&mesh) >= before);
        mesh.tunnel("a").alive(&"b".into()) && sent(&mesh) > before
    })
    .await;
    assert_eq!(failures(&mesh, "unreachable"), Some(1));
}

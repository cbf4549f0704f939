//! The bytes that cross zones, between real peers.

use std::io::{Read, Write};
use std::net::{SocketAddr, UdpSocket};

use meshgate_testkit::manifests::{self, Service};

use crate::peer::{Peer, declare};
use crate::support::{TIMEOUT, connect, get, pod};

const EAST: u8 = 229;
const WEST: u8 = 230;
const LISTENERS: &str = "{name: far, port: 18081, protocol: HTTP}, {name: near, port: 18082, protocol: HTTP}, \
    {name: odd, port: 18083, protocol: HTTP}, {name: tcp, port: 18084, protocol: TCP}, \
    {name: udp, port: 18085, protocol: UDP}";

/// A route from a listener to a Service with one endpoint in a zone.
fn route(kind: &str, listener: &str, endpoint: SocketAddr, node: Option<u8>, zone: &str) -> String {
    let service = Service::new("default", listener, kind);
    let slice = service.slice(endpoint, node).replace("{addresses:", &format!("{{zone: {zone:?}, addresses:"));
    manifests::join(&[service.route(Some(listener)), service.manifest(), slice])
}

fn wait_for_bytes(peer: &Peer, zone: &str, protocol: &str, expected: [usize; 2]) {
    let labels = format!("source_zone=\"east\",destination_zone=\"{zone}\",protocol=\"{protocol}\"");
    let counted =
        |direction| peer.metric(&format!("meshgate_cross_zone_bytes_total{{{labels},direction=\"{direction}\"}}"));
    peer.eventually(&format!("{labels} has {expected:?}"), || ["sent", "received"].map(counted) == expected);
}

fn series(node: u8) -> usize {
    let (_, metrics) = get(&format!("127.{node}.0.1:15020"), "/metrics").unwrap();
    metrics.lines().filter(|line| line.starts_with("meshgate_cross_zone_bytes")).count()
}

/// Sends a request, and returns the length of a response whose body is `west`.
fn call(address: &str, request: &str) -> usize {
    let mut stream = connect(address).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"west") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        response.extend(byte);
    }
    response.len()
}

#[test]
fn only_bytes_to_another_zone_are_counted_and_only_by_the_sending_peer() {
    let folder = tempfile::tempdir().unwrap();
    let far = pod(&format!("127.{WEST}.0.11:0"), "west");
    let udp_pod = UdpSocket::bind(format!("127.{WEST}.0.11:0")).unwrap();
    let objects = [
        route("HTTPRoute", "far", far, Some(WEST), "west"),
        route("HTTPRoute", "near", pod(&format!("127.{EAST}.0.11:0"), "east"), None, "east"),
        route("HTTPRoute", "odd", pod(&format!("127.{EAST}.0.12:0"), "odd"), None, "a\"} 1\nb"),
        route("TCPRoute", "tcp", far, Some(WEST), "west"),
        route("UDPRoute", "udp", udp_pod.local_addr().unwrap(), Some(WEST), "west"),
    ];
    declare(folder.path(), LISTENERS, &objects);
    let east = Peer::start(folder.path(), EAST, &[], &format!("seeds: [{WEST}]\nzone: east\n"));
    let west = Peer::start(folder.path(), WEST, &[], &format!("seeds: [{EAST}]\n"));
    for peer in [&east, &west] {
        peer.wait_until_serving();
        peer.eventually("all listeners are open", || connect(&peer.at(18_084)).is_some());
    }

    assert_eq!(get(&east.at(18_082), "/").unwrap().1, "east");
    assert_eq!(get(&west.at(18_081), "/").unwrap().1, "west");
    assert_eq!(get(&east.at(18_083), "/").unwrap().1, "odd");
    wait_for_bytes(&east, "other", "http", [0, 3]);

    let request = "POST / HTTP/1.1\r\nhost: a.test\r\ncontent-length: 6\r\n\r\nhello\n";
    call(&east.at(18_081), request);
    wait_for_bytes(&east, "west", "http", [6, 4]);
    let received = call(&east.at(18_084), request);
    wait_for_bytes(&east, "west", "tcp", [request.len(), received]);

    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    for socket in [&client, &udp_pod] {
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    }
    client.send_to(b"question", east.at(18_085)).unwrap();
    let (_, sender) = udp_pod.recv_from(&mut [0; 16]).unwrap();
    udp_pod.send_to(b"reply", sender).unwrap();
    client.recv(&mut [0; 16]).unwrap();
    // The flow ends with its listener.
    declare(folder.path(), "", &[]);
    wait_for_bytes(&east, "west", "udp", [8, 5]);

    assert_eq!([EAST, WEST].map(series), [8, 0]);
}

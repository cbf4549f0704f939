//! A peer in a network namespace with few ephemeral ports. This process plays the node's other programs.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketType};

use crate::namespace::in_new_namespace;
use crate::peer::{Peer, declare, route};
use crate::support::TIMEOUT;

/// 240 ports, of which the peer may use 210 for TCP and 120 for UDP.
const RANGE: &str = "40000 40239";

/// Runs a test in a new network namespace that has only the ephemeral ports of [`RANGE`].
fn with_few_ports(name: &str, test: impl FnOnce() + Send) {
    in_new_namespace(name, || {
        fs::write("/proc/sys/net/ipv4/ip_local_port_range", RANGE).unwrap();
        // By default, only loopback connections reuse a port that is in TIME_WAIT.
        fs::write("/proc/sys/net/ipv4/tcp_tw_reuse", "0").unwrap();
        test();
    });
}

/// A pod that responds once its client has closed, so that the client's side stays in TIME_WAIT.
fn tcp_pod(address: &str) -> SocketAddr {
    let listener = TcpListener::bind(address).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read_to_end(&mut Vec::new()).and_then(|_| stream.write_all(b"served"));
        }
    });
    address.parse().unwrap()
}

/// Returns whether a connection is served. It comes from a port outside the range, like that of a remote client.
fn call(from: u16, to: &str) -> bool {
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from(([127, 9, 9, 9], from))).unwrap();
    rustix::net::connect(&socket, &to.parse::<SocketAddr>().unwrap()).unwrap();
    let (mut stream, mut response) = (TcpStream::from(socket), String::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.shutdown(Shutdown::Write).and_then(|()| stream.read_to_string(&mut response)).is_ok() && response == "served"
}

fn has_ip_local_port_range() -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    release.split('.').take(2).map(|part| part.parse::<u32>().unwrap()).ge([6, 3])
}

#[test]
#[ignore = "needs root and ip"]
fn tcp_ports_run_out_only_towards_one_destination() {
    with_few_ports("tcp", || {
        let folder = tempfile::tempdir().unwrap();
        let (a, b) = (tcp_pod("127.1.200.1:8080"), tcp_pod("127.1.200.2:8080"));
        let listeners = "{name: a, port: 9001, protocol: TCP}, {name: b, port: 9002, protocol: TCP}";
        declare(folder.path(), listeners, &[route("TCPRoute", "a", a), route("TCPRoute", "b", b)]);
        let peer = Peer::start(folder.path(), 1, &["env"], "");
        peer.wait_until_serving();
        let served = (10_000..10_300).take_while(|port| call(*port, &peer.at(9001))).count();
        assert!((200..=240).contains(&served), "{served}");
        assert!(!call(11_000, &peer.at(9001)));
        assert!((12_000..12_150).all(|port| call(port, &peer.at(9002))), "another pod is not affected");

        TcpStream::connect(tcp_pod("127.0.0.1:8080")).expect("another program can connect");
        if has_ip_local_port_range() {
            TcpListener::bind("0.0.0.0:0").expect("another program can bind a free port");
        }
        assert!(peer.metric(r#"meshgate_upstream_socket_failures_total{reason="no_tcp_ports"}"#) >= 2);
        let logged = peer.logged("no free source port");
        assert!(matches!(&logged[..], [line] if line.contains("destination=127.1.200.1:8080")), "{logged:?}");
    });
}

#[test]
#[ignore = "needs root and ip"]
fn udp_flows_leave_half_of_the_ports_to_other_programs() {
    with_few_ports("udp", || {
        let folder = tempfile::tempdir().unwrap();
        let pod = UdpSocket::bind("127.1.200.1:5353").unwrap();
        // Each listener may have 64 flows whatever the others have, so four of them could take all ports.
        let ports = [9001, 9002, 9003, 9004];
        let listeners = ports.map(|port| format!("{{name: u{port}, port: {port}, protocol: UDP}}")).join(", ");
        let routes = ports.map(|port| route("UDPRoute", &format!("u{port}"), pod.local_addr().unwrap()));
        declare(folder.path(), &listeners, &routes);
        let peer = Peer::start(folder.path(), 1, &["env"], "");
        peer.wait_until_serving();
        assert_eq!(peer.metric(r#"meshgate_limit{resource="udp_sockets"}"#), 120);
        pod.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
        let mut forwarded = 0;
        for (from, port) in (10_000..).zip(ports.into_iter().flat_map(|port| [port; 64])) {
            UdpSocket::bind(("127.9.9.9", from)).unwrap().send_to(b"query", peer.at(port)).unwrap();
            forwarded += usize::from(pod.recv(&mut [0; 8]).is_ok());
        }
        peer.eventually("120 flows are forwarded and the rest refused", || {
            forwarded += usize::from(pod.recv(&mut [0; 8]).is_ok());
            (forwarded, peer.metric(r#"meshgate_upstream_socket_failures_total{reason="no_udp_ports"}"#)) == (120, 136)
        });
        let others = Vec::from_iter((0..240).map_while(|_| UdpSocket::bind("0.0.0.0:0").ok()));
        assert!(others.len() >= 110, "{}", others.len());
        assert_eq!(peer.logged("too many UDP flows").len(), 1);
    });
}

//! A peer that reaches its memory limit.

use std::cell::Cell;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use crate::open_files::{SlowPod, head, send};
use crate::peer::{HTTP, Peer, declare, redirect, route};
use crate::support::{connect, exchange, get};

const TCP: u16 = 18_090;

/// Opens a connection with a request whose large head the peer keeps until the pod responds.
fn large_request(peer: &Peer) -> TcpStream {
    let mut stream = TcpStream::connect(peer.at(HTTP)).unwrap();
    let request = format!("GET / HTTP/1.1\r\nhost: a.test\r\nx-padding: {}\r\n\r\n", "x".repeat(60_000));
    // The peer may have closed the connection.
    let _ = stream.write_all(request.as_bytes());
    stream
}

/// The pod never responds, so whatever has arrived is from the peer.
fn is_refused(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    !stream.peek(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}

/// An HTTP/2 connection whose 100 included streams wait for the pod.
struct BusyConnection {
    socket: TcpStream,
    next_stream: Cell<u32>,
}

impl BusyConnection {
    fn open(peer: &Peer) -> Self {
        let mut socket = connect(&peer.at(HTTP)).unwrap();
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
        let connection = BusyConnection { socket, next_stream: Cell::new(1) };
        (0..100).for_each(|_| connection.get());
        connection
    }

    fn get(&self) {
        let id = self.next_stream.replace(self.next_stream.get() + 2).to_be_bytes();
        (&self.socket).write_all(&[b"\0\0\x0b\x01\x05", &id[..], b"\x82\x86\x84\x01\x06a.test"].concat()).unwrap();
    }

    /// Sends a further request, and returns whether the next bytes hold a RST_STREAM with REFUSED_STREAM.
    fn is_stream_refused(&self) -> bool {
        self.get();
        let mut input = [0; 4096];
        let length = (&self.socket).read(&mut input).unwrap_or(0);
        input[..length].windows(13).any(|frame| matches!(frame, [0, 0, 4, 3, .., 0, 0, 0, 7]))
    }
}

#[test]
fn near_its_memory_limit_a_peer_sheds_new_work_and_recovers() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let pod = SlowPod::start(folder, 171);
    let tcp_pod = TcpListener::bind("127.171.200.2:0").unwrap();
    let listener = format!("{{name: tcp, port: {TCP}, protocol: TCP}}");
    let mut objects =
        vec![route("HTTPRoute", "http", pod.address), route("TCPRoute", "tcp", tcp_pod.local_addr().unwrap())];
    declare(folder, &listener, &objects);
    let peer = Peer::start(folder, 171, &["env"], "memoryLimitBytes: 100000000\nmaxRequestsPerEndpoint: 0\n");
    peer.wait_until_serving();
    peer.eventually("the limit is reported", || peer.metric("meshgate_memory_limit_bytes") == 100_000_000);
    let running = TcpStream::connect(peer.at(HTTP)).unwrap();
    send(&running, "/");
    peer.eventually("the first request reaches the pod", || pod.connections() == 1);
    let busy = BusyConnection::open(&peer);
    peer.eventually("the streams reach the pod", || pod.connections() == 101);

    // Each look adds load until the peer sheds, so none depends on how long the memory stays high.
    let mut clients = Vec::new();
    let mut while_shedding = |what: &str, holds: &dyn Fn() -> bool| {
        peer.eventually(what, || {
            if peer.metric("meshgate_memory_shedding") == 1 {
                return holds();
            }
            let forwarded = pod.connections();
            clients.extend((0..20).map(|_| large_request(&peer)));
            // Otherwise a slow peer builds up a backlog, which takes the few connections that can still get a 503.
            peer.eventually("the requests are forwarded or refused", || {
                pod.connections() >= forwarded + 20 || clients.iter().rev().take(20).any(is_refused)
            });
            false
        });
    };
    while_shedding("a further stream is refused", &|| busy.is_stream_refused());
    assert!(peer.metric("meshgate_client_limits_reached_total{limit=\"stream_share\"}") > 0);
    while_shedding("a request gets 503", &|| {
        let response = connect(&peer.at(HTTP)).and_then(|stream| exchange(stream, "/redirect", ""));
        response
            .is_some_and(|it| ["HTTP/1.1 503", "retry-after: 1", "low_memory:"].iter().all(|part| it.contains(part)))
    });
    while_shedding("a TCP connection is closed", &|| {
        let Some(mut stream) = connect(&peer.at(TCP)) else { return false };
        stream.read(&mut [0]).map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |read| read == 0)
    });
    assert!(peer.is_ready());
    let revision = peer.metric("meshgate_config_applied_rev");
    objects.push(redirect("added"));
    declare(folder, &listener, &objects);
    while_shedding("an edit is applied", &|| peer.metric("meshgate_config_applied_rev") > revision);
    {
        let accepted = pod.accepted.lock();
        let mut first = &accepted[0];
        first.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
    }
    assert!(head(&running).starts_with("HTTP/1.1 200"));

    drop((clients, busy));
    // No request arrives meanwhile, so the allocator does not return its memory by itself.
    peer.eventually("the memory is returned", || {
        pod.accepted.lock().clear();
        peer.metric("meshgate_memory_shedding") == 0 && peer.metric("meshgate_memory_used_bytes") < 75_000_000
    });
    assert_eq!(get(&peer.at(HTTP), "/added").map(|(status, _)| status), Some(302));
    let count = |part| peer.logged(part).len();
    peer.eventually("each change is logged once", || {
        count("memory has recovered") > 0 && count("memory has recovered") == count("memory is near its limit")
    });
}

//! A relay in front of a node, which passes TCP and can drop or delay UDP packets.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quinn_proto::{FixedLengthConnectionIdParser, PartialDecode};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const MAX_PACKET: usize = 65_536;

/// Runs until the test's runtime ends.
pub struct Relay {
    /// The address that leads to the node.
    pub address: SocketAddr,
    to_node: Arc<Direction>,
    from_node: Arc<Direction>,
    tcp: tokio::task::AbortHandle,
}

impl Relay {
    pub async fn before(node: SocketAddr, passes_udp: bool) -> Relay {
        let relay = Relay::delayed(node, Duration::ZERO).await;
        relay.pass_udp(passes_udp, passes_udp);
        relay
    }

    /// Delays packets by `delay` in each direction.
    pub async fn delayed(node: SocketAddr, delay: Duration) -> Relay {
        let (tcp, front) = loop {
            let udp = bind(node);
            // The port may be taken for TCP.
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
                break (tcp, udp);
            }
        };
        let address = tcp.local_addr().unwrap();
        let tcp = tokio::spawn(relay_tcp(tcp, node)).abort_handle();
        let relay = Relay { address, to_node: Direction::start(delay), from_node: Direction::start(delay), tcp };
        tokio::spawn(relay_udp(front, node, relay.to_node.clone(), relay.from_node.clone()));
        relay
    }

    pub fn refuse_tcp(&self) {
        self.tcp.abort();
    }

    pub fn pass_udp(&self, to_node: bool, from_node: bool) {
        self.limit_packets(if to_node { MAX_PACKET } else { 0 });
        self.from_node.max_bytes.store(if from_node { MAX_PACKET } else { 0 }, Ordering::Relaxed);
    }

    /// While set, a dialler can finish its side of a handshake, but the node cannot.
    pub fn stall_handshakes(&self, is_stalled: bool) {
        self.to_node.only_initial.store(is_stalled, Ordering::Relaxed);
    }

    /// While set, only established connections reach the node.
    pub fn drop_handshakes(&self, is_dropped: bool) {
        self.to_node.only_established.store(is_dropped, Ordering::Relaxed);
    }

    /// While set, only new connections reach the node.
    pub fn stall_known_connections(&self, is_stalled: bool) {
        self.to_node.only_new.store(is_stalled, Ordering::Relaxed);
    }

    /// Drops larger packets on their way to the node.
    pub fn limit_packets(&self, max_bytes: usize) {
        self.to_node.max_bytes.store(max_bytes, Ordering::Relaxed);
    }
}

struct Direction {
    max_bytes: AtomicUsize,
    only_initial: AtomicBool,
    only_new: AtomicBool,
    only_established: AtomicBool,
    connection_ids: Mutex<HashSet<Vec<u8>>>,
    queue: mpsc::Sender<Packet>,
}

struct Packet {
    received: Instant,
    bytes: Vec<u8>,
    socket: Arc<UdpSocket>,
    to: SocketAddr,
}

impl Direction {
    fn start(delay: Duration) -> Arc<Direction> {
        let (queue, mut queued) = mpsc::channel::<Packet>(16_384);
        tokio::spawn(async move {
            while let Some(packet) = queued.recv().await {
                if packet.received.elapsed() < delay {
                    sleep_until(packet.received + delay).await;
                }
                let _ = packet.socket.send_to(&packet.bytes, packet.to).await;
            }
        });
        Arc::new(Direction {
            max_bytes: MAX_PACKET.into(),
            only_initial: false.into(),
            only_new: false.into(),
            only_established: false.into(),
            connection_ids: Mutex::default(),
            queue,
        })
    }

    fn send(&self, bytes: &[u8], socket: &Arc<UdpSocket>, to: SocketAddr) {
        if self.only_initial.load(Ordering::Relaxed) && !is_one_initial_packet(bytes) {
            return;
        }
        if let Some(id) = established_connection_id(bytes) {
            if !self.only_new.load(Ordering::Relaxed) {
                self.connection_ids.lock().insert(id.to_vec());
            } else if self.connection_ids.lock().contains(id) {
                return;
            }
        } else if self.only_established.load(Ordering::Relaxed) {
            return;
        }
        if bytes.len() <= self.max_bytes.load(Ordering::Relaxed) {
            let packet = Packet { received: Instant::now(), bytes: bytes.to_vec(), socket: socket.clone(), to };
            let _ = self.queue.try_send(packet);
        }
    }
}

fn established_connection_id(datagram: &[u8]) -> Option<&[u8]> {
    datagram.get(1..9).filter(|_| datagram[0] & 0b1000_0000 == 0)
}

fn is_one_initial_packet(datagram: &[u8]) -> bool {
    let decoded = PartialDecode::new(datagram.into(), &FixedLengthConnectionIdParser::new(0), &[1], true);
    let is_initial = datagram[0] & 0b1011_0000 == 0b1000_0000;
    is_initial && decoded.is_ok_and(|(_, rest)| rest.is_none())
}

/// Binds a free port of the node's IP address.
fn bind(node: SocketAddr) -> Arc<UdpSocket> {
    let socket = std::net::UdpSocket::bind((node.ip(), 0)).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket2::SockRef::from(&socket).set_recv_buffer_size(4 << 20).unwrap();
    Arc::new(UdpSocket::from_std(socket).unwrap())
}

async fn relay_tcp(listener: TcpListener, node: SocketAddr) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut server = TcpStream::connect(node).await.unwrap();
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
    }
}

/// Each thread of a sender dials from its own port, so each gets its own socket towards the node.
async fn relay_udp(front: Arc<UdpSocket>, node: SocketAddr, to_node: Arc<Direction>, from_node: Arc<Direction>) {
    let mut sockets = HashMap::new();
    let mut buffer = vec![0; MAX_PACKET];
    while let Ok((length, client)) = front.recv_from(&mut buffer).await {
        let back = sockets.entry(client).or_insert_with(|| {
            let back = bind(node);
            tokio::spawn(relay_replies(back.clone(), front.clone(), client, from_node.clone()));
            back
        });
        to_node.send(&buffer[..length], back, node);
    }
}

async fn relay_replies(back: Arc<UdpSocket>, front: Arc<UdpSocket>, client: SocketAddr, direction: Arc<Direction>) {
    let mut buffer = vec![0; MAX_PACKET];
    while let Ok(length) = back.recv(&mut buffer).await {
        direction.send(&buffer[..length], &front, client);
    }
}

//! Test support: a pod's network namespace, joined by a veth pair to a second one that plays everything else.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, AsRawFd};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use socket2::{Domain, SockRef, Socket, Type};

use crate::netlink::nftables::counted_packets;
use crate::network::{self, Listeners, NodeRules, PodRules, SocketKind};

/// How long a test waits for something that must happen.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long it waits for something that must not.
const SILENCE: Duration = Duration::from_millis(200);

/// Waits until no other test of this module runs. A child process holds a copy of every socket until it calls `exec`,
/// so one test's shell would keep a socket open that another test has closed.
pub(super) fn exclusive() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The addresses of one family.
#[derive(Clone, Copy)]
pub(super) struct Family {
    pub pod: IpAddr,
    pub node: IpAddr,
    /// Another pod.
    pub other: IpAddr,
    /// In the ranges, but not captured.
    pub dns: IpAddr,
    pub internet: IpAddr,
}

pub(super) fn families() -> [Family; 2] {
    let v4 = ["10.7.0.2", "10.7.0.1", "10.7.0.3", "10.7.0.10", "192.0.2.1"];
    let v6 = ["fd07::2", "fd07::1", "fd07::3", "fd07::10", "2001:db8::1"];
    [v4, v6].map(|texts| {
        let [pod, node, other, dns, internet] = texts.map(|text| text.parse().unwrap());
        Family { pod, node, other, dns, internet }
    })
}

pub(super) fn node_rules() -> NodeRules {
    NodeRules {
        ranges: vec![("10.0.0.0".parse().unwrap(), 8), ("fc00::".parse().unwrap(), 7)],
        bypass: families().map(|family| family.dns).into(),
        node_addresses: families().map(|family| family.node).into(),
    }
}

pub(super) fn strict() -> PodRules {
    PodRules { strict: true, plain_tcp: vec![9090], plain_udp: vec![8125], probe_ports: vec![8081] }
}

/// A network namespace without a name. It ends with its last socket.
pub(super) struct Namespace(File);

impl Namespace {
    #[expect(unsafe_code, reason = "unshare(2) has no safe wrapper")]
    pub(super) fn new() -> Namespace {
        let create = || {
            // SAFETY: the flag changes only this thread's network namespace, and no descriptor table.
            assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNET) }, 0, "{}", io::Error::last_os_error());
            Namespace(File::open("/proc/thread-self/ns/net").unwrap())
        };
        std::thread::spawn(create).join().unwrap()
    }

    pub(super) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            rustix::thread::move_into_link_name_space(self.0.as_fd(), None).unwrap();
            work()
        };
        std::thread::scope(|scope| scope.spawn(inside).join().unwrap())
    }

    pub(super) fn shell(&self, script: &str) -> String {
        let output = self.run(|| Command::new("sh").args(["-ec", script]).output().unwrap());
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a script that adds addresses, and waits until they can be used. Even without duplicate address detection,
    /// the kernel completes an IPv6 address in the background, and `bind` fails until then.
    pub(super) fn add_addresses(&self, script: &str) {
        let wait = r#"for _ in $(seq 500); do
                          [ -z "$(ip -6 addr show tentative)" ] && exit 0
                          sleep 0.02
                      done
                      ip -6 addr show tentative >&2; exit 1"#;
        self.shell(&format!("{script}\n{wait}"));
    }

    /// Adds a veth pair whose other end is `eth0` in `to`.
    pub(super) fn link(&self, name: &str, to: &Namespace) {
        let path = format!("/proc/{}/fd/{}", std::process::id(), to.0.as_raw_fd());
        let no_dad = "echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad";
        to.shell(no_dad);
        self.shell(&format!("{no_dad}; ip link add {name} up type veth peer name eth0 netns {path}"));
        to.shell("ip link set lo up; ip link set eth0 up");
    }

    pub(super) fn listen(&self, at: (IpAddr, u16)) -> TcpListener {
        patient(self.run(|| TcpListener::bind(at).unwrap()))
    }

    pub(super) fn connect(&self, from: IpAddr, to: (IpAddr, u16)) -> io::Result<TcpStream> {
        let socket = self.run(|| Socket::new(Domain::for_address(to.into()), Type::STREAM, None).unwrap());
        join(socket, (from, 0), to).map(TcpStream::from)
    }

    pub(super) fn udp(&self, at: (IpAddr, u16)) -> UdpSocket {
        patient(self.run(|| UdpSocket::bind(at).unwrap()))
    }

    /// Opens one of the peer's sockets.
    pub(super) fn peer<S: From<Socket>>(&self, kind: SocketKind, from: (IpAddr, u16), to: (IpAddr, u16)) -> S {
        join(self.run(|| network::socket(kind, to.0.is_ipv6()).unwrap()), from, to).unwrap().into()
    }
}

pub(super) struct Lab {
    pub pod: Namespace,
    pub outside: Namespace,
    _exclusive: MutexGuard<'static, ()>,
}

impl Lab {
    pub(super) fn new() -> Lab {
        let lab = Lab { _exclusive: exclusive(), pod: Namespace::new(), outside: Namespace::new() };
        lab.outside.link("pod", &lab.pod);
        lab.outside.add_addresses(
            "ip link set lo up
             for host in 1 3 10; do ip addr add 10.7.0.$host/24 dev pod; ip addr add fd07::$host/64 dev pod; done
             ip addr add 192.0.2.1 dev lo; ip addr add 2001:db8::1 dev lo
             nft 'add table inet wire; add chain inet wire seen { type filter hook prerouting priority 0; }
                  add rule inet wire seen iif pod meta l4proto { tcp, udp, icmp } counter
                  add rule inet wire seen iif pod icmpv6 type destination-unreachable counter'",
        );
        lab.pod.add_addresses(
            "echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter
             ip addr add 10.7.0.2/24 dev eth0; ip route add default via 10.7.0.1
             ip addr add fd07::2/64 dev eth0; ip route add default via fd07::1",
        );
        lab
    }

    pub(super) fn apply(&self, pod: &PodRules) {
        self.pod.run(|| network::apply(pod, &node_rules(), true).unwrap());
    }

    /// Applies the rules, and returns the listeners of one family.
    pub(super) fn enroll(&self, pod: &PodRules, family: Family) -> (TcpListener, UdpSocket) {
        self.apply(pod);
        let Listeners { mut tcp, mut udp } = self.pod.run(|| network::listen(&[family.pod]).unwrap());
        assert_eq!((tcp.len(), udp.len()), (1, 1));
        (patient(tcp.remove(0)), patient(udp.remove(0)))
    }

    /// The packets that have left the pod, without neighbor discovery.
    pub(super) fn packets_on_the_wire(&self) -> u64 {
        self.outside.run(|| counted_packets(c"wire", c"seen").unwrap())
    }
}

fn patient<S: AsFd>(socket: S) -> S {
    SockRef::from(&socket).set_nonblocking(false).unwrap();
    SockRef::from(&socket).set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

fn join(socket: Socket, from: (IpAddr, u16), to: (IpAddr, u16)) -> io::Result<Socket> {
    socket.bind(&SocketAddr::from(from).into())?;
    socket.connect_timeout(&SocketAddr::from(to).into(), TIMEOUT)?;
    Ok(patient(socket))
}

/// Sends a byte from `first` to `second`, and one back.
#[track_caller]
pub(super) fn talk(first: &TcpStream, second: &TcpStream) {
    for (mut from, mut to) in [(first, second), (second, first)] {
        from.write_all(b"x").unwrap();
        to.read_exact(&mut [0]).unwrap();
    }
}

/// Sends a datagram, asserts that `to` gets it, and returns the source that `to` saw.
#[track_caller]
pub(super) fn deliver(from: &UdpSocket, address: impl Into<SocketAddr>, to: &UdpSocket) -> SocketAddr {
    // More than the MTU.
    let (sent, mut received) = ([7; 3000], [0; 4000]);
    from.send_to(&sent, address.into()).unwrap();
    let (length, source) = to.recv_from(&mut received).unwrap();
    assert_eq!(received[..length], sent);
    source
}

/// Sends a datagram and one back.
#[track_caller]
pub(super) fn ask(client: &UdpSocket, server: &UdpSocket) {
    let source = deliver(client, server.local_addr().unwrap(), server);
    assert_eq!(source, client.local_addr().unwrap());
    deliver(server, source, client);
}

#[track_caller]
pub(super) fn assert_silent(socket: &UdpSocket) {
    socket.set_read_timeout(Some(SILENCE)).unwrap();
    assert_eq!(socket.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    patient(socket);
}

#[track_caller]
pub(super) fn assert_refused(connected: io::Result<TcpStream>) {
    assert_eq!(connected.unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

/// Asserts that the next byte that `stream` sends gets a reset.
#[track_caller]
pub(super) fn assert_reset(mut stream: &TcpStream) {
    let result = stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0]));
    assert_eq!(result.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

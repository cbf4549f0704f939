//! The socket inside a pod that sends a flow's replies from the flow's original destination.
//!
//! Normally it is a UDP socket that is bound to the destination and connected to the client, so the kernel gives it the
//! flow's later datagrams too. That cannot be bound if the pod itself listens on the destination's port, as the members
//! of a gossip cluster do, or if the port is privileged. A raw socket then sends the replies, and the client's datagrams
//! keep arriving on the listener.

use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr};

use meshgate_ambient::network::SocketKind;
use meshgate_ambient::peer::CapturedPod;
use meshgate_http::relay::datagrams;
use socket2::{SockRef, Socket};
use tokio::net::UdpSocket;

/// The size of a UDP header.
const HEADER: usize = 8;

/// UDP's protocol number.
const UDP: u64 = 17;

/// A flow's socket inside the client's pod.
pub(super) struct ReplySocket {
    kind: Kind,
    client: SocketAddr,
    destination: SocketAddr,
}

enum Kind {
    Udp(UdpSocket),
    Raw(Socket),
}

impl ReplySocket {
    /// Asks the helper for a socket, and sets it up for one flow.
    pub(super) async fn open(pod: &CapturedPod, (client, destination): (SocketAddr, SocketAddr)) -> io::Result<Self> {
        let socket = request(pod, SocketKind::UdpReply, client.is_ipv6()).await?;
        match Self::udp(socket, client, destination) {
            Err(error) if matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) => {}
            opened => return opened,
        }
        let socket = request(pod, SocketKind::UdpRawReply, client.is_ipv6()).await?;
        // Not connected, or it would get the ICMP errors of all flows between these two addresses.
        socket.bind(&SocketAddr::new(destination.ip(), 0).into())?;
        Ok(ReplySocket { kind: Kind::Raw(socket), client, destination })
    }

    fn udp(socket: Socket, client: SocketAddr, destination: SocketAddr) -> io::Result<Self> {
        // Each client of a destination has a socket with this address.
        socket.set_reuse_address(true)?;
        socket.bind(&destination.into())?;
        socket.connect(&client.into())?;
        Ok(ReplySocket { kind: Kind::Udp(UdpSocket::from_std(socket.into())?), client, destination })
    }

    /// Sends a reply to the client without waiting.
    pub(super) fn send(&self, payload: &[u8]) -> io::Result<usize> {
        match &self.kind {
            // tokio's `try_send` would refuse until the runtime has polled the new socket.
            Kind::Udp(socket) => SockRef::from(socket).send(payload),
            Kind::Raw(socket) => {
                let header = header(self.destination, self.client, payload).ok_or(ErrorKind::InvalidInput)?;
                let parts = [IoSlice::new(header.as_flattened()), IoSlice::new(payload)];
                socket.send_to_vectored(&parts, &SocketAddr::new(self.client.ip(), 0).into())
            }
        }
    }

    /// Waits until a datagram may have arrived.
    pub(super) async fn readable(&self) {
        match &self.kind {
            // An error only says that a reply found the client's port closed. It is taken, or it would fail a `send`.
            Kind::Udp(socket) => drop(datagrams(socket).await),
            Kind::Raw(_) => std::future::pending().await,
        }
    }

    /// Reads one datagram without waiting, and returns it if it is the client's.
    ///
    /// Between `bind` and `connect` the socket accepts any sender. TPROXY passes over it then, so the captured datagrams
    /// of other clients go to the listener, but whatever else reached it must not enter this flow.
    pub(super) fn receive<'a>(&self, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
        let Kind::Udp(socket) = &self.kind else { return None };
        let (length, sender) = socket.try_recv_from(buffer).ok()?;
        buffer.get(..length).filter(|_| (sender.ip(), sender.port()) == (self.client.ip(), self.client.port()))
    }
}

async fn request(pod: &CapturedPod, kind: SocketKind, ipv6: bool) -> io::Result<Socket> {
    let socket = pod.socket(kind, ipv6).await?;
    if meshgate_runtime::limits::get().is_reserved(&socket) {
        return Err(io::Error::from_raw_os_error(libc::EMFILE));
    }
    Ok(socket)
}

/// Builds the four fields of a UDP header (RFC 768). Returns `None` if the payload is too long.
fn header(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Option<[[u8; 2]; 4]> {
    let length = u16::try_from(HEADER + payload.len()).ok()?;
    let of_ip = |ip| match ip {
        IpAddr::V4(ip) => sum_of_words(&ip.octets()),
        IpAddr::V6(ip) => sum_of_words(&ip.octets()),
    };
    let pseudo_header = of_ip(from.ip()) + of_ip(to.ip()) + UDP + u64::from(length);
    let sum = pseudo_header + u64::from(from.port()) + u64::from(to.port()) + u64::from(length) + sum_of_words(payload);
    // The remainder is the ones' complement sum. The checksum is never 0, which would mean that there is none.
    let checksum = !u16::try_from(sum % 0xffff).ok()?;
    Some([from.port(), to.port(), length, checksum].map(u16::to_be_bytes))
}

/// Adds up big-endian 16-bit words. An odd last byte is padded with zero.
fn sum_of_words(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<2>();
    let last = rest.first().map(|byte| [*byte, 0]);
    words.iter().copied().chain(last).map(|word| u64::from(u16::from_be_bytes(word))).sum()
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Type};

    use super::*;

    fn unbound() -> Socket {
        Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), None).unwrap()
    }

    async fn client() -> (UdpSocket, SocketAddr) {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    fn local_address(reply: &ReplySocket) -> SocketAddr {
        let Kind::Udp(socket) = &reply.kind else { panic!("a raw socket") };
        socket.local_addr().unwrap()
    }

    async fn next(reply: &ReplySocket) -> Option<Vec<u8>> {
        reply.readable().await;
        reply.receive(&mut [0; 16]).map(<[u8]>::to_vec)
    }

    #[tokio::test]
    async fn two_clients_of_one_destination_have_a_socket_each() {
        let (one, two) = (client().await, client().await);
        let first = ReplySocket::udp(unbound(), one.1, "127.0.0.2:0".parse().unwrap()).unwrap();
        let destination = local_address(&first);
        let second = ReplySocket::udp(unbound(), two.1, destination).unwrap();
        for (client, reply, text) in [(&one.0, &first, b"one"), (&two.0, &second, b"two")] {
            reply.send(text).unwrap();
            let mut buffer = [0; 3];
            assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (3, destination));
            assert_eq!(&buffer, text);
            client.send_to(text, destination).await.unwrap();
            assert_eq!(next(reply).await, Some(text.to_vec()));
        }
    }

    #[tokio::test]
    async fn what_another_sender_got_in_before_connect_is_left_out() {
        let ((own, address), (other, _)) = (client().await, client().await);
        let socket = UdpSocket::bind("127.0.0.2:0").await.unwrap();
        let destination = socket.local_addr().unwrap();
        other.send_to(b"other", destination).await.unwrap();
        socket.readable().await.unwrap();
        socket.connect(address).await.unwrap();
        own.send_to(b"own", destination).await.unwrap();
        let reply = ReplySocket { kind: Kind::Udp(socket), client: address, destination };
        assert_eq!([next(&reply).await, next(&reply).await], [None, Some(b"own".to_vec())]);
    }

    #[test]
    fn a_header_is_the_one_that_linux_accepts() {
        for (from, to, expected) in
            [("10.96.0.10:53", "10.0.0.2:4000", 0x97c1), ("[fd00::3]:53", "[fd00::2]:4000", 0xb226)]
        {
            let (from, to) = (from.parse().unwrap(), to.parse().unwrap());
            assert_eq!(header(from, to, b"hello"), Some([53, 4000, 13, expected].map(u16::to_be_bytes)));
            assert_eq!(header(from, to, &vec![0; 65_528]), None);
        }
    }
}

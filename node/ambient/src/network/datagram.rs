//! Sends UDP datagrams with any source through a raw socket, so that a flow takes no port in the pod.

use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr};

use etherparse::checksum::Sum16BitWords;
use etherparse::{IpNumber, UdpHeader};
use meshgate_runtime::ip_fields::IpFields;
use socket2::{MsgHdr, SockAddr, Socket};

use crate::cni::plugin::teardown::FLUSH_QUERY;

/// The two ends of a UDP flow, as seen in a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct FlowEnds {
    /// The end in the pod or its guest.
    pub local: SocketAddr,
    /// The other end.
    pub remote: SocketAddr,
}

impl FlowEnds {
    /// Pairs two addresses of one family.
    pub fn new(local: SocketAddr, remote: SocketAddr) -> FlowEnds {
        FlowEnds { local, remote }
    }

    /// Sends a datagram from the remote end to the local one, through a transparent raw UDP socket.
    ///
    /// # Errors
    /// The payload is too long, or the kernel has dropped it.
    pub fn send_in(&self, socket: &Socket, ip: IpFields, payload: &[u8]) -> io::Result<()> {
        send(socket, self.remote, self.local, ip, payload)
    }
}

/// Whether a datagram from a pod's listener is the CNI plugin's question if the pod's flows hold no more datagrams.
pub fn is_flush_query(ends: FlowEnds, payload: &[u8]) -> bool {
    payload == FLUSH_QUERY && ends.remote.ip().is_loopback() && ends.local.ip().is_loopback()
}

/// The kernel adds the IP header, and fragments the packet if necessary.
pub(super) fn send(socket: &Socket, from: SocketAddr, to: SocketAddr, ip: IpFields, payload: &[u8]) -> io::Result<()> {
    let header = header(from, to, payload).ok_or(ErrorKind::InvalidInput)?.to_bytes();
    let parts = [IoSlice::new(&header), IoSlice::new(payload)];
    let address = SockAddr::from(SocketAddr::new(to.ip(), 0));
    let control = control_messages(from.ip(), ip);
    socket.sendmsg(&MsgHdr::new().with_addr(&address).with_buffers(&parts).with_control(&control), 0).map(drop)
}

fn header(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Option<UdpHeader> {
    let header = UdpHeader::without_ipv4_checksum(from.port(), to.port(), payload.len()).ok()?;
    let addresses = [from.ip(), to.ip()].into_iter().fold(Sum16BitWords::new(), |sum, address| match address {
        IpAddr::V4(address) => sum.add_slice(&address.octets()),
        IpAddr::V6(address) => sum.add_slice(&address.octets()),
    });
    let pseudo_header = addresses.add_2bytes([0, IpNumber::UDP.0]).add_2bytes(header.length.to_be_bytes());
    let sum = pseudo_header.add_slice(&header.to_bytes()).add_slice(payload);
    Some(UdpHeader { checksum: sum.to_ones_complement_with_no_zero().to_be(), ..header })
}

fn control_messages(source: IpAddr, ip: IpFields) -> Vec<u8> {
    const ANY: &[u8] = &[0; 4];
    let level = if source.is_ipv4() { libc::SOL_IP } else { libc::SOL_IPV6 };
    let mut control = Vec::with_capacity(96);
    let mut push = |kind: libc::c_int, parts: &[&[u8]]| {
        let length = size_of::<libc::cmsghdr>() + parts.iter().map(|part| part.len()).sum::<usize>();
        control.extend(length.to_ne_bytes());
        control.extend([level, kind].map(libc::c_int::to_ne_bytes).as_flattened());
        parts.iter().for_each(|part| control.extend_from_slice(part));
        control.resize(control.len().next_multiple_of(size_of::<usize>()), 0);
    };
    let [ttl, tos] = [ip.ttl, ip.tos].map(|value| libc::c_int::from(value).to_ne_bytes());
    match source {
        IpAddr::V4(source) => {
            push(libc::IP_PKTINFO, &[ANY, &source.octets(), ANY]);
            push(libc::IP_TTL, &[&ttl]);
            push(libc::IP_TOS, &[&tos]);
        }
        IpAddr::V6(source) => {
            push(libc::IPV6_PKTINFO, &[&source.octets(), ANY]);
            push(libc::IPV6_HOPLIMIT, &[&ttl]);
            push(libc::IPV6_TCLASS, &[&tos]);
        }
    }
    control
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_has_the_checksum_that_linux_accepts() {
        for (from, to, expected) in
            [("10.96.0.10:53", "10.0.0.2:4000", 0x97c1), ("[fd00::3]:53", "[fd00::2]:4000", 0xb226)]
        {
            let [from, to] = [from, to].map(|end| end.parse().unwrap());
            assert_eq!(header(from, to, b"hello").unwrap().checksum, expected);
            assert_eq!(header(from, to, &vec![0; 65_528]), None);
        }
    }
}

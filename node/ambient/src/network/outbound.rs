//! Tells which TCP connections a pod has opened itself.
//!
//! The kernel does not record the direction. But its count of acknowledged bytes includes the SYN only at the end that
//! called `connect`, so there the count is one more than the data explains.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};

use netlink_bindings::inet_diag::{Msg, OpTcpDiagDump, ReqV2, Request, TcpInfo, TcpState};
use netlink_bindings::traits::NetlinkRequest;
use rustix::net::netlink::SOCK_DIAG;

use crate::netlink::dump;

/// The counters of a busy connection can change while the kernel reads them, so they are read up to this often.
pub(super) const ATTEMPTS: usize = 8;

/// The bit for `INET_DIAG_INFO` in a request.
const WITH_TCP_INFO: u8 = 1 << 1;

/// `TCPI_OPT_SYN_DATA`. With TCP Fast Open, the server counts the SYN too.
const FAST_OPEN: u8 = 32;

/// Identifies a connection within a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ends {
    pub local_port: u16,
    pub remote: SocketAddr,
}

/// The connections that a pod is known to have opened. They are remembered, because the counters no longer tell once
/// the pod's rules have held a segment.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    known: BTreeSet<Ends>,
    /// Whether this process has written strict rules, so that the pod accepts no further plain connections.
    pub(super) has_written_strict: bool,
}

impl Outbound {
    pub(super) fn contains(&self, ends: &Ends) -> bool {
        self.known.contains(ends)
    }

    /// Replaces the set by those of `open` that are outbound for certain.
    pub(super) fn update(&mut self, mut open: BTreeSet<Ends>) {
        self.known.retain(|ends| open.remove(ends));
        // An ACK between the kernel's two readings can look like the SYN, so one such result is not enough.
        let mut likely = BTreeSet::new();
        for _ in 0..ATTEMPTS {
            if open.is_empty() {
                return;
            }
            let mut decide = |socket: &Msg, counted_syns: Option<i32>| match (ends_of(socket), counted_syns) {
                (ends, Some(0)) => drop(open.remove(&ends)),
                (ends, Some(1)) if !likely.insert(ends) && open.remove(&ends) => drop(self.known.insert(ends)),
                _ => {}
            };
            // A kernel without IPv6 fails only the second.
            if let [Err(error), _] = [libc::AF_INET, libc::AF_INET6].map(|family| read_sockets(family, &mut decide)) {
                return tracing::warn!("a strict pod's plain connections end, because tcp_diag is missing: {error}");
            }
        }
        // A remote port that the pod has dialled is a server's.
        let servers = BTreeSet::from_iter(self.known.iter().map(|ends| ends.remote));
        self.known.extend(open.into_iter().filter(|ends| servers.contains(&ends.remote)));
    }
}

/// Visits each listener and connection, with its [`counted_syns`].
pub(super) fn read_sockets(family: i32, mut visit: impl FnMut(&Msg, Option<i32>)) -> io::Result<()> {
    let states = !(1 << TcpState::TimeWait as u32 | 1 << TcpState::BoundInactive as u32);
    let header =
        ReqV2 { family: family as u8, protocol: libc::IPPROTO_TCP as u8, ext: WITH_TCP_INFO, states, ..ReqV2::new() };
    dump(Some(SOCK_DIAG), &Request::new().op_tcp_diag_dump(&header), |reply| {
        let (socket, attributes) = OpTcpDiagDump::decode_reply(reply);
        // Without counters it has been closed, and nothing can be read from it.
        visit(&socket, attributes.get_tcp_info().map_or(Some(1), |info| counted_syns(&socket, &info)));
    })
}

pub(super) fn ends_of(socket: &Msg) -> Ends {
    let remote = SocketAddr::new(address_of(socket, socket.sockid.dst), socket.sockid.dport());
    Ends { local_port: socket.sockid.sport(), remote }
}

/// Reads one of the two addresses of a socket.
pub(super) fn address_of(socket: &Msg, bytes: [u8; 16]) -> IpAddr {
    let [a, b, c, d, ..] = bytes;
    if i32::from(socket.family) == libc::AF_INET { [a, b, c, d].into() } else { IpAddr::from(bytes).to_canonical() }
}

/// The sequence numbers that a socket has used for something else than data and its FIN, if they tell its direction.
fn counted_syns(socket: &Msg, info: &TcpInfo) -> Option<i32> {
    if info.options & FAST_OPEN != 0 {
        return None;
    }
    let is_open_for_writing =
        matches!(TcpState::from_value(info.state.into()), Some(TcpState::Established | TcpState::CloseWait));
    let has_sent_fin = !is_open_for_writing && info.notsent_bytes == 0;
    let used = (info.bytes_acked as u32).wrapping_add(socket.wqueue).wrapping_sub(info.notsent_bytes);
    let data = info.bytes_sent.wrapping_sub(info.bytes_retrans) as u32;
    Some(used.wrapping_sub(data).wrapping_sub(has_sent_fin.into()) as i32)
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{Shutdown, TcpListener, TcpStream};

    use super::*;

    fn ends(stream: &TcpStream) -> Ends {
        Ends { local_port: stream.local_addr().unwrap().port(), remote: stream.peer_addr().unwrap() }
    }

    fn fill(mut stream: &TcpStream) {
        stream.set_nonblocking(true).unwrap();
        let full = std::iter::repeat_with(|| stream.write(&[0; 65_536])).find_map(Result::err);
        assert_eq!(full.unwrap().kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn only_the_client_of_a_connection_is_outbound_in_each_state() {
        let steps: [fn(&TcpStream, &TcpStream); 4] = [
            |_, _| {},
            |mut writer, mut reader| {
                writer.write_all(b"hello").unwrap();
                reader.read_exact(&mut [0; 5]).unwrap();
            },
            |writer, _| fill(writer),
            |writer, _| writer.shutdown(Shutdown::Write).unwrap(),
        ];
        for (number, step) in steps.iter().enumerate() {
            for client_writes in [true, false] {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
                let server = listener.accept().unwrap().0;
                drop(listener);
                if client_writes {
                    step(&client, &server)
                } else {
                    step(&server, &client)
                }
                let mut outbound = Outbound::default();
                outbound.update([ends(&client), ends(&server)].into());
                assert_eq!(outbound.known, [ends(&client)].into(), "step {number}, by the client: {client_writes}");
            }
        }
    }
}

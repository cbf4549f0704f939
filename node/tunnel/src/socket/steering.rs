//! Spreads the tunnel's UDP port over threads.
//!
//! The port has one socket for each worker thread beside the first, which the tunnel's own thread reads. They share the
//! port by `SO_REUSEPORT`, and a classic BPF program tells the kernel which socket gets a packet. It reads that from the
//! destination connection ID, so it needs no state and no privilege. The kernel's own choice, a hash of the addresses,
//! would often leave threads idle when only a few peers send.
//!
//! The kernel numbers the sockets in the order in which they were bound, and renumbers them when one closes. So they all
//! stay open as long as the process, and its successor takes them all over.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use libc::{BPF_ABS, BPF_ADD, BPF_ALU, BPF_AND, BPF_B, BPF_H, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_LD, BPF_MOD, BPF_RET};
use meshgate_runtime::handover::Handover;
use socket2::{Domain, SockRef, Socket, Type};

use crate::socket::cid_filter::{LOCAL_CID_LEN, POSITION_MASK, WORKER_MARK};
use crate::socket::endpoint;

const LOG: &str = "meshgate_tunnel::steering";

/// With `BPF_RET`: returns the accumulator instead of a constant.
const ACCUMULATOR: u32 = 0x10;

/// The sockets of the tunnel's port, as the kernel groups them.
pub(crate) struct Group {
    first: UdpSocket,
    workers: u8,
}

impl Group {
    /// Adds a socket for each worker to the port of `first`, and returns them with their positions. There are more if
    /// the previous process had more workers. Those get no new connections, but have to be read for that process.
    pub(crate) fn bind(
        first: &UdpSocket,
        workers: u8,
        handover: &Handover,
    ) -> io::Result<(Group, Vec<(u8, UdpSocket)>)> {
        let (address, group) = (first.local_addr()?, Group { first: first.try_clone()?, workers });
        let inherited = handover.last_inherited(address);
        // Only now, so that binding the first socket fails if another program has the port.
        SockRef::from(first).set_reuse_port(true)?;
        let bind = |address: SocketAddr| endpoint::bind_with(address, |socket| socket.set_reuse_port(true));
        // The port takes a program only once it has a second socket, and must not keep one without. So try it elsewhere.
        let unbound = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        unbound.set_reuse_port(true)?;
        steer(&unbound.into(), workers)?;
        let socket = |position| Ok((position, handover.group_socket(address, position, bind)?));
        let sockets = (1..=workers.max(inherited)).map(socket).collect::<io::Result<_>>()?;
        if inherited == 0 {
            steer(first, workers)?;
        }
        Ok((group, sockets))
    }

    /// Installs this process's program whenever it becomes the active one. Never returns.
    pub(crate) async fn follow(&self, handover: &Handover) {
        loop {
            handover.active().await;
            if let Err(error) = steer(&self.first, self.workers) {
                tracing::warn!(target: LOG, %error, "cannot update how the tunnel's packets are spread over threads");
            }
            handover.passive().await;
        }
    }
}

/// Installs the program for all sockets of this socket's port.
fn steer(socket: &UdpSocket, workers: u8) -> io::Result<()> {
    meshgate_runtime::reuse_port::steer(socket, &program(workers))
}

/// The program, which returns the position of a packet's socket. Offsets are those of RFC 9000 section 17: the
/// connection ID starts at byte 1 of a short header, and at byte 6 of a long one, after its length. A packet that is too
/// short goes to the first socket.
fn program(workers: u8) -> [libc::sock_filter; 17] {
    let jump = |test: u32, k: u32, jt: u8, jf: u8| libc::sock_filter { code: (BPF_JMP | test) as u16, jt, jf, k };
    let op = |code: u32, k: u32| libc::sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let byte = |offset| op(BPF_LD | BPF_B | BPF_ABS, offset);
    [
        byte(0),
        jump(BPF_JSET, 0x80, 3, 0),
        // A short header: the ID is one that this node issued.
        byte(2),
        op(BPF_ALU | BPF_AND, POSITION_MASK.into()),
        op(BPF_RET | ACCUMULATOR, 0),
        byte(5),
        jump(BPF_JEQ, LOCAL_CID_LEN as u32, 0, 3),
        // A long header with such an ID.
        byte(7),
        op(BPF_ALU | BPF_AND, POSITION_MASK.into()),
        op(BPF_RET | ACCUMULATOR, 0),
        // An initial ID: a worker of the other node has marked it, and added its number.
        op(BPF_LD | BPF_H | BPF_ABS, 6),
        jump(BPF_JEQ, u16::from_be_bytes(WORKER_MARK).into(), 0, 4),
        byte(8),
        op(BPF_ALU | BPF_MOD, workers.into()),
        op(BPF_ALU | BPF_ADD, 1),
        op(BPF_RET | ACCUMULATOR, 0),
        op(BPF_RET, 0),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_kernel_delivers_each_packet_to_the_socket_that_its_connection_id_names() {
        let first = endpoint::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (_group, others) = Group::bind(&first, 3, &Handover::default()).unwrap();
        let sockets: Vec<&UdpSocket> = [&first].into_iter().chain(others.iter().map(|(_, socket)| socket)).collect();
        let long = |id: &[u8]| [&[0xc0, 0, 0, 0, 1, id.len() as u8], id].concat();
        let marked = |number: u8| long(&[&WORKER_MARK[..], &[number], &[0; 13]].concat());
        let cases = [
            (vec![0x40, 9, 2, 0], 2),
            (vec![0x40, 9, 0xc3, 0], 3),
            (vec![0x40, 9, 0, 0], 0),
            (vec![0x40], 0),
            (long(&[9, 1, 0, 0, 0, 0, 0, 0]), 1),
            (long(&[1; 16]), 0),
            (marked(0), 1),
            (marked(5), 3),
        ];
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        for (packet, position) in cases {
            sender.send_to(&packet, first.local_addr().unwrap()).unwrap();
            let (socket, mut buffer) = (sockets[position], [0; 64]);
            socket.set_nonblocking(false).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            let length = socket.recv(&mut buffer).expect("the packet went to another socket");
            assert_eq!(buffer[..length], packet);
        }
    }
}

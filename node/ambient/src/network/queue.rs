//! The queue of the packets that a pod's rules hold for the peer.
//!
//! The rules copy such a packet to an NFLOG socket and drop it. The peer gives its verdict by sending the packet again
//! through a raw socket whose mark the helper has set. Unlike a verdict of NFQUEUE, that needs no capability.

use std::ffi::CStr;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};

use meshgate_runtime::ip_fields::IpFields;
use netlink_bindings::builtin::Nlmsghdr;
use netlink_bindings::consts::NLM_F_ACK;
use netlink_bindings::nftables::Nfgenmsg;
use netlink_bindings::utils::find_attr;
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use rustix::net::{RecvFlags, recv};
use socket2::{Domain, Protocol, Socket, Type};

use super::datagram::{self, FlowEnds};
use super::marks::{CAPTURED, INBOUND, PASS, RELEASE};
use super::packet::{Direction, DnsPacket, HeldPacket, encode_empty, encode_port_unreachable, parse_port_unreachable};
use super::sockets::{LISTENERS, open_raw, open_raw_udp};
use super::steering::Steering;
use crate::netlink::attribute::Attribute::{Bytes, Number};
use crate::netlink::{exchange_on, message};

/// The NFLOG groups to choose from. A group has one socket, and a peer may still hold that of an earlier helper.
pub(super) const GROUPS: Range<u16> = 15_001..15_017;

/// The bytes that may wait in the kernel, which is a few thousand SYNs.
const BUFFER: usize = 2 * 1024 * 1024;

/// The largest packet with its attributes.
const MAX_MESSAGE: usize = 66 * 1024;

/// The kernel cuts a packet off at this length.
const MAX_COPIED: usize = 65_531;

/// The log prefixes of datagrams that are copied and not held.
pub(super) const CLIENT_SAMPLE: &CStr = c"client";
pub(super) const SERVER_SAMPLE: &CStr = c"server";
pub(super) const GUEST_CAPTURED: &CStr = c"guest";
/// The log prefix of a segment that is refused.
pub(super) const REFUSED: &CStr = c"refused";
/// The log prefix of a copy of a packet from the cluster's DNS.
pub(super) const DNS_RESPONSE: &CStr = c"dns";

/// What a pod's rules tell the peer.
#[derive(Debug)]
#[non_exhaustive]
pub enum Logged {
    /// A packet waits for its verdict.
    Held(Box<HeldPacket>),
    /// A segment of a plain connection that must end. Its sender has been reset.
    Refused(Box<HeldPacket>),
    /// A UDP flow that the pod began uses the pod network.
    PlainClient(FlowEnds),
    /// The same for a flow that the other end seems to have begun.
    PlainServer(FlowEnds),
    /// A datagram from the peer has found its port closed.
    PortClosed(FlowEnds),
    /// The queue has no more datagrams of this guest's flow. The listener gets the rest.
    GuestCaptured(FlowEnds),
    /// A response of the cluster's DNS, or a part of one. The pod gets it without a verdict.
    DnsResponse(Box<DnsPacket>),
}

/// The sockets that get a pod's held packets and send the verdicts. They are nonblocking.
#[derive(Debug)]
pub struct PacketQueue {
    log: Socket,
    senders: Vec<Sender>,
}

#[derive(Debug)]
struct Sender {
    socket: Socket,
    ipv6: bool,
    mark: u32,
    /// It sends UDP, and not whole IP packets.
    is_udp: bool,
}

impl Sender {
    fn new(socket: Socket) -> io::Result<Sender> {
        let is_udp = socket.protocol()? == Some(Protocol::UDP);
        Ok(Sender { ipv6: socket.domain()? == Domain::IPV6, mark: socket.mark()?, is_udp, socket })
    }
}

impl PacketQueue {
    /// Opens the sockets for the families of `addresses`. They get nothing before [`PacketQueue::bind`].
    pub(crate) fn open(addresses: &[IpAddr]) -> io::Result<PacketQueue> {
        let protocol = Protocol::from(libc::NETLINK_NETFILTER);
        let log = Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW.nonblocking(), Some(protocol))?;
        // In a user namespace the size cannot be forced past `rmem_max`.
        set_socket_recv_buffer_size_force(&log, BUFFER).or_else(|_| log.set_recv_buffer_size(BUFFER))?;
        let mut senders = Vec::new();
        for ipv6 in [false, true].into_iter().filter(|ipv6| addresses.iter().any(|it| it.is_ipv6() == *ipv6)) {
            for mark in [RELEASE, PASS] {
                let socket = open_raw(Protocol::from(libc::IPPROTO_RAW), ipv6)?;
                socket.set_mark(mark)?;
                senders.push(Sender::new(socket)?);
            }
            for mark in [CAPTURED, INBOUND, PASS] {
                let socket = open_raw_udp(ipv6)?;
                socket.set_mark(mark)?;
                senders.push(Sender::new(socket)?);
            }
        }
        Ok(PacketQueue { log, senders })
    }

    /// Takes a free NFLOG group, and returns it.
    pub(crate) fn bind(&self) -> io::Result<u16> {
        for group in GROUPS {
            match exchange_on(&self.log, &bind_request(group)) {
                // Another socket has the group.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                bound => return bound.map(|()| group),
            }
        }
        Err(io::Error::other(format!("the NFLOG groups {} to {} are in use", GROUPS.start, GROUPS.end - 1)))
    }

    /// The sockets, in the order that [`PacketQueue::from_sockets`] expects.
    pub(crate) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.senders.iter().map(|sender| sender.socket.as_fd()).chain([self.log.as_fd()]).collect()
    }

    pub(crate) fn from_sockets(mut sockets: Vec<Socket>) -> io::Result<PacketQueue> {
        // The kernel drops the last ones if this process has no descriptors for them.
        let is_log = |socket: &Socket| socket.domain().is_ok_and(|domain| domain == Domain::from(libc::AF_NETLINK));
        let log = sockets.pop().filter(is_log).ok_or(Errno::MFILE)?;
        Ok(PacketQueue { log, senders: sockets.into_iter().map(Sender::new).collect::<io::Result<_>>()? })
    }

    /// Takes the next packet. Returns `None` in place of a malformed one, and of those that did not fit the queue.
    ///
    /// # Errors
    /// `WouldBlock` if the queue is empty.
    pub fn receive(&self) -> io::Result<Option<Logged>> {
        match self.read(RecvFlags::empty()) {
            Err(Errno::NOBUFS) => Ok(None),
            logged => Ok(logged?),
        }
    }

    /// Returns the next packet, and leaves it in the queue. `NOBUFS` reports, once, that packets did not fit.
    pub(crate) fn peek(&self) -> Result<Option<Logged>, Errno> {
        self.read(RecvFlags::PEEK)
    }

    /// Whether no packet waits.
    pub fn is_empty(&self) -> bool {
        matches!(recv(&self.log, &mut [0_u8; 1], RecvFlags::PEEK), Err(Errno::AGAIN))
    }

    fn read(&self, flags: RecvFlags) -> Result<Option<Logged>, Errno> {
        let mut buffer = [MaybeUninit::<u8>::uninit(); MAX_MESSAGE];
        recv(&self.log, &mut buffer, flags).map(|((message, _), _)| parse(message))
    }

    /// Claims a packet for the mesh. A SYN reaches the pod's listener, and an open connection is reset.
    ///
    /// # Errors
    /// The rules no longer expect the packet.
    pub fn release(&self, packet: &HeldPacket) -> io::Result<()> {
        self.send(RELEASE, &packet.encode()?, loopback(packet.source))
    }

    /// Leaves a packet and the rest of its connection to the pod network.
    ///
    /// # Errors
    /// The pod has no route for it, or the rules no longer expect it.
    pub fn pass(&self, packet: &HeldPacket) -> io::Result<()> {
        self.send(PASS, &packet.encode()?, loopback(packet.source))
    }

    /// Like [`PacketQueue::pass`], for a SYN of the pod itself whose endpoint the peer has chosen.
    ///
    /// # Errors
    /// The pod has no route for it, or the rules no longer expect it.
    pub fn pass_to(&self, packet: &HeldPacket, steering: Steering) -> io::Result<()> {
        self.send(PASS, &packet.encode_steering(steering)?, loopback(packet.source))?;
        self.pass(packet)
    }

    /// Responds to a SYN as a closed port does.
    ///
    /// # Errors
    /// The packet is no SYN, or its sender is not in the pod.
    pub fn refuse(&self, packet: &HeldPacket) -> io::Result<()> {
        self.send(RELEASE, &packet.encode_reset()?, packet.source.ip())
    }

    /// Resets the receiver of a [`Logged::Refused`] segment, which would otherwise wait for ever.
    ///
    /// # Errors
    /// The pod has no route for the reset, or the rules do not allow it.
    pub fn reset_receiver(&self, packet: &HeldPacket) -> io::Result<()> {
        packet.encode_aborts()?.iter().try_for_each(|reset| match packet.direction {
            Direction::Incoming => self.send(RELEASE, reset, packet.destination.ip()),
            Direction::Outgoing => self.send(PASS, reset, loopback(packet.source)),
            Direction::Forwarded => Ok(()),
        })
    }

    /// The kernel routes the packet by `towards`, whatever its header says.
    fn send(&self, mark: u32, packet: &[u8], towards: IpAddr) -> io::Result<()> {
        self.socket(mark, towards, false)?.send_to(packet, &SocketAddr::new(towards, 0).into()).map(drop)
    }

    fn socket(&self, mark: u32, like: IpAddr, is_udp: bool) -> io::Result<&Socket> {
        let sender = self.senders.iter().find(|it| it.mark == mark && it.ipv6 == like.is_ipv6() && it.is_udp == is_udp);
        Ok(&sender.ok_or(Errno::AFNOSUPPORT)?.socket)
    }
}

/// UDP. Any of these packets may be lost. The rules drop a verdict once it has had its effect, so its error says nothing.
impl PacketQueue {
    /// Sends a reply to a client in the pod.
    pub fn send_reply(&self, ends: FlowEnds, ip: IpFields, payload: &[u8]) {
        let _ = self.socket(CAPTURED, ends.local.ip(), true).and_then(|socket| ends.send_in(socket, ip, payload));
    }

    /// Sends a client's datagram to a server in the pod. The replies arrive on the pod's listener.
    pub fn send_inbound(&self, ends: FlowEnds, ip: IpFields, payload: &[u8]) {
        let _ = self.socket(INBOUND, ends.local.ip(), true).and_then(|socket| ends.send_in(socket, ip, payload));
    }

    /// Tells the rules that this process still reads the listeners.
    pub fn send_heartbeat(&self) {
        for listener in LISTENERS {
            self.send_inbound(FlowEnds::new(listener, listener), IpFields::default(), &[]);
        }
    }

    /// Sends a captured datagram on to the pod network. Returns false if the rules do not allow that for its flow.
    pub fn pass_datagram(&self, ends: FlowEnds, ip: IpFields, payload: &[u8]) -> bool {
        let socket = self.socket(PASS, ends.local.ip(), true);
        let sent = socket.and_then(|socket| datagram::send(socket, ends.local, ends.remote, ip, payload));
        !sent.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    }

    /// Leaves a flow to the kernel, after [`PacketQueue::pass_datagram`].
    pub fn pass_flow(&self, ends: FlowEnds) {
        let _ = encode_empty(ends).and_then(|verdict| self.send(PASS, &verdict, loopback(ends.local)));
    }

    /// Makes the further datagrams of a plain flow, or of a guest's new one, go to the peer.
    /// Returns whether [`Logged::GuestCaptured`] follows.
    pub fn capture_flow(&self, ends: FlowEnds) -> bool {
        encode_empty(ends).and_then(|verdict| self.send(RELEASE, &verdict, loopback(ends.local))).is_ok()
    }

    /// Responds to a datagram as a closed port does.
    pub fn refuse_datagram(&self, ends: FlowEnds) {
        let _ = encode_port_unreachable(ends).and_then(|error| self.send(RELEASE, &error, ends.local.ip()));
    }
}

/// The descriptor is readable while packets wait.
impl AsFd for PacketQueue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.log.as_fd()
    }
}

fn loopback(like: SocketAddr) -> IpAddr {
    LISTENERS[usize::from(like.is_ipv6())].ip()
}

fn bind_request(group: u16) -> Vec<u8> {
    let mut header = Nfgenmsg::new();
    header.set_res_id(group);
    let mut payload = header.as_slice().to_vec();
    Bytes(libc::NFULA_CFG_CMD as u16, &[libc::NFULNL_CFG_CMD_BIND as u8]).encode(&mut payload);
    // A length of 0 means the whole packet.
    Bytes(libc::NFULA_CFG_MODE as u16, &[0, 0, 0, 0, libc::NFULNL_COPY_PACKET as u8, 0]).encode(&mut payload);
    // Each packet is sent at once, in a message of its own.
    Number(libc::NFULA_CFG_QTHRESH as u16, 1).encode(&mut payload);
    message(((libc::NFNL_SUBSYS_ULOG << 8) | libc::NFULNL_MSG_CONFIG) as u16, NLM_F_ACK as u16, &payload)
}

fn parse(message: &[u8]) -> Option<Logged> {
    let attributes = message.get(Nlmsghdr::len() + Nfgenmsg::len()..)?;
    let &[_, _, hook, _] = find_attr(attributes, libc::NFULA_PACKET_HDR as u16)? else { return None };
    let direction = match hook.into() {
        libc::NF_INET_LOCAL_OUT | libc::NF_INET_POST_ROUTING => Direction::Outgoing,
        libc::NF_INET_FORWARD | libc::NF_INET_PRE_ROUTING => Direction::Forwarded,
        _ => Direction::Incoming,
    };
    let bytes = find_attr(attributes, libc::NFULA_PAYLOAD as u16)?;
    let Some(packet) = HeldPacket::parse(bytes, direction) else {
        return parse_port_unreachable(bytes).map(Logged::PortClosed);
    };
    match find_attr(attributes, libc::NFULA_PREFIX as u16) {
        Some(prefix) if prefix == CLIENT_SAMPLE.to_bytes_with_nul() => Some(Logged::PlainClient(packet.ends())),
        Some(prefix) if prefix == SERVER_SAMPLE.to_bytes_with_nul() => Some(Logged::PlainServer(packet.ends())),
        Some(prefix) if prefix == GUEST_CAPTURED.to_bytes_with_nul() => {
            Some(Logged::GuestCaptured(FlowEnds::new(packet.source, packet.destination)))
        }
        Some(prefix) if prefix == REFUSED.to_bytes_with_nul() => Some(Logged::Refused(Box::new(packet))),
        Some(prefix) if prefix == DNS_RESPONSE.to_bytes_with_nul() => {
            Some(Logged::DnsResponse(Box::new(packet.into_dns(bytes.len() >= MAX_COPIED))))
        }
        _ => (bytes.len() < MAX_COPIED).then(|| Logged::Held(Box::new(packet))),
    }
}

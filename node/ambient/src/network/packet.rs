//! A packet that a pod's rules hold for the peer, and the packets that the peer makes of it.

use std::io;
use std::net::{IpAddr, SocketAddr};

use etherparse::{
    Icmpv4Type, Icmpv6Type, IpHeaders, LaxPacketHeaders, NetHeaders, PacketBuilder, PacketBuilderStep, PacketHeaders,
    TcpHeader, TransportHeader, icmpv4, icmpv6,
};
use meshgate_runtime::ip_fields::IpFields;

use super::datagram::FlowEnds;
use super::steering::Steering;

const TIME_TO_LIVE: u8 = 64;

const PORT_UNREACHABLE_V4: Icmpv4Type = Icmpv4Type::DestinationUnreachable(icmpv4::DestUnreachableHeader::Port);
const PORT_UNREACHABLE_V6: Icmpv6Type = Icmpv6Type::DestinationUnreachable(icmpv6::DestUnreachableCode::Port);

/// Which way a held packet was going.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Direction {
    /// The pod sends it.
    Outgoing,
    /// The pod forwards it for a guest.
    Forwarded,
    /// It arrives from the pod network.
    Incoming,
}

/// A TCP segment or UDP datagram that waits for the peer's verdict.
#[derive(Debug)]
pub struct HeldPacket {
    /// Its sender.
    pub source: SocketAddr,
    /// Its destination.
    pub destination: SocketAddr,
    /// Which way it was going.
    pub direction: Direction,
    ip: IpHeaders,
    /// `None` for UDP.
    tcp: Option<TcpHeader>,
    payload: Vec<u8>,
}

/// A copy of a packet from the cluster's DNS.
#[derive(Debug, PartialEq, Eq)]
pub struct DnsPacket {
    /// The server's end, and the client's.
    pub(crate) ends: [SocketAddr; 2],
    /// `None` for UDP.
    pub(crate) tcp: Option<TcpHeader>,
    pub(crate) payload: Vec<u8>,
    /// Whether the kernel has copied only its start.
    pub(crate) is_cut: bool,
}

impl HeldPacket {
    pub(super) fn parse(bytes: &[u8], direction: Direction) -> Option<HeldPacket> {
        // An ICMP error quotes only the start of a packet.
        let packet = LaxPacketHeaders::from_ip(bytes).ok()?;
        let ip = match packet.net? {
            NetHeaders::Ipv4(header, extensions) => IpHeaders::Ipv4(header, extensions),
            NetHeaders::Ipv6(header, extensions) => IpHeaders::Ipv6(header, extensions),
            NetHeaders::Arp(_) => return None,
        };
        let [from, to] = match &ip {
            IpHeaders::Ipv4(header, _) => [header.source, header.destination].map(IpAddr::from),
            IpHeaders::Ipv6(header, _) => [header.source, header.destination].map(IpAddr::from),
        };
        let [from_port, to_port] = match packet.transport.as_ref()? {
            TransportHeader::Tcp(header) => [header.source_port, header.destination_port],
            TransportHeader::Udp(header) => [header.source_port, header.destination_port],
            _ => return None,
        };
        Some(HeldPacket {
            source: SocketAddr::new(from, from_port),
            destination: SocketAddr::new(to, to_port),
            direction,
            ip,
            // The flag is the peer's own, for steering.
            tcp: packet.transport?.tcp().map(|header| TcpHeader { urg: false, ..header }),
            payload: packet.payload.slice().to_vec(),
        })
    }

    pub(super) fn into_dns(self, is_cut: bool) -> DnsPacket {
        DnsPacket { ends: [self.source, self.destination], tcp: self.tcp, payload: self.payload, is_cut }
    }

    /// Whether it is a UDP datagram.
    pub fn is_datagram(&self) -> bool {
        self.tcp.is_none()
    }

    /// Its flow.
    pub fn ends(&self) -> FlowEnds {
        match self.direction {
            Direction::Incoming => FlowEnds::new(self.destination, self.source),
            Direction::Outgoing | Direction::Forwarded => FlowEnds::new(self.source, self.destination),
        }
    }

    /// What its sender chose in the IP header.
    pub fn ip_fields(&self) -> IpFields {
        match &self.ip {
            IpHeaders::Ipv4(ip, _) => IpFields::new(ip.time_to_live, (ip.dscp.value() << 2) | ip.ecn.value()),
            IpHeaders::Ipv6(ip, _) => IpFields::new(ip.hop_limit, ip.traffic_class),
        }
    }

    /// What follows its TCP or UDP header.
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// The initial sequence number, if it opens a TCP connection.
    pub fn syn(&self) -> Option<u32> {
        self.tcp.as_ref().filter(|header| header.syn && !header.ack).map(|header| header.sequence_number)
    }

    /// The packet itself, with the checksum that the kernel had left to the interface.
    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        let builder = PacketBuilder::ip(self.ip.clone());
        let mut bytes = Vec::new();
        let written = match &self.tcp {
            Some(header) => builder.tcp_header(header.clone()).write(&mut bytes, &self.payload),
            None => builder.udp(self.source.port(), self.destination.port()).write(&mut bytes, &self.payload),
        };
        written.map(|()| bytes).map_err(io::Error::other)
    }

    /// The copy of this SYN that names its endpoint.
    pub(super) fn encode_steering(&self, steering: Steering) -> io::Result<Vec<u8>> {
        let header = self.tcp.clone().ok_or(io::ErrorKind::InvalidInput)?;
        let payload = steering.payload(header.header_len());
        HeldPacket { ip: self.ip.clone(), tcp: Some(TcpHeader { urg: true, ..header }), payload, ..*self }.encode()
    }

    /// The resets that take this segment's place. A keepalive probe is one before the number that its receiver expects.
    pub(super) fn encode_aborts(&self) -> io::Result<Vec<Vec<u8>>> {
        let sequence = self.tcp.as_ref().ok_or(io::ErrorKind::InvalidInput)?.sequence_number;
        let encode = |offset: u32| {
            let builder = builder(self.source.ip(), self.destination.ip())?;
            let reset =
                builder.tcp(self.source.port(), self.destination.port(), sequence.wrapping_add(offset), 0).rst();
            let mut bytes = Vec::new();
            reset.write(&mut bytes, &[]).map(|()| bytes).map_err(io::Error::other)
        };
        (0..=u32::from(self.payload.is_empty())).map(encode).collect()
    }

    /// The reset with which a closed port responds to this SYN.
    pub(super) fn encode_reset(&self) -> io::Result<Vec<u8>> {
        let sequence = self.syn().ok_or(io::ErrorKind::InvalidInput)?;
        let builder = builder(self.destination.ip(), self.source.ip())?;
        let reset = builder.tcp(self.destination.port(), self.source.port(), 0, 0).rst().ack(sequence.wrapping_add(1));
        let mut bytes = Vec::new();
        reset.write(&mut bytes, &[]).map(|()| bytes).map_err(io::Error::other)
    }
}

/// An empty datagram from the local end of a flow.
pub(super) fn encode_empty(ends: FlowEnds) -> io::Result<Vec<u8>> {
    let datagram = builder(ends.local.ip(), ends.remote.ip())?.udp(ends.local.port(), ends.remote.port());
    let mut bytes = Vec::new();
    datagram.write(&mut bytes, &[]).map(|()| bytes).map_err(io::Error::other)
}

/// The ICMP error which says that the remote port of a flow is closed.
pub(super) fn encode_port_unreachable(ends: FlowEnds) -> io::Result<Vec<u8>> {
    let builder = builder(ends.remote.ip(), ends.local.ip())?;
    let quoted = encode_empty(ends)?;
    let mut bytes = Vec::new();
    let written = if ends.local.is_ipv4() {
        builder.icmpv4(PORT_UNREACHABLE_V4).write(&mut bytes, &quoted)
    } else {
        builder.icmpv6(PORT_UNREACHABLE_V6).write(&mut bytes, &quoted)
    };
    written.map(|()| bytes).map_err(io::Error::other)
}

/// The flow whose local port is closed, if the packet is an ICMP error that says so.
pub(super) fn parse_port_unreachable(bytes: &[u8]) -> Option<FlowEnds> {
    let error = PacketHeaders::from_ip_slice(bytes).ok()?;
    let is_closed = match error.transport? {
        TransportHeader::Icmpv4(header) => header.icmp_type == PORT_UNREACHABLE_V4,
        TransportHeader::Icmpv6(header) => header.icmp_type == PORT_UNREACHABLE_V6,
        _ => false,
    };
    let quoted = HeldPacket::parse(is_closed.then_some(error.payload.slice())?, Direction::Incoming)?;
    quoted.is_datagram().then(|| quoted.ends())
}

fn builder(from: IpAddr, to: IpAddr) -> io::Result<PacketBuilderStep<IpHeaders>> {
    match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => Ok(PacketBuilder::ipv4(from.octets(), to.octets(), TIME_TO_LIVE)),
        (IpAddr::V6(from), IpAddr::V6(to)) => Ok(PacketBuilder::ipv6(from.octets(), to.octets(), TIME_TO_LIVE)),
        _ => Err(io::ErrorKind::InvalidInput.into()),
    }
}

/// The sequence number in the IP and TCP headers of a segment.
pub(super) fn sequence_number(headers: &[u8]) -> Option<u32> {
    Some(LaxPacketHeaders::from_ip(headers).ok()?.transport?.tcp()?.sequence_number)
}

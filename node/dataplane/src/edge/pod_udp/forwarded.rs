//! Encodes what a pod's listeners and queue have read, for the earlier process that still serves the flow.

use std::net::{Ipv6Addr, SocketAddr};

use bytes::Buf as _;
use meshgate_ambient::network::FlowEnds;
use meshgate_runtime::ip_fields::IpFields;

use super::listener::Received;

const DATAGRAM: u8 = 1;
const PORT_CLOSED: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    Datagram(Received<'a>),
    PortClosed(FlowEnds),
}

impl Message<'_> {
    pub(super) fn ends(self) -> FlowEnds {
        match self {
            Message::Datagram(Received { ends, .. }) | Message::PortClosed(ends) => ends,
        }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for end in [self.ends().local, self.ends().remote] {
            bytes.extend(match end {
                SocketAddr::V4(end) => end.ip().to_ipv6_mapped().octets(),
                SocketAddr::V6(end) => end.ip().octets(),
            });
            bytes.extend(end.port().to_be_bytes());
        }
        match self {
            Message::Datagram(Received { ip, payload, .. }) => {
                bytes.extend([DATAGRAM, ip.ttl, ip.tos]);
                bytes.extend_from_slice(payload);
            }
            Message::PortClosed(_) => bytes.push(PORT_CLOSED),
        }
        bytes
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Message<'_>> {
        let mut end = || {
            let address = Ipv6Addr::from_bits(bytes.try_get_u128().ok()?).to_canonical();
            Some(SocketAddr::new(address, bytes.try_get_u16().ok()?))
        };
        let ends = FlowEnds::new(end()?, end()?);
        match bytes {
            [DATAGRAM, ttl, tos, payload @ ..] => {
                Some(Message::Datagram(Received { ends, ip: IpFields::new(*ttl, *tos), payload }))
            }
            [PORT_CLOSED] => Some(Message::PortClosed(ends)),
            _ => None,
        }
    }
}

//! Builds PROXY protocol headers, which give a pod the client's address if its Service or a TCP map asks for that.

use std::io;
use std::net::{IpAddr, SocketAddr};

use proxy_header::{ProxiedAddress, ProxyHeader};

/// Bytes of the longest header of version 2.
pub(crate) const MAX_HEADER: usize = 52;

/// The two addresses of a client's connection or flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxiedAddresses {
    /// The client.
    pub client: SocketAddr,
    /// The address that the client dialled.
    pub dialled: SocketAddr,
}

impl ProxiedAddresses {
    /// The header that precedes all other bytes of a connection, including the TLS handshake.
    ///
    /// # Errors
    /// Never fails for a header that has only addresses.
    pub fn of_connection(self) -> io::Result<Vec<u8>> {
        self.header(ProxiedAddress::stream)
    }

    /// The header that is prepended to every datagram, because UDP receivers keep no state between datagrams.
    ///
    /// # Errors
    /// Never fails for a header that has only addresses.
    pub fn of_datagram(self) -> io::Result<Vec<u8>> {
        self.header(ProxiedAddress::datagram)
    }

    /// The header of a connection in version 1, which is a line of text.
    ///
    /// # Errors
    /// Never fails for a header that has only addresses.
    pub fn in_version_1(self) -> io::Result<Vec<u8>> {
        let ((client, dialled), mut bytes) = (self.in_one_family(), Vec::new());
        let header = ProxyHeader::with_address(ProxiedAddress::stream(client, dialled));
        header.encode_v1(&mut bytes).map_err(io::Error::other)?;
        Ok(bytes)
    }

    /// Both addresses in a header must have the same family.
    fn in_one_family(self) -> (SocketAddr, SocketAddr) {
        let ProxiedAddresses { client, dialled } = self;
        match client.is_ipv4() == dialled.is_ipv4() {
            true => (client, dialled),
            false => (mapped(client), mapped(dialled)),
        }
    }

    fn header(self, address: fn(SocketAddr, SocketAddr) -> ProxiedAddress) -> io::Result<Vec<u8>> {
        let (client, dialled) = self.in_one_family();
        let mut bytes = Vec::with_capacity(MAX_HEADER);
        ProxyHeader::with_address(address(client, dialled)).encode_v2(&mut bytes).map_err(io::Error::other)?;
        Ok(bytes)
    }
}

/// Maps an IPv4 address to IPv6.
fn mapped(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes follow section 2.2 of the specification.
    #[test]
    fn headers_are_those_of_the_specification() {
        const START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21";
        let ends = |client: &str, dialled: &str| ProxiedAddresses {
            client: client.parse().unwrap(),
            dialled: dialled.parse().unwrap(),
        };
        let four = ends("192.0.2.7:4711", "10.0.0.1:443");
        let addresses = [192, 0, 2, 7, 10, 0, 0, 1, 0x12, 0x67, 0x01, 0xbb];
        assert_eq!(four.of_connection().unwrap(), [START, &[0x11, 0, 12], &addresses].concat());
        assert_eq!(four.of_datagram().unwrap(), [START, &[0x12, 0, 12], &addresses].concat());
        assert_eq!(four.in_version_1().unwrap(), b"PROXY TCP4 192.0.2.7 10.0.0.1 4711 443\r\n");
        let six = ends("[2001:db8::7]:1", "10.0.0.1:2").of_connection().unwrap();
        assert_eq!((&six[..16], six.len()), (&[START, &[0x21, 0, 36]].concat()[..], MAX_HEADER));
        assert_eq!(six[32..], [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1, 0, 1, 0, 2]);
    }
}

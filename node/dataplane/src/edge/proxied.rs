//! The PROXY protocol in front of a connection: a load balancer says whose it is.

use std::io;
use std::net::SocketAddr;

use proxy_header::{Error, ParseConfig, Protocol, ProxiedAddress, ProxyHeader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Bytes of a header with all that it says besides the addresses; an eighth of what version 2 could have.
const MAX_HEADER: usize = 8 * 1024;

/// Bytes looked at together.
const PIECE: usize = 256;

/// Reads the header that a connection begins with, and no byte more. Returns the client and what it
/// dialled; `None`: the connection is the balancer's own, for instance a check.
///
/// # Errors
/// There is none, or it makes no sense.
pub async fn read(stream: &mut TcpStream) -> io::Result<Option<(SocketAddr, SocketAddr)>> {
    let config = ParseConfig { include_tlvs: false, ..ParseConfig::default() };
    let mut header = Vec::new();
    loop {
        let known = header.len();
        header.resize(known + PIECE, 0);
        let (_, piece) = header.split_at_mut(known);
        let seen = stream.peek(piece).await?;
        header.truncate(known + seen);
        if seen == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let parsed = match ProxyHeader::parse(&header, config) {
            Ok((parsed, length)) => Some((parsed.proxied_address().cloned(), length)),
            Err(Error::BufferTooShort) if header.len() < MAX_HEADER => None,
            Err(_) => return Err(io::Error::other("no PROXY protocol header, which this address must send")),
        };
        // What was looked at is taken; of the last piece, what belongs to the header.
        let length = parsed.as_ref().map_or(header.len(), |(_, length)| *length);
        let taken = header.get_mut(known..length).ok_or(io::ErrorKind::InvalidData)?;
        stream.read_exact(taken).await?;
        if let Some((address, _)) = parsed {
            let of_tcp = |address: &ProxiedAddress| address.protocol == Protocol::Stream;
            return Ok(address.filter(of_tcp).map(|address| (address.source, address.destination)));
        }
    }
}

//! Reads the PROXY protocol header in which a load balancer gives a connection's original addresses.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use proxy_header::{Error, ParseConfig, Protocol, ProxiedAddress, ProxyHeader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Maximum size of a header including its TLVs: an eighth of what version 2 allows.
const MAX_HEADER: usize = 8 * 1024;

/// Bytes peeked at a time.
const PIECE: usize = 256;

/// The first bytes of a header of version 1 and of version 2.
const SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];

/// The pause before looking again at a connection that has sent only a part of a signature.
const INCOMPLETE: Duration = Duration::from_millis(20);

/// Returns whether the connection starts with a header, without consuming anything. The caller bounds the wait.
///
/// # Errors
/// The connection failed or ended.
pub(super) async fn is_next(stream: &TcpStream) -> io::Result<bool> {
    let mut buffer = [0; 12];
    loop {
        let length = stream.peek(&mut buffer).await?;
        let (start, _) = buffer.split_at(length);
        if start.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if SIGNATURES.iter().any(|signature| start.starts_with(signature)) {
            return Ok(true);
        }
        if !SIGNATURES.iter().any(|signature| signature.starts_with(start)) {
            return Ok(false);
        }
        // Peeked bytes keep the socket readable, so there is no event to wait for.
        tokio::time::sleep(INCOMPLETE).await;
    }
}

/// Consumes exactly the header at the start of a connection. Returns the client's address and the address that it
/// dialled, or `None` for the load balancer's own connection, such as a health check.
///
/// # Errors
/// The header is missing or malformed.
pub(super) async fn read(stream: &mut TcpStream) -> io::Result<Option<(SocketAddr, SocketAddr)>> {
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
            Err(_) => return Err(io::Error::other("missing or invalid PROXY protocol header from a load balancer")),
        };
        // Consume the peeked bytes, but none beyond the end of the header.
        let length = parsed.as_ref().map_or(header.len(), |(_, length)| *length);
        let taken = header.get_mut(known..length).ok_or(io::ErrorKind::InvalidData)?;
        stream.read_exact(taken).await?;
        if let Some((address, _)) = parsed {
            let of_tcp = |address: &ProxiedAddress| address.protocol == Protocol::Stream;
            return Ok(address.filter(of_tcp).map(|address| (address.source, address.destination)));
        }
    }
}

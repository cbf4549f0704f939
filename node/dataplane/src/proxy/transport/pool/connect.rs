//! Dials a pod and shakes hands.

use std::future::{Future, poll_fn};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use meshgate_core::snapshot::AppProtocol;
use meshgate_http::h1::Connection;
use meshgate_http::http2::{Client, lost};
use meshgate_http::relay::{Abrupt, Wire};
use rustls::ClientConfig;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

use super::{H1, H2_STREAMS, Target};
use crate::proxy::transport::tls::Secure;

/// How long a dial may take.
const CONNECT: Duration = Duration::from_secs(2);

/// How long a TLS handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(2);

/// How long a pod may take to say what it allows.
const SETTINGS: Duration = Duration::from_secs(1);

/// Bytes of an answer's head.
const MAX_HEAD: usize = 64 * 1024;

/// Unread bytes of a stream over HTTP/2; and of a connection: enough for all of its streams, whose clients are not one,
/// so that those who read slowly never stop others' answers.
const STREAM_WINDOW: u32 = 128 * 1024;
const CONNECTION_WINDOW: u32 = STREAM_WINDOW * H2_STREAMS as u32;

/// How long an HTTP/2 connection may be silent before TCP asks whether its other end is there, and how long that may take
/// to answer.
const PROBE: Duration = Duration::from_secs(10);

/// How often the pod's process is asked, too. Servers of gRPC close a connection that gets more than one PING in five
/// minutes while they have nothing to say (gRFC A8).
const PING: Duration = Duration::from_secs(6 * 60);

/// A new HTTP/1 connection.
pub(super) async fn http1(target: &Target, source: Option<IpAddr>) -> io::Result<H1> {
    Ok(Connection::new(reach(target, source).await?))
}

/// A new HTTP/2 connection, by prior knowledge.
pub(super) async fn http2(target: &Target, source: Option<IpAddr>) -> io::Result<Client> {
    let (sender, connection) = shake_hands(target, source).await?;
    Ok(drive(target.address, sender, connection))
}

/// A new HTTP/2 connection to a pod that allows extended CONNECT. `None`: it does not say so in time.
pub(super) async fn http2_connect(target: &Target, source: Option<IpAddr>) -> io::Result<Option<Client>> {
    let (sender, mut connection) = shake_hands(target, source).await?;
    let settled = poll_fn(|cx| {
        let ended = Pin::new(&mut connection).poll(cx).is_ready();
        let allows = sender.is_extended_connect_protocol_enabled();
        if ended || allows { Poll::Ready(allows && !ended) } else { Poll::Pending }
    });
    let allows = tokio::time::timeout(SETTINGS, settled).await.unwrap_or(false);
    Ok(allows.then(|| drive(target.address, sender, connection)))
}

/// What must be polled.
type H2Connection = h2::client::Connection<Wire>;

async fn shake_hands(target: &Target, source: Option<IpAddr>) -> io::Result<(SendRequest<Bytes>, H2Connection)> {
    let stream = reach(target, source).await?;
    h2::client::Builder::new()
        .initial_max_send_streams(H2_STREAMS)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(MAX_HEAD as u32)
        .enable_push(false)
        .handshake(stream)
        .await
        .map_err(io::Error::other)
}

/// Keeps a connection going until nobody has a client or a stream of it.
fn drive(address: SocketAddr, sender: SendRequest<Bytes>, mut connection: H2Connection) -> Client {
    let lost = lost(connection.ping_pong(), PING, PROBE);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            ended = connection => tracing::trace!(%address, ?ended, "upstream connection ended"),
            () = lost => tracing::debug!(%address, "a pod does not answer a PING"),
        }
    });
    Client::new(sender)
}

/// A stream to speak on: the pod's own, or TLS on it.
async fn reach(target: &Target, source: Option<IpAddr>) -> io::Result<Wire> {
    let stream = introduced(target, source).await?;
    if target.app == AppProtocol::H2c {
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE).with_interval(PROBE / 4))?;
        socket.set_tcp_user_timeout(Some(2 * PROBE))?;
    }
    let Some(tls) = &target.tls else { return Ok(Wire::Plain(stream)) };
    let config = match target.app {
        AppProtocol::Http1 => &tls.http1,
        AppProtocol::H2c => &tls.http2,
    };
    secured(target.address, stream, tls, config).await
}

/// A connection for bytes that are not looked into; reset when it is dropped before its end.
///
/// # Errors
/// As of [`dial`], or the pod is not whom TLS asks for.
pub(crate) async fn connect(target: &Target, source: Option<IpAddr>) -> io::Result<Wire<Abrupt>> {
    let stream = Abrupt::new(introduced(target, source).await?);
    match &target.tls {
        Some(tls) => secured(target.address, stream, tls, &tls.bytes).await,
        None => Ok(Wire::Plain(stream)),
    }
}

/// A new connection that has said whose it is, where that is wanted.
async fn introduced(target: &Target, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut stream = dial(target.address, source).await?;
    if let Some(ends) = target.proxied {
        // Short enough for any new socket.
        stream.write_all(&ends.of_connection()?).await?;
    }
    Ok(stream)
}

/// TLS on a stream.
async fn secured<S: AsyncRead + AsyncWrite + Unpin>(
    address: SocketAddr,
    stream: S,
    tls: &Secure,
    config: &Arc<ClientConfig>,
) -> io::Result<Wire<S>> {
    let handshake = TlsConnector::from(Arc::clone(config)).connect(tls.name.clone(), stream);
    match tokio::time::timeout(HANDSHAKE, handshake).await {
        Ok(Ok(stream)) => Ok(Wire::Tls(Box::new(stream))),
        Ok(Err(error)) => {
            tracing::debug!(%address, %error, "no TLS with a pod");
            Err(error)
        }
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "no end to the TLS handshake")),
    }
}

/// A new connection.
///
/// # Errors
/// It was refused, or there was no answer in time.
async fn dial(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_nodelay(true)?;
    if let Some(source) = source.filter(|source| fits(*source, address.ip())) {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    match tokio::time::timeout(CONNECT, socket.connect(address)).await {
        Ok(connected) => connected,
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "no answer to the dial")),
    }
}

/// A loopback source reaches loopback addresses only.
pub(crate) fn fits(source: IpAddr, target: IpAddr) -> bool {
    source.is_ipv4() == target.is_ipv4() && source.is_loopback() == target.is_loopback()
}

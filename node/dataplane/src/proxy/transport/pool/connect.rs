//! Opens connections to pods: TCP, the PROXY protocol header, and the TLS and HTTP/2 handshakes.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{Ping, PingPong};
use http::{Response, StatusCode, request};
use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::AppProtocol;
use meshgate_http::h1::Connection;
use meshgate_http::http2::{Backlog, Client, OpenUploads, ReceivedBody, header_list_size, ping_timed_out};
use meshgate_http::relay::{PodStream, ResetOnDrop};
use meshgate_runtime::memory::{buffers, sockets};
use meshgate_tunnel::TlsFailure;
use rustls::ClientConfig;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::departure::{Departure, poll_lost};
use super::lease::absolute;
use super::{H1, H2_STREAMS, RequestBody, Target};
use crate::proxy::transport::collecting::{CollectingStream, NO_FRAME_BUDGET};
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::socket::dial_tcp;
use crate::proxy::transport::tls::UpstreamTlsConfig;

/// The timeout of a TCP connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for a pod's HTTP/2 SETTINGS.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);

/// The HTTP/2 receive window of a stream. The connection window covers all streams, so a slow client never stalls the
/// responses of other clients.
const STREAM_WINDOW: u32 = 128 * 1024;
const CONNECTION_WINDOW: u32 = STREAM_WINDOW * H2_STREAMS as u32;

/// How long an HTTP/2 connection may be idle before TCP keepalive probes start, and how long a probe or PING may go
/// unanswered.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval of HTTP/2 PINGs, which check the pod's process too. gRPC servers close an idle connection that gets
/// more than one PING in five minutes (gRFC A8).
const PING_INTERVAL: Duration = Duration::from_secs(6 * 60);

/// A stream for a new HTTP connection.
pub(super) struct Opened {
    stream: PodStream,
    /// Set if the stream starts inside a pod.
    pub departure: Option<Box<Departure>>,
}

/// A new HTTP/1 connection.
pub(super) fn http1(target: &Target, Opened { stream, departure }: Opened) -> H1 {
    H1 { http: Connection::new(stream).max_head(target.max_head), departure }
}

/// A new HTTP/2 connection, by prior knowledge.
pub(super) async fn http2(target: &Target, Opened { stream, departure }: Opened) -> io::Result<Client> {
    let backlog = Backlog::default();
    let (sender, mut connection) = h2_handshake(target, stream, backlog.clone()).await?;
    Ok(drive(target.address, sender, connection.ping_pong(), connection, backlog, departure))
}

/// A new HTTP/2 connection for extended CONNECT. Returns `None` if the pod does not enable that in time.
pub(super) async fn http2_connect(target: &Target, source: Option<IpAddr>) -> io::Result<Option<Client>> {
    let Opened { stream, departure } = open_stream(target, source).await?;
    let backlog = Backlog::default();
    let (sender, mut connection) = h2_handshake(target, stream, backlog.clone()).await?;
    let Some(mut pings) = connection.ping_pong() else { return Ok(None) };
    // The pod's SETTINGS precede its reply to a PING.
    tokio::select! {
        _ = &mut connection => return Ok(None),
        _ = tokio::time::timeout(SETTINGS_TIMEOUT, pings.ping(Ping::opaque())) => {}
    }
    let allows = sender.is_extended_connect_protocol_enabled();
    Ok(allows.then(|| drive(target.address, sender, Some(pings), connection, backlog, departure)))
}

/// Sends a request without a body on a connection of its own, and returns the response's status.
pub(crate) async fn send_once(
    target: &Target,
    source: Option<IpAddr>,
    head: &request::Parts,
) -> io::Result<StatusCode> {
    match target.app {
        AppProtocol::Http1 => {
            let stream = open_stream(target, source).await?;
            let sent = http1(target, stream).http.send(head, RequestBody::Empty, None).await;
            sent.map(|response| response.status()).map_err(|failure| io::Error::other(failure.error))
        }
        AppProtocol::H2c => Ok(target.send_once_http2(source, head, RequestBody::Empty).await?.status()),
    }
}

impl Target {
    /// Sends a request on an HTTP/2 connection of its own, which closes when the response is dropped.
    pub(crate) async fn send_once_http2(
        &self,
        source: Option<IpAddr>,
        head: &request::Parts,
        body: RequestBody,
    ) -> io::Result<Response<ReceivedBody>> {
        let client = http2(self, open_stream(self, source).await?).await?;
        let sent = client.send(absolute(head, self.tls.is_some()), body, None).await;
        sent.map_err(|failure| io::Error::other(failure.error))
    }
}

/// The future that drives an HTTP/2 connection.
type H2Connection = h2::client::Connection<CollectingStream<PodStream>>;

async fn h2_handshake(
    target: &Target,
    stream: PodStream,
    backlog: Backlog,
) -> io::Result<(SendRequest<Bytes>, H2Connection)> {
    // The connection keeps its window, which must suit a distant server.
    let window = if sockets::is_near(target.address.ip()) { buffers::window(STREAM_WINDOW) } else { STREAM_WINDOW };
    h2::client::Builder::new()
        // Until the pod's SETTINGS arrive. A stream beyond its limit would wait for as long as the others stay open.
        .initial_max_send_streams(1)
        .initial_window_size(window)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(header_list_size(target.max_head))
        .enable_push(false)
        .data_frame_budget(NO_FRAME_BUDGET)
        .handshake(CollectingStream::of_server(stream, backlog))
        .await
        .map_err(io::Error::other)
}

/// Spawns a task that drives the connection until its last client and stream are dropped.
fn drive(
    address: SocketAddr,
    sender: SendRequest<Bytes>,
    pings: Option<PingPong>,
    mut connection: H2Connection,
    backlog: Backlog,
    mut departure: Option<Box<Departure>>,
) -> Client {
    let lost = ping_timed_out(pings, PING_INTERVAL, PROBE_TIMEOUT);
    let uploads = OpenUploads::default();
    let client = Client::with_backlog(sender, backlog, departure.is_some().then(|| uploads.clone()));
    let pod_left = poll_fn(move |cx| poll_lost(&mut departure, cx));
    tokio::spawn(async move {
        tokio::select! {
            biased;
            ended = &mut connection => tracing::trace!(%address, ?ended, "upstream connection ended"),
            () = lost => tracing::debug!(%address, "HTTP/2 PING to pod timed out"),
            error = pod_left => {
                tracing::debug!(%address, %error, "upstream connection ended");
                uploads.abandon(connection).await;
            }
        }
    });
    client
}

/// Opens the stream for an HTTP connection, with TLS if the target requires it.
pub(super) async fn open_stream(target: &Target, source: Option<IpAddr>) -> io::Result<Opened> {
    let (stream, pod) = dial_with_proxy_header(target, source).await?;
    let departure = pod.as_deref().map(Departure::of);
    if target.app == AppProtocol::H2c {
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_TIMEOUT).with_interval(PROBE_TIMEOUT / 4))?;
        socket.set_tcp_user_timeout(Some(2 * PROBE_TIMEOUT))?;
    }
    let Some(tls) = &target.tls else { return Ok(Opened { stream: PodStream::Plain(stream), departure }) };
    let config = match target.app {
        AppProtocol::Http1 => &tls.http1,
        AppProtocol::H2c => &tls.http2,
    };
    Ok(Opened { stream: tls_handshake(target.address, stream, tls, config).await?, departure })
}

/// Opens a layer 4 connection. It is reset if it is dropped before its end.
///
/// # Errors
/// [`dial_tcp`] fails, or the TLS handshake does.
pub(crate) async fn connect(target: &Target, source: Option<IpAddr>) -> io::Result<PodStream<ResetOnDrop>> {
    let stream = ResetOnDrop::new(dial_with_proxy_header(target, source).await?.0);
    match &target.tls {
        Some(tls) => tls_handshake(target.address, stream, tls, &tls.bytes).await,
        None => Ok(PodStream::Plain(stream)),
    }
}

/// Dials the target, and sends the PROXY protocol header if it wants one. Also returns the pod that has the socket.
async fn dial_with_proxy_header(
    target: &Target,
    source: Option<IpAddr>,
) -> io::Result<(TcpStream, Option<Arc<CapturedPod>>)> {
    let (mut stream, pod) = match &target.inside {
        Some(inside) => Box::pin(inside.dial_tcp(target.address, source, CONNECT_TIMEOUT)).await?,
        None => (dial_tcp(target.address, source, CONNECT_TIMEOUT).await?, None),
    };
    if let Some(ends) = target.proxied {
        // The header fits the send buffer of any new socket, so this needs no timeout.
        stream.write_all(&ends.of_connection()?).await?;
    }
    Ok((stream, pod))
}

/// Performs the TLS handshake on `stream`.
async fn tls_handshake<S: AsyncRead + AsyncWrite + Unpin>(
    address: SocketAddr,
    stream: S,
    tls: &UpstreamTlsConfig,
    config: &Arc<ClientConfig>,
) -> io::Result<PodStream<S>> {
    let handshake = TlsConnector::from(Arc::clone(config)).connect(tls.name.clone(), stream);
    let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "the handshake timed out"));
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(timed_out) {
        Ok(stream) => Ok(PodStream::Tls(Box::new(stream))),
        Err(error) => {
            Fault::Tls.log(address, &error);
            Err(io::Error::new(error.kind(), TlsFailure(error.into())))
        }
    }
}

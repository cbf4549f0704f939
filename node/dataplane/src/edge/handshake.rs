//! Performs the TLS handshake of one connection, and counts failures by reason.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use meshgate_http::relay::{End, SMALL_WRITE, SmallWrites};
use meshgate_runtime::memory::buffers;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::edge::client_trust::TrustedClient;
use crate::edge::stats::count;
use crate::edge::tls::{HandshakeConfig, HelloRejection};
use crate::edge::worker::Worker;
use crate::proxy::{ConnectionInfo, ForwardedCertificate, PresentedChain};

/// The first byte of every TLS connection: the record type `handshake` (RFC 8446 5.1).
const HANDSHAKE: u8 = 22;

/// The response to a client that sends plain HTTP to a TLS port.
const PLAIN_HTTP: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 48\r\n\
    connection: close\r\n\r\nclient sent plain HTTP to a port that wants TLS\n";

/// Bytes read from such a client before the connection is closed.
const MAX_PLAIN: u64 = 64 * 1024;

/// How long a handshake keeps its permit. The expensive work is done at the start, so a client that then stalls
/// continues without a permit until the handshake timeout.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection whose handshake is complete. The fields are boxed, because every future that the connection passes
/// through keeps room for it.
pub(super) struct TlsConnection<S> {
    pub stream: Box<TlsStream<S>>,
    /// The client's certificate, if the listener has verified one. Only HTTPS listeners do.
    pub client: Option<Box<TrustedClient>>,
}

/// A failed handshake.
#[derive(Debug)]
struct HandshakeFailure {
    /// The metric's `reason` label.
    reason: &'static str,
    error: io::Error,
}

impl HelloRejection {
    /// Returns the metric label, the alert (RFC 8446 6.2: `unrecognized_name`, `internal_error`) and the message.
    fn details(self) -> (&'static str, u8, &'static str) {
        match self {
            HelloRejection::UnknownName => ("unknown_sni", 112, "no listener matches the client's server name"),
            HelloRejection::NoCertificate => ("no_certificate", 80, "the listener has no usable certificate"),
        }
    }
}

impl From<io::Error> for HandshakeFailure {
    fn from(error: io::Error) -> Self {
        use rustls::Error::{InvalidCertificate, NoCertificatesPresented};
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
        let reason = match cause {
            Some(InvalidCertificate(_) | NoCertificatesPresented) => "client_certificate",
            Some(_) => "protocol",
            None => "other",
        };
        HandshakeFailure { reason, error }
    }
}

/// Performs the handshake within the timeout and the worker's concurrency limit. Records the SNI, the TLS version and
/// the client certificate in `info`.
///
/// # Errors
/// The handshake failed. The failure has been counted.
pub(super) async fn accept_tls(
    worker: &Arc<Worker>,
    info: &mut ConnectionInfo,
    stream: TcpStream,
) -> io::Result<TlsConnection<SmallWrites<TcpStream>>> {
    let handshake = async {
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first != [HANDSHAKE] && first[0].is_ascii_uppercase() {
            return Err(plain_http(worker, stream).await);
        }
        handshake(worker, info, stream, None).await
    };
    with_timeout(worker, handshake).await
}

/// Like [`accept_tls`], for a stream that is known to begin with a ClientHello. `alpn` is the protocol of a
/// TLSRoute's backend, which is selected if the client offers it.
///
/// # Errors
/// The handshake failed. The failure has been counted.
pub(super) async fn accept_tls_prefixed<S>(
    worker: &Arc<Worker>,
    info: &mut ConnectionInfo,
    stream: S,
    alpn: Option<&str>,
) -> io::Result<TlsConnection<SmallWrites<S>>>
where
    S: End,
{
    with_timeout(worker, handshake(worker, info, stream, alpn)).await
}

async fn with_timeout<T>(
    worker: &Worker,
    handshake: impl Future<Output = Result<T, HandshakeFailure>>,
) -> io::Result<T> {
    let handshake = tokio::time::timeout(worker.config.handshake_timeout, handshake);
    let timeout = |_| Err(HandshakeFailure { reason: "timeout", error: io::ErrorKind::TimedOut.into() });
    handshake
        .await
        .unwrap_or_else(timeout)
        .map_err(|HandshakeFailure { reason, error }| count_failure(worker, reason, error))
}

/// Counts a failed handshake and returns its error.
pub(super) fn count_failure(worker: &Worker, reason: &'static str, error: io::Error) -> io::Error {
    count(&worker.stats.handshakes_failed);
    worker.local.context().metrics.handshake_failed(reason);
    error
}

async fn handshake<S>(
    worker: &Arc<Worker>,
    info: &mut ConnectionInfo,
    stream: S,
    alpn: Option<&str>,
) -> Result<TlsConnection<SmallWrites<S>>, HandshakeFailure>
where
    S: End,
{
    let mut start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), SmallWrites::new(stream)).await?;
    // Take the permit only after the ClientHello, so that silent clients hold none.
    let place = worker.handshakes.acquire().await.map_err(io::Error::other)?;
    let name = start.client_hello().server_name().unwrap_or_default().to_ascii_lowercase();
    let table = worker.local.table();
    let selected = worker.certificates.select_at(&table, &info.gateway, info.port, &name);
    if let Some(successor) = table.successor(&info.gateway, info.port, &name) {
        let forwarding = table.parameters(&successor.gateway).and_then(|it| it.forward_client_certificate);
        info.forwarded_certificate = ForwardedCertificate::new(forwarding).or(info.forwarded_certificate.take());
    }
    // Also record an empty SNI: it confines the client to the listener that has no hostname.
    info.sni = Some(name);
    match selected {
        Ok(made) => {
            let mut config = Arc::clone(&made.config);
            // rustls would reject a client that offers only other protocols.
            if let Some(protocol) = alpn.map(str::as_bytes)
                && start.client_hello().alpn().is_some_and(|mut offered| offered.any(|it| it == protocol))
            {
                Arc::make_mut(&mut config).alpn_protocols = vec![protocol.to_vec()];
            }
            let mut accepting = pin!(start.into_stream(config));
            let mut stream = match tokio::time::timeout(PERMIT_TIMEOUT, &mut accepting).await {
                Ok(accepted) => accepted?,
                Err(_) => {
                    drop(place);
                    accepting.await?
                }
            };
            if buffers::are_small() {
                stream.get_mut().1.set_buffer_limit(Some(SMALL_WRITE));
            }
            if !made.http3() {
                info.alternative = None;
            }
            let session = stream.get_ref().1;
            info.tls_version = session.protocol_version().map(version_name);
            let client = record_certificate(info, &made, session.peer_certificates().unwrap_or_default());
            Ok(TlsConnection { stream: Box::new(stream), client })
        }
        Err(refusal) => {
            let (reason, alert, words) = refusal.details();
            start.io.write_all(&[21, 3, 3, 0, 2, 2, alert]).await?;
            start.io.shutdown().await?;
            Err(HandshakeFailure { reason, error: io::Error::other(words) })
        }
    }
}

/// Records what the client presented, for policies, filters and pods. Returns the certificate if it is verified.
fn record_certificate(
    info: &mut ConnectionInfo,
    made: &HandshakeConfig,
    chain: &[CertificateDer<'static>],
) -> Option<Box<TrustedClient>> {
    if made.collects_chain {
        let sni = info.sni.clone().unwrap_or_default();
        info.presented = Some(Arc::new(PresentedChain::new(sni, chain.to_vec())));
    }
    let clients = made.clients.as_ref()?;
    info.certificate = Some(Arc::new(clients.verified(chain)?));
    if let (Some(forwarded), [leaf, others @ ..]) = (&mut info.forwarded_certificate, chain) {
        let intermediates = if forwarded.with_chain { clients.intermediates(leaf, others) } else { Vec::new() };
        forwarded.set(leaf, &intermediates);
    }
    Some(Box::new(TrustedClient::new(clients, chain)))
}

fn version_name(version: rustls::ProtocolVersion) -> &'static str {
    match version {
        rustls::ProtocolVersion::TLSv1_3 => "1.3",
        rustls::ProtocolVersion::TLSv1_2 => "1.2",
        _ => "unknown",
    }
}

/// Responds with 400 to a client that sent plain HTTP.
async fn plain_http(worker: &Worker, mut stream: TcpStream) -> HandshakeFailure {
    let told = async {
        stream.write_all(PLAIN_HTTP).await?;
        stream.shutdown().await?;
        // Closing with unread bytes would reset the connection, and the response would be lost.
        tokio::io::copy(&mut (&mut stream).take(MAX_PLAIN), &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(worker.config.last_words, told).await;
    HandshakeFailure { reason: "protocol", error: io::Error::other("the client sent plain HTTP") }
}

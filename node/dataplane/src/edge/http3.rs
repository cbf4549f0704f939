//! Serves HTTP/3 on the UDP port with the same number as an HTTPS port.
//!
//! One thread serves each port. Each request runs in its own task, so that a panic in the still immature h3 crate (such
//! as hyperium/h3#330) fails only that request.

mod body;
mod connection_ids;
mod transport;

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use h3::error::Code;
use h3::quic::SendStream as _;
use h3::server::RequestResolver;
use http_body_util::BodyExt as _;
use meshgate_http::http2::header_list_size;
use meshgate_http::relay::Interim;
use meshgate_runtime::handover::{Handover, Offer};
use meshgate_tunnel::shared_quic_socket;
use quinn::crypto::rustls::{HandshakeData, QuicServerConfig};
use quinn::{Endpoint, EndpointConfig, IdleTimeout, Incoming, ServerConfig, TokioRuntime, TransportConfig};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::bound::BoundSocket;
use super::handshake::count_failure;
use super::responses::{self, NextResponse};
use super::serve::connection_info;
use super::stats::{OpenConnection, Refusal, count};
use super::stream_slots::{INCLUDED_STREAMS, MAX_STREAMS, StreamSlot, StreamSlots};
use super::streams::{MAX_FAILED_STREAMS, OpenStream, Streams, idle, limit_reached};
use super::windows::{CONNECTION_WINDOW, HTTP3_STREAM_WINDOW, Http3Window};
use super::worker::Worker;
use crate::proxy::metrics::ClientLimit;
use crate::proxy::{ClientBody, ConnectionInfo, client_key};
use body::{DISCARD_TIMEOUT, Http3Body, ResponseWriter, discard};
use connection_ids::GenerationIds;
use transport::{LastAccepted, StreamEvents, Transport, error_code};

/// The ALPN protocol ID (RFC 9114 3.1).
const ALPN: &[u8] = b"h3";

/// Unidirectional streams that a client may open: its control stream, two for QPACK, and a few that are ignored.
const MAX_CONTROL_STREAMS: u32 = 8;

/// The QUIC idle timeout and the keep-alive interval.
const IDLE_AND_KEEP_ALIVE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(10));

/// An error on a connection or a request.
type Http3Error = Box<dyn std::error::Error + Send + Sync>;

/// An HTTP/3 socket that is handed to a worker.
pub(super) struct Http3Socket {
    /// Bound, but not yet registered with a runtime.
    pub socket: (std::net::UdpSocket, Offer),
    /// The listener that the socket belongs to.
    pub bound: Arc<BoundSocket>,
    /// The worker's count of open connections.
    pub load: Arc<AtomicUsize>,
    /// Dropped when the socket stops accepting connections.
    pub ended: oneshot::Sender<()>,
}

/// Serves a socket until its listener has closed and the last connection has ended.
pub(super) async fn serve(worker: Arc<Worker>, quic: Http3Socket, running: TaskTracker) {
    let Http3Socket { socket: (socket, _offer), bound, load, ended } = quic;
    let endpoint = match config(&worker, &bound) {
        Ok(config) => endpoint(socket, config, &worker.handover),
        Err(error) => return tracing::error!(address = %bound.address, %error, "cannot configure HTTP/3"),
    };
    let endpoint = match endpoint {
        Ok(endpoint) => endpoint,
        Err(error) => return tracing::error!(address = %bound.address, %error, "cannot serve HTTP/3"),
    };
    loop {
        let incoming = tokio::select! {
            () = bound.closing.closed() => break,
            incoming = endpoint.accept() => incoming,
        };
        let Some(incoming) = incoming else { break };
        let stats = &worker.stats;
        count(&stats.accepted);
        if stats.active.load(Ordering::Relaxed) >= worker.config.max_connections {
            stats.refused(Refusal::OverLimit, incoming.remote_address());
            incoming.refuse();
        } else if meshgate_runtime::memory::is_shedding() {
            stats.refused(Refusal::LowMemory, incoming.remote_address());
            incoming.refuse();
        } else if worker.handshakes.available_permits() == 0 && incoming.may_retry() {
            // Under load, make the client prove its address with a Retry packet, which needs no state here.
            let _ = incoming.retry();
        } else {
            let open = OpenConnection::new(stats, &load, &worker.local.context().metrics.connections);
            running.spawn(connection(Arc::clone(&worker), Arc::clone(&bound), incoming, open));
        }
    }
    endpoint.set_server_config(None);
    drop(ended);
    endpoint.wait_idle().await;
}

fn endpoint(socket: std::net::UdpSocket, server: ServerConfig, handover: &Handover) -> std::io::Result<Endpoint> {
    let mut config = EndpointConfig::default();
    if let Some(generation) = handover.generation() {
        config.cid_generator(move || Box::new(GenerationIds(generation)));
    }
    let socket = shared_quic_socket(socket, handover)?;
    Endpoint::new_with_abstract_socket(config, Some(server), socket, Arc::new(TokioRuntime))
}

fn config(worker: &Arc<Worker>, bound: &Arc<BoundSocket>) -> Result<ServerConfig, Http3Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let chosen = SniResolver { worker: Arc::clone(worker), bound: Arc::clone(bound) };
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(chosen));
    tls.alpn_protocols = vec![ALPN.to_vec()];
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(INCLUDED_STREAMS.into())
        .max_concurrent_uni_streams(MAX_CONTROL_STREAMS.into())
        .stream_receive_window(HTTP3_STREAM_WINDOW.into())
        .receive_window(CONNECTION_WINDOW.into())
        .send_window(CONNECTION_WINDOW.into())
        .max_idle_timeout(Some(IdleTimeout::try_from(IDLE_AND_KEEP_ALIVE.0)?))
        .keep_alive_interval(Some(IDLE_AND_KEEP_ALIVE.1))
        .datagram_receive_buffer_size(None);
    let mut config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls)?));
    config.transport_config(Arc::new(transport));
    Ok(config)
}

/// Selects a certificate as over TCP: the SNI selects the listener. A listener that does not allow HTTP/3 yields none.
struct SniResolver {
    worker: Arc<Worker>,
    bound: Arc<BoundSocket>,
}

impl ResolvesServerCert for SniResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default().to_ascii_lowercase();
        let BoundSocket { gateway, port, .. } = &*self.bound;
        let table = self.worker.local.table();
        let made = self.worker.certificates.select_at(&table, gateway, *port, &name).ok()?;
        if made.http3() { made.config.cert_resolver.resolve(hello) } else { None }
    }
}

impl fmt::Debug for SniResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SniResolver").field(&self.bound).finish()
    }
}

async fn connection(worker: Arc<Worker>, bound: Arc<BoundSocket>, incoming: Incoming, open: OpenConnection) {
    let client = incoming.remote_address();
    let connection = match accept_quic(&worker, incoming).await {
        Ok(connection) => connection,
        Err(error) => {
            let error = count_failure(&worker, "http3", std::io::Error::other(error));
            return tracing::debug!(%client, %error, "HTTP/3 handshake failed");
        }
    };
    if let Err(error) = requests(&worker, &bound, &connection).await {
        tracing::debug!(%client, %error, "HTTP/3 connection ended");
    }
    drop(open);
}

async fn accept_quic(worker: &Worker, incoming: Incoming) -> Result<quinn::Connection, Http3Error> {
    let _place = worker.handshakes.acquire().await?;
    Ok(timeout(worker.config.handshake_timeout, incoming.accept()?).await??)
}

fn info(worker: &Worker, bound: &BoundSocket, connection: &quinn::Connection) -> Arc<ConnectionInfo> {
    let said = connection.handshake_data().and_then(|data| data.downcast::<HandshakeData>().ok());
    let name = said.and_then(|data| data.server_name).unwrap_or_default();
    Arc::new(ConnectionInfo {
        sni: Some(name.to_ascii_lowercase()),
        tls_version: Some("1.3"),
        alternative: None,
        ..connection_info(worker, bound, (connection.remote_address(), bound.dialled()))
    })
}

fn codec(worker: &Worker, info: &ConnectionInfo) -> h3::server::Builder {
    let max_head = worker.local.table().largest_head(&info.gateway, info.canonical.max_head);
    let mut codec = h3::server::builder();
    codec.max_field_section_size(header_list_size(max_head).into()).send_grease(false);
    codec
}

/// Serves a connection's requests until it ends, reaches its idle timeout, or its listener closes.
async fn requests(worker: &Arc<Worker>, bound: &BoundSocket, connection: &quinn::Connection) -> Result<(), Http3Error> {
    let streams = Streams::new(worker.local.context().clock.now());
    let mut known = info(worker, bound, connection);
    let last_accepted = LastAccepted::default();
    let mut http = codec(worker, &known).build::<_, Bytes>(Transport::new(connection, &last_accepted)).await?;
    let mut tasks = JoinSet::new();
    let mut leaves = false;
    let mut window = Http3Window::new(client_key(known.client.ip()));
    let mut failed_streams = 0;
    let slots = StreamSlots::default();
    let mut stream_limit = INCLUDED_STREAMS;
    while !(leaves && tasks.is_empty()) {
        let ends = select(Box::pin(bound.closing.closed()), Box::pin(idle(worker, &streams, known.idle_timeout)));
        let ends = async move {
            if failed_streams < MAX_FAILED_STREAMS {
                ends.await;
            }
        };
        tokio::select! {
            accepted = http.accept(), if !leaves => {
                let Some(mut request) = accepted? else { break };
                let mut events = last_accepted.lock().take().ok_or("a request has no stream")?;
                // A QUIC client may migrate to another address.
                if connection.remote_address() != known.client {
                    known = info(worker, bound, connection);
                }
                let Some(slot) = admit(&mut request, &slots, worker, &known) else {
                    failed_streams += 1;
                    continue;
                };
                let busy = OpenStream::new(&streams, worker);
                // A request that arrives with its cancellation counts as aborted, and costs no pod anything.
                if events.stopped.as_mut().now_or_never().is_some() {
                    failed_streams += 1;
                    continue;
                }
                let exchange = Box::pin(exchange(request, Arc::clone(worker), Arc::clone(&known), busy));
                tasks.spawn(serve_stream(exchange, events, slot));
                raise_stream_limit(connection, &mut stream_limit, tasks.len());
            }
            rejected = reject_request(connection), if leaves => rejected?,
            Some(ended) = tasks.join_next() => match ended {
                Ok(Ok(limit)) => limit.into_iter().for_each(|limit| limit_reached(worker, limit, known.client)),
                Ok(Err(error)) => {
                    tracing::debug!(client = %known.client, %error, "HTTP/3 request aborted");
                    failed_streams += 1;
                }
                Err(error) => tracing::error!(client = %known.client, %error, "HTTP/3 request task panicked"),
            },
            () = streams.abused.cancelled() => {
                close_for_aborts(connection, worker, &known);
                return Ok(());
            }
            size = window.grown(&streams), if !tasks.is_empty() => connection.set_receive_window(size.into()),
            () = ends, if !leaves => {
                leaves = true;
                if failed_streams >= MAX_FAILED_STREAMS {
                    limit_reached(worker, ClientLimit::StreamErrors, known.client);
                }
                // GOAWAY names the first unprocessed stream (RFC 9114 5.2), and h3 counts from the last accepted one.
                http.shutdown(1).await?;
            }
        }
    }
    // The last response may still be in flight, and closing the connection would discard it.
    let _ = timeout(worker.config.last_words, connection.closed()).await;
    Ok(())
}

/// Rejects the next request after GOAWAY, so that its client can repeat it. h3 would still accept the one that GOAWAY names.
async fn reject_request(connection: &quinn::Connection) -> Result<(), quinn::ConnectionError> {
    let (mut send, mut receive) = connection.accept_bi().await?;
    let code = error_code(Code::H3_REQUEST_REJECTED.value());
    let _ = send.reset(code);
    let _ = receive.stop(code);
    Ok(())
}

fn close_for_aborts(connection: &quinn::Connection, worker: &Worker, info: &ConnectionInfo) {
    info.set_closed_for(ClientLimit::AbortedRequests);
    connection.close(error_code(Code::H3_EXCESSIVE_LOAD.value()), b"too many aborted requests");
    limit_reached(worker, ClientLimit::AbortedRequests, info.client);
}

/// Takes a slot for a request, or rejects it with the code that allows a retry.
fn admit(
    request: &mut RequestResolver<Transport, Bytes>,
    slots: &StreamSlots,
    worker: &Worker,
    info: &ConnectionInfo,
) -> Option<StreamSlot> {
    let reject = |limit: &ClientLimit| {
        request.frame_stream.reset(Code::H3_REQUEST_REJECTED.value());
        limit_reached(worker, *limit, info.client);
    };
    slots.take(worker, info, None, None).inspect_err(reject).ok()
}

/// Doubles a connection's limit of streams once half of them are open. The limit starts low, because quinn allocates an
/// entry for each stream that the client may open.
fn raise_stream_limit(connection: &quinn::Connection, limit: &mut u32, open: usize) {
    if *limit < MAX_STREAMS && open > *limit as usize / 2 {
        *limit = (*limit * 2).min(MAX_STREAMS);
        connection.set_max_concurrent_bi_streams((*limit).into());
    }
}

/// Runs an exchange until it ends or the client cancels it, and discards the part of the request that it leaves unread.
/// Returns the limit that has ended the discarding, if one has.
async fn serve_stream(
    exchange: impl Future<Output = Result<(), Http3Error>> + Unpin,
    events: StreamEvents,
    _slot: StreamSlot,
) -> Result<Option<ClientLimit>, Http3Error> {
    let StreamEvents { stopped, unread } = events;
    let responding = pin!(async move {
        match select(exchange, stopped).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err("the client has cancelled the request".into()),
        }
    });
    let discarding = pin!(async move { discard(unread.await.ok()?.into_chunks()).await });
    match select(responding, discarding).await {
        Either::Left((result, discarding)) => {
            result?;
            // A pod may still be reading the body, which then outlives this task. The discarding has a shorter timeout.
            Ok(timeout(2 * DISCARD_TIMEOUT, discarding).await.unwrap_or(None))
        }
        Either::Right((limit, responding)) => responding.await.map(|()| limit),
    }
}

/// Serves one request, from its head to the end of its response.
async fn exchange(
    request: RequestResolver<Transport, Bytes>,
    worker: Arc<Worker>,
    info: Arc<ConnectionInfo>,
    mut busy: OpenStream,
) -> Result<(), Http3Error> {
    busy.wait_for_budget().await;
    let client = info.client;
    let record_timeout = |_: &Elapsed| limit_reached(&worker, ClientLimit::FirstBytesTimeout, client);
    let (request, stream) =
        timeout(info.header_timeout, request.resolve_request()).await.inspect_err(record_timeout)??;
    let (send, receive) = stream.split();
    let mut answer = ResponseWriter::new(send, request.method(), info.idle_timeout);
    let body =
        timeout(info.header_timeout, Http3Body::of(&request, receive, &busy)).await.inspect_err(record_timeout)??;
    let (head, ()) = request.into_parts();
    let body = ClientBody::Other(body.boxed_unsync());
    let interim = Interim::default();
    let mut responses = responses::to(&worker, &info, None, Box::new(head), body, &interim);
    let response = loop {
        match responses.next().await {
            NextResponse::Interim(head) => answer.head(head).await?,
            NextResponse::Final(response) => break response,
        }
    };
    let _busy = busy.answered();
    if response.extensions().get::<meshgate_http::Abort>().is_some() {
        // Dropping the writer resets the stream.
        return Err("the request gets no response".into());
    }
    answer.write(response).await.inspect_err(|error| {
        if error.is::<Elapsed>() {
            limit_reached(&worker, ClientLimit::StallTimeout, client);
        }
    })
}

//! Serves a client's HTTP/2 connection. Each request runs in its own task.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::ext::Protocol;
use h2::server::{Builder, Connection, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream};
use http::header::{CONTENT_LENGTH, SEC_WEBSOCKET_ACCEPT};
use http::{Method, Response, StatusCode, request};
use http_body::Body as _;
use meshgate_http::BodyError;
use meshgate_http::h1::Closing;
use meshgate_http::http2::{Duplex, Outgoing, RawPaths, ReceivedBody, header_list_size, ping_timed_out};
use meshgate_http::relay::{self, Interim, Upgraded};
use meshgate_runtime::future::boxed;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::bound::PodEntrance;
use super::flood_limit::{FloodLimit, OnFlood};
use super::pod_share::PodShare;
use super::responses::{self, NextResponse};
use super::streams::{MAX_STREAMS, OpenStream, Streams, idle, limit_reached, record_stall};
use super::windows::{CONNECTION_WINDOW, DISTANT, UploadWindows};
use super::worker::Worker;
use crate::proxy::metrics::ClientLimit;
use crate::proxy::{ClientBody, ConnectionInfo, GrpcProtocol, WEBSOCKET};

/// Response bytes buffered per stream.
const SEND_BUFFER: usize = 64 * 1024;

/// Streams that may be reset because of a client's errors before the connection is closed.
const MAX_ERROR_RESETS: usize = 256;

/// Streams that a client may reset before they have been accepted.
const MAX_PENDING_RESETS: usize = 1_024;

/// Concurrent streams on an enrolled pod's connection. Each beyond [`MAX_STREAMS`] is charged to the pod's share.
const MAX_POD_STREAMS: u32 = 4_096;

/// Streams that the codec remembers for a second after it has reset them, as it does after an early response. Frames
/// that are still in flight for any other closed stream count as the client's errors.
const REMEMBERED_RESETS: usize = 1_024;

/// Memory for DATA frames that wait for the pod, beyond their payload. A stream's initial window takes 3.2 MiB if it is
/// full of empty gRPC messages.
const SMALL_FRAME_MEMORY: usize = 4 * 1024 * 1024;

/// The time for sending the GOAWAY at a limit, and then again for the client to close its end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Bytes that are discarded while the client closes its end.
const MAX_DISCARDED: u64 = 1024 * 1024;

/// Interval between keep-alive PINGs, and the timeout for their acknowledgement.
const PING: Duration = Duration::from_secs(30);

/// What the requests of a connection share.
struct Client {
    worker: Arc<Worker>,
    info: Arc<ConnectionInfo>,
    streams: Arc<Streams>,
    /// Set if the client is an enrolled pod.
    pod: Option<Arc<PodEntrance>>,
}

impl Client {
    fn codec(&self) -> Builder {
        let max_head = self.worker.local.table().largest_head(&self.info.gateway, self.info.canonical.max_head);
        let is_pod = self.pod.is_some();
        let mut codec = Builder::new();
        codec
            .max_concurrent_streams(if is_pod { MAX_POD_STREAMS } else { MAX_STREAMS })
            .max_local_error_reset_streams(Some(if is_pod { MAX_POD_STREAMS as usize } else { MAX_ERROR_RESETS }))
            .max_pending_accept_reset_streams(if is_pod { MAX_POD_STREAMS as usize } else { MAX_PENDING_RESETS })
            .max_concurrent_reset_streams(REMEMBERED_RESETS)
            .data_frame_budget(SMALL_FRAME_MEMORY)
            .max_header_list_size(header_list_size(max_head))
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_send_buffer_size(SEND_BUFFER)
            .enable_connect_protocol();
        codec
    }

    /// Charges a new stream to an enrolled pod's share, unless the share of its connection covers it.
    fn charge_stream(&self) -> Result<Option<PodShare<'_>>, ClientLimit> {
        match &self.pod {
            Some(pod) if self.streams.open.load(Ordering::Relaxed) >= MAX_STREAMS as usize => {
                PodShare::take(pod, &self.worker).map(Some).ok_or(ClientLimit::PodShare)
            }
            _ => Ok(None),
        }
    }

    fn reached(&self, limit: ClientLimit) {
        limit_reached(&self.worker, limit, self.info.client);
    }
}

/// Serves a connection from its preface until it ends.
pub(super) async fn serve<S>(
    worker: &Arc<Worker>,
    closing: &Closing,
    info: Arc<ConnectionInfo>,
    pod: Option<Arc<PodEntrance>>,
    mut stream: S,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let flooded = Notify::new();
    let mut limited =
        FloodLimit::new(&mut stream, if pod.is_some() { OnFlood::Pause } else { OnFlood::Stop }, &flooded);
    let streams = Streams::new(worker.local.context().clock.now());
    let client = Arc::new(Client { worker: Arc::clone(worker), info, streams, pod });
    let ended = drive(&client, closing, &mut limited, &flooded).await;
    match (limited.codec_limit(), ended) {
        (Some(limit), _) | (None, Ok(Some(limit))) => client.reached(limit),
        (None, ended) => return ended.map(drop),
    }
    drop(limited);
    // Closing a socket with unread bytes resets it, which can destroy the GOAWAY in flight.
    let _ = timeout(CLOSE_TIMEOUT, tokio::io::copy(&mut stream.take(MAX_DISCARDED), &mut tokio::io::sink())).await;
    Ok(())
}

/// Runs the codec until the connection ends. Returns the limit for which it has closed the connection, if any.
async fn drive<S: AsyncRead + AsyncWrite + Unpin>(
    client: &Arc<Client>,
    closing: &Closing,
    stream: S,
    flooded: &Notify,
) -> io::Result<Option<ClientLimit>> {
    let Client { worker, info, streams, pod } = &**client;
    let timer = &worker.local.timer;
    let paths = RawPaths::default();
    // Boxed, or the handshake's state would occupy memory for the whole life of the connection.
    let handshake = Box::pin(client.codec().handshake::<_, Bytes>(paths.wrap(stream)));
    let mut connection = tokio::select! {
        biased;
        connection = handshake => connection.map_err(io::Error::other)?,
        () = timer.after(info.header_timeout) => return Ok(Some(ClientLimit::FirstBytesTimeout)),
    };
    let (pings, distant) = (connection.ping_pong(), Notify::new());
    let mut reached = pin!(async {
        tokio::select! {
            biased;
            () = flooded.notified() => ClientLimit::ControlFrames,
            () = streams.abused.cancelled(), if pod.is_none() => ClientLimit::AbortedRequests,
            () = ping(pings, &streams.uploading, &distant) => ClientLimit::PingTimeout,
        }
    });
    let mut windows = None;
    let idled = loop {
        tokio::select! {
            biased;
            ended = accept(&mut connection, client, &paths) => return ended.map(|()| None),
            limit = &mut reached => return Ok(Some(go_away(&mut connection, limit).await)),
            () = closing.closed() => break false,
            () = idle(worker, streams, info.idle_timeout) => break true,
            () = distant.notified(), if windows.is_none() => {
                let grown = windows.insert(UploadWindows::take());
                connection.set_target_window_size(grown.connection());
                // This fails only if the client has not acknowledged the first SETTINGS. Its window then stays small.
                let _ = connection.set_initial_window_size(grown.stream());
            }
        }
    };
    connection.graceful_shutdown();
    tokio::select! {
        ended = accept(&mut connection, client, &paths) => ended.map(|()| None),
        limit = reached => Ok(Some(go_away(&mut connection, limit).await)),
        // All responses have been queued. Do not wait forever for a client that does not read the last one.
        () = timer.after(info.idle_timeout), if idled => Ok(None),
    }
}

/// Ends all streams, sends the GOAWAY for a limit, and returns the limit.
async fn go_away<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S, Bytes>,
    limit: ClientLimit,
) -> ClientLimit {
    let reason = if limit == ClientLimit::PingTimeout { Reason::NO_ERROR } else { Reason::ENHANCE_YOUR_CALM };
    connection.abrupt_shutdown(reason);
    let _ = timeout(CLOSE_TIMEOUT, poll_fn(|cx| connection.poll_closed(cx))).await;
    limit
}

/// Sends keep-alive PINGs, and resolves when one times out. An extra PING measures the round-trip time at the first
/// large upload, and notifies `distant` if the windows should grow.
async fn ping(pings: Option<PingPong>, uploading: &Notify, distant: &Notify) {
    let Some(mut pings) = pings else { return std::future::pending().await };
    loop {
        let measuring = tokio::select! {
            () = uploading.notified() => true,
            () = sleep(PING) => false,
        };
        let sent = Instant::now();
        if timeout(PING, pings.ping(Ping::opaque())).await.is_err() {
            return;
        }
        if measuring {
            if sent.elapsed() >= DISTANT {
                distant.notify_one();
            }
            return ping_timed_out(Some(pings), PING, PING).await;
        }
    }
}

/// Drives a connection until it ends, and spawns a task for each request.
async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S, Bytes>,
    client: &Arc<Client>,
    paths: &RawPaths,
) -> io::Result<()> {
    while let Some(accepted) = connection.accept().await {
        let (request, respond) = accepted.map_err(io::Error::other)?;
        let (mut head, stream) = request.into_parts();
        paths.restore(&mut head);
        let head = Box::new(head);
        let client = Arc::clone(client);
        // Boxed, because tokio copies a task's future several times.
        tokio::spawn(boxed(|| async move {
            if let Err(error) = exchange(head, (respond, stream), &client).await {
                tracing::debug!(%error, "HTTP/2 request aborted");
            }
        }));
    }
    Ok(())
}

/// Serves one request, from its head to the end of its response.
async fn exchange(
    mut head: Box<request::Parts>,
    (mut respond, stream): (SendResponse<Bytes>, RecvStream),
    client: &Client,
) -> Result<(), BodyError> {
    let Ok(_share) = client.charge_stream().inspect_err(|limit| client.reached(*limit)) else {
        respond.send_reset(Reason::REFUSED_STREAM);
        return Ok(());
    };
    let Client { worker, info, streams, .. } = client;
    let mut busy = OpenStream::new(streams, worker);
    if client.pod.is_none() {
        busy.is_grpc = head.method == Method::POST && GrpcProtocol::of(&head.headers).is_some();
        tokio::select! {
            biased;
            () = busy.wait_for_budget() => {}
            _ = poll_fn(|cx| respond.poll_reset(cx)) => return Ok(()),
        }
    }
    let mut received = ReceivedBody::new(stream, &head.headers);
    if !received.is_end_stream() {
        received.set_meter(busy.meter());
    }
    let (body, websocket) = if opens_websocket(&head) {
        // The proxy treats it like any other upgrade. Its `Protocol` stays in the extensions.
        head.method = Method::GET;
        (ClientBody::Other(Default::default()), Some(received))
    } else {
        (ClientBody::H2(received), None)
    };
    let interim = Interim::default();
    let mut responses = responses::to(worker, Arc::clone(info), head, body, &interim);
    let (mut head, body) = loop {
        tokio::select! {
            biased;
            reset = poll_fn(|cx| respond.poll_reset(cx)) => return Err(h2::Error::from(reset?).into()),
            next = responses.next() => match next {
                NextResponse::Interim(response) => respond.send_informational(response)?,
                NextResponse::Final(response) => break response.into_parts(),
            }
        }
    };
    let busy = busy.answered();
    if head.extensions.get::<meshgate_http::Abort>().is_some() {
        respond.send_reset(Reason::CANCEL);
        return Ok(());
    }
    let timer = &busy.worker.local.timer;
    if let Some((received, upgraded)) = websocket.zip(head.extensions.remove::<Upgraded>()) {
        head.status = StatusCode::OK;
        head.headers.remove(SEC_WEBSOCKET_ACCEPT);
        head.headers.remove(CONTENT_LENGTH);
        let outgoing = Outgoing::new(respond.send_response(Response::from_parts(head, ()), false)?);
        let ended = Box::pin(upgraded.serve(Duplex::new(outgoing, received), timer, relay::IDLE)).await;
        return Ok(ended.inspect_err(|error| record_stall(worker, error, info.client))?);
    }
    if body.is_end_stream() {
        respond.send_response(Response::from_parts(head, ()), true)?;
        return Ok(());
    }
    if let Some(length) = body.size_hint().exact() {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let mut outgoing = Outgoing::new(respond.send_response(Response::from_parts(head, ()), false)?);
    let sent = outgoing.send(body, Some((timer, info.idle_timeout))).await;
    if outgoing.has_stalled() {
        client.reached(ClientLimit::StallTimeout);
    }
    sent.inspect_err(|error| outgoing.fail(error))
}

/// Returns whether this is the extended CONNECT of a WebSocket (RFC 8441). The proxy rejects every other CONNECT.
fn opens_websocket(head: &request::Parts) -> bool {
    head.method == Method::CONNECT
        && head.extensions.get::<Protocol>().is_some_and(|protocol| protocol.as_str().eq_ignore_ascii_case(WEBSOCKET))
        && head.headers.get(CONTENT_LENGTH).is_none_or(|length| length == "0")
}

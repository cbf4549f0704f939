//! Serves a client's HTTP/2 connection. Each request runs in its own task.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::ext::Protocol;
use h2::server::{Builder, Connection, SendResponse};
use h2::{Ping, PingPong, RecvStream};
use http::header::{CONTENT_LENGTH, SEC_WEBSOCKET_ACCEPT};
use http::{Method, Response, StatusCode, request};
use http_body::Body as _;
use meshgate_http::BodyError;
use meshgate_http::h1::Closing;
use meshgate_http::http2::{Duplex, Outgoing, RawPaths, ReceivedBody, header_list_size, ping_timed_out};
use meshgate_http::relay::{self, Interim, Upgraded};
use meshgate_runtime::future::boxed;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::flood_limit::FloodLimit;
use super::responses::{self, NextResponse};
use super::streams::{MAX_STREAMS, OpenStream, Streams, flooded, idle};
use super::windows::{CONNECTION_WINDOW, DISTANT, UploadWindows};
use super::worker::Worker;
use crate::proxy::{ClientBody, ConnectionInfo, WEBSOCKET};

/// Response bytes buffered per stream.
const SEND_BUFFER: usize = 64 * 1024;

/// Streams that may be reset because of a client's errors before the connection is closed.
const MAX_ERROR_RESETS: usize = 32;

/// Streams that a client may reset before they have been accepted.
const MAX_PENDING_RESETS: usize = 20;

/// Interval between keep-alive PINGs, and the timeout for their acknowledgement.
const PING: Duration = Duration::from_secs(30);

/// Serves a connection from its preface until it ends.
pub(super) async fn serve<S>(
    worker: &Arc<Worker>,
    closing: &Closing,
    info: Arc<ConnectionInfo>,
    stream: S,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let timer = &worker.local.timer;
    let paths = RawPaths::default();
    let max_head = worker.local.table().largest_head(&info.gateway, info.canonical.max_head);
    let handshake = Builder::new()
        .max_concurrent_streams(MAX_STREAMS)
        .max_local_error_reset_streams(Some(MAX_ERROR_RESETS))
        .max_pending_accept_reset_streams(MAX_PENDING_RESETS)
        .max_header_list_size(header_list_size(max_head))
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buffer_size(SEND_BUFFER)
        .enable_connect_protocol()
        .handshake(paths.wrap(FloodLimit::new(stream, Arc::clone(&worker.stats))));
    let mut connection = tokio::select! {
        biased;
        // Boxed, or the handshake's state would occupy memory for the whole life of the connection.
        connection = Box::pin(handshake) => connection.map_err(io::Error::other)?,
        () = timer.after(info.header_timeout) => return Err(io::ErrorKind::TimedOut.into()),
    };
    let streams = Streams::new(worker.local.context().clock.now());
    let (pings, distant) = (connection.ping_pong(), Notify::new());
    let mut failed = pin!(async {
        tokio::select! {
            biased;
            () = streams.abused.cancelled() => flooded(worker),
            () = ping(pings, &streams.uploading, &distant) => Err(io::ErrorKind::TimedOut.into()),
        }
    });
    let mut windows = None;
    let idled = loop {
        tokio::select! {
            biased;
            ended = accept(&mut connection, worker, &info, &streams, &paths) => return ended,
            failed = &mut failed => return failed,
            () = closing.closed() => break false,
            () = idle(worker, &streams, info.idle_timeout) => break true,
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
        ended = accept(&mut connection, worker, &info, &streams, &paths) => ended,
        failed = failed => failed,
        // All responses have been queued. Do not wait forever for a client that does not read the last one.
        () = timer.after(info.idle_timeout), if idled => Ok(()),
    }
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
    worker: &Arc<Worker>,
    info: &Arc<ConnectionInfo>,
    streams: &Arc<Streams>,
    paths: &RawPaths,
) -> io::Result<()> {
    while let Some(accepted) = connection.accept().await {
        let (request, respond) = accepted.map_err(io::Error::other)?;
        let (mut head, stream) = request.into_parts();
        paths.restore(&mut head);
        let (head, info, busy) = (Box::new(head), Arc::clone(info), OpenStream::new(streams, worker));
        // Boxed, because tokio copies a task's future several times.
        tokio::spawn(boxed(|| async move {
            if let Err(error) = exchange(head, (respond, stream), info, busy).await {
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
    info: Arc<ConnectionInfo>,
    busy: OpenStream,
) -> Result<(), BodyError> {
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
    let (patience, interim) = (info.idle_timeout, Interim::default());
    let mut responses = responses::to(&busy.worker, info, head, body, &interim);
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
        respond.send_reset(h2::Reason::CANCEL);
        return Ok(());
    }
    let timer = &busy.worker.local.timer;
    if let Some((received, upgraded)) = websocket.zip(head.extensions.remove::<Upgraded>()) {
        head.status = StatusCode::OK;
        head.headers.remove(SEC_WEBSOCKET_ACCEPT);
        head.headers.remove(CONTENT_LENGTH);
        let outgoing = Outgoing::new(respond.send_response(Response::from_parts(head, ()), false)?);
        return Ok(Box::pin(upgraded.serve(Duplex::new(outgoing, received), timer, relay::IDLE)).await?);
    }
    if body.is_end_stream() {
        respond.send_response(Response::from_parts(head, ()), true)?;
        return Ok(());
    }
    if let Some(length) = body.size_hint().exact() {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let mut outgoing = Outgoing::new(respond.send_response(Response::from_parts(head, ()), false)?);
    outgoing.send(body, Some((timer, patience))).await.inspect_err(|error| outgoing.fail(error))
}

/// Returns whether this is the extended CONNECT of a WebSocket (RFC 8441). The proxy rejects every other CONNECT.
fn opens_websocket(head: &request::Parts) -> bool {
    head.method == Method::CONNECT
        && head.extensions.get::<Protocol>().is_some_and(|protocol| protocol.as_str().eq_ignore_ascii_case(WEBSOCKET))
        && head.headers.get(CONTENT_LENGTH).is_none_or(|length| length == "0")
}

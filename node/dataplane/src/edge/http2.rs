//! Serves a client's HTTP/2 connection. Each request runs in its own task.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::ext::Protocol;
use h2::server::{Builder, Connection, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream};
use http::header::{CONTENT_LENGTH, SEC_WEBSOCKET_ACCEPT};
use http::{Method, Response, StatusCode, request, response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use meshgate_core::sanitize::HEADER_LINES;
use meshgate_http::BodyError;
use meshgate_http::h1::{Closing, IndexBackoff, ServerBody as _};
use meshgate_http::http2::{Backlog, Duplex, Outgoing, RawPaths, ReceivedBody, header_list_size, ping_timed_out};
use meshgate_http::relay::{self, Interim, Upgraded};
use meshgate_runtime::future::boxed;
use meshgate_runtime::timer::CoarseTimer;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::bound::PodEntrance;
use super::first_byte::{close_grace_elapsed, first_byte_timeout};
use super::flood_limit::{FloodLimit, FloodSignals, OnFlood};
use super::pod_share::allows_pauses;
use super::responses::{self, NextResponse};
use super::stream_slots::{MAX_STREAMS, ResponseSlot, StreamSlot, StreamSlots};
use super::streams::{MAX_FAILED_STREAMS, OpenStream, Streams, idle, limit_reached, record_stall};
use super::windows::{CONNECTION_WINDOW, ConnectionWindow, DISTANT, UploadWindows};
use super::worker::Worker;
use crate::proxy::collecting::{CollectingStream, NO_FRAME_BUDGET};
use crate::proxy::metrics::ClientLimit;
use crate::proxy::reset_gate::{ResetGate, sends_late_data};
use crate::proxy::{ClientBody, ConnectionInfo, ResponseBody, WEBSOCKET, client_key, short};

/// Response bytes buffered per stream.
const SEND_BUFFER: usize = 64 * 1024;

/// Streams that the codec may reset for errors in a connection's life, before it closes the connection. Nothing else bounds
/// the resets that are queued for a client that does not read.
///
/// The codec counts malformed frames, streams beyond [`MAX_STREAMS`], and DATA on a closed stream, which grpc-java sends
/// when it cancels a call. So this leaves room for each stream that is open at the graceful GOAWAY to fail too.
const MAX_ERROR_RESETS: usize = MAX_FAILED_STREAMS + MAX_STREAMS as usize;

/// Streams that the codec remembers for a second after it has reset them, as it does after an early response. Frames
/// that are still in flight for any other closed stream count as the client's errors.
const REMEMBERED_RESETS: usize = 1_024;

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
    slots: StreamSlots,
    backlog: Backlog,
    resets: ResetGate,
    /// Whether the client sends DATA after its resets. The first request with a body decides.
    sends_late_data: OnceLock<bool>,
    signals: FloodSignals,
    /// Set if requests may take the short path.
    short_path: Option<IndexBackoff>,
    /// Set if the client is an enrolled pod.
    pod: Option<Arc<PodEntrance>>,
}

impl Client {
    fn codec(&self) -> Builder {
        let max_head = self.worker.local.table().largest_head(&self.info.gateway, self.info.canonical.max_head);
        let mut codec = Builder::new();
        codec
            .max_concurrent_streams(MAX_STREAMS)
            .max_local_error_reset_streams(Some(MAX_ERROR_RESETS))
            .max_pending_accept_reset_streams(MAX_STREAMS as usize)
            .max_concurrent_reset_streams(REMEMBERED_RESETS)
            .data_frame_budget(NO_FRAME_BUDGET)
            .max_header_list_size(header_list_size(max_head))
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_send_buffer_size(SEND_BUFFER)
            .enable_connect_protocol();
        codec
    }

    /// The timer that limits a pause in an open stream, unless the client may pause for any time.
    fn pause_timer(&self) -> Option<&CoarseTimer> {
        (!self.allows_pauses()).then_some(&self.worker.local.timer)
    }

    fn allows_pauses(&self) -> bool {
        allows_pauses(&self.info, self.pod.as_deref())
    }

    /// Takes a slot for a request, or refuses it with the code that allows a retry.
    fn admit(&self, head: &request::Parts, respond: &mut SendResponse<Bytes>) -> Option<StreamSlot> {
        let refuse = |limit: &ClientLimit| {
            self.reached(*limit);
            // A stream that is reset already gets no refusal that would count as a failure, so it counts as aborted.
            if respond.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
                drop(OpenStream::new(&self.streams, &self.worker));
            }
            respond.send_reset(Reason::REFUSED_STREAM);
        };
        self.slots.take(&self.worker, &self.info, self.pod.as_deref(), Some(head)).inspect_err(refuse).ok()
    }

    /// Meters a request's body, and learns from the first how the client cancels.
    fn begin_upload(&self, head: &request::Parts, body: &mut ReceivedBody, stream: &OpenStream) {
        body.set_meter(stream.meter());
        self.sends_late_data.get_or_init(|| sends_late_data(&head.headers));
    }

    fn is_socket_full(&self) -> bool {
        self.signals.is_socket_full.load(Ordering::Relaxed)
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
    let on_flood = if pod.is_some() { OnFlood::Pause } else { OnFlood::Stop };
    let streams = Streams::new(worker.local.context().clock.now());
    let client = Arc::new(Client {
        worker: Arc::clone(worker),
        short_path: short::is_available(&info).then(IndexBackoff::default),
        info,
        streams,
        slots: StreamSlots::default(),
        backlog: Backlog::default(),
        resets: ResetGate::default(),
        sends_late_data: OnceLock::new(),
        signals: FloodSignals::default(),
        pod,
    });
    let mut limited = FloodLimit::new(&mut stream, on_flood, &client.signals);
    let ended = drive(&client, closing, &mut limited).await;
    match (limited.codec_limit(), ended) {
        (Some(limit), _) | (None, Ok(Some(limit))) => {
            client.info.set_closed_for(limit);
            client.reached(limit);
        }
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
) -> io::Result<Option<ClientLimit>> {
    let Client { worker, info, streams, signals, pod, .. } = &**client;
    let timer = &worker.local.timer;
    let paths = RawPaths::default();
    let stream = CollectingStream::of_client(stream, client.backlog.clone(), client.resets.clone());
    // Boxed, or the handshake's state would occupy memory for the whole life of the connection.
    let handshake = Box::pin(client.codec().handshake::<_, Bytes>(paths.wrap(stream)));
    let silence = first_byte_timeout(worker, info).unwrap_or(info.header_timeout);
    let mut connection = tokio::select! {
        biased;
        connection = handshake => connection.map_err(io::Error::other)?,
        () = timer.after(silence) => return Ok(Some(ClientLimit::FirstBytesTimeout)),
        () = close_grace_elapsed(worker, closing) => return Ok(None),
    };
    let (pings, distant) = (connection.ping_pong().filter(|_| !client.allows_pauses()), Notify::new());
    let mut reached = pin!(async {
        tokio::select! {
            biased;
            () = signals.stopped.notified() => ClientLimit::ControlFrames,
            () = streams.abused.cancelled(), if pod.is_none() => ClientLimit::AbortedRequests,
            () = ping(pings, &streams.uploading, &distant) => ClientLimit::PingTimeout,
        }
    });
    let mut windows = None;
    // The pods of a node share an IPv6 /64.
    let mut window = ConnectionWindow::new(if pod.is_some() { info.client.ip() } else { client_key(info.client.ip()) });
    let idled = loop {
        tokio::select! {
            biased;
            ended = accept(&mut connection, client, &paths, &mut window) => return ended.map(|()| None),
            limit = &mut reached => return Ok(Some(go_away(&mut connection, info, limit).await)),
            () = too_many_failed(signals, MAX_FAILED_STREAMS) => {
                client.reached(ClientLimit::StreamErrors);
                break false;
            }
            () = closing.closed() => break false,
            () = idle(worker, streams, info.idle_timeout) => break true,
            () = distant.notified(), if windows.is_none() => {
                let grown = windows.insert(UploadWindows::take());
                connection.set_target_window_size(window.grow(grown));
                // This fails only if the client has not acknowledged the first SETTINGS. Its window then stays small.
                let _ = connection.set_initial_window_size(grown.stream());
            }
        }
    };
    connection.graceful_shutdown();
    tokio::select! {
        biased;
        ended = accept(&mut connection, client, &paths, &mut window) => ended.map(|()| None),
        limit = reached => Ok(Some(go_away(&mut connection, info, limit).await)),
        // The codec does not count the streams that are refused for want of a slot.
        () = too_many_failed(signals, MAX_ERROR_RESETS) => {
            Ok(Some(go_away(&mut connection, info, ClientLimit::StreamErrors).await))
        }
        // All responses have been queued. Do not wait forever for a client that does not read the last one.
        () = timer.after(info.idle_timeout), if idled => Ok(None),
    }
}

/// Resolves at `limit` failed streams. It registers no waker, so poll it after the codec, whose writes change the count.
fn too_many_failed(signals: &FloodSignals, limit: usize) -> impl Future<Output = ()> {
    poll_fn(
        move |_| {
            if signals.failed_streams.load(Ordering::Relaxed) < limit { Poll::Pending } else { Poll::Ready(()) }
        },
    )
}

/// Ends all streams, sends the GOAWAY for a limit, and returns the limit.
async fn go_away<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S, Bytes>,
    info: &ConnectionInfo,
    limit: ClientLimit,
) -> ClientLimit {
    info.set_closed_for(limit);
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
    window: &mut ConnectionWindow,
) -> io::Result<()> {
    let mut poll_accept = |cx: &mut Context<'_>| {
        // This comes first, or the codec would announce the capacity that was released from the extension.
        if let Some(size) = window.cover(client.backlog.bytes(), cx) {
            connection.set_target_window_size(size);
        }
        let must_wait = || client.is_socket_full() && client.sends_late_data.get() == Some(&true);
        client.resets.drive(|| connection.poll_accept(cx), must_wait)
    };
    while let Some(accepted) = poll_fn(&mut poll_accept).await {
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
    let Client { worker, info, streams, pod, .. } = client;
    let Some(slot) = client.admit(&head, &mut respond) else { return Ok(()) };
    let mut received = ReceivedBody::with_backlog(stream, &head.headers, Some(&client.backlog));
    slot.limit_trailers(&mut received);
    let mut busy = OpenStream::new(streams, worker);
    // A head with too many lines gets 431, and is too large to keep waiting for that.
    if pod.is_none() && head.headers.len() <= HEADER_LINES {
        busy.detect_grpc(&head);
        tokio::select! {
            biased;
            () = busy.wait_for_budget() => {}
            is_cancelled = poll_fn(|cx| poll_cancelled(&mut respond, cx)) => {
                busy.end_while_delayed(is_cancelled && !client.signals.resets_rapidly.load(Ordering::Relaxed));
                return Ok(());
            }
        }
    }
    if !received.is_end_stream() {
        client.begin_upload(&head, &mut received, &busy);
    }
    let (body, websocket) = if opens_websocket(&head) {
        // The proxy treats it like any other upgrade. Its `Protocol` stays in the extensions.
        head.method = Method::GET;
        (ClientBody::Other(Default::default()), Some(received))
    } else {
        (ClientBody::H2(received), None)
    };
    let interim = Interim::default();
    let mut responses = responses::to(worker, info, client.short_path.as_ref(), head, body, &interim);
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
    let _busy = busy.answered();
    if head.extensions.get::<meshgate_http::Abort>().is_some() {
        respond.send_reset(Reason::CANCEL);
        return Ok(());
    }
    if let Some((received, upgraded)) = websocket.zip(head.extensions.remove::<Upgraded>()) {
        let outgoing = Outgoing::new(respond.send_response(websocket_accepted(head), false)?);
        let ended =
            Box::pin(upgraded.serve_with(Duplex::new(outgoing, received), client.pause_timer(), relay::IDLE)).await;
        return Ok(ended.inspect_err(|error| record_stall(worker, error, info.client))?);
    }
    if body.is_end_stream() {
        return Ok(respond.send_response(Response::from_parts(head, ()), true).map(drop)?);
    }
    declare_length(&mut head, body.size_hint().exact());
    let mut outgoing = Outgoing::new(respond.send_response(Response::from_parts(head, ()), false)?);
    let mut slot = ResponseSlot::new(slot);
    let mut body = body.map_frame(|frame| frame.map_data(|data| slot.attach_to(data, client.is_socket_full())));
    let timer = client.pause_timer();
    let sent = outgoing.send_until(&mut body, timer, info.idle_timeout, |it, cx| it.get_mut().poll_aborted(cx)).await;
    sent.inspect_err(|error| fail_response(outgoing, body.get_mut(), client, error))
}

/// Resets the stream of a response that could not be sent, and records if its client is the cause.
#[cold]
fn fail_response(outgoing: Outgoing, body: &mut ResponseBody, client: &Client, error: &BodyError) {
    if outgoing.has_stalled() {
        body.record_stall();
        client.reached(ClientLimit::StallTimeout);
    } else if outgoing.has_unsent_data() {
        body.record_unsent_data();
    }
    outgoing.fail(error);
}

/// Adds `Content-Length` to a response that lacks it, if the length is known.
fn declare_length(head: &mut response::Parts, length: Option<u64>) {
    if let Some(length) = length.filter(|_| !head.headers.contains_key(CONTENT_LENGTH)) {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }
}

/// Ready when the stream is reset, with whether that is a cancellation and not an error.
fn poll_cancelled(respond: &mut SendResponse<Bytes>, cx: &mut Context<'_>) -> Poll<bool> {
    respond.poll_reset(cx).map(|reset| matches!(reset, Ok(Reason::CANCEL | Reason::NO_ERROR)))
}

/// Returns whether this is the extended CONNECT of a WebSocket (RFC 8441). The proxy rejects every other CONNECT.
fn opens_websocket(head: &request::Parts) -> bool {
    head.method == Method::CONNECT
        && head.extensions.get::<Protocol>().is_some_and(|protocol| protocol.as_str().eq_ignore_ascii_case(WEBSOCKET))
        && head.headers.get(CONTENT_LENGTH).is_none_or(|length| length == "0")
}

/// Turns the 101 of an upgrade into the response to an extended CONNECT.
fn websocket_accepted(mut head: response::Parts) -> Response<()> {
    head.status = StatusCode::OK;
    head.headers.remove(SEC_WEBSOCKET_ACCEPT);
    head.headers.remove(CONTENT_LENGTH);
    Response::from_parts(head, ())
}

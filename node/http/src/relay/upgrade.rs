//! Connections that were upgraded from HTTP to another protocol (RFC 9110 7.8).

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use meshgate_runtime::timer::CoarseTimer;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::bidirectional::{RelayError, RelayedBytes, between_until_closed};
use super::end::{BoxedEnd, Carrier, End, opaque};
use super::interruption::{Interruption, Interruptions};
use super::tcp;

/// Idle timeout of an upgraded connection. It is far longer than the one between requests, because such connections are
/// meant to be long-lived and their protocols have their own liveness checks.
pub const IDLE: Duration = Duration::from_secs(60 * 60);

/// Any bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Io for T {}

/// A type-erased byte stream.
pub type Stream = Pin<Box<dyn Io>>;

/// The backend's stream after a 101, carried in the response's extensions. It can be taken once, and starts with any
/// bytes read past the head. If it is not taken, it closes when the response is dropped.
#[derive(Clone)]
pub struct Upgraded {
    stream: Arc<Mutex<Option<AbortableStream>>>,
    copied: Arc<Copied>,
    ending: Arc<OnceLock<Ending>>,
}

/// How the relay of an upgraded connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// The pod closed its side in order, and the client got all of its bytes.
    Complete,
    /// The client's connection failed.
    ClientFailed,
    /// The pod's connection failed before the pod had closed its side.
    PodFailed,
    /// The idle timeout expired.
    Idle,
    /// A policy ended the connection, here or on the pod's node.
    Denied,
}

/// Bytes that were copied between an upgraded stream and a client.
#[derive(Debug, Default)]
pub struct Copied {
    /// From the client to the stream.
    pub sent: AtomicU64,
    /// From the stream to the client.
    pub received: AtomicU64,
}

impl Upgraded {
    /// Wraps any stream. Prefer [`Upgraded::from_end`], with which a reset does not overtake earlier bytes.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Upgraded::from_end(opaque(Box::pin(stream)))
    }

    /// Wraps a socket, or a stream of HTTP/2 or of the tunnel.
    pub fn from_end(stream: impl End + Send + 'static) -> Self {
        let stream =
            AbortableStream { stream: Box::pin(stream), interruptions: Interruptions::default(), aborted: false };
        Upgraded { stream: Arc::new(Mutex::new(Some(stream))), copied: Arc::default(), ending: Arc::default() }
    }

    /// Takes the stream. Only the first call returns it.
    pub fn take(&self) -> Option<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        self.stream.lock().take()
    }

    /// Makes reads from the stream fail once `over` resolves.
    #[must_use]
    pub fn until(self, over: impl Future<Output = ()> + Send + 'static) -> Self {
        let mut interruptions = Interruptions::default();
        interruptions.add(async move {
            over.await;
            Interruption::Denied
        });
        self.interrupted_by(interruptions)
    }

    /// Adds events that end the connection.
    #[must_use]
    pub fn interrupted_by(self, interruptions: Interruptions) -> Self {
        let mut stream = self.stream.lock();
        if let Some(stream) = &mut *stream {
            stream.interruptions.append(interruptions);
        }
        drop(stream);
        self
    }

    /// Takes the stream and relays it like [`between`](super::between). Unless that ends normally, sockets are reset when they close.
    pub async fn relay(
        &self,
        client: &mut impl End,
        idle: Option<(&CoarseTimer, Duration)>,
    ) -> Option<Result<(), RelayError>> {
        let taken = self.stream.lock().take();
        let Some(AbortableStream { mut stream, interruptions, .. }) = taken else { return Some(Ok(())) };
        reset_on_close([client, &mut stream], true);
        let count = |moved: RelayedBytes| {
            self.copied.sent.store(moved.sent, Ordering::Relaxed);
            self.copied.received.store(moved.received, Ordering::Relaxed);
        };
        let (result, has_pod_closed) = between_until_closed(client, &mut stream, interruptions, idle, count).await;
        self.ending.get_or_init(|| match &result {
            None => Ending::Denied,
            Some(Ok(())) => Ending::Complete,
            Some(Err(RelayError::Client(_))) => Ending::ClientFailed,
            Some(Err(RelayError::Idle)) => Ending::Idle,
            Some(Err(RelayError::Pod(_))) => match stream.carrier() {
                Carrier::Multiplexed(stream) if stream.is_denied() => Ending::Denied,
                // Many servers close without waiting for the client's close frame, which then causes a reset.
                _ if has_pod_closed => Ending::Complete,
                _ => Ending::PodFailed,
            },
        });
        if matches!(result, Some(Ok(()))) {
            reset_on_close([client, &mut stream], false);
        }
        result
    }

    /// Like [`Upgraded::relay`], for a caller that only reports errors.
    ///
    /// # Errors
    /// A connection failed or was denied, or nothing was copied for `idle`.
    pub async fn serve(&self, client: impl End, timer: &CoarseTimer, idle: Duration) -> io::Result<()> {
        self.serve_with(client, Some(timer), idle).await
    }

    /// Like [`Upgraded::serve`]. Without a timer, the connection may be idle for any time.
    ///
    /// # Errors
    /// As [`Upgraded::serve`].
    pub async fn serve_with(
        &self,
        mut client: impl End,
        timer: Option<&CoarseTimer>,
        idle: Duration,
    ) -> io::Result<()> {
        let result = self.relay(&mut client, timer.zip(Some(idle))).await;
        result.ok_or(io::ErrorKind::ConnectionAborted)?.map_err(|error| match error {
            RelayError::Client(error) | RelayError::Pod(error) => error,
            RelayError::Idle => io::ErrorKind::TimedOut.into(),
        })
    }

    /// Returns the counters of bytes copied so far.
    pub fn copied(&self) -> &Arc<Copied> {
        &self.copied
    }

    /// Returns a cell that is set when the relay ends. It stays empty if the relay is cancelled or never starts.
    pub fn ending(&self) -> &Arc<OnceLock<Ending>> {
        &self.ending
    }
}

impl std::fmt::Debug for Upgraded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Upgraded").field("copied", &self.copied).finish_non_exhaustive()
    }
}

/// Copies until both directions have ended. A half-close is passed on, and the other direction stays open.
///
/// # Errors
/// A connection failed, or nothing was copied for `idle`.
pub async fn copy<S>(client: S, upgraded: &Upgraded, timer: &CoarseTimer, idle: Duration) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    upgraded.serve(opaque(client), timer, idle).await
}

fn reset_on_close(ends: [&mut dyn End; 2], reset: bool) {
    for socket in ends.into_iter().filter_map(|end| end.carrier().socket()) {
        tcp::reset_on_close(socket, reset);
    }
}

/// A stream whose reads fail after an interruption.
struct AbortableStream {
    stream: BoxedEnd,
    interruptions: Interruptions,
    aborted: bool,
}

impl AsyncRead for AbortableStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.aborted || self.interruptions.take(cx).is_some() {
            self.aborted = true;
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        self.stream.as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for AbortableStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_shutdown(cx)
    }
}

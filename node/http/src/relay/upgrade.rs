//! Connections that were upgraded from HTTP to another protocol (RFC 9110 7.8).

use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use meshgate_runtime::timer::CoarseTimer;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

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
    stream: Arc<Mutex<Option<Stream>>>,
    copied: Arc<Copied>,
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
    /// Wraps a socket or any other stream, such as one of the tunnel.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let stream: Stream = Box::pin(stream);
        Upgraded { stream: Arc::new(Mutex::new(Some(stream))), copied: Arc::default() }
    }

    /// Takes the stream. Only the first call returns it.
    pub fn take(&self) -> Option<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        self.stream.lock().take()
    }

    /// Makes reads from the stream fail once `over` resolves.
    #[must_use]
    pub fn until(self, over: impl Future<Output = ()> + Send + 'static) -> Self {
        let mut stream = self.stream.lock();
        *stream = stream.take().map(|stream| Box::pin(AbortableStream { stream, over: Box::pin(over) }) as Stream);
        drop(stream);
        self
    }

    /// Returns the counters of bytes copied so far.
    pub fn copied(&self) -> &Arc<Copied> {
        &self.copied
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
    let Some(stream) = upgraded.take() else { return Ok(()) };
    let mut client = Counting { inner: client, read: &upgraded.copied.sent };
    let mut stream = Counting { inner: stream, read: &upgraded.copied.received };
    let mut both = pin!(tokio::io::copy_bidirectional(&mut client, &mut stream));
    let mut deadline = timer.after(idle);
    let total = || upgraded.copied.sent.load(Ordering::Relaxed) + upgraded.copied.received.load(Ordering::Relaxed);
    let mut before = 0;
    poll_fn(|cx| {
        if let Poll::Ready(copied) = both.as_mut().poll(cx) {
            return Poll::Ready(copied.map(|_| ()));
        }
        let now = total();
        if now != before {
            before = now;
            deadline.push(idle);
        }
        Pin::new(&mut deadline).poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    })
    .await
}

/// A stream whose reads fail once a future resolves.
struct AbortableStream {
    stream: Stream,
    over: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl AsyncRead for AbortableStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.over.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
            Poll::Pending => self.stream.as_mut().poll_read(cx, buf),
        }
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

/// Counts the bytes read from a stream.
struct Counting<'a, T> {
    inner: T,
    read: &'a AtomicU64,
}

impl<T: AsyncRead + Unpin> AsyncRead for Counting<'_, T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        self.read.fetch_add((buf.filled().len() - before) as u64, Ordering::Relaxed);
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Counting<'_, T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

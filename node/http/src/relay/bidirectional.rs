//! Copies bytes between a client and a pod in both directions.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use meshgate_runtime::timer::CoarseTimer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::splice;

/// Read size. There is one buffer per thread, so an idle connection holds none.
const BUFFER: usize = 64 * 1024;

/// A read of this size suggests that more follows, which is then spliced where possible.
const BULK: usize = 16 * 1024;

/// Reads in a row before yielding to other tasks.
const READS_PER_POLL: usize = 16;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER].into_boxed_slice());
}

/// Bytes copied in each direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RelayedBytes {
    /// From the client to the pod.
    pub sent: u64,
    /// From the pod to the client.
    pub received: u64,
}

/// The reason why copying stopped early.
#[derive(Debug)]
pub enum RelayError {
    /// The client's connection failed.
    Client(io::Error),
    /// The pod's connection failed.
    Pod(io::Error),
    /// The idle timeout expired.
    Idle,
}

/// Returns a stream's TCP socket, if using it directly is now the same as using the stream.
pub type PlainSocket<S> = fn(&S) -> Option<&TcpStream>;

/// The state of one direction.
#[derive(Default)]
struct Direction {
    /// Bytes that were read but not yet written.
    pending: BytesMut,
    /// The reader reached end of stream.
    ended: bool,
    /// The writer has been shut down.
    done: bool,
    /// The size of the last read.
    last_read: usize,
    bytes: u64,
}

/// An error in one direction, by the side on which it occurred.
enum Fault {
    Reading(io::Error),
    Writing(io::Error),
}

/// Copies until both directions have ended. A half-close is passed on, and the other direction stays open. `moved` is
/// accurate however the copy ends.
///
/// # Errors
/// A connection failed, or nothing was copied for the timeout in `idle`.
pub async fn both_ways<C, P>(
    client: &mut C,
    pod: &mut P,
    moved: &mut RelayedBytes,
    idle: Option<(&CoarseTimer, Duration)>,
) -> Result<(), RelayError>
where
    C: AsyncRead + AsyncWrite + Unpin,
    P: AsyncRead + AsyncWrite + Unpin,
{
    let (of_client, of_pod): (PlainSocket<C>, PlainSocket<P>) = (|_| None, |_| None);
    splice_both_ways((client, of_client), (pod, of_pod), moved, idle).await
}

/// Like [`both_ways`], but bulk data moves inside the kernel while both streams have a [`PlainSocket`].
///
/// # Errors
/// A connection failed, or nothing was copied for the timeout in `idle`.
pub async fn splice_both_ways<C, P>(
    (client, of_client): (&mut C, PlainSocket<C>),
    (pod, of_pod): (&mut P, PlainSocket<P>),
    moved: &mut RelayedBytes,
    idle: Option<(&CoarseTimer, Duration)>,
) -> Result<(), RelayError>
where
    C: AsyncRead + AsyncWrite + Unpin,
    P: AsyncRead + AsyncWrite + Unpin,
{
    let (mut up, mut down) = (Direction::default(), Direction::default());
    let mut deadline = idle.map(|(timer, limit)| (timer.after(limit), limit));
    poll_fn(|cx| {
        let before = up.bytes + down.bytes;
        let sent = up.poll(cx, client, pod, (of_client, of_pod));
        let received = down.poll(cx, pod, client, (of_pod, of_client));
        *moved = RelayedBytes { sent: up.bytes, received: down.bytes };
        match (sent, received) {
            (Poll::Ready(Err(Fault::Reading(error))), _) | (_, Poll::Ready(Err(Fault::Writing(error)))) => {
                return Poll::Ready(Err(RelayError::Client(error)));
            }
            (Poll::Ready(Err(Fault::Writing(error))), _) | (_, Poll::Ready(Err(Fault::Reading(error)))) => {
                return Poll::Ready(Err(RelayError::Pod(error)));
            }
            (Poll::Ready(Ok(())), Poll::Ready(Ok(()))) => return Poll::Ready(Ok(())),
            _ => {}
        }
        let Some((deadline, limit)) = &mut deadline else { return Poll::Pending };
        if up.bytes + down.bytes != before {
            deadline.push(*limit);
        }
        Pin::new(deadline).poll(cx).map(|()| Err(RelayError::Idle))
    })
    .await
}

impl Direction {
    fn poll<F, T>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut F,
        to: &mut T,
        (of_from, of_to): (PlainSocket<F>, PlainSocket<T>),
    ) -> Poll<Result<(), Fault>>
    where
        F: AsyncRead + Unpin,
        T: AsyncWrite + Unpin,
    {
        if self.done {
            return Poll::Ready(Ok(()));
        }
        for _ in 0..READS_PER_POLL {
            while !self.pending.is_empty() {
                let written = ready!(write(cx, to, &self.pending)).map_err(Fault::Writing)?;
                self.pending.advance(written);
            }
            // Free the buffer, so that an idle connection holds no memory.
            self.pending = BytesMut::new();
            if self.ended {
                ready!(Pin::new(&mut *to).poll_shutdown(cx)).map_err(Fault::Writing)?;
                self.done = true;
                return Poll::Ready(Ok(()));
            }
            if self.last_read >= BULK
                && let (Some(reader), Some(writer)) = (of_from(from), of_to(to))
                && let Some(spliced) = splice(reader, writer, u64::MAX, cx).map_err(Fault::Reading)?
            {
                self.bytes += spliced.length as u64;
                (self.last_read, self.pending) = (spliced.length, spliced.rest);
                continue;
            }
            match self.copy_once(cx, from, to) {
                Poll::Ready(turned) => turned?,
                Poll::Pending => {
                    ready!(Pin::new(&mut *to).poll_flush(cx)).map_err(Fault::Writing)?;
                    return Poll::Pending;
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Reads once, writes as much as possible, and buffers the rest.
    fn copy_once<F, T>(&mut self, cx: &mut Context<'_>, from: &mut F, to: &mut T) -> Poll<Result<(), Fault>>
    where
        F: AsyncRead + Unpin,
        T: AsyncWrite + Unpin,
    {
        SCRATCH.with(|scratch| {
            // The borrow always succeeds, because these polls are never nested.
            let Ok(mut scratch) = scratch.try_borrow_mut() else { return Poll::Pending };
            let mut buffer = ReadBuf::new(&mut scratch);
            ready!(Pin::new(from).poll_read(cx, &mut buffer)).map_err(Fault::Reading)?;
            let mut rest = buffer.filled();
            (self.ended, self.last_read) = (rest.is_empty(), rest.len());
            self.bytes += rest.len() as u64;
            while !rest.is_empty() {
                match write(cx, to, rest) {
                    Poll::Ready(Ok(written)) => rest = rest.get(written..).unwrap_or_default(),
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(Fault::Writing(error))),
                    Poll::Pending => {
                        self.pending.extend_from_slice(rest);
                        break;
                    }
                }
            }
            Poll::Ready(Ok(()))
        })
    }
}

fn write<T: AsyncWrite + Unpin>(cx: &mut Context<'_>, to: &mut T, bytes: &[u8]) -> Poll<io::Result<usize>> {
    match ready!(Pin::new(to).poll_write(cx, bytes))? {
        0 => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
        written => Poll::Ready(Ok(written)),
    }
}

/// A TCP connection that is reset when dropped, unless it ended normally. A truncated stream must not look complete.
#[derive(Debug)]
pub struct ResetOnDrop {
    stream: TcpStream,
    whole: bool,
}

impl ResetOnDrop {
    /// Wraps an open connection.
    pub fn new(stream: TcpStream) -> Self {
        ResetOnDrop { stream, whole: false }
    }

    /// Returns the socket.
    pub fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// Records that both directions ended normally, so that dropping does not reset the connection.
    pub fn ended(&mut self) {
        self.whole = true;
    }
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if !self.whole {
            let _ = self.stream.set_zero_linger();
        }
    }
}

impl AsyncRead for ResetOnDrop {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for ResetOnDrop {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

//! The two ends of a relay: byte streams that also say what carries them.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use meshgate_core::resume::Checkpoint;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::tcp;

/// A stream that can be relayed.
pub trait End: AsyncRead + AsyncWrite + Unpin {
    /// Returns what carries the stream.
    fn carrier(&mut self) -> Carrier<'_>;
}

/// A type-erased [`End`].
pub type BoxedEnd = Pin<Box<dyn End + Send>>;

/// Returns a stream's TCP socket, if using it directly is now the same as using the stream.
pub type PlainSocket<S> = fn(&S) -> Option<&TcpStream>;

/// What carries a stream.
#[non_exhaustive]
pub enum Carrier<'a> {
    /// A socket with the same bytes as the stream, so they can be spliced.
    Plain(&'a mut TcpStream),
    /// The same, but the relay cannot close it.
    Borrowed(&'a TcpStream),
    /// A socket below TLS, or behind bytes that were read ahead.
    Layered(&'a mut TcpStream),
    /// A connection that other streams share.
    Multiplexed(&'a mut dyn Multiplexed),
    /// Anything else. Bytes count as delivered once they are flushed.
    Unknown,
}

/// How a side was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// It failed, or missed bytes.
    Reset,
    /// Its pod has left. If it had sent a FIN, the other side is reset only when it writes, as after any close.
    Silent,
}

/// The ways to end a stream of a multiplexed connection, besides a shutdown.
pub trait Multiplexed {
    /// Ends the output with a reset that does not overtake the written bytes.
    fn poll_abort(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Does a protocol's own work, in place of [`Multiplexed::poll_stopped`] once that no longer matters.
    fn keep_running(&mut self, _: &mut Context<'_>) {}

    /// Ready once the other side takes no more bytes.
    fn poll_stopped(&mut self, _: &mut Context<'_>) -> Poll<Loss> {
        Poll::Pending
    }

    /// After a shutdown or abort, ready once this process has nothing more to send or retransmit.
    fn poll_delivered(&mut self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// Tells the other side that its bytes have no receiver any more.
    fn stop_reading(&mut self, _: Loss) {}

    /// Writes TCP's urgent byte, if the stream can carry one.
    fn poll_write_urgent(&mut self, _: &mut Context<'_>, _byte: u8) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Whether the last byte of the last read is urgent.
    fn has_read_urgent(&self) -> bool {
        false
    }

    /// Whether the other side is a relay too, which sees better whether the final reader has stalled.
    fn is_relayed(&self) -> bool {
        false
    }

    /// Whether the other side has reset the stream because a policy denies it.
    fn is_denied(&self) -> bool {
        false
    }

    /// Returns the stream if it can go on in another process.
    fn portable(&mut self) -> Option<&mut dyn Portable> {
        None
    }
}

/// A stream that can go on in another process. Each read tells it that the bytes of the last one were passed on.
pub trait Portable {
    /// Tells it that its end was passed on too.
    fn release_end(&mut self, cx: &mut Context<'_>);

    /// The position before which the written bytes will not be needed again.
    fn released(&self) -> u64;

    /// The written bytes from there on.
    fn checkpoint(&self) -> Checkpoint;

    /// What another process needs besides those.
    fn describe(&self) -> Bytes;

    /// Whether another process could resume it now. If not, it may work towards that.
    fn prepare_to_move(&mut self) -> bool;

    /// Tells it to give up soon if it has no connection.
    fn far_pod_is_gone(&mut self);

    /// Ends this process's part, without ending the stream.
    fn moved(&mut self);
}

impl<'a> Carrier<'a> {
    /// The carrier of a stream that changes or adds to this one's bytes.
    pub(crate) fn layered(self) -> Self {
        match self {
            Carrier::Plain(socket) => Carrier::Layered(socket),
            Carrier::Borrowed(_) => Carrier::Unknown,
            other => other,
        }
    }

    pub(super) fn socket(self) -> Option<&'a TcpStream> {
        match self {
            Carrier::Layered(socket) => Some(socket),
            other => other.plain(),
        }
    }

    pub(super) fn plain(self) -> Option<&'a TcpStream> {
        match self {
            Carrier::Plain(socket) => Some(socket),
            Carrier::Borrowed(socket) => Some(socket),
            _ => None,
        }
    }

    pub(super) fn portable(self) -> Option<&'a mut dyn Portable> {
        match self {
            Carrier::Multiplexed(stream) => stream.portable(),
            _ => None,
        }
    }

    /// Ready once the stream takes no more bytes. A socket does not wake the task for that.
    pub(super) fn poll_lost(self, cx: &mut Context<'_>) -> Poll<Loss> {
        match self {
            Carrier::Multiplexed(stream) => stream.poll_stopped(cx),
            other => {
                other.socket().filter(|it| tcp::has_failed(it)).map_or(Poll::Pending, |_| Poll::Ready(Loss::Reset))
            }
        }
    }

    /// Whether the written bytes would arrive if this process ended now.
    pub(super) fn is_handed_off(&mut self, cx: &mut Context<'_>) -> bool {
        match self {
            Carrier::Multiplexed(stream) => stream.poll_delivered(cx).is_ready(),
            _ => true,
        }
    }
}

impl End for TcpStream {
    fn carrier(&mut self) -> Carrier<'_> {
        Carrier::Plain(self)
    }
}

impl<S: End> End for TlsStream<S> {
    fn carrier(&mut self) -> Carrier<'_> {
        self.get_mut().0.carrier().layered()
    }
}

impl<S: End> End for Box<S> {
    fn carrier(&mut self) -> Carrier<'_> {
        (**self).carrier()
    }
}

impl End for BoxedEnd {
    fn carrier(&mut self) -> Carrier<'_> {
        (**self).carrier()
    }
}

/// Makes an [`End`] of a stream whose carrier is unknown.
pub fn opaque<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> impl End {
    carried_by(stream, |_| Carrier::Unknown)
}

/// Makes an [`End`] of a stream and a function that finds its carrier.
pub(crate) fn carried_by<S, F>(stream: S, carrier: F) -> Adapter<S, F>
where
    F: Fn(&mut S) -> Carrier<'_>,
{
    Adapter { stream, carrier }
}

pub(crate) struct Adapter<S, F> {
    stream: S,
    carrier: F,
}

impl<S: AsyncRead + AsyncWrite + Unpin, F: Fn(&mut S) -> Carrier<'_> + Unpin> End for Adapter<S, F> {
    fn carrier(&mut self) -> Carrier<'_> {
        (self.carrier)(&mut self.stream)
    }
}

impl<S: AsyncRead + Unpin, F: Unpin> AsyncRead for Adapter<S, F> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin, F: Unpin> AsyncWrite for Adapter<S, F> {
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

//! A stream that carries a TCP connection, or what follows an HTTP 101. Each direction closes separately.
//!
//! QUIC's own reset discards the bytes before it. So the bytes travel in `Data` frames, an `End` frame stands for a FIN,
//! and a stream that finishes without one stands for a reset. `STOP_SENDING` says at once that the application is gone.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BufMut as _;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use meshgate_http::relay::{Carrier, End, Loss, Multiplexed};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::protocol::frame::{ACCESS_REVOKED, FrameReader, FrameWriter, Kind, StreamError};
use crate::protocol::options::Framing;

/// The most bytes in one frame.
const MAX_DATA: usize = 64 * 1024;

/// The head start that unframed bytes get before the reset that would discard them.
const UNFRAMED_RESET_DELAY: Duration = Duration::from_millis(250);

/// The state of reading frames.
enum Input {
    Open,
    /// `End` was read. QUIC's FIN must be read too, or dropping the stream would send `STOP_SENDING`.
    Ending,
    Finished,
    Reset,
    /// Reset because a policy denies the stream.
    Denied,
    /// The other side was told to stop.
    Stopped,
}

/// A tunnel stream as a byte stream. Dropping it before shutdown resets it, so the other side sees an error.
pub(crate) struct ByteStream<T> {
    pub writer: FrameWriter,
    reader: FrameReader,
    framing: Framing,
    input: Input,
    has_read_urgent: bool,
    end_queued: bool,
    /// See [`FrameWriter::acknowledged`].
    acknowledged: MaybeDone<BoxFuture<'static, Result<(), Loss>>>,
    reset_delay: Option<Pin<Box<Sleep>>>,
    /// A guard that is dropped with the stream.
    _held: T,
}

impl<T> ByteStream<T> {
    /// Wraps a stream whose opening frames have all been written and read.
    pub(crate) fn new(writer: FrameWriter, reader: FrameReader, framing: Framing, held: T) -> Self {
        ByteStream {
            acknowledged: maybe_done(writer.acknowledged()),
            writer,
            reader,
            framing,
            input: Input::Open,
            has_read_urgent: false,
            end_queued: false,
            reset_delay: None,
            _held: held,
        }
    }
}

fn broken(error: StreamError) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, error)
}

impl<T: Unpin> AsyncRead for ByteStream<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.framing == Framing::Raw {
            return self.reader.poll_raw(buf, cx);
        }
        let before = buf.filled().len();
        self.has_read_urgent = false;
        while matches!(self.input, Input::Open) && !self.has_read_urgent && buf.remaining() > 0 {
            match self.reader.poll_data(buf, cx) {
                Poll::Ready(Ok(Kind::End)) => self.input = Input::Ending,
                Poll::Ready(Ok(kind)) => self.has_read_urgent = kind == Kind::Urgent,
                Poll::Ready(Err(StreamError::Reset(ACCESS_REVOKED))) => self.input = Input::Denied,
                Poll::Ready(Err(_)) => self.input = Input::Reset,
                Poll::Pending => break,
            }
        }
        match self.input {
            _ if buf.filled().len() > before || buf.remaining() == 0 => Poll::Ready(Ok(())),
            Input::Open | Input::Stopped => Poll::Pending,
            Input::Ending => {
                let _ = ready!(self.reader.poll_body(cx));
                self.input = Input::Finished;
                Poll::Ready(Ok(()))
            }
            Input::Finished => Poll::Ready(Ok(())),
            Input::Reset | Input::Denied => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }
}

impl<T: Unpin> AsyncWrite for ByteStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.framing == Framing::Raw {
            return self.writer.poll_raw(buf, cx);
        }
        ready!(self.as_mut().poll_flush(cx))?;
        let data = buf.get(..MAX_DATA).unwrap_or(buf);
        self.writer.queue(Kind::Data, |buffer| buffer.put_slice(data));
        self.writer.release_buffer();
        let _ = self.poll_flush(cx)?;
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pin!(self.writer.flush()).poll(cx).map_err(broken)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.framing == Framing::Framed && !self.end_queued {
            self.end_queued = true;
            self.writer.queue_end();
        }
        pin!(self.writer.finish()).poll(cx).map_err(broken)
    }
}

impl<T: Unpin> End for ByteStream<T> {
    fn carrier(&mut self) -> Carrier<'_> {
        Carrier::Multiplexed(self)
    }
}

impl<T> Multiplexed for ByteStream<T> {
    fn poll_abort(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.framing == Framing::Framed {
            return pin!(self.writer.finish()).poll(cx).map_err(broken);
        }
        self.reset_delay.get_or_insert_with(|| Box::pin(sleep(UNFRAMED_RESET_DELAY))).as_mut().poll(cx).map(Ok)
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Loss> {
        ready!(Pin::new(&mut self.acknowledged).poll(cx));
        if let MaybeDone::Done(Err(loss)) = self.acknowledged { Poll::Ready(loss) } else { Poll::Pending }
    }

    fn poll_delivered(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.writer.is_done() { Pin::new(&mut self.acknowledged).poll(cx) } else { Poll::Ready(()) }
    }

    fn stop_reading(&mut self, loss: Loss) {
        // A peer without framing would drop both directions.
        if self.framing == Framing::Framed && matches!(self.input, Input::Open) {
            self.input = Input::Stopped;
            self.reader.stop(loss);
        }
    }

    fn poll_write_urgent(&mut self, cx: &mut Context<'_>, byte: u8) -> Poll<io::Result<()>> {
        if self.framing == Framing::Framed {
            ready!(pin!(self.writer.flush()).poll(cx)).map_err(broken)?;
            self.writer.queue(Kind::Urgent, |buffer| buffer.put_u8(byte));
        }
        Poll::Ready(Ok(()))
    }

    fn has_read_urgent(&self) -> bool {
        self.has_read_urgent
    }

    fn is_denied(&self) -> bool {
        matches!(self.input, Input::Denied)
    }

    fn is_relayed(&self) -> bool {
        self.framing == Framing::Framed
    }
}

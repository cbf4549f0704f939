//! One direction of a relay: a sequence of bytes, and then a FIN or a reset.

mod checkpoint;

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use meshgate_runtime::memory::buffers;
use meshgate_runtime::migration::SocketLog;
use tokio::io::ReadBuf;
use tokio::time::Instant;

use super::end::{Carrier, End, Loss};
use super::small_writes;
use super::splice::splice;
use super::tcp;
use super::urgent::{self, Next};

/// Read size. There is one buffer per thread, so an idle connection holds none.
const BUFFER: usize = 64 * 1024;

/// A read of this size suggests that more follows, which is then spliced where possible.
const BULK: usize = 16 * 1024;

/// Reads in a row before yielding to other tasks.
const READS_PER_POLL: usize = 16;

/// The most bytes that are discarded for a receiver that is gone, while their sender reads nothing.
const MAX_DISCARDED: usize = 16 * 1024 * 1024;

/// How long the last bytes of a sender that has left may pause on their way. A QUIC connection survives as long.
const LAST_BYTES_PAUSE: Duration = Duration::from_secs(15);

/// How long they may take in all.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(600);

/// The most such bytes. It exceeds the socket buffers on their way.
const MAX_LAST_BYTES: usize = 64 * 1024 * 1024;

/// How long the socket of a sender that has left still takes bytes, which may have waited in the sender's own socket.
const SEAL_AFTER: Duration = Duration::from_millis(10);

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER].into_boxed_slice());
}

/// The state of reading from the sender.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Input {
    #[default]
    Open,
    /// The bytes ended with a FIN.
    Finished,
    /// They ended in any other way.
    Reset,
}

/// The state of writing to the receiver.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Output {
    #[default]
    Open,
    /// All bytes and their end were written. A socket gets its reset later, when it is dropped.
    Closed,
}

/// A sender that has left, and whose last bytes are being moved into memory.
#[derive(Clone, Copy)]
struct Departure {
    since: Instant,
    /// Its socket acknowledges no more bytes.
    sealed: bool,
    last_read: Instant,
    bytes: usize,
}

impl Departure {
    fn is_over(&self) -> bool {
        self.bytes >= MAX_LAST_BYTES
            || self.last_read.elapsed() >= LAST_BYTES_PAUSE
            || self.since.elapsed() >= LAST_BYTES_TIMEOUT
    }
}

/// An error in one direction, by the side on which it occurred.
pub(super) enum Fault {
    Reading(io::Error),
    Writing(io::Error),
}

/// The streams of one direction.
pub(super) struct Path<'a> {
    pub from: &'a mut dyn End,
    pub to: &'a mut dyn End,
    /// The opposite direction.
    pub back: &'a Direction,
}

/// The state of one direction.
#[derive(Default)]
pub(super) struct Direction {
    input: Input,
    /// Bytes that were read but not yet written.
    pending: BytesMut,
    /// The position of the urgent one among them, counted like `bytes`.
    urgent_at: Option<u64>,
    /// The sender's socket keeps urgent bytes in the stream.
    reads_urgent: bool,
    output: Output,
    /// The receiver has failed or left. Further input is discarded, so that a sender that writes before it reads still
    /// gets to read.
    receiver_gone: bool,
    departure: Option<Departure>,
    /// The size of the last read.
    last_read: usize,
    /// Bytes that were read for the receiver.
    pub bytes: u64,
    /// Bytes that were discarded since the opposite direction last moved.
    pub discarded: usize,
    /// Takes what is read from the sender's socket, while the connection is protected against a crash.
    pub log: Option<Box<SocketLog>>,
    /// The log had no room, and was dropped.
    pub has_lost_log: bool,
    /// An earlier process, or the start of a log, may have taken the error of the sender's socket.
    may_lack_error: bool,
}

impl Direction {
    pub(super) fn is_receiver_gone(&self) -> bool {
        self.receiver_gone
    }

    /// Whether all bytes and their end were written.
    pub(super) fn is_closed(&self) -> bool {
        self.output == Output::Closed
    }

    /// Whether that end was a FIN, and a sender that left has been released.
    pub(super) fn is_complete(&self) -> bool {
        self.is_closed() && self.input == Input::Finished && self.departure.is_none()
    }

    /// Whether a read is waiting, which a failure of the sender would wake.
    pub(super) fn is_reading(&self) -> bool {
        self.input == Input::Open && self.pending.is_empty()
    }

    /// Whether the sender has written so much in vain that it is no longer read.
    pub(super) fn is_flooded(&self) -> bool {
        self.discarded >= MAX_DISCARDED
    }

    pub(super) fn written(&self) -> u64 {
        self.bytes - self.pending.len() as u64
    }

    pub(super) fn lose_receiver(&mut self, from: &mut dyn End, loss: Loss) {
        self.receiver_gone = true;
        self.pending = BytesMut::new();
        self.log.iter_mut().for_each(|log| log.release(u64::MAX));
        if let Carrier::Multiplexed(stream) = from.carrier() {
            stream.stop_reading(loss);
        }
    }

    pub(super) fn begin_departure(&mut self) {
        let since = Instant::now();
        self.departure.get_or_insert(Departure { since, sealed: false, last_read: since, bytes: 0 });
    }

    /// Moves what it can. After a fault, call it again once the failed side is marked as gone.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>, mut path: Path<'_>) -> Result<(), Fault> {
        if self.departure.is_some() && self.poll_last_bytes(cx, &mut path)?.is_ready() {
            self.departure = None;
            if self.input == Input::Open {
                self.input = Input::Reset;
            }
            if let Carrier::Plain(socket) | Carrier::Layered(socket) = path.from.carrier() {
                tcp::release(socket);
            }
            path.release_end(cx);
        }
        let polled = if self.receiver_gone { self.poll_discard(cx, &mut path) } else { self.poll_copy(cx, &mut path) };
        if let Poll::Ready(result) = polled { result } else { Ok(()) }
    }

    fn poll_copy(&mut self, cx: &mut Context<'_>, path: &mut Path<'_>) -> Poll<Result<(), Fault>> {
        if self.is_closed() {
            return Poll::Ready(Ok(()));
        }
        for _ in 0..READS_PER_POLL {
            while !self.pending.is_empty() {
                let written = ready!(self.write_pending(cx, path.to))?;
                self.pending.advance(written);
            }
            // Free the buffer, so that an idle connection holds no memory.
            self.pending = BytesMut::new();
            if self.input != Input::Open {
                return self.poll_close(cx, path).map_err(Fault::Writing);
            }
            // After a departure, only `poll_last_bytes` reads.
            if self.departure.is_some() || self.copy_once(cx, path)?.is_pending() {
                ready!(Pin::new(&mut *path.to).poll_flush(cx)).map_err(Fault::Writing)?;
                return Poll::Pending;
            }
        }
        yield_now(cx)
    }

    fn write_pending(&mut self, cx: &mut Context<'_>, to: &mut dyn End) -> Poll<Result<usize, Fault>> {
        let ordinary = self.urgent_at.map_or(self.pending.len(), |at| (at - self.written()) as usize);
        match self.pending.split_at(ordinary) {
            ([], [byte, ..]) => {
                ready!(urgent::poll_write(cx, to.carrier(), *byte)).map_err(Fault::Writing)?;
                self.urgent_at = None;
                Poll::Ready(Ok(1))
            }
            (bytes, _) => write(cx, to, bytes),
        }
    }

    /// Reads once, writes as much as possible, and buffers the rest.
    fn copy_once(&mut self, cx: &mut Context<'_>, path: &mut Path<'_>) -> Poll<Result<(), Fault>> {
        if self.last_read >= BULK
            && self.log.is_none()
            && let Some(reader) = path.from.carrier().plain()
            && let Some(writer) = path.to.carrier().plain()
            && let Some(spliced) = splice(reader, writer, u64::MAX, cx).map_err(|error| self.reset_input(error))?
        {
            self.bytes += spliced.length as u64;
            self.last_read = spliced.length;
            self.pending = spliced.rest;
            return Poll::Ready(Ok(()));
        }
        if let Some(socket) = self.log.as_ref().and(path.from.carrier().plain()) {
            // An idle socket takes no room in the journal. The read reports an error.
            let _ = ready!(socket.poll_read_ready(cx));
        }
        let next = self.look_ahead(path.from);
        if let Some(mut log) = self.log.take() {
            if let Some(room) = log.room(next == Next::Urgent) {
                let before = self.bytes;
                let copied = self.copy_through(cx, path, next, room);
                log.advance((self.bytes - before) as usize);
                self.log = Some(log);
                return copied;
            }
            self.has_lost_log = true;
        }
        SCRATCH.with_borrow_mut(|scratch| {
            self.copy_through(cx, path, next, &mut scratch[..buffers::relay_read_size(BUFFER)])
        })
    }

    fn copy_through(
        &mut self,
        cx: &mut Context<'_>,
        path: &mut Path<'_>,
        next: Next,
        buffer: &mut [u8],
    ) -> Poll<Result<(), Fault>> {
        let mut rest = ready!(self.read(cx, path, next, buffer))?;
        self.bytes += rest.len() as u64;
        while !rest.is_empty()
            && self.urgent_at.is_none()
            && let Poll::Ready(written) = write(cx, path.to, rest)?
        {
            rest = rest.get(written..).unwrap_or_default();
        }
        self.pending.extend_from_slice(rest);
        Poll::Ready(Ok(()))
    }

    fn poll_close(&mut self, cx: &mut Context<'_>, path: &mut Path<'_>) -> Poll<io::Result<()>> {
        ready!(match (self.input, path.to.carrier()) {
            (Input::Finished, _) => {
                path.back.log.iter().for_each(|log| log.before_shutdown(self.bytes));
                Pin::new(&mut *path.to).poll_shutdown(cx)
            }
            (_, Carrier::Multiplexed(stream)) => stream.poll_abort(cx),
            _ => Pin::new(&mut *path.to).poll_flush(cx),
        })?;
        self.output = Output::Closed;
        path.release_end(cx);
        Poll::Ready(Ok(()))
    }

    fn poll_discard(&mut self, cx: &mut Context<'_>, path: &mut Path<'_>) -> Poll<Result<(), Fault>> {
        for _ in 0..READS_PER_POLL {
            if self.input != Input::Open || self.is_flooded() {
                return Poll::Ready(Ok(()));
            }
            let next = self.look_ahead(path.from);
            let read = SCRATCH.with_borrow_mut(|scratch| self.read(cx, path, next, scratch).map_ok(<[u8]>::len));
            self.discarded += ready!(read)?;
        }
        yield_now(cx)
    }

    /// Reads all that a departed sender has sent, without waiting for the receiver.
    fn poll_last_bytes(&mut self, cx: &mut Context<'_>, path: &mut Path<'_>) -> Poll<Result<(), Fault>> {
        for _ in 0..READS_PER_POLL {
            let Some(mut departure) = self.departure else { return Poll::Ready(Ok(())) };
            if self.input != Input::Open || departure.is_over() || meshgate_runtime::memory::is_shedding() {
                return Poll::Ready(Ok(()));
            }
            let next = self.look_ahead(path.from);
            let read = SCRATCH.with_borrow_mut(|scratch| {
                self.read(cx, path, next, scratch).map_ok(|bytes| {
                    self.bytes += bytes.len() as u64;
                    self.pending.extend_from_slice(bytes);
                    departure.bytes += bytes.len();
                    departure.last_read = Instant::now();
                })
            })?;
            self.departure = Some(departure);
            let Departure { since, sealed, .. } = departure;
            if let Some(socket) = path.from.carrier().socket() {
                // Without budget a read waits although TLS may hold more.
                let is_drained =
                    read.is_pending() && tokio::task::coop::has_budget_remaining() && tcp::is_drained(socket);
                if sealed && is_drained {
                    return Poll::Ready(Ok(()));
                }
                if !sealed && (is_drained || since.elapsed() >= SEAL_AFTER) {
                    tcp::stop_acknowledging(socket);
                    self.departure = Some(Departure { sealed: true, ..departure });
                    continue;
                }
            }
            ready!(read);
        }
        yield_now(cx)
    }

    /// Call it right before each read.
    fn look_ahead(&mut self, from: &mut dyn End) -> Next {
        let Some(socket) = from.carrier().plain() else { return Next::Ordinary };
        if !std::mem::replace(&mut self.reads_urgent, true) {
            urgent::receive_inline(socket);
        }
        urgent::look_ahead(socket)
    }

    /// Reads once, and records an urgent byte and the end of the input.
    fn read<'b>(
        &mut self,
        cx: &mut Context<'_>,
        path: &mut Path<'_>,
        next: Next,
        buffer: &'b mut [u8],
    ) -> Poll<Result<&'b [u8], Fault>> {
        let read = ready!(read_marked(cx, path.from, next, buffer)).map_err(|error| self.reset_input(error))?;
        self.last_read = read.length;
        if let Some(last) = read.length.checked_sub(1).filter(|_| read.is_urgent) {
            self.urgent_at = Some(self.bytes + last as u64);
        }
        if self.last_read == 0 {
            if path.hides_reset(self.may_lack_error) {
                return Poll::Ready(Err(self.reset_input(io::ErrorKind::ConnectionReset.into())));
            }
            self.input = Input::Finished;
        }
        Poll::Ready(Ok(buffer.get(..self.last_read).unwrap_or_default()))
    }

    fn reset_input(&mut self, error: io::Error) -> Fault {
        self.input = Input::Reset;
        Fault::Reading(error)
    }
}

impl Path<'_> {
    fn release_end(&mut self, cx: &mut Context<'_>) {
        if let Some(stream) = self.from.carrier().portable() {
            stream.release_end(cx);
        }
    }

    /// Whether the end of the input is really a reset, whose error a write or something else has taken.
    fn hides_reset(&mut self, may_lack_error: bool) -> bool {
        match self.from.carrier() {
            Carrier::Multiplexed(_) => false,
            carrier if self.back.receiver_gone || may_lack_error => {
                carrier.socket().and_then(tcp::received_fin) != Some(true)
            }
            // A splice that fails reports nothing, but leaves bytes pending.
            carrier => !self.back.pending.is_empty() && carrier.plain().and_then(tcp::received_fin) == Some(false),
        }
    }
}

/// The result of a read.
struct Read {
    length: usize,
    /// Whether its last byte is urgent.
    is_urgent: bool,
}

fn read_marked(cx: &mut Context<'_>, from: &mut dyn End, next: Next, buffer: &mut [u8]) -> Poll<io::Result<Read>> {
    if let Some(length) = from.carrier().plain().and_then(|socket| urgent::read(socket, next, buffer)) {
        return Poll::Ready(Ok(Read { length, is_urgent: next == Next::Urgent }));
    }
    let mut buffer = ReadBuf::new(buffer);
    ready!(Pin::new(&mut *from).poll_read(cx, &mut buffer))?;
    let is_urgent = matches!(from.carrier(), Carrier::Multiplexed(stream) if stream.has_read_urgent());
    Poll::Ready(Ok(Read { length: buffer.filled().len(), is_urgent }))
}

fn write(cx: &mut Context<'_>, to: &mut dyn End, bytes: &[u8]) -> Poll<Result<usize, Fault>> {
    Poll::Ready(match ready!(small_writes::poll_write(to, cx, bytes)) {
        Ok(0) => Err(Fault::Writing(io::ErrorKind::WriteZero.into())),
        written => written.map_err(Fault::Writing),
    })
}

fn yield_now<T>(cx: &mut Context<'_>) -> Poll<T> {
    cx.waker().wake_by_ref();
    Poll::Pending
}

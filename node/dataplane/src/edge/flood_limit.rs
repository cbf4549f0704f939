//! Stops floods of HTTP/2 PING, SETTINGS, PRIORITY or unknown frames. Each such frame costs work but belongs to no
//! request. An enrolled pod is slowed down, and any other client is no longer read.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use h2::Reason;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep_until};

use crate::proxy::frames::{CONTINUATION, DATA, GOAWAY, HEADERS, RST_STREAM, Scanner, WINDOW_UPDATE};
use crate::proxy::metrics::ClientLimit;

/// Control frames allowed per [`WINDOW`]. The clock is read only when they are used up.
const LIMIT: u32 = 1_000;

/// A client that sends [`LIMIT`] control frames in less than this time is flooding.
const WINDOW: Duration = Duration::from_secs(10);

/// An enrolled pod that sends [`LIMIT`] control frames and resets in less than this time is not read for the rest of it.
const POD_WINDOW: Duration = Duration::from_millis(100);

/// The shortest pause. The codec hands out no request while it has input, so cancelled ones would pile up without it.
const MIN_PAUSE: Duration = Duration::from_millis(1);

/// Bytes sent to a client that earn it one more control frame, as each DATA or HEADERS frame also does. gRPC clients
/// estimate bandwidth with a PING whenever data arrives.
const BYTES_PER_FRAME: usize = 1024;

/// A client that resets its newest stream so many times in a row sends the pattern of Rapid Reset (CVE-2023-44487).
/// Deadlines do not explain it: if hundreds expire while a packet is lost, the requests have overlapped.
const RAPID_RESETS: u32 = 256;

/// Bytes of a GOAWAY's payload before its debug data.
const GOAWAY_FIELDS: usize = 8;

/// What happens to a client that has used up its control frames.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnFlood {
    /// It is never read again. Writes go on, so that it can get a GOAWAY.
    Stop,
    /// It is read again after a pause. Its resets count as control frames.
    Pause,
}

/// What a [`FloodLimit`] reports while the codec owns it.
#[derive(Default)]
pub(super) struct FloodSignals {
    /// Notified when the client is no longer read.
    pub stopped: Notify,
    /// The streams that this side has reset for an error. The codec does not reveal its own count.
    pub failed_streams: AtomicUsize,
    /// Set while a write or flush waits for the client to read.
    pub is_socket_full: AtomicBool,
    /// Set while each of the client's last [`RAPID_RESETS`] resets was for its newest stream.
    pub resets_rapidly: AtomicBool,
}

/// Wraps a client's stream, and holds back reads once the client floods it with control frames.
pub(super) struct FloodLimit<'a, S> {
    inner: S,
    frames: Frames,
    signals: &'a FloodSignals,
}

struct Frames {
    input: Scanner,
    output: Scanner,
    on_flood: OnFlood,
    left: u32,
    since: Instant,
    sent: usize,
    failed_streams: usize,
    newest_stream: u32,
    /// The consecutive resets that were for the newest stream.
    rapid_resets: u32,
    flooded: bool,
    pause: Option<Pin<Box<Sleep>>>,
    codec_limit: Option<ClientLimit>,
}

impl<'a, S> FloodLimit<'a, S> {
    /// Wraps a stream that begins with the HTTP/2 preface.
    pub(super) fn new(inner: S, on_flood: OnFlood, signals: &'a FloodSignals) -> Self {
        FloodLimit { inner, frames: Frames::new(on_flood), signals }
    }

    fn wrote(&mut self, bytes: &[u8]) {
        self.frames.wrote(bytes);
        self.signals.failed_streams.store(self.frames.failed_streams, Ordering::Relaxed);
    }

    /// The limit for which the codec has sent a GOAWAY of its own.
    pub(super) fn codec_limit(&self) -> Option<ClientLimit> {
        self.frames.codec_limit
    }
}

impl Frames {
    fn new(on_flood: OnFlood) -> Self {
        Frames {
            input: Scanner::after_preface(),
            output: Scanner::default(),
            on_flood,
            left: LIMIT,
            since: Instant::now(),
            sent: 0,
            failed_streams: 0,
            newest_stream: 0,
            rapid_resets: 0,
            flooded: false,
            pause: None,
            codec_limit: None,
        }
    }

    fn read(&mut self, mut bytes: &[u8]) {
        while let Some(kind) = self.input.next_frame(&mut bytes) {
            match kind {
                DATA | WINDOW_UPDATE | CONTINUATION => {}
                HEADERS => self.newest_stream = self.newest_stream.max(self.input.stream_id()),
                // The budget of aborted requests limits them.
                RST_STREAM if self.on_flood == OnFlood::Stop => {
                    let is_newest = self.input.stream_id() == self.newest_stream;
                    self.rapid_resets = if is_newest { self.rapid_resets.saturating_add(1) } else { 0 };
                }
                _ => self.spend(),
            }
        }
    }

    fn spend(&mut self) {
        self.left -= 1;
        if self.left > 0 {
            return;
        }
        self.left = LIMIT;
        let now = Instant::now();
        match self.on_flood {
            OnFlood::Stop => {
                self.flooded |= now < self.since + WINDOW;
                self.since = now;
            }
            OnFlood::Pause => {
                self.since = (self.since + POD_WINDOW).max(now + MIN_PAUSE);
                self.pause = Some(Box::pin(sleep_until(self.since.into())));
            }
        }
    }

    fn wrote(&mut self, mut bytes: &[u8]) {
        self.sent += bytes.len();
        let mut earned = self.sent / BYTES_PER_FRAME;
        self.sent %= BYTES_PER_FRAME;
        while let Some(kind) = self.output.next_frame(&mut bytes) {
            match kind {
                DATA | HEADERS => earned += 1,
                RST_STREAM if is_stream_error(bytes) => self.failed_streams += 1,
                GOAWAY => self.codec_limit = bytes.get(GOAWAY_FIELDS..self.output.skip).and_then(limit_named),
                _ => {}
            }
        }
        self.left = self.left.saturating_add(u32::try_from(earned).unwrap_or(LIMIT)).min(LIMIT);
    }
}

/// Returns whether the codec may count a reset with this payload as the client's error. A code that is split across writes
/// is taken for one.
fn is_stream_error(payload: &[u8]) -> bool {
    let reason = payload.first_chunk().map(|code| Reason::from(u32::from_be_bytes(*code)));
    !matches!(reason, Some(Reason::NO_ERROR | Reason::CANCEL | Reason::INTERNAL_ERROR))
}

/// The limit that the debug data of a GOAWAY names. The h2 crate returns one and the same error for all of its limits.
fn limit_named(debug_data: &[u8]) -> Option<ClientLimit> {
    match debug_data {
        b"too_many_resets" => Some(ClientLimit::AbortedRequests),
        b"too_many_internal_resets" => Some(ClientLimit::StreamErrors),
        b"too_many_data_frames" => Some(ClientLimit::SmallDataFrames),
        b"too_many_continuations" | b"header_list_way_too_large" => Some(ClientLimit::HeaderBlock),
        _ => None,
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FloodLimit<'_, S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.frames.flooded {
            return Poll::Pending;
        }
        if let Some(pause) = &mut self.frames.pause {
            ready!(pause.as_mut().poll(cx));
            self.frames.pause = None;
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
        self.frames.read(buf.filled().get(before..).unwrap_or_default());
        self.signals.resets_rapidly.store(self.frames.rapid_resets >= RAPID_RESETS, Ordering::Relaxed);
        if self.frames.flooded {
            self.signals.stopped.notify_one();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FloodLimit<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.signals.is_socket_full.store(written.is_pending(), Ordering::Relaxed);
        if let Poll::Ready(Ok(bytes)) = written {
            self.wrote(buf.get(..bytes).unwrap_or_default());
        }
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.signals.is_socket_full.store(written.is_pending(), Ordering::Relaxed);
        if let Poll::Ready(Ok(mut left)) = written {
            for buf in bufs {
                let part = buf.get(..left.min(buf.len())).unwrap_or_default();
                left -= part.len();
                self.wrote(part);
            }
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.inner).poll_flush(cx);
        self.signals.is_socket_full.store(flushed.is_pending(), Ordering::Relaxed);
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::frames::{HEADER, PREFACE};

    fn frame(kind: u8, length: usize) -> Vec<u8> {
        let mut frame = vec![0, (length >> 8) as u8, length as u8, kind, 0, 0, 0, 0, 0];
        frame.resize(HEADER + length, 6);
        frame
    }

    #[test]
    fn frames_are_counted_however_they_are_cut() {
        for cut in [1, 2, 7, 9, 1000] {
            let mut guard = Frames::new(OnFlood::Stop);
            let mut all = vec![b'P'; PREFACE];
            for _ in 0..LIMIT / 2 {
                all.extend(frame(6, 8));
                all.extend(frame(0, 300));
            }
            all.chunks(cut).for_each(|part| guard.read(part));
            assert_eq!((guard.left, guard.flooded), (LIMIT / 2, false), "{cut}");
            for _ in 0..LIMIT / 2 {
                guard.read(&frame(2, 5));
            }
            assert!(guard.flooded, "{cut}");
        }
    }

    #[test]
    fn what_is_sent_earns_frames() {
        let mut guard = Frames::new(OnFlood::Stop);
        guard.input.skip = 0;
        guard.output.skip = usize::MAX;
        for _ in 0..5 * LIMIT {
            guard.read(&frame(6, 8));
            guard.wrote(&[0; BYTES_PER_FRAME]);
        }
        assert!(!guard.flooded);
    }
}

//! Stops floods of HTTP/2 PING, SETTINGS, PRIORITY or unknown frames. Each such frame costs work but belongs to no
//! request. An enrolled pod is slowed down, and any other client is no longer read.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep_until};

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

/// Bytes before the first frame (RFC 9113 3.4).
const PREFACE: usize = 24;

/// Bytes of a frame's header (RFC 9113 4.1).
const HEADER: usize = 9;

// Frame types (RFC 9113 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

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

/// Wraps a client's stream, and holds back reads once the client floods it with control frames.
pub(super) struct FloodLimit<'a, S> {
    inner: S,
    frames: Frames,
    stopped: &'a Notify,
}

/// Finds the frames in one direction of a connection.
#[derive(Default)]
struct Scanner {
    /// Bytes until the next frame's header.
    skip: usize,
    header: [u8; HEADER],
    /// Bytes of the header seen so far.
    have: usize,
}

struct Frames {
    input: Scanner,
    output: Scanner,
    on_flood: OnFlood,
    left: u32,
    since: Instant,
    sent: usize,
    flooded: bool,
    pause: Option<Pin<Box<Sleep>>>,
    codec_limit: Option<ClientLimit>,
}

impl<'a, S> FloodLimit<'a, S> {
    /// Wraps a stream that begins with the HTTP/2 preface. `stopped` is notified when it is no longer read.
    pub(super) fn new(inner: S, on_flood: OnFlood, stopped: &'a Notify) -> Self {
        FloodLimit { inner, frames: Frames::new(on_flood), stopped }
    }

    /// The limit for which the codec has sent a GOAWAY of its own.
    pub(super) fn codec_limit(&self) -> Option<ClientLimit> {
        self.frames.codec_limit
    }
}

impl Scanner {
    /// Advances `bytes` past the next frame header, and returns the frame's type.
    fn next_frame(&mut self, bytes: &mut &[u8]) -> Option<u8> {
        let skipped = self.skip.min(bytes.len());
        self.skip -= skipped;
        *bytes = bytes.get(skipped..).filter(|rest| !rest.is_empty())?;
        let (part, rest) = bytes.split_at((HEADER - self.have).min(bytes.len()));
        self.header.get_mut(self.have..self.have + part.len())?.copy_from_slice(part);
        self.have += part.len();
        *bytes = rest;
        if self.have < HEADER {
            return None;
        }
        let [a, b, c, kind, ..] = self.header;
        self.have = 0;
        self.skip = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
        Some(kind)
    }
}

impl Frames {
    fn new(on_flood: OnFlood) -> Self {
        Frames {
            input: Scanner { skip: PREFACE, ..Scanner::default() },
            output: Scanner::default(),
            on_flood,
            left: LIMIT,
            since: Instant::now(),
            sent: 0,
            flooded: false,
            pause: None,
            codec_limit: None,
        }
    }

    fn read(&mut self, mut bytes: &[u8]) {
        while let Some(kind) = self.input.next_frame(&mut bytes) {
            match kind {
                DATA | HEADERS | WINDOW_UPDATE | CONTINUATION => {}
                // The budget of aborted requests limits them.
                RST_STREAM if self.on_flood == OnFlood::Stop => {}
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
                GOAWAY => self.codec_limit = bytes.get(GOAWAY_FIELDS..self.output.skip).and_then(limit_named),
                _ => {}
            }
        }
        self.left = self.left.saturating_add(u32::try_from(earned).unwrap_or(LIMIT)).min(LIMIT);
    }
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
        if self.frames.flooded {
            self.stopped.notify_one();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FloodLimit<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, buf);
        if let Poll::Ready(Ok(bytes)) = written {
            self.frames.wrote(buf.get(..bytes).unwrap_or_default());
        }
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        if let Poll::Ready(Ok(mut left)) = written {
            for buf in bufs {
                let part = buf.get(..left.min(buf.len())).unwrap_or_default();
                left -= part.len();
                self.frames.wrote(part);
            }
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

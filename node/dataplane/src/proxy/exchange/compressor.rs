//! Compresses a stream of body frames. What has arrived is sent whenever the source pauses, so streams do not stall.

use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::write::GzEncoder;
use http_body::Frame;
use meshgate_core::snapshot::{Coding, MAX_COMPRESSION_LEVEL};
use meshgate_http::BodyError;

/// The most responses that a process compresses at once. Each holds up to a few MiB for as long as its client reads.
const MAX_ACTIVE: usize = 256;

/// The bytes that are compressed before other tasks get a turn.
const SLICE: usize = 64 * 1024;

/// The largest window of Brotli and zstd, as a power of two.
const WINDOW_BITS: u32 = 18;

static ACTIVE: AtomicUsize = AtomicUsize::new(0);

pub(super) type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

enum Encoder {
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Brotli(Box<brotli::CompressorWriter<Vec<u8>>>),
    Zstd(Box<zstd::Encoder<'static, Vec<u8>>>),
}

impl Encoder {
    /// `length` is that of the input, if it is known. It only keeps the window small.
    fn new(coding: Coding, level: u32, length: Option<u64>) -> io::Result<Self> {
        let level = level.min(MAX_COMPRESSION_LEVEL);
        let bits = length.map_or(WINDOW_BITS, |length| (length.max(1).ilog2() + 1).clamp(10, WINDOW_BITS));
        Ok(match coding {
            Coding::Gzip => Encoder::Gzip(Box::new(GzEncoder::new(Vec::new(), flate2::Compression::new(level)))),
            Coding::Brotli => Encoder::Brotli(Box::new(brotli::CompressorWriter::new(Vec::new(), 0, level, bits))),
            Coding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), level.cast_signed())?;
                encoder.window_log(bits)?;
                Encoder::Zstd(Box::new(encoder))
            }
        })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Encoder::Gzip(encoder) => &mut **encoder,
            Encoder::Brotli(encoder) => &mut **encoder,
            Encoder::Zstd(encoder) => &mut **encoder,
        }
    }

    fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(match self {
            Encoder::Gzip(encoder) => encoder.get_mut(),
            Encoder::Brotli(encoder) => encoder.get_mut(),
            Encoder::Zstd(encoder) => encoder.get_mut(),
        })
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Encoder::Gzip(encoder) => (*encoder).finish(),
            Encoder::Brotli(encoder) => (*encoder).finish(),
            Encoder::Zstd(encoder) => (*encoder).finish(),
        }
    }
}

/// The state of one compressed body.
pub(crate) struct Compressor {
    /// `None` once the compressed stream is complete.
    encoder: Option<Encoder>,
    /// The rest of the last frame.
    input: Bytes,
    /// Whether the encoder has input for which it has produced no output yet.
    is_dirty: bool,
    trailers: Option<Frame<Bytes>>,
}

impl Compressor {
    /// Returns `None` if too many responses are being compressed. `length` is that of the input, if it is known.
    pub(crate) fn new(coding: Coding, level: u32, length: Option<u64>) -> Option<Self> {
        let is_full = ACTIVE.fetch_add(1, Ordering::Relaxed) >= MAX_ACTIVE;
        // Dropping it gives the place back.
        let mut compressor = Compressor { encoder: None, input: Bytes::new(), is_dirty: false, trailers: None };
        if is_full {
            return None;
        }
        compressor.encoder = Some(Encoder::new(coding, level, length).ok()?);
        Some(compressor)
    }

    /// Whether the last frame was returned.
    pub(crate) fn has_ended(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }

    /// Returns the next compressed frame. `source` polls for the next uncompressed one.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        mut source: impl FnMut(&mut Context<'_>) -> Polled,
    ) -> Polled {
        let data = |output: io::Result<Vec<u8>>| -> Polled {
            Poll::Ready(Some(output.map(|output| Frame::data(Bytes::from(output))).map_err(Into::into)))
        };
        let mut budget = SLICE;
        while let Some(encoder) = &mut self.encoder {
            if budget == 0 {
                let output = encoder.take_output();
                if !output.is_empty() {
                    return data(Ok(output));
                }
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if !self.input.is_empty() {
                let slice = self.input.split_to(self.input.len().min(budget));
                (budget, self.is_dirty) = (budget - slice.len(), true);
                if let Err(error) = encoder.writer().write_all(&slice) {
                    return data(Err(error));
                }
                continue;
            }
            match source(cx) {
                Poll::Pending if std::mem::take(&mut self.is_dirty) => {
                    let flushed = encoder.writer().flush();
                    return data(flushed.map(|()| encoder.take_output()));
                }
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                Poll::Ready(Some(Ok(frame))) if frame.is_data() => self.input = frame.into_data().unwrap_or_default(),
                Poll::Ready(last) => {
                    self.trailers = last.and_then(Result::ok);
                    return self.encoder.take().map_or(Poll::Ready(None), |encoder| data(encoder.finish()));
                }
            }
        }
        Poll::Ready(self.trailers.take().map(Ok))
    }
}

impl Drop for Compressor {
    fn drop(&mut self) {
        ACTIVE.fetch_sub(1, Ordering::Relaxed);
    }
}

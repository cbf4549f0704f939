//! Lets a client's `:path` have characters that the h2 crate rejects, such as quotes in the query.
//!
//! [`RawPathsStream`] replaces such a path with a random placeholder before h2 reads the frame, and [`RawPaths`] puts it
//! back into the request. If the path enters the HPACK table, its placeholder has the same length, so the tables of both
//! ends stay in step. A placeholder starts with an invalid escape, so one that is not replaced gets 400.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use httlib_huffman::DecoderSpeed;
use http::uri::PathAndQuery;
use http::{Uri, request};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::RawTarget;

/// Bytes before the first frame, of a frame's header, and of the largest payload (RFC 9113 3.4, 4.1 and 4.2).
const PREFACE: usize = 24;
const HEADER: usize = 9;
const MAX_PAYLOAD: usize = 16 * 1024;

/// The start of every placeholder.
const MARK: &str = "/%";
/// Length of a placeholder that does not enter the HPACK table.
const PLACEHOLDER: usize = 32;
/// The most paths, and the most bytes of them, in each list of [`Replaced`]. Both exceed what an HPACK table holds.
const MAX_PATHS: usize = 256;
const MAX_BYTES: usize = 256 * 1024;

/// The paths that were replaced on one connection.
#[derive(Clone, Default)]
pub struct RawPaths(Arc<Mutex<Replaced>>);

/// Placeholders with their paths, oldest first.
#[derive(Default)]
struct Replaced {
    /// Those in the HPACK table, which later requests may refer to.
    indexed: VecDeque<(String, RawTarget)>,
    once: VecDeque<(String, RawTarget)>,
}

impl RawPaths {
    /// Wraps a client's stream, which begins with the preface.
    pub fn wrap<S>(&self, inner: S) -> RawPathsStream<S> {
        RawPathsStream { inner, paths: self.clone(), skip: PREFACE, held: BytesMut::new(), ready: Bytes::new() }
    }

    /// Gives a request its own path back, if it has a placeholder.
    pub fn restore(&self, head: &mut request::Parts) {
        let path = head.uri.path();
        if !path.starts_with(MARK) {
            return;
        }
        let Replaced { indexed, once } = &mut *self.0.lock();
        let found = once.iter().position(|(placeholder, _)| placeholder == path).and_then(|at| once.remove(at));
        let found = found.or_else(|| indexed.iter().find(|(placeholder, _)| placeholder == path).cloned());
        let Some((_, raw)) = found else { return };
        let mut parts = head.uri.clone().into_parts();
        parts.path_and_query = raw.to_path_and_query();
        if let Ok(uri) = Uri::from_parts(parts) {
            head.uri = uri;
            head.extensions.insert(raw);
        }
    }

    /// Returns the frame with a placeholder for its path, or `None` if none fits.
    fn replace(&self, frame: &[u8], path: OddPath) -> Option<Bytes> {
        let Replaced { indexed, once } = &mut *self.0.lock();
        let (list, length) = if path.indexed { (indexed, path.raw.as_bytes().len()) } else { (once, PLACEHOLDER) };
        let is_free = |new: &String| list.iter().all(|(known, _)| known != new);
        let placeholder = std::iter::repeat_with(|| placeholder(length)).take(8).find(is_free)?;
        let mut new = frame.get(..path.at.start)?.to_vec();
        put_length(length, &mut new);
        new.extend_from_slice(placeholder.as_bytes());
        new.extend_from_slice(frame.get(path.at.end..)?);
        let payload = u16::try_from(new.len() - HEADER).ok().filter(|&bytes| usize::from(bytes) <= MAX_PAYLOAD)?;
        new.get_mut(1..3)?.copy_from_slice(&payload.to_be_bytes());
        list.push_back((placeholder, path.raw));
        while list.len() > MAX_PATHS || list.iter().map(|(_, raw)| raw.as_bytes().len()).sum::<usize>() > MAX_BYTES {
            list.pop_front();
        }
        Some(new.into())
    }
}

/// [`MARK`], and then random letters that are no hexadecimal digits.
fn placeholder(length: usize) -> String {
    let random = RandomState::new();
    let letters = (0..PLACEHOLDER).map(|n| char::from(b'g' + (random.hash_one(n) % 20) as u8));
    MARK.chars().chain(letters).chain(std::iter::repeat('z')).take(length).collect()
}

/// A literal `:path` that h2 would reject.
struct OddPath {
    /// The place of its encoded string in the frame.
    at: Range<usize>,
    raw: RawTarget,
    /// It enters the HPACK table.
    indexed: bool,
}

/// Looks for an [`OddPath`] among the pseudo-headers of a whole HEADERS frame (RFC 7541 6).
fn odd_path(frame: &[u8]) -> Option<OddPath> {
    let flags = frame.get(4)?;
    let (is_padded, has_priority) = (flags & 0x08 != 0, flags & 0x20 != 0);
    let padding = if is_padded { usize::from(*frame.get(HEADER)?) } else { 0 };
    let block = frame.get(..frame.len().checked_sub(padding)?)?;
    let mut at = HEADER + usize::from(is_padded) + 5 * usize::from(has_priority);
    // There are five pseudo-headers, after at most two changes of the table's size.
    for _ in 0..7 {
        let first = *block.get(at)?;
        let (bits, is_literal) = match first {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(block, &mut at, bits)?;
        if !is_literal {
            continue;
        }
        let is_path = match index {
            0 => matches!(string(block, &mut at)?, (b":path", false) | (b"\xb9\x58\xd3\x3f", true)),
            index => matches!(index, 4 | 5),
        };
        let start = at;
        let (value, is_huffman) = string(block, &mut at)?;
        if is_path {
            return rejected(value, is_huffman).map(|raw| OddPath { at: start..at, raw, indexed: bits == 6 });
        }
    }
    None
}

/// Decodes a path if a URI cannot hold it.
fn rejected(value: &[u8], is_huffman: bool) -> Option<RawTarget> {
    let mut decoded = Vec::new();
    if is_huffman {
        // The code of each such byte begins with seven ones, which most paths never have.
        let has_ones = |pair: &[u8]| {
            let bits = pair.iter().fold(0_u16, |bits, byte| bits << 8 | u16::from(*byte));
            (1..7).fold(bits, |run, shift| run & bits >> shift) != 0
        };
        value.windows(2).any(has_ones).then_some(())?;
        decoded.reserve(2 * value.len());
        httlib_huffman::decode(value, &mut decoded, DecoderSpeed::FourBits).ok()?;
    }
    let path = if is_huffman { &decoded } else { value };
    let is_odd = path.iter().any(|byte| matches!(byte, b'"' | b'<' | b'>' | b'`' | 0x80..));
    (is_odd && PathAndQuery::try_from(path).is_err()).then(|| RawTarget::new(Bytes::copy_from_slice(path)))?
}

/// Reads an integer with a prefix of `bits` bits (RFC 7541 5.1).
fn integer(block: &[u8], at: &mut usize, bits: u32) -> Option<usize> {
    let mut next = || block.get(*at).inspect(|_| *at += 1).map(|byte| usize::from(*byte));
    let mask = (1 << bits) - 1;
    let mut value = next()? & mask;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Reads a string, and whether it is Huffman-coded (RFC 7541 5.2).
fn string<'b>(block: &'b [u8], at: &mut usize) -> Option<(&'b [u8], bool)> {
    let is_huffman = *block.get(*at)? >= 0x80;
    let length = integer(block, at, 7)?;
    *at += length;
    Some((block.get(*at - length..*at)?, is_huffman))
}

/// Writes the length of a string that is not Huffman-coded.
fn put_length(length: usize, out: &mut Vec<u8>) {
    let Some(mut rest) = length.checked_sub(0x7f) else { return out.push(length as u8) };
    out.push(0x7f);
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Returns how many of `bytes` pass unchanged. They end before an incomplete frame header or HEADERS frame, or before a
/// frame with an odd path, which is returned with the frame's length. `skip` counts the bytes until the next frame.
fn scan(bytes: &[u8], skip: &mut usize) -> (usize, Option<(usize, OddPath)>) {
    let mut at = 0;
    loop {
        let skipped = (*skip).min(bytes.len() - at);
        (*skip, at) = (*skip - skipped, at + skipped);
        let Some(&[a, b, c, kind, ..]) = bytes.get(at..at + HEADER) else { return (at, None) };
        let length = HEADER + (usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c));
        if kind == 1 && length <= HEADER + MAX_PAYLOAD {
            let Some(frame) = bytes.get(at..at + length) else { return (at, None) };
            if let Some(path) = odd_path(frame) {
                return (at, Some((length, path)));
            }
        }
        *skip = length;
    }
}

/// A client's stream, with placeholders for the paths that h2 would reject.
pub struct RawPathsStream<S> {
    inner: S,
    paths: RawPaths,
    /// Bytes until the next frame.
    skip: usize,
    /// Input that is not examined yet. Usually there is none, and reads go straight into the caller's buffer.
    held: BytesMut,
    /// Input that is examined but not yet returned.
    ready: Bytes,
}

impl<S> RawPathsStream<S> {
    /// Takes the held input that can be returned.
    fn release(&mut self) -> Bytes {
        let released = match scan(&self.held, &mut self.skip) {
            (0, Some((length, path))) => {
                let frame = self.held.split_to(length).freeze();
                self.paths.replace(&frame, path).unwrap_or(frame)
            }
            (0, None) => Bytes::new(),
            (clean, _) => self.held.split_to(clean).freeze(),
        };
        if self.held.is_empty() {
            self.held = BytesMut::new();
        }
        released
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RawPathsStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, before) = (&mut *self, buf.filled().len());
        loop {
            if this.ready.is_empty() && !this.held.is_empty() {
                this.ready = this.release();
            }
            if !this.ready.is_empty() {
                buf.put_slice(&this.ready.split_to(this.ready.len().min(buf.remaining())));
                return Poll::Ready(Ok(()));
            }
            ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
            let read = buf.filled().get(before..).unwrap_or_default();
            let clean = if this.held.is_empty() { scan(read, &mut this.skip).0 } else { 0 };
            let is_done = clean > 0 || read.is_empty();
            this.held.extend_from_slice(read.get(clean..).unwrap_or_default());
            buf.set_filled(before + clean);
            if is_done {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RawPathsStream<S> {
    crate::forward_writes!(inner);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt;

    use super::*;

    fn literal(start: &[u8], text: &[u8], is_huffman: bool) -> Vec<u8> {
        let (mut field, mut coded) = (start.to_vec(), Vec::new());
        httlib_huffman::encode(text, &mut coded).unwrap();
        let text = if is_huffman { &coded } else { text };
        put_length(text.len(), &mut field);
        field[start.len()] |= u8::from(is_huffman) << 7;
        [&field, text].concat()
    }

    /// A padded GET with a priority, for the host `a`.
    fn get(stream: u32, path: &[u8]) -> Vec<u8> {
        let payload = [&[2, 0, 0, 0, 0, 9, 0x82, 0x86, 1, 1, b'a'], path, &[0, 0]].concat();
        [&(payload.len() as u32).to_be_bytes()[1..], &[1, 0x2d], &stream.to_be_bytes(), &payload].concat()
    }

    #[tokio::test]
    async fn h2_reads_odd_paths_in_every_encoding_and_at_any_read_boundary() {
        let long = format!("/?q=\"{}\"", "a".repeat(300));
        let (quoted, latin1) = (&b"/?q={job=\"node\"}"[..], &b"/caf\xe9<"[..]);
        let fields = [
            (literal(&[4], quoted, true), quoted),
            (literal(b"\0\x05:path", latin1, false), latin1),
            (literal(&literal(&[0x10], b":path", true), latin1, true), latin1),
            (literal(&[0x44], long.as_bytes(), true), long.as_bytes()),
            (literal(&[0x45], b"/plain?a", true), b"/plain?a"),
            (literal(&[0x44], quoted, false), quoted),
            // The oldest of the three entries in the table, and the newest.
            (vec![0x80 | 64], long.as_bytes()),
            (vec![0x80 | 62], quoted),
        ];
        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
        sent.extend(fields.iter().zip((1..).step_by(2)).flat_map(|((field, _), stream)| get(stream, field)));
        for read_size in [1, 7, 50, 4096] {
            let ((from, mut to), paths) = (tokio::io::duplex(read_size), RawPaths::default());
            let serve = async {
                let stream = paths.wrap(tokio::io::join(from, tokio::io::sink()));
                let mut connection = h2::server::handshake(stream).await.unwrap();
                for (_, expected) in &fields {
                    let (mut head, _) = connection.accept().await.unwrap().unwrap().0.into_parts();
                    paths.restore(&mut head);
                    let target = head.uri.path_and_query().unwrap().as_str().as_bytes();
                    assert_eq!(head.extensions.get().map_or(target, RawTarget::as_bytes), *expected);
                }
            };
            tokio::join!(serve, to.write_all(&sent)).1.unwrap();
        }
    }

    proptest! {
        #[test]
        fn a_replaced_path_leaves_a_whole_frame(
            start in proptest::sample::select(&[4_u8, 0x44, 0][..]),
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
            is_huffman in any::<bool>(),
        ) {
            // Arbitrary Huffman code, and then a path of arbitrary bytes.
            rejected(&bytes, true);
            let path: Vec<u8> = b"/".iter().chain(&bytes).map(|byte| *byte.max(&b'$')).collect();
            let frame = get(1, &literal(&[start], &path, is_huffman));
            if let Some(new) = odd_path(&frame).and_then(|path| RawPaths::default().replace(&frame, path)) {
                let mut skip = 0;
                prop_assert_eq!((scan(&new, &mut skip).0, skip), (new.len(), 0));
            }
        }
    }
}

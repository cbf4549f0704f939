//! Turns a fuzzer input into a byte stream and a way to split that stream into reads.

use bytes::Bytes;

/// Followed by a big-endian `u16` and a byte, this expands to that many copies of the byte. It lets short inputs reach
/// the parsers' size limits.
const REPEAT: [u8; 2] = [0xfe, 0xfe];

/// Long streams get larger reads, so that one execution stays fast.
const MAX_READS: usize = 256;

/// The bytes that a peer sends.
pub(crate) struct Stream {
    pub(crate) bytes: Bytes,
    read_size: usize,
    last_read_size: usize,
}

impl Stream {
    /// The first two bytes of the input choose the read sizes. In the rest, the first [`REPEAT`] is expanded.
    pub(crate) fn from_input(input: &[u8]) -> Option<Self> {
        let ([read_size, last_read_size], rest) = input.split_first_chunk()?;
        let repeat = rest.windows(5).position(|window| window.starts_with(&REPEAT));
        let bytes = match repeat.map(|at| rest.split_at(at)) {
            Some((before, [_, _, high, low, byte, after @ ..])) => {
                [before, &vec![*byte; usize::from(u16::from_be_bytes([*high, *low]))], after].concat()
            }
            _ => rest.to_vec(),
        };
        Some(Stream {
            read_size: usize::from(*read_size).max(bytes.len() / MAX_READS).max(1),
            last_read_size: usize::from(*last_read_size).min(bytes.len()),
            bytes: bytes.into(),
        })
    }

    /// The stream in one read.
    pub(crate) fn whole(&self) -> Vec<Bytes> {
        vec![self.bytes.clone()]
    }

    /// The stream in many reads.
    pub(crate) fn split(&self) -> Vec<Bytes> {
        let (most, last) = self.bytes.split_at(self.bytes.len() - self.last_read_size);
        most.chunks(self.read_size).chain([last]).map(|read| self.bytes.slice_ref(read)).collect()
    }
}

/// An input whose stream is `bytes`, split into reads of one byte.
pub(crate) fn seed(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    [&[1, 0], bytes.as_ref()].concat()
}

/// An input whose stream has `count` letters between `before` and `after`.
pub(crate) fn long_seed(before: &str, count: usize, after: &str) -> Vec<u8> {
    let count = u16::try_from(count).expect("the count fits").to_be_bytes();
    seed([before.as_bytes(), &REPEAT, &count, b"a", after.as_bytes()].concat())
}

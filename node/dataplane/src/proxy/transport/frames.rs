//! Finds the HTTP/2 frames in the bytes that pass to or from the codec.

/// Bytes before the first frame (RFC 9113 3.4).
pub(crate) const PREFACE: usize = 24;

/// Bytes of a frame's header (RFC 9113 4.1).
pub(crate) const HEADER: usize = 9;

// Frame types (RFC 9113 6).
pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;

/// An unknown frame type, which the codec ignores (RFC 9113 5.5).
const IGNORED: u8 = 0xff;

/// Bytes of a frame's header from its type to its end.
pub(super) const HEADER_TAIL: usize = 6;

/// Makes the codec ignore the frame with whose header `input` ends.
pub(super) fn hide_frame(input: &mut [u8]) {
    if let Some([kind, ..]) = input.last_chunk_mut::<HEADER_TAIL>() {
        *kind = IGNORED;
    }
}

/// Finds the frames in one direction of a connection.
#[derive(Default)]
pub(crate) struct Scanner {
    /// Bytes until the next frame's header.
    pub skip: usize,
    header: [u8; HEADER],
    /// Bytes of the header seen so far.
    have: usize,
}

impl Scanner {
    /// A scanner for what a client sends, which begins with the preface.
    pub(crate) fn after_preface() -> Self {
        Scanner { skip: PREFACE, ..Scanner::default() }
    }

    /// The stream of the frame that was just found.
    pub(crate) fn stream_id(&self) -> u32 {
        let [.., a, b, c, d] = self.header;
        u32::from_be_bytes([a & 0x7f, b, c, d])
    }

    /// Returns whether the frame that was just found is DATA with neither payload nor flags.
    pub(super) fn is_at_empty_data(&self) -> bool {
        matches!(self.header, [0, 0, 0, DATA, 0, stream @ ..] if stream != [0; 4])
    }

    /// The bytes seen of a header's tail, if the header is incomplete and is that of a DATA frame without payload.
    pub(super) fn partial_empty_data(&self) -> usize {
        match self.header {
            [0, 0, 0, DATA, ..] => self.have.saturating_sub(HEADER - HEADER_TAIL),
            _ => 0,
        }
    }

    /// Advances `bytes` past the next frame header, and returns the frame's type.
    pub(crate) fn next_frame(&mut self, bytes: &mut &[u8]) -> Option<u8> {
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

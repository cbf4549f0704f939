//! The flow-control windows of a connection's streams.
//!
//! A stream moves at most one window in each round trip, and quinn fixes that window for all streams of a connection at
//! the handshake. A stalled reader holds a whole stream window of the connection's. So a connection has either many
//! streams with small windows or a few with large ones, and the same bound on memory in both cases.

use meshgate_runtime::memory::buffers;

/// Maximum concurrent streams on a connection. quinn allocates them all up front, so more would slow the handshake.
pub(crate) const MAX_STREAMS: u32 = 256;
/// Receive window of a connection.
pub(crate) const CONNECTION_WINDOW: u32 = 80 * 1024 * 1024;
/// The usual receive window of a stream. Those of [`MAX_STREAMS`] streams leave an eighth of the connection's
/// free, because quinn announces new credit only in such steps.
const SMALL_WINDOW: u32 = 256 * 1024;
/// The receive window of a stream between distant nodes.
const LARGE_WINDOW: u32 = 2 * 1024 * 1024;
/// Streams that the dialling side opens on a connection with large windows. It is not QUIC's stream limit, which would
/// make a new stream wait a round trip for the end of an old one.
pub(crate) const LARGE_STREAMS: usize = 24;
/// Such streams that a tunnel has open to all peers together. It bounds what slow readers make it buffer.
pub(crate) const MAX_LARGE_STREAMS: usize = 256;
/// Inbound connections with large windows, for each thread. On further ones, only the dialling side receives with large windows.
pub(crate) const MAX_LARGE_INBOUND: usize = 64;

const _: () = assert!(SMALL_WINDOW * MAX_STREAMS < CONNECTION_WINDOW / 8 * 7);
const _: () = assert!(LARGE_WINDOW as usize * LARGE_STREAMS <= CONNECTION_WINDOW as usize / 4 * 3);

/// The size of the stream windows of a connection. The dialling side chooses it for both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Window {
    /// For requests while [buffers are small](buffers). Only the dialling side receives with it.
    Tiny,
    Small,
    Large,
}

impl Window {
    pub(crate) fn bytes(self) -> u32 {
        match self {
            Window::Tiny => buffers::SMALL_WINDOW,
            Window::Small => SMALL_WINDOW,
            Window::Large => LARGE_WINDOW,
        }
    }
}

//! Relays everything other than requests and final responses between a client and a pod, over any transport: interim
//! responses, upgraded connections, TCP streams and UDP flows.

mod bidirectional;
mod flow;
mod interim;
mod pod_stream;
mod splice;
mod upgrade;

pub use bidirectional::{PlainSocket, RelayError, RelayedBytes, ResetOnDrop, both_ways, splice_both_ways};
pub use flow::{Flow, QueuedBytes, datagrams};
pub use interim::Interim;
pub use pod_stream::PodStream;
pub use splice::Spliced;
pub(crate) use splice::splice;
pub use upgrade::{Copied, IDLE, Io, Stream, Upgraded, copy};

/// Maximum interim responses forwarded per request.
pub const MAX_INTERIM: usize = 16;

/// Maximum interim responses read before the final one. The request fails if a pod sends more.
pub const MAX_INTERIM_READ: usize = 64;

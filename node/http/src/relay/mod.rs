//! Relays everything other than requests and final responses between a client and a pod, over any transport: interim
//! responses, upgraded connections, TCP streams and UDP flows.

mod bidirectional;
mod direction;
mod end;
mod flow;
mod interim;
mod interruption;
mod pod_stream;
mod reset_on_drop;
mod small_writes;
mod splice;
mod tcp;
mod upgrade;
mod urgent;

pub use bidirectional::{
    Outcome, Portability, RelayError, RelayedBytes, between, between_migrating, both_ways, splice_both_ways,
};
pub(crate) use end::carried_by;
pub use end::{BoxedEnd, Carrier, End, Loss, Multiplexed, PlainSocket, Portable, opaque};
pub use flow::{
    Flow, FlowMessage, LAST_DATAGRAMS, MAX_FLOW_BYTES, MAX_FLOW_DATAGRAMS, QueueLimit, QueuedBytes, SocketFlow,
    datagrams, flow_interrupted, receive_payload,
};
pub use interim::Interim;
pub use interruption::{Interruption, Interruptions, until_client_leaves};
pub use pod_stream::PodStream;
pub use reset_on_drop::ResetOnDrop;
pub use small_writes::{SMALL_WRITE, SmallWrites};
pub use splice::Spliced;
pub(crate) use splice::splice;
pub(crate) use tcp::reset_on_close;
pub use upgrade::{Copied, Ending, IDLE, Io, Stream, Upgraded, copy};

/// How long a process that has handed a flow over still passes on the datagrams that were on their way to it.
pub const FLOW_OVERLAP: std::time::Duration = std::time::Duration::from_millis(250);

/// Maximum interim responses forwarded per request.
pub const MAX_INTERIM: usize = 16;

/// Maximum interim responses read before the final one. The request fails if a pod sends more.
pub const MAX_INTERIM_READ: usize = 64;

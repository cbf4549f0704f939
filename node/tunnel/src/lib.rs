//! The tunnel between two nodes: QUIC, mutually authenticated, one stream a request or connection. Where UDP is
//! blocked, its packets travel over TCP (`tcp`).
//!
//! A stream opens with a header; the hosting peer answers `accepted` before it writes a byte to
//! the pod, or refuses, and then the sender picks again.
//!
//! [`Tunnel::bind`] gives a handle, gossip's channel and a runner. The runner drives every QUIC
//! connection on a runtime of its own; handles and the streams they open work on any.

mod cid_filter;
mod class;
mod client;
mod codec;
mod dialler;
mod endpoint;
mod flow;
mod frame;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod gossip;
mod handle;
mod header;
mod host;
mod inbound;
mod liveness;
mod metrics;
mod peers;
mod principals;
mod prove;
mod raw;
mod runner;
mod shared;
mod stream;
mod stream_id;
mod tcp;
mod types;

pub use gossip::{GossipChannel, MAX_GOSSIP_MESSAGE, Received};
pub use handle::Tunnel;
pub use header::{Refusal, SecureTarget, Speaker, StreamHeader};
pub use host::{Admitted, Connected, Garbled, Host, Hosted, Revoked, Unsent};
pub use metrics::TunnelMetrics;
pub use runner::TunnelRunner;
pub use stream_id::{Carriage, ConnectionName, StreamName};
pub use types::{PeerDirectory, Transport, TunnelConfig, TunnelError, TunnelFailure, TunnelFailureKind, TunnelStats};

#[cfg(test)]
#[path = "../../testdata/golden.rs"]
mod golden;

//! The tunnel between two nodes: mutually authenticated QUIC, with one stream for each request, TCP connection or UDP
//! flow. Where UDP is blocked, the QUIC packets travel over TCP.
//!
//! A stream opens with a [`StreamHeader`]. The receiving peer accepts the stream before it writes a byte to the pod. If
//! it refuses, the sender can safely pick another endpoint.
//!
//! [`Tunnel::bind`] returns a handle, a channel for gossip and a runner. The runner has a thread of its own, and
//! [`TunnelRunner::workers`] moves the traffic to the threads that handle requests. Handles and the streams that they
//! open work on any runtime.
//!
//! # Modules
//!
//! - Sending: `handle` and `outbound/`.
//! - Receiving: `inbound/`, which calls the proxy through the traits in `host`.
//! - On both sides: `call` (from one peer to another), `gossip`, `principals` (workload identity) and `resume/`.
//! - Threads: `runner`, `worker` and `shared`.
//! - Connections: `pool/` and `liveness`.
//! - Diagnosis: `probe` and `metrics`.
//! - Wire format: `protocol/`.
//! - Sockets: `socket/`.
//!
//! Operators' log filters name a module without its folder, so the modules in folders set their log target explicitly.

#![deny(unreachable_pub)]

mod call;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod gossip;
mod handle;
mod host;
mod inbound;
mod liveness;
mod metrics;
mod outbound;
mod pool;
mod principals;
mod probe;
mod protocol;
mod resume;
mod revocation;
mod runner;
mod shared;
mod socket;
mod stream_id;
mod types;
mod worker;

pub use call::MAX_CALL_BODY;
pub use gossip::{GossipChannel, MAX_GOSSIP_MESSAGE, Received};
pub use handle::Tunnel;
pub use host::{
    Admitted, AdoptedStream, Connected, InboundConnector, PodConnection, Revocation, Revoked, TlsFailure, Unsent,
    parse_whole,
};
pub use meshgate_http::InvalidResponse;
pub use metrics::{InboundConnections, TunnelMetrics};
pub use probe::{PROBE_TIMEOUT, TunnelProbe};
pub use protocol::header::{ClientConnection, StreamHeader, StreamPrincipal, StreamRefusal, UpstreamTlsTarget};
pub use runner::TunnelRunner;
pub use socket::shared_socket::shared_quic_socket;
pub use stream_id::{ConnectionName, StreamIdCell, StreamName};
pub use types::{
    PeerDirectory, RequestFailure, Transport, TunnelConfig, TunnelError, TunnelFailure, TunnelFailureKind, TunnelStats,
};
pub use worker::TunnelWorker;

#[cfg(test)]
#[path = "../../testdata/golden.rs"]
mod golden;

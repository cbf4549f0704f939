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
//! - Sending: `handle`, `open`, `client` (HTTP), `stream` (TCP and UDP) and `prove` (workload identity).
//! - Calls from one peer to another, on both sides: `call`.
//! - Receiving: `server`, `inbound`, which calls the proxy through the traits in `host`, and `principals`.
//! - Threads: `runner`, `worker`, `shard` and `shared`.
//! - Connections: `peers`, `class`, `window`, `dialler`, `liveness`, `retire` and `gossip`.
//! - Diagnosis: `probe` and `metrics`.
//! - Wire format: `header`, `frame`, `codec`, `raw` and `flow`.
//! - Sockets: `endpoint`, `steering`, `cid_filter`, `shared_socket`, `udp` and `tcp` (the fallback).

mod call;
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
mod open;
mod peers;
mod principals;
mod probe;
mod prove;
mod raw;
mod retire;
mod runner;
mod server;
mod shard;
mod shared;
mod shared_socket;
mod steering;
mod stream;
mod stream_id;
mod tcp;
mod types;
mod udp;
mod upgrade_body;
mod window;
mod worker;

pub use call::MAX_CALL_BODY;
pub use gossip::{GossipChannel, MAX_GOSSIP_MESSAGE, Received};
pub use handle::Tunnel;
pub use header::{ClientConnection, StreamHeader, StreamPrincipal, StreamRefusal, UpstreamTlsTarget};
pub use host::{Admitted, Connected, InboundConnector, PodConnection, Revoked, TlsFailure, Unsent};
pub use meshgate_http::InvalidResponse;
pub use metrics::TunnelMetrics;
pub use probe::{PROBE_TIMEOUT, TunnelProbe};
pub use runner::TunnelRunner;
pub use shared_socket::shared_quic_socket;
pub use stream_id::{ConnectionName, StreamIdCell, StreamName};
pub use types::{PeerDirectory, Transport, TunnelConfig, TunnelError, TunnelFailure, TunnelFailureKind, TunnelStats};
pub use worker::TunnelWorker;

#[cfg(test)]
#[path = "../../testdata/golden.rs"]
mod golden;

//! Proxies TCP and TLS connections and UDP flows without inspecting their contents.
//!
//! [`Layer4Session::begin`] finds the route and chooses a backend by weight. Then call [`Layer4Session::relay`] for a connection,
//! or [`Layer4Session::flow`] for datagrams. The pod is connected before any byte is sent, so another endpoint can be tried
//! if one refuses. Metrics and the access log line are recorded when the session is dropped.

mod ambient;
mod classify;
mod connect;
mod egress;
mod flow;
mod held;
mod saved;
mod session;
mod session_info;
mod session_stats;

pub(crate) use classify::{Destination, Dialled};
pub(crate) use egress::Egress;
pub(crate) use flow::{FlowClient, FlowOutcome, OldPath, return_queued};
pub(crate) use held::{ConnectedSession, NotConnected};
pub(crate) use saved::{Adoption, SessionOrigin};
pub use session::Layer4Session;
pub use session_info::SessionInfo;

use meshgate_core::snapshot::Protocol;

/// The value of the `protocol` metric label and of the access log's `kind` field.
fn protocol_label(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Udp => "udp",
        Protocol::Tls | Protocol::TlsPassthrough => "tls",
        Protocol::Tcp | Protocol::Http | Protocol::Https => "tcp",
    }
}

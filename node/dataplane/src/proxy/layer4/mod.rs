//! Connections and flows that are not looked into: from a client's first byte to the end of both ways.
//!
//! Way in: [`Session::begin`], which finds the route and draws a backend by weight, then
//! [`Session::relay`] or, for datagrams, [`Session::flow`]. A pod's connection is in hand before a byte is sent, so that an endpoint that takes
//! none is left for another. What ends is counted and logged, however it ends.

mod connect;
mod flow;
mod session;

pub(super) use flow::dial_udp;
pub use session::{Arrived, Session};

use meshgate_core::snapshot::Protocol;

/// How a protocol is shown.
fn shown(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Udp => "udp",
        Protocol::Tls | Protocol::TlsPassthrough => "tls",
        Protocol::Tcp | Protocol::Http | Protocol::Https => "tcp",
    }
}

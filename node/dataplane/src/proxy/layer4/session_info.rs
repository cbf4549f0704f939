//! Where a connection or flow comes from, and what its client has dialled.

use std::net::SocketAddr;

use meshgate_core::snapshot::{Key, Protocol};
use meshgate_core::table::{Layer4Match, Table};

/// Describes a newly accepted connection or flow.
#[derive(Clone, Debug)]
pub struct SessionInfo {
    /// The Gateway whose address was dialled.
    pub gateway: Key,
    /// The listener's logical port.
    pub port: u16,
    /// The listener's protocol.
    pub protocol: Protocol,
    /// The client.
    pub client: SocketAddr,
    /// The address that the client dialled, with the logical port.
    pub dialled: SocketAddr,
    /// The TLS server name (SNI). Empty if the client sent none, and `None` without TLS.
    pub sni: Option<String>,
    /// The TLS version, if TLS is terminated here.
    pub tls_version: Option<&'static str>,
}

impl SessionInfo {
    pub(super) fn route_in<'t>(&self, table: &'t Table) -> Option<Layer4Match<'t>> {
        match self.protocol {
            Protocol::Udp => table.datagram(&self.gateway, self.port),
            _ => table.connection(&self.gateway, self.port, self.sni.as_deref()),
        }
    }
}

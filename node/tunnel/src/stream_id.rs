//! Identifiers of streams and connections. Both ends compute the same ones, so their logs can be correlated.

use std::fmt;
use std::sync::{Arc, OnceLock};

use quinn::Connection;

/// A cell in which the tunnel records the stream that carries a request, for the caller's logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamIdCell(Arc<OnceLock<StreamName>>);

/// Identifies a stream. Both ends see the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamName {
    /// Its connection.
    pub connection: ConnectionName,
    /// The stream's index on that connection.
    pub number: u64,
}

/// Identifies a connection. Both ends derive the same value from the TLS session, and it reveals no key material.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionName(u32);

impl StreamIdCell {
    /// The stream's ID, once the stream is open.
    pub fn stream(&self) -> Option<StreamName> {
        self.0.get().copied()
    }

    pub(super) fn record(&self, stream: StreamName) {
        // Each attempt has its own cell, so it is set only once.
        let _ = self.0.set(stream);
    }
}

impl ConnectionName {
    pub(super) fn of(connection: &Connection) -> Self {
        let mut name = [0; 4];
        // This fails only before the handshake, when there are no streams to log.
        let _ = connection.export_keying_material(&mut name, b"EXPORTER-meshgate-log", &[]);
        ConnectionName(u32::from_be_bytes(name))
    }
}

impl fmt::Display for ConnectionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

//! Identifiers of streams and connections. Both ends compute the same ones, so their logs can be correlated.

use std::fmt;
use std::sync::{Arc, OnceLock};

use quinn::Connection;

/// Tells whoever logs something which stream carries it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Carriage(Arc<OnceLock<StreamName>>);

/// A stream, as both of its ends know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamName {
    /// Its connection.
    pub connection: ConnectionName,
    /// Its number there.
    pub number: u64,
}

/// A connection, as both of its ends know it: a number that comes from its keys, and tells nothing of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionName(u32);

impl Carriage {
    /// The stream, once there is one.
    pub fn stream(&self) -> Option<StreamName> {
        self.0.get().copied()
    }

    pub(super) fn tell(&self, stream: StreamName) {
        // There is one for each attempt.
        let _ = self.0.set(stream);
    }
}

impl ConnectionName {
    pub(super) fn of(connection: &Connection) -> Self {
        let mut name = [0; 4];
        // Without keys there are no streams either.
        let _ = connection.export_keying_material(&mut name, b"EXPORTER-meshgate-log", &[]);
        ConnectionName(u32::from_be_bytes(name))
    }
}

impl fmt::Display for ConnectionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

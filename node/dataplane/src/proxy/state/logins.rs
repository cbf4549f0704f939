//! The endpoints at which a client connection has logged in by NTLM or Negotiate. Such a login lives in one connection
//! to one pod, so the client's later requests must go there too.

use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::OnceLock;

use meshgate_core::snapshot::Backend;
use meshgate_core::table::{Endpoint, ServicePort, Table};
use parking_lot::Mutex;

use crate::proxy::telemetry::metrics::ClientLimit;
use crate::proxy::transport::pool::{Owner, Pool};

/// The most endpoints that are remembered for one client connection.
const MAX_LOGINS: usize = 16;

/// The logins of one client connection. Dropping it closes the client's private connections to pods.
pub struct Logins {
    id: NonZeroU64,
    /// Unset for nearly all clients.
    known: OnceLock<Known>,
    /// The limit for which the connection was closed. It is kept here because `ConnectionInfo` is a released type that
    /// cannot get a field, and all of its copies share this value.
    pub(super) closed_for: OnceLock<ClientLimit>,
}

struct Known {
    pool: Pool,
    /// The most recently used one is last.
    logins: Mutex<Vec<Login>>,
}

struct Login {
    endpoint: SocketAddr,
    /// The client has sent credentials. Otherwise it has only been asked for them.
    started: bool,
}

impl Default for Logins {
    fn default() -> Self {
        Logins {
            id: NonZeroU64::new(rand::random()).unwrap_or(NonZeroU64::MIN),
            known: OnceLock::new(),
            closed_for: OnceLock::new(),
        }
    }
}

impl fmt::Debug for Logins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logins").finish_non_exhaustive()
    }
}

impl Drop for Logins {
    fn drop(&mut self) {
        if let Some(known) = self.known.get() {
            known.pool.forget(Owner::local(self.id));
        }
    }
}

impl Logins {
    /// A random number that identifies the client connection.
    pub(crate) fn id(&self) -> NonZeroU64 {
        self.id
    }

    /// Remembers an endpoint that asked for credentials, or that got some (`started`).
    pub(crate) fn record(&self, pool: &Pool, endpoint: SocketAddr, mut started: bool) {
        let mut logins =
            self.known.get_or_init(|| Known { pool: pool.clone(), logins: Mutex::default() }).logins.lock();
        if let Some(at) = logins.iter().position(|login| login.endpoint == endpoint) {
            started |= logins.remove(at).started;
        } else if logins.len() >= MAX_LOGINS {
            logins.remove(0);
        }
        logins.push(Login { endpoint, started });
    }

    /// Whether any endpoint has asked the client for a login, or got one.
    pub(crate) fn has_any(&self) -> bool {
        self.known.get().is_some()
    }

    /// Whether the client has sent credentials to this endpoint.
    pub(crate) fn has_started(&self, endpoint: SocketAddr) -> bool {
        let is_it = |login: &Login| login.started && login.endpoint == endpoint;
        self.known.get().is_some_and(|known| known.logins.lock().iter().any(is_it))
    }

    /// The endpoint of this port that has the client's latest login.
    pub(crate) fn endpoint<'p>(&self, port: &'p ServicePort) -> Option<&'p Endpoint> {
        self.latest(|address| port.endpoints.iter().find(|endpoint| endpoint.address == address))
    }

    /// The index of the backend that has the client's latest login.
    pub(crate) fn backend(&self, backends: &[Backend], table: &Table) -> Option<usize> {
        self.latest(|address| {
            backends.iter().position(|backend| {
                let has_it = |port: &ServicePort| port.endpoints.iter().any(|endpoint| endpoint.address == address);
                backend.weight > 0 && table.resolve(backend).is_some_and(|(_, _, port)| has_it(port))
            })
        })
    }

    fn latest<T>(&self, find: impl Fn(SocketAddr) -> Option<T>) -> Option<T> {
        self.known.get()?.logins.lock().iter().rev().find_map(|login| find(login.endpoint))
    }
}

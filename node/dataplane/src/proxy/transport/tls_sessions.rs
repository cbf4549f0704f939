//! The TLS sessions that connections to a backend may resume.

use rustls::NamedGroup;
use rustls::client::{ClientSessionMemoryCache, ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue};
use rustls_pki_types::{ServerName, UnixTime};

/// rustls' default.
const MAX_SESSIONS: usize = 256;

/// Offers no session once a trusted CA has expired. A resumed handshake verifies no certificate and yields new tickets, so
/// a backend could otherwise stay trusted for ever.
#[derive(Debug)]
pub(super) struct ExpiringSessions {
    cache: ClientSessionMemoryCache,
    /// The last Unix second in which sessions are resumed.
    not_after: u64,
}

impl ExpiringSessions {
    pub(super) fn new(not_after: u64) -> Self {
        ExpiringSessions { cache: ClientSessionMemoryCache::new(MAX_SESSIONS), not_after }
    }

    fn may_resume(&self) -> bool {
        UnixTime::now().as_secs() <= self.not_after
    }
}

impl ClientSessionStore for ExpiringSessions {
    fn set_kx_hint(&self, server: ServerName<'static>, group: NamedGroup) {
        self.cache.set_kx_hint(server, group);
    }

    fn kx_hint(&self, server: &ServerName<'_>) -> Option<NamedGroup> {
        self.cache.kx_hint(server)
    }

    fn set_tls12_session(&self, server: ServerName<'static>, session: Tls12ClientSessionValue) {
        self.cache.set_tls12_session(server, session);
    }

    fn tls12_session(&self, server: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        self.cache.tls12_session(server).filter(|_| self.may_resume())
    }

    fn remove_tls12_session(&self, server: &ServerName<'static>) {
        self.cache.remove_tls12_session(server);
    }

    fn insert_tls13_ticket(&self, server: ServerName<'static>, ticket: Tls13ClientSessionValue) {
        self.cache.insert_tls13_ticket(server, ticket);
    }

    fn take_tls13_ticket(&self, server: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        self.cache.take_tls13_ticket(server).filter(|_| self.may_resume())
    }
}

//! The TLS sessions that connections to a backend may resume.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustls::NamedGroup;
use rustls::client::{ClientSessionMemoryCache, ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue};
use rustls_pki_types::{ServerName, UnixTime};

/// rustls' default.
const MAX_SESSIONS: usize = 256;

/// Resumes no session once a certificate in any verified chain has expired. A resumed handshake verifies no certificate
/// and yields new tickets, so a backend could otherwise stay trusted for ever.
///
/// The expiry is final, because an open connection can deliver a ticket at any time. New connections get a new store.
#[derive(Debug)]
pub(super) struct ExpiringSessions {
    sessions: ClientSessionMemoryCache,
    /// The last Unix second in which the sessions are resumed.
    not_after: AtomicU64,
    has_expired: AtomicBool,
}

impl Default for ExpiringSessions {
    fn default() -> Self {
        let sessions = ClientSessionMemoryCache::new(MAX_SESSIONS);
        ExpiringSessions { sessions, not_after: u64::MAX.into(), has_expired: false.into() }
    }
}

impl ExpiringSessions {
    /// Records that a handshake has verified a chain that is valid until the Unix second `not_after`.
    pub(super) fn record_verified(&self, not_after: u64) {
        self.not_after.fetch_min(not_after, Ordering::Relaxed);
    }

    /// Whether a handshake has found the store expired. It reads no clock, because each request calls it.
    pub(super) fn has_expired(&self) -> bool {
        self.has_expired.load(Ordering::Relaxed)
    }

    fn if_valid<T>(&self, access: impl FnOnce(&ClientSessionMemoryCache) -> T) -> Option<T> {
        if UnixTime::now().as_secs() > self.not_after.load(Ordering::Relaxed) {
            self.has_expired.store(true, Ordering::Relaxed);
        }
        (!self.has_expired()).then(|| access(&self.sessions))
    }
}

impl ClientSessionStore for ExpiringSessions {
    fn set_kx_hint(&self, server: ServerName<'static>, group: NamedGroup) {
        self.if_valid(|sessions| sessions.set_kx_hint(server, group));
    }

    fn kx_hint(&self, server: &ServerName<'_>) -> Option<NamedGroup> {
        self.if_valid(|sessions| sessions.kx_hint(server))?
    }

    fn set_tls12_session(&self, server: ServerName<'static>, session: Tls12ClientSessionValue) {
        self.if_valid(|sessions| sessions.set_tls12_session(server, session));
    }

    fn tls12_session(&self, server: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        self.if_valid(|sessions| sessions.tls12_session(server))?
    }

    fn remove_tls12_session(&self, server: &ServerName<'static>) {
        self.if_valid(|sessions| sessions.remove_tls12_session(server));
    }

    fn insert_tls13_ticket(&self, server: ServerName<'static>, ticket: Tls13ClientSessionValue) {
        self.if_valid(|sessions| sessions.insert_tls13_ticket(server, ticket));
    }

    fn take_tls13_ticket(&self, server: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        self.if_valid(|sessions| sessions.take_tls13_ticket(server))?
    }
}

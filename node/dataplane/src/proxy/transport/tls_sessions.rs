//! The TLS sessions that connections to a backend may resume.

use parking_lot::Mutex;
use rustls::NamedGroup;
use rustls::client::{ClientSessionMemoryCache, ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue};
use rustls_pki_types::{ServerName, UnixTime};

/// rustls' default.
const MAX_SESSIONS: usize = 256;

/// The longest life of a cache, in seconds. It limits the use of a ticket that an older connection delivers late.
const MAX_CACHE_AGE: u64 = 3600;

/// Forgets all sessions when a certificate in any verified chain expires. A resumed handshake verifies no certificate
/// and yields new tickets, so a backend could otherwise stay trusted for ever.
#[derive(Debug, Default)]
pub(super) struct ExpiringSessions(Mutex<Option<Cache>>);

#[derive(Debug)]
struct Cache {
    sessions: ClientSessionMemoryCache,
    /// The last Unix second in which the sessions are resumed.
    not_after: u64,
}

impl ExpiringSessions {
    /// Records that a handshake has verified a chain that is valid until the Unix second `not_after`. After an expiry,
    /// no session is stored until this method is called again.
    pub(super) fn record_verified(&self, now: UnixTime, not_after: u64) {
        let mut current = self.0.lock();
        current.take_if(|cache| cache.not_after < now.as_secs());
        let cache = current.get_or_insert_with(|| Cache {
            sessions: ClientSessionMemoryCache::new(MAX_SESSIONS),
            not_after: now.as_secs() + MAX_CACHE_AGE,
        });
        cache.not_after = cache.not_after.min(not_after);
    }

    fn if_valid<T>(&self, access: impl FnOnce(&ClientSessionMemoryCache) -> T) -> Option<T> {
        let now = UnixTime::now().as_secs();
        self.0.lock().as_ref().filter(|cache| now <= cache.not_after).map(|cache| access(&cache.sessions))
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

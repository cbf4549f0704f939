//! The state of the authentication filters: for the process, for each thread, and for one request.

mod ledger;
mod parsed;
mod slots;
mod tokens;

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{Key, KeySet};
use meshgate_core::table::Table;
use meshgate_identity::jwt::Claims;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::sync::mpsc;

use super::client_certificate::VerifiedCertificate;
use super::credentials::User;
use crate::proxy::client_chain::RevocationCache;
pub(crate) use ledger::{Ledger, LedgerCall, LedgerReply, RecordId, RefreshOutcome};
pub(crate) use parsed::{KeyDigest, LoginSecrets, Verifier, ViewCache};
pub(crate) use slots::{Slot, Slots};
pub(crate) use tokens::{TokenCache, VerifiedToken};

/// How long a request waits for the leader to fetch a key that the peer does not have.
const KEY_TIMEOUT: Duration = Duration::from_secs(8);

/// The most requests that wait for one key set.
const MAX_KEY_WAITERS: usize = 2_048;

/// The most concurrent calls to the provider of one policy.
const MAX_PROVIDER_CALLS: usize = 128;

/// The most requests of one policy that wait for a refresh of their session.
const MAX_REFRESH_WAITERS: usize = 1_024;

/// How often the leader is asked for a key set while requests wait for it.
const KEY_REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// The most requests for key sets that are queued for the leader.
const KEY_REQUEST_QUEUE: usize = 256;

/// How often a policy's failures are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The first and the longest pause between two checks of a waiting request.
const POLL_PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));

/// Who the client of a request is, as far as filters have verified it.
#[derive(Clone, Default)]
pub(crate) struct Identity {
    pub(crate) claims: Option<Arc<Claims>>,
    pub(crate) api_client: Option<Arc<str>>,
    pub(crate) credentials: Vec<VerifiedCredential>,
    pub(crate) certificate: Option<VerifiedCertificate>,
}

/// The entry of a Secret that has admitted a client. Its open streams end when the entry is removed.
#[derive(Clone)]
pub(crate) enum VerifiedCredential {
    Password(Arc<User>),
    ApiKey(KeyDigest),
}

impl fmt::Debug for VerifiedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VerifiedCredential(redacted)")
    }
}

impl Identity {
    /// A claim of the token or session that was verified last, as text.
    pub(crate) fn claim(&self, name: &str) -> Option<String> {
        self.claims.as_ref()?.text(name)
    }

    /// The client that the API key belongs to.
    pub(crate) fn api_client(&self) -> Option<&str> {
        self.api_client.as_deref()
    }
}

/// What is counted besides the `reason` of a request.
#[derive(Clone, Copy)]
pub(crate) enum Event {
    /// A client sent a header that only a filter may set.
    ForgedHeader,
    /// A token was not in the cache, and its signature was right.
    TokenVerified,
    /// The leader was asked to fetch a key set.
    KeysRequested,
    /// The provider renewed a session.
    SessionRefreshed,
    /// The peer that owns a login or a session did not respond.
    OwnerUnreachable,
}

impl Event {
    fn name(self) -> &'static str {
        match self {
            Event::ForgedHeader => "forged_header",
            Event::TokenVerified => "token_verified",
            Event::KeysRequested => "keys_requested",
            Event::SessionRefreshed => "session_refreshed",
            Event::OwnerUnreachable => "owner_unreachable",
        }
    }
}

/// The state that all threads share.
pub struct Authentication {
    /// The logins and refreshes that this peer owns.
    pub(crate) ledger: Ledger,
    /// Calls to providers, by policy.
    pub(crate) provider_calls: Slots<String>,
    /// Requests that wait for a refresh, by policy.
    pub(crate) refresh_waiters: Slots<String>,
    pub(crate) revocations: RevocationCache,
    key_waiters: Slots<Key>,
    /// Requests to the leader, by key set.
    requested: Throttle<Key>,
    /// Log messages, by policy.
    logged: Throttle<String>,
    sender: mpsc::Sender<Key>,
    receiver: Mutex<Option<mpsc::Receiver<Key>>>,
    events: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Default for Authentication {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(KEY_REQUEST_QUEUE);
        Authentication {
            ledger: Ledger::default(),
            provider_calls: Slots::new(MAX_PROVIDER_CALLS),
            refresh_waiters: Slots::new(MAX_REFRESH_WAITERS),
            revocations: RevocationCache::default(),
            key_waiters: Slots::new(MAX_KEY_WAITERS),
            requested: Throttle::new(KEY_REQUEST_INTERVAL),
            logged: Throttle::new(LOG_INTERVAL),
            sender,
            receiver: Mutex::new(Some(receiver)),
            events: Family::default(),
        }
    }
}

impl Authentication {
    /// Adds the metrics to a registry.
    pub fn register(&self, registry: &mut Registry) {
        // metrics.md#route-policies: counter by event
        let help = "Events of the JWT, OIDC and API key filters that no request's reason shows";
        registry.register("meshgate_authentication_events", help, self.events.clone());
    }

    /// The key sets that the leader should fetch now. Only the first call returns the receiver.
    pub fn key_requests(&self) -> Option<mpsc::Receiver<Key>> {
        self.receiver.lock().take()
    }

    pub(crate) fn count(&self, event: Event) {
        self.events.get_or_create(&[("event", event.name())]).inc();
    }

    /// Starts to wait for a newer version of key sets than those in `table`. Returns `None` if too many requests wait.
    pub(crate) fn wait_for_keys(&self, table: &Table, keys: Vec<Key>) -> Option<KeyWait<'_>> {
        let slot = self.key_waiters.try_acquire(keys.first()?.clone())?;
        let known = keys.into_iter().map(|key| (table.key_set(&key).cloned(), key)).collect();
        Some(KeyWait { state: self, known, polling: Polling::new(KEY_TIMEOUT), _slot: slot })
    }

    /// Whether a failure of this policy may be logged now.
    pub(crate) fn may_log(&self, policy: &str) -> bool {
        self.logged.admits(&policy.to_owned())
    }

    /// Asks the leader to fetch a key set, at a bounded rate.
    pub(crate) fn request_keys(&self, key: &Key) {
        if self.requested.admits(key) && self.sender.try_send(key.clone()).is_ok() {
            self.count(Event::KeysRequested);
        }
    }
}

/// Admits each key once in an interval.
struct Throttle<K> {
    interval: Duration,
    admitted: Mutex<HashMap<K, Instant>>,
}

impl<K: Hash + Eq + Clone> Throttle<K> {
    fn new(interval: Duration) -> Self {
        Throttle { interval, admitted: Mutex::default() }
    }

    fn admits(&self, key: &K) -> bool {
        let now = Instant::now();
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < self.interval;
        let mut admitted = self.admitted.lock();
        if admitted.get(key).is_some_and(is_recent) {
            return false;
        }
        admitted.retain(|_, at| is_recent(at));
        admitted.insert(key.clone(), now);
        true
    }
}

/// One request's wait for new keys.
pub(crate) struct KeyWait<'a> {
    state: &'a Authentication,
    known: Vec<(Option<Arc<KeySet>>, Key)>,
    polling: Polling,
    _slot: Slot<Key>,
}

impl KeyWait<'_> {
    /// Asks the leader until one of the key sets changes. Returns `false` once [`KEY_TIMEOUT`] has passed.
    pub(crate) async fn changed(&mut self, table: &ArcSwap<Table>) -> bool {
        loop {
            if self.update(&table.load()) {
                return true;
            }
            self.known.iter().for_each(|(_, key)| self.state.request_keys(key));
            if !self.polling.pause().await {
                return false;
            }
        }
    }

    fn update(&mut self, table: &Table) -> bool {
        let mut is_changed = false;
        for (known, key) in &mut self.known {
            let current = table.key_set(key);
            if current != known.as_ref() {
                (*known, is_changed) = (current.cloned(), true);
            }
        }
        is_changed
    }
}

/// The growing pauses of a request that checks for something until a deadline.
pub(crate) struct Polling {
    deadline: Instant,
    next: Duration,
}

impl Polling {
    pub(crate) fn new(timeout: Duration) -> Self {
        Polling { deadline: Instant::now() + timeout, next: POLL_PAUSES.0 }
    }

    /// Sleeps until the next check. Returns `false` if the deadline has passed.
    pub(crate) async fn pause(&mut self) -> bool {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        tokio::time::sleep(self.next.min(left)).await;
        self.next = (self.next * 2).min(POLL_PAUSES.1);
        true
    }
}

/// The Unix time in seconds.
pub(crate) fn unix_time() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Kind;

    use super::*;

    #[test]
    fn many_waiting_requests_ask_the_leader_once() {
        let state = Authentication::default();
        let mut requests = state.key_requests().unwrap();
        let keys = ["a", "b"].map(|name| Key::new(Kind::KeySet, "shop", name));
        keys.iter().cycle().take(10).for_each(|key| state.request_keys(key));
        assert_eq!(std::iter::from_fn(|| requests.try_recv().ok()).collect::<Vec<_>>(), keys);
        assert!(state.key_requests().is_none());
    }
}

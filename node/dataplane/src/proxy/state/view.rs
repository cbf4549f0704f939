//! A thread's view of one table.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use meshgate_core::snapshot::{BackendTls, BasicAuth, Key, Passwords};
use meshgate_core::table::Table;
use meshgate_identity::KeyStore;
use parking_lot::Mutex;

use super::credentials::Users;
use super::session::Seal;
use crate::proxy::telemetry::metrics::RuleMetrics;
use crate::proxy::transport::tls::{Secure, UpstreamTls};

/// A table and what this thread caches for it; dropped whole when the table is swapped.
pub struct View {
    /// The table.
    pub table: Arc<Table>,
    /// Counters of requests that no rule matched.
    unrouted: Mutex<HashMap<Key, Arc<OnceLock<RuleMetrics>>>>,
    /// TLS to pods, by address of the port's demand and Gateway.
    secure: Mutex<HashMap<usize, Vec<SecureFor>>>,
    /// Users of htpasswd files, by address of the sealed file.
    users: Mutex<HashMap<usize, Arc<Users>>>,
    /// For tokens of sessions, once its key is here.
    seal: OnceLock<Arc<Seal>>,
}

/// TLS to pods for the requests of one Gateway.
type SecureFor = (Key, Arc<Secure>);

impl View {
    /// A view without cached counters.
    pub fn new(table: Arc<Table>) -> Self {
        let (unrouted, secure, users, seal) = Default::default();
        View { table, unrouted, secure, users, seal }
    }

    /// How a port's pods are spoken to over TLS, for the requests of a Gateway. `None`: they can't be.
    pub fn secure(&self, made: &UpstreamTls, gateway: &Key, tls: &Arc<BackendTls>) -> Option<Arc<Secure>> {
        let address = Arc::as_ptr(tls) as usize;
        let mut all = self.secure.lock();
        let known = all.entry(address).or_default();
        if let Some((_, secure)) = known.iter().find(|(known, _)| known == gateway) {
            return Some(Arc::clone(secure));
        }
        let secure = made.get(&self.table, tls, gateway)?;
        known.push((gateway.clone(), Arc::clone(&secure)));
        Some(secure)
    }

    /// Who may come in with a password. `None`: the key that opens the file is not here (yet).
    pub fn users(&self, keys: Option<&KeyStore>, auth: &BasicAuth) -> Option<Arc<Users>> {
        let Passwords::Sealed(sealed) = &auth.users else { return None };
        let address = sealed.as_ptr() as usize;
        if let Some(known) = self.users.lock().get(&address) {
            return Some(Arc::clone(known));
        }
        let key = keys?.der(&self.table.sealing_key()?)?;
        let users = Arc::new(Users::open(sealed, key.secret_der())?);
        self.users.lock().insert(address, Arc::clone(&users));
        Some(users)
    }

    /// What seals tokens of sessions. `None`: its key is not here (yet).
    pub fn seal(&self, keys: Option<&KeyStore>) -> Option<Arc<Seal>> {
        if let Some(seal) = self.seal.get() {
            return Some(Arc::clone(seal));
        }
        let key = keys?.der(&self.table.sealing_key()?)?;
        let seal = Arc::new(Seal::new(key.secret_der())?);
        Some(Arc::clone(self.seal.get_or_init(|| seal)))
    }

    /// Where the counters of a Gateway's requests are kept that no rule matched.
    pub fn unrouted(&self, gateway: &Key) -> Arc<OnceLock<RuleMetrics>> {
        Arc::clone(self.unrouted.lock().entry(gateway.clone()).or_default())
    }
}

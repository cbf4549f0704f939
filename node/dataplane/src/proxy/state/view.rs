//! A thread's view of one routing table, with its caches.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use meshgate_core::sanitize::Inspection;
use meshgate_core::snapshot::{BackendTls, BasicAuth, Key, Passwords};
use meshgate_core::table::Table;
use meshgate_identity::KeyStore;
use parking_lot::Mutex;

use super::authentication::ViewCache;
use super::credentials::Users;
use super::keyring::with_any_key;
use super::session::TokenCipher;
use crate::proxy::telemetry::metrics::RuleMetrics;
use crate::proxy::transport::tls::{ResumingConfig, UpstreamTls, UpstreamTlsConfig};

/// A table and this thread's caches for it. The whole view is dropped when the table is replaced.
pub(crate) struct View {
    /// The table.
    pub table: Arc<Table>,
    /// Parsed keys of the JWT, OIDC and API key filters.
    pub(crate) authentication: ViewCache,
    /// Counters of requests that no rule matched.
    unrouted: Mutex<HashMap<Key, Arc<OnceLock<RuleMetrics>>>>,
    /// TLS configurations, by the memory address of the port's `BackendTls` and then by Gateway.
    tls: Mutex<HashMap<usize, PortTlsConfigs>>,
    /// Parsed htpasswd files, by the memory address of the encrypted file.
    users: Mutex<HashMap<usize, Arc<Users>>>,
    /// The cipher for session tokens, once its key is available.
    seal: OnceLock<Arc<TokenCipher>>,
    /// In its place if the table has node sets, by Gateway.
    seals: Mutex<HashMap<Key, Arc<TokenCipher>>>,
    /// What policies read on implicit routes, by frontend, port and client.
    inspections: Mutex<HashMap<(Key, u16, IpAddr), Inspection>>,
}

/// The upstream TLS configuration for one Gateway.
type GatewayTlsConfig = (Key, ResumingConfig);

/// The configurations for one port. Holding its settings keeps their memory address from being reused: those of a host
/// outside the cluster do not belong to the table.
type PortTlsConfigs = (Arc<BackendTls>, Vec<GatewayTlsConfig>);

/// The most ports whose TLS configurations a view remembers.
const MAX_TLS_PORTS: usize = 65_536;

/// The maximum number of inspections that a view remembers.
const MAX_CACHED_INSPECTIONS: usize = 16_384;

impl View {
    /// A view with empty caches.
    pub(crate) fn new(table: Arc<Table>) -> Self {
        let (authentication, unrouted, tls, users, seal) = Default::default();
        View {
            table,
            authentication,
            unrouted,
            tls,
            users,
            seal,
            seals: Mutex::default(),
            inspections: Mutex::default(),
        }
    }

    /// The cached result of [`Table::inspection`], which visits every endpoint.
    pub(crate) fn inspection(&self, frontend: &Key, port: u16, client: IpAddr) -> Inspection {
        if !self.table.has_policies(true) {
            return Inspection::Nothing;
        }
        let mut all = self.inspections.lock();
        if all.len() >= MAX_CACHED_INSPECTIONS {
            all.clear();
        }
        *all.entry((frontend.clone(), port, client)).or_insert_with(|| self.table.inspection(frontend, port, client))
    }

    /// The TLS configuration for a Gateway's connections to a port's pods. Returns `None` if none is usable.
    pub(crate) fn tls_config(
        &self,
        cache: &UpstreamTls,
        gateway: &Key,
        tls: &Arc<BackendTls>,
    ) -> Option<Arc<UpstreamTlsConfig>> {
        let address = Arc::as_ptr(tls) as usize;
        let mut all = self.tls.lock();
        if all.len() >= MAX_TLS_PORTS {
            all.clear();
        }
        let (_, known) = all.entry(address).or_insert_with(|| (Arc::clone(tls), Vec::new()));
        if let Some((_, found)) = known.iter().find(|(key, found)| key == gateway && found.is_current()) {
            return Some(Arc::clone(&found.config));
        }
        let current = cache.get_resuming(&self.table, tls, gateway)?;
        known.retain(|(key, _)| key != gateway);
        known.push((gateway.clone(), current.clone()));
        Some(current.config)
    }

    /// The users of a Basic authentication filter. Returns `None` while the key for the file is unavailable.
    pub(crate) fn users(&self, keys: Option<&KeyStore>, auth: &BasicAuth) -> Option<Arc<Users>> {
        let Passwords::Sealed(sealed) = &auth.users else { return None };
        let address = sealed.as_ptr() as usize;
        if let Some(known) = self.users.lock().get(&address) {
            return Some(Arc::clone(known));
        }
        let users = Arc::new(with_any_key(&self.table, keys, |key| Users::open(sealed, key))?);
        self.users.lock().insert(address, Arc::clone(&users));
        Some(users)
    }

    /// The cipher for a Gateway's sessions. Returns `None` while its key is unavailable.
    pub(crate) fn seal(&self, keys: Option<&KeyStore>, gateway: &Key) -> Option<Arc<TokenCipher>> {
        if let Some(seal) = self.seal.get() {
            return Some(Arc::clone(seal));
        }
        let known = self.seals.lock().get(gateway).cloned();
        known.or_else(|| self.new_seal(keys?, gateway))
    }

    fn new_seal(&self, keys: &KeyStore, gateway: &Key) -> Option<Arc<TokenCipher>> {
        let held = Vec::from_iter(self.table.session_keys(gateway).iter().map(|hash| keys.der(hash)));
        // No other key may seal in place of the first.
        held.first()?.as_ref()?;
        let seal = Arc::new(TokenCipher::new(&Vec::from_iter(held.iter().flatten().map(|key| key.secret_der())))?);
        if !self.table.has_node_sets() {
            self.seal.get_or_init(|| Arc::clone(&seal));
        } else if held.iter().all(Option::is_some) {
            self.seals.lock().insert(gateway.clone(), Arc::clone(&seal));
        }
        Some(seal)
    }

    /// The counters for a Gateway's requests that match no rule.
    pub(crate) fn unrouted(&self, gateway: &Key) -> Arc<OnceLock<RuleMetrics>> {
        Arc::clone(self.unrouted.lock().entry(gateway.clone()).or_default())
    }
}

//! Upstream TLS: builds the client configuration that a BackendTLSPolicy asks for.
//!
//! Equal settings share one [`UpstreamTlsConfig`], along with its pooled connections and TLS sessions, even across
//! table updates. A change to the names, the CA certificates or the client certificate creates a new one, so no
//! connection that was verified under the old settings is reused.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use meshgate_core::snapshot::{Authorities, BackendTls, Key, SubjectName};
use meshgate_core::table::Table;
use meshgate_identity::KeyStore;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::{CertificateDer, ServerName};

use super::tls_sessions::ExpiringSessions;
use super::verifier::Verifier;
use crate::proxy::trust_anchors::TrustAnchors;

/// The TLS client configuration for the pods of one Service port.
pub struct UpstreamTlsConfig {
    /// Identifies the settings in this process, and is never 0.
    pub id: u64,
    /// For HTTP/1.1.
    pub http1: Arc<ClientConfig>,
    /// For HTTP/2.
    pub http2: Arc<ClientConfig>,
    /// For layer 4 connections, without ALPN.
    pub bytes: Arc<ClientConfig>,
    /// The server name.
    pub name: ServerName<'static>,
}

impl std::fmt::Debug for UpstreamTlsConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UpstreamTlsConfig").field("id", &self.id).field("name", &self.name).finish_non_exhaustive()
    }
}

/// A placeholder server name. TLS sends no SNI for an IP address (RFC 6066 3).
const UNNAMED: &str = "0.0.0.0";

/// How long an unused configuration stays cached.
const CACHE_TTL: Duration = Duration::from_secs(300);

/// A configuration, and the store of its TLS sessions.
#[derive(Clone)]
pub(crate) struct ResumingConfig {
    pub config: Arc<UpstreamTlsConfig>,
    sessions: Arc<ExpiringSessions>,
}

impl ResumingConfig {
    /// Whether it still resumes sessions. Otherwise [`UpstreamTls`] replaces it.
    pub(crate) fn is_current(&self) -> bool {
        !self.sessions.has_expired()
    }
}

/// A cached configuration and the time of its last use.
struct CacheEntry {
    value: ResumingConfig,
    used: Instant,
}

/// Builds and caches TLS client configurations.
pub struct UpstreamTls {
    keys: Option<Arc<KeyStore>>,
    provider: Arc<CryptoProvider>,
    /// The cache, by a digest of the settings.
    cache: Mutex<HashMap<[u8; 32], CacheEntry>>,
    system: OnceLock<Arc<TrustAnchors>>,
    last_id: AtomicU64,
}

impl UpstreamTls {
    /// Creates an empty cache. `keys` holds the private keys of client certificates.
    pub fn new(keys: Option<Arc<KeyStore>>) -> Self {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let (made, system, last) = Default::default();
        UpstreamTls { keys, provider, cache: made, system, last_id: last }
    }

    /// The configuration for a port, with the client certificate if there is one. Returns `None` if there is no
    /// trusted CA, or the client certificate's key is unavailable.
    pub fn get(&self, table: &Table, tls: &BackendTls, gateway: &Key) -> Option<Arc<UpstreamTlsConfig>> {
        Some(self.get_resuming(table, tls, gateway)?.config)
    }

    /// Like [`UpstreamTls::get`], for a caller that keeps the configuration.
    pub(crate) fn get_resuming(&self, table: &Table, tls: &BackendTls, gateway: &Key) -> Option<ResumingConfig> {
        let bundles: Vec<&[u8]> = match &tls.authorities {
            Authorities::System | Authorities::Anybody => Vec::new(),
            Authorities::Bundles(keys) => {
                let bundles = keys.iter().filter_map(|key| table.trust_bundle(key));
                bundles.flat_map(|bundle| &bundle.certificates).map(Vec::as_slice).collect()
            }
        };
        let client_certificate = table.certificate_for_backend(gateway, tls);
        let cache_key = fingerprint(tls, &bundles, client_certificate.map(|certificate| certificate.chain.as_slice()));
        let id = match self.cache.lock().get_mut(&cache_key) {
            Some(known) if known.value.is_current() => {
                known.used = Instant::now();
                return Some(known.value.clone());
            }
            // The replacement keeps the pooled connections.
            Some(expired) => expired.value.config.id,
            None => self.last_id.fetch_add(1, Ordering::Relaxed) + 1,
        };
        let verifier = Verifier {
            skip_verification: tls.authorities == Authorities::Anybody,
            roots: self.roots(tls, &bundles)?,
            sessions: Arc::default(),
            named: bundles.iter().map(|der| der.to_vec()).collect(),
            names: tls.names.clone(),
            algorithms: self.provider.signature_verification_algorithms,
        };
        let client = match client_certificate {
            Some(certificate) => {
                let key = self.keys.as_ref()?.get(&certificate.key_hash)?;
                let chain = certificate.chain.iter().map(|der| CertificateDer::from(der.clone())).collect();
                Some(CertifiedKey::new(chain, key))
            }
            None => None,
        };
        let value = self.make(id, tls, verifier, client)?;
        let mut all = self.cache.lock();
        let used = Instant::now();
        all.retain(|_, made| used.duration_since(made.used) < CACHE_TTL || Arc::strong_count(&made.value.config) > 1);
        // If threads raced, all use the first configuration that was inserted.
        let raced = all.remove(&cache_key).filter(|known| known.value.is_current());
        Some(all.entry(cache_key).or_insert(raced.unwrap_or(CacheEntry { value, used })).value.clone())
    }

    /// The trust roots, or `None` if verification is required and there are none.
    fn roots(&self, tls: &BackendTls, bundles: &[&[u8]]) -> Option<Arc<TrustAnchors>> {
        let roots = match tls.authorities {
            Authorities::Anybody => return Some(Arc::default()),
            // Read once: the system roots change only with the container image.
            Authorities::System => {
                Arc::clone(self.system.get_or_init(|| usable_roots(&rustls_native_certs::load_native_certs().certs)))
            }
            Authorities::Bundles(_) => usable_roots(bundles),
        };
        (!roots.is_empty()).then_some(roots)
    }

    fn make(
        &self,
        id: u64,
        tls: &BackendTls,
        verifier: Verifier,
        client: Option<CertifiedKey>,
    ) -> Option<ResumingConfig> {
        let anybody = tls.authorities == Authorities::Anybody;
        // Without a hostname, no SNI is sent.
        let hostname = if anybody && tls.hostname.is_empty() { UNNAMED } else { &tls.hostname };
        let name = ServerName::try_from(hostname.to_owned())
            .inspect_err(|error| tracing::warn!(hostname = tls.hostname, %error, "invalid hostname for backend TLS"))
            .ok()?;
        let sessions = Arc::clone(&verifier.sessions);
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()
            .inspect_err(|error| tracing::error!(%error, "cannot configure backend TLS"))
            .ok()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut bytes = match client {
            Some(certified) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))),
            None => builder.with_no_client_auth(),
        };
        bytes.resumption = Resumption::store(sessions.clone());
        let (mut http1, mut http2) = (bytes.clone(), bytes.clone());
        http1.alpn_protocols = vec![b"http/1.1".to_vec()];
        http2.alpn_protocols = vec![b"h2".to_vec()];
        let config =
            UpstreamTlsConfig { id, http1: Arc::new(http1), http2: Arc::new(http2), bytes: Arc::new(bytes), name };
        Some(ResumingConfig { config: Arc::new(config), sessions })
    }
}

/// Parses CA certificates, and skips the ones that are unusable.
fn usable_roots(certificates: &[impl AsRef<[u8]>]) -> Arc<TrustAnchors> {
    let mut roots = TrustAnchors::default();
    certificates.iter().for_each(|der| _ = roots.add(der.as_ref()));
    Arc::new(roots)
}

fn fingerprint(tls: &BackendTls, bundles: &[&[u8]], client_certificate: Option<&[Vec<u8>]>) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    let mut part = |bytes: &[u8]| {
        hasher.update(&(bytes.len() as u64).to_le_bytes());
        hasher.update(bytes);
    };
    part(tls.hostname.as_bytes());
    for name in &tls.names {
        match name {
            SubjectName::Dns(name) => part(format!("dns:{name}").as_bytes()),
            SubjectName::Uri(uri) => part(format!("uri:{uri}").as_bytes()),
        }
    }
    part(match tls.authorities {
        Authorities::System => b"system",
        Authorities::Bundles(_) => b"bundles",
        Authorities::Anybody => b"anybody",
    });
    bundles.iter().for_each(|der| part(der));
    part(b"shown");
    client_certificate.into_iter().flatten().for_each(|der| part(der));
    *hasher.finalize().as_bytes()
}

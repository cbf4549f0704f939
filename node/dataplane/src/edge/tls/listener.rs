//! Builds one listener's TLS configuration: certificates, versions, session tickets and client authentication.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use meshgate_core::snapshot::{
    Certificate, ClientValidation, HostPattern, Key, Listener, Protocol, TlsVersion, TlsVersions, TrustBundle,
};
use meshgate_core::table::{Table, covers_name, server_name};
use meshgate_identity::KeyHash;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::{ClientHello, NoServerSessionStorage, ProducesTickets, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, SignatureAlgorithm, SupportedProtocolVersion, version};
use rustls_pki_types::UnixTime;

use super::chain_collector::ChainCollector;
use super::client_auth::ClientVerifier;
use crate::proxy::RevocationCache;

/// A content hash, used to detect changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Hashes a certificate's key and chain.
    pub(super) fn of_certificate(certificate: &Certificate) -> Self {
        Fingerprint::of(
            std::iter::once(certificate.key_hash.as_slice()).chain(certificate.chain.iter().map(Vec::as_slice)),
        )
    }

    fn of<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        Fingerprint(*hasher.finalize().as_bytes())
    }
}

/// A certificate with its private key.
#[derive(Clone, Debug)]
pub(super) struct CertifiedPair {
    /// The fingerprint of the certificate that it was built from.
    pub fingerprint: Fingerprint,
    /// Chain and key.
    pub certified: Arc<CertifiedKey>,
    /// DNS names of the leaf.
    pub names: Arc<[String]>,
    /// The Unix seconds in which the leaf is valid.
    pub validity: RangeInclusive<i64>,
}

/// A listener's TLS configuration, with the inputs that it was built from.
pub(super) struct ListenerTlsState {
    policy: ResumptionPolicy,
    pairs: Vec<Fingerprint>,
    /// Private keys that the listener needs and that have not arrived.
    pub awaited: Vec<KeyHash>,
    /// `None` if there is no usable certificate, or no CA to verify clients with.
    pub config: Option<Arc<HandshakeConfig>>,
}

/// The configuration that a listener's handshakes use.
pub(crate) struct HandshakeConfig {
    /// The rustls configuration.
    pub config: Arc<ServerConfig>,
    /// The verifier of client certificates, if the listener requests them.
    pub clients: Option<ClientVerifier>,
    /// Whether it requests a certificate that a filter will verify.
    pub collects_chain: bool,
    versions: Vec<&'static SupportedProtocolVersion>,
    tickets: Option<Arc<dyn ProducesTickets>>,
    http3: bool,
}

impl HandshakeConfig {
    /// Returns this configuration with a request for a client certificate. It resumes no session, because a resumed
    /// handshake presents no certificate.
    pub(crate) fn collecting(&self, collector: ChainCollector) -> Option<HandshakeConfig> {
        let mut config = ServerConfig::builder_with_provider(Arc::clone(self.config.crypto_provider()))
            .with_protocol_versions(&self.versions)
            .ok()?
            .with_client_cert_verifier(Arc::new(collector))
            .with_cert_resolver(Arc::clone(&self.config.cert_resolver));
        config.alpn_protocols.clone_from(&self.config.alpn_protocols);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let (config, versions) = (Arc::new(config), self.versions.clone());
        Some(HandshakeConfig { config, clients: None, collects_chain: true, versions, tickets: None, http3: false })
    }

    /// Returns whether clients may use HTTP/3. It requires TLS 1.3, and is served without client certificates.
    pub(crate) fn http3(&self) -> bool {
        self.http3
    }
}

/// The settings that must be unchanged for a session to be resumed. The listener's certificate is not among them, so
/// tickets survive its renewal.
#[derive(PartialEq)]
struct ResumptionPolicy {
    protocol: Protocol,
    port: u16,
    hostname: HostPattern,
    versions: TlsVersions,
    clients: Option<(ClientValidation, Fingerprint)>,
}

impl ResumptionPolicy {
    fn of(table: &Table, listener: &Listener) -> Self {
        let clients = listener.clients.as_ref().map(|clients| {
            let bundles = clients.trust.iter().filter_map(|key| table.trust_bundle(key));
            // Lists belong to their bundle, so the hash also covers where each bundle ends.
            let parts = bundles.flat_map(|TrustBundle { certificates, revocations }| {
                certificates.iter().chain(revocations).map(Vec::as_slice).chain([b"end".as_slice()])
            });
            (clients.clone(), Fingerprint::of(parts))
        });
        ResumptionPolicy {
            protocol: listener.protocol,
            port: listener.port,
            hostname: listener.hostname.clone(),
            versions: listener.versions,
            clients,
        }
    }
}

impl ListenerTlsState {
    /// Builds a listener's TLS state. `known` is its previous state, which is reused if nothing changed. The session
    /// ticket keys are reused for as long as the [`ResumptionPolicy`] is the same.
    pub(super) fn new(
        provider: &Arc<CryptoProvider>,
        lists: &RevocationCache,
        table: &Table,
        listener: &Listener,
        pairs: &HashMap<Key, CertifiedPair>,
        known: Option<&ListenerTlsState>,
    ) -> Self {
        let (mut shown, mut awaited) = (Vec::new(), Vec::new());
        for (key, certificate) in table.offered(listener) {
            let pair = pairs.get(key);
            shown.extend(pair.cloned());
            if pair.is_none_or(|pair| pair.fingerprint != Fingerprint::of_certificate(certificate)) {
                awaited.push(certificate.key_hash);
            }
        }
        let policy = ResumptionPolicy::of(table, listener);
        let prints: Vec<Fingerprint> = shown.iter().map(|pair| pair.fingerprint).collect();
        let known = known.filter(|known| known.policy == policy);
        let made = match known {
            Some(known) if known.pairs == prints => known.config.clone(),
            _ if shown.is_empty() => None,
            _ => {
                let tickets = known.and_then(|known| known.config.as_ref()?.tickets.clone());
                make(provider, lists, table, listener, shown, tickets).map(Arc::new)
            }
        };
        ListenerTlsState { policy, pairs: prints, awaited, config: made }
    }
}

fn make(
    provider: &Arc<CryptoProvider>,
    lists: &RevocationCache,
    table: &Table,
    listener: &Listener,
    pairs: Vec<CertifiedPair>,
    tickets: Option<Arc<dyn ProducesTickets>>,
) -> Option<HandshakeConfig> {
    let clients = match &listener.clients {
        // Fail closed: without a CA to verify clients with, there is no handshake.
        Some(validation) => Some(ClientVerifier::new(provider, lists, table, validation)?),
        None => None,
    };
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&versions(listener.versions))
        .inspect_err(|error| tracing::error!(listener = listener.name, %error, "cannot configure TLS"))
        .ok()?;
    let builder = match &clients {
        Some(clients) => builder.with_client_cert_verifier(clients.verifier()),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(Resolver(pairs)));
    if listener.protocol == Protocol::Https {
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    }
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    // A resumed session presents no client certificate, and could outlive the trust in the original one.
    let tickets = if clients.is_some() { None } else { tickets.or_else(ticketer) };
    if let Some(tickets) = &tickets {
        config.ticketer = Arc::clone(tickets);
        config.send_tls13_tickets = 1;
    }
    let newest = versions(listener.versions).contains(&&version::TLS13);
    let http3 = listener.protocol == Protocol::Https && clients.is_none() && newest;
    Some(HandshakeConfig {
        config: Arc::new(config),
        clients,
        collects_chain: false,
        versions: versions(listener.versions),
        tickets,
        http3,
    })
}

/// Creates session ticket keys for one listener, so that another listener's tickets are not valid on it.
fn ticketer() -> Option<Arc<dyn ProducesTickets>> {
    aws_lc_rs::Ticketer::new()
        .inspect_err(|error| tracing::warn!(%error, "cannot create ticket keys; TLS resumption is disabled"))
        .ok()
}

/// Returns the enabled versions. TLS 1.2 has only forward-secret AEAD suites here, and older versions are unsupported.
fn versions(wanted: TlsVersions) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::V13, &version::TLS13), (TlsVersion::V12, &version::TLS12)];
    let spoken = |version: TlsVersion| {
        wanted.min.is_none_or(|min| version >= min) && wanted.max.is_none_or(|max| version <= max)
    };
    all.into_iter().filter(|(version, _)| spoken(*version)).map(|(_, version)| version).collect()
}

/// Chooses among a listener's certificates, in declared order.
#[derive(Debug)]
struct Resolver(Vec<CertifiedPair>);

impl ResolvesServerCert for Resolver {
    /// Prefers a certificate that the client can verify, then one that covers the name, then one that is valid now,
    /// then the exact name over a wildcard, then ECDSA over RSA, whose signatures cost ten times as much.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = server_name(hello.server_name().unwrap_or_default());
        let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
        let best = self.0.iter().min_by_key(|pair| {
            let able = pair.certified.key.choose_scheme(hello.signature_schemes()).is_some();
            let dear = pair.certified.key.algorithm() == SignatureAlgorithm::RSA;
            let is_exact = pair.names.iter().any(|own| own.eq_ignore_ascii_case(&name));
            (!able, !covers_name(&pair.names, &name), !pair.validity.contains(&now), !is_exact, dear)
        });
        best.map(|pair| Arc::clone(&pair.certified))
    }
}

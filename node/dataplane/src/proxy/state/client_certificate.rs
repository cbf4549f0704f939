//! What a connection remembers of its client's certificate, for filters and for pods.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{HeaderMap, HeaderName, HeaderValue};
use meshgate_core::header_value;
use meshgate_core::resource::Resource;
use meshgate_core::route_regex::{RegexCache, RegexContext};
use meshgate_core::sanitize::path::escaped;
use meshgate_core::sanitize::percent::is_escaped_in_component;
use meshgate_core::snapshot::{CertificateForwarding, ClientCertificateCheck};
use meshgate_core::table::Table;
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;

use crate::proxy::client_chain::{self, ChainError, RevocationCache, rfc2253};

/// The result of a handshake that requested a certificate for a filter. The client has proved that it holds the key,
/// but the chain is not verified.
#[derive(Debug)]
pub struct PresentedChain {
    /// The server name of that handshake.
    pub(crate) sni: String,
    /// Empty if the client presented no certificate.
    chain: Vec<CertificateDer<'static>>,
    last: Mutex<Option<CachedVerdict>>,
}

/// A verdict, after the trust bundle that led to it.
type CachedVerdict = (Arc<Resource>, Arc<Verdict>);

/// A client's certificate, judged by one filter.
#[derive(Debug)]
pub(crate) struct Verdict {
    /// The filter.
    pub check: ClientCertificateCheck,
    pub result: Result<(), ChainError>,
    /// Whether the subject matches the filter's regex, or there is none.
    pub is_subject_allowed: bool,
    /// The values of [`ClientCertificateCheck::HEADERS`].
    pub headers: [Option<HeaderValue>; 4],
}

/// A chain that a CA in an Ingress's `auth-tls-secret` has issued, and the verdict that admitted the chain.
#[derive(Clone, Debug)]
pub(crate) struct VerifiedCertificate {
    pub chain: Arc<PresentedChain>,
    pub verdict: Arc<Verdict>,
}

impl VerifiedCertificate {
    /// Whether the CA bundle still exists, and still verifies the chain.
    pub(crate) fn is_trusted(&self, table: &Table, revocations: &RevocationCache) -> bool {
        self.chain.verdict(table, revocations, &self.verdict.check).is_some_and(|now| now.result.is_ok())
    }
}

impl PresentedChain {
    /// Records the chain of a handshake, leaf first.
    pub fn new(sni: String, chain: Vec<CertificateDer<'static>>) -> Self {
        PresentedChain { sni, chain, last: Mutex::default() }
    }

    /// Judges the certificate. Returns `None` if the certificate or the filter's bundle is missing. The chain is verified
    /// again whenever the bundle or the filter has changed, so a revocation also applies to open connections.
    pub(crate) fn verdict(
        &self,
        table: &Table,
        revocations: &RevocationCache,
        check: &ClientCertificateCheck,
    ) -> Option<Arc<Verdict>> {
        let leaf = self.chain.first()?;
        let bundle = table.trust_bundle_resource(&check.trust)?;
        let rules = &check.rules;
        let mut last = self.last.lock();
        if let Some((_, verdict)) = last.as_ref().filter(|last| Arc::ptr_eq(&last.0, bundle) && last.1.check == *check)
        {
            return Some(Arc::clone(verdict));
        }
        let result = match &**bundle {
            Resource::TrustBundle(trusted) => client_chain::verify(
                &self.chain,
                &trusted.certificates,
                revocations.get(bundle).as_deref(),
                rules.depth,
            ),
            _ => Err(ChainError::Invalid),
        };
        let names = client_chain::parse(leaf).map(|leaf| (rfc2253(leaf.subject()), rfc2253(leaf.issuer())));
        let (subject, issuer) = names.unwrap_or_default();
        let is_subject_allowed = rules.subject.as_ref().is_none_or(|pattern| {
            RegexCache::default().compile(pattern, RegexContext::Value).is_ok_and(|regex| regex.is_match(&subject))
        });
        let outcome = match result {
            Ok(()) => "SUCCESS",
            Err(_) if subject == issuer => "FAILED:self-signed certificate",
            Err(_) => "FAILED:unable to verify the first certificate",
        };
        let certificate = if rules.forward { escaped_pem(leaf) } else { String::new() };
        let headers = [outcome.to_owned(), subject, issuer, certificate]
            .map(|text| header_value::from_text(text).filter(|value| !value.is_empty()));
        let verdict = Arc::new(Verdict { check: check.clone(), result, is_subject_allowed, headers });
        *last = Some((Arc::clone(bundle), Arc::clone(&verdict)));
        Some(verdict)
    }
}

/// The certificate as percent-encoded PEM, like nginx's `$ssl_client_escaped_cert`.
fn escaped_pem(der: &[u8]) -> String {
    // 48 bytes fill one line of 64 characters.
    let lines: String = der.chunks(48).map(|line| BASE64.encode(line) + "\n").collect();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n");
    escaped(pem.as_bytes(), is_escaped_in_component)
}

/// Replaces the client's headers of these names. With `underscores`, spellings with `_` are removed too, because many
/// frameworks treat them as the same header.
pub(crate) fn replace_headers(
    headers: &mut HeaderMap,
    names: &[&'static str],
    values: &[Option<HeaderValue>],
    underscores: bool,
) {
    if underscores {
        let is_alike = |name: &&HeaderName| names.contains(&name.as_str().replace('_', "-").as_str());
        for name in headers.keys().filter(is_alike).cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
    }
    for (name, value) in names.iter().zip(values) {
        match value {
            Some(value) => headers.insert(*name, value.clone()),
            None => headers.remove(*name),
        };
    }
}

/// The headers of RFC 9440 for a connection to a Gateway that forwards client certificates.
#[derive(Clone, Debug)]
pub struct ForwardedCertificate {
    /// Whether the chain is forwarded too.
    pub with_chain: bool,
    values: [Option<HeaderValue>; 2],
}

impl ForwardedCertificate {
    /// The state of a connection without a verified certificate. `None` if the Gateway forwards nothing.
    pub fn new(forwarding: Option<CertificateForwarding>) -> Option<Box<Self>> {
        let forwarding = forwarding.filter(|forwarding| *forwarding != CertificateForwarding::Disabled)?;
        Some(Box::new(ForwardedCertificate {
            with_chain: forwarding == CertificateForwarding::Chain,
            values: [None, None],
        }))
    }

    /// Records the verified certificate, and the intermediate CAs that verified it.
    pub fn set(&mut self, leaf: &[u8], intermediates: &[Vec<u8>]) {
        let item = |der: &[u8]| format!(":{}:", BASE64.encode(der));
        let chain = intermediates.iter().map(|der| item(der)).collect::<Vec<_>>().join(", ");
        self.values = [item(leaf), chain].map(|text| header_value::from_text(text).filter(|value| !value.is_empty()));
    }

    /// Sets the headers of a request, and removes those that the client sent.
    pub(crate) fn apply(&self, headers: &mut HeaderMap, underscores: bool) {
        replace_headers(headers, &["client-cert", "client-cert-chain"], &self.values, underscores);
    }
}

//! Verifies client certificates on listeners that request them (GEP-91).

use std::sync::Arc;

use meshgate_core::snapshot::{ClientValidation, ClientValidationMode, Key};
use meshgate_core::table::Table;
use meshgate_identity::ClientCertificate;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio_util::sync::CancellationToken;

use super::revocation::ListenerRevocations;
use crate::proxy::{RevocationCache, TrustAnchors};

/// Maximum number of CA names sent to a client. With more CAs none are sent, which lets the client try any certificate
/// (RFC 8446 4.2.4).
pub(super) const MAX_HINTS: usize = 64;

/// How a listener checks its clients' certificates.
pub(crate) struct ClientVerifier {
    checks: Arc<HandshakeVerifier>,
    trust: Arc<[Key]>,
    /// Cancelled on drop.
    replaced: CancellationToken,
}

impl Drop for ClientVerifier {
    fn drop(&mut self) {
        self.replaced.cancel();
    }
}

impl ClientVerifier {
    /// Builds the verifier from the table's CA bundles. Returns `None` if they contain no usable CA.
    pub(crate) fn new(
        provider: &Arc<CryptoProvider>,
        lists: &RevocationCache,
        table: &Table,
        validation: &ClientValidation,
    ) -> Option<Self> {
        let mut anchors = TrustAnchors::default();
        for key in &validation.trust {
            let Some(bundle) = table.trust_bundle(key) else {
                tracing::warn!(bundle = %key, "CA bundle not found; client certificates that it issued are rejected");
                continue;
            };
            for der in &bundle.certificates {
                if let Err(error) = anchors.add(der) {
                    tracing::warn!(bundle = %key, %error, "CA bundle contains an unusable certificate");
                }
            }
        }
        let roots = Arc::new(anchors.to_store());
        let mut builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
        if roots.len() > MAX_HINTS {
            builder = builder.clear_root_hint_subjects();
        }
        let inner = builder.build();
        let checks = Arc::new(HandshakeVerifier {
            inner: inner.inspect_err(|error| tracing::warn!(%error, "cannot verify client certificates")).ok()?,
            is_optional: validation.mode == ClientValidationMode::AllowInsecureFallback,
            anchors: Arc::new(anchors),
            revocations: ListenerRevocations::new(table, &validation.trust, lists),
            algorithms: provider.signature_verification_algorithms,
        });
        Some(ClientVerifier { checks, trust: validation.trust.as_slice().into(), replaced: CancellationToken::new() })
    }

    /// Returns the certificates among `others` that link a verified `leaf` to a trusted CA, its issuer first.
    pub(crate) fn intermediates(&self, leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Vec<Vec<u8>> {
        self.checks.path(leaf, others, UnixTime::now()).unwrap_or_default()
    }

    /// Returns the verifier for the handshake.
    pub(crate) fn verifier(&self) -> Arc<dyn ClientCertVerifier> {
        Arc::<HandshakeVerifier>::clone(&self.checks)
    }

    pub(crate) fn anchors(&self) -> &Arc<TrustAnchors> {
        &self.checks.anchors
    }

    /// Whether this verifier accepts every chain that `anchors` have accepted.
    pub(crate) fn trusts_all_of(&self, anchors: &Arc<TrustAnchors>) -> bool {
        self.checks.revocations.is_none() && self.checks.anchors == *anchors
    }

    /// Returns a token that is cancelled once neither the listener nor a handshake uses this verifier.
    pub(crate) fn replaced(&self) -> CancellationToken {
        // A child has its own lock, which the connection takes each time that it is polled.
        self.replaced.child_token()
    }

    /// Whether a chain, leaf first, is valid at `time`.
    pub(crate) fn accepts(&self, chain: &[CertificateDer<'_>], time: UnixTime) -> bool {
        chain.split_first().is_some_and(|(leaf, others)| self.checks.path(leaf, others, time).is_ok())
    }

    /// Returns the client's certificate after the handshake. Returns `None` if the client sent none, or was admitted
    /// with an invalid one.
    pub(crate) fn verified(&self, chain: &[CertificateDer<'_>]) -> Option<ClientCertificate> {
        let leaf = chain.first().filter(|_| !self.checks.is_optional || self.accepts(chain, UnixTime::now()))?;
        Some(ClientCertificate::read(leaf, Arc::clone(&self.trust)))
    }
}

/// Extends rustls' verifier with the validity periods of CAs, revocation lists and optional verification.
#[derive(Debug)]
struct HandshakeVerifier {
    inner: Arc<dyn ClientCertVerifier>,
    /// Whether clients without a valid certificate are admitted too.
    is_optional: bool,
    anchors: Arc<TrustAnchors>,
    revocations: Option<ListenerRevocations>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl HandshakeVerifier {
    /// Returns the intermediates on a path from `leaf` to a valid CA. Nothing on the path is revoked.
    fn path(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Vec<Vec<u8>>, webpki::Error> {
        let leaf = webpki::EndEntityCert::try_from(leaf)?;
        let usage = webpki::KeyUsage::client_auth();
        let path = self.anchors.verify(&leaf, others, now, usage, &self.algorithms, |path| {
            self.revocations.as_ref().map_or(Ok(()), |lists| lists.check(path, now))
        })?;
        Ok(path.intermediate_certificates().map(|one| one.der().to_vec()).collect())
    }

    /// Enforces the handshake signature for any certificate that parses. Such a certificate may be valid, and a client
    /// without its key could otherwise impersonate its owner.
    fn check_signature(
        &self,
        certificate: &CertificateDer<'_>,
        checked: Result<HandshakeSignatureValid, Error>,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.is_optional && ParsedCertificate::try_from(certificate).is_err() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        checked
    }
}

impl ClientCertVerifier for HandshakeVerifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.is_optional {
            self.inner.verify_client_cert(leaf, others, now)?;
            if self.revocations.is_some() || !self.anchors.are_all_valid(now) {
                self.path(leaf, others, now).map_err(|error| match error {
                    webpki::Error::CertRevoked => CertificateError::Revoked,
                    webpki::Error::UnknownRevocationStatus => CertificateError::UnknownRevocationStatus,
                    _ => CertificateError::Expired,
                })?;
            }
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(certificate, self.inner.verify_tls12_signature(message, certificate, signed))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(certificate, self.inner.verify_tls13_signature(message, certificate, signed))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

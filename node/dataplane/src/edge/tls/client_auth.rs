//! Verifies client certificates on listeners that request them (GEP-91).

use std::sync::Arc;

use meshgate_core::snapshot::{ClientValidation, ClientValidationMode, Key};
use meshgate_core::table::Table;
use meshgate_identity::ClientCertificate;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};

/// Maximum number of CA names sent to a client. With more CAs none are sent, which lets the client try any certificate
/// (RFC 8446 4.2.4).
pub(super) const MAX_HINTS: usize = 64;

/// How a listener checks its clients' certificates.
pub(crate) struct ClientVerifier {
    checks: Arc<dyn ClientCertVerifier>,
    mode: ClientValidationMode,
    trust: Arc<[Key]>,
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// Builds the verifier from the table's CA bundles. Returns `None` if they contain no usable CA.
    pub(crate) fn new(provider: &Arc<CryptoProvider>, table: &Table, validation: &ClientValidation) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        for key in &validation.trust {
            let Some(bundle) = table.trust_bundle(key) else {
                tracing::warn!(bundle = %key, "CA bundle not found; client certificates that it issued are rejected");
                continue;
            };
            for der in &bundle.certificates {
                if let Err(error) = roots.add(CertificateDer::from(der.as_slice())) {
                    tracing::warn!(bundle = %key, %error, "CA bundle contains an unusable certificate");
                }
            }
        }
        let (hints, roots) = (roots.len(), Arc::new(roots));
        let mut builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
        if hints > MAX_HINTS {
            builder = builder.clear_root_hint_subjects();
        }
        let checks = builder.build();
        let checks = checks.inspect_err(|error| tracing::warn!(%error, "cannot verify client certificates")).ok()?;
        let (trust, algorithms) = (validation.trust.as_slice().into(), provider.signature_verification_algorithms);
        Some(ClientVerifier { checks, mode: validation.mode, trust, roots, algorithms })
    }

    /// Returns the certificates among `others` that link a verified `leaf` to a trusted CA, its issuer first.
    pub(crate) fn intermediates(&self, leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Vec<Vec<u8>> {
        let Ok(leaf) = webpki::EndEntityCert::try_from(leaf) else { return Vec::new() };
        let (now, usage) = (UnixTime::now(), webpki::KeyUsage::client_auth());
        match leaf.verify_for_usage(self.algorithms.all, &self.roots.roots, others, now, usage, None, None) {
            Ok(path) => path.intermediate_certificates().map(|one| one.der().to_vec()).collect(),
            Err(_) => Vec::new(),
        }
    }

    /// Returns the verifier for the handshake.
    pub(crate) fn verifier(&self) -> Arc<dyn ClientCertVerifier> {
        match self.mode {
            ClientValidationMode::AllowValidOnly => Arc::clone(&self.checks),
            ClientValidationMode::AllowInsecureFallback => Arc::new(OptionalClientVerifier(Arc::clone(&self.checks))),
        }
    }

    /// Returns the client's certificate after the handshake. Returns `None` if the client sent none, or was admitted
    /// with an invalid one.
    pub(crate) fn verified(&self, chain: Option<&[CertificateDer<'_>]>) -> Option<ClientCertificate> {
        let (leaf, others) = chain?.split_first()?;
        if self.mode == ClientValidationMode::AllowInsecureFallback {
            self.checks.verify_client_cert(leaf, others, UnixTime::now()).ok()?;
        }
        Some(ClientCertificate::read(leaf, Arc::clone(&self.trust)))
    }
}

/// Requests a certificate, but also admits clients without a valid one.
#[derive(Debug)]
struct OptionalClientVerifier(Arc<dyn ClientCertVerifier>);

impl OptionalClientVerifier {
    /// Enforces the handshake signature for any certificate that parses. Such a certificate may be valid, and a client
    /// without its key could otherwise impersonate its owner.
    fn check_signature(
        &self,
        certificate: &CertificateDer<'_>,
        checked: Result<HandshakeSignatureValid, Error>,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(certificate).is_err() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        checked
    }
}

impl ClientCertVerifier for OptionalClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(certificate, self.0.verify_tls12_signature(message, certificate, signed))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(certificate, self.0.verify_tls13_signature(message, certificate, signed))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

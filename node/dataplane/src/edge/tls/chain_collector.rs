//! Requests a client certificate that a filter will verify (an Ingress's `auth-tls-*`).

use meshgate_core::snapshot::TrustBundle;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::client_auth::MAX_HINTS;
use crate::proxy::verify_tls12_with_key;

/// The most bytes of CA names. Several namespaces can contribute to them, and none may make the request too large.
const MAX_HINT_BYTES: usize = 16 * 1024;

/// Admits a client with any certificate or none, but makes it prove that it holds the certificate's key.
#[derive(Debug)]
pub(crate) struct ChainCollector {
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ChainCollector {
    /// Creates a collector that names the CAs of these bundles to the client.
    pub(crate) fn new<'t>(
        bundles: impl Iterator<Item = &'t TrustBundle>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let all: Vec<&Vec<u8>> = bundles.flat_map(|bundle| &bundle.certificates).take(MAX_HINTS + 1).collect();
        let named = all.iter().filter(|_| all.len() <= MAX_HINTS).filter_map(|der| X509Certificate::from_der(der).ok());
        let mut hints: Vec<DistinguishedName> =
            named.map(|(_, authority)| authority.subject().as_raw().to_vec().into()).collect();
        if hints.iter().map(|name| name.as_ref().len()).sum::<usize>() > MAX_HINT_BYTES {
            hints.clear();
        }
        ChainCollector { hints, algorithms }
    }
}

/// The key of a certificate. webpki cannot read it from one with version 1.
fn public_key<'c>(certificate: &'c CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'c>, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate.subject_pki.raw.into())
}

impl ClientCertVerifier for ChainCollector {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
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
        verify_tls12_with_key(message, &public_key(certificate)?, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

//! Verifies a pod's certificate and its signature in the TLS handshake.

use std::sync::Arc;

use meshgate_core::snapshot::SubjectName;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::tls_sessions::ExpiringSessions;
use crate::proxy::trust_anchors::{TrustAnchors, validity_period};

/// Verifies that a pod's certificate is trusted, and that it has one of `names` or, if there are none, the server name.
#[derive(Debug)]
pub(super) struct Verifier {
    /// Accepts any certificate unread. Anybody can make one, so its key's signature would prove nothing either.
    pub skip_verification: bool,
    pub roots: Arc<TrustAnchors>,
    /// The sessions that may be resumed while the verified chains are valid.
    pub sessions: Arc<ExpiringSessions>,
    /// The certificates of the policy's CA bundles. A pod may present one of them as its own.
    pub named: Vec<Vec<u8>>,
    pub names: Vec<SubjectName>,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Parses a certificate that the policy names. webpki would reject the usual self-signed ones, which claim to be a
    /// CA or have version 1.
    fn as_named<'a>(&self, certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
        let is_named = self.named.iter().any(|named| named[..] == certificate[..]);
        is_named.then(|| X509Certificate::from_der(certificate).ok()).flatten().map(|(_, parsed)| parsed)
    }

    fn has_name(&self, certificate: &EndEntityCert<'_>, server: &ServerName<'_>) -> bool {
        if self.names.is_empty() {
            return certificate.verify_is_valid_for_subject_name(server).is_ok();
        }
        self.names.iter().any(|name| match name {
            SubjectName::Uri(uri) => certificate.valid_uri_names().any(|found| found == uri),
            // A wildcard name must appear literally in the certificate.
            SubjectName::Dns(name) if name.starts_with("*.") => {
                certificate.valid_dns_names().any(|found| found.eq_ignore_ascii_case(name))
            }
            SubjectName::Dns(name) => ServerName::try_from(name.as_str())
                .is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok()),
        })
    }

    /// Whether a certificate without subject alternative names has the server name as its common name.
    fn has_common_name(&self, certificate: &X509Certificate<'_>, server: &ServerName<'_>) -> bool {
        let mut common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
        self.names.is_empty()
            && matches!(certificate.subject_alternative_name(), Ok(None))
            && common.any(|name| name.eq_ignore_ascii_case(&server.to_str()))
    }
}

/// Verifies a TLS 1.2 signature with a bare public key.
pub(crate) fn verify_tls12_with_key(
    message: &[u8],
    key: &SubjectPublicKeyInfoDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = RawPublicKeyEntity::try_from(key).map_err(|_| CertificateError::BadEncoding)?;
    let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
    let valid = algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok());
    valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
}

/// Checks that a certificate is valid now, and for a server.
fn check_use(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let period = validity_period(certificate);
    match certificate.extended_key_usage() {
        _ if now.as_secs() < *period.start() => Err(CertificateError::NotValidYet),
        _ if now.as_secs() > *period.end() => Err(CertificateError::Expired),
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.any => Err(CertificateError::InvalidPurpose),
        Ok(_) => Ok(()),
        Err(_) => Err(CertificateError::BadEncoding),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.skip_verification {
            return Ok(ServerCertVerified::assertion());
        }
        let untrusted = |error| {
            let may_be_outdated = error == webpki::Error::UnknownIssuer && !self.roots.are_all_valid(now);
            let hint = if may_be_outdated { "; a trusted CA has expired or is not valid yet" } else { "" };
            Error::General(format!("the pod's certificate is not trusted: {error}{hint}"))
        };
        let certificate = EndEntityCert::try_from(end_entity);
        let (has_name, not_after) = if let Some(named) = self.as_named(end_entity) {
            check_use(&named, now)?;
            let has_name = certificate.is_ok_and(|certificate| self.has_name(&certificate, server_name))
                || self.has_common_name(&named, server_name);
            (has_name, *validity_period(&named).end())
        } else {
            let certificate = certificate.map_err(untrusted)?;
            let path =
                self.roots
                    .verify(&certificate, intermediates, now, KeyUsage::server_auth(), &self.algorithms, |_| Ok(()));
            (self.has_name(&certificate, server_name), self.roots.path_expiry(&path.map_err(untrusted)?, now))
        };
        if !has_name {
            return Err(CertificateError::NotValidForName.into());
        }
        self.sessions.record_verified(not_after);
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.as_named(certificate) {
            _ if self.skip_verification => Ok(HandshakeSignatureValid::assertion()),
            Some(named) => verify_tls12_with_key(message, &named.public_key().raw.into(), signed, &self.algorithms),
            None => verify_tls12_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.as_named(certificate) {
            _ if self.skip_verification => Ok(HandshakeSignatureValid::assertion()),
            Some(named) => {
                let key = named.public_key().raw.into();
                rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            }
            None => verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

//! Trusted CAs with their validity periods, which rustls and webpki ignore.

use std::ops::RangeInclusive;

use rustls::RootCertStore;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::prelude::X509Certificate;

use super::client_chain::parse;

/// The CAs that may issue a client's or a backend's certificate.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct TrustAnchors {
    anchors: Vec<TrustAnchor<'static>>,
    /// The Unix seconds in which each anchor is valid.
    periods: Vec<RangeInclusive<u64>>,
}

impl TrustAnchors {
    /// Adds a CA certificate.
    ///
    /// # Errors
    /// The certificate cannot be parsed.
    pub(crate) fn add(&mut self, der: &[u8]) -> Result<(), webpki::Error> {
        let certificate = parse(der).ok_or(webpki::Error::BadDer)?;
        self.anchors.push(webpki::anchor_from_trusted_cert(&CertificateDer::from(der))?.to_owned());
        self.periods.push(validity_period(&certificate));
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.anchors.is_empty()
    }

    /// All CAs, including expired ones.
    pub(crate) fn to_store(&self) -> RootCertStore {
        RootCertStore { roots: self.anchors.clone() }
    }

    /// Whether every CA is within its validity period.
    pub(crate) fn are_all_valid(&self, now: UnixTime) -> bool {
        self.periods.iter().all(|period| period.contains(&now.as_secs()))
    }

    /// Finds a path from `leaf` to a CA that is within its validity period. The path must also pass `check_path`.
    ///
    /// # Errors
    /// There is no such path. A CA outside its period counts as an unknown issuer.
    pub(crate) fn verify<'p>(
        &'p self,
        leaf: &'p EndEntityCert<'p>,
        intermediates: &'p [CertificateDer<'p>],
        now: UnixTime,
        usage: KeyUsage,
        algorithms: &WebPkiSupportedAlgorithms,
        check_path: impl Fn(&VerifiedPath<'_>) -> Result<(), webpki::Error>,
    ) -> Result<VerifiedPath<'p>, webpki::Error> {
        let check_anchor = |path: &VerifiedPath<'_>| {
            self.anchor_expiry(path.anchor(), now).ok_or(webpki::Error::UnknownIssuer)?;
            check_path(path)
        };
        leaf.verify_for_usage(algorithms.all, &self.anchors, intermediates, now, usage, None, Some(&check_anchor))
    }

    /// The last Unix second in which every certificate of a verified path is valid.
    pub(crate) fn path_expiry(&self, path: &VerifiedPath<'_>, now: UnixTime) -> u64 {
        let issued = path.intermediate_certificates().map(|it| it.der()).chain([path.end_entity().der()]);
        let ends = issued.map(|der| parse(&der).map_or(0, |certificate| *validity_period(&certificate).end()));
        ends.fold(self.anchor_expiry(path.anchor(), now).unwrap_or(0), u64::min)
    }

    /// The end of a CA's current validity period. A CA that was renewed with its old key has several periods.
    fn anchor_expiry(&self, anchor: &TrustAnchor<'_>, now: UnixTime) -> Option<u64> {
        let dated = self.anchors.iter().zip(&self.periods);
        let current = dated.filter(|(known, period)| *known == anchor && period.contains(&now.as_secs()));
        current.map(|(_, period)| *period.end()).max()
    }
}

/// The Unix seconds in which a certificate is valid.
pub(crate) fn validity_period(certificate: &X509Certificate<'_>) -> RangeInclusive<u64> {
    let validity = certificate.validity();
    let [first, last] =
        [validity.not_before, validity.not_after].map(|time| u64::try_from(time.timestamp()).unwrap_or(0));
    first..=last
}

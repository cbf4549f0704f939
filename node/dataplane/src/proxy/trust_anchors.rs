//! Trusted CAs with their validity periods, which rustls and webpki ignore.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};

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
        let validity = certificate.validity();
        let [first, last] =
            [validity.not_before, validity.not_after].map(|time| u64::try_from(time.timestamp()).unwrap_or(0));
        self.anchors.push(webpki::anchor_from_trusted_cert(&CertificateDer::from(der))?.to_owned());
        self.periods.push(first..=last);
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

    /// The last Unix second before another CA expires.
    pub(crate) fn next_expiry(&self, now: UnixTime) -> u64 {
        self.periods.iter().map(|period| *period.end()).filter(|&end| end >= now.as_secs()).min().unwrap_or(u64::MAX)
    }

    /// The CAs that are within their validity period.
    pub(crate) fn valid(&self, now: UnixTime) -> Cow<'_, [TrustAnchor<'static>]> {
        if self.are_all_valid(now) {
            return Cow::Borrowed(&self.anchors);
        }
        let dated = self.anchors.iter().zip(&self.periods);
        dated.filter(|(_, period)| period.contains(&now.as_secs())).map(|(anchor, _)| anchor.clone()).collect()
    }
}

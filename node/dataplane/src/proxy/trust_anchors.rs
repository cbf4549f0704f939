//! Trusted CAs with their expiry times, which rustls and webpki ignore.

use std::borrow::Cow;

use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};

use super::client_chain::parse;

/// The CAs that may issue a client's or a backend's certificate.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct TrustAnchors {
    anchors: Vec<TrustAnchor<'static>>,
    /// The last Unix second in which each anchor is valid.
    not_after: Vec<u64>,
}

impl TrustAnchors {
    /// Adds a CA certificate.
    ///
    /// # Errors
    /// The certificate cannot be parsed.
    pub(crate) fn add(&mut self, der: &[u8]) -> Result<(), webpki::Error> {
        let not_after = parse(der).ok_or(webpki::Error::BadDer)?.validity().not_after.timestamp();
        self.anchors.push(webpki::anchor_from_trusted_cert(&CertificateDer::from(der))?.to_owned());
        self.not_after.push(not_after.try_into().unwrap_or(0));
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.anchors.is_empty()
    }

    /// All CAs, including expired ones.
    pub(crate) fn to_store(&self) -> RootCertStore {
        RootCertStore { roots: self.anchors.clone() }
    }

    /// Whether any CA has expired.
    pub(crate) fn has_expired(&self, now: UnixTime) -> bool {
        self.not_after.iter().any(|&not_after| not_after < now.as_secs())
    }

    /// The CAs that have not expired.
    pub(crate) fn unexpired(&self, now: UnixTime) -> Cow<'_, [TrustAnchor<'static>]> {
        if !self.has_expired(now) {
            return Cow::Borrowed(&self.anchors);
        }
        let dated = self.anchors.iter().zip(&self.not_after);
        dated.filter(|&(_, &not_after)| not_after >= now.as_secs()).map(|(anchor, _)| anchor.clone()).collect()
    }
}

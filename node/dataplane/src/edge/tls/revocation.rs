//! Applies the revocation lists of a listener's CA bundles.
//!
//! A revocation counts whichever bundle has the list, so a second copy of a CA is no way around it. Only a chain that
//! ends in a bundle with lists needs a current list for each issuer.

use std::sync::Arc;

use meshgate_core::snapshot::Key;
use meshgate_core::table::Table;
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{Error, VerifiedPath};
use x509_parser::prelude::X509Certificate;

use crate::proxy::{RevocationCache, Revocations, parse_certificate};

/// The revocation lists of one listener.
#[derive(Debug)]
pub(super) struct ListenerRevocations {
    /// The bundles that have lists.
    bundles: Vec<BundleLists>,
    /// The intermediate CAs in any bundle that are revoked, or are below a revoked one. A path ends at the first CA that
    /// is in a bundle, so checking the path's certificates would miss these CAs.
    revoked_anchors: Vec<TrustAnchor<'static>>,
}

#[derive(Debug)]
struct BundleLists {
    anchors: Vec<TrustAnchor<'static>>,
    lists: Arc<Revocations>,
}

impl ListenerRevocations {
    /// Collects the lists of the bundles in `trust`. Returns `None` if no bundle has lists.
    pub(super) fn new(table: &Table, trust: &[Key], cache: &RevocationCache) -> Option<Self> {
        let with_lists = |key: &Key| {
            let lists = cache.get(table.trust_bundle_resource(key)?)?;
            let anchors = table.trust_bundle(key)?.certificates.iter().filter_map(|der| anchor(der)).collect();
            Some(BundleLists { anchors, lists })
        };
        let bundles: Vec<BundleLists> = trust.iter().filter_map(with_lists).collect();
        if bundles.is_empty() {
            return None;
        }
        let authorities = trust.iter().filter_map(|key| table.trust_bundle(key)).flat_map(|it| &it.certificates);
        let (mut revoked, mut others): (Vec<_>, Vec<_>) = authorities
            .filter_map(|der| Some((anchor(der)?, parse_certificate(der)?)))
            .filter(|(_, authority)| authority.subject().as_raw() != authority.issuer().as_raw())
            .partition(|(_, authority)| is_revoked(&bundles, authority));
        let mut revoked_anchors = Vec::new();
        while let Some((anchor, issuer)) = revoked.pop() {
            revoked.extend(others.extract_if(.., |(_, other)| other.issuer().as_raw() == issuer.subject().as_raw()));
            revoked_anchors.push(anchor);
        }
        Some(ListenerRevocations { bundles, revoked_anchors })
    }

    /// Checks a client's path at `time`.
    ///
    /// # Errors
    /// A certificate on the path is revoked, a list that the path needs is missing or has expired, or any list is
    /// malformed.
    pub(super) fn check(&self, path: &VerifiedPath<'_>, time: UnixTime) -> Result<(), Error> {
        let ends_in = |anchors: &[TrustAnchor<'static>]| anchors.iter().any(|anchor| anchor == path.anchor());
        if ends_in(&self.revoked_anchors) {
            return Err(Error::CertRevoked);
        }
        for der in path.intermediate_certificates().map(|it| it.der()).chain([path.end_entity().der()]) {
            let certificate = parse_certificate(&der).ok_or(Error::BadDer)?;
            if is_revoked(&self.bundles, &certificate) {
                return Err(Error::CertRevoked);
            }
        }
        let lacks_list = |bundle: &BundleLists| ends_in(&bundle.anchors) && !bundle.lists.cover_path(path, time);
        if self.bundles.iter().any(|bundle| bundle.lists.are_malformed() || lacks_list(bundle)) {
            return Err(Error::UnknownRevocationStatus);
        }
        Ok(())
    }
}

fn is_revoked(bundles: &[BundleLists], certificate: &X509Certificate<'_>) -> bool {
    bundles.iter().any(|bundle| bundle.lists.revoke(certificate))
}

fn anchor(der: &[u8]) -> Option<TrustAnchor<'static>> {
    Some(webpki::anchor_from_trusted_cert(&CertificateDer::from(der)).ok()?.to_owned())
}

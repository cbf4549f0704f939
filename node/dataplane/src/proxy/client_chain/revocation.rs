//! The revocation lists of a CA bundle, which are parsed once for all connections.
//!
//! The lists come from the object that holds the CAs, so their signatures need no check.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock, Weak};

use meshgate_core::resource::Resource;
use parking_lot::Mutex;
use rustls_pki_types::UnixTime;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

/// The readable lists of one bundle.
#[derive(Debug)]
pub(crate) struct Revocations(Vec<RevocationList>);

#[derive(Debug)]
struct RevocationList {
    /// The issuer's name, in DER.
    issuer: Vec<u8>,
    /// In Unix seconds.
    next_update: Option<i64>,
    serials: HashSet<BigUint>,
}

impl Revocations {
    fn parse(lists: &[Vec<u8>]) -> Self {
        let readable = lists.iter().filter_map(|der| CertificateRevocationList::from_der(der).ok());
        let parsed = readable.map(|(_, list)| RevocationList {
            issuer: list.issuer().as_raw().to_vec(),
            next_update: list.next_update().map(|time| time.timestamp()),
            serials: list.iter_revoked_certificates().map(|revoked| revoked.serial().clone()).collect(),
        });
        Revocations(parsed.collect())
    }

    /// Whether the certificate's issuer has a list that has not expired, and has not revoked the certificate in any list.
    pub(super) fn admit(&self, certificate: &X509Certificate<'_>) -> bool {
        self.cover(certificate, UnixTime::now()) && !self.revoke(certificate)
    }

    /// Whether the certificate's issuer has a list that has not expired at `time`.
    pub(crate) fn cover(&self, certificate: &X509Certificate<'_>, time: UnixTime) -> bool {
        let seconds = time.as_secs().cast_signed();
        self.of_issuer(certificate.issuer().as_raw()).any(|list| list.next_update.is_none_or(|next| next >= seconds))
    }

    /// Whether any list, even an expired one, revokes the certificate.
    pub(crate) fn revoke(&self, certificate: &X509Certificate<'_>) -> bool {
        self.of_issuer(certificate.issuer().as_raw()).any(|list| list.serials.contains(&certificate.serial))
    }

    /// Whether none of the bundle's lists could be read.
    pub(crate) fn are_malformed(&self) -> bool {
        self.0.is_empty()
    }

    fn of_issuer(&self, name: &[u8]) -> impl Iterator<Item = &RevocationList> {
        self.0.iter().filter(move |list| list.issuer == name)
    }
}

/// The parsed lists, by the memory address of their bundle. A new bundle evicts the bundles that no longer exist.
#[derive(Default)]
pub(crate) struct RevocationCache(Mutex<HashMap<usize, Arc<CacheEntry>>>);

struct CacheEntry {
    /// Keeps the bundle's address from being reused.
    bundle: Weak<Resource>,
    /// Filled outside the cache's lock, so that only the threads that need this bundle wait for its parsing.
    parsed: OnceLock<Arc<Revocations>>,
}

impl RevocationCache {
    /// The lists of a trust bundle, or `None` if the bundle has no lists.
    pub(crate) fn get(&self, bundle: &Arc<Resource>) -> Option<Arc<Revocations>> {
        let Resource::TrustBundle(trusted) = &**bundle else { return None };
        let parse = || Arc::new(Revocations::parse(&trusted.revocations));
        (!trusted.revocations.is_empty()).then(|| Arc::clone(self.entry(bundle).parsed.get_or_init(parse)))
    }

    fn entry(&self, bundle: &Arc<Resource>) -> Arc<CacheEntry> {
        let address = Arc::as_ptr(bundle) as usize;
        let mut entries = self.0.lock();
        if !entries.contains_key(&address) {
            entries.retain(|_, entry| entry.bundle.strong_count() > 0);
        }
        let new = || Arc::new(CacheEntry { bundle: Arc::downgrade(bundle), parsed: OnceLock::new() });
        Arc::clone(entries.entry(address).or_insert_with(new))
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::TrustBundle;

    use super::*;

    #[test]
    fn lists_are_parsed_once_and_dropped_after_their_bundle() {
        let bundle =
            || Arc::new(Resource::TrustBundle(TrustBundle { certificates: vec![], revocations: vec![vec![0]] }));
        let cache = RevocationCache::default();
        let first = bundle();
        let parsed = cache.get(&first).unwrap();
        assert!(Arc::ptr_eq(&parsed, &cache.get(&first).unwrap()));
        drop(first);
        assert!(!Arc::ptr_eq(&parsed, &cache.get(&bundle()).unwrap()));
        assert_eq!(Arc::strong_count(&parsed), 1);
    }
}

//! The revocation lists of a CA bundle, which are parsed once for all connections.
//!
//! Two CAs may have one name, as after a key rotation, so a list covers only the CA whose key signed it. A revocation
//! counts for every CA of that name.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::{Arc, OnceLock, Weak};

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use meshgate_core::resource::Resource;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use rustls_pki_types::UnixTime;
use webpki::{Cert, VerifiedPath};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::{is_signature_of, parse};

/// The most CAs of one bundle for which the result of the signature checks is cached.
const CACHED_ISSUERS: usize = 1024;

/// The readable lists of one bundle.
#[derive(Debug)]
pub(crate) struct Revocations {
    lists: Vec<RevocationList>,
    /// The latest `next_update` among the lists that a CA has signed. The cache is filled on demand, because an
    /// intermediate CA may be known only from a client's chain.
    covered_until: Cache<Issuer, Option<i64>>,
}

/// A CA's name and SubjectPublicKeyInfo, in DER.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Issuer {
    name: Vec<u8>,
    key: Vec<u8>,
}

#[derive(Debug)]
struct RevocationList {
    /// The issuer's name, in DER.
    issuer: Vec<u8>,
    /// In Unix seconds.
    next_update: Option<i64>,
    serials: HashSet<BigUint>,
    /// The bytes that the signature covers.
    signed: Vec<u8>,
    signature: Vec<u8>,
}

impl RevocationList {
    /// Also accepts RSA with SHA-1, as OpenSSL does for lists.
    fn is_signed_by(&self, key: &[u8]) -> bool {
        let legacy = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, key);
        is_signature_of(key, &self.signed, &self.signature, webpki::ALL_VERIFICATION_ALGS)
            || legacy.verify(&self.signed, &self.signature).is_ok()
    }
}

impl Revocations {
    fn parse(lists: &[Vec<u8>]) -> Self {
        let readable = lists.iter().filter_map(|der| CertificateRevocationList::from_der(der).ok());
        let parsed = readable.map(|(_, list)| RevocationList {
            issuer: list.issuer().as_raw().to_vec(),
            next_update: list.next_update().map(|time| time.timestamp()),
            serials: list.iter_revoked_certificates().map(|revoked| revoked.serial().clone()).collect(),
            signed: list.tbs_cert_list.as_ref().to_vec(),
            signature: list.signature_value.data.to_vec(),
        });
        Revocations { lists: parsed.collect(), covered_until: Cache::new(CACHED_ISSUERS) }
    }

    /// Whether every issuer on the path has signed a list that has not expired at `time`.
    pub(crate) fn cover_path(&self, path: &VerifiedPath<'_>, time: UnixTime) -> bool {
        let issued = std::iter::once(path.end_entity().der()).chain(path.intermediate_certificates().map(Cert::der));
        let keys = path.intermediate_certificates().map(Cert::subject_public_key_info);
        issued
            .zip(keys.chain([webpki::spki_for_anchor(path.anchor())]))
            .all(|(der, key)| parse(&der).is_some_and(|certificate| self.cover(&certificate, &key, time)))
    }

    /// Whether the certificate's issuer has signed a list that has not expired at `time`.
    pub(super) fn cover(&self, certificate: &X509Certificate<'_>, issuer_key: &[u8], time: UnixTime) -> bool {
        let issuer = Issuer { name: certificate.issuer().as_raw().to_vec(), key: issuer_key.to_vec() };
        let Ok(until) = self.covered_until.get_or_insert_with(&issuer, || {
            let signed = self.of_issuer(&issuer.name).filter(|list| list.is_signed_by(&issuer.key));
            Ok::<_, Infallible>(signed.map(|list| list.next_update.unwrap_or(i64::MAX)).max())
        });
        until.is_some_and(|until| until >= time.as_secs().cast_signed())
    }

    /// Whether any list, even an expired one, revokes the certificate.
    pub(crate) fn revoke(&self, certificate: &X509Certificate<'_>) -> bool {
        self.of_issuer(certificate.issuer().as_raw()).any(|list| list.serials.contains(&certificate.serial))
    }

    /// Whether none of the bundle's lists could be read.
    pub(crate) fn are_malformed(&self) -> bool {
        self.lists.is_empty()
    }

    fn of_issuer(&self, name: &[u8]) -> impl Iterator<Item = &RevocationList> {
        self.lists.iter().filter(move |list| list.issuer == name)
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

//! Reads the revocation lists beside a CA bundle, and reports lists that lock valid clients out.

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use webpki::{ALL_VERIFICATION_ALGS, RawPublicKeyEntity};
use x509_parser::prelude::{ASN1Time, CertificateRevocationList, FromDer as _, X509Certificate};

use super::check::{Checker, quote};
use super::{code, pem};

const FIELD: &str = "data[\"ca.crl\"]";

/// The most signatures that are verified for the findings of one object. Further lists are matched by name.
const MAX_SIGNATURE_CHECKS: usize = 64;

/// Parses `ca.crl`. An invalid file yields one empty list, which covers no CA, so that every client is rejected.
pub(super) fn lists(file: Option<&[u8]>, authorities: &[Vec<u8>], check: &mut Checker) -> Vec<Vec<u8>> {
    let Some(file) = file.filter(|file| !file.is_empty()) else { return Vec::new() };
    let Some(lists) = pem::revocation_lists(file) else {
        let message = "is not a certificate revocation list, so a Gateway or Ingress that verifies clients with this \
                       bundle rejects every certificate";
        check.error(code::CERTIFICATE, FIELD, message);
        return vec![Vec::new()];
    };
    check_coverage(&lists, authorities, check);
    lists
}

/// Warns about the first CA that has only expired lists, and about the first CA of the bundle that has signed no list.
fn check_coverage(lists: &[Vec<u8>], authorities: &[Vec<u8>], check: &mut Checker) {
    let now = ASN1Time::now();
    let parsed = lists.iter().filter_map(|der| CertificateRevocationList::from_der(der).ok()).map(|(_, list)| list);
    let (current, expired): (Vec<_>, Vec<_>) =
        parsed.partition(|list| list.next_update().is_none_or(|next| next >= now));
    let mut checks = 0;
    let mut is_list_of = |list: &CertificateRevocationList<'_>, authority: &X509Certificate<'_>| {
        if list.issuer().as_raw() != authority.subject().as_raw() {
            return false;
        }
        checks += 1;
        checks > MAX_SIGNATURE_CHECKS || is_signed_by(list, authority.public_key().raw)
    };
    let mut outdated = expired.iter().find(|list| !has_issuer(&current, list.issuer().as_raw()));
    let mut without_list = None;
    for (_, authority) in authorities.iter().filter_map(|der| X509Certificate::from_der(der).ok()) {
        if !authority.validity().is_valid() || current.iter().any(|list| is_list_of(list, &authority)) {
            continue;
        }
        match expired.iter().find(|list| is_list_of(list, &authority)) {
            Some(list) => outdated = outdated.or(Some(list)),
            None => without_list = without_list.or(Some(authority)),
        }
    }
    if let Some(list) = outdated {
        let issuer = quote(&list.issuer().to_string());
        let message = format!("the list of {issuer} has expired, so that CA's clients are rejected; renew the list");
        check.warn(code::EXPIRED, FIELD, message);
    }
    if let Some(authority) = without_list {
        let subject = quote(&authority.subject().to_string());
        let message = format!(
            "has no list signed by the key of {subject}, so that CA's clients are rejected; add its list, or remove \
             the CA"
        );
        check.warn(code::CERTIFICATE, FIELD, message);
    }
}

fn has_issuer(lists: &[CertificateRevocationList<'_>], name: &[u8]) -> bool {
    lists.iter().any(|list| list.issuer().as_raw() == name)
}

/// Verifies a list with a DER SubjectPublicKeyInfo, by the algorithms that the data plane accepts for lists.
fn is_signed_by(list: &CertificateRevocationList<'_>, key: &[u8]) -> bool {
    let signed = list.tbs_cert_list.as_ref();
    let signature = &list.signature_value.data;
    let legacy = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, key);
    let key = key.into();
    let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
    ALL_VERIFICATION_ALGS.iter().any(|algorithm| key.verify_signature(*algorithm, signed, signature).is_ok())
        || legacy.verify(signed, signature).is_ok()
}

//! Reads the revocation lists beside a CA bundle, and reports lists that lock valid clients out.

use x509_parser::prelude::{ASN1Time, CertificateRevocationList, FromDer as _, X509Certificate};

use super::check::{Checker, quote};
use super::{code, pem};

const FIELD: &str = "data[\"ca.crl\"]";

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

/// Warns about the first CA that has only expired lists, and about the first CA of the bundle that has no list.
fn check_coverage(lists: &[Vec<u8>], authorities: &[Vec<u8>], check: &mut Checker) {
    let now = ASN1Time::now();
    let parsed = lists.iter().filter_map(|der| CertificateRevocationList::from_der(der).ok()).map(|(_, list)| list);
    let (current, expired): (Vec<_>, Vec<_>) =
        parsed.partition(|list| list.next_update().is_none_or(|next| next >= now));
    if let Some(list) = expired.iter().find(|list| !has_issuer(&current, list.issuer().as_raw())) {
        let issuer = quote(&list.issuer().to_string());
        let message = format!("the list of {issuer} has expired, so that CA's clients are rejected; renew the list");
        check.warn(code::EXPIRED, FIELD, message);
    }
    let has_list = |name: &[u8]| has_issuer(&current, name) || has_issuer(&expired, name);
    let mut authorities = authorities.iter().filter_map(|der| X509Certificate::from_der(der).ok()).map(|(_, ca)| ca);
    if let Some(authority) = authorities.find(|ca| ca.validity().is_valid() && !has_list(ca.subject().as_raw())) {
        let subject = quote(&authority.subject().to_string());
        let message =
            format!("has no list of {subject}, so that CA's clients are rejected; add its list, or remove the CA");
        check.warn(code::CERTIFICATE, FIELD, message);
    }
}

fn has_issuer(lists: &[CertificateRevocationList<'_>], name: &[u8]) -> bool {
    lists.iter().any(|list| list.issuer().as_raw() == name)
}

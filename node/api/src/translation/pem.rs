//! Reads certificates and private keys in the forms that OpenSSL reads.

use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::asn1_rs::{Any, Class, FromDer as _};
use x509_parser::prelude::{CertificateRevocationList, X509Certificate};

/// A certificate from a file.
pub(super) struct PemCertificate {
    pub der: Vec<u8>,
    /// OpenSSL's trust settings reject it for some use.
    pub rejected: bool,
}

/// The certificates of a PEM file, or the only one of a DER file. `None` if the PEM is invalid.
pub(super) fn certificates(file: &[u8]) -> Option<Vec<PemCertificate>> {
    if X509Certificate::from_der(file).is_ok_and(|(rest, _)| rest.is_empty()) {
        return Some(vec![PemCertificate { der: file.to_vec(), rejected: false }]);
    }
    CertificateDer::pem_slice_iter(normalize(file).as_bytes()).map(|der| Some(without_trust(&der.ok()?))).collect()
}

/// The revocation lists of a PEM file, or the only one of a DER file. `None` if there is none, or one is invalid.
pub(super) fn revocation_lists(file: &[u8]) -> Option<Vec<Vec<u8>>> {
    let is_list = |der: &[u8]| CertificateRevocationList::from_der(der).is_ok();
    if is_list(file) {
        return Some(vec![file.to_vec()]);
    }
    let text = normalize(file);
    let lists = CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).map(|der| Some(der.ok()?.to_vec()));
    lists.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty() && all.iter().all(|der| is_list(der)))
}

/// Removes the trust settings that follow a `TRUSTED CERTIFICATE`.
fn without_trust(der: &[u8]) -> PemCertificate {
    let settings = X509Certificate::from_der(der).map_or(&[][..], |(rest, _)| rest);
    let mut items = Any::from_der(settings).map_or(&[][..], |(_, sequence)| sequence.data);
    let mut rejected = false;
    while let Ok((rest, item)) = Any::from_der(items) {
        rejected |= item.class() == Class::ContextSpecific && item.tag().0 == 0;
        items = rest;
    }
    PemCertificate { der: der.strip_suffix(settings).unwrap_or(der).to_vec(), rejected }
}

/// The first private key of a PEM file, or the key of a DER file. Its content decides its format, not its label.
pub(super) fn private_key(file: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let labelled = PrivateKeyDer::from_pem_slice(normalize(file).as_bytes()).ok();
    let der = labelled.as_ref().map_or(file, PrivateKeyDer::secret_der);
    PrivateKeyDer::try_from(der).ok().map(|key| key.clone_key())
}

/// Removes byte order marks and the white space around lines, separates files that were joined without a line end, and
/// replaces the other labels of certificates.
fn normalize(file: &[u8]) -> String {
    let text = String::from_utf8_lossy(file)
        .replace('\u{feff}', "")
        .replace("----------BEGIN ", "-----\n-----BEGIN ")
        .replace(" TRUSTED CERTIFICATE-----", " CERTIFICATE-----")
        .replace(" X509 CERTIFICATE-----", " CERTIFICATE-----");
    text.split(['\n', '\r']).flat_map(|line| [line.trim(), "\n"]).collect()
}

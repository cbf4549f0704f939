//! The fields of a certificate that operators look at, and the choice of the one that limits a chain or a bundle.

use std::collections::BTreeMap;

use x509_parser::prelude::{FromDer, X509Certificate};

use super::client_certificate::{names, short};

/// The public description of a certificate. Long names are truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSummary {
    /// Its subject, as `C=.., O=.., CN=..`.
    pub subject: String,
    /// Its first subject alternative names.
    pub names: Vec<String>,
    /// Its issuer, in the same form as the subject.
    pub issuer: String,
    /// Its serial number in hexadecimal.
    pub serial: String,
    /// The start of its validity, in Unix seconds.
    pub not_before: i64,
    /// The end of its validity, in Unix seconds.
    pub not_after: i64,
}

impl CertificateSummary {
    /// Describes the DER certificate of a chain that expires first, because the chain fails with it. Certificates that
    /// cannot be parsed are skipped.
    pub fn of_chain(chain: &[impl AsRef<[u8]>]) -> Option<Self> {
        parsed(chain).min_by_key(not_after).as_ref().map(Self::of)
    }

    /// Describes the CA of a trust bundle that expires first. A CA is skipped if the bundle also has its renewal: a
    /// certificate with the same subject that expires later.
    pub fn of_bundle(bundle: &[impl AsRef<[u8]>]) -> Option<Self> {
        let mut all: Vec<_> = parsed(bundle).collect();
        all.sort_by_key(not_after);
        // Of several entries with one key, the map keeps the last.
        let latest: BTreeMap<&[u8], _> = all.iter().map(|ca| (ca.subject().as_raw(), ca)).collect();
        latest.into_values().min_by_key(|ca| not_after(ca)).map(Self::of)
    }

    fn of(certificate: &X509Certificate<'_>) -> Self {
        CertificateSummary {
            subject: short(&certificate.subject().to_string()),
            names: names(certificate),
            issuer: short(&certificate.issuer().to_string()),
            serial: short(&certificate.serial.to_str_radix(16)),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: not_after(certificate),
        }
    }
}

fn parsed(all: &[impl AsRef<[u8]>]) -> impl Iterator<Item = X509Certificate<'_>> {
    all.iter().filter_map(|der| Some(X509Certificate::from_der(der.as_ref()).ok()?.1))
}

fn not_after(certificate: &X509Certificate<'_>) -> i64 {
    certificate.validity().not_after.timestamp()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    fn certificate(name: &str, year: i32) -> Vec<u8> {
        let mut params = CertificateParams::new([format!("{name}.test")]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(year, 1, 1);
        params.serial_number = Some(0x1a2b_u64.into());
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn a_chain_ends_with_its_first_certificate_to_expire() {
        let chain = [certificate("leaf", 2040), b"not DER".to_vec(), certificate("intermediate", 2030)];
        let summary = CertificateSummary::of_chain(&chain).unwrap();
        assert_eq!((&*summary.subject, &*summary.serial), ("CN=intermediate", "1a2b"));
        assert_eq!((summary.names, summary.not_after), (vec!["intermediate.test".to_owned()], 1_893_456_000));
        assert_eq!(CertificateSummary::of_chain(&chain[1..2]), None);
    }

    #[test]
    fn a_renewed_ca_does_not_limit_its_bundle() {
        let bundle = [certificate("renewed", 2050), certificate("renewed", 2030), certificate("other", 2040)];
        assert_eq!(CertificateSummary::of_bundle(&bundle).unwrap().subject, "CN=other");
        assert_eq!(CertificateSummary::of_bundle(&bundle[1..]).unwrap().subject, "CN=renewed");
    }
}

//! Verifies a client's certificate chain by the rules that nginx has from OpenSSL: the chain must end at a self-signed
//! CA of the bundle, and if the bundle has revocation lists, every issuer in the chain needs a current one.
//!
//! webpki builds and verifies the path. This module adds only what it lacks: client certificates of version 1 or with
//! the CA flag, which it rejects; the validity and CA flag of a root and the key usage of a leaf, which it ignores; a
//! limit on the depth; and revocation lists of version 1, which `openssl ca` writes by default and it cannot parse.

mod name;
mod revocation;

use rustls::crypto::aws_lc_rs;
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity, VerifiedPath};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

pub(crate) use name::rfc2253;
pub(crate) use revocation::{RevocationCache, Revocations};

/// The most certificates besides its own that are taken from a client.
const MAX_INTERMEDIATES: usize = 8;

/// Why a chain is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChainError {
    /// No trusted CA has issued the certificate, or its chain is too long.
    UnknownIssuer,
    /// It is malformed, expired, revoked or not meant for a client.
    Invalid,
}

type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// Verifies a chain, leaf first, with at most `depth` intermediate CAs.
pub(crate) fn verify(
    chain: &[CertificateDer<'_>],
    trusted: &[Vec<u8>],
    revocations: Option<&Revocations>,
    depth: u32,
) -> Result<(), ChainError> {
    let (der, presented) = chain.split_first().ok_or(ChainError::Invalid)?;
    let leaf = parse(der).filter(is_usable_by_client).ok_or(ChainError::Invalid)?;
    let authorities = trusted.iter().filter_map(|der| Some((CertificateDer::from(&der[..]), parse(der)?)));
    let (roots, others): (Vec<_>, Vec<_>) = authorities
        .filter(|(_, authority)| authority.validity().is_valid())
        .partition(|(_, authority)| authority.subject().as_raw() == authority.issuer().as_raw());
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    let now = UnixTime::now();
    // webpki rejects these two kinds, which `openssl x509 -req` and `openssl req -x509` make by default.
    if leaf.version() == X509Version::V1 || leaf.is_ca() {
        let issuer = roots.iter().find(|(_, root)| is_signed_by(&leaf, root, algorithms));
        let (_, root) = issuer.ok_or(ChainError::UnknownIssuer)?;
        let admit = |lists: &Revocations| lists.cover(&leaf, root.public_key().raw, now) && !lists.revoke(&leaf);
        return revocations.is_none_or(admit).then_some(()).ok_or(ChainError::Invalid);
    }
    // webpki would let any anchor issue certificates, even a client's own that the bundle lists.
    let issuers = roots.iter().filter(|(_, root)| may_issue(root));
    let anchors: Vec<_> = issuers.filter_map(|(der, _)| webpki::anchor_from_trusted_cert(der).ok()).collect();
    let presented = presented.iter().take(MAX_INTERMEDIATES).map(|der| CertificateDer::from(&der[..]));
    let intermediates: Vec<CertificateDer<'_>> = others.iter().map(|(der, _)| der.clone()).chain(presented).collect();
    let check_path = |path: &VerifiedPath<'_>| {
        if path.intermediate_certificates().count() > depth as usize {
            return Err(webpki::Error::UnknownIssuer);
        }
        let is_revoked = |one: &X509Certificate<'_>| revocations.is_some_and(|lists| lists.revoke(one));
        let is_good = |der: CertificateDer<'_>| parse(&der).is_some_and(|one| !is_revoked(&one));
        let all_good = !is_revoked(&leaf)
            && path.intermediate_certificates().all(|one| is_good(one.der()))
            && revocations.is_none_or(|lists| lists.cover_path(path, now));
        if all_good { Ok(()) } else { Err(webpki::Error::CertRevoked) }
    };
    let entity = EndEntityCert::try_from(der).map_err(|_| ChainError::Invalid)?;
    let usage = KeyUsage::client_auth();
    match entity.verify_for_usage(algorithms, &anchors, &intermediates, now, usage, None, Some(&check_path)) {
        Ok(_) => Ok(()),
        Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey) => {
            Err(ChainError::UnknownIssuer)
        }
        Err(_) => Err(ChainError::Invalid),
    }
}

/// Parses a DER certificate.
pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

fn is_usable_by_client(certificate: &X509Certificate<'_>) -> bool {
    let signs = |usage: &x509_parser::extensions::KeyUsage| usage.digital_signature() || usage.key_agreement();
    certificate.validity().is_valid()
        && certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| signs(usage.value)))
        && certificate.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.client_auth))
}

fn may_issue(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca() || certificate.version() == X509Version::V1
}

fn is_signed_by(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>, algorithms: Algorithms) -> bool {
    // Name constraints are not evaluated here, so a CA that has them cannot vouch for such a certificate.
    let may_vouch = may_issue(issuer) && matches!(issuer.name_constraints(), Ok(None));
    if !may_vouch || certificate.issuer().as_raw() != issuer.subject().as_raw() {
        return false;
    }
    let signed = certificate.tbs_certificate.as_ref();
    is_signature_of(issuer.public_key().raw, signed, &certificate.signature_value.data, algorithms)
}

/// Verifies a signature with a DER SubjectPublicKeyInfo.
fn is_signature_of(key: &[u8], signed: &[u8], signature: &[u8], algorithms: Algorithms) -> bool {
    let key = key.into();
    let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, signed, signature).is_ok())
}

//! The error of decoding, and the small values that several kinds of resource share.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderName;
use meshgate_core::snapshot::{Authorities, BackendTarget, BackendTls, Key, SecretValue, SubjectName, feature};
use meshgate_proto::snapshot as pb;

use crate::MAX_VALUE_BYTES;
use crate::commit::{key_from_proto, key_to_proto};

/// The reason that a resource cannot be decoded. Only that resource is held back, and its previous version keeps
/// serving.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The value is invalid, or uses a newer format.
    #[error("cannot decode the resource: {0}")]
    Malformed(String),
    /// The resource needs a newer peer.
    #[error("the resource needs features {0:?} that this version lacks")]
    Needs(Vec<u32>),
    /// The value exceeds the size limit.
    #[error("{0} bytes exceed the limit of {MAX_VALUE_BYTES} for one resource")]
    TooLarge(usize),
}

pub(super) type Decoded<T> = Result<T, DecodeError>;

pub(super) fn check_needs(needs: &[u32]) -> Decoded<()> {
    let lacking: Vec<u32> = needs.iter().copied().filter(|feature| !feature::SUPPORTED.contains(feature)).collect();
    if lacking.is_empty() { Ok(()) } else { Err(DecodeError::Needs(lacking)) }
}

pub(super) fn malformed(what: &str) -> DecodeError {
    DecodeError::Malformed(what.to_owned())
}

/// Converts a list. The result has no spare capacity, because tables keep it, and `collect` would reuse the larger buffer
/// of the messages.
pub(super) fn all<T, U>(list: Vec<T>, one: impl Fn(T) -> Decoded<U>) -> Decoded<Vec<U>> {
    let mut converted = Vec::with_capacity(list.len());
    for message in list {
        converted.push(one(message)?);
    }
    Ok(converted)
}

pub(super) fn key(message: Option<pb::Key>) -> Decoded<Key> {
    message.and_then(key_from_proto).ok_or_else(|| malformed("a reference has no key"))
}

pub(super) fn port(number: u32) -> Decoded<u16> {
    u16::try_from(number).map_err(|_| malformed("a port is out of range"))
}

pub(super) fn backend_tls(message: pb::BackendTls) -> Decoded<BackendTls> {
    use pb::subject_name::Name;
    let name = |message: pb::SubjectName| match message.name {
        Some(Name::Dns(name)) => Ok(SubjectName::Dns(name)),
        Some(Name::Uri(uri)) => Ok(SubjectName::Uri(uri)),
        None => Err(malformed("unknown kind of subject name")),
    };
    let authorities = authorities(message.anybody, message.system, message.bundles)?;
    let client_certificate = message.client_certificate.map(|certificate| key(Some(certificate))).transpose()?;
    Ok(BackendTls {
        hostname: message.hostname,
        names: all(message.names, name)?,
        authorities,
        client_certificate,
        any_gateway: message.any_gateway,
    })
}

pub(super) fn authorities(anybody: bool, system: bool, bundles: Vec<pb::Key>) -> Decoded<Authorities> {
    Ok(match (anybody, system) {
        (true, _) => Authorities::Anybody,
        (_, true) => Authorities::System,
        _ => Authorities::Bundles(all(bundles, |bundle| key(Some(bundle)))?),
    })
}

pub(super) fn bundles_to_proto(authorities: &Authorities) -> Vec<pb::Key> {
    match authorities {
        Authorities::Bundles(bundles) => bundles.iter().map(key_to_proto).collect(),
        Authorities::System | Authorities::Anybody => Vec::new(),
    }
}

pub(super) fn service_ref(message: pb::ServiceRef) -> Decoded<BackendTarget> {
    Ok(BackendTarget::Service { service: key(message.service)?, port: port(message.port)? })
}

pub(super) fn status(number: u32) -> Decoded<u16> {
    u16::try_from(number).map_err(|_| malformed("a status is out of range"))
}

pub(super) fn service_ref_to_proto(service: &Key, port: u16) -> pb::ServiceRef {
    pb::ServiceRef { service: Some(key_to_proto(service)), port: u32::from(port) }
}

pub(super) fn backend_tls_to_proto(tls: &BackendTls) -> pb::BackendTls {
    use pb::subject_name::Name;
    let name = |name: &SubjectName| pb::SubjectName {
        name: Some(match name {
            SubjectName::Dns(name) => Name::Dns(name.clone()),
            SubjectName::Uri(uri) => Name::Uri(uri.clone()),
        }),
    };
    pb::BackendTls {
        hostname: tls.hostname.clone(),
        names: tls.names.iter().map(name).collect(),
        system: tls.authorities == Authorities::System,
        bundles: bundles_to_proto(&tls.authorities),
        any_gateway: tls.any_gateway,
        anybody: tls.authorities == Authorities::Anybody,
        client_certificate: tls.client_certificate.as_ref().map(key_to_proto),
    }
}

/// A duration in nanoseconds, saturating at about 584 years.
pub(super) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub(super) fn header_name(name: &str) -> Decoded<HeaderName> {
    HeaderName::try_from(name).map_err(|_| malformed("a header name is invalid"))
}

/// A secret that is not sealed is never replicated. It becomes an empty value, which no peer can open.
pub(super) fn secret_to_proto(secret: &SecretValue) -> Bytes {
    match secret {
        SecretValue::Sealed(sealed) => sealed.clone().into(),
        SecretValue::Plain(_) => Bytes::new(),
    }
}

pub(super) fn secret(sealed: &Bytes) -> SecretValue {
    SecretValue::Sealed(sealed.to_vec())
}

//! Resolves references to certificates and CA bundles.

use super::convert;
use super::grants::may_use;
use super::store::Objects;
use crate::compile::codes;
use crate::intent::{Certificate, ObjectReference, TrustBundle};
use crate::object::{Meta, Object, ObjectKind, ObjectRef, ObjectRejection, Spec};
use crate::resource::Resource;
use crate::snapshot::{self, Key, Kind};

/// Why a reference does not resolve.
pub(crate) struct CertificateRefError {
    /// The finding code.
    pub(crate) code: codes::Code,
    /// The field within the reference.
    pub(crate) part: &'static str,
    /// Reason for the condition.
    pub(crate) reason: &'static str,
    /// The message for the user.
    pub(crate) message: String,
    /// The last known good version, which stays in use if the object was changed to something invalid.
    pub(crate) last_good: Option<Box<Key>>,
}

/// Resolves a reference to a TLS Secret.
pub(crate) fn certificate(
    objects: &Objects,
    meta: &Meta,
    reference: &ObjectReference,
) -> Result<Key, CertificateRefError> {
    let fail = |code, part, reason, message| CertificateRefError { code, part, reason, message, last_good: None };
    let own = &*meta.object.namespace;
    let namespace = reference.namespace.as_deref().unwrap_or(own);
    let name = reference.name.as_str();
    if !reference.group.is_empty() || reference.kind != ObjectKind::Secret.name() {
        let message = format!("a certificate reference of kind {} is not supported; name a Secret", reference.kind);
        return Err(fail(codes::CERTIFICATE_KIND, "kind", "InvalidCertificateRef", message));
    }
    if let Err(message) = may_use(objects, &meta.object, (ObjectKind::Secret, namespace, name)) {
        return Err(fail(codes::CERTIFICATE_NOT_PERMITTED, "namespace", "RefNotPermitted", message));
    }
    let kept = objects.certificate(namespace, name).map(|(secret, _)| certificate_key(secret));
    let (code, part, reason) = (codes::CERTIFICATE_NOT_FOUND, "name", "InvalidCertificateRef");
    match (kept, objects.rejection(ObjectKind::Secret, namespace, name)) {
        (Some(key), None) => Ok(key),
        (None, None) => Err(fail(code, part, reason, no_certificate(namespace, name))),
        (kept, Some(refusal)) => {
            let message = rejected_message(&format!("Secret {namespace}/{name}"), refusal, kept.is_some());
            Err(CertificateRefError { last_good: kept.map(Box::new), ..fail(code, part, reason, message) })
        }
    }
}

/// Returns the message for a Secret or ConfigMap whose current version is rejected.
fn rejected_message(object: &str, refusal: &ObjectRejection, kept: bool) -> String {
    let then = if kept { "; its last valid version stays in use until this is fixed" } else { "" };
    format!("{object} is invalid: {}{then}", refusal.message)
}

/// Resolves a reference to a ConfigMap or Secret with CA certificates.
pub(crate) fn bundle(
    objects: &Objects,
    from: &ObjectRef,
    reference: &ObjectReference,
) -> Result<Key, CertificateRefError> {
    let fail = |code, part, reason, message| CertificateRefError { code, part, reason, message, last_good: None };
    let own = &*from.namespace;
    let (namespace, name) = (reference.namespace.as_deref().unwrap_or(own), reference.name.as_str());
    let kind = match (reference.group.as_str(), reference.kind.as_str()) {
        ("", "ConfigMap") => ObjectKind::ConfigMap,
        ("", "Secret") => ObjectKind::Secret,
        _ => {
            let message = format!("CA certificates cannot come from a {}; name a ConfigMap or Secret", reference.kind);
            return Err(fail(codes::AUTHORITY_KIND, "kind", "InvalidCACertificateKind", message));
        }
    };
    let object = format!("{} {namespace}/{name}", kind.name());
    if let Err(message) = may_use(objects, from, (kind, namespace, name)) {
        return Err(fail(codes::AUTHORITY_NOT_PERMITTED, "namespace", "RefNotPermitted", message));
    }
    let kept = objects.authorities(kind, namespace, name).map(|_| trust_key(kind, namespace, name));
    let (code, part, reason) = (codes::AUTHORITY_NOT_FOUND, "name", "InvalidCACertificateRef");
    match (kept, objects.rejection(kind, namespace, name)) {
        (Some(key), None) => Ok(key),
        (None, None) => {
            let message = format!("{object} does not exist or has no PEM certificates under the key ca.crt");
            Err(fail(code, part, reason, message))
        }
        (kept, Some(refusal)) => {
            let message = rejected_message(&object, refusal, kept.is_some());
            Err(CertificateRefError { last_good: kept.map(Box::new), ..fail(code, part, reason, message) })
        }
    }
}

/// The key of the trust bundle from an object.
fn trust_key(kind: ObjectKind, namespace: &str, name: &str) -> Key {
    Key::new(Kind::TrustBundle, namespace, &format!("{}/{name}", kind.name().to_ascii_lowercase()))
}

/// The certificates and bundles that a Gateway, a TLS host or the filters of a route refer to.
pub(crate) fn referred_by(resource: &Resource) -> Vec<&Key> {
    match resource {
        Resource::Gateway(gateway) => gateway.references().collect(),
        Resource::TlsHost(host) => host.certificates.iter().collect(),
        Resource::Route(route) => {
            let filters = route.rules.iter().flat_map(|rule| &rule.filters);
            filters.filter_map(|filter| Some(&filter.client_certificate()?.trust)).collect()
        }
        _ => Vec::new(),
    }
}

/// Restores a Secret or ConfigMap from its published resources. A leader uses this when the object is rejected and it
/// has never read a valid version. Passwords are not restored.
pub fn restore_from_published(object: &ObjectRef, published: impl Fn(&Key) -> Option<Resource>) -> Option<Object> {
    let [certificate, bundle] = keys(object);
    let (authorities, revocations) = match published(&bundle) {
        Some(Resource::TrustBundle(bundle)) => (bundle.certificates, bundle.revocations),
        _ => Default::default(),
    };
    let certificate = published(&certificate).filter(|_| object.kind == ObjectKind::Secret);
    let spec = match certificate {
        Some(Resource::Certificate(snapshot::Certificate { chain, key_hash, dns_names, not_after })) => {
            Spec::Certificate(Certificate { chain, key_hash, dns_names, not_after, authorities, revocations })
        }
        _ if authorities.is_empty() => return None,
        _ => Spec::TrustBundle(TrustBundle { certificates: authorities, revocations }),
    };
    Some(Object::new(Meta::new(object.clone()), spec))
}

/// The keys that a Secret or ConfigMap can have in the snapshot.
pub(crate) fn keys(object: &ObjectRef) -> [Key; 2] {
    let ObjectRef { kind, namespace, name } = object;
    [Key::new(Kind::Certificate, namespace, name), trust_key(*kind, namespace, name)]
}

/// Builds the resource for the key of a certificate or CA bundle.
pub(crate) fn resource(objects: &Objects, key: &Key) -> Option<Resource> {
    if key.kind == Kind::Certificate {
        let (_, certificate) = objects.certificate(&key.namespace, &key.name)?;
        return Some(convert::certificate(certificate));
    }
    let (kind, name) = key.name.split_once('/')?;
    let kind = if kind == "secret" { ObjectKind::Secret } else { ObjectKind::ConfigMap };
    let revocations = match &objects.get(kind, &key.namespace, name)?.spec {
        Spec::TrustBundle(TrustBundle { revocations, .. }) | Spec::Certificate(Certificate { revocations, .. }) => {
            revocations
        }
        _ => return None,
    };
    Some(convert::trust_bundle(objects.authorities(kind, &key.namespace, name)?, revocations))
}

/// The key of a Secret's resource.
pub(crate) fn certificate_key(secret: &Meta) -> Key {
    Key { kind: Kind::Certificate, namespace: secret.object.namespace.clone(), name: secret.object.name.clone() }
}

/// Returns the message for a missing TLS Secret.
pub(crate) fn no_certificate(namespace: &str, name: &str) -> String {
    format!(
        "Secret {namespace}/{name} does not exist or has no valid certificate; create it with type \
         kubernetes.io/tls, tls.crt and tls.key"
    )
}

//! What listeners refer to: certificates, and certificates of authorities.

use std::collections::BTreeMap;

use super::grants::permitted;
use super::store::Objects;
use super::{codes, endpoints};
use crate::intent::{Certificate, Meta, Object, ObjectKind, ObjectRef, ObjectReference, Refusal, Spec, TrustBundle};
use crate::snapshot::{self, Key, Kind, Resource};

/// Why a reference does not resolve.
pub(crate) struct Unresolved {
    /// Kind of finding.
    pub(crate) code: codes::Code,
    /// Field below the reference.
    pub(crate) part: &'static str,
    /// Reason for the condition.
    pub(crate) reason: &'static str,
    /// In words.
    pub(crate) message: String,
    /// What the object had before it was changed to something that can't be used: that stays in use.
    pub(crate) kept: Option<Box<Key>>,
}

/// The certificate that a listener refers to.
pub(crate) fn certificate(objects: &Objects, meta: &Meta, reference: &ObjectReference) -> Result<Key, Unresolved> {
    let fail = |code, part, reason, message| Unresolved { code, part, reason, message, kept: None };
    let own = &*meta.object.namespace;
    let namespace = reference.namespace.as_deref().unwrap_or(own);
    let name = reference.name.as_str();
    if !reference.group.is_empty() || reference.kind != ObjectKind::Secret.name() {
        let message = format!("a certificate can't come from a {}; name a Secret", reference.kind);
        return Err(fail(codes::CERTIFICATE_KIND, "kind", "InvalidCertificateRef", message));
    }
    if !permitted(objects, (meta.object.kind, own), (ObjectKind::Secret, namespace, name)) {
        let message = format!(
            "Secret {namespace}/{name} is in another namespace; a ReferenceGrant in {namespace} must allow \
             {}s of {own} to use it",
            meta.object.kind.name()
        );
        return Err(fail(codes::CERTIFICATE_NOT_PERMITTED, "namespace", "RefNotPermitted", message));
    }
    let kept = objects.certificate(namespace, name).map(|(secret, _)| certificate_key(secret));
    let (code, part, reason) = (codes::CERTIFICATE_NOT_FOUND, "name", "InvalidCertificateRef");
    match (kept, objects.refusal(ObjectKind::Secret, namespace, name)) {
        (Some(key), None) => Ok(key),
        (None, None) => Err(fail(code, part, reason, no_certificate(namespace, name))),
        (kept, Some(refusal)) => {
            let message = spoiled(&format!("Secret {namespace}/{name}"), refusal, kept.is_some());
            Err(Unresolved { kept: kept.map(Box::new), ..fail(code, part, reason, message) })
        }
    }
}

/// Words for an object that can't be used as it is now.
fn spoiled(object: &str, refusal: &Refusal, kept: bool) -> String {
    let then = if kept { "; what it held before stays in use until it is mended" } else { "" };
    format!("{object} can't be used: {}{then}", refusal.message)
}

/// The certificates of authorities that an object refers to.
pub(crate) fn bundle(objects: &Objects, from: &ObjectRef, reference: &ObjectReference) -> Result<Key, Unresolved> {
    let fail = |code, part, reason, message| Unresolved { code, part, reason, message, kept: None };
    let own = &*from.namespace;
    let (namespace, name) = (reference.namespace.as_deref().unwrap_or(own), reference.name.as_str());
    let kind = match (reference.group.as_str(), reference.kind.as_str()) {
        ("", "ConfigMap") => ObjectKind::ConfigMap,
        ("", "Secret") => ObjectKind::Secret,
        _ => {
            let message =
                format!("certificates of authorities can't come from a {}; name a ConfigMap or Secret", reference.kind);
            return Err(fail(codes::AUTHORITY_KIND, "kind", "InvalidCACertificateKind", message));
        }
    };
    let object = format!("{} {namespace}/{name}", kind.name());
    if !permitted(objects, (from.kind, own), (kind, namespace, name)) {
        let message = format!(
            "{object} is in another namespace; a ReferenceGrant in {namespace} must allow {}s of {own} to use it",
            from.kind.name()
        );
        return Err(fail(codes::AUTHORITY_NOT_PERMITTED, "namespace", "RefNotPermitted", message));
    }
    let kept = objects.authorities(kind, namespace, name).map(|_| trust_key(kind, namespace, name));
    let (code, part, reason) = (codes::AUTHORITY_NOT_FOUND, "name", "InvalidCACertificateRef");
    match (kept, objects.refusal(kind, namespace, name)) {
        (Some(key), None) => Ok(key),
        (None, None) => {
            let message = format!("{object} does not exist or has no PEM certificates under the key ca.crt");
            Err(fail(code, part, reason, message))
        }
        (kept, Some(refusal)) => {
            let message = spoiled(&object, refusal, kept.is_some());
            Err(Unresolved { kept: kept.map(Box::new), ..fail(code, part, reason, message) })
        }
    }
}

/// The key of the trust bundle from an object.
fn trust_key(kind: ObjectKind, namespace: &str, name: &str) -> Key {
    Key::new(Kind::TrustBundle, namespace, &format!("{}/{name}", kind.name().to_ascii_lowercase()))
}

/// The certificates and bundles that a Gateway or a TLS host refers to.
pub(crate) fn referred_by(resource: &Resource) -> Vec<&Key> {
    match resource {
        Resource::Gateway(gateway) => gateway.references().collect(),
        Resource::TlsHost(host) => host.certificates.iter().collect(),
        _ => Vec::new(),
    }
}

/// What a Secret or ConfigMap held when it was published: for a leader who finds it refused, and never read a good
/// version of it. Passwords are not among it.
pub fn recall(object: &ObjectRef, published: impl Fn(&Key) -> Option<Resource>) -> Option<Object> {
    let [certificate, bundle] = keys(object);
    let authorities = match published(&bundle) {
        Some(Resource::TrustBundle(bundle)) => bundle.certificates,
        _ => Vec::new(),
    };
    let certificate = published(&certificate).filter(|_| object.kind == ObjectKind::Secret);
    let spec = match certificate {
        Some(Resource::Certificate(snapshot::Certificate { chain, key_hash, dns_names, not_after })) => {
            Spec::Certificate(Certificate { chain, key_hash, dns_names, not_after, authorities })
        }
        _ if authorities.is_empty() => return None,
        _ => Spec::TrustBundle(TrustBundle { certificates: authorities }),
    };
    let meta = Meta { object: object.clone(), generation: 0, created: None, labels: BTreeMap::new() };
    Some(Object { meta, spec })
}

/// The keys that a Secret or ConfigMap can have in the snapshot.
pub(crate) fn keys(object: &ObjectRef) -> [Key; 2] {
    let ObjectRef { kind, namespace, name } = object;
    [Key::new(Kind::Certificate, namespace, name), trust_key(*kind, namespace, name)]
}

/// The resource that such a reference is to.
pub(crate) fn resource(objects: &Objects, key: &Key) -> Option<Resource> {
    if key.kind == Kind::Certificate {
        let (_, certificate) = objects.certificate(&key.namespace, &key.name)?;
        return Some(endpoints::certificate(certificate));
    }
    let (kind, name) = key.name.split_once('/')?;
    let kind = if kind == "secret" { ObjectKind::Secret } else { ObjectKind::ConfigMap };
    Some(endpoints::trust_bundle(objects.authorities(kind, &key.namespace, name)?))
}

/// The key of a Secret's resource.
pub(crate) fn certificate_key(secret: &Meta) -> Key {
    Key { kind: Kind::Certificate, namespace: secret.object.namespace.clone(), name: secret.object.name.clone() }
}

/// Words for a Secret that can't be used.
pub(crate) fn no_certificate(namespace: &str, name: &str) -> String {
    format!(
        "Secret {namespace}/{name} does not exist or is no valid certificate; create it with type \
         kubernetes.io/tls, tls.crt and tls.key"
    )
}

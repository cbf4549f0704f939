//! Resolves references to certificates and CA bundles.

use super::convert;
use super::grants::may_use;
use super::store::Objects;
use crate::compile::codes;
use crate::intent::{Certificate, ObjectReference, TrustBundle};
use crate::object::{Meta, Object, ObjectKind, ObjectRef, ObjectRejection, Spec};
use crate::resource::Resource;
use crate::snapshot::{self, Key, Kind};

/// The kinds that can hold CA certificates.
const BUNDLE_KINDS: [ObjectKind; 3] = [ObjectKind::ConfigMap, ObjectKind::Secret, ObjectKind::ClusterTrustBundle];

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

/// Returns the message for an object whose current version is rejected.
fn rejected_message(object: &str, refusal: &ObjectRejection, kept: bool) -> String {
    let then = if kept { "; its last valid version stays in use until this is fixed" } else { "" };
    format!("{object} is invalid: {}{then}", refusal.message)
}

/// Resolves a reference to CA certificates.
pub(crate) fn bundle(
    objects: &Objects,
    from: &ObjectRef,
    reference: &ObjectReference,
) -> Result<Key, CertificateRefError> {
    let holder = bundle_holder(objects, from, reference)?;
    let kept = objects.authorities(holder.kind, &holder.namespace, &holder.name).map(|_| trust_key(&holder));
    let message = match (&kept, objects.rejections.get(&holder)) {
        (Some(key), None) => return Ok(key.clone()),
        (None, None) if holder.kind == ObjectKind::ClusterTrustBundle => {
            format!(
                "{holder} does not exist or is invalid; on a cluster, the API server must also serve this kind, \
                 and the reconciler must be allowed to list it"
            )
        }
        (None, None) => format!("{holder} does not exist or has no PEM certificates under the key ca.crt"),
        (_, Some(refusal)) => rejected_message(&holder.to_string(), refusal, kept.is_some()),
    };
    Err(CertificateRefError {
        code: codes::AUTHORITY_NOT_FOUND,
        part: "name",
        reason: "InvalidCACertificateRef",
        message,
        last_good: kept.map(Box::new),
    })
}

/// The object that a CA reference names, if `from` may use it. The object need not exist.
fn bundle_holder(
    objects: &Objects,
    from: &ObjectRef,
    reference: &ObjectReference,
) -> Result<ObjectRef, CertificateRefError> {
    let fail = |code, part, reason, message| CertificateRefError { code, part, reason, message, last_good: None };
    let is_named = |kind: &ObjectKind| kind.group() == reference.group && kind.name() == reference.kind;
    let Some(kind) = BUNDLE_KINDS.into_iter().find(is_named) else {
        let (part, message) = unsupported_holder(reference);
        return Err(fail(codes::AUTHORITY_KIND, part, "InvalidCACertificateKind", message));
    };
    if kind.is_namespaced() {
        let namespace = reference.namespace.as_deref().unwrap_or(&from.namespace);
        may_use(objects, from, (kind, namespace, &reference.name))
            .map_err(|message| fail(codes::AUTHORITY_NOT_PERMITTED, "namespace", "RefNotPermitted", message))?;
        Ok(ObjectRef::new(kind, namespace, &reference.name))
    } else if reference.namespace.is_some() {
        let message = format!("a {} has no namespace; remove it from the reference", kind.name());
        Err(fail(codes::AUTHORITY_NOT_FOUND, "namespace", "InvalidCACertificateRef", message))
    } else {
        Ok(ObjectRef::new(kind, "", &reference.name))
    }
}

/// The wrong field of a CA reference whose kind is not supported, and the message for it.
fn unsupported_holder(reference: &ObjectReference) -> (&'static str, String) {
    let cluster_wide = ObjectKind::ClusterTrustBundle;
    if reference.kind == cluster_wide.name() {
        return ("group", format!("a {} needs the group {}", reference.kind, cluster_wide.group()));
    }
    let supported = if reference.group == cluster_wide.group() { cluster_wide.name() } else { "ConfigMap or Secret" };
    ("kind", format!("CA certificates cannot come from a {}; name a {supported}", reference.kind))
}

/// The key of the trust bundle from an object.
fn trust_key(ObjectRef { kind, namespace, name }: &ObjectRef) -> Key {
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

/// Restores a Secret or CA bundle from its published resources. A leader uses this when the object is rejected and it
/// has never read a valid version. Passwords are not restored.
pub fn restore_certificate_object(object: &ObjectRef, published: impl Fn(&Key) -> Option<Resource>) -> Option<Object> {
    let (authorities, revocations) = match published(&trust_key(object)) {
        Some(Resource::TrustBundle(bundle)) => (bundle.certificates, bundle.revocations),
        _ => Default::default(),
    };
    let certificate = keys(object).find(|key| key.kind == Kind::Certificate).and_then(|key| published(&key));
    let spec = match certificate {
        Some(Resource::Certificate(snapshot::Certificate { chain, key_hash, dns_names, not_after })) => {
            Spec::Certificate(Certificate { chain, key_hash, dns_names, not_after, authorities, revocations })
        }
        _ if authorities.is_empty() => return None,
        _ => Spec::TrustBundle(TrustBundle { certificates: authorities, revocations }),
    };
    Some(Object::new(Meta::new(object.clone()), spec))
}

/// The keys that the certificates of an object can have in the snapshot.
pub(crate) fn keys(object: &ObjectRef) -> impl Iterator<Item = Key> + use<> {
    let is_secret = object.kind == ObjectKind::Secret;
    is_secret
        .then(|| Key::new(Kind::Certificate, &object.namespace, &object.name))
        .into_iter()
        .chain([trust_key(object)])
}

/// Builds the resource for the key of a certificate or CA bundle.
pub(crate) fn resource(objects: &Objects, key: &Key) -> Option<Resource> {
    if key.kind == Kind::Certificate {
        let (_, certificate) = objects.certificate(&key.namespace, &key.name)?;
        return Some(convert::certificate(certificate));
    }
    let holder = holder_of(objects, key)?;
    let ObjectRef { kind, namespace, name } = &holder.meta.object;
    Some(convert::trust_bundle(objects.authorities(*kind, namespace, name)?, revocation_lists(holder)))
}

/// Whether the CA bundle with this key has revocation lists, even malformed ones.
pub(crate) fn has_revocation_lists(objects: &Objects, bundle: &Key) -> bool {
    holder_of(objects, bundle).is_some_and(|holder| !revocation_lists(holder).is_empty())
}

/// The object that holds the CA bundle with this key.
fn holder_of<'a>(objects: &'a Objects, bundle: &Key) -> Option<&'a Object> {
    let (kind, name) = bundle.name.split_once('/')?;
    let kind = BUNDLE_KINDS.into_iter().find(|known| known.name().eq_ignore_ascii_case(kind))?;
    objects.get(kind, &bundle.namespace, name)
}

fn revocation_lists(holder: &Object) -> &[Vec<u8>] {
    match &holder.spec {
        Spec::TrustBundle(TrustBundle { revocations, .. }) | Spec::Certificate(Certificate { revocations, .. }) => {
            revocations
        }
        _ => &[],
    }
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

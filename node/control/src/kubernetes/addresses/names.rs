//! Names, labels and annotations of the objects created for a Gateway.

use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::{Key, Transport};

/// The label that identifies the objects created for a Gateway (GEP-1762).
pub(super) const GATEWAY_LABEL: &str = "gateway.networking.k8s.io/gateway-name";
/// Annotation with the full `namespace/name` of a Service's Gateway.
pub(super) const GATEWAY: &str = "meshgate.dev/gateway";
/// Annotation that lists the labels, annotations and optional fields that were set for the Gateway, so that they can be
/// removed later without touching those of others.
pub(super) const INFRASTRUCTURE: &str = "meshgate.dev/infrastructure";
/// The label, and its value, that tells Kubernetes controllers that meshgate manages a slice.
pub(super) const SLICE_MANAGER: (&str, &str) = ("endpointslice.kubernetes.io/managed-by", "meshgate.dev");
/// The label that links a slice to its Service.
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Prefix of every generated name.
const PREFIX: &str = "meshgate-";
/// Maximum length of a DNS label, and of a label value.
const LABEL: usize = 63;
/// Hexadecimal digits that tell shortened names apart.
const DIGITS: usize = 12;

/// The object that a published Gateway was made from.
pub(super) fn object(gateway: &Key) -> ObjectRef {
    let kind = if gateway.namespace.is_empty() { ObjectKind::IngressClass } else { ObjectKind::Gateway };
    ObjectRef::new(kind, &gateway.namespace, &gateway.name)
}

/// The generated name of a Gateway's Service: a DNS-1035 label, which the Gateway's name need not be.
pub(super) fn service(gateway: &Key) -> String {
    let whole = format!("{PREFIX}{}", gateway.name);
    let plain = whole.len() <= LABEL && !whole.ends_with('-') && whole.bytes().all(is_plain);
    // The Service of a class must not collide with that of a Gateway in the same namespace.
    if plain && !gateway.namespace.is_empty() { whole } else { short(&whole, gateway) }
}

/// The value of [`GATEWAY_LABEL`].
pub(super) fn label(gateway: &Key) -> String {
    if gateway.name.len() <= LABEL { gateway.name.to_string() } else { short(&gateway.name, gateway) }
}

/// The value of [`GATEWAY`].
pub(super) fn full(gateway: &Key) -> String {
    format!("{}/{}", gateway.namespace, gateway.name)
}

/// The name of one of a Service's ports.
pub(super) fn port((port, transport): (u16, Transport)) -> String {
    match transport {
        Transport::Tcp => format!("tcp-{port}"),
        Transport::Udp => format!("udp-{port}"),
    }
}

/// The Kubernetes name of a transport protocol.
pub(super) fn protocol(transport: Transport) -> &'static str {
    match transport {
        Transport::Tcp => "TCP",
        Transport::Udp => "UDP",
    }
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-'
}

/// A prefix of `name`, followed by a digest of the Gateway's full name.
fn short(name: &str, gateway: &Key) -> String {
    let digest = blake3::hash(full(gateway).as_bytes()).to_hex();
    let plain = name.chars().map(|c| if c.is_ascii() && is_plain(c as u8) { c } else { '-' });
    let start: String = plain.take(LABEL - DIGITS - 1).collect();
    let digest: String = digest.chars().take(DIGITS).collect();
    format!("{start}-{digest}")
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Kind;

    use super::*;

    #[test]
    fn names_fit_whatever_the_gateway_is_called() {
        let long = "a.".repeat(126) + "b";
        let cases =
            [("ns", "web"), ("ns", "web.shop"), ("ns", "9"), ("ns", long.as_str()), ("", "edge"), ("ns", "edge")];
        let keys = cases.map(|(namespace, name)| Key::new(Kind::Gateway, namespace, name));
        let names = keys.each_ref().map(service);
        assert_eq!((names[0].as_str(), names[2].as_str()), ("meshgate-web", "meshgate-9"));
        for (name, key) in names.iter().zip(&keys) {
            assert!(name.len() <= LABEL && name.starts_with("meshgate-") && name.bytes().all(is_plain), "{name}");
            assert!(label(key).len() <= LABEL);
        }
        let distinct: std::collections::BTreeSet<&String> = names.iter().collect();
        assert_eq!(distinct.len(), names.len(), "a class and a Gateway of its name are two");
        let other = Key::new(Kind::Gateway, "ns", &("a.".repeat(126) + "c"));
        assert!(service(&other) != names[3] && label(&other) != label(&keys[3]));
    }
}
